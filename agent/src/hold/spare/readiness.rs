//! Finds what a spare lacks for the instances that it may take over, and loads their unit files in advance. Runs in its own thread.
//!
//! What is in use on the node is no part of this: the inspection of every round finds that.

use crate::config::HoldConfig;
use crate::hold::context::NodeContext;
use crate::hold::exchange::TaggedOrder;
use crate::hold::network::Network;
use crate::hold::probes::GatewayCheck;
use crate::hold::storage::{self, VolumeSharing};
use crate::hold::system::systemd::SystemdError;
use crate::hold::system::unit_files::{self, Files};
use crate::hold::system::{mounts, owners};
use crate::hold::{admission, run_dir, settings};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::{InstanceId, PREPARED_MAX, Service, ServiceMount, VolumeSource};

/// One sentence for each thing that is missing, with the remedy.
pub(super) type Lacks = BTreeMap<InstanceId, Vec<String>>;

#[derive(Default)]
pub(super) struct Readiness {
    pub(super) lacks: Lacks,
    /// What the services may not need.
    pub(super) warnings: Lacks,
    /// A volume or an address lacks something. That may be an outage, which ends by itself.
    pub(super) may_recover: bool,
}

pub(super) struct ReadinessCheck {
    pub(super) node: Arc<NodeContext>,
    pub(super) order: Arc<TaggedOrder>,
    pub(super) allowed: Option<Arc<HoldConfig>>,
    /// The instances of which a part is in use here.
    pub(super) with_strays: BTreeSet<InstanceId>,
}

impl ReadinessCheck {
    /// `None` if a new order has cut the check short.
    pub(super) fn run(&self) -> Option<Readiness> {
        let (node, order) = (&self.node, &self.order.content);
        let neighbours = node.held_and_assigned(Some(order));
        let is_elsewhere = |service: &&Service| neighbours.iter().all(|it| it.instance != service.instance);
        let services = Vec::from_iter(order.prepare().iter().filter(is_elsewhere).take(PREPARED_MAX));

        let guards = settings::install_guards(node, self.allowed.as_deref());
        let mut common = Vec::from_iter(guards.and_then(|()| run_dir::expect_writable(&node.run_dir)).err());
        let network = Network::read().inspect_err(|error| common.push(error.to_string())).ok();

        // If two instances need different contents for one file, the later instance loads its version at take-over.
        let (mut all_lacks, mut files) = (Lacks::new(), Files::new());
        let (mut gateways, mut may_recover) = (GatewayCheck::new(&node.probes), false);
        for service in &services {
            if !node.exchange.is_in_force(&self.order) {
                return None;
            }

            let mut lacks = self
                .prepare_units(service, &neighbours, &mut files)
                .unwrap_or_else(|error| vec![error.to_string()]);

            // A logical volume is tested together with the link of the volume that it names.
            let volumes = service.mounts.iter().filter(|it| it.mount.lv.is_none());
            let mut outside = Vec::from_iter(volumes.flat_map(|it| self.volume_lacks(service, it)));
            if let Some(network) = &network {
                let peers = node.peers(&service.mounts);
                outside.extend(service.addresses.iter().flat_map(|it| network.lacks(it, &peers)));
                outside.extend(service.addresses.iter().filter_map(|it| gateways.lack(network, it)));
            }
            may_recover |= !outside.is_empty();

            lacks.extend(outside);
            lacks.extend(owners::differences(&service.owners.users, &service.owners.groups));
            all_lacks.insert(service.instance.clone(), lacks);
        }

        let _writing = node.lock_unit_files();
        // Under a newer order, these files could replace those of a take-over.
        if !node.exchange.is_in_force(&self.order) {
            return None;
        }
        let untouched = node.held_and_assigned(Some(order));
        common.extend(unit_files::set_runtime(&node.run_dir, &files, &untouched).err());

        for lacks in all_lacks.values_mut() {
            let mut seen = BTreeSet::new();
            lacks.extend(common.iter().cloned());
            lacks.retain(|it| seen.insert(it.clone()));
        }

        let warnings = |it: &Service| {
            (it.instance.clone(), owners::differences(&it.owners.file_users, &it.owners.file_groups))
        };
        Some(Readiness {
            lacks: all_lacks,
            warnings: services.into_iter().map(warnings).collect(),
            may_recover,
        })
    }

    /// Returns the problems with the service's units and mount points. If there are none, adds its unit files to `files`.
    fn prepare_units(
        &self,
        service: &Service,
        neighbours: &[Service],
        files: &mut Files,
    ) -> Result<Vec<String>, SystemdError> {
        let (allowed, run_dir) = (self.allowed.as_deref(), &self.node.run_dir);
        let mut lacks = admission::not_allowed(allowed, service, service.has_tenant);
        lacks.extend(admission::unusable(service)?);
        lacks.extend(admission::overlap(service, neighbours)?);
        lacks.extend(admission::unit_lacks(service, allowed, run_dir)?);
        lacks.extend(service.file_systems().filter_map(|it| mounts::mounted_at_boot(&it.mount.path)));

        // Tying a running unit to an absent mount would stop the unit.
        if lacks.is_empty() && !self.with_strays.contains(&service.instance) {
            for (file, text) in unit_files::of_service(run_dir, service)? {
                files.entry(file).or_insert(text);
            }
        }
        Ok(lacks)
    }

    fn volume_lacks(&self, service: &Service, wanted: &ServiceMount) -> Vec<String> {
        let on_volume = service.mounts.iter().filter(|it| it.volume() == wanted.volume());
        let logical = Vec::from_iter(on_volume.map(|it| &it.mount).filter(|it| it.lv.is_some()));

        let sharing = match (&wanted.source, wanted.reservation_key) {
            (VolumeSource::Shared(_), None) | (VolumeSource::Drbd(_), _) => VolumeSharing::Open,
            (VolumeSource::Shared(_), Some(_)) => VolumeSharing::Reserved,
            (VolumeSource::Provider, _) => VolumeSharing::Exclusive,
        };
        // Some providers return a volume's address only to the node that has the volume. A spare then has nothing to test.
        let may_be_refused = sharing == VolumeSharing::Exclusive && admission::is_installed("iscsiadm");

        match self.node.locations.recent(wanted, may_be_refused) {
            Ok(target) => storage::lacks(&target, &wanted.mount, sharing, &logical),
            Err(_) if may_be_refused => vec![],
            Err(reason) => vec![format!(
                "{reason}; if it is an iSCSI volume: iscsiadm is not installed; install open-iscsi"
            )],
        }
    }
}
