//! Orders of operators and owners, and which of them are still waiting.
//!
//! An order can wait behind a fencing limit for minutes, and would then begin when nobody expects it. So it can be withdrawn, and expires.

pub(crate) mod admission;

use crate::model::{Actor, Cause, Pause, Phase, Plan, Rejected, Request};
use crate::state::NodeRecord;
use crate::state::{ClusterState, Evacuation, InstanceRecord, NodeState, not_found};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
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
    /// Set only on an order to move or fence, and on the confirmation of a power-off: its log index.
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

/// The instances of a node share the request for its drain or its release.
fn once_each(requests: impl Iterator<Item = Request>) -> impl Iterator<Item = Request> {
    let mut nodes = BTreeSet::new();
    requests.filter(move |request| match request {
        Request::Drain(node) | Request::Release(node) => nodes.insert(node.clone()),
        Request::Evacuate(_) | Request::Move(_) | Request::Fence(_) => true,
    })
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
        once_each(moves.chain(fences)).filter(|request| self.withdrawable(request).is_ok()).collect()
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
        let open = once_each(moves)
            .chain(others)
            .filter_map(|it| self.withdrawable(&it).ok().map(|order| (it, order)));
        let mut open = Vec::from_iter(open);
        open.sort_by_key(|(_, order)| order.at);
        open
    }

    /// The pending order that `request` identifies, or why there is none.
    pub fn withdrawable(&self, request: &Request) -> Result<&Order, Rejected> {
        let order = match request {
            Request::Fence(node) => self.nodes.get(node).and_then(|it| it.fence_order.as_ref()),
            Request::Release(node) if self.any_resident(node).is_none() => {
                self.nodes.get(node).and_then(|record| {
                    let NodeState::Cleaning { plan: Some(_), proof: Some(_), order } = &record.state else {
                        return None;
                    };
                    record.cleans().next().is_none().then_some(order)
                })
            }
            Request::Evacuate(_) | Request::Move(_) | Request::Drain(_) | Request::Release(_) => {
                self.ordered_by(request).into_iter().find_map(|it| Some(&it.evacuate.as_ref()?.order))
            }
        };
        let order = order.ok_or_else(|| not_found("pending order to", request))?;

        // The instances of a drain move one by one, so it can be cancelled for those that have not begun to.
        let has_rest = matches!(request, Request::Drain(_))
            && self.ordered_by(request).into_iter().any(|it| self.has_not_begun_to_move(it));
        match self.plans_of_request(request).find(|plan| plan.phase != Phase::Reserved && !has_rest) {
            Some(plan) => {
                let fence = plan.intents.first().map_or(LogIndex(plan.id.0), |intent| intent.token);
                Err(Rejected::PointOfNoReturn { plan: plan.id, fence })
            }
            None => Ok(order),
        }
    }

    /// The instances whose pending order to move `request` identifies.
    pub(crate) fn ordered_by(&self, request: &Request) -> Vec<&InstanceRecord> {
        let concerned = match request {
            Request::Evacuate(name) | Request::Move(name) => Vec::from_iter(self.instances.get(name)),
            Request::Drain(node) | Request::Release(node) => self.residents(node).collect(),
            Request::Fence(_) => vec![],
        };

        let has_order = |record: &&InstanceRecord| {
            record.evacuate.as_ref().is_some_and(|it| record.request(it) == *request)
        };
        concerned.into_iter().filter(has_order).collect()
    }

    pub(crate) fn has_not_begun_to_move(&self, record: &InstanceRecord) -> bool {
        self.plan_of_instance(&record.instance.name).is_none_or(|plan| plan.phase == Phase::Reserved)
    }

    pub(crate) fn plans_of_request<'a>(&'a self, request: &'a Request) -> impl Iterator<Item = &'a Plan> {
        self.running().filter(move |plan @ Plan { decision, phase, .. }| {
            // A failover that has begun fulfils the operator's order, whatever the failover's cause.
            let counts = decision.cause == Cause::Ordered || *phase != Phase::Reserved;
            counts
                && match request {
                    Request::Evacuate(instance) | Request::Move(instance) => {
                        decision.instance.as_ref() == Some(instance)
                    }
                    Request::Drain(node) => decision.from == *node && decision.instance.is_some(),
                    Request::Fence(node) => {
                        // On a shared node, the order is what lets a failover go on that waits for neighbours.
                        let is_shared = self.nodes.get(node).is_some_and(NodeRecord::is_shared);
                        let has_begun = if is_shared {
                            *phase == Phase::Fencing && plan.may_stop(node)
                        } else {
                            *phase != Phase::Reserved
                        };
                        decision.from == *node && (decision.instance.is_none() || has_begun)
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
