//! Stores the orders of operators and owners that have to wait, and ends those that are cancelled or expire.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::not_found;
use crate::event::EventKind;
use crate::model::{Cause, Decision, Rejected, Request};
use crate::model::{Phase, Plan};
use crate::state::orders::ORDER_WAIT_MAX;
use crate::state::{ClusterState, Evacuation, NodeState, Order};
use vocabulary::*;

impl ClusterState {
    /// Builds the stored form of a pending order. If the new order repeats `same`, the existing order stays and its expiry is extended.
    pub(in crate::apply) fn pending_order(
        &self,
        events: &Events,
        order: Order,
        same: Option<&Order>,
    ) -> Order {
        if !self.level.has(LevelRule::OrdersExpire) {
            return order;
        }
        let until = Some(Wall(events.at.0.saturating_add(ORDER_WAIT_MAX.0)));
        // An operator's order replaces an owner's order, because an operator has more rights.
        let retained = same.filter(|same| order.by.is_owner() || !same.by.is_owner());
        Order {
            until,
            id: same.map_or(Some(events.index), |same| same.id),
            ..retained.cloned().unwrap_or(order)
        }
    }

    /// Stores an order to move the instance, and returns its node.
    pub(in crate::apply) fn queue_move(
        &mut self,
        events: &Events,
        name: &InstanceId,
        evacuation: Evacuation,
    ) -> Result<NodeId, Rejected> {
        self.drop_return_order(name);
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let (node, same) = (record.node.clone(), record.evacuate.as_ref().map(|it| &it.order));
        let order = self.pending_order(events, evacuation.order.clone(), same);
        if let Some(record) = self.known_instance_mut(name) {
            record.evacuate = Some(Evacuation { order, ..evacuation });
        }
        self.set_withheld(&node, Some(name), None);
        Ok(node)
    }

    pub(in crate::apply) fn expire(
        &mut self,
        events: &mut Events,
        request: &Request,
    ) -> Result<(), Rejected> {
        if !self.withdrawable(request)?.has_expired(events.at) {
            return Err(Rejected::NothingLapsed);
        }
        self.withdraw(
            events,
            request,
            &Order::own(&format!("it could not begin within {ORDER_WAIT_MAX}"), events.at),
        )
    }

    /// Cancels only this order, and the failover that was reserved for it.
    pub(in crate::apply) fn withdraw(
        &mut self,
        events: &mut Events,
        request: &Request,
        order: &Order,
    ) -> Result<(), Rejected> {
        let (Order { by, reason, .. }, given) = (order, self.withdrawable(request)?);
        self.may_end(by, given)?;
        let given_by = given.by.clone();
        let (node, instances) = self.subjects_of(request)?;

        let about = Vec::from_iter(instances.iter().map(about_instance).chain([about_node(&node)]));
        let text = format!("{by} cancelled the order by {given_by} to {request}: {reason}");
        let kind = EventKind::OrderCancelled {
            by: Some(by.clone()),
            request: request.clone(),
            reason: Some(reason.clone()),
        };
        events.push(&about, kind, text);

        let fence_order = self.node(&node)?.fence_order.clone();
        let is_for_order = |plan: &&Plan| {
            let is_of_instance = plan.decision.instance.as_ref().is_none_or(|name| instances.contains(name));
            plan.phase == Phase::Reserved && is_of_instance
        };
        for id in Vec::from_iter(self.plans_of_request(request).filter(is_for_order).map(|plan| plan.id)) {
            self.cancel_plan(events, id, format!("failover {id} cancelled before any action was taken"))?;
        }

        let record = self.node_mut(&node)?;
        record.fence_order = fence_order;
        match request {
            Request::Fence(_) => record.fence_order = None,
            Request::Release(_) => {
                if let NodeState::Cleaning { plan: Some(plan), proof: Some(proof), .. } = &record.state {
                    record.state =
                        NodeState::Quarantined { plan: *plan, proof: proof.clone(), unclean: None };
                }
            }
            Request::Drain(_) => {
                let text = format!("{node} stays cordoned until `hactl node uncordon {node}`");
                events.push(&about, EventKind::StillCordoned { node: node.clone() }, text);
            }
            Request::Evacuate(_) | Request::Move(_) => {}
        }

        if instances.is_empty() {
            self.set_withheld(&node, None, None);
        }
        for name in &instances {
            self.set_withheld(&node, Some(name), None);
            if !matches!(request, Request::Fence(_)) {
                self.forget_pending_move(events, name);
            }
        }
        Ok(())
    }

    /// The node of a pending order, and the instances that still wait for it.
    fn subjects_of(&self, request: &Request) -> Result<(NodeId, Vec<InstanceId>), Rejected> {
        let node = match request {
            Request::Evacuate(name) | Request::Move(name) => {
                self.instances.get(name).ok_or_else(|| not_found("instance", name))?.node.clone()
            }
            Request::Drain(node) | Request::Fence(node) | Request::Release(node) => node.clone(),
        };
        let instances = match request {
            Request::Fence(_) => self.resident_names(&node),
            Request::Evacuate(_) | Request::Move(_) | Request::Drain(_) | Request::Release(_) => {
                let waiting =
                    self.ordered_by(request).into_iter().filter(|it| self.has_not_begun_to_move(it));
                waiting.map(|it| it.instance.name.clone()).collect()
            }
        };
        Ok((node, instances))
    }

    /// A loss that was approved for the move goes with it. It would otherwise cover all that the node writes until some later move.
    /// On a node that has failed, the approval is for that failure and stays.
    pub(super) fn forget_pending_move(&mut self, events: &mut Events, name: &InstanceId) {
        let Some(record) = self.known_instance_mut(name) else { return };
        record.evacuate = None;

        let has_failed = self
            .known_instance(name)
            .is_some_and(|record| self.host_of(record).is_some_and(|it| it.has_failure_to_approve(record)));
        if self.level.has(LevelRule::CopyEvidence) && !has_failed {
            self.end_bare_approval(events, name, "its move is cancelled");
        }
    }

    /// Rejects a failover decision whose order is no longer pending. A leader may have decided to execute the order just as it was
    /// cancelled.
    pub(in crate::apply) fn check_still_ordered(&self, decision: &Decision) -> Result<(), Rejected> {
        if decision.cause != Cause::Ordered || !self.level.has(LevelRule::WithdrawnOrders) {
            return Ok(());
        }
        let from = self.node(&decision.from)?;
        let is_valid = match decision.instance.as_ref().and_then(|name| self.instances.get(name)) {
            Some(record) => match &record.evacuate {
                Some(waiting) => waiting.order.id == decision.order,
                None => decision.order.is_none() && matches!(from.state, NodeState::Quarantined { .. }),
            },
            None => from.fence_order.is_some(),
        };
        if is_valid { Ok(()) } else { Err(not_found("order to fence", &decision.from)) }
    }
}
