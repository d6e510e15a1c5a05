//! Orders of operators and owners, and which of them are still waiting.
//!
//! An order can wait behind a fencing limit for minutes, and would then begin when nobody expects it. So it can be withdrawn, and expires.

pub(crate) mod admission;

use crate::model::{Actor, Cause, Pause, Phase, Plan, Rejected, Request};
use crate::state::{ClusterState, Evacuation, InstanceRecord, NodeState, not_found};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// How long an order to move or fence may wait. Lower: a series of drains expires behind the fence limit. Higher: a server loses power
/// long after anyone expects it.
pub const ORDER_WAIT_MAX: Millis = Millis(3_600_000);

/// An operator's order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Order {
    #[schema(value_type = String)]
    pub by: Actor,
    pub reason: String,
    pub at: Wall,
    /// When it expires; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Wall>,
    /// Set only on an order that stops or starts an instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// Set only on an order to move or fence: its log index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<LogIndex>,
}

impl Order {
    /// An order without an expiry.
    pub fn new(by: &Actor, reason: &str, at: Wall) -> Self {
        Order { by: by.clone(), reason: reason.to_owned(), at, until: None, pause: None, id: None }
    }

    /// An order that the cluster gives itself.
    pub(crate) fn own(reason: &str, at: Wall) -> Self {
        Order::new(&Actor::Cluster, reason, at)
    }

    pub(crate) fn is_own(&self) -> bool {
        self.by == Actor::Cluster
    }

    pub(crate) fn is_start(&self) -> bool {
        self.pause == Some(Pause::Starting)
    }

    pub fn has_expired(&self, now: Wall) -> bool {
        self.until.is_some_and(|until| now >= until)
    }
}

impl InstanceRecord {
    /// The request that identifies the instance's pending order to move.
    pub(crate) fn request(&self, waiting: &Evacuation) -> Request {
        match (&waiting.destination, waiting.shutdown) {
            (Some(_), _) => Request::Move(self.instance.name.clone()),
            (None, Some(_)) => Request::Drain(self.node.clone()),
            (None, None) if waiting.is_release() => Request::Release(self.node.clone()),
            (None, None) => Request::Evacuate(self.instance.name.clone()),
        }
    }
}

impl ClusterState {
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

    /// The orders that can still be cancelled, oldest first.
    pub fn pending(&self) -> Vec<(Request, &Order)> {
        let moves = self
            .instances
            .to_reconcile()
            // A release is listed with its node.
            .filter(|record| !record.is_to_resume())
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
                evacuation.filter(|it| it.shutdown.is_none() && !it.is_release()).map(|it| &it.order)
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
            Request::Release(node) if let Some(record) = self.instance_on(node) => {
                record.evacuate.as_ref().filter(|it| it.is_release()).map(|it| &it.order)
            }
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

    pub(crate) fn plan_of_request(&self, request: &Request) -> Option<&Plan> {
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
                    Request::Release(node) => decision.from == *node && decision.is_resumption(),
                }
        })
    }

    /// Checks that `by` may cancel the order. An instance's owner cannot cancel an operator's order.
    pub(crate) fn may_end(&self, by: &Actor, given: &Order) -> Result<(), Rejected> {
        let overrules_operator = by.is_owner() && !given.by.is_owner();
        if !overrules_operator || !self.level.has(LevelRule::OwnersRights) {
            return Ok(());
        }

        let what = format!("the order by {}", given.by);
        Err(Rejected::InUse { what, why: "only an operator can cancel it; ask one".to_owned() })
    }
}
