//! The words for each reason. The alternate form, `{:#}`, leaves out the advice.

use super::{RETURN_TIME, ReplicaWait, Waiting, writes_after};
use crate::model::waiting::write_would_abstain;
use crate::policy::After;
use crate::policy::window::{minute, second};
use std::fmt;
use vocabulary::InstanceId;
use vocabulary::*;

/// Writes advice on the next step. The `{:#}` format omits it, because the list of problems gives its own advice.
fn advise(f: &mut fmt::Formatter<'_>, step: fmt::Arguments<'_>) -> fmt::Result {
    if f.alternate() { Ok(()) } else { f.write_fmt(step) }
}

impl ReplicaWait {
    /// It follows the name of the peer.
    pub(crate) fn text(self) -> &'static str {
        match self {
            ReplicaWait::Suspended => "DRBD has suspended the writes",
            ReplicaWait::PeersDisk => "DRBD waits for the disk of that node",
            ReplicaWait::PeerOrLink => "DRBD waits for that node, or for the link to it",
        }
    }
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
            Waiting::VolumeInUse { node, users } => {
                write!(
                    f,
                    "the move waits, and the service runs on, while others use its volumes on {node}: {}",
                    users.join("; ")
                )?;
                advise(f, format_args!("; end them, or repeat the order with `--end-users`"))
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
                    "automatic fencing is suspended: {} failed in {place} (limit {max})",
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
                write!(
                    f,
                    "a suspension of fencing has just ended; nodes that are still down get {after} to recover"
                )
            }
            Waiting::ExpectedBack { node } => {
                write!(f, "an outage has just ended, and {node} gets {RETURN_TIME} to return from it")
            }
            Waiting::HolderHeard => {
                write!(f, "its heartbeats are missing, but its holder is heard, so it keeps its power")?;
                advise(f, format_args!("; check `ha-agent` there, and UDP to the members on each path"))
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
            Waiting::QuorumNeeds { node, missing, .. } => {
                write!(f, "the cluster would have no quorum without the member on {node}")?;
                if missing.is_empty() {
                    return advise(f, format_args!("; add two more members"));
                }

                write!(f, ", because it lacks {}", counted(missing.len(), "other member"))?;
                advise(f, format_args!("; see `hactl member list`"))
            }
            Waiting::HandsOver { node, .. } => {
                write!(f, "the leader runs on {node}; wait until it has handed over")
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
                advise_approval(f, instance)
            }
            Waiting::UnprotectedMounts { instance, mounts } => {
                write!(
                    f,
                    "a spare would lack data of {}, which the mirror does not cover",
                    mounts.join(", ")
                )?;
                advise_approval(f, instance)
            }
            Waiting::GuardUnheard => {
                write!(f, "checking whether its node may be running without the disk guard")
            }
            Waiting::CopyUncompared { instance, percent } => {
                write!(
                    f,
                    "its local disk may have been written to unobserved, and has not been compared with the mirror copy since"
                )?;
                percent.map_or(Ok(()), |percent| write!(f, " ({percent} % done)"))?;
                write!(f, ", so a spare may lack those writes")?;
                advise_approval(f, instance)
            }
            Waiting::CopyDiffers { instance, size } => {
                write!(
                    f,
                    "the mirror copy differs from its local disk in up to {size}, so a spare may get damaged data"
                )?;
                advise_approval(f, instance)
            }
            Waiting::NoReplica { volume, why } => {
                write!(f, "volume {volume} has no second copy to start from: {why}")
            }
            Waiting::ReplicaBehind { instance, volume, node, as_of, why } => {
                write!(f, "the copy of volume {volume} on {node} may lack {}: {why}", writes_after(*as_of))?;
                advise_approval(f, instance)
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
                "automatic fencing would be suspended: {place} would exceed its limit of {max} failed nodes ({})",
                failed.join(", ")
            ),
            Waiting::WouldHold { place, max, failed } => write!(
                f,
                "automatic fencing would be suspended: {place} would exceed its limit of {max} failed nodes; \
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
            Waiting::Draining { older, .. } => {
                write!(f, "waiting until an earlier command can no longer arrive late: {older}")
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
            Waiting::PartMissing { node, what, why: None } => {
                write!(f, "waiting for {node} to set up {what}")
            }
            Waiting::PartMissing { node, what, why: Some(why) } => {
                write!(f, "{node} cannot set up {what} ({why}), and a spare starts nothing without it")?;
                advise(f, format_args!("; repair that, or remove it from the instance"))
            }
            Waiting::SparesTesting { node, dependency } => {
                write!(f, "{dependency} fails on {node}; the spares are testing whether it works for them")
            }
            Waiting::SharedFault { node, dependency, spare, replica_wait: Some(wait) } => {
                let peer = spare.as_ref().map_or_else(|| "its peer".to_owned(), ToString::to_string);
                write!(
                    f,
                    "{dependency} stalls on {node}, and a move would not help ({peer}: {})",
                    wait.text()
                )?;
                advise(f, format_args!("; see `drbdadm status` on both nodes"))
            }
            Waiting::SharedFault { node, dependency, spare, replica_wait: None } => {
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
            Waiting::Neighbours { node, instances } => {
                let names = Vec::from_iter(instances.iter().map(InstanceId::as_str)).join(", ");
                write!(f, "{node} must be powered off, and stays on while it has {names}")?;
                advise(
                    f,
                    format_args!(
                        "; move or shut down what cannot leave by itself; only if that may be stopped too, run `hactl fence {node}`"
                    ),
                )
            }
            Waiting::ReturnsHome { home, after, from, unfit } => {
                write!(f, "it returns to its home {home} once that has been fit for {after}")?;
                if let Some(from) = from {
                    write!(f, ", and not before {}", crate::policy::window::minute(*from))?;
                }
                unfit.iter().try_for_each(|why| write!(f, "; now: {why}"))
            }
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
                    "waiting for {node} to fall silent; if it does not, cut its power yourself and check its BMC"
                )
            }
            Waiting::Watchdog { node, wait } => {
                write!(
                    f,
                    "waiting up to {} until {node} has let go, or its watchdog has reset it",
                    wait.rounded()
                )
            }
            Waiting::LeaseStillGranted { node } => {
                write!(f, "waiting until a majority of the members refuses {node} its lease")
            }
            Waiting::WatchdogFailed { node } => {
                write!(f, "{node} still runs its service, so its watchdog has failed; cut its power yourself")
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
                write!(f, "{node} is quarantined but is still heard")?;
                advise(f, format_args!("; check its power and its BMC"))
            }
        }
    }
}

fn advise_approval(f: &mut fmt::Formatter<'_>, instance: &InstanceId) -> fmt::Result {
    advise(f, format_args!("; to accept that, run `hactl failover approve {instance}`"))
}
