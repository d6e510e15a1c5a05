//! The interactive demo: builds the rig, injects a fault, shows the failover, and lets the user inspect it.
//!
//! Why it exists: it is the first thing that a newcomer sees of this program.
//! What it never does: end by itself before it was told to.

use super::failover;
use super::kind::FailureKind;
use super::report::FailoverReport;
use super::times::FailoverTimes;
use super::verdict::broken;
use crate::harness::error::HarnessError;
use crate::harness::rig::DemoRig;
use crate::harness::table::{TextStyle, ink, moment, say};
use crate::harness::work_dir::WorkDir;
use std::future::Future;
use std::path::Path;
use std::time::Duration;
use tokio::time::interval;

/// How often the processes are looked after while the demo stays up.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const WORDS: &str = "  node      a physical server, with a BMC that switches its power. Here: processes on this computer.
  instance  the workload on a node: its identity, networks and volumes. Here: a counter that writes to its volume.
  spare     a node without an instance, powered off and ready to take over.
  member    a supervisor. Three of them monitor every node and decide by majority; one is the leader.
  fence     to cut a node off from its networks and volumes, and verify it, before a spare takes them over.
";

/// Shows a failover and stays up until `stop` ends.
///
/// # Errors
/// [`HarnessError`]; also if the failover broke a promise.
pub async fn show(home: &WorkDir, stop: impl Future<Output = ()>) -> Result<(), HarnessError> {
    tokio::pin!(stop);
    say(&format!("{}\n\n{WORDS}", ink(TextStyle::Bold, "A server hangs, and nobody is on call.")))?;
    let building =
        DemoRig::build(home, home.room("scene")?, |step| say(&ink(TextStyle::Dim, &format!("  {step}"))));
    let mut rig = tokio::select! {
        built = building => built?,
        () = &mut stop => return Ok(()),
    };
    let findings = tokio::select! {
        findings = watch(&mut rig) => findings?,
        () = &mut stop => return rig.end().await,
    };
    next_steps(home, &rig, &findings).await?;
    let fallen = tokio::select! {
        () = &mut stop => Ok(()),
        fallen = look_after(&mut rig) => fallen,
    };
    say("\nstopping all processes")?;
    rig.end().await?;
    fallen
}

async fn watch(rig: &mut DemoRig) -> Result<FailoverReport, HarnessError> {
    let carried = rig.description.instances.iter();
    let carried: Vec<String> = carried.map(|one| format!("{} runs on {}", one.name, one.node)).collect();
    say(&format!("\n{}; the other nodes are spares.", carried.join(", ")))?;
    say("Now a node hangs: it stays powered on, but stops responding.")?;
    say(&ink(
        TextStyle::Dim,
        "Below is the cluster's replicated log, with seconds since the fault. Each step is committed first\n\
         (i12 is a log index), then executed, then verified. Only verified steps count.\n",
    ))?;
    let findings = failover::run(rig, FailureKind::Hang, true).await?;
    let back = FailoverTimes::of(&findings).back;
    let (lost, overlapping) = (findings.writes.lost, findings.writes.overlapping);
    let sentence =
        format!("service back after {}, lost writes {lost}, overlapping writers {overlapping}", moment(back));
    let broken = broken(&findings);
    let colour = if broken.is_empty() { TextStyle::Good } else { TextStyle::Bad };
    say(&format!("\n{}", ink(colour, &sentence)))?;
    say(&ink(
        TextStyle::Dim,
        "counted by the storage array, which sees every write, independently of the supervisor",
    ))?;
    match broken.is_empty() {
        true => Ok(findings),
        false => Err(HarnessError::Unexpected(format!(
            "the failover failed a check: {}; logs: {}",
            broken.join("; "),
            rig.dir().display()
        ))),
    }
}

/// Looks after the processes: a member may be killed by the reader, for that is the point; without the rack there is
/// nothing left to see.
async fn look_after(rig: &mut DemoRig) -> Result<(), HarnessError> {
    let mut look = interval(LOOK_EVERY);
    loop {
        look.tick().await;
        rig.check_rack()?;
        for (member, how) in rig.cluster.bury() {
            say(&format!(
                "member {member} exited ({how}); the cluster keeps working as long as two members run"
            ))?;
        }
    }
}

async fn next_steps(home: &WorkDir, rig: &DemoRig, findings: &FailoverReport) -> Result<(), HarnessError> {
    let plan = findings.failovers.first().map_or_else(String::new, |failover| failover.id.to_string());
    let rack = shorter(rig.rack_dir());
    let node = &findings.victim.node;
    let leader = rig.cluster.leader().await?;
    let pid = leader.and_then(|leader| rig.cluster.pid(leader)).map(|pid| pid.to_string());
    let steps = [
        (format!("export PATH={}:$PATH", home.programs().display()), ""),
        (format!("export HACTL_CONFIG={}", rig.cluster.context().display()), ""),
        ("hactl status".to_owned(), "the cluster on one screen"),
        (format!("hactl explain {node}"), "why the cluster acted, and what it did"),
        (format!("hactl failover show {plan}"), "every step of it, with its evidence"),
        ("hactl events --follow".to_owned(), "the event log, live"),
        (format!("rack do --dir {rack} power-loss node-2"), "another failure, which uses the last spare"),
        (format!("rack do --dir {rack} report"), "what the storage array has seen"),
        (format!("hactl node release {node} --reason repaired"), "make it a spare again, after a cool-down"),
        (format!("kill -9 {}", pid.unwrap_or_default()), "the leader dies; another member takes over"),
    ];
    say("\nEverything stays up. In another terminal:\n")?;
    for (command, what) in steps {
        say(format!("  {command:<58} {}", ink(TextStyle::Dim, what)).trim_end())?;
    }
    say(&format!("\nLogs of all processes: {}    Ctrl-C stops everything.", shorter(rig.dir())))
}

/// The path from the current directory, if it is below it.
fn shorter(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    let relative = here.and_then(|here| path.strip_prefix(here).ok());
    relative.unwrap_or(path).display().to_string()
}
