//! Scenarios in which members are killed or paused.

use crate::field::inject::control::{Cgroup, Controller};
use crate::field::rig::{LATE_ANSWERS, LATE_OFF, ScenarioRig, members};
use demo::harness::error::HarnessError;
use demo::harness::wait::WaitStatus;
use demo::rack::{Fault, MachineState};
use policies::{MemberId, NodeId, causes};
use std::time::Duration;

/// How long everything stands still: longer than `suspect_after` of the policy `cautious` (2 s) and any lease.
const STANDSTILL: Duration = Duration::from_secs(4);
/// How long a member that goes on is watched: a late command would come within the time limit of an effect.
const AFTERMATH: Duration = Duration::from_secs(3);
/// Acknowledged orders by which a cluster shows that it works.
const ORDERS: usize = 10;

/// kill -9 of the leader once it has committed that it will fence.
pub(crate) async fn leader_in_mid_failover(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    rig.hang_until_fence_begins(LATE_OFF).await?;
    rig.kill(leader).await?;
    let pause = rig.await_failover().await?;
    let next = rig.other_leader(leader).await?;
    rig.run(leader).await?;
    rig.await_orders(ORDERS).await?;
    Ok(format!("{next} took over from {leader}; nobody wrote for {pause:.1?}"))
}

/// kill -9 of one member after the other, each started again.
pub(crate) async fn all_in_turn(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let mut led = Vec::new();
    for member in members() {
        let leader = rig.leader().await?;
        rig.kill(member).await?;
        // The first acknowledgements may have been under way; the last ones are the work of the two that are left.
        rig.await_orders(ORDERS).await?;
        led.push(format!("{leader}>{}", rig.leader().await?));
        rig.run(member).await?;
        await_report(rig, member).await?;
    }
    let gap = rig.notes.longest_gap();
    Ok(format!("leaders {}; longest time without an acknowledged order {gap:.1?}", led.join(" ")))
}

/// Waits until the leader hears from a member again: only then is the next one killed.
pub(super) async fn await_report(rig: &ScenarioRig<'_>, member: MemberId) -> Result<(), HarnessError> {
    rig.look_for(&format!("{member} to have caught up"), async || match rig.status().await {
        Ok(status) => {
            let line = status.members.iter().find(|line| line.id == member);
            let there = line.is_some_and(|line| {
                line.leader || (line.voter && line.behind.is_some_and(|behind| behind < 50))
            });
            let fresh =
                line.is_some_and(|line| line.leader || line.report_age_ms.is_some_and(|age| age < 1000));
            if there && fresh { WaitStatus::There(()) } else { WaitStatus::NotYet(format!("{line:?}")) }
        }
        Err(error) => WaitStatus::NotYet(error.to_string()),
    })
    .await
}

/// SIGSTOP of the leader in the middle of a fence, for longer than its lease. Meanwhile another leader finishes, and
/// somebody switches the old node on again to clean it. When the stopped one goes on, it must not send the power-off
/// that it had begun with: nothing may happen in the rack any more.
pub(crate) async fn leader_stopped_past_its_lease(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    rig.hang_until_fence_begins(LATE_ANSWERS).await?;
    rig.stop(leader)?;
    let pause = rig.await_failover().await?;
    let next = rig.other_leader(leader).await?;
    let (victim, _) = rig.victim()?;
    // Or the new leader would switch it off, as any quarantined node that is on.
    let path = format!("/v1/nodes/{victim}/maintenance");
    let body = serde_json::json!({ "on": true, "reason": "to be cleaned" });
    let ordered = rig.client(next)?.order::<serde_json::Value>(reqwest::Method::POST, &path, &body).await;
    ordered.map_err(|error| HarnessError::Unexpected(format!("maintenance of {victim}: {error}")))?;
    rig.strike(&victim, Fault::PowerOn).await?;
    let what = format!("{victim} to run");
    let before = rig.look_for(&what, async || runs(rig, &victim).await).await?;
    rig.go_on(leader)?;
    rig.look_on(AFTERMATH, async || Ok(())).await?;
    await_report(rig, leader).await?;
    let after = rig.stage.report().await?.events;
    if let Some(event) = after.get(before) {
        let late = format!("after {leader} went on, something still happened: {}", event.text);
        return Err(HarnessError::Unexpected(late));
    }
    Ok(format!(
        "{next} finished the failover ({pause:.1?} without writes); {leader} went on and sent nothing"
    ))
}

/// How many events the rack knows of once the node runs.
async fn runs(rig: &ScenarioRig<'_>, node: &NodeId) -> WaitStatus<usize> {
    let (status, report) = match (rig.stage.status().await, rig.stage.report().await) {
        (Ok(status), Ok(report)) => (status, report),
        (Err(error), _) | (_, Err(error)) => return WaitStatus::NotYet(causes(&error)),
    };
    match status.machines.get(node).map(|machine| machine.life) {
        Some(MachineState::Running) => WaitStatus::There(report.events.len()),
        life => WaitStatus::NotYet(format!("{life:?}")),
    }
}

/// All members stand still at once, as virtual machines do during a snapshot, for longer than nodes may be silent.
pub(crate) async fn all_frozen(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let pids = members().map(|id| rig.pid(id)).collect::<Result<Vec<u32>, _>>()?;
    let group = Cgroup::of(Controller::Freezer, "members", &pids)?;
    group.set("freezer.state", "FROZEN")?;
    rig.look_on(STANDSTILL, async || Ok(())).await?;
    group.set("freezer.state", "THAWED")?;
    drop(group);
    rig.await_orders(ORDERS).await?;
    rig.look_on(AFTERMATH, async || rig.is_calm().await).await?;
    Ok(format!("all stood still for {STANDSTILL:?}; nothing was fenced in the {AFTERMATH:?} after it"))
}
