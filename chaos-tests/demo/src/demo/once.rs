//! One failover of each kind, each on a fresh cluster and rack, and a table of what held.
//!
//! Why it exists: `make demo ONCE=1` is the whole product's own test, as an operator would see it.
//! What it never does: reuse a scene; a drain or a brake of one failover would change the next.

use super::kind::FailureKind;
use super::times::FailoverTimes;
use super::{failover, verdict};
use crate::demo::report::FailoverReport;
use crate::harness::error::HarnessError;
use crate::harness::rig::DemoRig;
use crate::harness::table::{TextStyle, ink, moment, say, table};
use crate::harness::work_dir::WorkDir;
use policies::causes;
use std::time::Instant;

/// Runs each of these kinds once.
///
/// # Errors
/// [`HarnessError::DidNotHold`] if any promise was broken; it has been said which.
pub async fn once(home: &WorkDir, kinds: &[FailureKind]) -> Result<(), HarnessError> {
    let began = Instant::now();
    say(
        "One failover of each kind, each on a fresh cluster of three members and a fresh rack of six nodes.\n",
    )?;
    let mut rows = Vec::new();
    let mut failed = 0;
    for (number, kind) in (1..).zip(kinds) {
        let room = format!("{number}-{}", kind.word());
        say(&format!("{}: {}", ink(TextStyle::Bold, kind.title()), kind.description()))?;
        let result = one(home, *kind, &room).await;
        let broken = match &result {
            Ok(findings) => verdict::broken(findings),
            Err(error) => vec![causes(error)],
        };
        if let (Ok(findings), true) = (&result, broken.is_empty()) {
            say(&format!("  {}", ink(TextStyle::Good, &in_short(findings))))?;
        }
        for sentence in &broken {
            say(&format!("  {} {sentence}", ink(TextStyle::Bad, "FAILED:")))?;
        }
        if !broken.is_empty() {
            say(&format!("  logs: {}", home.dir().join(&room).display()))?;
        }
        failed += usize::from(!broken.is_empty());
        rows.push(row(*kind, result.as_ref().ok(), broken.is_empty()));
    }
    let head = ["KIND", "DETECTED", "FENCED", "SERVICE BACK", "NO WRITES FOR", "LOST", "OVERLAPPING", ""];
    say(&format!("\n{}", table(&head, &rows)))?;
    say(&format!(
        "\nDETECTED, FENCED and SERVICE BACK count from the fault. A partitioned node keeps writing until it is fenced.\n\
         DETECTED and FENCED come from the replicated log; the storage array measured everything else.\n\
         {} s in total; logs and findings are in {}",
        began.elapsed().as_secs(),
        home.dir().display()
    ))?;
    match failed {
        0 => Ok(()),
        failed => Err(HarnessError::DidNotHold { failed, of: kinds.len(), logs: home.dir().to_owned() }),
    }
}

async fn one(home: &WorkDir, kind: FailureKind, room: &str) -> Result<FailoverReport, HarnessError> {
    let mut rig = DemoRig::build(home, home.room(room)?, |_| Ok(())).await?;
    let findings = failover::run(&mut rig, kind, false).await;
    rig.end().await?;
    findings
}

/// What became of it, in a line.
fn in_short(findings: &FailoverReport) -> String {
    let proof = findings.failovers.first().map_or("none", |failover| failover.proof_text.as_str());
    format!(
        "{} resumes on {} after {}; proof: {}",
        findings.victim.instance,
        findings.placed.node,
        moment(FailoverTimes::of(findings).back),
        proof
    )
}

fn row(kind: FailureKind, findings: Option<&FailoverReport>, holds: bool) -> Vec<String> {
    let times = findings.map(FailoverTimes::of).unwrap_or_default();
    let count = |count: fn(&FailoverReport) -> u64| {
        findings.map_or("-".to_owned(), |findings| count(findings).to_string())
    };
    vec![
        kind.title().to_owned(),
        moment(times.judged),
        moment(times.proven),
        moment(times.back),
        moment(times.pause),
        count(|findings| findings.writes.lost),
        count(|findings| findings.writes.overlapping),
        if holds { "passed" } else { "FAILED" }.to_owned(),
    ]
}
