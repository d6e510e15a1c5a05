//! The cost of many nodes for three real members: time to apply and to judge them, CPU, memory, and the loss of a rack.

mod majority_loss;
mod rack_loss;

use super::fleet::{DeviceState, EmulatedFleet, Layout, instance};
use crate::harness::cluster::{CLUSTER_NAME, Cluster};
use crate::harness::environment::RigEnvironment;
use crate::harness::error::{HarnessError, system};
use crate::harness::process::{ProcessSpawner, end_all};
use crate::harness::rig::keep;
use crate::harness::table::{say, seconds, spread};
use crate::harness::wait::{WaitStatus, until_every};
use crate::harness::work_dir::WorkDir;
use ha_api::client::Client;
use ha_api::types::{Committed, EventList, NodeDetail, NodeLine, RestartRequest};
use nix::time::ClockId;
use nix::unistd::Pid;
use policies::{MemberId, Verdict, Wall, causes};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Longest wait for verdicts or power readings.
const WAIT_MAX: Duration = Duration::from_secs(240);
/// Longest wait for one response; an overloaded member may never send it.
const QUERY_MAX: Duration = Duration::from_secs(30);
const PROGRESS_EVERY: Duration = Duration::from_secs(20);
/// Three rounds of power readings.
const REST: Duration = Duration::from_secs(30);
/// Enough for two racks and some single failovers.
const SPARES: usize = 100;
/// The set-up gets this much more time for each holder.
const WAIT_PER_HOLDER: Duration = Duration::from_millis(40);
/// The cluster that loses a rack, unless that part is run alone. A larger one leaves the failovers almost nothing of two cores.
const RACK_PART_NODES: usize = 1000;
/// How often each time is measured.
const RUNS: usize = 5;
/// Longer heartbeat delays are reported. From 250 ms on, policy `quick` suspects healthy nodes.
const LAG_MAX: Duration = Duration::from_millis(100);
const AUDIT: &str = "ha_audit_differences_total";

struct Member {
    id: MemberId,
    pid: u32,
    client: Arc<Client>,
}

struct Bench {
    cluster: Cluster,
    members: Vec<Member>,
    fleet: EmulatedFleet,
}

/// Each part has a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// At rest, with BMCs, storage and switches that answer; then an outage of two members
    Live,
    /// At rest, with all of them dead
    Dead,
    /// Single failovers, then 40 at once
    Rack,
}

/// Measures clusters with this many nodes, and prints each figure as soon as it is known.
///
/// # Errors
/// [`HarnessError`] of the first step that fails or times out.
pub(crate) async fn bench_scale(
    home: &WorkDir,
    nodes: usize,
    only: Option<Part>,
) -> Result<(), HarnessError> {
    for part in [Part::Live, Part::Dead, Part::Rack] {
        if only.is_none_or(|only| only == part) {
            let nodes = if only.is_none() && part == Part::Rack { nodes.min(RACK_PART_NODES) } else { nodes };
            run(home, Layout { nodes, active: nodes - SPARES }, part).await?;
        }
    }
    Ok(())
}

async fn run(home: &WorkDir, layout: Layout, part: Part) -> Result<(), HarnessError> {
    let RigEnvironment { mut seats, before_run, .. } = RigEnvironment::loopback()?;
    // The demo's debug logging would distort the figures.
    seats.values_mut().for_each(|seat| seat.around.environment.clear());
    let heartbeats = seats.values().map(|seat| seat.heartbeat).collect();
    let name = format!("{part:?}").to_lowercase();
    let (program, dir) = (home.program("ha-supervisord"), &home.room(&name)?);
    say(&format!("\n{name}: {} nodes, {}; logs in {}", layout.nodes, program.display(), dir.display()))?;
    let cluster = Cluster::start(
        home,
        CLUSTER_NAME,
        dir,
        &ProcessSpawner::new(home.program("rack"))?,
        seats,
        before_run,
    )
    .await?;
    let mut members = vec![];
    let clients = cluster.clients()?.into_iter().flat_map(|client| client.each(QUERY_MAX)).map(Arc::new);
    for (id, client) in cluster.logs().into_keys().zip(clients) {
        let pid = cluster.pid(id).ok_or_else(|| HarnessError::Unexpected(format!("{id} has exited")))?;
        row(&format!("pid, {id}"), &pid.to_string())?;
        members.push(Member { id, pid, client });
    }
    let devices = if part == Part::Dead { DeviceState::Dead } else { DeviceState::Live };
    let mut bench =
        Bench { cluster, members, fleet: EmulatedFleet::start(layout, devices, heartbeats).await? };
    let began = crate::harness::clock::now();
    let measured = bench.measure(dir, part).await;
    // These figures also help to explain a failure.
    let mut result = measured.and(bench.totals(began).await);
    if result.is_ok() && part == Part::Live {
        result = bench.lose_majority().await;
    }

    let ended = end_all(bench.cluster.into_processes().collect(), Duration::from_secs(5)).await;
    result.and(ended)
}

impl Bench {
    async fn measure(&mut self, dir: &Path, part: Part) -> Result<(), HarnessError> {
        self.set_up(dir, part).await?;
        match part {
            Part::Live | Part::Dead => self.at_rest().await,
            Part::Rack => self.lose_racks().await,
        }
    }

    /// Applies the inventory, and waits until every service runs and every device has been tried.
    async fn set_up(&mut self, dir: &Path, part: Part) -> Result<(), HarnessError> {
        let (file, Layout { nodes, active }) = (dir.join("inventory.toml"), self.fleet.layout);
        keep(&file, &self.fleet.inventory)?;
        let began = Instant::now();
        self.cluster.hactl(["apply", "-f", &file.to_string_lossy()]).await?;
        self.step("hactl apply", &format!("{} s", seconds(began.elapsed())))?;

        let applied = Instant::now();
        let is_healthy = |node: &NodeLine| node.instance.is_some() && node.verdict == Verdict::Healthy;
        self.count("active nodes healthy", active, applied, is_healthy).await?;
        let is_read: fn(&NodeLine) -> bool = match part {
            Part::Live | Part::Rack => |node| node.power.as_deref() == Some("on"),
            Part::Dead => |node| node.power.as_deref() == Some("no answer"),
        };
        self.count("BMCs tried", nodes, applied, is_read).await?;
        let started = Instant::now();
        let within = WAIT_PER_HOLDER * u32::try_from(nodes).unwrap_or(u32::MAX);
        self.fleet.start_holders()?;
        let (log, mut reported) = (self.cluster.newest_log(MemberId(1)), started);
        until_every(Duration::from_secs(1), "all holders to settle", within + WAIT_MAX, &log, async || {
            self.check()?;
            let settled = self.fleet.settled_holders();
            if reported.elapsed() >= PROGRESS_EVERY {
                reported = Instant::now();
                say(&format!("  {settled} of {nodes} holders so far"))?;
            }
            Ok(if settled == nodes { WaitStatus::There(()) } else { WaitStatus::NotYet(settled.to_string()) })
        })
        .await?;
        self.step("holders settled", &format!("all {nodes}, within {:.1} s", started.elapsed().as_secs_f64()))
    }

    async fn at_rest(&mut self) -> Result<(), HarnessError> {
        let active = self.fleet.layout.active;
        self.rest().await?;

        let (mut orders, mut statuses, mut verdicts) = (vec![], vec![], vec![]);
        for node in (0..RUNS).map(|run| run * active / RUNS) {
            orders.push(self.order(node + 1).await?);
            verdicts.push(self.verdict(node).await?);

            // The state has just changed, so no earlier assessment answers this.
            let began = Instant::now();
            self.cluster.hactl_status().await?;
            statuses.push(began.elapsed());
        }

        self.print_times("an order reaches its holder", &orders)?;
        self.print_times("hactl status", &statuses)?;
        self.print_times("last heartbeat to verdict", &verdicts).map(drop)
    }

    /// Returns the median.
    fn print_times(&self, what: &str, times: &[Duration]) -> Result<Duration, HarnessError> {
        let (median, least, most) = spread(times).unwrap_or_default();
        let [text, least, most] = [median, least, most].map(seconds);
        self.step(what, &format!("{text} s (median of {}; {least} to {most})", times.len()))?;
        Ok(median)
    }

    /// The time from the request to restart a service until its holder has the order.
    async fn order(&mut self, node: usize) -> Result<Duration, HarnessError> {
        let leader = self.leader().await?;
        let (client, log) = (Arc::clone(&leader.client), self.cluster.newest_log(leader.id));
        let path = format!("/v1/instances/{}/restart", instance(node));
        let request = RestartRequest { reason: "benchmark".to_owned(), unit: None };

        let sent = Instant::now();
        query(&path, client.order::<Committed>(reqwest::Method::POST, &path, &request)).await?;
        until_every(Duration::from_millis(50), "a holder to get its order", WAIT_MAX, &log, async || {
            self.check()?;
            let took = self.fleet.ordered_at(node).and_then(|at| at.checked_duration_since(sent));
            Ok(took.map_or_else(|| WaitStatus::NotYet("it has the old one".to_owned()), WaitStatus::There))
        })
        .await
    }

    /// Waits until `wanted` nodes match. The list of all nodes is expensive, so it is read once a second.
    async fn count(
        &mut self,
        what: &str,
        wanted: usize,
        applied: Instant,
        matches: fn(&NodeLine) -> bool,
    ) -> Result<(), HarnessError> {
        let log = self.cluster.newest_log(MemberId(1));
        until_every(Duration::from_secs(1), &format!("{wanted} {what}"), WAIT_MAX, &log, async || {
            self.check()?;
            Ok(match self.count_now(matches).await {
                Ok(found) if found == wanted => WaitStatus::There(()),
                Ok(found) => WaitStatus::NotYet(found.to_string()),
                Err(error) => WaitStatus::NotYet(causes(&error)),
            })
        })
        .await?;
        self.step(what, &format!("all {wanted}, within {:.1} s after apply", applied.elapsed().as_secs_f64()))
    }

    async fn count_now(&self, matches: impl Fn(&NodeLine) -> bool) -> Result<usize, HarnessError> {
        let nodes: Vec<NodeLine> = query("nodes", self.cluster.get("list nodes", "/v1/nodes")).await?;
        Ok(nodes.into_iter().filter(matches).count())
    }

    async fn rest(&mut self) -> Result<(), HarnessError> {
        let leader = self.leader().await?.id;
        let role = |id| format!("{id} ({})", if id == leader { "leader" } else { "follower" });
        let mut processes: Vec<_> = self.members.iter().map(|member| (role(member.id), member.pid)).collect();
        processes.push(("load generator".to_owned(), std::process::id()));
        let read = || processes.iter().map(|(_, pid)| cpu_time(*pid)).collect::<Result<Vec<_>, _>>();
        let (before, began, since) = (read()?, Instant::now(), crate::harness::clock::now());
        tokio::time::sleep(REST).await;
        self.check()?;
        let (after, took) = (read()?, began.elapsed());
        for (((name, _), before), after) in processes.iter().zip(before).zip(after) {
            let share = 100.0 * (after - before).div_duration_f64(took);
            row(&format!("CPU at rest, {name}"), &format!("{share:.1} % of a core"))?;
        }
        let changed = self.count_now(|node| node.judged > since).await?;
        self.step("verdicts changed at rest", &changed.to_string())
    }

    /// The time from a node's last heartbeat until the leader's committed state says that it has failed.
    async fn verdict(&mut self, node: usize) -> Result<Duration, HarnessError> {
        let healthy = |verdict: &Verdict| *verdict == Verdict::Healthy;
        self.wait_for(node, "healthy", healthy).await?;
        let last_heartbeat = self.fleet.set_hung(node..node + 1, true)?;
        self.wait_for(node, "failed", |verdict| matches!(verdict, Verdict::Failed(_))).await?;
        let took = last_heartbeat.elapsed();
        self.fleet.set_hung(node..node + 1, false)?;
        self.wait_for(node, "healthy", healthy).await?;
        Ok(took)
    }

    async fn wait_for(
        &mut self,
        node: usize,
        word: &str,
        is: fn(&Verdict) -> bool,
    ) -> Result<(), HarnessError> {
        let leader = self.leader().await?;
        let (client, log) = (Arc::clone(&leader.client), self.cluster.newest_log(leader.id));
        // A local read of one record needs no round of Raft.
        let (path, what) = (format!("/v1/nodes/node-{node}?local=true"), format!("node-{node} to be {word}"));
        until_every(Duration::from_millis(10), &what, WAIT_MAX, &log, async || {
            self.check()?;
            let NodeDetail { record, .. } = query(&path, client.get(&path)).await?;
            Ok(if is(&record.verdict) {
                WaitStatus::There(())
            } else {
                WaitStatus::NotYet(record.verdict.to_string())
            })
        })
        .await
    }

    async fn totals(&mut self, since: Wall) -> Result<(), HarnessError> {
        self.report_lag()?;
        self.check()?;
        let mut takeovers = 0;
        for Member { id, client, .. } in &self.members {
            // The only events about a member are its takeovers.
            let path = format!("/v1/events?about=member/{id}&since={}&limit=1000", since.0);
            takeovers += query(&path, client.get::<EventList>(&path)).await?.events.len();
        }
        row("leader changes", &takeovers.to_string())?;
        for Member { id, client, .. } in &self.members {
            let metrics = query("/metrics", client.get_text("/metrics")).await?;
            let values: Vec<_> = metrics.lines().filter_map(|line| line.strip_prefix(AUDIT)).collect();
            let values = if values.is_empty() { "absent".to_owned() } else { values.join(" ") };
            row(&format!("{AUDIT}, {id}"), values.trim())?;
        }
        for Member { id, pid, .. } in &self.members {
            row(&format!("peak memory, {id}"), &format!("{} MB", peak_memory(*pid)? / 1_000_000))?;
        }
        Ok(())
    }

    async fn leader(&self) -> Result<&Member, HarnessError> {
        let log = self.cluster.newest_log(MemberId(1));
        until_every(Duration::from_millis(100), "a leader", QUERY_MAX, &log, async || {
            let id = query("members", self.cluster.leader()).await?;
            let leader = self.members.iter().find(|member| Some(member.id) == id);
            Ok(leader.map_or_else(|| WaitStatus::NotYet("no leader".to_owned()), WaitStatus::There))
        })
        .await
    }

    fn check(&mut self) -> Result<(), HarnessError> {
        self.cluster.check().and_then(|()| self.fleet.check())
    }

    fn step(&self, what: &str, result: &str) -> Result<(), HarnessError> {
        row(what, result).and_then(|()| self.report_lag())
    }

    fn report_lag(&self) -> Result<(), HarnessError> {
        match self.fleet.take_lag() {
            lag if lag <= LAG_MAX => Ok(()),
            lag => say(&format!("  warning: the load generator fell {lag:.0?} behind; rerun with less load")),
        }
    }
}

fn row(what: &str, result: &str) -> Result<(), HarnessError> {
    say(&format!("{what:<32}{result}"))
}

async fn query<T, E: std::error::Error + 'static>(
    what: &str,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, HarnessError> {
    let why = match tokio::time::timeout(QUERY_MAX, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => causes(&error),
        Err(_) => format!("no response in {QUERY_MAX:?}"),
    };
    Err(HarnessError::Unexpected(format!("cannot query {what}: {why}; see the members' logs")))
}

/// User and system time of all threads.
fn cpu_time(pid: u32) -> Result<Duration, HarnessError> {
    let time = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed())).and_then(ClockId::now);
    time.map(Duration::from).map_err(|errno| system(format!("read the CPU time of pid {pid}"))(errno.into()))
}

/// Peak resident set size in bytes.
fn peak_memory(pid: u32) -> Result<u64, HarnessError> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).map_err(system(format!("read {path}")))?;
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    let kib = kib.and_then(|kib| kib.parse::<u64>().ok());
    kib.map(|kib| kib * 1024).ok_or_else(|| HarnessError::Unexpected(format!("{path} has no VmHWM")))
}
