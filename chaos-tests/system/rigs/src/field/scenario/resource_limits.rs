//! Scenarios in which members lack files, memory or CPU time, or have a wrong clock.

use crate::field::facts::ExitKind;
use crate::field::inject::control::{self, Cgroup, Controller};
use crate::field::rig::{ScenarioRig, members};
use demo::harness::error::HarnessError;
use demo::rack::Fault;
use std::net::TcpStream;
use std::time::Duration;

/// How long nothing may happen: more than twice what a fence of a node takes from its death on (`cautious`).
const QUIET: Duration = Duration::from_secs(6);
/// How long the members starve: long enough that a node would be suspected several times.
const STARVATION: Duration = Duration::from_secs(12);
/// Processor time of all three members together: 5 % of one core.
const STARVED_QUOTA_US: &str = "5000";
/// Idle connections that take the files of a member.
const CONNECTIONS: usize = 40;
/// Acknowledged orders by which a cluster shows that it works.
const ORDERS: usize = 10;

/// The leader's wall clock jumps by days, forth and back: nothing happens. Then a node hangs, and it is moved.
pub(crate) async fn clock_jumps(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    let mut led = Vec::new();
    for offset in ["+5d", "-10d"] {
        rig.clock(leader)?.set(offset)?;
        rig.look_on(QUIET, async || rig.is_calm().await).await?;
        rig.await_orders(ORDERS).await?;
        led.push(format!("{offset}: {} leads", rig.leader().await?));
    }
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::Hang).await?;
    let pause = rig.await_failover().await?;
    rig.clock(leader)?.set("+0")?;
    Ok(format!("{}; a failover with the wrong time took {pause:.1?}", led.join(", ")))
}

/// The leader can open no further file while strangers connect to it; then it may again.
pub(crate) async fn no_files(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    let pid = rig.pid(leader)?;
    let open = control::open_files(pid)?;
    control::limit_files(pid, open)?;
    let api = std::net::SocketAddr::new(crate::field::inject::net::Host::Member(leader).address(), 7201);
    let limit = Duration::from_millis(200);
    let idle_connections: Vec<TcpStream> =
        (0..CONNECTIONS).filter_map(|_| TcpStream::connect_timeout(&api, limit).ok()).collect();
    let count = idle_connections.len();
    rig.look_on(QUIET, async || rig.is_calm().await).await?;
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::Hang).await?;
    let meanwhile = rig.notes.count();
    rig.look_on(QUIET, async || Ok(())).await?;
    let orders = rig.notes.count() - meanwhile;
    control::limit_files(pid, open + 1000)?;
    drop(idle_connections);
    let pause = rig.await_failover().await?;
    rig.await_orders(ORDERS).await?;
    let leads = rig.leader().await?;
    Ok(format!(
        "{leader} had {open} files and no more, {count} strangers connected; {orders} orders in {QUIET:?}; a failover \
         took {pause:.1?}; {leads} leads"
    ))
}

/// A member gets less memory than it has: the kernel kills it, the others go on, and it comes back.
pub(crate) async fn no_memory(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    let pid = rig.pid(leader)?;
    let resident = control::resident(pid)?;
    let group = Cgroup::of(Controller::Memory, "memory", &[pid])?;
    // Memory that was taken before is charged elsewhere; what it takes from now on ends here.
    group.set("memory.limit_in_bytes", "65536")?;
    rig.await_end(leader, ExitKind::OutOfMemory).await?;
    drop(group);
    let next = rig.other_leader(leader).await?;
    rig.run(leader).await?;
    rig.await_orders(ORDERS).await?;
    let gap = rig.notes.longest_gap();
    Ok(format!(
        "{leader} ({} MiB) was killed by the kernel; {next} took over; longest time without an order {gap:.1?}",
        resident >> 20
    ))
}

/// All members together get a twentieth of a core: they may be slow, but must not take that for the death of nodes.
pub(crate) async fn no_processor(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let pids = members().map(|id| rig.pid(id)).collect::<Result<Vec<u32>, _>>()?;
    let group = Cgroup::of(Controller::Cpu, "starved", &pids)?;
    group.set("cpu.cfs_quota_us", STARVED_QUOTA_US)?;
    let before = rig.notes.count();
    rig.look_on(STARVATION, async || Ok(())).await?;
    let orders = rig.notes.count() - before;
    drop(group);
    rig.await_orders(ORDERS).await?;
    rig.look_on(QUIET, async || rig.is_calm().await).await?;
    let unanswered = rig.notes.unanswered();
    Ok(format!(
        "5 % of a core for {STARVATION:?}: {orders} orders, {unanswered} unanswered; nothing was fenced"
    ))
}
