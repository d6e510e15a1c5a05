//! The cluster level that each command needs. Older members could not apply the command, or would apply it differently.

use super::{Command, Documents, PowerAction, Request, Step};
use crate::model::waiting::Waiting;
use vocabulary::{Action, Confirmation, FenceDevice, HolderStatus, Holding, Level, Outcome};

impl Command {
    /// The lowest cluster level at which this command may be proposed.
    pub fn required_level(&self) -> Level {
        match self {
            Command::ApplyInventory(documents) => documents.required_level(),
            Command::Forced { order, .. } => order.required_level(),
            Command::Lead { step, .. } => step.required_level(),
            Command::Access(change) => change.required_level(),
            Command::SetPolicy { policy, .. } => policy.required_level(),
            Command::Restart { .. } | Command::Cordon { reason: Some(_), .. } => Level::INSPECTIONS,
            Command::Disk { report, .. } if report.checks.is_some() => Level::SERVICES,
            Command::Stop { .. }
            | Command::VerifyDisk { .. }
            | Command::CheckProvider { .. }
            | Command::Start { .. }
            | Command::Rename { .. }
            | Command::Webhook(_)
            | Command::ConfirmStep { .. }
            | Command::Abort { .. }
            | Command::Move { .. }
            | Command::Withdraw { request: Request::Move(_), .. } => Level::SERVICES,
            Command::Chunk { documents, .. } => documents.required_level().max(Level::PROOFS),
            Command::ManualPower { action: PowerAction::ShutDown, .. }
            | Command::Drill { .. }
            | Command::Pause { .. }
            | Command::Withdraw { .. }
            | Command::MarkUnverified { .. }
            | Command::Adopt { .. }
            | Command::Restore { .. }
            | Command::OfferDisk { .. }
            | Command::Disk { .. }
            | Command::Retire { .. } => Level::PROOFS,
            Command::Note { .. }
            | Command::DeletePolicy { .. }
            | Command::Delete { .. }
            | Command::Arm { .. }
            | Command::Disarm { .. }
            | Command::Cordon { .. }
            | Command::Maintain { .. }
            | Command::Evacuate { .. }
            | Command::Drain { .. }
            | Command::Fence { .. }
            | Command::ConfirmOff { .. }
            | Command::Cancel { .. }
            | Command::Approve { .. }
            | Command::Release { .. }
            | Command::ManualPower { .. }
            | Command::Backup { .. }
            | Command::TookOver { .. } => Level::FIRST,
        }
    }
}

impl Step {
    pub(crate) fn required_level(&self) -> Level {
        match self {
            Step::Holder { sender: Some(_), .. } | Step::SecondHolder { .. } => Level::INSPECTIONS,
            Step::Holder { status, .. } if **status != status_at_level_3(status) => Level::INSPECTIONS,
            Step::Operate { action: Action::Block { .. }, .. } => Level::INSPECTIONS,
            Step::TestDependencies { .. } | Step::EndRecovery { .. } => Level::INSPECTIONS,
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

impl Documents {
    /// The lowest cluster level that supports every key and value of these documents.
    pub(crate) fn required_level(&self) -> Level {
        let has_agents = self
            .nodes
            .iter()
            .flat_map(|node| &node.fencing)
            .any(|device| device.is_agent() || device.bmc().is_some_and(FenceDevice::is_agent));
        let has_new_keys = self.instances.iter().any(|it| it.member.is_some() || it.disk.is_some());
        let has_services = self.instances.iter().any(|it| it.is_held() || it.check.is_some())
            || self
                .nodes
                .iter()
                .any(|it| it.member.is_some() || !it.links.is_empty() || !it.storage_addresses.is_empty());
        let mut agents = self.nodes.iter().flat_map(|node| &node.fencing).flat_map(FenceDevice::agents);
        let has_new_checks = self.instances.iter().any(|it| !it.all_checks().fit_level_3());
        let level = if has_new_checks || self.instances.iter().any(vocabulary::Instance::needs_newer_holder) {
            Level::INSPECTIONS
        } else if has_services || agents.any(vocabulary::AgentDevice::needs_level_3) {
            Level::SERVICES
        } else if has_agents || has_new_keys {
            Level::PROOFS
        } else {
            Level::FIRST
        };
        let providers = self.providers.iter().map(|it| it.kind.required_level());
        self.policies.iter().map(|it| it.policy.required_level()).chain(providers).fold(level, Level::max)
    }
}
