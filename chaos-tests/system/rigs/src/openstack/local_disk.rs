//! The trial `local-disk`: Cinder holds the copy of a local disk, and Ironic deploys the spare's standby image.
//!
//! The servers here have no kernel, so the trial says for them what a guard would, by the guard's own code, and logs in with libiscsi.
//! `make test-lab-disks` has the mirror itself.

use super::site::Site;
use super::testbed::unexpected;
use super::{Pool, TestbedNode};
use demo::harness::error::{HarnessError, system};
use demo::harness::process::answer;
use demo::harness::wait::WaitStatus;
use ha_agent::disk::client::LeaderClient;
use ha_api::types::InstanceDetail;
use policies::{
    BootAssignment, BootRole, Bytes, CopyStage, DiskOrders, DiskReport, DiskResponse, Documents, Instance,
    InstanceRecord, Mirror, causes,
};
use std::path::Path;

const POOL: Pool = Pool::Redfish;
const POLICY: &str = "disks";

pub(super) async fn run(site: &Site, dir: &Path) -> Result<String, HarnessError> {
    let (name, cluster) = (POOL.instance(), &site.members.cluster);
    let usual = Instance::clone(&record(site).await?.instance);
    // The limits of `quick` suit this computer.
    let (quick, file) = (cluster.hactl(["policy", "get", "quick"]).await?, dir.join("policy.toml"));
    std::fs::write(&file, quick).map_err(system(format!("write {}", file.display())))?;
    cluster.hactl(["policy", "set", POLICY, "-f", &file.to_string_lossy(), "--reason", "a trial"]).await?;
    let policy = Some(POLICY.parse().map_err(HarnessError::Name)?);
    describe(site, dir, Instance { boot: None, policy, ..usual.clone() }).await?;
    cluster
        .hactl(["policy", "set", POLICY, "disks.loss_max=0s", "backups.kept=2", "--reason", "a trial"])
        .await?;

    let first = home(site).await?;
    report(site, first, Mirror::Detached, |orders| orders.volume.is_some()).await?;
    let address = reach(site, first).await?;
    report(site, first, Mirror::Ready, |orders| orders.stage == CopyStage::Copying).await?;
    report(site, first, Mirror::InSync, |orders| orders.stage == CopyStage::Whole).await?;
    cluster.hactl(["instance", "backup", name, "--reason", "a trial", "--wait"]).await?;

    let before = record(site).await?;
    site.machines.hang(&first.name)?;
    let second = takes_over(site, &before, &address).await?;

    let before = record(site).await?;
    let backup =
        before.backups.last().ok_or_else(|| unexpected("there is no backup".to_owned()))?.id.to_string();
    cluster.hactl(["instance", "restore", name, &backup, "--reason", "a trial", "--yes", name]).await?;
    let third = takes_over(site, &before, &address).await?;

    cluster.hactl(["policy", "set", POLICY, "disks.loss_max=", "--reason", "a trial"]).await?;
    report(site, third, Mirror::Unguarded, |orders| orders.volume.is_none()).await?;
    describe(site, dir, usual).await?;
    Ok(format!("{name} from {} to {}, and from {backup} on {}", first.name, second.name, third.name))
}

async fn record(site: &Site) -> Result<InstanceRecord, HarnessError> {
    let path = format!("/v1/instances/{}", POOL.instance());
    Ok(site.members.cluster.get::<InstanceDetail>("ask for the instance", &path).await?.record)
}

async fn home(site: &Site) -> Result<&TestbedNode, HarnessError> {
    site.described(&record(site).await?.node)
}

async fn describe(site: &Site, dir: &Path, instance: Instance) -> Result<(), HarnessError> {
    let instance = Instance { node: record(site).await?.node, ..instance };
    let documents = Documents { instances: vec![instance], ..Documents::default() };
    let text = toml::to_string(&documents).map_err(|error| unexpected(error.to_string()))?;
    site.members.apply(&dir.join("local-disk.toml"), &text).await
}

async fn as_guard<T: Send + 'static>(
    site: &Site,
    node: &TestbedNode,
    ask: impl FnOnce(&mut LeaderClient) -> std::io::Result<T> + Send + 'static,
) -> Result<T, HarnessError> {
    let services =
        site.boot_services.iter().map(|at| format!("http://{at}").parse().ok()).collect::<Option<_>>();
    let (services, key) = services
        .zip(node.agent_key.parse().ok())
        .ok_or_else(|| unexpected("a bad address or key".to_owned()))?;
    let mut leader = LeaderClient::new(services, node.name.clone(), key);
    let asked = tokio::task::spawn_blocking(move || ask(&mut leader)).await;
    asked.map_err(|error| unexpected(causes(&error)))?.map_err(system(format!("ask as {}", node.name)))
}

/// Reports this until the orders are as expected.
async fn report(
    site: &Site,
    node: &TestbedNode,
    mirror: Mirror,
    is_so: impl Fn(&DiskOrders) -> bool,
) -> Result<(), HarnessError> {
    let send_report = move |leader: &mut LeaderClient| match leader.request_orders(None)? {
        DiskResponse::Runs(DiskOrders { epoch, version, .. }) => leader.request_orders(Some(&DiskReport {
            epoch,
            version,
            size: Bytes(400 << 20),
            mirror,
            trouble: None,
            checks: None,
        })),
        other @ (DiskResponse::Waits(_) | DiskResponse::Halts(_) | DiskResponse::Offers(_)) => Ok(other),
    };
    let look = async || {
        Ok(match as_guard(site, node, send_report).await {
            Ok(DiskResponse::Runs(orders)) if is_so(&orders) => WaitStatus::There(()),
            other => WaitStatus::NotYet(format!("{other:?}")),
        })
    };
    site.members.look(&format!("the answer to {mirror:?}"), look).await
}

async fn log_in(node: &TestbedNode, address: &str) -> Result<String, HarnessError> {
    answer(Path::new("iscsi-inq"), ["-i", &node.initiator(), address], &[]).await
}

/// Logs in where the leader says, and gives that address.
async fn reach(site: &Site, node: &TestbedNode) -> Result<String, HarnessError> {
    let address = as_guard(site, node, LeaderClient::login).await?.address;
    log_in(node, &address).await.map(|_| address)
}

/// Waits for the next node, which must be told to start the copy, and be alone in reaching it.
async fn takes_over<'a>(
    site: &'a Site,
    before: &InstanceRecord,
    address: &str,
) -> Result<&'a TestbedNode, HarnessError> {
    site.moved(POOL, before.epoch).await?;
    let (old, new) = (site.described(&before.node)?, home(site).await?);
    let mut wrong = site.away_from(POOL, new).await?;
    reach(site, new).await?;
    if log_in(old, address).await.is_ok() || as_guard(site, old, LeaderClient::login).await.is_ok() {
        wrong.push(format!("{} can still reach the copy", old.name));
    }
    let leader = site.members.leader().await?;
    let service = (1..).zip(&site.boot_services).find(|(number, _)| *number == leader.0);
    let (_, service) = service.ok_or_else(|| unexpected(format!("{leader} has no boot service")))?;
    let role = site.bed.fetch(&format!("http://{service}/boot/node/{}", new.name)).await?;
    if !matches!(serde_json::from_slice(&role), Ok(BootRole::Boots(BootAssignment { disk: true, .. }))) {
        wrong.push(format!("{} is told {}", new.name, String::from_utf8_lossy(&role)));
    }
    if wrong.is_empty() { Ok(new) } else { Err(unexpected(wrong.join("; "))) }
}
