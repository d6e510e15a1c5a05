//! The coverage gate: refuses an operator's order that would reduce coverage, unless it is forced, and lists what would lose protection.
//!
//! An operator who cordons a spare may not know which instances depend on it. Orders that do not reduce coverage always pass, and
//! forced orders are recorded as such in the log.

use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::base::clock;
use crate::security::auth::Caller;
use axum::Json;
use ha_api::Problem;
use ha_api::types::Committed;
use policies::{Command, CoverageLoss, Proposal, first_of};
use serde::Deserialize;
use utoipa::IntoParams;

const LOSSES_LOGGED_MAX: usize = 10;
/// Maximum number of coverage losses listed in a refusal.
const LOSSES_NAMED_MAX: usize = 5;

/// Whether to execute an order even if it reduces coverage.
#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ForceQuery {
    /// If true, proceeds even if an instance or a failure domain loses its protection.
    #[serde(default)]
    pub(crate) force: bool,
}

/// Proposes `command` if it does not reduce coverage, or if it is forced.
pub(crate) async fn propose_gated(
    state: &ApiState,
    caller: &Caller,
    command: Command,
    force: ForceQuery,
) -> Result<Json<Committed>, Problem> {
    propose(state, caller, gated(state, caller, command, force).await?).await
}

/// Applies the gate and returns the command to propose, wrapped in `Forced` if necessary.
pub(crate) async fn gated(
    state: &ApiState,
    caller: &Caller,
    command: Command,
    ForceQuery { force }: ForceQuery,
) -> Result<Command, Problem> {
    let losses = coverage_losses(state, caller, &command).await?;
    let command = match (losses.is_empty(), force) {
        (true, _) => command,
        (false, true) => {
            Command::Forced { order: Box::new(command), gaps: format_losses(&losses, LOSSES_LOGGED_MAX) }
        }
        (false, false) => {
            return Err(Problem::breaks_coverage(losses.len(), &format_losses(&losses, LOSSES_NAMED_MAX)));
        }
    };
    Ok(command)
}

async fn coverage_losses(
    state: &ApiState,
    caller: &Caller,
    command: &Command,
) -> Result<Vec<CoverageLoss>, Problem> {
    let proposal = Proposal { at: clock::wall(), by: caller.name.clone(), command: command.clone() };
    let view = state.view.borrow().clone();
    // Work on a copy, so that the state lock is not held during the computation.
    let committed = state.store.read(Clone::clone);
    let losses =
        tokio::task::spawn_blocking(move || policies::coverage_losses(&committed, &view, &proposal)).await;
    losses.map_err(|error| Problem::internal(format!("cannot compute the effect on coverage: {error}")))
}

fn format_losses(losses: &[CoverageLoss], max: usize) -> Vec<String> {
    first_of(losses.iter().map(ToString::to_string), max)
}
