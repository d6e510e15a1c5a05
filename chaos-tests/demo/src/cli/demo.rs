//! `demo`: watch a hung server come back on other hardware.
//!
//! Why it exists: one command, no root, nothing but cargo; `make demo` calls it.
//! What it never does: hold logic; it reads its command line and calls `crate::demo` or `crate::bench`.

use crate::bench;
use crate::demo::{self, FailureKind};
use crate::harness::work_dir::{Bmcs, WorkDir};
use anyhow::{Context, Result};
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// Watch a hung server fail over to a spare.
///
/// Runs the real programs from this program's directory (ha-supervisord, hactl, rack, ha-agent) on loopback: three members, six
/// nodes and a storage array. Without options it hangs a node, shows what happens, and keeps running until Ctrl-C, even if standard
/// output is not a terminal.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Examples:\n  demo\n  demo --once\n  demo --once --kind lying-bmc\n  demo --bench 10"
)]
struct Cli {
    /// Working directory, emptied at each start. Default: demo in cargo's target directory
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Which BMC emulator to use
    #[arg(long, default_value = "own")]
    bmc: Bmcs,
    /// Run one failover of each kind; exits with 0 only if all checks pass
    #[arg(long)]
    once: bool,
    /// Only this kind of failure; may be given several times
    #[arg(long, requires = "once")]
    kind: Vec<FailureKind>,
    /// Measure this many failovers
    #[arg(long, value_name = "RUNS", conflicts_with_all = ["once", "bench_fence"], value_parser = clap::value_parser!(u16).range(1..))]
    bench: Option<u16>,
    /// Measure fences of 1 and of 100 nodes at once, this many times each
    #[arg(long, value_name = "RUNS", conflicts_with = "once", num_args = 0..=1, default_missing_value = "10", value_parser = clap::value_parser!(u16).range(1..))]
    bench_fence: Option<u16>,
    /// Measure how long a policy change takes to reach all members, this many times
    #[arg(long, value_name = "RUNS", conflicts_with_all = ["once", "bench", "bench_fence"], value_parser = clap::value_parser!(u16).range(1..))]
    bench_policy: Option<u16>,
    /// Measure CPU, memory, detection and the loss of a rack with this many emulated nodes
    #[arg(long, value_name = "NODES", conflicts_with_all = ["once", "bmc", "bench", "bench_fence", "bench_policy"], value_parser = clap::value_parser!(u16).range(200..))]
    bench_scale: Option<u16>,
    /// Only this part of it
    #[arg(long, requires = "bench_scale")]
    part: Option<bench::scale::Part>,
    /// Measure the ha-supervisord and hactl in this directory
    #[arg(long, value_name = "DIR", requires = "bench_scale")]
    programs: Option<PathBuf>,
}

pub fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            use std::io::Write;
            // If even standard error is gone, nobody is left to tell; the exit code still says it.
            writeln!(std::io::stderr(), "\ndemo: {error:#}").map_or(ExitCode::from(2), |()| ExitCode::FAILURE)
        }
    }
}

fn run(cli: &Cli) -> Result<()> {
    let mut home = WorkDir::prepare(cli.dir.as_deref(), "demo", cli.bmc)?;
    if let Some(programs) = &cli.programs {
        home.measure(programs)?;
    }
    let runtime = tokio::runtime::Runtime::new().context("start the runtime")?;
    runtime.block_on(async {
        // Signals are caught before anything is started that they would have to end.
        let mut interrupt = signal(SignalKind::interrupt()).context("catch SIGINT")?;
        let mut terminate = signal(SignalKind::terminate()).context("catch SIGTERM")?;
        let mut hangup = signal(SignalKind::hangup()).context("catch SIGHUP")?;
        let stop = async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        };
        let kinds = if cli.kind.is_empty() { FailureKind::ALL.to_vec() } else { cli.kind.clone() };
        let work = async {
            if let Some(nodes) = cli.bench_scale {
                return bench::scale::bench_scale(&home, usize::from(nodes), cli.part).await;
            }
            match (cli.bench, cli.bench_fence, cli.bench_policy) {
                (Some(runs), ..) => bench::failover::bench(&home, usize::from(runs)).await,
                (None, Some(runs), _) => bench::fence::bench_fence(&home, usize::from(runs)).await,
                (None, None, Some(runs)) => bench::policy::bench_policy(&home, usize::from(runs)).await,
                (None, None, None) => demo::once(&home, &kinds).await,
            }
        };
        if cli.once || cli.bench.or(cli.bench_fence).or(cli.bench_policy).or(cli.bench_scale).is_some() {
            // Dropping the work kills every process that it started.
            tokio::select! {
                done = work => Ok(done?),
                () = stop => anyhow::bail!("stopped"),
            }
        } else {
            Ok(demo::show(&home, stop).await?)
        }
    })
}
