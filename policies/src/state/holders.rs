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
pub(crate) mod reachability;
pub(crate) mod report;
mod rest;
mod spare_tasks;
pub(crate) mod stops;
pub(crate) mod strays;
mod trust;
mod used_elsewhere;

use crate::model::{Phase, Plan, Verdict};
use crate::policy::Policy;
use crate::state::holders::report::OLD_HOLDER;
use crate::state::{ClusterState, HolderBinding, InstanceRecord, NodeRecord, NodeState, pairs};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// The last report of a node's holder process (`holders.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderRecord {
    pub status: HolderStatus,
    /// When the service entered its present state.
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
    /// The node has rebooted while it held its service, which has not run since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interrupted: bool,
    /// When [`Holding::escalation`] is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalates_at: Option<Wall>,
}

impl HolderRecord {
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
    pub fn holding(&self) -> Option<&Holding> {
        self.holder.as_ref()?.status.holding.as_ref()
    }

    /// Like `holding`, but only if the holder process reported this instance in its current epoch.
    pub fn holding_of(&self, record: &InstanceRecord) -> Option<&Holding> {
        self.holding().filter(|it| it.instance == record.instance.name && it.epoch == record.epoch)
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

    /// True if the service has used up its restarts, or has lacked a link or a volume for longer than the policy allows.
    pub(crate) fn has_failed_service(&self) -> bool {
        self.holding()
            .is_some_and(|it| matches!(it.state, ServiceState::Failed { .. }) || it.has_confirmed_fault())
    }

    pub(crate) fn has_failure_to_approve(&self) -> bool {
        matches!(self.verdict, Verdict::Failed(_)) || self.has_failed_service()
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

impl ClusterState {
    /// False if the inventory or a DRBD copy rules the spare out for good. It then neither asks the service nor compares it.
    pub(crate) fn is_meant_for(&self, spare: &NodeRecord, record: &InstanceRecord) -> bool {
        let is_of_pair = self.nodes.get(&record.node).is_some_and(|home| pairs::may_stand_in(home, spare));
        let has_labels = spare.missing_label(&record.instance.needs).is_none();

        is_of_pair && has_labels && record.replica_misfit(&spare.node.name).is_none()
    }

    /// The order and the watch list for the holder process that has sent `report`.
    pub fn answer_holder(&self, node: &NodeId, report: &HolderReport) -> (HolderOrder, Option<WatchList>) {
        match self.check_holder_bound(node, report) {
            Ok(()) => (self.holder_order(node, &report.status), self.holder_watch(node)),
            Err(why) => (HolderOrder::wait(why), None),
        }
    }

    /// The order for the node's bound holder process. `status` is what the holder has just reported, which may not be committed yet.
    pub fn holder_order(&self, node: &NodeId, status: &HolderStatus) -> HolderOrder {
        let mut order = self.holder_order_without_list(node, status);
        if let (HolderOrder::Release { prepare, .. }, Some(record)) = (&mut order, self.nodes.get(node))
            && matches!(record.state, NodeState::Spare | NodeState::Reserved { .. })
        {
            let visible = Vec::from_iter(self.instances_visible_to(record));
            let mut tests = self.client_tests(record, &visible);

            prepare.extend(visible.iter().map(|it| Service {
                has_tenant: it.instance.tenant.is_some(),
                client_test: tests.remove(&it.instance.name),
                ..self.service_on(it, &record.node)
            }));
        }
        order
    }

    /// The order without the list of services that a spare checks in advance, which is expensive to build.
    pub fn holder_order_without_list(&self, node: &NodeId, status: &HolderStatus) -> HolderOrder {
        let Some(record) = self.nodes.get(node) else {
            return HolderOrder::wait("the node is not in the inventory");
        };
        let wait = |why: &str| self.order_to_wait(record, why);
        if !self.level.has(LevelRule::Holders) {
            return wait("not all members are upgraded");
        }
        if self.unverified().is_some() || self.is_behind(status) {
            return wait("the cluster's records may be out of date; run `hactl verify`");
        }
        // Waiting until the first report is committed guarantees that a node without a holder record has never received an order.
        if record.holder.is_none() {
            return wait("its first report is being recorded");
        }

        let (assignment, placed) = match (self.intended_order(record), self.instance_on(node)) {
            (HolderOrder::Hold(assignment), Some(placed)) => (assignment, placed),
            (order, _) => return order,
        };
        let needs_lease = record.lease.as_ref().is_some_and(|it| it.terms.is_some());
        if needs_lease && !status.version.is_some_and(|it| it.has(Feature::Leases)) {
            return wait("this ha-agent is too old for a lease");
        }
        if record.open_watchdog_drill().is_some() {
            return wait("a drill of its watchdog is about to reset the node");
        }
        if let Some(why) =
            self.blocker_during_release(placed, record).or_else(|| self.start_blocker(placed, record))
        {
            return wait(&why);
        }

        let has_gate = record.holder.as_ref().is_some_and(|it| it.has(Feature::UsedElsewhere));
        if has_gate || assignment.used_elsewhere.is_empty() {
            HolderOrder::Hold(assignment)
        } else {
            self.order_without_gate(placed, record, *assignment)
        }
    }

    /// The order that follows from the records, if they are right and no other node is in the way.
    pub(crate) fn intended_order(&self, record: &NodeRecord) -> HolderOrder {
        let wait = |why: &str| self.order_to_wait(record, why);
        let node = &record.node.name;
        let plan = self.plan_of_node(node);
        let stop = plan.and_then(Plan::service_stop).filter(|stop| stop.action.node() == node);
        let placed = match &record.state {
            NodeState::Active { instance } if stop.is_none() => self.instances.get(instance),
            // Do not order the holder process to release the service: if the fence cannot be completed, nothing would restart the service.
            NodeState::Fencing { .. } if stop.is_none() => return wait("the node is being fenced"),
            NodeState::Spare | NodeState::Reserved { .. } => {
                let (reservations, tests) = (self.reservation_tasks(record), self.dependency_tests(record));
                return HolderOrder::Release { handover: None, prepare: vec![], reservations, tests };
            }
            NodeState::Active { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. }
            | NodeState::Cleaning { .. } => None,
        };
        let Some(placed) = placed.filter(|it| it.instance.is_held() && !self.is_stopped(it)) else {
            let handover = stop.zip(plan).and_then(|(stop, plan)| {
                let carried = self.carried(plan)?;
                let (service, force) = (self.service_on(carried, &record.node), self.stop_force(plan));
                Some(Box::new(Handover { token: stop.token, epoch: carried.epoch, service, force }))
            });
            return HolderOrder::Release { handover, prepare: vec![], reservations: vec![], tests: vec![] };
        };
        // The service may start only once the intent to start it is committed (R1). That step comes after the volumes and ports have moved.
        if plan.is_some_and(|plan| plan.phase >= Phase::Moving && plan.service_start().is_none()) {
            return wait("the failover has not reached its last step");
        }
        let needs_newer_holder = placed.instance.needs_newer_holder() || !placed.replications.is_empty();
        if needs_newer_holder && record.may_have_old_holder() {
            return wait(OLD_HOLDER);
        }
        let policy = self.policies.get(&placed.policy).map(|it| &it.policy);
        let is_in_maintenance = record.maintenance.is_some();
        let supervision = if is_in_maintenance { None } else { policy.map(|it| it.services.supervision()) };

        let service = self.service_on(placed, &record.node);
        HolderOrder::Hold(Box::new(ServiceAssignment {
            epoch: placed.epoch,
            signed: Some(service.assignment_to_sign(placed.epoch, self.verified_at().unwrap_or_default())),
            service,
            supervision,
            used_elsewhere: self.used_elsewhere(placed),
            claims: self.claims_of(&placed.instance),
            fault_limits: policy.map(Policy::fault_limits).unwrap_or_default(),
            witnesses: placed.witnesses(),
            former_macs: self.former_macs(placed, record),
            restart: placed.restart.clone(),
            has_tenant: placed.instance.tenant.is_some(),
            lists_users: self.needs_other_users(placed, record),
        }))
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

        let holding = self.nodes.get(&record.node).and_then(|home| home.holding_of(record));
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
        if let Some(signed) = &status.signed {
            return signed.verified >= verified && is_unknown(&signed.instance, signed.epoch);
        }

        // Until all members are upgraded, the leader that made the placement may have been one that does not sign.
        if self.level.has(LevelRule::SignedAssignments) {
            return false;
        }
        status.holding.as_ref().is_some_and(|it| is_unknown(&it.instance, it.epoch))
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
