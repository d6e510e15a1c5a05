//! Lists the ledger for operators: past and running actions on devices, with their purpose and who ordered them.

use super::read::facts;
use crate::api::ApiState;
use crate::security::auth::Caller;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use policies::{Cause, ClusterState, Intent, Operation, OperationOwner, Order};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::{IntoParams, ToSchema};

/// One action on a BMC, storage system, switch or cloud.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationLine {
    /// `failover/ID`, `node/NAME`, or `instance/NAME` for a backup.
    pub owner: String,
    /// The user who ordered it, `the cluster`, or `an operator` for a requested failover (its events name the user).
    pub by: String,
    /// The reason of the order, or the cause of the failover.
    pub reason: String,
    /// Its `token`, `leader` epoch, start time (`at`), `action` and `end`.
    #[schema(value_type = Object)]
    pub intent: Intent,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct OperationsQuery {
    /// Maximum number of operations. Default: 100.
    limit: Option<usize>,
}

/// Lists operations, newest first.
#[utoipa::path(get, path = "/v1/operations", params(OperationsQuery), responses((status = 200, body = Vec<OperationLine>)))]
pub(crate) async fn operations(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Query(OperationsQuery { limit }): Query<OperationsQuery>,
) -> Json<Vec<OperationLine>> {
    Json(facts(&state, &caller, |facts| OperationLine::newest(facts.state, limit.unwrap_or(100))))
}

impl OperationLine {
    pub fn newest(state: &ClusterState, limit: usize) -> Vec<OperationLine> {
        let mut all = Vec::from_iter(state.operations());
        all.sort_by_key(|operation| Reverse(operation.intent.token));
        all.into_iter().take(limit).map(|operation| OperationLine::of(state, operation)).collect()
    }

    fn of(state: &ClusterState, Operation { owner, order, intent }: Operation) -> OperationLine {
        let decision = state.plans.owner_of(intent.token).map(|plan| &plan.decision);
        let decider = match decision.filter(|it| it.cause == Cause::Ordered) {
            Some(ordered) if ordered.by_owner => "its owner",
            Some(_) => "an operator",
            None => Order::CLUSTER,
        };
        OperationLine {
            owner: match owner {
                OperationOwner::Failover(id) => format!("failover/{id}"),
                OperationOwner::Node(name) => format!("node/{name}"),
                OperationOwner::Backup(name) => format!("instance/{name}"),
            },
            by: order.map_or(decider, |order| &order.by).to_owned(),
            reason: order
                .map(|order| order.reason.clone())
                .or(decision.map(policies::Decision::cause_text))
                .unwrap_or_default(),
            intent: intent.clone(),
        }
    }
}
