//! `cluster`: starts members for the rigs that are scripts, with the code that the other rigs use.

use crate::harness::cluster::{CLUSTER_NAME, Cluster};
use crate::harness::command::{self, say};
use crate::harness::environment::{BeforeRun, MemberPlacement};
use crate::harness::error::system;
use crate::harness::process::{ProcessEnvironment, ProcessSpawner};
use crate::harness::work_dir::{Bmcs, WorkDir};
use anyhow::{Context, Result};
use clap::Parser;
use policies::MemberId;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// Starts a cluster and keeps it running until SIGTERM or Ctrl-C. Its members end with this program.
///
/// When all members vote, it prints one line of JSON: `context` (for hactl) and `members`, each with `id`, `dir`, `log`, `pid` and
/// its addresses. A member that exits is not restarted, and its pid disappears.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = r#"Example:
  cluster --member '{"member": "127.0.0.1:7101", "api": "127.0.0.1:7201", "heartbeat": "127.0.0.1:7301"}'"#
)]
struct Cli {
    /// Working directory, emptied at each start. Default: cluster in cargo's target directory
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Run the ha-supervisord and hactl in this directory. Default: those beside this program
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Name of the cluster
    #[arg(long, default_value = CLUSTER_NAME)]
    name: String,
    /// Once for each member: the addresses `member`, `api` and `heartbeat`, and optionally `config`, which is appended to its config.toml
    #[arg(long, value_name = "JSON", required = true, value_parser = |text: &str| serde_json::from_str::<MemberSpec>(text))]
    member: Vec<MemberSpec>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MemberSpec {
    member: SocketAddr,
    api: SocketAddr,
    heartbeat: SocketAddr,
    #[serde(default)]
    config: String,
}

pub fn main() -> ExitCode {
    command::end("cluster", &run(&Cli::parse()))
}

fn run(cli: &Cli) -> Result<()> {
    let mut home = WorkDir::prepare(cli.dir.as_deref(), "cluster", Bmcs::Own)?;
    if let Some(programs) = &cli.programs {
        home.measure(programs)?;
    }
    let runtime = tokio::runtime::Runtime::new().context("start the runtime")?;
    runtime.block_on(command::until_stopped(true, serve(cli, &home)))
}

async fn serve(cli: &Cli, home: &WorkDir) -> Result<()> {
    let mut exits = signal(SignalKind::child()).context("catch SIGCHLD")?;
    let members: BTreeMap<MemberId, MemberSpec> = (1..).map(MemberId).zip(cli.member.clone()).collect();
    // Without the other rigs' debug logs, which would distort a benchmark.
    let placement = |&MemberSpec { member, api, heartbeat, .. }: &MemberSpec| MemberPlacement {
        member,
        api,
        heartbeat,
        around: ProcessEnvironment::default(),
    };
    let seats = members.iter().map(|(id, spec)| (*id, placement(spec))).collect();
    let spawner = ProcessSpawner::new(home.program("rack"))?;
    let mut cluster =
        Cluster::start(home, &cli.name, home.dir(), &spawner, seats, append_config(members.clone())).await?;
    let describe = |(id, spec): (&MemberId, &MemberSpec)| {
        json!({
            "id": id.0, "dir": home.dir().join(id.to_string()), "log": cluster.newest_log(*id), "pid": cluster.pid(*id),
            "member": spec.member, "api": spec.api, "heartbeat": spec.heartbeat,
        })
    };
    say(&json!({ "context": cluster.context(), "members": Vec::from_iter(members.iter().map(describe)) })
        .to_string());
    // A script cannot wait for a process that is not its child; it waits for the pid to disappear.
    while exits.recv().await.is_some() {
        cluster.bury();
    }
    Ok(())
}

fn append_config(members: BTreeMap<MemberId, MemberSpec>) -> BeforeRun {
    Box::new(move |dir| {
        members.iter().try_for_each(|(id, spec)| {
            let path = dir.join(id.to_string()).join("config.toml");
            let written = File::options()
                .append(true)
                .open(&path)
                .and_then(|mut file| write!(file, "\n{}", spec.config));
            written.map_err(system(format!("append to {}", path.display())))
        })
    })
}
