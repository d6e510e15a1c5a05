//! `ha-agent forget`: drops the holder's record of a deleted instance, so that its service keeps running for another cluster manager.
//!
//! It runs in place of the holder, which would stop that service. It stops and unmounts nothing, and changes nothing until a leader has
//! shown that no instance has the service's volumes and addresses. The record goes last: after an interruption, either this runs again,
//! or the holder stops the service.
//!
//! The instances that the leader still gives this node keep their records. All others are forgotten together, or none is.

use crate::config::{Config, HoldConfig};
use crate::hold::client::Client;
use crate::hold::exchange::{HolderExchange, TaggedOrder};
use crate::hold::network::{self, ProbeError};
use crate::hold::now;
use crate::hold::run_dir::{self, RunDir};
use crate::hold::storage::{self, StorageTarget};
use crate::hold::system::unit_files::{self, Files};
use crate::hold::system::volume_links;
use crate::lease::shared_file::state_file;
use crate::ocf;
use holder::{HoldRecord, Holder, Inspection, Instructions, NodeRecord, Round, units_and_check};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vocabulary::{Duty, Epoch, InstanceId, LogIndex, PREPARED_MAX, Service, UnitName};

/// How long to wait for a leader's answer. It covers an election.
const ORDER_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    #[error("{0}. The holder must be stopped for this; see docs/from-pacemaker.md")]
    Locked(String),
    #[error("{0} has not started here, or is being stopped; start ha-agent-hold to let it finish")]
    NotRunning(InstanceId),
    #[error("[hold] still allows {0}, so nobody else could start it; remove it from `units` on every node")]
    StillAllowed(UnitName),
    #[error(
        "{0} would go on monitoring its service, and stop it after a restart by another manager; delete the instance with its holder running"
    )]
    RunsOcfAgent(UnitName),
    #[error(
        "this node has a lease, whose end would reset it; start ha-agent-hold, and run `ha-agent watchdog disable` first"
    )]
    HasLease,
    #[error("no leader has answered in {} s; check `hactl status`, and run this again", ORDER_MAX.as_secs())]
    NoLeader,
    #[error("the leader has no order for this node: {0}")]
    NoOrder(String),
    #[error("the cluster could still start {0} on another node; first run `hactl instance delete {0}`")]
    StillDescribed(InstanceId),
    #[error("instance {0} has a volume or an address of this service; first remove it there")]
    PartReused(InstanceId),
    #[error(
        "cannot tell whether the instance is deleted; this needs upgraded members, and fewer than {PREPARED_MAX} services"
    )]
    NoCompleteList,
    #[error("{0}; then run this again")]
    Address(ProbeError),
    #[error("{0}")]
    Files(String),
}

/// Returns the text for the operator.
///
/// # Errors
/// The cluster may still start the service elsewhere, or the node's files or addresses cannot be changed.
pub fn forget(config: &Config) -> Result<String, ForgetError> {
    let allowed = config.hold.clone().unwrap_or_default();
    let mut run_dir = RunDir::lock(allowed.run_dir()).map_err(ForgetError::Locked)?;
    let record = run_dir.load(config.boot).map_err(ForgetError::Files)?;
    let Some(oldest) = record.instances.first() else {
        // A spare has loaded unit files in advance.
        remove_unit_files(run_dir.path(), &allowed, &[]).map_err(ForgetError::Files)?;
        return Ok(spare_summary(&allowed));
    };

    // What rules out every instance is said without a leader.
    if record.instances.iter().all(|it| expect_able_to_stay(it, &allowed).is_err()) {
        expect_able_to_stay(oldest, &allowed)?;
    }
    let feeder = state_file(run_dir.path(), config.boot).read().map_err(ForgetError::Files)?;
    if feeder.is_some_and(|it| it.lease.is_some()) {
        return Err(ForgetError::HasLease);
    }

    let order = ask_leader(config, &record)?;
    let is_assigned =
        |it: &HoldRecord<_>| matches!(order.content.duty(&it.service().instance), Duty::Hold(_));
    let (kept, forgotten): (Vec<_>, Vec<_>) = record.instances.iter().cloned().partition(is_assigned);
    if forgotten.is_empty() {
        return Err(ForgetError::StillDescribed(oldest.service().instance.clone()));
    }
    for record in &forgotten {
        expect_deleted(record.service(), &order)?;
        expect_able_to_stay(record, &allowed)?;
    }

    let mut addresses = forgotten.iter().flat_map(HoldRecord::placed_addresses);
    addresses.try_for_each(network::restore_prefix).map_err(ForgetError::Address)?;
    remove_files(&mut run_dir, &allowed, &forgotten, &NodeRecord { instances: kept })
        .map_err(ForgetError::Files)?;
    Ok(forgotten.iter().map(|it| summary(it.service())).collect())
}

/// Fails unless the service can go on running without a holder.
fn expect_able_to_stay(record: &HoldRecord<StorageTarget>, allowed: &HoldConfig) -> Result<(), ForgetError> {
    let service = record.service();
    expect_running(record)?;

    if let Some(unit) = service.units.iter().find(|it| ocf::resource_of(it.as_str()).is_some()) {
        return Err(ForgetError::RunsOcfAgent(unit.clone()));
    }
    match units_and_check(service).find(|it| allowed.units.contains(it)) {
        Some(unit) => Err(ForgetError::StillAllowed(unit.clone())),
        None => Ok(()),
    }
}

fn expect_running(record: &HoldRecord<StorageTarget>) -> Result<(), ForgetError> {
    let service = record.service();
    let is_being_given_up =
        service.mounts.is_empty() && service.addresses.is_empty() && service.units.is_empty();

    if is_being_given_up || record.running_epoch().is_none() {
        return Err(ForgetError::NotRunning(service.instance.clone()));
    }
    Ok(())
}

/// The report lists what the record has and is marked stale, so the leader takes nothing for released.
fn ask_leader(config: &Config, record: &NodeRecord<StorageTarget>) -> Result<Arc<TaggedOrder>, ForgetError> {
    let (inspection, lacks) = (Inspection::default(), BTreeMap::new());
    let round =
        Round { now: now(), instructions: Instructions::default(), inspection: &inspection, lacks: &lacks };
    let mut status = Holder::new(config.boot, record.clone(), round.now).decide(&round).status;
    status.stale = Some("it is stopped for `ha-agent forget`; start ha-agent-hold afterwards".to_owned());

    let exchange = Arc::new(HolderExchange::new(config.boot, crate::node::hardware::machine_id()));
    exchange.publish_under(None, status, &NodeRecord::default());
    let _client = Client::start(config, exchange.clone());

    exchange.wait(ORDER_MAX);
    exchange.order().ok_or(ForgetError::NoLeader)
}

/// An order to release proves too little: a node whose instance has moved away gets one too. The watch list names every service.
fn expect_deleted(service: &Service, order: &TaggedOrder) -> Result<(), ForgetError> {
    match order.content.duty(&service.instance) {
        Duty::Release(None) => {}
        Duty::Release(Some(_)) | Duty::Hold(_) => {
            return Err(ForgetError::StillDescribed(service.instance.clone()));
        }
        Duty::Wait { why, .. } => return Err(ForgetError::NoOrder(why.to_owned())),
    }

    let listed = order.watch.as_ref().map(|it| &it.services);
    let listed = listed.filter(|it| it.len() < PREPARED_MAX).ok_or(ForgetError::NoCompleteList)?;
    if listed.iter().any(|it| it.instance == service.instance) {
        return Err(ForgetError::StillDescribed(service.instance.clone()));
    }
    match listed.iter().find(|it| have_common_part(it, service)) {
        Some(other) => Err(ForgetError::PartReused(other.instance.clone())),
        None => Ok(()),
    }
}

fn have_common_part(a: &Service, b: &Service) -> bool {
    let [a, b] = [a, b].map(|it| it.assignment_to_sign(Epoch(0), LogIndex::default()));
    !a.volumes.is_disjoint(&b.volumes) || !a.addresses.is_disjoint(&b.addresses)
}

fn remove_files(
    run_dir: &mut RunDir,
    allowed: &HoldConfig,
    forgotten: &[HoldRecord<StorageTarget>],
    kept: &NodeRecord<StorageTarget>,
) -> Result<(), String> {
    let path = run_dir.path();
    let footprints = Vec::from_iter(kept.instances.iter().map(HoldRecord::footprint));
    remove_unit_files(path, allowed, &footprints)?;
    run_dir::clear_permits(path, &footprints)?;
    storage::give_up_sessions(path, forgotten.iter().flat_map(HoldRecord::targets))?;

    // A later instance would take a link for a volume that is ready, and would show its disk to LVM.
    let paths = forgotten.iter().flat_map(|it| &it.service().mounts).map(|it| &it.mount.path);
    paths.filter(|it| it.is_link()).try_for_each(volume_links::remove)?;

    run_dir.save(kept)
}

/// Keeps only the files of the `kept` services, and the guards of the units that `[hold]` still allows.
fn remove_unit_files(run_dir: &Path, allowed: &HoldConfig, kept: &[Service]) -> Result<(), String> {
    // One reload drops the mount units together with the drop-ins that bind the service to them. The mounts themselves stay.
    unit_files::set_runtime(run_dir, &Files::new(), kept)?;
    unit_files::set_guards(run_dir, &allowed.units)
}

fn spare_summary(allowed: &HoldConfig) -> String {
    let mut lines = vec!["This node holds no instance.".to_owned()];
    let warning =
        |unit: &UnitName| format!("warning: [hold] still allows {unit}, so nobody else can start it here");

    lines.extend(allowed.units.iter().map(warning));
    lines.join("\n") + "\n"
}

fn summary(service: &Service) -> String {
    let name = &service.instance;
    let mut lines = vec![format!(
        "Forgot {name}. Its units, mounts and addresses stay as they are, and the cluster no longer supervises them."
    )];

    if service.mounts.iter().any(|it| it.reservation_key.is_some()) {
        lines.push(
            "warning: its volumes are still reserved, so no other node can write to them; \
             see \"Clear a reservation\" in docs/devices/shared-volumes.md"
                .to_owned(),
        );
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use vocabulary::{HolderOrder, WatchList};

    fn service(name: &str, volume: &str, address: &str) -> Service {
        let mount = json!({
            "mount": { "volume": volume, "path": "/srv/data" },
            "provider": "nas",
            "source": "provider",
        });
        let service = json!({
            "instance": name,
            "mounts": [mount],
            "addresses": [{ "address": address }],
            "units": [],
            "owners": {},
        });
        serde_json::from_value(service).unwrap()
    }

    fn held() -> Service {
        service("db", "lun1", "192.0.2.50/24")
    }

    fn release() -> HolderOrder {
        HolderOrder::Release { handover: None, prepare: vec![], reservations: vec![], tests: vec![] }
    }

    fn judge(content: HolderOrder, listed: Option<Vec<Service>>) -> Result<(), ForgetError> {
        let watch = listed.map(|services| WatchList { revision: LogIndex(7), services });
        expect_deleted(
            &held(),
            &TaggedOrder {
                tag: String::new(),
                content,
                watch,
                replicas: vec![],
                comparisons: vec![],
                watchdog: None,
            },
        )
    }

    #[test]
    fn a_deleted_instance_may_be_forgotten() {
        assert_eq!(judge(release(), Some(vec![])), Ok(()));
        assert_eq!(judge(release(), Some(vec![service("web", "lun2", "192.0.2.51/24")])), Ok(()));
    }

    #[test]
    fn an_instance_that_has_moved_away_may_not() {
        assert_eq!(judge(release(), Some(vec![held()])), Err(ForgetError::StillDescribed(held().instance)));
    }

    #[test]
    fn nor_may_one_whose_volume_or_address_has_a_new_owner() {
        for other in [service("web", "lun1", "192.0.2.51/24"), service("web", "lun2", "192.0.2.50/25")] {
            let expected = Err(ForgetError::PartReused(other.instance.clone()));
            assert_eq!(judge(release(), Some(vec![other])), expected);
        }
    }

    #[test]
    fn a_list_that_may_lack_the_instance_proves_nothing() {
        let full = vec![service("web", "lun2", "192.0.2.51/24"); PREPARED_MAX];
        assert_eq!(judge(release(), Some(full)), Err(ForgetError::NoCompleteList));
        assert_eq!(judge(release(), None), Err(ForgetError::NoCompleteList));

        let unverified = HolderOrder::wait("unverified");
        assert_eq!(judge(unverified, Some(vec![])), Err(ForgetError::NoOrder("unverified".to_owned())));
    }
}
