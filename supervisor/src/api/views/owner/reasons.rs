//! Reasons for waiting, as an owner reads them. A reason keeps its code.

use super::DETAILS_HIDDEN;
use policies::{Finding, Waiting};

const LAST_ATTEMPT: &str = "the last attempt failed";

pub(super) fn all(reasons: &[Waiting]) -> Vec<Waiting> {
    reasons.iter().cloned().map(reason).collect()
}

/// Removes what devices, holders and other tenants' spares and failovers have put into a reason.
pub(crate) fn reason(waiting: Waiting) -> Waiting {
    let hidden = || DETAILS_HIDDEN.to_owned();
    let fault = |_| format!("it reports a fault; {DETAILS_HIDDEN}");

    match waiting {
        Waiting::OutsideWindow { begins, meanwhile } => {
            Waiting::OutsideWindow { begins, meanwhile: Box::new(reason(*meanwhile)) }
        }
        Waiting::CannotFinish { why } => Waiting::CannotFinish { why: Box::new(reason(*why)) },

        // These name other nodes and failovers.
        Waiting::NoFittingSpare { missing: _ } => Waiting::NoFittingSpare { missing: [].into() },
        Waiting::WouldHold { place, max, failed: _ } => Waiting::WouldHold { place, max, failed: vec![] },
        Waiting::Draining { token, older: _ } => {
            Waiting::Draining { older: "a step of an earlier failover".to_owned(), token }
        }
        Waiting::SharedFault { node, dependency, spare: _, replica_wait } => {
            Waiting::SharedFault { node, dependency, spare: None, replica_wait }
        }

        // This may name other instances, or quote a holder.
        Waiting::ReturnsHome { home, after, from, unfit } => Waiting::ReturnsHome {
            home,
            after,
            from,
            unfit: unfit.map(|_| format!("it cannot; {DETAILS_HIDDEN}")),
        },

        // These quote a device or a provider.
        Waiting::NotReady { lacks } => {
            Waiting::NotReady { lacks: lacks.into_iter().map(|(check, it)| (check, finding(&it))).collect() }
        }
        Waiting::PowerProofMissing { node, last, isolation_alone } => {
            let last = last.map(|_| "it could not be powered off".to_owned());
            Waiting::PowerProofMissing { node, last, isolation_alone }
        }
        Waiting::Retrying { step, last: _ } => Waiting::Retrying { step, last: LAST_ATTEMPT.to_owned() },
        Waiting::Unclean { why: _ } => Waiting::Unclean { why: hidden() },

        // These quote a holder.
        Waiting::UnknownFault { node, dependency, why: _ } => {
            Waiting::UnknownFault { node, dependency, why: "no spare's test settles that".to_owned() }
        }
        Waiting::VolumeInUse { node, users: _ } => Waiting::VolumeInUse { node, users: vec![hidden()] },
        Waiting::WouldPowerOff { node, why: _ } => {
            Waiting::WouldPowerOff { node, why: "its holder could not confirm the stop".to_owned() }
        }
        Waiting::ServiceStopping { node, max, trouble } => {
            Waiting::ServiceStopping { node, max, trouble: trouble.map(fault) }
        }
        Waiting::ServiceStarting { node, reached, trouble } => {
            Waiting::ServiceStarting { node, reached, trouble: trouble.map(fault) }
        }
        Waiting::HeldElsewhere { node, what: _ } => {
            Waiting::HeldElsewhere { node, what: "one of its volumes or addresses".to_owned() }
        }
        Waiting::Strays { node, what: _ } => {
            Waiting::Strays { node, what: "volumes, addresses or units".to_owned() }
        }
        Waiting::PartMissing { node, what, why } => Waiting::PartMissing { node, what, why: why.map(fault) },
        Waiting::NoReplica { volume, why: _ } => {
            Waiting::NoReplica { volume, why: DETAILS_HIDDEN.to_owned() }
        }
        Waiting::ReplicaBehind { instance, volume, node, as_of, why: _ } => {
            Waiting::ReplicaBehind { instance, volume, node, as_of, why: DETAILS_HIDDEN.to_owned() }
        }

        // The texts in these are steps, failure domains, the instance's own mounts, and the reasons that people gave.
        kept @ (Waiting::Disarmed { reason: _ }
        | Waiting::Maintenance { node: _, reason: _ }
        | Waiting::CalledOff { by: _, reason: _ }
        | Waiting::MembersAbstain { abstaining: _, needed: _, why: _ }
        | Waiting::Hold { place: _, failed: _, max: _, common: _ }
        | Waiting::UnprotectedMounts { instance: _, mounts: _ }
        | Waiting::IsolationMissing { missing: _ }
        | Waiting::IsolationUnproven { steps: _ }
        | Waiting::InFlight { steps: _ }) => kept,

        // These have no text. Each field is named, so that a new one does not compile.
        kept @ (Waiting::NotLeader { leader: _ }
        | Waiting::TakingOver
        | Waiting::Unfenceable { node: _, fault: _ }
        | Waiting::MembersDisagree { dead: _, needed: _ }
        | Waiting::WouldAbstain { silent: _, watched: _ }
        | Waiting::DomainsTooFew { domains: _, needed: _ }
        | Waiting::Probing
        | Waiting::CannotProbe { fault: _, after: _ }
        | Waiting::NeverHeard
        | Waiting::NotSeenRunning { node: _ }
        | Waiting::Degraded { after: _ }
        | Waiting::HoldSettles { after: _ }
        | Waiting::ExpectedBack { node: _ }
        | Waiting::HolderHeard
        | Waiting::PartnerReturned { node: _, partner: _ }
        | Waiting::PartnerUnconfirmed { partner: _ }
        | Waiting::FencesInFlight { now: _, max: _ }
        | Waiting::FencesPer10Min { now: _, max: _ }
        | Waiting::QuorumNeeds { node: _, member: _, missing: _ }
        | Waiting::HandsOver { node: _, member: _, heirs: _ }
        | Waiting::Shadow { node: _, spare: _ }
        | Waiting::Approval { instance: _, spare: _, unapproved_after: _ }
        | Waiting::NoDiskCopy { is_begun: _ }
        | Waiting::DiskBehind { instance: _, as_of: _ }
        | Waiting::GuardUnheard
        | Waiting::CopyUncompared { instance: _, percent: _ }
        | Waiting::CopyDiffers { instance: _, size: _ }
        | Waiting::OldNodeOn { node: _ }
        | Waiting::NotBlocklisted { node: _, provider: _ }
        | Waiting::BlocklistUnread { node: _, provider: _ }
        | Waiting::StillRunning { node: _ }
        | Waiting::Watchdog { node: _, wait: _ }
        | Waiting::LeaseStillGranted { node: _ }
        | Waiting::WatchdogFailed { node: _ }
        | Waiting::FileSystemCheck { node: _ }
        | Waiting::SparesTesting { node: _, dependency: _ }
        | Waiting::Recovering { node: _, max: _ }
        | Waiting::FaultMovesOff { policy: _ }
        | Waiting::MovedRecently { until: _ }
        | Waiting::HolderReport { node: _ }
        | Waiting::NothingToIsolate { node: _ }
        | Waiting::CrashDump { node: _, max: _ }
        | Waiting::StartsCold { node: _, epoch: _, after: _ }
        | Waiting::FirstHeartbeat { node: _, epoch: _ }
        | Waiting::PlanRunning { plan: _ }
        | Waiting::Neighbours { node: _, instances: _ }
        | Waiting::NothingToMove
        | Waiting::Quarantined
        | Waiting::QuarantinedButOn { node: _ }
        | Waiting::QuarantinedButAlive { node: _ }) => kept,
    }
}

pub(super) fn finding(finding: &Finding) -> Finding {
    match finding {
        Finding::Fine => Finding::Fine,
        Finding::Unclaimed => Finding::Unclaimed,
        Finding::Absent(_) => Finding::Absent("its provider does not have it".to_owned()),
        Finding::Faulty(_) => Finding::Faulty("its provider reports a fault".to_owned()),
        Finding::Unprovable(_) => Finding::Unprovable(DETAILS_HIDDEN.to_owned()),
        Finding::Inconclusive(_) => Finding::Inconclusive("its provider gives no clear answer".to_owned()),
    }
}
