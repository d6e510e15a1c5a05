//! Proposes a command in the caller's name, and responds with what was committed.
//!
//! Every order is recorded in the log with its author and reason. Handlers never change anything directly.

use crate::api::ApiState;
use crate::api::http::force::{ForceQuery, propose_gated};
use crate::api::http::request::{JsonBody, validate_reason};
use crate::api::http::{problem, tenant};
use crate::api::views::owner;
use crate::base::clock;
use crate::security::auth::{Caller, Scope};
use axum::Json;
use axum::extract::{FromRequest, Request};
use ha_api::types::{Committed, ReasonRequest};
use ha_api::{ErrorCode, Problem};
use policies::{Command, Object, Proposal, Rejected};
use std::time::Instant;

/// Checks a tenant's rights, proposes `command` in the caller's name, and returns what was committed.
pub(crate) async fn propose(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    if caller.scope == Scope::Cluster {
        return commit(state, caller, command).await;
    }
    let _guard = state.cache.owner_order_lock.lock().await;
    // Check ownership against the latest state; otherwise a tenant could move an instance that now belongs to another.
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    state.store.read(|committed| tenant::may_order(committed, caller, &command))?;
    commit(state, caller, command).await
}

/// Like `propose`, for a command that was already checked against the caller's rights.
pub(crate) async fn commit(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    let is_withdrawal = matches!(command, Command::Withdraw { .. });
    let proposal = Proposal { at: clock::wall(), by: caller.actor(), command };
    let began = Instant::now();
    let by_owner = match &caller.scope {
        Scope::Cluster => None,
        Scope::Tenant { tenant, .. } => Some((tenant, proposal.clone())),
    };
    let outcome = state.store.propose(proposal).await;
    let result = match &outcome {
        Ok((_, Ok(_))) => "applied",
        Ok((_, Err(_))) => "rejected",
        Err(_) => "failed",
    };
    state.metrics.proposed(result, began.elapsed());
    match outcome {
        Ok((index, Ok(applied))) => {
            let events = applied.events.into_iter().filter_map(|event| tenant::event_for(caller, event));
            Ok(Json(Committed { index, events: events.collect(), warnings: vec![] }))
        }
        Ok((_, Err(rejection @ Rejected::NotThere { .. }))) if is_withdrawal => {
            let hint = "it may have begun or finished; see `hactl order list` and `hactl failover list`";
            Err(Problem::new(ErrorCode::Rejected, rejection.to_string(), hint))
        }
        Ok((_, Err(mut rejection))) => {
            if let Some((tenant, proposal)) = by_owner {
                rejection = owner::rejection(&state.store.read(Clone::clone), tenant, &proposal, rejection);
            }
            let mut problem = Problem::rejected(&rejection);
            caller.shorten_names(&mut problem.error);
            Err(problem)
        }
        Err(error) => Err(problem::of_propose(&error)),
    }
}

/// Extracts the caller and the reason of a request whose body contains only a reason.
pub(crate) struct OrderContext {
    pub(crate) state: ApiState,
    pub(crate) caller: Caller,
    reason: String,
}

impl FromRequest<ApiState> for OrderContext {
    type Rejection = Problem;

    async fn from_request(mut request: Request, state: &ApiState) -> Result<Self, Problem> {
        let caller = request.extensions_mut().remove::<Caller>();
        let caller = caller
            .ok_or_else(|| Problem::internal("internal error: the request has no authenticated caller"))?;
        let JsonBody(ReasonRequest { reason }) = JsonBody::from_request(request, state).await?;
        Ok(OrderContext { state: state.clone(), caller, reason: validate_reason(&reason)? })
    }
}

impl OrderContext {
    pub(crate) async fn propose(
        self,
        command: impl FnOnce(String) -> Command,
    ) -> Result<Json<Committed>, Problem> {
        propose(&self.state, &self.caller, command(self.reason)).await
    }

    pub(crate) async fn delete_gated(
        self,
        what: Object,
        force: ForceQuery,
    ) -> Result<Json<Committed>, Problem> {
        let command = Command::Delete { what, reason: self.reason };
        propose_gated(&self.state, &self.caller, command, force).await
    }
}
