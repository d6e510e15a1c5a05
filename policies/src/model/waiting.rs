//! Reasons why the planner waits. The same message appears in the log, the metric, `hactl explain` and the scenario files.

use crate::policy::After;
use crate::policy::window::{WindowPosition, minute, second};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// How long the last nodes get to return from an outage after the first are back. A restarted switch brings up its ports over seconds.
/// Lower: a node that is about to return is fenced. Higher: a node that died in the same incident is replaced later.
pub(crate) const RETURN_TIME: Millis = Millis(30_000);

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
    /// The node's partner may have just come back from the same outage. The node may be about to follow.
    PartnerReturned { node: NodeId, partner: NodeId },
    /// The node's partner has answered no probe since the node fell silent, and may be in the same outage.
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
    /// The copy of the local disk lacks the data of these mount points.
    UnprotectedMounts { instance: InstanceId, mounts: Vec<String> },
    /// No spare fits.
    NoFittingSpare {
        /// Each spare that was considered, and what it lacks.
        missing: Vec<(NodeId, String)>,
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
    /// A dependency fails on the node. The spares' tests have not ended, or the fault has not lasted long enough.
    SparesTesting { node: NodeId, dependency: Dependency },
    /// The dependency fails on a spare too, and works on none. The spare is not named to an owner.
    SharedFault { node: NodeId, dependency: Dependency, spare: Option<NodeId> },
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
    /// The node is quarantined, but heartbeats still arrive under its name.
    QuarantinedButAlive { node: NodeId },
    /// A fenced node that may still run has lost the blocklist entry that stops its writes.
    NotBlocklisted { node: NodeId, provider: ProviderId },
    /// The fence rests on a blocklist entry, and the leader has no reading since the proof that shows it.
    BlocklistUnread { node: NodeId, provider: ProviderId },
}

/// Maximum number of spares in a shortened reason. A large cluster can have a thousand that do not fit.
const SPARES_NAMED_MAX: usize = 10;

impl Waiting {
    /// True if a move would lose data of the local disk. An operator's approval accepts that loss.
    pub(crate) fn is_data_loss(&self) -> bool {
        matches!(self, Waiting::DiskBehind { .. } | Waiting::UnprotectedMounts { .. })
    }

    /// True if something has gone wrong, so that the wait may last until a person acts.
    pub(crate) fn is_error(&self) -> bool {
        matches!(
            self,
            Waiting::CannotFinish { .. }
                | Waiting::WouldPowerOff { .. }
                | Waiting::SharedFault { .. }
                | Waiting::UnknownFault { .. }
                | Waiting::HeldElsewhere { .. }
                | Waiting::Retrying { .. }
                | Waiting::ServiceStopping { trouble: Some(_), .. }
                | Waiting::ServiceStarting { trouble: Some(_), .. }
        )
    }

    /// Returns this reason with its list of spares cut to the first few.
    #[must_use]
    pub fn shortened(&self) -> Waiting {
        let Waiting::NoFittingSpare { missing } = self else { return self.clone() };
        Waiting::NoFittingSpare { missing: missing.iter().take(SPARES_NAMED_MAX).cloned().collect() }
    }

    /// True if a silent node gets no verdict for this reason.
    pub fn delays_verdict(&self) -> bool {
        matches!(
            self,
            Waiting::Probing
                | Waiting::CannotProbe { .. }
                | Waiting::NeverHeard
                | Waiting::MembersAbstain { .. }
                | Waiting::MembersDisagree { .. }
                | Waiting::DomainsTooFew { .. }
        )
    }

    /// True if this reason is one of the policy's fencing limits.
    pub fn is_limit(&self) -> bool {
        matches!(
            self,
            Waiting::Hold { .. }
                | Waiting::WouldHold { .. }
                | Waiting::WouldAbstain { .. }
                | Waiting::HoldSettles { .. }
                | Waiting::FencesInFlight { .. }
                | Waiting::FencesPer10Min { .. }
        )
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

/// Writes advice on the next step. The `{:#}` format omits it, because the list of problems gives its own advice.
fn advise(f: &mut fmt::Formatter<'_>, step: fmt::Arguments<'_>) -> fmt::Result {
    if f.alternate() { Ok(()) } else { f.write_fmt(step) }
}

pub(crate) fn write_would_abstain(f: &mut fmt::Formatter<'_>, silent: u32, watched: u32) -> fmt::Result {
    write!(
        f,
        "{silent} of {watched} nodes would be silent; the members would suspect their own network and not fence"
    )
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Waiting::NotLeader { leader: Some(leader) } => {
                write!(f, "this member is not the leader; the leader is {leader}")
            }
            Waiting::NotLeader { leader: None } => {
                write!(f, "this member sees no leader; failovers are paused until there is a quorum")
            }
            Waiting::TakingOver => write!(f, "a new leader is taking over"),
            Waiting::Disarmed { reason } => {
                write!(f, "the cluster is disarmed ({reason})")?;
                advise(f, format_args!("; run `hactl arm` to enable automatic failover"))
            }
            Waiting::Maintenance { node, reason } => {
                write!(f, "{node} is in maintenance ({reason}); automatic failover is off")
            }
            Waiting::MembersDisagree { dead, needed } => {
                write!(f, "reported down by {}, {needed} required", counted(*dead, "member"))
            }
            Waiting::MembersAbstain { abstaining, needed, why } => {
                write!(
                    f,
                    "{} abstaining ({why}), {needed} required for a verdict; voting resumes at most {RETURN_TIME} after most active nodes respond again",
                    counted(*abstaining, "member")
                )
            }
            Waiting::DomainsTooFew { domains, needed } => {
                write!(f, "reported down from {}, {needed} required", counted(*domains, "failure domain"))
            }
            Waiting::Probing => write!(f, "suspected down; probing it"),
            Waiting::CannotProbe { fault, after: Some(after) } => {
                write!(f, "silent, and {fault}; it counts as failed after {after} without a heartbeat")
            }
            Waiting::CannotProbe { fault, after: None } => {
                write!(f, "silent, and {fault}; no verdict until that is fixed")?;
                advise(f, format_args!("; only if it is dead, run `hactl instance evacuate`"))
            }
            Waiting::NeverHeard => {
                write!(f, "no heartbeat or probe reply since it was configured")?;
                advise(f, format_args!("; check its agent, agent key and probe address"))
            }
            Waiting::NotSeenRunning { node } => {
                write!(f, "{node} has not been seen running it since it was added, so it may run elsewhere")?;
                advise(f, format_args!("; start it there, or correct its `node`"))
            }
            Waiting::CannotFinish { why } => {
                write!(
                    f,
                    "the move would stop it and could not finish, so it waits until that is fixed or its node is off: "
                )?;
                why.fmt(f)
            }
            Waiting::WouldPowerOff { node, why } => {
                write!(f, "the move waits, because it would end in a power-off of {node}: {why}")?;
                advise(f, format_args!("; repair that, and the move begins"))
            }
            Waiting::Degraded { after } => write!(
                f,
                "degraded: reachable, but heartbeats or health checks are failing; treated as failed once that has lasted {after}"
            ),
            Waiting::Hold { place, failed, max, common } => {
                write!(
                    f,
                    "automatic fencing is on hold: {} failed in {place} (limit {max})",
                    counted(*failed, "node")
                )?;
                match common {
                    Some(common) => write!(f, "; all are in {common}"),
                    None => Ok(()),
                }
            }
            Waiting::CalledOff { by, reason } => {
                write!(
                    f,
                    "{by} cancelled the failover ({reason}); no retry until the node's verdict changes"
                )?;
                advise(f, format_args!("; only if the node is dead, run `hactl instance evacuate`"))
            }
            Waiting::HoldSettles { after } => {
                write!(f, "a fencing hold has just ended; nodes that are still down get {after} to recover")
            }
            Waiting::PartnerReturned { node, partner } => {
                write!(
                    f,
                    "{partner} may have just come back from the same outage, so {node} gets {RETURN_TIME} to follow"
                )
            }
            Waiting::PartnerUnconfirmed { partner } => {
                write!(f, "checking that {partner} has not failed too")
            }
            Waiting::FencesInFlight { now, max } => {
                write!(
                    f,
                    "fencing limit reached ({now} in progress, limit {max}); waiting for a fence to finish"
                )
            }
            Waiting::FencesPer10Min { now, max } => {
                write!(
                    f,
                    "fencing limit reached ({now} in 10 min, limit {max}); each fence counts for 10 min"
                )
            }
            Waiting::QuorumNeeds { node, member, missing } => {
                write!(
                    f,
                    "member {} runs on {node}, and the cluster would have no quorum without it; ",
                    member.0
                )?;
                let ids: Vec<String> = missing.iter().map(|member| member.0.to_string()).collect();
                match ids.as_slice() {
                    [] => write!(f, "add two more members"),
                    [one] => write!(f, "wait until member {one} is back, or start it"),
                    several => write!(f, "wait until members {} are back, or start them", several.join(", ")),
                }
            }
            Waiting::HandsOver { node, member, .. } => {
                write!(f, "the leader, member {}, runs on {node}; wait until it has handed over", member.0)
            }
            Waiting::OutsideWindow { begins, meanwhile } => {
                let begins = minute(*begins);
                write!(f, "outside the policy's windows until {begins}; ")?;
                meanwhile.fmt(f)
            }
            Waiting::Shadow { node, spare } => {
                write!(f, "shadow mode, no action taken: {node} would be fenced and {spare} would take over")
            }
            Waiting::Approval { instance, spare, unapproved_after } => {
                write!(f, "the failover of {instance} to {spare} needs approval")?;
                advise(f, format_args!(": run `hactl failover approve {instance}`"))?;
                match unapproved_after {
                    After::Never => Ok(()),
                    After::Time(after) => write!(f, "; it starts without approval after {after}"),
                }
            }
            Waiting::NoDiskCopy { is_begun: false } => {
                write!(f, "its local disk has no mirror copy")?;
                advise(f, format_args!("; run `ha-agent disk enable` on its node, and restart it"))
            }
            Waiting::NoDiskCopy { is_begun: true } => {
                write!(
                    f,
                    "the mirror copy of its local disk is incomplete; its node must run until it is in sync"
                )
            }
            Waiting::DiskBehind { instance, as_of } => {
                let as_of = second(*as_of);
                write!(
                    f,
                    "the mirror copy of its local disk is behind: a spare would lose what was written after {as_of}"
                )?;
                advise(f, format_args!("; to accept that, run `hactl failover approve {instance}`"))
            }
            Waiting::UnprotectedMounts { instance, mounts } => {
                write!(
                    f,
                    "a spare would lack data of {}, which the mirror does not cover",
                    mounts.join(", ")
                )?;
                advise(f, format_args!("; to accept that, run `hactl failover approve {instance}`"))
            }
            Waiting::NoFittingSpare { missing } if missing.is_empty() => write!(f, "no spare left"),
            Waiting::NoFittingSpare { missing } => {
                write!(f, "no spare fits")?;
                missing.iter().try_for_each(|(node, what)| write!(f, "; {node}: {what}"))
            }
            Waiting::NotReady { lacks } => {
                write!(f, "not ready for a failover")?;
                lacks.iter().try_for_each(|(check, finding)| match finding {
                    Finding::Fine | Finding::Absent(_) | Finding::Faulty(_) | Finding::Unclaimed => {
                        write!(f, "; {check}: {finding}")
                    }
                    Finding::Unprovable(why) => {
                        write!(
                            f,
                            "; its node has no fence device, and isolation of {check} cannot be proven: {why}"
                        )
                    }
                    Finding::Inconclusive(message) => {
                        write!(f, "; {check}: status unknown for more than {INCONCLUSIVE_MAX}: {message}")
                    }
                })
            }
            Waiting::WouldHold { place, max, failed } if f.alternate() => write!(
                f,
                "automatic fencing would be on hold: {place} would exceed its limit of {max} failed nodes ({})",
                failed.join(", ")
            ),
            Waiting::WouldHold { place, max, failed } => write!(
                f,
                "automatic fencing would be on hold: {place} would exceed its limit of {max} failed nodes; \
                 repair the failed nodes ({}) or put them into maintenance; a quarantined one counts for 10 min",
                failed.join(", ")
            ),
            Waiting::WouldAbstain { silent, watched } => {
                write_would_abstain(f, *silent, *watched)?;
                advise(f, format_args!("; repair the silent nodes or put them into maintenance"))
            }
            Waiting::Unfenceable { node, fault } => {
                write!(f, "{node} cannot be fenced: {fault}")?;
                advise(f, format_args!("; run `hactl node check {node}`"))
            }
            Waiting::IsolationMissing { missing } => write!(f, "not yet isolated: {}", missing.join(", ")),
            Waiting::IsolationUnproven { steps } => {
                write!(
                    f,
                    "power-off must be confirmed, because these steps cannot be verified: {}",
                    steps.join(", ")
                )
            }
            Waiting::PowerProofMissing { node, last, isolation_alone } => {
                match last {
                    None => write!(f, "waiting for {node} to power off")?,
                    Some(last) => write!(f, "cannot confirm that {node} is off ({last})")?,
                }
                match isolation_alone {
                    After::Never if last.is_none() => Ok(()),
                    After::Never => advise(
                        f,
                        format_args!("; check that it is off yourself, then run `hactl confirm-off {node}`"),
                    ),
                    After::Time(after) => write!(f, "; isolation alone is accepted after {after}"),
                }
            }
            Waiting::NothingToIsolate { node } => {
                write!(f, "{node} is off, but has no port or volume to isolate")?;
                advise(f, format_args!("; set fencing.power_alone in the policy to accept power-off alone"))
            }
            Waiting::Draining { older, token } => {
                write!(f, "cooling down: {older} ({token}) could still take effect")
            }
            Waiting::InFlight { steps } => write!(f, "in progress: {}", steps.join(", ")),
            Waiting::Retrying { step, last } => write!(f, "will retry: {step} ({last})"),
            Waiting::CrashDump { node, max } => {
                write!(f, "sent an NMI to {node}; waiting up to {max} for its crash dump")
            }
            Waiting::StartsCold { node, after, .. } => {
                write!(f, "no heartbeat from {node} within {after} of kexec; power-cycling it")
            }
            Waiting::FirstHeartbeat { node, .. } => write!(f, "waiting for the first heartbeat from {node}"),
            Waiting::ServiceStopping { node, max, trouble } => {
                write!(f, "waiting for {node} to stop the service; it is fenced after {}", max.rounded())?;
                trouble.iter().try_for_each(|trouble| write!(f, " ({trouble})"))
            }
            Waiting::ServiceStarting { node, reached, trouble } => {
                let step = match reached {
                    None => "mount the volumes",
                    Some(Milestone::Mounted) => "add the addresses",
                    Some(Milestone::AddressesAdded | Milestone::UnitsStarted | Milestone::CheckPassed) => {
                        "start the units"
                    }
                };
                write!(f, "waiting for {node} to {step}")?;
                trouble.iter().try_for_each(|trouble| write!(f, " ({trouble})"))
            }
            Waiting::FileSystemCheck { node } => {
                write!(f, "waiting for {node} to finish a file system check, however long that takes")
            }
            Waiting::HeldElsewhere { node, what } => {
                write!(f, "{node} may still have {what}")?;
                advise(
                    f,
                    format_args!(
                        "; wait for its holder to free it; only if it is dead, run `hactl fence {node}`"
                    ),
                )
            }
            Waiting::Strays { node, what } => {
                write!(f, "{node} does not hold the instance, but uses its {what}")?;
                advise(f, format_args!("; end that use (see `hactl status`)"))
            }
            Waiting::SparesTesting { node, dependency } => {
                write!(f, "{dependency} fails on {node}; the spares are testing whether it works for them")
            }
            Waiting::SharedFault { node, dependency, spare } => {
                let spare = spare.as_ref().map_or_else(|| "a spare".to_owned(), |it| format!("spare {it}"));
                write!(f, "{dependency} fails on {node} and on {spare}, so a move would not help")?;
                let place = if dependency.is_storage() { "storage" } else { "network" };
                advise(f, format_args!("; repair the {place}, and the service returns by itself"))
            }
            Waiting::Recovering { node, max } => {
                write!(f, "the outage may have hit other nodes too, so {node} gets {max} to recover from it")
            }
            Waiting::UnknownFault { node, dependency, why } => {
                write!(f, "{dependency} fails on {node}, and may fail on every node: {why}")
            }
            Waiting::FaultMovesOff { policy } => {
                write!(
                    f,
                    "the fault is its node's, but policy {policy} has services.move_on_node_fault=false"
                )?;
                advise(f, format_args!("; repair the node, or run `hactl instance move`"))
            }
            Waiting::MovedRecently { until } => {
                let until = second(*until);
                write!(
                    f,
                    "the fault is its node's, but it has moved for such a fault too recently, and stays until {until}"
                )?;
                advise(f, format_args!("; repair the node, or run `hactl instance move`"))
            }
            Waiting::HolderReport { node } => write!(f, "waiting for a new report from the holder of {node}"),
            Waiting::PlanRunning { plan } => write!(f, "failover {plan} is in progress"),
            Waiting::NothingToMove => write!(f, "it has no instance: nothing to move"),
            Waiting::Quarantined => {
                write!(f, "quarantined until it is released (`hactl node release`)")
            }
            Waiting::Unclean { why } => {
                write!(f, "quarantined: it could not be cleaned ({why})")?;
                advise(f, format_args!("; fix that, then run `hactl node release` again"))
            }
            Waiting::QuarantinedButOn { node } => {
                write!(f, "{node} is quarantined but powered on; powering it off")
            }
            Waiting::OldNodeOn { node } => {
                write!(f, "paused: {node} may be running and its isolation is not proven")?;
                advise(
                    f,
                    format_args!(
                        "; if it cannot be powered off from here, unplug it and run `hactl node maintenance on {node}`"
                    ),
                )
            }
            Waiting::StillRunning { node } => {
                write!(
                    f,
                    "waiting for the heartbeats of {node} to stop; if they continue, cut its power yourself and check its BMC"
                )
            }
            Waiting::NotBlocklisted { node, provider } => {
                write!(f, "{node} has lost its blocklist entry at {provider}, and may write again")?;
                advise(f, format_args!("; putting it back"))
            }
            Waiting::BlocklistUnread { node, provider } => {
                write!(f, "waiting for {provider} to confirm that {node} is still blocklisted")?;
                advise(f, format_args!("; if this lasts, run `hactl provider check {provider}`"))
            }
            Waiting::QuarantinedButAlive { node } => {
                write!(f, "{node} is quarantined but still sends heartbeats")?;
                advise(f, format_args!("; check its power and its BMC"))
            }
        }
    }
}
