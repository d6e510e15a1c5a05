//! Which failing steps an operator can do manually, and then confirm.

use crate::model::{Actor, Intent, Plan};
use crate::state::ClusterState;
use vocabulary::*;

impl ClusterState {
    /// Returns the failing steps that block the failover and that an operator can confirm. Each is identified by its first attempt,
    /// because later attempts are dropped from the record.
    pub fn confirmable<'a>(&self, plan: &'a Plan) -> Vec<&'a Intent> {
        let open = self
            .phase_actions(plan)
            .into_iter()
            .filter(|it| !plan.did(it) && confirmed(it, &Actor::default()).is_some());
        let tries = |action: &Action| Vec::from_iter(plan.intents.iter().filter(|it| it.action == *action));
        let failing = open.map(|it| tries(&it)).filter(|all| all.iter().any(|it| it.trouble().is_some()));
        failing.filter_map(|all| all.first().copied()).collect()
    }
}

/// The result recorded when an operator confirms `action`. A confirmation does not prove isolation, so the fence then needs a confirmed
/// power-off (R3).
pub(crate) fn confirmed(action: &Action, by: &Actor) -> Option<Confirmation> {
    let message = format!("confirmed by {by}");
    match action {
        Action::Revoke { .. } | Action::ClosePort { .. } => Some(Confirmation::Asked(message)),
        Action::Restore { .. }
        | Action::Attach { .. }
        | Action::OpenPort { .. }
        | Action::AttachVif { .. }
        | Action::SetBoot { .. } => Some(Confirmation::ReadBack(message)),
        Action::PowerOn { .. } => Some(Confirmation::On),
        Action::PowerOff { .. }
        | Action::ShutDown { .. }
        | Action::Diagnose { .. }
        | Action::Interrupt { .. }
        | Action::Snapshot { .. }
        | Action::MakeVolume { .. }
        | Action::Claim { .. }
        | Action::Clean { .. }
        | Action::Preempt { .. }
        | Action::EndLease { .. }
        | Action::Block { .. }
        | Action::Unblock { .. }
        | Action::StopService { .. }
        | Action::StartService { .. } => None,
    }
}
