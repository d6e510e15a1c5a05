//! The cluster level that each of the leader's entries needs.

use super::Step;
use crate::model::waiting::Waiting;
use vocabulary::{Action, Confirmation, HolderStatus, Holding, Level, Outcome};

impl Step {
    pub(crate) fn required_level(&self) -> Level {
        match self {
            Step::Holder { sender: Some(_), .. } | Step::SecondHolder { .. } => Level::INSPECTIONS,
            Step::Holder { status, .. } if **status != status_at_level_3(status) => Level::INSPECTIONS,
            Step::Operate { action: Action::Block { .. }, .. } => Level::INSPECTIONS,
            Step::TestDependencies { .. }
            | Step::EndRecovery { .. }
            | Step::Unguarded { .. }
            | Step::GuardAbsent { .. } => Level::INSPECTIONS,
            Step::Withhold {
                why:
                    Waiting::Strays { .. }
                    | Waiting::PartnerReturned { .. }
                    | Waiting::PartnerUnconfirmed { .. }
                    | Waiting::WouldPowerOff { .. }
                    | Waiting::SparesTesting { .. }
                    | Waiting::SharedFault { .. }
                    | Waiting::Recovering { .. }
                    | Waiting::UnknownFault { .. }
                    | Waiting::FaultMovesOff { .. }
                    | Waiting::MovedRecently { .. }
                    | Waiting::GuardUnheard
                    | Waiting::CopyUncompared { .. }
                    | Waiting::CopyDiffers { .. }
                    | Waiting::NoReplica { .. }
                    | Waiting::ReplicaBehind { .. }
                    | Waiting::HolderReport { .. },
                ..
            } => Level::INSPECTIONS,
            Step::Begin(decision) | Step::Replace { decision, .. } if decision.fault.is_some() => {
                Level::INSPECTIONS
            }
            Step::Replace { decision, .. } if decision.is_giveback() => Level::INSPECTIONS,
            Step::Withhold {
                why:
                    Waiting::CannotFinish { .. }
                    | Waiting::NotSeenRunning { .. }
                    | Waiting::UnprotectedMounts { .. },
                ..
            }
            | Step::ExpireOrder { .. }
            | Step::Finalize { .. }
            | Step::Fail { .. }
            | Step::Holder { .. }
            | Step::HolderSilent { .. }
            | Step::HttpProbed { .. } => Level::SERVICES,
            Step::Batch(steps) if steps.iter().any(|it| it.resolves().is_some()) => Level::INSPECTIONS,
            Step::Batch(steps) => steps.iter().map(Step::required_level).fold(Level::PROOFS, Level::max),
            Step::Resolve { outcome: Outcome::Done(Confirmation::Asked(_)), .. }
            | Step::Operate { .. }
            | Step::Started { .. }
            | Step::Wired { .. }
            | Step::Drill { .. } => Level::PROOFS,
            Step::Raise { .. }
            | Step::Judge { .. }
            | Step::Withhold { .. }
            | Step::Begin(_)
            | Step::Replace { .. }
            | Step::Intend { .. }
            | Step::Keep { .. }
            | Step::Resolve { .. }
            | Step::Place { .. }
            | Step::Finish { .. }
            | Step::MarkStuck { .. }
            | Step::Expire { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. }
            | Step::Cleaned { .. }
            | Step::Discover { .. } => Level::FIRST,
        }
    }
}

/// The status without the fields of level 4. Members of release 0.3 would drop them, and reach another state.
pub(crate) fn status_at_level_3(status: &HolderStatus) -> HolderStatus {
    let HolderStatus {
        holding,
        released,
        prepared,
        reservations,
        tested: _,
        replicas: _,
        strays: _,
        inspected: _,
        stale: _,
        signed: _,
    } = status.clone();
    let holding = holding.map(|holding| Holding {
        obstacle: None,
        failed_stops: Default::default(),
        wwids: Default::default(),
        faults: vec![],
        parts: vec![],
        restarted: None,
        ..holding
    });
    HolderStatus { holding, released, prepared, reservations, ..HolderStatus::default() }
}
