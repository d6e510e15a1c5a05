//! What somebody in the machine room could see at one moment.

use checkers::HeldResource;
use policies::Power;
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub(in crate::sim) struct Observation {
    /// Since the site was ready, in ms.
    pub at: u64,
    /// In the order of the site's machines.
    pub machines: Vec<MachineState>,
    /// A majority of the members runs, and they reach each other.
    pub has_quorum: bool,
    /// The machine that the cluster names as the service's node.
    pub home: usize,
    /// `None`: the client's write was not served.
    pub answer: Option<Answer>,
    pub orders: Orders,
    pub status: Status,
}

#[derive(Clone, Debug, Default)]
pub(in crate::sim) struct MachineState {
    pub defects: BTreeSet<Defect>,
    /// It has a member, and that runs.
    pub runs_member: bool,
    /// The mounts and addresses that its holder has set up.
    pub parts: BTreeSet<HeldResource>,
    pub operator_mounts: BTreeSet<HeldResource>,
    /// Its holder has the order to release, and something is still in use.
    pub is_asked_to_stop: bool,
    /// What its BMC has been told since the last observation.
    pub command: Option<Power>,
    /// Its watchdog has reset it since the last observation.
    pub was_reset: bool,
    pub standing: Standing,
}

/// What is wrong with a machine, whatever has caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sim) enum Defect {
    Off,
    Booting,
    Hung,
    /// Its network does not lead to a majority of the members.
    CutOff,
    BmcDown,
    AgentDown,
    HolderDown,
    MemberDown,
    SystemdStalled,
    NoCarrier,
    /// The clients' link has a carrier, and forwards nothing.
    DeadPort,
    StorageErrors,
    StorageHangs,
    ServiceBroken,
    /// The service's user has another id than its files.
    OtherId,
    /// An operator has stopped the unit with systemctl.
    ServiceStopped,
    BusyMount,
    /// A stop would fail.
    FailingStop,
    /// A stop has failed.
    FailedStop,
}

impl Defect {
    /// The members hear nothing at all of such a machine.
    pub(super) const OF_SILENCE: [Defect; 4] = [Defect::Off, Defect::Booting, Defect::Hung, Defect::CutOff];
    pub(super) const OF_STORAGE: [Defect; 2] = [Defect::StorageErrors, Defect::StorageHangs];
    pub(super) const OF_SERVICE: [Defect; 2] = [Defect::ServiceBroken, Defect::OtherId];
    pub(super) const OF_DEPENDENCIES: [Defect; 4] =
        [Defect::NoCarrier, Defect::DeadPort, Defect::StorageErrors, Defect::StorageHangs];
}

/// What operators have ordered for a node, or find in `hactl node list`.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::sim) struct Standing {
    pub is_in_maintenance: bool,
    pub is_cordoned: bool,
    /// It is being fenced, or is quarantined.
    pub is_fenced: bool,
    /// An operator's order allows its power-off.
    pub is_ordered_off: bool,
    /// It is off on purpose.
    pub is_cold: bool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Answer {
    pub machine: usize,
    /// The records that the service has, with the new one.
    pub records: u64,
}

/// What operators have ordered for the whole.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Orders {
    pub is_armed: bool,
    pub is_shut_down: bool,
    /// A move or a drain has been ordered.
    pub has_move: bool,
    /// The volumes and addresses that the instance is described with.
    pub parts: BTreeSet<HeldResource>,
    /// One of those volumes has no file system.
    pub has_blank_volume: bool,
    /// A foreign machine has one of those addresses.
    pub has_claimed_address: bool,
}

/// What `hactl status --check` says.
#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Status {
    pub is_critical: bool,
    pub is_protected: bool,
}

impl MachineState {
    pub(super) fn has(&self, defect: Defect) -> bool {
        self.defects.contains(&defect)
    }

    pub(super) fn has_any(&self, defects: &[Defect]) -> bool {
        defects.iter().any(|it| self.has(*it))
    }

    pub(super) fn is_silent(&self) -> bool {
        self.has_any(&Defect::OF_SILENCE)
    }

    /// True if its holder would get an order, and could report what came of it.
    pub(super) fn can_be_asked(&self) -> bool {
        !self.is_silent() && !self.has_any(&[Defect::HolderDown, Defect::SystemdStalled])
    }
}
