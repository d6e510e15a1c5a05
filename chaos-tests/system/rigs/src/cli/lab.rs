//! `lab`: the real programs against third-party servers.
//!
//! Why it exists: `make lab`, `make lab-demo`, `make test-lab` and `make lab-down` call it. What it never does: hold logic; it
//! reads its command line and calls `crate::lab`.

use crate::lab::disks::{self, Install, LocalDisks};
use crate::lab::{self, Lab, Namespace, Trial};
use anyhow::{Context, Result};
use clap::{Parser, Subcommand, ValueEnum};
use demo::harness::command::{self, say};
use demo::harness::guest::GuestImage;
use demo::harness::work_dir::{Bmcs, WorkDir};
use std::path::PathBuf;
use std::process::ExitCode;

/// Four emulated machines (QEMU) with IPMI BMCs (ipmi_sim), iSCSI storage (tgt), a switch (Open vSwitch) and three members, in
/// a network namespace of their own. Needs root.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Examples:\n  lab up\n  lab demo\n  lab test hang thaw\n  lab test --all\n  \
                  lab bench --runs 10\n  lab soak --failovers 30\n  lab inside\n  lab down"
)]
struct Cli {
    /// Directory for everything; emptied at each start. Default: lab in cargo's target directory
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Bring it up and keep it until Ctrl-C or `lab down`
    Up,
    /// Bring it up, let a node hang, show what comes of it, take it down
    Demo,
    /// Bring it up, let things go wrong one after the other, take it down
    Test {
        /// Which, in this order
        #[arg(required_unless_present = "all")]
        trials: Vec<Trial>,
        /// All of them
        #[arg(long, conflicts_with = "trials")]
        all: bool,
    },
    /// Bring it up, measure failovers to cold and to hot spares by turns, take it down
    Bench {
        /// How many of each
        #[arg(long, default_value_t = 10)]
        runs: usize,
    },
    /// Bring it up, let one instance fail over again and again, take it down
    Soak {
        /// How often
        #[arg(long, default_value_t = 30)]
        failovers: usize,
        /// The instance is Debian on a local disk
        #[arg(long)]
        disks: bool,
    },
    /// Bring it up with the members inside three instances, let things go wrong, take it down
    Inside {
        /// Which trials, in this order
        #[arg(default_values = ["leader-hangs", "leader-drained", "power-cut"])]
        trials: Vec<lab::inside::Trial>,
    },
    /// Bring it up with Debian on a local disk, let things go wrong, take it down
    Disks {
        /// Which trials, in this order; default: all that suit the install
        trials: Vec<disks::Trial>,
        /// How the server is laid out
        #[arg(long, default_value = "debian")]
        install: Install,
        /// Protect the disk with this ha-agent, such as an earlier release's
        #[arg(long, value_name = "FILE")]
        first_agent: Option<PathBuf>,
    },
    /// Bring it up with Debian on a local disk and on a network volume, measure both, take it down
    BenchDisks {
        /// How often each thing is measured
        #[arg(long, default_value_t = 5)]
        runs: usize,
        /// Size of the local disk
        #[arg(long, default_value_t = Install::Debian.disk_mib(), value_parser = clap::value_parser!(u64).range(Install::Debian.disk_mib()..=1 << 20))]
        disk_mib: u64,
    },
    /// End the lab that is up
    Down,
}

pub fn main() -> ExitCode {
    command::end("lab", &run(&Cli::parse()))
}

fn run(cli: &Cli) -> Result<()> {
    if matches!(cli.verb, Verb::Down) {
        say(if Namespace::end()? { "the lab is down" } else { "no lab is up" });
        return Ok(());
    }
    let namespace = Namespace::create()?;
    let home = WorkDir::prepare(cli.dir.as_deref(), "lab", Bmcs::IpmiSim)?;
    say("  Debian's packages");
    GuestImage::build(&home.dir().with_file_name("guest"))?;
    match &cli.verb {
        Verb::Disks { install, .. } => install.fetch(home.dir())?,
        Verb::Soak { disks: true, .. } | Verb::BenchDisks { .. } => Install::Debian.fetch(home.dir())?,
        Verb::Up
        | Verb::Demo
        | Verb::Test { .. }
        | Verb::Bench { .. }
        | Verb::Soak { .. }
        | Verb::Inside { .. }
        | Verb::Down => {}
    }
    // Before the runtime, whose threads have to be where this one is.
    namespace.enter()?;
    let runtime = tokio::runtime::Runtime::new().context("start the runtime")?;
    runtime.block_on(command::until_stopped(matches!(cli.verb, Verb::Up), async {
        let print = |what: &str| say(&format!("  {what}"));
        let protected = async |install: Install, with_peer, first_agent| {
            let disks = LocalDisks { install, mib: install.disk_mib(), with_peer };
            let lab = Lab::build_with_disks(&home, disks, first_agent, &print).await?;
            lab.protect(&print).await.map(|()| lab)
        };
        let mut lab = match &cli.verb {
            Verb::Inside { .. } => Lab::build_inside(&home, &print).await?,
            Verb::Disks { trials, install, first_agent } => {
                let with_peer = chosen(trials, *install).contains(&disks::Trial::BesideVolume);
                protected(*install, with_peer, first_agent.as_deref()).await?
            }
            Verb::Soak { disks: true, .. } => protected(Install::Debian, false, None).await?,
            Verb::BenchDisks { disk_mib, .. } => {
                let disks = LocalDisks { install: Install::Debian, mib: *disk_mib, with_peer: true };
                Lab::build_with_disks(&home, disks, None, &print).await?
            }
            Verb::Up
            | Verb::Demo
            | Verb::Test { .. }
            | Verb::Bench { .. }
            | Verb::Soak { .. }
            | Verb::Down => Lab::build(&home, &print).await?,
        };
        let done = match &cli.verb {
            Verb::Up => stay(&lab, &home).await,
            Verb::Demo => lab::demo(&mut lab, &say).await.map_err(Into::into),
            Verb::Test { trials, all } => {
                let trials = if *all { Trial::value_variants() } else { trials.as_slice() };
                lab::test(&mut lab, trials, home.dir(), &say).await.map_err(Into::into)
            }
            Verb::Bench { runs } => lab::bench(&lab, *runs, &say).await.map_err(Into::into),
            Verb::BenchDisks { runs, .. } => disks::bench(&lab, *runs, &say).await.map_err(Into::into),
            Verb::Soak { failovers, .. } => lab::soak(&mut lab, *failovers, &say).await.map_err(Into::into),
            Verb::Inside { trials } => lab::inside::test(&mut lab, trials, &say).await.map_err(Into::into),
            Verb::Disks { trials, install, .. } => {
                disks::test(&mut lab, chosen(trials, *install), &say).await.map_err(Into::into)
            }
            Verb::Down => Ok(()),
        };
        lab.end().await?;
        done
    }))
}

fn chosen(trials: &[disks::Trial], install: Install) -> &[disks::Trial] {
    if trials.is_empty() { disks::Trial::usual(install) } else { trials }
}

/// Says how to use it, and waits to be stopped.
async fn stay(lab: &Lab, home: &WorkDir) -> Result<()> {
    let (hactl, rack, dir) = (home.program("hactl"), home.program("rack"), home.dir().join("rack"));
    let enter =
        format!("ip netns exec ha-lab env HACTL_CONFIG={} {}", lab.context().display(), hactl.display());
    say(&format!(
        "the lab is up. In another terminal, as root:\n  {enter} status\n  \
         ip netns exec ha-lab curl http://10.100.0.11/\n  ip netns exec ha-lab {} do --dir {} hang node-1\n  {enter} watch\n\
         Ctrl-C here, or `make lab-down`, ends it.",
        rack.display(),
        dir.display()
    ));
    std::future::pending().await
}
