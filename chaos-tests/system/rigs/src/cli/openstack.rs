//! `openstack`: failovers of nodes that are OpenStack's, against real services.
//!
//! Why it exists: `make test-openstack` calls it. What it never does: hold logic; it reads its command line and calls
//! `crate::openstack`.

use crate::openstack::{self, Site, Trial};
use anyhow::{Context, Result};
use clap::{Parser, Subcommand, ValueEnum};
use demo::harness::command::{self, say};
use demo::harness::work_dir::{Bmcs, WorkDir};
use std::path::PathBuf;
use std::process::ExitCode;

/// Three members and the nodes of the OpenStack testbed, which has to run already: chaos-tests/system/openstack/start.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Examples:\n  openstack test hang spare-fails\n  openstack test --all\n  openstack up"
)]
struct Cli {
    /// Directory for everything; emptied at each start. Default: openstack-members in cargo's target directory
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Bring it up and keep it until Ctrl-C
    Up,
    /// Bring it up, let things go wrong one after the other, take it down
    Test {
        /// Which, in this order
        #[arg(required_unless_present = "all")]
        trials: Vec<Trial>,
        /// All of them
        #[arg(long, conflicts_with = "trials")]
        all: bool,
    },
}

pub fn main() -> ExitCode {
    command::end("openstack", &run(&Cli::parse()))
}

fn run(cli: &Cli) -> Result<()> {
    let home = WorkDir::prepare(cli.dir.as_deref(), "openstack-members", Bmcs::Own)?;
    let runtime = tokio::runtime::Runtime::new().context("start the runtime")?;
    runtime.block_on(command::until_stopped(matches!(cli.verb, Verb::Up), async {
        let mut site = Site::build(&home, &|what| say(&format!("  {what}"))).await?;
        let done = match &cli.verb {
            Verb::Up => stay(&site, &home).await,
            Verb::Test { trials, all } => {
                let trials = if *all { Trial::value_variants() } else { trials.as_slice() };
                openstack::test(&mut site, trials, home.dir(), &say).await.map_err(Into::into)
            }
        };
        site.end().await?;
        done
    }))
}

/// Says how to use it, and waits to be stopped.
async fn stay(site: &Site, home: &WorkDir) -> Result<()> {
    let hactl = home.program("hactl");
    let hactl = format!("env HACTL_CONFIG={} {}", site.context().display(), hactl.display());
    say(&format!(
        "it is up. In another terminal:\n  {hactl} status\n  {hactl} instance list\n  {hactl} watch\nCtrl-C here ends it; the testbed goes on."
    ));
    std::future::pending().await
}
