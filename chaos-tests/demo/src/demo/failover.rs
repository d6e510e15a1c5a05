//! Runs one failover: injects the fault and observes until the failover ends.
//!
//! Why it exists: show, once and bench do the same thing and differ in what they tell of it.
//! What it never does: help the cluster along.

use super::kind::FailureKind;
use super::progress::ProgressReporter;
use super::report::{
    Failover, FailoverReport, FaultTarget, FinalPlacement, KilledMember, Machine, Writes, handover,
};
use crate::harness::clock::WallTime;
use crate::harness::error::HarnessError;
use crate::harness::history::suspicions;
use crate::harness::moment::{Moment, StepKind};
use crate::harness::rig::{DemoRig, keep};
use crate::harness::wait::{WaitStatus, until};
use crate::rack::array::Handover;
use crate::rack::{Description, Fault, Report};
use ha_api::types::{FailoverDetail, FailoverLine, InstanceDetail, NodeDetail};
use policies::{Event, Verdict, causes};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// From the fault to the end of the failover. The slowest kind needs the time after which isolation alone is accepted
/// (2 s with the policy `quick`) or an election, some 4 s in all.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// Writes of the new node that are awaited after the first: a second writer would be seen among them.
pub(super) const WRITES_AFTER_MIN: u64 = 50;

/// Lets the first node with an instance fail and waits until the failover is over. If it fails because a process has
/// ended, that is the error.
pub(crate) async fn run(
    rig: &mut DemoRig,
    kind: FailureKind,
    aloud: bool,
) -> Result<FailoverReport, HarnessError> {
    match strike_and_watch(rig, kind, aloud).await {
        Ok(findings) => Ok(findings),
        Err(error) => Err(rig.check().err().unwrap_or(error)),
    }
}

async fn strike_and_watch(
    rig: &mut DemoRig,
    kind: FailureKind,
    aloud: bool,
) -> Result<FailoverReport, HarnessError> {
    let victim = FaultTarget::of(&rig.description)?;
    if let Some(change) = kind.bmc_behavior() {
        let ill = rig.rack().fault(&victim.node, Fault::BmcBehavior { change }).await;
        ill.map_err(|source| HarnessError::Rack { doing: "change a BMC's behaviour", source })?;
    }
    let events = rig.history.subscribe();
    let events_before = events.borrow().len();
    let leader = rig.cluster.leader().await?;
    let fault_ns = strike(rig, kind, &victim).await?;
    let fault_at = WallTime::of_rack(rig.report().await?.started, fault_ns);
    let narrator = aloud.then(|| {
        let logs = rig.cluster.logs();
        ProgressReporter::begin(victim.node.clone(), fault_at, logs, (events.clone(), events_before))
    });
    if let Some(narrator) = &narrator {
        narrator.report(fault_at, format!("{} {}", victim.node, kind.fault()));
    }
    let mut killed = None;
    if kind.kills_leader() {
        await_fence_intent(&victim, events, events_before).await?;
        let none = || HarnessError::Unexpected("there was no leader to kill".to_owned());
        let member = leader.ok_or_else(none)?;
        rig.cluster.kill(member).await?;
        killed = Some(KilledMember { member, at: WallTime::now() });
    }
    let ended = await_end(rig, &victim, fault_ns, narrator.as_ref()).await;
    if let Some(narrator) = narrator {
        narrator.end().await?;
    }
    ended?;
    let findings = gather(rig, kind, victim, fault_ns, killed).await?;
    let text = serde_json::to_string_pretty(&findings)
        .map_err(|error| HarnessError::Unexpected(format!("cannot write the findings: {error}")))?;
    keep(&rig.dir().join("findings.json"), &text)?;
    Ok(findings)
}

/// Lets the fault happen; returns when it did, in nanoseconds since the rack's start.
async fn strike(rig: &DemoRig, kind: FailureKind, victim: &FaultTarget) -> Result<u64, HarnessError> {
    let fault = kind.fault();
    let text = format!("{} {fault}", victim.node);
    let struck = rig.rack().fault(&victim.node, fault).await;
    struck.map_err(|source| HarnessError::Rack { doing: "inject a fault", source })?;
    let report = rig.report().await?;
    let event = report.events.iter().rev().find(|event| event.text == text);
    event
        .map(|event| event.at)
        .ok_or_else(|| HarnessError::Unexpected(format!("the rack's report does not say {text:?}")))
}

/// Waits until the cluster has committed that it will switch the node off.
async fn await_fence_intent(
    victim: &FaultTarget,
    mut events: watch::Receiver<Vec<Event>>,
    events_before: usize,
) -> Result<(), HarnessError> {
    let intent = Moment::BeginsOn(StepKind::PowerOff, victim.node.clone());
    let committed =
        events.wait_for(|events| events.iter().skip(events_before).any(|event| intent.is_at(event)));
    match timeout(FAILOVER_MAX, committed).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(HarnessError::Unexpected("the cluster's event stream ended".to_owned())),
        Err(_) => Err(HarnessError::Unexpected(format!(
            "waited {FAILOVER_MAX:?} for the intent to power off {}",
            victim.node
        ))),
    }
}

/// Waits until the new node writes, the failover is over, and the new node has gone on writing.
async fn await_end(
    rig: &mut DemoRig,
    victim: &FaultTarget,
    fault_ns: u64,
    narrator: Option<&ProgressReporter>,
) -> Result<(), HarnessError> {
    let log = leader_log(rig).await;
    let what = format!("{} to write again, from a spare", victim.instance);
    let (at, text) = until(&what, FAILOVER_MAX, &log, async || {
        rig.check()?;
        let report = rig.report().await?;
        match handover(&report, &victim.volume, fault_ns) {
            Some(seen) => {
                let at = WallTime::of_rack(report.started, seen.first_at);
                Ok(WaitStatus::There((at, first_write(&rig.description, &report, seen))))
            }
            None => Ok(WaitStatus::NotYet(progress(rig).await)),
        }
    })
    .await?;
    if let Some(narrator) = narrator {
        narrator.report(at, text);
    }
    until("the failover to finish", FAILOVER_MAX, &log, async || {
        rig.check()?;
        let lines: Vec<FailoverLine> = match rig.cluster.get("list the failovers", "/v1/failovers").await {
            Ok(lines) => lines,
            Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
        };
        match lines.iter().all(|line| line.phase.is_over()) && !lines.is_empty() {
            true => Ok(WaitStatus::There(())),
            false => Ok(WaitStatus::NotYet(describe(&lines))),
        }
    })
    .await?;
    until("the new node to keep writing", FAILOVER_MAX, &log, async || {
        let report = rig.report().await?;
        let volume = report.volumes.iter().find(|volume| volume.volume == victim.volume);
        let written = volume.and_then(|volume| volume.runs.last()).map_or(0, |run| run.last + 1 - run.first);
        match written >= WRITES_AFTER_MIN {
            true => Ok(WaitStatus::There(())),
            false => Ok(WaitStatus::NotYet(format!("{written} writes"))),
        }
    })
    .await
}

/// What the array saw when the new node took over.
fn first_write(description: &Description, report: &Report, seen: &Handover) -> String {
    let node = |initiator: &str| {
        let machine = description.machines.iter().find(|machine| machine.initiator == initiator);
        machine.map_or_else(|| initiator.to_owned(), |machine| machine.name.to_string())
    };
    let mut runs = report.volumes.iter().flat_map(|volume| &volume.runs);
    let first = runs.find(|run| run.first_at == seen.first_at && run.initiator == seen.to);
    let first = first.map_or(0, |run| run.first);
    let (from, to, last) = (node(&seen.from), node(&seen.to), first.saturating_sub(1));
    format!(
        "the storage array accepts the first write from {to}: {first}; the last write from {from} was {last}"
    )
}

/// The log of the member that knows most about a failover that does not go on.
async fn leader_log(rig: &DemoRig) -> PathBuf {
    let leader = rig.cluster.leader().await.ok().flatten();
    let logs = rig.cluster.logs();
    let log = leader.and_then(|leader| logs.get(&leader)).or_else(|| logs.values().next());
    log.cloned().unwrap_or_default()
}

/// How far the cluster is, for an error.
async fn progress(rig: &DemoRig) -> String {
    match rig.cluster.get::<Vec<FailoverLine>>("list the failovers", "/v1/failovers").await {
        Ok(lines) => describe(&lines),
        Err(error) => causes(&error),
    }
}

fn describe(lines: &[FailoverLine]) -> String {
    if lines.is_empty() {
        return "no failover".to_owned();
    }
    let line = |line: &FailoverLine| {
        let stuck = line.stuck.iter().map(|why| format!("stuck: {why}"));
        let why: Vec<String> = stuck.chain(line.waiting.iter().cloned()).collect();
        format!("failover {} is {}: {}", line.id, line.phase, why.join("; "))
    };
    lines.iter().map(line).collect::<Vec<_>>().join(", ")
}

async fn gather(
    rig: &DemoRig,
    kind: FailureKind,
    victim: FaultTarget,
    fault_ns: u64,
    killed: Option<KilledMember>,
) -> Result<FailoverReport, HarnessError> {
    let cluster = &rig.cluster;
    let node: NodeDetail = cluster.get("query the node", &format!("/v1/nodes/{}", victim.node)).await?;
    let path = format!("/v1/instances/{}", victim.instance);
    let instance: InstanceDetail = cluster.get("query the instance", &path).await?;
    let lines: Vec<FailoverLine> = cluster.get("list the failovers", "/v1/failovers").await?;
    let mut failovers = Vec::new();
    for line in lines.iter().rev() {
        let path = format!("/v1/failovers/{}", line.id);
        let detail: FailoverDetail = cluster.get("query a failover", &path).await?;
        failovers.push(Failover::from(&detail.plan));
    }
    let (report, status) = (rig.report().await?, rig.status().await?);
    let machine = status.machines.get(&victim.node);
    let machine =
        machine.ok_or_else(|| HarnessError::Unexpected(format!("the rack has no {}", victim.node)))?;
    let (record, placed) = (node.record, instance.record);
    let fault_at = WallTime::of_rack(report.started, fault_ns);
    let machines = rig.description.machines.iter();
    Ok(FailoverReport {
        kind,
        suspected: suspicions(&cluster.logs(), &victim.node, fault_at),
        judged: matches!(record.verdict, Verdict::Failed(_)).then_some(WallTime::of(record.judged)),
        initiators: machines.map(|machine| (machine.name.clone(), machine.initiator.clone())).collect(),
        victim,
        started: report.started,
        fault_ns,
        killed,
        failovers,
        placed: FinalPlacement { node: placed.node, epoch: placed.epoch },
        machine: Machine { life: machine.life, reported: machine.reported },
        writes: Writes {
            lost: report.lost_writes,
            overlapping: report.overlapping_writes,
            volumes: report.volumes,
        },
    })
}
