//! The coverage gate: refuses an operator's order that would reduce coverage, unless it is forced, and lists what would lose protection.
//!
//! An operator who cordons a spare may not know which instances depend on it. Orders that do not reduce coverage always pass, and
//! forced orders are recorded as such in the log. Routine work passes with a warning: an operator who must force it every month would
//! force everything.

use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::base::clock;
use crate::security::auth::Caller;
use axum::Json;
use ha_api::Problem;
use ha_api::types::Committed;
use policies::query::coverage_loss::LossKind;
use policies::{Command, CoverageLoss, Proposal, first_of};
use serde::Deserialize;
use tokio::sync::MutexGuard;
use utoipa::IntoParams;

const LOSSES_LOGGED_MAX: usize = 10;
/// Maximum number of coverage losses listed in a refusal or a warning.
const LOSSES_NAMED_MAX: usize = 5;

/// Whether to execute an order even if it reduces coverage.
#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ForceQuery {
    /// If true, proceeds even if an instance or a failure domain loses its protection.
    #[serde(default)]
    pub(crate) force: bool,
}

/// An order that has passed the gate.
pub(crate) struct GatedOrder {
    /// Wrapped in `Forced` if the caller has overridden a loss.
    pub(crate) command: Command,
    /// What routine work leaves unprotected.
    warnings: Vec<String>,
}

/// Proposes `command` if it does not reduce coverage, is routine work, or is forced.
pub(crate) async fn propose_gated(
    state: &ApiState,
    caller: &Caller,
    command: Command,
    force: ForceQuery,
) -> Result<Json<Committed>, Problem> {
    let _guard = lock_gate(state, force).await;
    let GatedOrder { command, warnings } = gated(state, caller, command, force).await?;
    let Json(committed) = propose(state, caller, command).await?;
    Ok(Json(Committed { warnings, ..committed }))
}

/// Hold this from the gate until the commit, or two orders could each take a spare that the other counts on. A forced order does not wait.
pub(crate) async fn lock_gate(
    state: &ApiState,
    ForceQuery { force }: ForceQuery,
) -> Option<MutexGuard<'_, ()>> {
    if force { None } else { Some(state.cache.gate_lock.lock().await) }
}

/// Applies the gate.
pub(crate) async fn gated(
    state: &ApiState,
    caller: &Caller,
    command: Command,
    ForceQuery { force }: ForceQuery,
) -> Result<GatedOrder, Problem> {
    // The command is moved there and back, because it can hold a whole inventory.
    let proposal = Proposal { at: clock::wall(), by: caller.actor(), command };
    let (losses, command) =
        state.assess_order(move |it| (it.coverage_losses(&proposal), proposal.command)).await?;
    if losses.is_empty() {
        return Ok(GatedOrder { command, warnings: vec![] });
    }
    if force {
        let gaps = format_losses(&losses, LOSSES_LOGGED_MAX);
        return Ok(GatedOrder {
            command: Command::Forced { order: Box::new(command), gaps },
            warnings: vec![],
        });
    }

    let safe_way = match state.store.read(|committed| LossKind::of(committed, &command)) {
        LossKind::Routine => return Ok(GatedOrder { command, warnings: routine_warnings(&losses) }),
        LossKind::Overlapping(other) => format!(
            "{other} is still out of service, so finish there first, with `hactl node maintenance off {other}` and \
             `hactl node uncordon {other}`"
        ),
        LossKind::Lasting if matches!(command, Command::Cordon { .. }) => {
            "for planned work use `hactl node maintenance on`; otherwise add a spare first".to_owned()
        }
        LossKind::Lasting => "see `hactl coverage`, and correct the change or add a spare first".to_owned(),
    };
    Err(Problem::breaks_coverage(losses.len(), &format_losses(&losses, LOSSES_NAMED_MAX), &safe_way))
}

fn routine_warnings(losses: &[CoverageLoss]) -> Vec<String> {
    let warning = |CoverageLoss { about, why }: &CoverageLoss| {
        format!("{about} is unprotected during this work: {why}")
    };
    first_of(losses.iter().map(warning), LOSSES_NAMED_MAX)
}

fn format_losses(losses: &[CoverageLoss], max: usize) -> Vec<String> {
    first_of(losses.iter().map(ToString::to_string), max)
}
