//! How long failovers of real machines take, cold and hot by turns.
//!
//! Why it exists: a figure without runs, median and range is an anecdote; and cold and hot can only be compared if they were
//! measured on the same computer in the same minutes. What it never does: leave a run out.

use super::lab::Lab;
use super::moves::PendingMove;
use super::phases::{FailoverPhase, Phases, ours_manual_time, seconds};
use demo::harness::error::HarnessError;
use demo::harness::table::{spread, table};
use demo::harness::timeline::millis;
use demo::rack::Fault;
use policies::{Millis, StartMethod};
use std::fmt;
use std::time::Duration;

/// What may be ours of a failover.
const OURS_MAX: Millis = Millis(500);
/// What a failover to a hot spare may take of the time of one to a cold spare, in percent.
const HOT_PERCENT_MAX: u64 = 50;

/// The state of the spare before the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpareKind {
    Cold,
    Hot,
}

impl fmt::Display for SpareKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            SpareKind::Cold => "cold",
            SpareKind::Hot => "hot",
        })
    }
}

/// One failover, measured.
pub(super) struct Run {
    kind: SpareKind,
    phases: Phases,
    pub(super) total: Millis,
}

impl Run {
    pub(super) fn heading(first: &str) -> String {
        let titles = FailoverPhase::ALL.map(|part| part.title().to_owned());
        line(first, "SPARE", titles.into_iter().chain(["TOTAL".to_owned()]))
    }

    pub(super) fn line(&self, first: usize) -> String {
        let lengths = FailoverPhase::ALL.map(|part| self.phases.length(part)).into_iter().chain([self.total]);
        line(&first.to_string(), &self.kind.to_string(), lengths.map(seconds))
    }
}

/// Measures so many of each kind.
///
/// # Errors
/// [`HarnessError`] if one does not come about or breaks a promise, or if it is not as quick as it has to be.
pub async fn bench(lab: &Lab, runs: usize, print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    print("\nall processors of a node stand still; seconds");
    print(&Run::heading("RUN"));
    let mut measured = vec![];
    for number in 1..=runs {
        for kind in [SpareKind::Cold, SpareKind::Hot] {
            let run = one(lab, 1, kind).await?;
            print(&run.line(number));
            measured.push(run);
        }
    }
    print("");
    print(&summary(&measured));
    judge(&measured, print)
}

/// Lets the instance's node hang, and repairs the lab afterwards.
pub(super) async fn one(lab: &Lab, instance: u8, kind: SpareKind) -> Result<Run, HarnessError> {
    let wanted = match kind {
        SpareKind::Cold => StartMethod::PowerOn,
        SpareKind::Hot => {
            lab.warm().await?;
            StartMethod::Kexec
        }
    };
    let moving = PendingMove::begin(lab, instance).await?;
    lab.fault(moving.from, Fault::Hang).await?;
    let moved = lab.loses_nothing(moving).await?;
    let plan = lab.members.newest_failover(&format!("web-{instance}")).await?;
    if plan.decision.start != wanted {
        let got = plan.decision.start;
        return Err(HarnessError::Unexpected(format!("{moved}, by {got:?} and not by {wanted:?}")));
    }
    let phases = Phases::of(&plan, moved.began, moved.first.at);
    let phases =
        phases.ok_or_else(|| HarnessError::Unexpected(format!("failover {} lacks a stamp", plan.id)))?;
    lab.repair().await?;
    Ok(Run { kind, phases, total: moved.took() })
}

fn line(number: &str, kind: &str, cells: impl Iterator<Item = String>) -> String {
    cells.fold(format!("{number:>4}  {kind:<5}"), |line, cell| format!("{line}  {cell:>7}"))
}

/// Median, least and greatest of each part and kind, beside what it took by hand.
fn summary(runs: &[Run]) -> String {
    let mut rows = vec![];
    for kind in [SpareKind::Cold, SpareKind::Hot] {
        let of = |read: &dyn Fn(&Run) -> Millis| lengths(runs, kind, read);
        for part in FailoverPhase::ALL {
            let name = part.title().to_lowercase();
            rows.push(row(kind, &name, &of(&|run| run.phases.length(part)), Some(part.manual_time())));
        }
        rows.push(row(kind, "ours", &of(&|run| run.phases.ours()), Some(ours_manual_time())));
        rows.push(row(kind, "total", &of(&|run| run.total), None));
    }
    table(&["SECONDS", "RUNS", "MEDIAN", "MIN", "MAX", "BY HAND", "RATIO"], &rows)
}

fn row(kind: SpareKind, name: &str, lengths: &[Duration], manual_time: Option<Millis>) -> Vec<String> {
    let spread = spread(lengths).map(|(median, least, greatest)| [median, least, greatest].map(millis));
    let compared =
        spread.zip(manual_time).map(|([median, ..], baseline)| [seconds(baseline), ratio(median, baseline)]);
    let cells = spread.into_iter().flatten().map(seconds).chain(compared.into_iter().flatten());
    [format!("{kind}: {name}"), lengths.len().to_string()].into_iter().chain(cells).collect()
}

fn lengths(runs: &[Run], kind: SpareKind, read: &dyn Fn(&Run) -> Millis) -> Vec<Duration> {
    runs.iter().filter(|run| run.kind == kind).map(|run| Duration::from_millis(read(run).0)).collect()
}

fn median(runs: &[Run], kind: SpareKind, read: &dyn Fn(&Run) -> Millis) -> Millis {
    spread(&lengths(runs, kind, read)).map_or(Millis(0), |(median, ..)| millis(median))
}

pub(super) fn ratio(of: Millis, to: Millis) -> String {
    match (of.0 * 100).checked_div(to.0) {
        Some(percent) => format!("{}.{:02}", percent / 100, percent % 100),
        None => "-".to_owned(),
    }
}

/// Whether it is as quick as it has to be.
fn judge(runs: &[Run], print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    let mut missed = vec![];
    for kind in [SpareKind::Cold, SpareKind::Hot] {
        let ours = median(runs, kind, &|run| run.phases.ours());
        let baseline = ours_manual_time();
        print(&format!(
            "{kind}: {} s of it are ours (fence, give, order), at most {} s; by hand {} s, ratio {}",
            seconds(ours),
            seconds(OURS_MAX),
            seconds(baseline),
            ratio(ours, baseline)
        ));
        if ours > OURS_MAX {
            missed.push(format!("{} s of a {kind} failover are ours", seconds(ours)));
        }
    }
    let [cold, hot] = [SpareKind::Cold, SpareKind::Hot].map(|kind| median(runs, kind, &|run| run.total));
    let share = ratio(hot, cold);
    print(&format!("hot / cold, from the fault to the answer: {share}, at most 0.{HOT_PERCENT_MAX}"));
    if hot.0 * 100 > cold.0 * HOT_PERCENT_MAX {
        missed.push(format!("a hot spare takes {share} of a cold one's time"));
    }
    match missed.as_slice() {
        [] => Ok(()),
        missed => Err(HarnessError::Unexpected(missed.join("; "))),
    }
}
