//! `cargo simulator`: runs the whole product in simulations, finds violations, and explains them.
//!
//! Why it exists: anyone can check in two minutes that it never lets two machines write to one volume, and can play a
//! failing seed again, cut down to the few troubles that matter.
//! What it never does: touch the machine that it runs on.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line talks to people")]

use anyhow::{Context, Result, bail, ensure};
use checkers::{INTERESTING, INTERESTING_INSIDE, INTERESTING_WITH_COPIES};
use clap::{Args, Parser, Subcommand};
use policies::Millis;
use simulator::planted::{self, Program};
use simulator::sim::campaign::{RunResult, RunSpec, play_all, shrink};
use simulator::sim::explain;
use simulator::sim::script::{Mode, Script};
use simulator::sim::sites::{self, draw::Draw, overlaps::Overlaps};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// With fewer seeds than this, it says nothing that an interesting thing was not reached.
const ENOUGH: usize = 200;

/// Plays the whole product in simulated worlds: three or five members, twelve nodes, and everything that can go wrong.
#[derive(Parser)]
#[command(
    name = "cargo simulator",
    version,
    after_help = "Example: cargo simulator run --seeds 1..1000\n\
    A failing seed:  cargo simulator explain 42;  cargo simulator shrink 42;  cargo simulator replay 42 --trace"
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Play many seeds. Those that ever failed are played first.
    #[command(after_help = "Example: cargo simulator run --seeds 1..1000 --mode liveness")]
    Run {
        /// First and last seed.
        #[arg(long, default_value = "1..1000", value_parser = range)]
        seeds: (u64, u64),
        /// What goes wrong, and how it is judged.
        #[arg(long, value_enum, default_value = "safety")]
        mode: Mode,
        /// Go on with further seeds for so many minutes.
        #[arg(long)]
        minutes: Option<u64>,
        /// Seeds at a time; by default one for each processor.
        #[arg(long)]
        jobs: Option<usize>,
        /// Stop at the first seed that fails.
        #[arg(long)]
        first: bool,
    },
    /// Play one seed again.
    #[command(after_help = "Example: cargo simulator replay 42 --trace | less")]
    Replay {
        #[command(flatten)]
        what: RunArgs,
        /// Print everything that happened.
        #[arg(long)]
        trace: bool,
    },
    /// Cut a failing seed down to the troubles that matter.
    #[command(after_help = "Example: cargo simulator shrink 42")]
    Shrink {
        #[command(flatten)]
        what: RunArgs,
    },
    /// Tell the story of a seed in the words of the text scenarios.
    #[command(after_help = "Example: cargo simulator explain 42 --only 3,7")]
    Explain {
        #[command(flatten)]
        what: RunArgs,
    },
    /// Print what seeds of the mode `sites` decide, as one line of JSON each.
    #[command(after_help = "Example: cargo simulator draw 1..30")]
    Draw {
        /// A seed, or the first and the last.
        #[arg(value_parser = range)]
        seeds: (u64, u64),
    },
    /// Count which pairs of fault kinds overlap on which kinds of site, in seeds of the mode `sites`.
    #[command(after_help = "Example: cargo simulator overlaps 1..5000 | sort -n | less")]
    Overlaps {
        /// The first and the last seed.
        #[arg(value_parser = range)]
        seeds: (u64, u64),
    },
    /// Break a copy of the product in known ways, one at a time; each must be found.
    #[command(after_help = "Example: cargo simulator planted spare-not-reserved")]
    Planted {
        /// Only these bugs, by the names of their files in chaos-tests/deterministic/planted/.
        names: Vec<String>,
        /// Write the seed that found each bug into its file, to be played first next time.
        #[arg(long)]
        remember: bool,
        /// Seeds at a time; by default one for each processor.
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// Play one seed and print the result as JSON; for `run`.
    #[command(hide = true)]
    One {
        #[command(flatten)]
        what: RunArgs,
    },
}

#[derive(Args)]
struct RunArgs {
    /// The seed.
    seed: u64,
    /// How to judge.
    #[arg(long, value_enum, default_value = "safety")]
    mode: Mode,
    /// Only these troubles, by their numbers (`replay` lists them).
    #[arg(long, value_delimiter = ',')]
    only: Option<Vec<usize>>,
    /// End then, as in 31s.
    #[arg(long)]
    until: Option<Millis>,
}

impl From<RunArgs> for RunSpec {
    fn from(RunArgs { seed, mode, only, until }: RunArgs) -> RunSpec {
        RunSpec { seed, mode, only, until: until.map(|until| until.0) }
    }
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let bad = || format!("{text:?} is not a range of seeds; write it as 1..1000");
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let number = |text: &str| text.parse::<u64>().map_err(|_| bad());
    let (first, last) = (number(first)?, number(last)?);
    if first <= last { Ok((first, last)) } else { Err(bad()) }
}

fn main() -> Result<ExitCode> {
    match Cli::parse().verb {
        Verb::One { what } => {
            let run = RunSpec::from(what);
            run.limit_processor_time().context("limit the processor time")?;
            println!("{}", serde_json::to_string(&run.here_for_another())?);
            Ok(ExitCode::SUCCESS)
        }
        Verb::Run { seeds, mode, minutes, jobs, first } => {
            run(seeds, mode, minutes, jobs.unwrap_or_else(processors), first)
        }
        Verb::Draw { seeds: (first, last) } => {
            for seed in first..=last {
                println!("{}", serde_json::to_string(&Draw::of(seed))?);
            }
            Ok(ExitCode::SUCCESS)
        }
        Verb::Overlaps { seeds: (first, last) } => {
            let mut overlaps = Overlaps::default();
            (first..=last).for_each(|seed| overlaps.add(&Draw::of(seed)));
            print!("{}{}", overlaps.table(), overlaps.summary());
            Ok(ExitCode::SUCCESS)
        }
        Verb::Planted { names, remember, jobs } => hunt(&names, remember, jobs.unwrap_or_else(processors)),
        Verb::Replay { what, trace } => replay(&what.into(), trace),
        Verb::Shrink { what } => {
            let best = shrink(&what.into(), processors(), |run| {
                eprintln!("{} troubles left", run.only.as_ref().map_or(0, Vec::len));
            });
            let best = best.context("shrink")?;
            let faults = Script::draw(best.seed, best.mode).faults;
            for number in best.only.iter().flatten() {
                if let Some((at, fault)) = faults.get(*number) {
                    println!("{number:>3}  {:>8.3}  {fault}", *at as f64 / 1e3);
                }
            }
            println!("cargo simulator explain {}", best.words().join(" "));
            Ok(ExitCode::SUCCESS)
        }
        Verb::Explain { what } => {
            let run = RunSpec::from(what);
            run.limit_processor_time().context("limit the processor time")?;
            print!("{}", explain::explain(&run));
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, Into::into)
}

/// Where seeds that ever failed are kept.
fn kept() -> PathBuf {
    simulator::workspace().join("chaos-tests/deterministic/seeds/failed.txt")
}

/// `MODE SEED  # what it was`, a line each.
fn kept_seeds(mode: Mode) -> Result<Vec<u64>> {
    let path = kept();
    let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let mut seeds = vec![];
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (Some(of), Some(seed)) = (words.next(), words.next()) else { continue };
        if of == mode.to_string() {
            seeds.push(seed.parse().with_context(|| format!("{}: {line:?}", path.display()))?);
        }
    }
    Ok(seeds)
}

#[derive(Default)]
struct CampaignSummary {
    played: u64,
    length: u64,
    facts: u64,
    failed: BTreeMap<u64, String>,
    sometimes: BTreeMap<String, u64>,
    /// The first seed that has met each known limit of the product.
    known: BTreeMap<String, u64>,
    overlaps: Overlaps,
}

impl CampaignSummary {
    fn add(&mut self, run: &RunSpec, verdict: std::io::Result<RunResult>) {
        self.played += 1;
        if run.mode == Mode::Sites {
            self.overlaps.add(&Draw::of(run.seed));
        }
        match verdict {
            Err(error) => drop(self.failed.insert(run.seed, error.to_string())),
            Ok(verdict) => {
                self.length += verdict.length;
                self.facts += verdict.facts;
                for (what, times) in verdict.sometimes {
                    if what.starts_with(sites::KNOWN_PREFIX) {
                        self.known.entry(what.clone()).or_insert(run.seed);
                    }
                    *self.sometimes.entry(what).or_default() += times;
                }
                if let Some((at, checker, what)) = verdict.violations.first() {
                    let text = format!("{:.3} s, {checker}: {what}", *at as f64 / 1e6);
                    self.failed.insert(run.seed, text);
                }
            }
        }
    }
}

fn run(
    (first, last): (u64, u64),
    mode: Mode,
    minutes: Option<u64>,
    jobs: usize,
    stop_at_first: bool,
) -> Result<ExitCode> {
    let began = Instant::now();
    let end = minutes.map(|minutes| began + Duration::from_secs(60 * minutes));
    let campaign_summary = Mutex::new(CampaignSummary::default());
    let kept = kept_seeds(mode)?;
    let mut seeds: Vec<u64> =
        kept.iter().copied().chain((first..=last).filter(|s| !kept.contains(s))).collect();
    let mut next = last + 1;
    loop {
        let runs: Vec<RunSpec> = seeds.iter().map(|seed| RunSpec::whole(*seed, mode)).collect();
        play_all(&runs, jobs, |run, verdict| {
            let Ok(mut campaign_summary) = campaign_summary.lock() else { return false };
            let before = campaign_summary.failed.len();
            campaign_summary.add(run, verdict);
            if let Some(why) =
                campaign_summary.failed.get(&run.seed).filter(|_| campaign_summary.failed.len() > before)
            {
                println!("seed {} FAILED  {why}", run.seed);
            }
            progress(&campaign_summary, began);
            (campaign_summary.failed.is_empty() || !stop_at_first)
                && end.is_none_or(|end| Instant::now() < end)
        });
        let failed = campaign_summary
            .lock()
            .map_or(true, |campaign_summary| stop_at_first && !campaign_summary.failed.is_empty());
        if failed || end.is_none_or(|end| Instant::now() >= end) {
            break;
        }
        seeds = (next..next + 1000).collect();
        next += 1000;
    }
    let campaign_summary = campaign_summary.into_inner().map_err(|_| anyhow::anyhow!("a thread panicked"))?;
    summary(&campaign_summary, mode, began)
}

fn progress(campaign_summary: &CampaignSummary, began: Instant) {
    if std::io::stderr().is_terminal() && campaign_summary.played.is_multiple_of(20) {
        eprint!(
            "\r{} seeds, {} failed, {:.0?} ",
            campaign_summary.played,
            campaign_summary.failed.len(),
            began.elapsed()
        );
    }
}

fn summary(campaign_summary: &CampaignSummary, mode: Mode, began: Instant) -> Result<ExitCode> {
    println!(
        "{mode}: {} seeds, {:.1} simulated hours, {} facts judged, {} failed, in {:.1} s",
        campaign_summary.played,
        campaign_summary.length as f64 / 3.6e6,
        campaign_summary.facts,
        campaign_summary.failed.len(),
        began.elapsed().as_secs_f64()
    );
    for (what, times) in &campaign_summary.sometimes {
        let example = campaign_summary.known.get(what).map(|seed| format!(" (seed {seed})"));
        println!("{times:>9}  {what}{}", example.unwrap_or_default());
    }
    if mode == Mode::Sites {
        print!("{}", campaign_summary.overlaps.summary());
    }
    let wanted: &[&str] = match mode {
        Mode::Safety => &INTERESTING,
        Mode::Liveness | Mode::HalfBroken | Mode::Large => &[],
        Mode::Copies => &INTERESTING_WITH_COPIES,
        Mode::Inside => &INTERESTING_INSIDE,
        Mode::Disks => &checkers::INTERESTING_WITH_DISKS,
        Mode::Services => &checkers::INTERESTING_WITH_SERVICES,
        Mode::Proofs => &checkers::INTERESTING_WITH_PROOFS,
        Mode::Orders => &checkers::INTERESTING_WITH_ORDERS,
        Mode::Sites => &sites::INTERESTING,
    };
    let mut missed = wanted.iter().filter(|what| !campaign_summary.sometimes.contains_key(**what)).peekable();
    if usize::try_from(campaign_summary.played)? >= ENOUGH && missed.peek().is_some() {
        for what in missed {
            println!("        0  {what}");
        }
        bail!("interesting things were never reached: these worlds are too kind");
    }
    for seed in campaign_summary.failed.keys().take(3) {
        println!("look at it:  cargo simulator shrink {seed} --mode={mode}");
    }
    if !campaign_summary.failed.is_empty() {
        println!("keep them:   a line in {} each", kept().display());
    }
    Ok(if campaign_summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn replay(run: &RunSpec, trace: bool) -> Result<ExitCode> {
    let script = Script::draw(run.seed, run.mode);
    ensure!(
        run.only.iter().flatten().all(|number| *number < script.faults.len()),
        "seed {} has only {} troubles",
        run.seed,
        script.faults.len()
    );
    print!("{}", explain::script(&script));

    run.limit_processor_time().context("limit the processor time")?;
    let report = run.here(trace);
    for (at, line) in &report.lines {
        println!("{:>10.3} {line}", *at as f64 / 1e6);
    }
    println!("digest {:016x}, {} facts, {} ms", report.digest, report.facts, report.length);
    for violation in &report.violations {
        println!("VIOLATION  {violation}");
    }
    Ok(if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn hunt(names: &[String], remember: bool, jobs: usize) -> Result<ExitCode> {
    let began = Instant::now();
    let workspace = simulator::workspace();
    // All are planted, whichever are played: another choice needs no other build.
    let all = planted::bugs(workspace, &[])?;
    let bugs = planted::bugs(workspace, names)?;
    let programs = planted::build(workspace, &all, &bugs)?;
    println!("{} bugs planted and built in {:.0} s", all.len(), began.elapsed().as_secs_f64());
    if bugs.iter().any(|bug| bug.program() == Program::Simulator) {
        planted::is_the_product(&programs, jobs)?;
        println!("with none switched on, the copy plays as the product does");
    }
    println!("{:<34} {:>5} {:>5}  {:<13} {:>7}", "bug", "seed", "limit", "checker", "seconds");
    let mut missed = 0;
    for bug in &bugs {
        let outcome = planted::hunt(&programs, bug, jobs);
        let (seeds, checker) = match &outcome.found {
            Some(_) if matches!(bug.program(), Program::Tests(_)) => ("-".to_owned(), "its test"),
            Some(finding) => (finding.seed.to_string(), finding.checker.as_str()),
            None => ("-".to_owned(), "NOT FOUND"),
        };
        let (limit, took) = (bug.seeds_max, outcome.took.as_secs_f64());
        println!("{:<34} {seeds:>5} {limit:>5}  {checker:<13} {took:>7.1}", bug.name);
        for (checker, seed) in outcome.other.iter().filter(|_| outcome.found.is_none()) {
            println!("    seed {seed} fails in another way than expected: {checker}");
        }
        match outcome.found.as_ref().filter(|finding| bug.seeds_max > 1 && Some(finding.seed) != bug.seed) {
            Some(finding) if remember => planted::remember(workspace, bug, finding.seed)?,
            Some(_) => println!("    not the seed in its file; --remember saves the search next time"),
            None => {}
        }
        missed += usize::from(outcome.found.is_none());
    }
    println!("{} of {} found, in {:.0} s", bugs.len() - missed, bugs.len(), began.elapsed().as_secs_f64());
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
