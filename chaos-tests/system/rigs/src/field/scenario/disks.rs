//! Scenarios in which members' disks are full, fail or lose writes.

use crate::field::facts::ExitKind;
use crate::field::inject::disk_model::{DiskFaults, PowerLoss};
use crate::field::inject::faultfs::FaultyDisk;
use crate::field::rig::{LATE_OFF, ScenarioRig, members};
use demo::harness::error::HarnessError;
use demo::harness::wait::WaitStatus;
use demo::rack::Fault;
use policies::MemberId;
use rand::RngExt;
use std::time::Duration;

/// Acknowledged orders by which a cluster shows that it works.
const ORDERS: usize = 10;
/// What a member says of one that comes back with an empty store.
const REFUSED: &str = "has a different store";
/// How long nobody may lead: several elections.
const WITHOUT_QUORUM: Duration = Duration::from_secs(5);

/// The store of a follower finds no space: the member must stop and say so; with space again it comes back.
pub(crate) async fn full(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let member = rig.follower().await?;
    ends_and_comes_back(rig, member, DiskFaults { space_left: Some(0), ..DiskFaults::default() }).await
}

/// Every fsync of the leader's store fails: it must stop at the first one and say so; repaired, it comes back.
pub(crate) async fn fsync_fails(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let member = rig.leader().await?;
    ends_and_comes_back(rig, member, DiskFaults { fsync_fails: true, ..DiskFaults::default() }).await
}

async fn ends_and_comes_back(
    rig: &mut ScenarioRig<'_>,
    member: MemberId,
    ills: DiskFaults,
) -> Result<String, HarnessError> {
    let disk = rig.disk(member)?;
    disk.set(ills);
    let said = rig.await_end(member, ExitKind::GaveUp).await?;
    let (failed, refused) = disk.counts();
    if failed + refused == 0 {
        return Err(HarnessError::Unexpected(format!("{member} ended, but not because of its disk")));
    }
    rig.await_orders(ORDERS).await?;
    // As after a reboot: what was never safe is gone with the page cache.
    let lost = disk.lose_power(PowerLoss::LosesUnsynced);
    disk.set(DiskFaults::default());
    rig.run(member).await?;
    rig.await_orders(ORDERS).await?;
    Ok(format!(
        "{member} met {failed} failed fsyncs and {refused} writes without space and said {said:?}; {lost} unsynced \
         writes were lost, and it came back"
    ))
}

/// The power of all members fails at once and takes everything that was not synced.
pub(crate) async fn power_loss(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    all_lose_power(rig, |_| PowerLoss::LosesUnsynced).await
}

/// The same, and writes under way are torn.
pub(crate) async fn torn(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    all_lose_power(rig, |seed| PowerLoss::Tears { seed }).await
}

/// In the middle of a failover, so that there is much to remember.
async fn all_lose_power(
    rig: &mut ScenarioRig<'_>,
    loss: impl Fn(u64) -> PowerLoss,
) -> Result<String, HarnessError> {
    rig.await_orders(ORDERS).await?;
    rig.hang_until_fence_begins(LATE_OFF).await?;
    for member in members() {
        rig.kill(member).await?;
    }
    let acked = rig.notes.count();
    let mut lost = Vec::new();
    for member in members() {
        let seed = rig.chance.random();
        lost.push(rig.disk(member)?.lose_power(loss(seed)).to_string());
    }
    for member in members() {
        rig.run(member).await?;
    }
    let pause = rig.await_failover().await?;
    rig.await_orders(ORDERS).await?;
    Ok(format!(
        "{acked} orders were acknowledged; {} unsynced writes were struck; the failover went on ({pause:.1?} without \
         writes)",
        lost.join("+")
    ))
}

/// A follower gets a new, empty disk and starts under its old id. Its vote is lost, so nobody may count on it: with it
/// and one other member there is no leader, and the two that remember go on.
pub(crate) async fn replaced(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let (leader, member) = (rig.leader().await?, rig.follower().await?);
    rig.kill(member).await?;
    rig.disk(member)?.replace();
    rig.run(member).await?;
    let log = rig.stage.cluster.newest_log(leader);
    let what = format!("{leader} to refuse {member}");
    rig.look_for(&what, async || match std::fs::read_to_string(&log) {
        Ok(text) if text.contains(&format!("{member} {REFUSED}")) => WaitStatus::There(()),
        Ok(text) => WaitStatus::NotYet(format!("{} lines in its log", text.lines().count())),
        Err(error) => WaitStatus::NotYet(error.to_string()),
    })
    .await?;
    rig.await_orders(ORDERS).await?;
    rig.kill(leader).await?;
    rig.look_on(WITHOUT_QUORUM, async || match rig.status().await {
        Ok(status) => {
            Err(format!("{} leads with the vote of a member that lost its own", status.answered_by))
        }
        Err(_) => Ok(()),
    })
    .await?;
    rig.run(leader).await?;
    rig.await_orders(ORDERS).await?;
    rig.kill(member).await?;
    Ok(format!(
        "{leader} refused {member}; without {leader} nobody led for {WITHOUT_QUORUM:?}; with it, orders again"
    ))
}

/// The leader loses power and its writes are torn, while the others go on; it comes back and learns what it lacks.
pub(crate) async fn torn_leader(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    rig.await_orders(ORDERS).await?;
    rig.kill(leader).await?;
    let disk: FaultyDisk = rig.disk(leader)?;
    let lost = disk.lose_power(PowerLoss::Tears { seed: rig.chance.random() });
    let next = rig.other_leader(leader).await?;
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::Hang).await?;
    rig.run(leader).await?;
    let pause = rig.await_failover().await?;
    rig.await_orders(ORDERS).await?;
    Ok(format!(
        "{lost} writes of {leader} were torn; {next} led a failover ({pause:.1?}); {leader} came back"
    ))
}
