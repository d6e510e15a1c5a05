//! What the state knows of each node's holder process, and the order that the leader gives it.
//!
//! The order is a function of the committed state, so at most one node is ordered to hold an instance. An earlier order may still be in
//! force on another node until that node is fenced or reports that it has released the instance. `leftovers.rs` covers orders that no
//! failover ends.

pub(crate) mod binding;
pub(crate) mod claims;
pub(crate) mod differences;
pub(crate) mod leftovers;
mod missing_parts;
mod order;
pub(crate) mod reachability;
pub(crate) mod report;
mod rest;
mod spare_tasks;
pub(crate) mod stops;
pub(crate) mod strays;
mod trust;
mod used_elsewhere;

use crate::model::{Plan, Verdict};
use crate::state::NodeState;
use crate::state::{ClusterState, HolderBinding, InstanceRecord, NodeRecord, pairs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::*;

/// The last report of a node's holder process (`holders.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderRecord {
    pub status: HolderStatus,
    /// When the first service of the report entered its present state.
    pub since: Wall,
    /// The holder process has stopped reporting, although its node kept answering.
    pub is_silent: bool,
    /// The report was made while the node was in maintenance, where the holder process restarts nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_maintenance: bool,
    /// The boot that made the report, and gets the node's orders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<HolderBinding>,
    /// The report was made before the cluster's records became unverified.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// The report had an inspection, which was dropped when the node lost its power. So the holder is newer than release 0.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_inspection: bool,
    /// The node has rebooted while it held a service, and one of its services has not run since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interrupted: bool,
    /// When [`Holding::escalation`] is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalates_at: Option<Wall>,
    /// `since` and `escalates_at` for each of the report's other services.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub more_times: BTreeMap<InstanceId, HoldingTimes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HoldingTimes {
    pub since: Wall,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalates_at: Option<Wall>,
}

impl HolderRecord {
    /// For an instance that the report does not have, `since` is the time of some report without it.
    pub fn times_of(&self, instance: &InstanceId) -> HoldingTimes {
        let first = HoldingTimes { since: self.since, escalates_at: self.escalates_at };
        self.more_times.get(instance).copied().unwrap_or(first)
    }

    /// True if the holder process is known to have the feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.status.version.unwrap_or_else(|| self.inferred_version()).has(feature)
    }

    /// The oldest release that can have made a report without a version.
    fn inferred_version(&self) -> HolderVersion {
        let inspects = self.status.inspected.is_some() || self.had_inspection;
        if inspects { HolderVersion::RELEASE_0_4 } else { HolderVersion::RELEASE_0_3 }
    }
}

impl NodeRecord {
    /// What the node's holder process last reported as set up on the node.
    pub fn holdings(&self) -> impl Iterator<Item = &Holding> + Clone {
        self.holder.iter().flat_map(|it| it.status.holdings())
    }

    pub fn holds_anything(&self) -> bool {
        self.holdings().next().is_some()
    }

    /// What the holder process has reported under this name, in any epoch.
    pub fn holding_named(&self, instance: &InstanceId) -> Option<&Holding> {
        self.holder.as_ref()?.status.holding_of(instance)
    }

    /// What takes the instance's place on the node: itself in any epoch, or whatever a node with one place has.
    pub fn holding_for(&self, record: &InstanceRecord) -> Option<&Holding> {
        if self.is_shared() { self.holding_named(&record.instance.name) } else { self.holdings().next() }
    }

    /// What the holder process has reported of this instance in its current epoch.
    pub fn holding_of(&self, record: &InstanceRecord) -> Option<&Holding> {
        self.holding_named(&record.instance.name).filter(|it| it.epoch == record.epoch)
    }

    /// When the instance's service entered its present state here.
    pub fn holding_since(&self, record: &InstanceRecord) -> Option<Wall> {
        Some(self.holder.as_ref()?.times_of(&record.instance.name).since)
    }

    /// When the escalation that the holder has announced for the instance is due.
    pub fn escalates_at(&self, record: &InstanceRecord) -> Option<Wall> {
        self.holding_for(record)?;
        self.holder.as_ref()?.times_of(&record.instance.name).escalates_at
    }

    /// In maintenance the holder process restarts nothing, so a failure that it reported then says little.
    pub(crate) fn is_supervised(&self) -> bool {
        self.maintenance.is_none()
            && self.holder.as_ref().is_some_and(|it| !it.is_silent && !it.in_maintenance)
    }

    pub fn has_silent_holder(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.is_silent)
    }

    /// True if the node still answers, although something is wrong with it. A fenced node is no longer judged.
    pub(crate) fn is_degraded(&self) -> bool {
        self.verdict == Verdict::Degraded && self.proof().is_none()
    }

    /// True if the node answers, with or without heartbeats, and its holder process does not count as silent.
    pub(crate) fn has_heard_holder(&self) -> bool {
        let answers = self.verdict == Verdict::Healthy || self.is_degraded();
        answers && self.holder.as_ref().is_some_and(|holder| !holder.is_silent)
    }

    pub(crate) fn has_failed_service(&self, record: &InstanceRecord) -> bool {
        self.holding_for(record).is_some_and(has_failed)
    }

    pub(crate) fn has_any_failed_service(&self) -> bool {
        self.holdings().any(has_failed)
    }

    pub(crate) fn has_failure_to_approve(&self, record: &InstanceRecord) -> bool {
        let was_left_behind = self.is_shared() && matches!(self.state, NodeState::Quarantined { .. });
        matches!(self.verdict, Verdict::Failed(_)) || self.has_failed_service(record) || was_left_behind
    }

    /// True if the holder process is of release 0.4 or older, and does not know all keys of today's checks.
    pub(crate) fn ignores_newer_checks(&self) -> bool {
        self.holder.as_ref().is_some_and(|it| !it.has(Feature::ClientTests))
    }

    /// True unless the holder process is known to be newer than release 0.3, which reports no inspections.
    pub(crate) fn may_have_old_holder(&self) -> bool {
        self.holder.as_ref().is_some_and(|it| !it.has(Feature::Inspections))
    }
}

/// True if the service has used up its restarts, or has lacked a link or a volume for longer than the policy allows.
pub(crate) fn has_failed(holding: &Holding) -> bool {
    matches!(holding.state, ServiceState::Failed { .. }) || holding.has_confirmed_fault()
}

impl ClusterState {
    /// False if the inventory or a DRBD copy rules the spare out for good. It then neither asks the service nor compares it.
    pub(crate) fn is_meant_for(&self, spare: &NodeRecord, record: &InstanceRecord) -> bool {
        let is_of_pair = self.nodes.get(&record.node).is_some_and(|host| pairs::may_stand_in(host, spare));
        let has_labels = spare.missing_label(&record.instance.needs).is_none();

        is_of_pair && has_labels && record.replica_misfit(&spare.node.name).is_none()
    }

    /// Whether the old node's holder process stops the service, instead of the node being shut down. The method is fixed once the stop's
    /// intent is committed (R1), even if a holder reports for the first time afterwards.
    pub fn is_stopped_by_holder(&self, plan: &Plan) -> bool {
        let is_to_begin = plan.decision.shutdown.is_some() && plan.intents.is_empty();
        let can_release = |record| plan.decision.is_giveback() || self.can_release(record);
        plan.service_stop().is_some() || (is_to_begin && self.carried(plan).is_some_and(can_release))
    }

    fn service_on(&self, record: &InstanceRecord, node: &Node) -> Service {
        let mut service = self.described_service(&record.instance, node);
        for mount in &mut service.mounts {
            let provider = self.providers.get(&mount.provider);
            let reserved = provider.and_then(|it| it.kind.reserved_volume(&mount.mount.volume));
            // The volume under a logical volume is reserved through its link.
            mount.reservation_key =
                reserved.filter(|_| mount.mount.lv.is_none()).map(|_| record.reservations.key);
        }

        // Release 0.3 could not read the order. It never gets such a service to hold, but must still release its volumes.
        if self.nodes.get(&node.name).is_some_and(NodeRecord::may_have_old_holder) {
            for mount in &mut service.mounts {
                mount.mount.lv = None;
                if let VolumeSource::Drbd(_) = mount.source {
                    mount.source = VolumeSource::Provider;
                }
            }
        }

        let holding = self.nodes.get(&record.node).and_then(|host| host.holding_of(record));
        if let Some(holding) = holding.filter(|_| record.node != node.name) {
            service.owners = crate::state::holders::report::plain_owners(&holding.owners);
        }
        service
    }

    /// The service as far as it follows from the inventory: without reservation keys and owners.
    fn described_service(&self, instance: &Instance, node: &Node) -> Service {
        let mount = |mount: Mount| {
            let volume = instance.volumes.iter().find(|it| it.volume == mount.volume)?;
            let source = VolumeSource::of(&self.providers.get(&volume.provider)?.kind, &volume.volume);
            Some(ServiceMount { mount, provider: volume.provider.clone(), source, reservation_key: None })
        };
        let address = |address: &Address| {
            let link = address.link.as_ref().map(|link| node.links.get(link).unwrap_or(link).clone());
            Address { link, ..address.clone() }
        };

        // An older holder could not read the order, and at another address the check would restart a healthy service.
        let mut checks = instance.all_checks();
        if checks.name_address() && self.nodes.get(&node.name).is_some_and(NodeRecord::ignores_newer_checks) {
            checks.of_service.take_if(|it| it.address.is_some());
            checks.of_units.retain(|_, it| it.address.is_none());
        }

        Service {
            instance: instance.name.clone(),
            mounts: instance.links_and_mounts().filter_map(mount).collect(),
            addresses: instance.addresses.iter().map(address).collect(),
            units: instance.units.clone(),
            addresses_after: instance.addresses_after.clone(),
            checks,
            owners: Owners::default(),
            has_tenant: false,
            client_test: None,
        }
    }

    /// True if a node's holder process has a placement (epoch) that this state has never made, and no operator has verified the state
    /// since the placement was signed, or since this leadership began.
    pub(crate) fn is_behind(&self, status: &HolderStatus) -> bool {
        let Some(verified) = self.verified_at() else { return false };
        let leader = self.leadership.map_or(0, |leadership| leadership.epoch.0);
        if verified.0 > leader {
            return false;
        }

        let is_unknown = |instance: &InstanceId, epoch: Epoch| {
            epoch > self.instances.get(instance).map_or(self.epochs_gone, |record| record.epoch)
        };
        // What a rollback makes this state forget was signed under its verification, or under a later one.
        let mut signed = status.signed_assignments().peekable();
        if signed.peek().is_some() {
            return signed.any(|it| it.verified >= verified && is_unknown(&it.instance, it.epoch));
        }

        // Until all members are upgraded, the leader that made the placement may have been one that does not sign.
        if self.level.has(LevelRule::SignedAssignments) {
            return false;
        }
        status.holdings().any(|it| is_unknown(&it.instance, it.epoch))
    }

    /// True if committing the report would change anything.
    pub(crate) fn is_holder_report_new(&self, node: &NodeId, report: &HolderReport) -> bool {
        self.nodes.get(node).is_some_and(|record| {
            let is_known = |known: &HolderRecord| {
                !known.is_silent
                    && !known.is_outdated
                    && !known.had_inspection
                    && known.status == report.status
            };
            let is_bound = record
                .binding()
                .is_some_and(|it| it.identity.boot == report.boot && it.identity.machine == report.machine);
            let changes_binding = self.level.has(LevelRule::BoundHolders) && !is_bound;

            !record.holder.as_deref().is_some_and(is_known)
                || changes_binding
                || self.is_episode_outdated(node)
                || self.grantable_claim(node).is_some()
                || record.leftovers_after(report.seen, &report.status) != record.leftovers
                || record.is_unmapped_by(report.seen, &report.status)
        })
    }
}
