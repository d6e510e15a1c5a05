//! What each reason means to the code that acts on it. A new reason does not compile until it has its row here.

use super::Waiting;
use crate::model::GateName;
use vocabulary::Level;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Properties {
    /// The gate that this reason closes for a failover that has not begun.
    pub(crate) gate: Option<GateName>,
    /// The cluster level from which all members can read the reason in the log.
    pub(crate) level: Level,
    /// The planner commits the reason when it withholds a failover.
    pub(crate) is_committed: bool,
    pub(crate) class: Class,
    pub(crate) progress: PlanProgress,
    /// A running failover is paused through no fault of its spare, so the deadline of its phase begins again afterwards.
    pub(crate) pauses_deadline: bool,
    /// The cluster will not act by itself. An operator who knows that the node is dead is advised to evacuate it.
    pub(crate) advises_evacuation: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A silent node gets no verdict.
    NoVerdict,
    /// A limit on fencing, which clears by itself.
    Limit,
    /// A move may lose data. An approval accepts that loss.
    DataLoss,
    /// Something has gone wrong, so the wait may last until a person acts.
    Error,
    Other,
}

/// What the reason says about a running failover whose phase is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlanProgress {
    /// The failover is stuck for this reason, unless another one shows that it goes on.
    Stuck,
    /// The wait ends without help. Another reason may still make the failover stuck.
    EndsByItself,
    /// Like `GoesOn` while no step has had an error, and like `EndsByItself` afterwards.
    Attempt,
    /// The failover goes on, whatever else it waits for.
    GoesOn,
    /// No deadline applies, so the phase is not overdue.
    Unlimited,
}

/// A reason of no gate. It never enters the log by itself, so it needs no level.
const PLAIN: Properties = Properties {
    gate: None,
    level: Level::FIRST,
    is_committed: false,
    class: Class::Other,
    progress: PlanProgress::Stuck,
    pauses_deadline: false,
    advises_evacuation: false,
};

/// A reason that closes this gate, and is committed from this level on.
const fn closes(gate: GateName, level: Level) -> Properties {
    Properties { gate: Some(gate), level, is_committed: true, ..PLAIN }
}

impl Properties {
    const fn class(self, class: Class) -> Properties {
        Properties { class, ..self }
    }

    const fn progress(self, progress: PlanProgress) -> Properties {
        Properties { progress, ..self }
    }

    /// A report or a probe ends the wait within moments, so it is not worth an entry.
    const fn brief(self) -> Properties {
        Properties { is_committed: false, ..self }
    }

    const fn pausing(self) -> Properties {
        Properties { pauses_deadline: true, ..self }
    }

    const fn advising_evacuation(self) -> Properties {
        Properties { advises_evacuation: true, ..self }
    }

    /// A reason that contains another needs the level of both.
    fn containing(self, inner: &Waiting) -> Properties {
        Properties { level: self.level.max(inner.properties().level), ..self }
    }
}

impl Waiting {
    /// `apply` checks the level and records the gate, so neither may change for a reason that was released.
    pub(crate) fn properties(&self) -> Properties {
        use Class::{DataLoss, Error, Limit, NoVerdict};
        use GateName as Gate;
        use PlanProgress::{Attempt, EndsByItself, GoesOn, Unlimited};

        match self {
            // Before a verdict
            Waiting::MembersAbstain { .. }
            | Waiting::DomainsTooFew { .. }
            | Waiting::Probing
            | Waiting::CannotProbe { .. }
            | Waiting::NeverHeard => PLAIN.class(NoVerdict),
            Waiting::NotLeader { .. } | Waiting::TakingOver | Waiting::Degraded { .. } => PLAIN,

            // A closed gate, in the sequence of their table
            Waiting::CalledOff { .. } => closes(Gate::NotCancelled, Level::FIRST).advising_evacuation(),
            Waiting::SparesTesting { .. } | Waiting::Recovering { .. } => {
                closes(Gate::Dependencies, Level::INSPECTIONS).progress(EndsByItself)
            }
            Waiting::SharedFault { .. } | Waiting::UnknownFault { .. } => {
                closes(Gate::Dependencies, Level::INSPECTIONS).class(Error)
            }
            Waiting::FaultMovesOff { .. } | Waiting::MovedRecently { .. } => {
                closes(Gate::Dependencies, Level::INSPECTIONS)
            }
            Waiting::Disarmed { .. } => closes(Gate::Armed, Level::FIRST).advising_evacuation(),
            Waiting::Maintenance { .. } => closes(Gate::Maintenance, Level::FIRST),
            Waiting::NotSeenRunning { .. } => closes(Gate::SeenRunning, Level::SERVICES),
            Waiting::Hold { .. } => closes(Gate::Hold, Level::FIRST).class(Limit).advising_evacuation(),
            Waiting::HoldSettles { .. } => closes(Gate::Hold, Level::FIRST).class(Limit),
            Waiting::FencesInFlight { .. } => closes(Gate::FencesInFlight, Level::FIRST).class(Limit),
            Waiting::FencesPer10Min { .. } => closes(Gate::FencesPer10Min, Level::FIRST).class(Limit),
            Waiting::HeldElsewhere { .. } => closes(Gate::PartsFree, Level::FIRST).class(Error),
            Waiting::Strays { .. } => closes(Gate::PartsFree, Level::INSPECTIONS),
            Waiting::FirstHeartbeat { .. } => closes(Gate::Starting, Level::FIRST).progress(EndsByItself),
            Waiting::NoDiskCopy { .. } => closes(Gate::Disk, Level::FIRST),
            Waiting::NoReplica { .. } => closes(Gate::Disk, Level::INSPECTIONS),
            Waiting::GuardUnheard => closes(Gate::Disk, Level::INSPECTIONS).brief(),
            Waiting::DiskBehind { .. } => closes(Gate::Disk, Level::FIRST).class(DataLoss),
            Waiting::UnprotectedMounts { .. } => closes(Gate::Disk, Level::SERVICES).class(DataLoss),
            Waiting::CopyUncompared { .. } | Waiting::CopyDiffers { .. } | Waiting::ReplicaBehind { .. } => {
                closes(Gate::Disk, Level::INSPECTIONS).class(DataLoss)
            }
            Waiting::CannotFinish { why } => {
                closes(Gate::Finish, Level::SERVICES).class(Error).containing(why)
            }
            Waiting::WouldPowerOff { .. } => closes(Gate::Finish, Level::INSPECTIONS).class(Error),
            Waiting::VolumeInUse { .. } => closes(Gate::Finish, Level::APPROVALS).class(Error),
            Waiting::PartMissing { why: None, .. } => closes(Gate::Finish, Level::APPROVALS).brief(),
            Waiting::PartMissing { why: Some(_), .. } => closes(Gate::Finish, Level::APPROVALS).class(Error),
            Waiting::ServiceStarting { trouble: None, .. } => {
                closes(Gate::Finish, Level::FIRST).progress(EndsByItself)
            }
            Waiting::ServiceStarting { trouble: Some(_), .. } => {
                closes(Gate::Finish, Level::FIRST).class(Error)
            }
            Waiting::NoFittingSpare { .. } => closes(Gate::Spare, Level::FIRST),
            // The judge gives these three reasons before a verdict, and the gate after it.
            Waiting::MembersDisagree { .. } | Waiting::ExpectedBack { .. } => {
                closes(Gate::Partner, Level::APPROVALS).class(NoVerdict)
            }
            Waiting::HolderHeard => closes(Gate::Partner, Level::APPROVALS),
            Waiting::PartnerReturned { .. } => closes(Gate::Partner, Level::INSPECTIONS),
            Waiting::PartnerUnconfirmed { .. } => closes(Gate::Partner, Level::INSPECTIONS).brief(),
            Waiting::Shadow { .. } => closes(Gate::Mode, Level::FIRST).advising_evacuation(),
            Waiting::Approval { .. } => closes(Gate::Mode, Level::FIRST),
            Waiting::OutsideWindow { meanwhile, .. } => {
                closes(Gate::Mode, Level::FIRST).containing(meanwhile)
            }
            Waiting::QuorumNeeds { .. } => closes(Gate::Quorum, Level::FIRST),
            Waiting::HandsOver { .. } => closes(Gate::Quorum, Level::FIRST).progress(EndsByItself),
            Waiting::Neighbours { .. } => closes(Gate::Neighbours, Level::APPROVALS),
            Waiting::HolderReport { .. } => closes(Gate::Fault, Level::INSPECTIONS).brief(),

            // Found in advance
            Waiting::WouldHold { .. } | Waiting::WouldAbstain { .. } => PLAIN.class(Limit),
            Waiting::NotReady { .. } | Waiting::Unfenceable { .. } => PLAIN,

            // A running failover
            Waiting::Draining { .. } | Waiting::CrashDump { .. } | Waiting::Watchdog { .. } => {
                PLAIN.progress(GoesOn)
            }
            Waiting::InFlight { .. } => PLAIN.progress(Attempt),
            Waiting::Retrying { .. } | Waiting::WatchdogFailed { .. } => PLAIN.class(Error),
            Waiting::FileSystemCheck { .. } => PLAIN.progress(Unlimited),
            Waiting::StartsCold { .. } | Waiting::ServiceStopping { trouble: None, .. } => {
                PLAIN.progress(EndsByItself)
            }
            Waiting::ServiceStopping { trouble: Some(_), .. } => PLAIN.class(Error).progress(EndsByItself),
            Waiting::OldNodeOn { .. } | Waiting::NotBlocklisted { .. } | Waiting::BlocklistUnread { .. } => {
                PLAIN.pausing()
            }
            Waiting::IsolationMissing { .. }
            | Waiting::PowerProofMissing { .. }
            | Waiting::IsolationUnproven { .. }
            | Waiting::NothingToIsolate { .. }
            | Waiting::StillRunning { .. }
            | Waiting::LeaseStillGranted { .. }
            | Waiting::PlanRunning { .. } => PLAIN,

            // An instance that works
            Waiting::ReturnsHome { .. } => PLAIN,

            // A node without an instance to protect
            Waiting::NothingToMove
            | Waiting::Quarantined
            | Waiting::Unclean { .. }
            | Waiting::QuarantinedButOn { .. }
            | Waiting::QuarantinedButAlive { .. } => PLAIN,
        }
    }

    pub(crate) fn is_data_loss(&self) -> bool {
        self.properties().class == Class::DataLoss
    }

    pub(crate) fn is_error(&self) -> bool {
        self.properties().class == Class::Error
    }

    /// True if a silent node gets no verdict for this reason.
    pub fn delays_verdict(&self) -> bool {
        self.properties().class == Class::NoVerdict
    }

    /// True if this reason is one of the policy's fencing limits.
    pub fn is_limit(&self) -> bool {
        self.properties().class == Class::Limit
    }
}
