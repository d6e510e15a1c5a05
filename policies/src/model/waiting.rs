//! Reasons why the planner waits. The same message appears in the log, the metric, `hactl explain` and the scenario files.

mod properties;
mod text;

pub(crate) use properties::PlanProgress;

use crate::policy::After;
use crate::policy::window::WindowPosition;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use utoipa::ToSchema;
use vocabulary::*;

/// How long the last nodes get to return from an outage after the first are back. A restarted switch brings up its ports over seconds.
/// Lower: a node that is about to return is fenced. Higher: a node that died in the same incident is replaced later.
pub(crate) const RETURN_TIME: Millis = Millis(30_000);

/// Maximum number of spares in a shortened reason. A large cluster can have a thousand that do not fit.
const SPARES_NAMED_MAX: usize = 10;

/// Why DRBD holds back the writes to a volume, if that is no fault of the primary's own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaWait {
    Suspended,
    PeersDisk,
    PeerOrLink,
}

/// What a reason is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Node(NodeId),
    Instance(InstanceId),
    Plan(PlanId),
}

/// Why the planner does not go on with a node, an instance or a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Waiting {
    /// This member does not lead.
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// This member is elected, but its `TookOver` is not committed yet (R10).
    TakingOver,
    /// An operator disarmed the cluster, or it was never armed.
    Disarmed { reason: String },
    /// The node is in maintenance.
    Maintenance { node: NodeId, reason: String },
    /// The node is suspected, but too few members see it as dead.
    MembersDisagree {
        /// Members that see it dead.
        dead: u32,
        needed: u32,
    },
    /// Members abstain, and too few are left for a verdict.
    #[serde(rename = "members_doubt")]
    MembersAbstain {
        /// Number of members that abstain.
        #[serde(rename = "doubting")]
        abstaining: u32,
        needed: u32,
        /// The reason given by one of the abstaining members.
        why: String,
    },
    /// Enough members see the node as dead, but they are in too few failure domains.
    DomainsTooFew {
        /// Number of distinct failure domains among the members that see the node as dead.
        domains: u32,
        needed: u32,
    },
    /// The node is suspected and is being probed.
    #[serde(rename = "asking_kernel")]
    Probing,
    /// The node is silent, and members whose vote is needed cannot probe it. This reason never enters the log.
    CannotProbe {
        fault: ProbeFault,
        /// How long the node must be silent before it is judged by heartbeats alone; `None`: never.
        after: Option<Millis>,
    },
    /// No member has seen the node alive in its current configuration. The node does not count as failed, but is not protected either.
    NeverHeard,
    /// The instance is new, and its node has not been seen running it.
    NotSeenRunning { node: NodeId },
    /// The ordered move does not begin: it would stop a working service and then be blocked for this reason.
    CannotFinish {
        #[schema(no_recursion)]
        why: Box<Waiting>,
    },
    /// The move does not begin: the node is healthy, but its holder process could not confirm the release, so the node would be fenced.
    WouldPowerOff { node: NodeId, why: String },
    /// The ordered move does not begin, because these processes would keep the node from unmounting. The service runs on.
    VolumeInUse { node: NodeId, users: Vec<String> },
    /// The node is degraded: it is reachable, so the longer timeout applies.
    #[serde(rename = "gray")]
    Degraded { after: Millis },
    /// Automatic fencing is suspended because too many nodes have failed. The cause is probably on our side, or in something that those
    /// nodes share.
    Hold {
        /// Where: `the cluster` or a failure domain.
        place: String,
        /// Number of failed or recently fenced nodes in `place`.
        failed: u32,
        max: u32,
        /// What the failed nodes have in common, if anything.
        common: Option<String>,
    },
    /// An operator called the failover off before anything was done.
    CalledOff { by: String, reason: String },
    /// A suspension of automatic fencing has just ended, and the nodes that are still down may be about to return.
    HoldSettles {
        /// How long those nodes get to recover after the suspension ends.
        after: Millis,
    },
    /// The node was lost in an outage that has just ended, and may be about to return.
    ExpectedBack { node: NodeId },
    /// The node's heartbeats are missing, but its holder process is heard.
    HolderHeard,
    /// What release 0.4 has stored for a pair in place of `ExpectedBack`.
    PartnerReturned { node: NodeId, partner: NodeId },
    /// The chosen spare has answered no probe since the node fell silent, or no majority hears it. It may be in the same outage.
    PartnerUnconfirmed { partner: NodeId },
    /// The limit of concurrent fences is reached.
    FencesInFlight {
        /// Fences in flight.
        now: u32,
        max: u32,
    },
    /// The limit of fences within ten minutes is reached.
    FencesPer10Min {
        /// Fences begun in the last ten minutes.
        now: u32,
        max: u32,
    },
    /// Without the member on this node, the remaining voters would not be a majority.
    QuorumNeeds {
        node: NodeId,
        member: MemberId,
        /// Voters that are down, or about to be stopped.
        missing: Vec<MemberId>,
    },
    /// The leader runs on the node, so it must hand over the leadership before the node is stopped.
    HandsOver {
        node: NodeId,
        member: MemberId,
        /// The members that can succeed the leader.
        heirs: Vec<MemberId>,
    },
    /// The failover is decided, but the time is outside the policy's windows, so a stricter mode applies.
    OutsideWindow {
        /// When the next window begins.
        begins: Wall,
        /// The reason for waiting until then.
        #[schema(no_recursion)]
        meanwhile: Box<Waiting>,
    },
    /// The failover is decided, but the policy is in shadow mode.
    Shadow {
        /// The node that would be fenced.
        node: NodeId,
        /// The spare that would take over.
        spare: NodeId,
    },
    /// The failover is decided, and waits for an operator's approval.
    Approval {
        /// The instance that would move.
        instance: InstanceId,
        /// The spare that would take over.
        spare: NodeId,
        /// When the failover begins even without approval.
        unapproved_after: After,
    },
    /// The policy protects the local disk, and there is no copy that a spare could start from.
    NoDiskCopy {
        /// False if the node's disk guard has not reported yet.
        is_begun: bool,
    },
    /// The copy of the local disk is so far behind that a failover would lose more data than the policy allows.
    DiskBehind { instance: InstanceId, as_of: Wall },
    /// The copy of the local disk lacks the data of these mount points or disks.
    UnprotectedMounts { instance: InstanceId, mounts: Vec<String> },
    /// No member hears the disk guard, and the log does not say yet whether its mirror copy still counts.
    GuardUnheard,
    /// The local disk may have writes that the leader knows nothing of, and has not been compared with its copy yet.
    CopyUncompared { instance: InstanceId, percent: Option<u8> },
    /// The last comparison of the local disk with its copy has found differences.
    CopyDiffers { instance: InstanceId, size: Bytes },
    /// A DRBD volume has no second copy that a spare could start from.
    NoReplica { volume: VolumeId, why: String },
    /// The second copy of a DRBD volume may lack writes: those after `as_of`, if that is known.
    ReplicaBehind { instance: InstanceId, volume: VolumeId, node: NodeId, as_of: Option<Wall>, why: String },
    /// No spare fits.
    NoFittingSpare {
        /// Each spare that was considered, and what it lacks.
        #[schema(value_type = Vec<(NodeId, String)>)]
        missing: Arc<[(NodeId, String)]>,
    },
    /// A failover would begin but not finish: a provider lacks an object that the failover needs, or a check has been inconclusive for too
    /// long.
    NotReady {
        /// Each object and its provider's finding.
        lacks: Vec<(Check, Finding)>,
    },
    /// No fence device of the node passed its check. This is an advance warning and is never logged: a fence is tried regardless.
    Unfenceable { node: NodeId, fault: FenceFault },
    /// One more failed node would suspend automatic fencing ([`Waiting::Hold`]). Only the coverage reports this reason; it is never logged.
    WouldHold { place: String, max: u32, failed: Vec<String> },
    /// If this node failed too, so many nodes would be silent that the members would abstain.
    #[serde(rename = "would_doubt")]
    WouldAbstain { silent: u32, watched: u32 },
    /// Volumes and ports of the old node are not all cut off.
    IsolationMissing { missing: Vec<String> },
    /// The old node is isolated, but not proven to be off.
    PowerProofMissing {
        node: NodeId,
        /// How the last attempt ended.
        last: Option<String>,
        /// When isolation will be accepted as proof without a confirmed power-off.
        isolation_alone: After,
    },
    /// These steps cannot be verified, so only a confirmed power-off completes the fence.
    IsolationUnproven { steps: Vec<String> },
    /// The power-off is confirmed, but the policy also requires isolation, and there is no port to close and no volume to revoke.
    NothingToIsolate { node: NodeId },
    /// An older, contradicting command may still take effect (R5).
    Draining { older: String, token: LogIndex },
    /// A step is under way.
    InFlight {
        /// Steps under way.
        steps: Vec<String>,
    },
    /// A step failed and will be tried again.
    Retrying {
        step: String,
        /// How the last attempt ended.
        last: String,
    },
    /// The old node's kernel was interrupted and may be writing its crash dump; its power is cut after that.
    CrashDump {
        node: NodeId,
        /// The time limit for the dump, counted from the NMI.
        max: Millis,
    },
    /// The hot spare sent no heartbeat in time after kexec, so it is power-cycled.
    StartsCold {
        node: NodeId,
        epoch: Epoch,
        /// The time limit that passed.
        after: Millis,
    },
    /// The spare was started, and has not yet sent a heartbeat in the new epoch.
    FirstHeartbeat { node: NodeId, epoch: Epoch },
    /// The old node's holder process has not yet reported that it gave up the instance.
    ServiceStopping {
        node: NodeId,
        /// How long the holder process has before the node is fenced.
        max: Millis,
        trouble: Option<String>,
    },
    /// The spare's holder process has not started the service's units yet.
    ServiceStarting { node: NodeId, reached: Option<Milestone>, trouble: Option<String> },
    /// The spare checks a file system before it mounts it. No deadline applies.
    FileSystemCheck { node: NodeId },
    /// Another node may still have a volume or an address of the instance.
    HeldElsewhere { node: NodeId, what: String },
    /// A node that does not hold the instance uses one of its volumes, addresses or units.
    Strays { node: NodeId, what: String },
    /// A mount or an address is not in place on the instance's node, and a spare would start nothing without it. `why` is `None` until
    /// the holder process has tried it.
    PartMissing { node: NodeId, what: String, why: Option<String> },
    /// A dependency fails on the node. The spares' tests have not ended, or the fault has not lasted long enough.
    SparesTesting { node: NodeId, dependency: Dependency },
    /// The dependency fails on a spare too, and works on none. The spare is not named to an owner.
    SharedFault {
        node: NodeId,
        dependency: Dependency,
        spare: Option<NodeId>,
        /// Set if the spare has found no fault itself, but is the peer of a DRBD volume that waits. From cluster level 5 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replica_wait: Option<ReplicaWait>,
    },
    /// The node gets this long to recover from an outage that was not its own, or may not have been.
    Recovering { node: NodeId, max: Millis },
    /// A dependency fails on the node, and there is nothing to compare that with.
    UnknownFault { node: NodeId, dependency: Dependency, why: String },
    /// The fault is the node's, but the policy moves no service for that.
    FaultMovesOff { policy: PolicyId },
    /// The fault is the node's, but the instance would go back to a node that it has just left for one, or has moved too often.
    MovedRecently { until: Wall },
    /// A fault is acted on only once this node's holder process has repeated its report. This reason never enters the log.
    HolderReport { node: NodeId },
    /// The node must lose its power, and keeps it until these instances have left it (R11).
    Neighbours { node: NodeId, instances: Vec<InstanceId> },
    /// The instance returns once its home has been fit for `after`, and not before `from`. `unfit` is why that time does not run.
    ReturnsHome { home: NodeId, after: Millis, from: Option<Wall>, unfit: Option<String> },
    /// A failover is under way.
    PlanRunning { plan: PlanId },
    /// The node failed, but has no instance to move.
    NothingToMove,
    /// The node is fenced and must not run; it comes back through `hactl node release`.
    Quarantined,
    /// The node was released from quarantine, but its cloud could not clean it.
    Unclean { why: String },
    /// The node is quarantined but powered on: someone switched it on, or its BMC responds again.
    QuarantinedButOn { node: NodeId },
    /// The old node may be running, and may still reach its volumes or networks; the failover pauses until it is off.
    OldNodeOn { node: NodeId },
    /// The old node reads as off but still appears alive, and it is not isolated from its volumes.
    StillRunning { node: NodeId },
    /// The members refuse the old node its lease. After `wait` it has let go, or its watchdog has reset it.
    Watchdog { node: NodeId, wait: Millis },
    /// No majority of the members has confirmed that it refuses the old node its lease.
    LeaseStillGranted { node: NodeId },
    /// The old node still runs its service, although its watchdog should have reset it.
    WatchdogFailed { node: NodeId },
    /// The node is quarantined, but heartbeats still arrive under its name.
    QuarantinedButAlive { node: NodeId },
    /// A fenced node that may still run has lost the blocklist entry that stops its writes.
    NotBlocklisted { node: NodeId, provider: ProviderId },
    /// The fence rests on a blocklist entry, and the leader has no reading since the proof that shows it.
    BlocklistUnread { node: NodeId, provider: ProviderId },
}

/// The writes that a DRBD copy may lack.
pub(crate) fn writes_after(as_of: Option<Wall>) -> String {
    match as_of {
        Some(as_of) => format!("what was written after {}", crate::policy::window::second(as_of)),
        None => "the newest writes".to_owned(),
    }
}

impl Waiting {
    /// Returns this reason with its list of spares cut to the first few.
    #[must_use]
    pub fn shortened(&self) -> Waiting {
        let Waiting::NoFittingSpare { missing } = self else { return self.clone() };
        Waiting::NoFittingSpare { missing: missing.iter().take(SPARES_NAMED_MAX).cloned().collect() }
    }

    /// Wraps the reason in `OutsideWindow` if the policy's windows are closed.
    pub(crate) fn during(self, hour: &WindowPosition) -> Waiting {
        match hour {
            WindowPosition::Any | WindowPosition::Inside { .. } => self,
            WindowPosition::Outside { begins, .. } => {
                Waiting::OutsideWindow { begins: *begins, meanwhile: Box::new(self) }
            }
        }
    }
}

pub(crate) fn write_would_abstain(f: &mut fmt::Formatter<'_>, silent: u32, watched: u32) -> fmt::Result {
    write!(
        f,
        "{silent} of {watched} nodes would be silent; the members would suspect their own network and not fence"
    )
}
