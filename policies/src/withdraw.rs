//! Orders that have not begun, and how they are taken back. Part of `apply`: total, deterministic, no clock.
//!
//! An order can wait for minutes behind a limit, and nobody expects it any more when it begins.

use crate::apply::{Story, instance_key, node_key, not_there};
use crate::command::{Rejected, Request};
use crate::plan::{Cause, Decision, Phase, Plan};
use crate::state::{ClusterState, NodeState, Order};
use serde_json::json;
use vocabulary::words::*;

impl ClusterState {
    /// The orders that can still be taken back, oldest first.
    pub fn pending(&self) -> Vec<(Request, &Order)> {
        let moves = self.instances.restless().flat_map(|record| {
            let name = || record.instance.name.clone();
            [Request::Evacuate(name()), Request::Move(name()), Request::Drain(record.node.clone())]
        });
        let others = self.nodes.restless().flat_map(|record| {
            [Request::Fence(record.node.name.clone()), Request::Release(record.node.name.clone())]
        });
        let open = moves.chain(others).filter_map(|it| self.withdrawable(&it).ok().map(|order| (it, order)));
        let mut open = Vec::from_iter(open);
        open.sort_by_key(|(_, order)| order.at);
        open
    }

    fn withdrawable(&self, request: &Request) -> Result<&Order, Rejected> {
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
        let order = order.ok_or_else(|| not_there("pending order to", request))?;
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
            // Once it has begun, it fulfils the order whatever its cause was.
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

    /// Ends this order alone, with the failover that was reserved for it.
    pub(crate) fn withdraw(
        &mut self,
        story: &mut Story,
        request: &Request,
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let given_by = self.withdrawable(request)?.by.clone();
        let node = match request {
            Request::Evacuate(name) | Request::Move(name) => {
                self.instances.get(name).ok_or_else(|| not_there("instance", name))?.node.clone()
            }
            Request::Drain(node) | Request::Fence(node) | Request::Release(node) => node.clone(),
        };
        let instance = self.instances.on(&node).map(|record| record.instance.name.clone());
        let about = Vec::from_iter(instance.iter().map(instance_key).chain([node_key(&node)]));
        story.tell(
            &about,
            "order_cancelled",
            json!({ "by": by, "request": request, "reason": reason }),
            format!("{by} cancelled the order by {given_by} to {request}: {reason}"),
        );
        let fence_order = self.node(&node)?.fence_order.clone();
        if let Some(id) = self.plan_of_request(request).map(|plan| plan.id) {
            self.call_off(story, id, format!("failover {id} cancelled before any action was taken"))?;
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
                    story.tell(&about, "still_cordoned", json!({ "node": node }), text);
                }
                if let Some(record) = instance.and_then(|name| self.instances.get_mut(&name)) {
                    record.evacuate = None;
                }
            }
        }
        Ok(())
    }

    /// A leader may have decided on an order just as it was taken back.
    pub(crate) fn check_still_ordered(&self, decision: &Decision) -> Result<(), Rejected> {
        if decision.cause != Cause::Ordered || self.level.is_first() {
            return Ok(());
        }
        let from = self.node(&decision.from)?;
        let stands = match decision.instance.as_ref().and_then(|name| self.instances.get(name)) {
            Some(record) => record.evacuate.is_some() || matches!(from.state, NodeState::Quarantined { .. }),
            None => from.fence_order.is_some(),
        };
        if stands { Ok(()) } else { Err(not_there("order to fence", &decision.from)) }
    }
}
