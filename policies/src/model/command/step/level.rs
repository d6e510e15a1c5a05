//! The cluster level that each of the leader's entries needs.

use super::Step;
use vocabulary::{Action, Confirmation, HolderStatus, Holding, Level, Outcome};

impl Step {
    pub(crate) fn required_level(&self) -> Level {
        match self {
            Step::Holder { status, .. } if **status != status_at_level_4(status) => Level::APPROVALS,
            Step::Release { .. }
            | Step::ReturnHome { .. }
            | Step::CancelReturn { .. }
            | Step::Withhold { instance: Some(_), .. }
            | Step::TestDependencies { instance: Some(_), .. }
            | Step::EndRecovery { instance: Some(_), .. }
            | Step::Started { instance: Some(_), .. }
            | Step::Expire { instance: Some(_), .. }
            | Step::Health { .. }
            | Step::LeaseTerms { .. }
            | Step::Operate { action: Action::EndLease { .. }, .. } => Level::APPROVALS,
            Step::Holder { sender: Some(_), .. } | Step::SecondHolder { .. } => Level::INSPECTIONS,
            Step::Holder { status, .. } if **status != status_at_level_3(status) => Level::INSPECTIONS,
            Step::Operate { action: Action::Block { .. }, .. } => Level::INSPECTIONS,
            Step::TestDependencies { .. }
            | Step::EndRecovery { .. }
            | Step::Unguarded { .. }
            | Step::GuardAbsent { .. } => Level::INSPECTIONS,
            Step::Withhold { why, .. } => why.properties().level,
            Step::Begin(decision) | Step::Replace { decision, .. } if decision.fault.is_some() => {
                Level::INSPECTIONS
            }
            Step::Replace { decision, .. } if decision.is_giveback() => Level::INSPECTIONS,
            Step::ExpireOrder { .. }
            | Step::Finalize { .. }
            | Step::Fail { .. }
            | Step::Holder { .. }
            | Step::HolderSilent { .. }
            | Step::HttpProbed { .. } => Level::SERVICES,
            Step::Batch(steps) => {
                let has_outcome = steps.iter().any(|it| it.resolves().is_some());
                let of_batch = if has_outcome { Level::INSPECTIONS } else { Level::PROOFS };
                steps.iter().map(Step::required_level).fold(of_batch, Level::max)
            }
            Step::Resolve { outcome: Outcome::Done(Confirmation::Asked(_)), .. }
            | Step::Operate { .. }
            | Step::Started { .. }
            | Step::Wired { .. }
            | Step::Drill { .. } => Level::PROOFS,
            Step::Raise { .. }
            | Step::Judge { .. }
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

/// The status without the fields of level 5. Members of release 0.4 would drop them, and reach another state.
pub(crate) fn status_at_level_4(status: &HolderStatus) -> HolderStatus {
    let mut status = HolderStatus {
        version: None,
        is_shutting_down: false,
        config_fault: None,
        watchdog: None,
        addresses: vec![],
        more_holdings: vec![],
        more_released: vec![],
        ..status.clone()
    };
    status.compared.clear();
    status.prepared.values_mut().for_each(|it| it.warnings.clear());
    status.replicas.iter_mut().for_each(|it| *it = it.without_symptom());

    if let Some(holding) = &mut status.holding {
        holding.faults.iter_mut().for_each(|it| it.is_intermittent = false);
        holding.owners.file_users.clear();
        holding.owners.file_groups.clear();
        (holding.other_users, holding.is_shutting_down, holding.escalation) = (None, false, None);
        holding.stale = None;
    }
    status
}

/// The status without the fields of level 4 and above. Members of release 0.3 would drop them, and reach another state.
pub(crate) fn status_at_level_3(status: &HolderStatus) -> HolderStatus {
    let HolderStatus {
        version: _,
        holding,
        more_holdings: _,
        released,
        more_released: _,
        prepared,
        reservations,
        tested: _,
        addresses: _,
        replicas: _,
        compared: _,
        strays: _,
        inspected: _,
        stale: _,
        is_shutting_down: _,
        config_fault: _,
        watchdog: _,
        signed: _,
        more_signed: _,
    } = status_at_level_4(status);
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
