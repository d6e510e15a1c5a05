//! The order that the leader gives a node's holder process: something for each resident, and the tasks of a spare.

use crate::model::{Cause, Phase, Plan};
use crate::policy::Policy;
use crate::state::holders::report::OLD_HOLDER;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use std::collections::BTreeMap;
use vocabulary::*;

const BEING_FENCED: &str = "the node is being fenced";

impl ClusterState {
    /// The order and the watch list for the holder process that has sent `report`.
    pub fn answer_holder(&self, node: &NodeId, report: &HolderReport) -> (HolderOrder, Option<WatchList>) {
        match self.check_holder_bound(node, report) {
            Ok(()) => (self.holder_order(node, &report.status), self.holder_watch(node)),
            Err(why) => (HolderOrder::wait(why), None),
        }
    }

    /// The order for the node's bound holder process. `status` is what the holder has just reported, which may not be committed yet.
    pub fn holder_order(&self, node: &NodeId, status: &HolderStatus) -> HolderOrder {
        self.build_order(node, status, |record| self.spare_list(record))
    }

    /// The order without the list of services that a spare checks in advance, which is expensive to build.
    pub fn holder_order_without_list(&self, node: &NodeId, status: &HolderStatus) -> HolderOrder {
        self.build_order(node, status, |_| vec![])
    }

    /// True if the node's order may have a list of services to check in advance.
    pub fn gets_spare_list(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(NodeRecord::stands_by)
    }

    fn build_order(
        &self,
        node: &NodeId,
        status: &HolderStatus,
        spare_list: impl FnOnce(&NodeRecord) -> Vec<Service>,
    ) -> HolderOrder {
        let Some(record) = self.nodes.get(node) else {
            return HolderOrder::wait("the node is not in the inventory");
        };
        if let Some(why) = self.why_node_waits(record, status) {
            return self.order_to_wait(record, why);
        }

        let mut order = NodeOrder { instances: self.intended_orders(record), ..NodeOrder::default() };
        for placed in self.residents(node) {
            if let Some(it) = order.instances.get_mut(&placed.instance.name) {
                self.hold_back(it, placed, record, status);
            }
        }
        if record.stands_by() {
            order.prepare = spare_list(record);
            (order.reservations, order.tests) =
                (self.reservation_tasks(record), self.dependency_tests(record));
        }

        // The log may not know yet that the holder was replaced by an older one.
        let reads_all_orders = status.version.is_some_and(|it| it.has(Feature::SeveralInstances));

        // Under the older orders a holder takes one instance at a time, so an arrival would wait for the release of another.
        let releases_another = status.holdings().any(|it| !order.instances.contains_key(&it.instance));
        if releases_another && reads_all_orders && record.is_shared() {
            return HolderOrder::Each(Box::new(order));
        }

        match HolderOrder::from(order) {
            HolderOrder::Each(_) if !reads_all_orders => {
                self.order_to_wait(record, "this ha-agent is too old for several instances")
            }
            order @ (HolderOrder::Hold(_)
            | HolderOrder::Release { .. }
            | HolderOrder::Wait { .. }
            | HolderOrder::Each(_)) => order,
        }
    }

    /// Why the holder must keep all that it has, and start nothing.
    fn why_node_waits(&self, record: &NodeRecord, status: &HolderStatus) -> Option<&'static str> {
        if !self.level.has(LevelRule::Holders) {
            return Some("not all members are upgraded");
        }
        if self.unverified().is_some() || self.is_behind(status) {
            return Some("the cluster's records may be out of date; run `hactl verify`");
        }
        // Waiting until the first report is committed guarantees that a node without a holder record has never received an order.
        if record.holder.is_none() {
            return Some("its first report is being recorded");
        }

        let is_being_fenced = matches!(record.state, NodeState::Fencing { .. });
        (is_being_fenced && self.handovers(record).next().is_none()).then_some(BEING_FENCED)
    }

    fn spare_list(&self, spare: &NodeRecord) -> Vec<Service> {
        let instances = Vec::from_iter(self.instances_stood_by_for(spare));
        let mut tests = self.client_tests(spare, &instances);

        // An instance that has just been assigned stays in the list. The holder would otherwise remove the unit files that it has prepared.
        let has_arrived = |it: &&InstanceRecord| {
            self.plan_of_instance(&it.instance.name).is_some() && spare.holding_of(it).is_none()
        };
        let arrived = self.residents(&spare.node.name).filter(has_arrived);

        let to_prepare = |it: &InstanceRecord| Service {
            has_tenant: it.instance.tenant.is_some(),
            client_test: tests.remove(&it.instance.name),
            ..self.service_on(it, &spare.node)
        };
        instances.into_iter().chain(arrived).take(PREPARED_MAX).map(to_prepare).collect()
    }

    /// Turns an order to hold into one to wait, if the node cannot take the instance yet or another node is in the way.
    fn hold_back(
        &self,
        order: &mut InstanceOrder,
        placed: &InstanceRecord,
        record: &NodeRecord,
        status: &HolderStatus,
    ) {
        let InstanceOrder::Hold(assignment) = order else { return };

        let needs_lease = record.lease.as_ref().is_some_and(|it| it.terms.is_some());
        let why = if needs_lease && !status.version.is_some_and(|it| it.has(Feature::Leases)) {
            Some("this ha-agent is too old for a lease".to_owned())
        } else if record.open_watchdog_drill().is_some() {
            Some("a drill of its watchdog is about to reset the node".to_owned())
        } else {
            self.blocker_during_release(placed, record)
                .or_else(|| self.start_blocker(placed, record))
                .or_else(|| self.make_up_for_gate(placed, record, assignment))
        };

        if let Some(why) = why {
            *order = self.instance_waits(placed, record, &why);
        }
    }

    /// The order that follows from the records, if they are right and no other node is in the way.
    pub(crate) fn intended_order(&self, record: &NodeRecord) -> HolderOrder {
        HolderOrder::from(NodeOrder { instances: self.intended_orders(record), ..NodeOrder::default() })
    }

    /// What is not listed is released.
    pub(crate) fn intended_orders(&self, record: &NodeRecord) -> BTreeMap<InstanceId, InstanceOrder> {
        let for_resident = |placed: &InstanceRecord| {
            Some((placed.instance.name.clone(), self.order_for_resident(placed, record)?))
        };

        let mut orders = BTreeMap::from_iter(self.residents(&record.node.name).filter_map(for_resident));
        for handover in self.handovers(record) {
            orders.insert(handover.service.instance.clone(), InstanceOrder::HandOver(Box::new(handover)));
        }
        orders
    }

    /// One for each instance that a plan has told the node to stop. A node that was fenced instead may still be stopping it.
    fn handovers<'a>(&'a self, record: &'a NodeRecord) -> impl Iterator<Item = Handover> {
        self.plans_of_node(&record.node.name).filter_map(move |plan| {
            let stop = plan.service_stop().filter(|stop| *stop.action.node() == record.node.name)?;
            if record.is_in_service() && !plan.phase.is_before_proof() {
                return None;
            }

            let carried = self.carried(plan)?;
            let (service, force) = (self.service_on(carried, &record.node), self.stop_force(plan));
            Some(Handover { token: stop.token, epoch: carried.epoch, service, force })
        })
    }

    /// The order for a resident that is not handed over. `None` if the node must release it.
    fn order_for_resident(&self, placed: &InstanceRecord, record: &NodeRecord) -> Option<InstanceOrder> {
        let wait = |why: &str| Some(self.instance_waits(placed, record, why));

        // Do not order the holder process to release the service: if the fence cannot be completed, nothing would restart the service.
        if matches!(record.state, NodeState::Fencing { .. }) {
            return wait(BEING_FENCED);
        }
        if !record.is_in_service() || !placed.instance.is_held() || self.is_stopped(placed) {
            return None;
        }

        // The service may start only once the intent to start it is committed (R1). That step comes after the volumes and ports have moved.
        let awaits_start = |plan: &Plan| plan.phase >= Phase::Moving && plan.service_start().is_none();
        let is_given_up = |plan: &Plan| {
            plan.decision.cause == Cause::DidNotStart && record.is_shared() && self.is_half_placed(placed)
        };
        if self
            .plan_of_instance(&placed.instance.name)
            .is_some_and(|plan| awaits_start(plan) || is_given_up(plan))
        {
            return wait("the failover has not reached its last step");
        }
        let needs_newer_holder = placed.instance.needs_newer_holder() || !placed.replications.is_empty();
        if needs_newer_holder && record.may_have_old_holder() {
            return wait(OLD_HOLDER);
        }

        Some(InstanceOrder::Hold(Box::new(self.assignment(placed, record))))
    }

    fn assignment(&self, placed: &InstanceRecord, record: &NodeRecord) -> ServiceAssignment {
        let policy = self.policies.get(&placed.policy).map(|it| &it.policy);
        let is_in_maintenance = record.maintenance.is_some();
        let supervision = if is_in_maintenance { None } else { policy.map(|it| it.services.supervision()) };

        let service = self.service_on(placed, &record.node);
        ServiceAssignment {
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
        }
    }
}
