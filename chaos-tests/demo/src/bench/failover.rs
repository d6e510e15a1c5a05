//! How long a failover takes, measured many times.
//!
//! Why it exists: a figure without runs, median and range is an anecdote.
//! What it never does: leave a run out; a run that broke a promise ends the measurement with an error.

use crate::demo::kind::{FailureKind, OFF_DELAY};
use crate::demo::report::FailoverReport;
use crate::demo::times::FailoverTimes;
use crate::demo::{failover, verdict};
use crate::harness::environment::RigEnvironment;
use crate::harness::error::HarnessError;
use crate::harness::rig::DemoRig;
use crate::harness::table::{say, seconds, spread, table};
use crate::harness::work_dir::WorkDir;
use std::time::Duration;

/// The fault comes at a random moment within this time, two heartbeat intervals. Right after the set-up it would always hit the same
/// point between two heartbeats, which shifts every figure by up to 50 ms.
const PHASES: Duration = Duration::from_millis(200);

/// A measured length of one run: its column, its row, and how to read it.
type Measure = (&'static str, &'static str, fn(&FailoverTimes) -> Option<Duration>);

const HANG: [Measure; 5] = [
    ("SUSPECTED", "fault -> suspected by the first member", |times| times.suspected),
    ("VERDICT", "fault -> verdict committed", |times| times.judged),
    ("PROVEN", "fault -> fence proven", |times| times.proven),
    ("BACK", "fault -> service back", |times| times.back),
    ("POWER OFF", "power-off intent -> seen off twice, BMC delay 0", |times| times.power_off),
];

const QUIET: [Measure; 1] = [("BACK", "fault -> service back, policy quiet", |times| times.back)];

const LEADER: [Measure; 4] = [
    ("NEXT LEADER", "leader killed -> next leader's first action", |times| {
        later(times.killed, times.taken_up)
    }),
    ("AFTER KILL", "leader killed -> service back", |times| later(times.killed, times.back)),
    ("KILLED", "fault -> leader killed", |times| times.killed),
    ("BACK", "fault -> service back", |times| times.back),
];

fn later(from: Option<Duration>, to: Option<Duration>) -> Option<Duration> {
    to?.checked_sub(from?)
}

/// Measures `runs` hangs, and half as many with the leader killed in the middle, each on a fresh cluster and rack.
///
/// # Errors
/// [`HarnessError`], also if any run broke a promise.
pub(crate) async fn bench(home: &WorkDir, runs: usize) -> Result<(), HarnessError> {
    say(&format!(
        "{runs} runs, each on a fresh cluster of three members and a fresh rack of six nodes; policy quick."
    ))?;
    say("\nA node hangs; its BMC switches off at once. Seconds.\n")?;
    let hangs = measure(home, FailureKind::Hang, "quick", runs, &HANG).await?;
    say("\nThe same with policy quiet.\n")?;
    let quiet = measure(home, FailureKind::Hang, "quiet", runs, &QUIET).await?;
    let halves = runs.div_ceil(2);
    say(&format!(
        "\nA node hangs, its BMC takes {OFF_DELAY}, and the leader is killed once the fence intent is committed. Seconds.\n"
    ))?;
    let leaders = measure(home, FailureKind::LeaderDeath, "quick", halves, &LEADER).await?;
    let command = std::env::args().collect::<Vec<_>>().join(" ");
    say(&format!("\n{command}\n"))?;
    let head = ["SECONDS", "RUNS", "MEDIAN", "MIN", "MAX"];
    let rows: Vec<Vec<String>> =
        summary(&HANG, &hangs).chain(summary(&QUIET, &quiet)).chain(summary(&LEADER, &leaders)).collect();
    say(&table(&head, &rows))
}

async fn measure(
    home: &WorkDir,
    kind: FailureKind,
    policy: &str,
    runs: usize,
    measures: &[Measure],
) -> Result<Vec<FailoverTimes>, HarnessError> {
    let mut all = Vec::new();
    say(&line("RUN", measures.iter().map(|(column, _, _)| (*column).to_owned())))?;
    for run in 1..=runs {
        let findings = one(home, kind, policy, run).await?;
        let times = FailoverTimes::of(&findings);
        let cells =
            measures.iter().map(|(_, _, measure)| measure(&times).map_or_else(|| "-".to_owned(), seconds));
        say(&line(&run.to_string(), cells))?;
        all.push(times);
    }
    Ok(all)
}

/// A line of the running table; the columns are as wide as their longest title.
fn line(first: &str, cells: impl Iterator<Item = String>) -> String {
    cells.fold(format!("{first:>4}"), |line, cell| format!("{line}  {cell:>11}"))
}

async fn one(
    home: &WorkDir,
    kind: FailureKind,
    policy: &str,
    run: usize,
) -> Result<FailoverReport, HarnessError> {
    let room = home.room(&format!("{}-{policy}-{run}", kind.word()))?;
    let environment = RigEnvironment { policy: policy.to_owned(), ..RigEnvironment::loopback()? };
    let mut rig = DemoRig::build_on(home, room.clone(), environment, |_| Ok(())).await?;
    tokio::time::sleep(PHASES.mul_f64(rand::random())).await;
    let findings = failover::run(&mut rig, kind, false).await;
    rig.end().await?;
    let findings = findings?;
    let broken = verdict::broken(&findings);
    match broken.is_empty() {
        true => Ok(findings),
        false => Err(HarnessError::Unexpected(format!(
            "run {run} failed a check: {}; logs: {}",
            broken.join("; "),
            room.display()
        ))),
    }
}

fn summary(measures: &[Measure], runs: &[FailoverTimes]) -> impl Iterator<Item = Vec<String>> {
    measures.iter().map(|(_, what, measure)| {
        let lengths: Vec<Duration> = runs.iter().filter_map(measure).collect();
        let spread = spread(&lengths).map(|(median, least, greatest)| [median, least, greatest].map(seconds));
        let count = lengths.len().to_string();
        [(*what).to_owned(), count].into_iter().chain(spread.into_iter().flatten()).collect()
    })
}
