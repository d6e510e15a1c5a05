//! The kinds of faults and operators' acts, and how each may be drawn.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The machine goes off, and boots at the end. Its BMC works.
    PowerLoss,
    /// The machine and its BMC lose power. At the end it boots if it was on.
    FeedLoss,
    Hang,
    BmcDown,

    /// Both links lose their carrier. For a switch, this is its reboot.
    PortsDown,
    /// Only the link to the members.
    ClusterLinkDown,
    ClientLinkDown,
    /// The clients' link has a carrier, and forwards nothing.
    ClientPortDead,
    /// The two switches do not reach each other.
    UplinkDown,
    /// A foreign machine has the service's address, and gets the client.
    AddressClaimed,
    /// The switch answers for the service's address, with the MAC address that has last had it.
    SwitchCaches,

    /// The process is killed, and cannot start.
    AgentDown,
    HolderDown,
    MemberDown,
    /// The process gets SIGSTOP.
    HolderPaused,
    MemberPaused,

    StorageErrors,
    StorageHangs,
    /// The service's process is killed.
    ServiceCrash,
    /// A helper unit that the clients need is killed. An emulated unit stands for its whole group, so only real programs show the difference.
    HelperCrash,
    /// A node that does not have the service gives its user another id. A spare can find that in advance.
    IdDiffers,
    /// The service fails on this machine, and so does each start. Nothing shows that in advance.
    ServiceBroken,
    /// A process keeps the service's mounts busy.
    BusyMount,
    FailingStop,
    SystemdStalls,

    Maintenance,
    /// At the end, the node is uncordoned.
    Drain,
    /// `hactl node power off` if the node is a spare, and `on` at the end.
    SparePowerOff,
    Move,
    Evacuate,
    /// `hactl instance shutdown`, and `start` at the end.
    Shutdown,
    Disarm,
    /// An operator mounts the service's volume at another path, and unmounts it at the end.
    MountVolume,
    /// The same with the second volume, which belongs to the service only after [`Kind::AddVolume`].
    MountSecondVolume,
    /// An operator stops the service with systemctl, and unmounts its volume.
    UnmountVolume,
    /// The instance gets the second volume for good. Until the end, that has no file system.
    AddVolume,
    AddAddress,
}

/// What a kind can hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Machines,
    Nodes,
    Members,
    Uplink,
    Instance,
}

/// How a kind goes on after its beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Course {
    /// It is over at once.
    Instant,
    Steady,
    MayFlap,
}

#[derive(Clone, Copy, Debug)]
pub struct KindRow {
    pub kind: Kind,
    pub scope: Scope,
    pub course: Course,
    /// How often it is drawn, relative to the others.
    pub weight: usize,
    /// Of 1,000 such faults, so many hit all machines of a switch or of the site.
    pub shared: u64,
}

const fn row(kind: Kind, scope: Scope, course: Course, weight: usize, shared: u64) -> KindRow {
    KindRow { kind, scope, course, weight, shared }
}

/// A new row leaves the other faults of all seeds as they are, if it takes its weight from the row before it.
pub const KINDS: [KindRow; 37] = [
    row(Kind::PowerLoss, Scope::Machines, Course::Steady, 3, 100),
    row(Kind::FeedLoss, Scope::Machines, Course::Steady, 2, 600),
    row(Kind::Hang, Scope::Machines, Course::MayFlap, 4, 0),
    row(Kind::BmcDown, Scope::Nodes, Course::MayFlap, 2, 200),
    row(Kind::PortsDown, Scope::Machines, Course::MayFlap, 6, 650),
    row(Kind::ClusterLinkDown, Scope::Machines, Course::MayFlap, 3, 400),
    row(Kind::ClientLinkDown, Scope::Nodes, Course::MayFlap, 4, 150),
    row(Kind::ClientPortDead, Scope::Nodes, Course::MayFlap, 2, 150),
    row(Kind::UplinkDown, Scope::Uplink, Course::MayFlap, 3, 0),
    row(Kind::AddressClaimed, Scope::Instance, Course::Steady, 1, 0),
    row(Kind::SwitchCaches, Scope::Instance, Course::Steady, 1, 0),
    row(Kind::HelperCrash, Scope::Instance, Course::Instant, 1, 0),
    row(Kind::AgentDown, Scope::Nodes, Course::MayFlap, 2, 150),
    row(Kind::IdDiffers, Scope::Nodes, Course::Steady, 1, 0),
    row(Kind::HolderDown, Scope::Nodes, Course::MayFlap, 2, 150),
    row(Kind::MemberDown, Scope::Members, Course::MayFlap, 3, 300),
    row(Kind::HolderPaused, Scope::Nodes, Course::MayFlap, 1, 0),
    row(Kind::MemberPaused, Scope::Members, Course::MayFlap, 2, 150),
    row(Kind::StorageErrors, Scope::Nodes, Course::MayFlap, 2, 300),
    row(Kind::StorageHangs, Scope::Nodes, Course::MayFlap, 2, 300),
    row(Kind::ServiceCrash, Scope::Instance, Course::Instant, 1, 0),
    row(Kind::ServiceBroken, Scope::Nodes, Course::Steady, 1, 200),
    row(Kind::BusyMount, Scope::Nodes, Course::Steady, 1, 0),
    row(Kind::FailingStop, Scope::Nodes, Course::Steady, 1, 0),
    row(Kind::SystemdStalls, Scope::Nodes, Course::Steady, 1, 0),
    row(Kind::Maintenance, Scope::Nodes, Course::Steady, 2, 0),
    row(Kind::Drain, Scope::Nodes, Course::Steady, 2, 0),
    row(Kind::SparePowerOff, Scope::Nodes, Course::Steady, 1, 0),
    row(Kind::Move, Scope::Instance, Course::Instant, 3, 0),
    row(Kind::Evacuate, Scope::Instance, Course::Instant, 1, 0),
    row(Kind::Shutdown, Scope::Instance, Course::Steady, 2, 0),
    row(Kind::Disarm, Scope::Instance, Course::Steady, 1, 0),
    row(Kind::MountVolume, Scope::Nodes, Course::Steady, 4, 0),
    row(Kind::MountSecondVolume, Scope::Nodes, Course::Steady, 2, 0),
    row(Kind::UnmountVolume, Scope::Instance, Course::Instant, 3, 0),
    row(Kind::AddVolume, Scope::Instance, Course::Steady, 2, 0),
    row(Kind::AddAddress, Scope::Instance, Course::Instant, 1, 0),
];

impl Kind {
    /// True for a state of the running system, which a loss of power ends.
    pub fn ends_with_power(self) -> bool {
        matches!(
            self,
            Kind::Hang | Kind::HolderPaused | Kind::MemberPaused | Kind::BusyMount | Kind::SystemdStalls
        )
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
