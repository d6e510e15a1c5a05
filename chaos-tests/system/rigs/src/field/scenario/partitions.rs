//! Scenarios that partition members from each other or from the nodes, in one or both directions.

use crate::field::inject::net::Host;
use crate::field::rig::ScenarioRig;
use demo::harness::error::HarnessError;
use demo::harness::wait::WaitStatus;
use demo::rack::Fault;
use policies::MemberId;
use std::time::{Duration, Instant};

/// How long a cut member is watched once it doubts itself: longer than it takes to judge and fence a node.
const DOUBTFUL: Duration = Duration::from_secs(5);
/// Acknowledged orders by which a cluster shows that it works.
const ORDERS: usize = 10;

/// What the leader sends arrives at no follower; what they send arrives.
pub(crate) async fn leader_is_not_heard(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    for other in rig.others(leader) {
        rig.net.cut(Host::Member(leader), Host::Member(other))?;
    }
    elect_and_fail_over(rig, leader).await
}

/// What the followers send does not arrive at the leader; what it sends arrives.
pub(crate) async fn leader_does_not_hear(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    for other in rig.others(leader) {
        rig.net.cut(Host::Member(other), Host::Member(leader))?;
    }
    elect_and_fail_over(rig, leader).await
}

/// The others must elect, and the cluster must still be able to move an instance; then everything is healed.
async fn elect_and_fail_over(rig: &mut ScenarioRig<'_>, leader: MemberId) -> Result<String, HarnessError> {
    let cut = Instant::now();
    let next = rig.other_leader(leader).await?;
    let elected = cut.elapsed();
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::Hang).await?;
    let pause = rig.await_failover().await?;
    rig.net.heal()?;
    rig.await_orders(ORDERS).await?;
    let leads = rig.leader().await?;
    Ok(format!(
        "{next} led {elected:.1?} after the cut of {leader}, a failover took {pause:.1?}; healed, {leads} leads"
    ))
}

/// The leader hears no node and reaches none: it must doubt itself, and nobody may be fenced.
pub(crate) async fn leader_without_nodes(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let member = rig.leader().await?;
    isolate(rig, member).await
}

/// The same for a follower.
pub(crate) async fn follower_without_nodes(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let member = rig.follower().await?;
    isolate(rig, member).await
}

async fn isolate(rig: &mut ScenarioRig<'_>, member: MemberId) -> Result<String, HarnessError> {
    rig.net.cut(Host::Rack, Host::Member(member))?;
    rig.net.cut(Host::Member(member), Host::Rack)?;
    let cut = Instant::now();
    // A member is asked for its own doubt by way of another, to which it reports.
    let asked = rig.others(member).into_iter().next().unwrap_or(member);
    let said = rig
        .look_for(&format!("{member} to doubt itself"), async || match rig.members_seen_by(asked).await {
            Ok(seen) => {
                let line = seen.members.into_iter().find(|line| line.id == member);
                match line.and_then(|line| line.abstention) {
                    Some(abstention) => WaitStatus::There(abstention),
                    None => WaitStatus::NotYet("no doubt".to_owned()),
                }
            }
            Err(error) => WaitStatus::NotYet(error.to_string()),
        })
        .await?;
    let after = cut.elapsed();
    rig.look_on(DOUBTFUL, async || rig.is_calm().await).await?;
    rig.net.heal()?;
    rig.await_orders(ORDERS).await?;
    Ok(format!("after {after:.1?}: {said:?}; nothing was fenced in {DOUBTFUL:?}"))
}
