//! What all orders share: their request, their response and their progress.

use crate::types::EventSchema;
use policies::{
    Actor, BackupId, Cause, ClusterState, Event, InstanceId, Intent, LogIndex, Operation, OperationOwner,
    UnitName, Wall,
};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::ToSchema;

/// A request with a reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Reason)]
pub struct ReasonRequest {
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// A request to restart an instance's service in place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartRequest {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// One of the instance's units. Absent: all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<UnitName>,
}

/// A request that can expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Limited)]
pub struct ExpiringRequest {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// Expiry time, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Wall>,
}

/// Response to a committed command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Committed {
    /// Its index in the log.
    pub index: LogIndex,
    /// The resulting events.
    #[schema(value_type = Vec<EventSchema>)]
    pub events: Vec<Event>,
    /// What is unprotected until a drain or maintenance is over, or what the files of a removed member can still do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// An order that has not begun and can be cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderLine {
    /// `evacuate`, `move`, `drain`, `fence` or `release`.
    pub kind: String,
    /// The instance to evacuate or move, or the node.
    pub name: String,
    pub by: String,
    pub reason: String,
    /// When it was given, in milliseconds since 1970.
    pub at: Wall,
    /// Why it has not begun.
    pub waiting: Vec<String>,
    /// When the order expires if it has not begun by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Wall>,
    /// The first of `instances`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceId>,
    /// The instances that it has yet to move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceId>,
    /// The backup, if it is a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<BackupId>,
}

/// An order and its progress.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct OrderState {
    /// The event that recorded the order.
    #[schema(value_type = EventSchema)]
    pub order: Event,
    pub stage: OrderStage,
    /// What has happened so far, and what it waits for.
    pub steps: Vec<String>,
    /// Why it is `not_done`.
    pub trouble: Option<String>,
    /// True until the order begins. Absent in older software releases.
    #[serde(default)]
    pub is_waiting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Stage)]
pub enum OrderStage {
    UnderWay,
    Done,
    /// It was withdrawn, has expired, was cancelled or aborted, has failed, or is stuck.
    NotDone,
}

/// One action on a BMC, storage system, switch or cloud.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationLine {
    /// What the action belongs to: `failover/ID`, `node/NAME`, or `instance/NAME` for a backup.
    pub owner: String,
    /// The user who ordered it, `the cluster`, or `an operator` for a requested failover (its events name the user).
    pub by: String,
    /// The reason of the order, or the cause of the failover.
    pub reason: String,
    /// The action's log record: its fencing `token`, `leader` epoch, start time (`at`), `action` and `end`.
    pub intent: Intent,
}

impl OperationLine {
    pub fn newest(state: &ClusterState, limit: usize) -> Vec<OperationLine> {
        let mut all = Vec::from_iter(state.operations());
        all.sort_by_key(|operation| Reverse(operation.intent.token));
        all.into_iter().take(limit).map(|operation| OperationLine::of(state, operation)).collect()
    }

    fn of(state: &ClusterState, Operation { owner, order, intent }: Operation) -> OperationLine {
        let decision = state.plans.owner_of(intent.token).map(|plan| &plan.decision);
        let decider = match decision.filter(|it| it.cause == Cause::Ordered && !it.is_return) {
            Some(ordered) if ordered.by_owner => "its owner".to_owned(),
            Some(_) => "an operator".to_owned(),
            None => Actor::Cluster.to_string(),
        };
        OperationLine {
            owner: match owner {
                OperationOwner::Failover(id) => format!("failover/{id}"),
                OperationOwner::Node(name) => format!("node/{name}"),
                OperationOwner::Backup(name) => format!("instance/{name}"),
            },
            by: order.map_or(decider, |order| order.by.to_string()),
            reason: order
                .map(|order| order.reason.clone())
                .or(decision.map(policies::Decision::cause_text))
                .unwrap_or_default(),
            intent: intent.clone(),
        }
    }
}
