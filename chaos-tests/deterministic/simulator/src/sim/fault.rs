//! Faults and operator actions, as plain values that are generated before the run starts.
//!
//! Why it exists: a list of troubles can be printed, cut down to the few that matter, and played again.
//! What it never does: happen; that is `inject.rs`.

use super::array::ProviderFaultMode;
use super::half_broken::Breakage;
use super::machine::BmcFaultMode;
use super::sites::draw::SiteFault;
use super::world::ExitCause;
use emulated_node::Fault as MachineFault;
use policies::{MemberId, Millis, NodeId};
use std::fmt;

/// One trouble. Times are in ms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A member's life ends; the next begins later.
    Die { member: MemberId, death: ExitCause, down: u64 },
    /// It ends right after this many more syncs to disk.
    DieAfterSyncs { member: MemberId, syncs: u64, death: ExitCause, down: u64 },
    /// It ends right after this many more commands to devices.
    DieAfterSends { member: MemberId, sends: u64, death: ExitCause, down: u64 },
    /// A member runs no instruction (SIGSTOP).
    Pause { member: MemberId, length: u64 },
    /// The member that is the next but so many to come to this moment is struck in it.
    Trap { moment: TrapTrigger, skips: u64, blow: TrapAction, length: u64 },
    /// Of 1,000 commands to devices so many are carried out a second time, as late as possible.
    Echo { in_thousand: u64, length: u64 },
    /// A member's machine sleeps: only CLOCK_BOOTTIME goes on.
    Suspend { member: MemberId, length: u64 },
    /// A member's clock runs at another rate, in millionths.
    Rate { member: MemberId, rate: u64 },
    /// A member's wall clock jumps ahead.
    WallClock { member: MemberId, ahead: u64 },
    /// Nothing passes from one member to the other, in this direction.
    OneWay { from: MemberId, to: MemberId, length: u64 },
    /// Nothing passes between a member and the others.
    Isolate { member: MemberId, length: u64 },
    /// Whoever leads goes on running, with this fault for good.
    BreakLeader(Breakage),
    /// Packets are lost and late everywhere.
    Lossy { in_thousand: u64, delay: u64, length: u64 },
    /// What each member sends shares this rate, and an operator commits `load` bytes.
    Congested { kbit_per_second: u64, load: u64, length: u64 },
    /// A round trip between a member and any other takes this much longer.
    Distant { member: MemberId, round_trip: u64, length: u64 },
    /// Whoever leads loses power for good, and the next member is this far from the rest.
    LeaderLostAndNextDistant { round_trip: u64 },
    /// A member's disk is slow.
    SlowDisk { member: MemberId, pace: u64, length: u64 },
    /// Every operation of a member's disk fails; later it has another disk cable.
    FailingDisk { member: MemberId, full: bool, down: u64 },
    /// A member's disk says that it has synced and has not; then its machine loses power. It may start again, but never
    /// reaches the others: Raft has no answer to a voter that forgets.
    LyingDisk { member: MemberId, length: u64 },
    /// A member's machine loses power, and bytes on its disk change before it starts again.
    Rot { member: MemberId, bytes: u64, down: u64 },
    /// A snapshot is taken of a member's disk, while it runs.
    Snapshot { member: MemberId },
    /// A member is switched off and starts again from its snapshot; `as_file`: from a copy of the file.
    RollBack { member: MemberId, as_file: bool, down: u64 },
    /// A second machine starts from a member's snapshot, at an address of its own or at the member's.
    Clone { member: MemberId, as_file: bool, takes_address: bool },
    /// Every node loses power; then those start that were on, or all.
    Blackout { length: u64, starts_all: bool },
    /// A node's kernel stops; later it goes on as if nothing had been, if it still has power.
    Hang { node: NodeId, length: u64 },
    /// A node's agent stops, its kernel answers.
    AgentDies { node: NodeId, length: u64 },
    /// A node's kernel panics.
    Panic { node: NodeId },
    /// A node loses power; maybe its BMC with it.
    PowerLoss { node: NodeId, with_bmc: bool },
    /// A node's network card is cut off.
    Nic { node: NodeId, length: u64 },
    /// Nothing passes between a node and one member.
    Deaf { node: NodeId, member: MemberId, length: u64 },
    /// Nothing passes between one member and all nodes.
    DeafToAll { member: MemberId, length: u64 },
    /// Sets the fault mode of a BMC.
    Bmc { node: NodeId, fault_mode: BmcFaultMode, length: u64 },
    /// A node switches itself on, or somebody does.
    SelfBoot { node: NodeId },
    /// Every fenced node that is off switches itself on.
    FencedBoot,
    /// A node does not boot any more when it is switched on.
    WontBoot { node: NodeId, length: u64 },
    /// Sets the fault mode of storage (0), switch (1) or boot service (2).
    Provider { device: usize, fault_mode: ProviderFaultMode, length: u64 },
    /// The copy of a node's disk does not answer it.
    Stall { node: NodeId, length: u64 },
    /// The node's local disk drops out of its mirror, and returns at the next start.
    DiskDropsOut { node: NodeId },
    /// An operator does something.
    Order(OperatorAction),
    /// Only where instances are held.
    Service(ServiceFault),
    /// Only in the mode `proofs`.
    Proof(ProofFault),
    /// Only in the mode `sites`, whose player makes it happen.
    Site(SiteFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofFault {
    /// `hactl provider check`, for each provider.
    CheckProviders,
    /// The array forgets the reservations of the instance with this number.
    ForgetReservations { instance: u64 },
    /// The switch accepts configuration, and its ports do not follow.
    SwitchLags { length: u64 },
    /// An operator unplugs the nodes that are being fenced or are quarantined, and confirms that.
    ConfirmOff,
    /// An operator aborts the running failovers, and starts their instances again.
    Abort,
}

/// Instances are named by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceFault {
    Node(NodeSelector, NodeFault),
    /// An instance's units fail on its present node, or on all.
    Fails {
        instance: u64,
        everywhere: bool,
        length: u64,
    },
    /// An instance's volumes fail their file system check, on every node.
    DamagedVolume {
        instance: u64,
        length: u64,
    },
    /// Every node has this fault of a link, a gateway or the storage.
    SharedOutage {
        fault: MachineFault,
        length: u64,
    },
    /// The file systems that an instance's node has mounted abort, on devices that work.
    AbortFileSystem {
        instance: u64,
    },
    /// An administrator mounts an instance's volume.
    StrayMount {
        instance: u64,
        on: NodeSelector,
        length: u64,
    },
    /// Every member but the leader runs no instruction.
    StallFollowers {
        length: u64,
    },
    /// `hactl instance move`.
    Move {
        instance: u64,
        to: Option<NodeSelector>,
    },
    /// `hactl instance restart`.
    Restart {
        instance: u64,
    },
    /// An operator changes the policy, and with it the order of every active holder.
    RaiseRestartLimit,
    /// An operator deletes an instance and describes it on another node.
    Redescribe,
    /// An operator gives an address of one instance to the other.
    MoveAddress,
    /// An operator releases quarantined nodes and uncordons spares, without looking at them.
    ReturnSpares,
    /// Leaders die, freeze, are cut off or hand over as a failover takes its steps.
    UnseatLeaders {
        length: u64,
    },
    /// Nodes and members lose power; then the members start, or all that were on.
    PowerCut {
        length: u64,
        starts_all: bool,
    },
}

/// A node, chosen when the fault happens, because instances move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeSelector {
    /// That of the instance with this number.
    Home(u64),
    /// The spare of a running failover, or else a free one.
    Spare,
    /// The one that the newest failover leaves.
    Vacated,
}

/// What happens to a node with a holder, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFault {
    Hang(u64),
    Reboot,
    PowerLoss,
    Nic(u64),
    AgentDies(u64),
    Bmc(BmcFaultMode, u64),
    Maintain(u64),
    Fence,
    Drain,
    Evacuate,
    HolderPaused(u64),
    /// It forgets its order, and starts again.
    HolderDies(u64),
    RequestsLost(u64),
    AnswersLost(u64),
    HellosLost(u64),
    /// No wake-up or acknowledgement reaches it.
    HelloRepliesLost(u64),
    /// Only datagrams pass.
    TcpLost(u64),
    /// Its requests and their answers are late, duplicated or lost.
    Erratic(u64),
    Machine(MachineFault, u64),
    /// It outlasts the script. Operators repair the node only once it has no instance.
    UntilRepaired(MachineFault),
    /// Its reports are false from now on.
    Lies,
}

/// A moment at which a fault is most likely to expose a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrapTrigger {
    /// A provider was asked, and its answer will be acted on.
    Asked,
    /// A command to a device has left.
    Sent,
}

/// What a trap does to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrapAction {
    /// It runs no instruction.
    Pause,
    /// Nothing passes between it and the others, and the device answers it late.
    CutOff,
    /// It pauses, and is cut off once the packets in flight have arrived. So it resumes with old answers, and no news.
    PauseAndCutOff,
    /// Its process ends.
    Kill,
}

/// What operators do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorAction {
    /// Move an instance, by its number.
    Evacuate(u64),
    /// Move what a node carries politely.
    Drain {
        node: NodeId,
        /// How long its system has to shut down.
        shutdown: Millis,
    },
    /// Keep what is on an instance's volumes, by its number.
    Backup(u64),
    /// Put an instance back to its newest backup, by its number.
    Restore { instance: u64, in_place: bool },
    /// Offer the old disk of every quarantined node.
    OfferAll,
    /// Accept every loss that a failover waits with.
    ApproveAll,
    /// Fence a node.
    Fence(NodeId),
    /// Call off whatever failover runs.
    CancelAny,
    /// Let every quarantined node return.
    ReleaseAll,
    /// Fence the node that an instance has moved to last, as soon as it is there, again and again.
    Chase { length: u64 },
    /// Let every quarantined node return at once, and move instances as soon as they are where they belong.
    Hurry { length: u64 },
    /// Vouch for every node that is being fenced and really is off.
    ConfirmOff,
    /// Disarm, and arm again later.
    Disarm { length: u64 },
    /// Hands off a node.
    Maintain { node: NodeId, length: u64 },
    /// No new instance for a node.
    Cordon { node: NodeId, length: u64 },
    /// Change brakes and accepted proofs.
    Policy {
        fences_in_flight_max: u32,
        /// Whether isolation alone becomes a proof.
        isolation_alone: bool,
    },
    /// Any command, drawn by this seed to fit the state.
    Drawn(u64),
    /// Hand leadership to a member.
    Transfer(MemberId),
    /// Let a new member in and the old one out.
    Replace {
        old: MemberId,
        /// The one that comes, with an empty disk.
        new: MemberId,
    },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Fault::Site(fault) = self {
            return write!(f, "{fault}");
        }
        let text = format!("{self:?}");
        f.write_str(&text.replace("MemberId(", "").replace(" { ", " ").replace(" }", ""))
    }
}
