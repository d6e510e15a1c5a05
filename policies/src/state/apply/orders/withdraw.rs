//! Cancellation and expiry of operators' and owners' orders that have not begun. Part of `apply`: total, deterministic, no clock.
//!
//! An order can wait behind a fencing limit for minutes, and would then begin when nobody expects it.

use crate::model::{Cause, Decision, Phase, Plan, Rejected, Request};
use crate::state::apply::{Events, instance_key, node_key, not_found};
use crate::state::{ClusterState, Evacuation, InstanceRecord, NodeState, Order};
use serde_json::json;
use vocabulary::*;

/// How long an order to move or fence may wait. Lower: a series of drains expires behind the fence limit. Higher: a server loses power
/// long after anyone expects it.
pub const ORDER_WAIT_MAX: Millis = Millis(3_600_000);

impl InstanceRecord {
    /// The request that identifies the instance's pending order to move.
    pub(crate) fn request(&self, waiting: &Evacuation) -> Request {
        match (&waiting.destination, waiting.shutdown) {
            (Some(_), _) => Request::Move(self.instance.name.clone()),
            (None, Some(_)) => Request::Drain(self.node.clone()),
            (None, None) => Request::Evacuate(self.instance.name.clone()),
        }
    }
}

impl ClusterState {
    /// Builds the stored form of a pending order. If the new order repeats `same`, the existing order stays and its expiry is extended.
    pub(crate) fn pending_order(&self, events: &Events, order: Order, same: Option<&Order>) -> Order {
        if self.level < Level::SERVICES {
            return order;
        }
        let until = Some(Wall(events.at.0.saturating_add(ORDER_WAIT_MAX.0)));
        // An operator's order replaces an owner's order, because an operator has more rights.
        let retained = same.filter(|same| order.is_owners() || !same.is_owners());
        Order {
            until,
            id: same.map_or(Some(events.index), |same| same.id),
            ..retained.cloned().unwrap_or(order)
        }
    }

    /// Stores an order to move the instance, and returns its node.
    pub(crate) fn queue_move(
        &mut self,
        events: &Events,
        name: &InstanceId,
        evacuation: Evacuation,
    ) -> Result<NodeId, Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let (node, same) = (record.node.clone(), record.evacuate.as_ref().map(|it| &it.order));
        let order = self.pending_order(events, evacuation.order.clone(), same);
        if let Some(record) = self.instances.get_mut(name) {
            record.evacuate = Some(Evacuation { order, ..evacuation });
        }
        self.node_mut(&node)?.withheld = None;
        Ok(node)
    }

    /// The pending orders that have expired.
    pub(crate) fn expired(&self, now: Wall) -> Vec<Request> {
        let is_over = |order: &Order| order.has_expired(now);
        let moves = self.instances.to_reconcile().filter_map(|record| {
            record.evacuate.as_ref().filter(|it| is_over(&it.order)).map(|it| record.request(it))
        });
        let fences =
            self.nodes.to_reconcile().filter(|record| record.fence_order.as_ref().is_some_and(is_over));
        let fences = fences.map(|record| Request::Fence(record.node.name.clone()));
        moves.chain(fences).filter(|request| self.withdrawable(request).is_ok()).collect()
    }

    pub(crate) fn expire(&mut self, events: &mut Events, request: &Request) -> Result<(), Rejected> {
        if !self.withdrawable(request)?.has_expired(events.at) {
            return Err(Rejected::NothingLapsed);
        }
        self.withdraw(
            events,
            request,
            &Order::own(&format!("it could not begin within {ORDER_WAIT_MAX}"), events.at),
        )
    }

    /// The orders that can still be cancelled, oldest first.
    pub fn pending(&self) -> Vec<(Request, &Order)> {
        let moves = self
            .instances
            .to_reconcile()
            .filter_map(|record| Some(record.request(record.evacuate.as_ref()?)));
        let others = self.nodes.to_reconcile().flat_map(|record| {
            [Request::Fence(record.node.name.clone()), Request::Release(record.node.name.clone())]
        });
        let open = moves.chain(others).filter_map(|it| self.withdrawable(&it).ok().map(|order| (it, order)));
        let mut open = Vec::from_iter(open);
        open.sort_by_key(|(_, order)| order.at);
        open
    }

    /// The pending order that `request` identifies, or why there is none.
    pub fn withdrawable(&self, request: &Request) -> Result<&Order, Rejected> {
        let order = match request {
            Request::Evacuate(instance) => {
                let evacuation = self.instances.get(instance).and_then(|it| it.evacuate.as_ref());
                evacuation.filter(|it| it.shutdown.is_none()).map(|it| &it.order)
            }
            Request::Move(instance) => {
                let evacuation = self.instances.get(instance).and_then(|it| it.evacuate.as_ref());
                evacuation.filter(|it| it.destination.is_some()).map(|it| &it.order)
            }
            Request::Drain(node) => {
                let evacuation = self.instances.on(node).and_then(|it| it.evacuate.as_ref());
                evacuation.filter(|it| it.is_drain()).map(|it| &it.order)
            }
            Request::Fence(node) => self.nodes.get(node).and_then(|it| it.fence_order.as_ref()),
            Request::Release(node) => self.nodes.get(node).and_then(|record| {
                let NodeState::Cleaning { plan: Some(_), proof: Some(_), order } = &record.state else {
                    return None;
                };
                record.cleans().next().is_none().then_some(order)
            }),
        };
        let order = order.ok_or_else(|| not_found("pending order to", request))?;
        match self.plan_of_request(request).filter(|plan| plan.phase != Phase::Reserved) {
            Some(plan) => {
                let fence = plan.intents.first().map_or(LogIndex(plan.id.0), |intent| intent.token);
                Err(Rejected::PointOfNoReturn { plan: plan.id, fence })
            }
            None => Ok(order),
        }
    }

    fn plan_of_request(&self, request: &Request) -> Option<&Plan> {
        self.running().find(|Plan { decision, phase, .. }| {
            // A failover that has begun fulfils the operator's order, whatever the failover's cause.
            let counts = decision.cause == Cause::Ordered || *phase != Phase::Reserved;
            counts
                && match request {
                    Request::Evacuate(instance) | Request::Move(instance) => {
                        decision.instance.as_ref() == Some(instance)
                    }
                    Request::Drain(node) => decision.from == *node && decision.instance.is_some(),
                    Request::Fence(node) => {
                        decision.from == *node && (decision.instance.is_none() || *phase != Phase::Reserved)
                    }
                    Request::Release(_) => false,
                }
        })
    }

    /// Checks that `by` may cancel the order. An instance's owner cannot cancel an operator's order.
    pub(crate) fn may_end(&self, by: &str, given: &Order) -> Result<(), Rejected> {
        if self.level < Level::SERVICES || given.is_owners() || !Order::new(by, "", given.at).is_owners() {
            return Ok(());
        }
        let what = format!("the order by {}", given.by);
        Err(Rejected::InUse { what, why: "only an operator can cancel it; ask one".to_owned() })
    }

    /// Cancels only this order, and the failover that was reserved for it.
    pub(crate) fn withdraw(
        &mut self,
        events: &mut Events,
        request: &Request,
        order: &Order,
    ) -> Result<(), Rejected> {
        let (Order { by, reason, .. }, given) = (order, self.withdrawable(request)?);
        self.may_end(by, given)?;
        let given_by = given.by.clone();
        let node = match request {
            Request::Evacuate(name) | Request::Move(name) => {
                self.instances.get(name).ok_or_else(|| not_found("instance", name))?.node.clone()
            }
            Request::Drain(node) | Request::Fence(node) | Request::Release(node) => node.clone(),
        };
        let instance = self.instances.on(&node).map(|record| record.instance.name.clone());
        let about = Vec::from_iter(instance.iter().map(instance_key).chain([node_key(&node)]));
        events.push(
            &about,
            "order_cancelled",
            json!({ "by": by, "request": request, "reason": reason }),
            format!("{by} cancelled the order by {given_by} to {request}: {reason}"),
        );
        let fence_order = self.node(&node)?.fence_order.clone();
        if let Some(id) = self.plan_of_request(request).map(|plan| plan.id) {
            self.cancel_plan(events, id, format!("failover {id} cancelled before any action was taken"))?;
        }
        let record = self.node_mut(&node)?;
        (record.fence_order, record.withheld) = (fence_order, None);
        match request {
            Request::Fence(_) => record.fence_order = None,
            Request::Release(_) => {
                if let NodeState::Cleaning { plan: Some(plan), proof: Some(proof), .. } = &record.state {
                    record.state =
                        NodeState::Quarantined { plan: *plan, proof: proof.clone(), unclean: None };
                }
            }
            Request::Evacuate(_) | Request::Move(_) | Request::Drain(_) => {
                if matches!(request, Request::Drain(_)) {
                    let text = format!("{node} stays cordoned until `hactl node uncordon {node}`");
                    events.push(&about, "still_cordoned", json!({ "node": node }), text);
                }
                if let Some(record) = instance.and_then(|name| self.instances.get_mut(&name)) {
                    record.evacuate = None;
                }
            }
        }
        Ok(())
    }

    /// Rejects a failover decision whose order is no longer pending. A leader may have decided to execute the order just as it was
    /// cancelled.
    pub(crate) fn check_still_ordered(&self, decision: &Decision) -> Result<(), Rejected> {
        if decision.cause != Cause::Ordered || self.level.is_first() {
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
