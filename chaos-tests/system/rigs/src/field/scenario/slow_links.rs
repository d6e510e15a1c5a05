//! Members that can talk, but slowly. They must commit a large inventory, and replace a hung node in time.

use super::half_broken::replace_hung_node;
use super::kills::await_report;
use crate::field::inject::control::{Cgroup, Controller};
use crate::field::inject::distance::Relay;
use crate::field::inject::net::Host;
use crate::field::rig::{MEMBER_PORT, PATIENCE, ScenarioRig, members};
use demo::harness::error::HarnessError;
use ha_api::client::Client;
use ha_api::types::{ApplyResponse, TransferLeaderRequest};
use policies::MemberId;
use reqwest::Method;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const RATE: &str = "2mbit";
const ROUND_TRIP: Duration = Duration::from_millis(200);
/// Enough for several entries of the largest size.
const MANY_NODES: Inventory = Inventory { nodes: 1_000, labels: 1 };
/// About 220 kB, or three entries. The checks read each node from each member, so these take less time.
const LARGE_NODES: Inventory = Inventory { nodes: 200, labels: 15 };
/// Processor time of all three members together: a fifth of one core, in slices that are longer than a heartbeat interval.
const QUOTA_US: &str = "40000";
const PERIOD_US: &str = "200000";
/// Acknowledged orders by which a cluster shows that it works.
const ORDERS: usize = 10;
const TRANSFERS: usize = 4;

#[derive(Clone, Copy)]
struct Inventory {
    nodes: usize,
    /// Of each node.
    labels: usize,
}

/// A node hangs while the inventory is on its way.
pub(crate) async fn congested(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    members().try_for_each(|id| rig.net.congest(Host::Member(id), RATE))?;
    let client = rig.client(leader)?.with_extra_timeout(PATIENCE);
    let (applied, pause) = tokio::try_join!(apply_inventory(&client, MANY_NODES), replace_hung_node(rig))?;
    let leads = rig.leader().await?;
    let nodes = MANY_NODES.nodes;
    Ok(format!("{nodes} nodes took {applied:.1?}, the failover {pause:.1?}; {leader} led, {leads} leads"))
}

pub(crate) async fn distant_survivor(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let distant = rig.follower().await?;
    let mut relays = Vec::new();
    for other in rig.others(distant) {
        for (from, to) in [(other, distant), (distant, other)] {
            let target = SocketAddr::new(Host::Member(to).address(), MEMBER_PORT);
            let relay = Relay::to(target, ROUND_TRIP).await?;
            rig.net.divert(Host::Member(from), target, relay.address)?;
            relays.push(relay);
        }
    }
    // Only new connections are diverted.
    rig.kill(distant).await?;
    rig.run(distant).await?;
    await_report(rig, distant).await?;
    rig.await_orders(ORDERS).await?;
    // Its return may cause an election, because connecting to it takes about as long as it waits for a leader.
    let leader = rig.leader().await?;
    if leader == distant {
        return Err(HarnessError::Unexpected(format!("{distant} is distant, and has become the leader")));
    }

    // A dead machine closes no connection and refuses none.
    for other in Host::ALL {
        rig.net.cut(Host::Member(leader), other)?;
    }
    rig.kill(leader).await?;
    let pause = replace_hung_node(rig).await?;
    rig.await_orders(ORDERS).await?;
    let leads = rig.leader().await?;

    rig.net.heal()?;
    Ok(format!("{distant} is distant, {leads} took over from {leader}; the failover took {pause:.1?}"))
}

/// No member would lead better, because all paths drop them.
pub(crate) async fn jumbo_frames_dropped(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    for id in members() {
        rig.net.set_mtu(Host::Member(id), 9000)?;
        rig.net.block(Host::Member(id), &format!("tcp dport {MEMBER_PORT} ip length > 1500"))?;
    }
    // A connection's segment size is agreed when it is opened.
    for id in members() {
        rig.kill(id).await?;
        rig.run(id).await?;
        rig.await_orders(ORDERS).await?;
    }

    let client = rig.client(rig.leader().await?)?.with_extra_timeout(PATIENCE);
    let applied = apply_inventory(&client, LARGE_NODES).await?;
    let pause = replace_hung_node(rig).await?;
    Ok(format!("{} nodes took {applied:.1?}, a failover {pause:.1?}", LARGE_NODES.nodes))
}

pub(crate) async fn short_of_processor(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let pids = members().map(|id| rig.pid(id)).collect::<Result<Vec<u32>, _>>()?;
    let group = Cgroup::of(Controller::Cpu, "short", &pids)?;
    group.set("cpu.cfs_period_us", PERIOD_US)?;
    group.set("cpu.cfs_quota_us", QUOTA_US)?;

    let leader = rig.leader().await?;
    rig.kill(leader).await?;
    let killed = Instant::now();
    let next = rig.other_leader(leader).await?;
    rig.await_orders(ORDERS).await?;
    let resumed = killed.elapsed();
    let applied = apply_inventory(&rig.client(next)?.with_extra_timeout(PATIENCE), LARGE_NODES).await?;
    rig.await_orders(ORDERS).await?;
    Ok(format!(
        "{next} had committed {ORDERS} orders {resumed:.1?} after the kill; {} nodes took {applied:.1?}",
        LARGE_NODES.nodes
    ))
}

/// The operator goes on giving orders meanwhile.
pub(crate) async fn transfer_with_one_down(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let down = rig.follower().await?;
    rig.kill(down).await?;
    let mut slowest = Duration::ZERO;
    for _ in 0..TRANSFERS {
        rig.await_orders(ORDERS).await?;
        let (from, began) = (rig.leader().await?, Instant::now());
        for to in rig.others(from).into_iter().filter(|id| *id != down) {
            transfer(rig.client(from)?, to).await?;
        }
        slowest = slowest.max(began.elapsed());
        rig.other_leader(from).await?;
    }
    Ok(format!("{TRANSFERS} transfers without {down}, the slowest in {slowest:.1?}"))
}

async fn transfer(client: &Client, to: MemberId) -> Result<(), HarnessError> {
    let transferred =
        client.order_no_content(Method::POST, "/v1/leader", &TransferLeaderRequest { to }).await;
    transferred.map_err(|source| HarnessError::Cluster { doing: "transfer the leadership", source })
}

/// Describes nodes without any address, and returns how long that took.
async fn apply_inventory(client: &Client, inventory: Inventory) -> Result<Duration, HarnessError> {
    let label = |number: usize| (format!("note-{number}"), "x".repeat(60));
    let labels = BTreeMap::from_iter((0..inventory.labels).map(label));
    let node = |number| json!({ "name": format!("extra-{number}"), "labels": labels });
    let request = json!({ "node": Vec::from_iter((0..inventory.nodes).map(node)) });
    let began = Instant::now();
    let applied = client.order::<ApplyResponse>(Method::POST, "/v1/apply", &request).await;
    applied.map_err(|source| HarnessError::Cluster { doing: "apply a large inventory", source })?;
    Ok(began.elapsed())
}
