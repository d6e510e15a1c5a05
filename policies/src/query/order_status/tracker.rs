//! Follows a whole order. A drain or a release has one part for each instance of its node, and is done when all of them are.

use super::{Goal, OrderPart, OrderStatus};
use crate::event::{Event, EventCode};
use crate::model::Request;
use crate::state::ClusterState;
use std::iter;
use vocabulary::{InstanceId, LogIndex, NodeId, PlanId};

/// Follows one accepted order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderTracker {
    /// The parts in the sequence of their events. There is always one.
    earlier: Vec<OrderPart>,
    last: OrderPart,
}

impl OrderTracker {
    /// Starts tracking the order at `index`. `events` are the events of the order's own log entry.
    pub fn new(index: LogIndex, events: &[Event]) -> OrderTracker {
        let switches_power = events.iter().any(|it| it.code() == Some(EventCode::StepBegun));
        let mut parts =
            Vec::from_iter(events.iter().filter_map(|it| OrderPart::recorded_by(it, index, switches_power)));

        // The last event says what the goal is: the event of a stop or start comes after the event of its power command.
        let last = parts.pop().unwrap_or_else(|| OrderPart::immediate(index));
        parts.retain(|part| part.goal == last.goal && part.instance != last.instance);
        OrderTracker { earlier: parts, last }
    }

    pub fn index(&self) -> LogIndex {
        self.last.index
    }

    pub fn goal(&self) -> &Goal {
        &self.last.goal
    }

    /// The order's name in the list of pending orders.
    pub fn request(&self) -> Option<Request> {
        self.last.request()
    }

    pub fn node(&self) -> Option<&NodeId> {
        self.current().node.as_ref()
    }

    /// Of several instances, the one on which the order's result depends now.
    pub fn instance(&self) -> Option<&InstanceId> {
        self.current().instance.as_ref()
    }

    /// The failovers of that instance for this order: the replaced ones first, the current one last.
    pub fn failovers(&self) -> &[PlanId] {
        &self.current().failovers
    }

    /// A tracker for each of the order's instances, or one for an order that has none.
    pub fn parts(&self) -> impl Iterator<Item = OrderTracker> {
        self.all().map(|part| OrderTracker { earlier: vec![], last: part.clone() })
    }

    /// False for an event that [`OrderTracker::observe`] would ignore.
    pub fn concerns(&self, event: &Event) -> bool {
        self.all().any(|part| part.concerns(event))
    }

    /// Processes one of the events that follow the order. Pass the events oldest first.
    pub fn observe(&mut self, event: &Event) {
        for part in self.earlier.iter_mut().chain([&mut self.last]) {
            part.observe(event);
        }
    }

    /// The order's status. `state` must be the state as of the last observed event.
    pub fn status(&self, state: &ClusterState) -> OrderStatus {
        // An order has ended only once nothing more happens for it.
        let precedence = |status: &OrderStatus| match status {
            OrderStatus::Lost => 0,
            OrderStatus::Running => 1,
            OrderStatus::Waiting => 2,
            OrderStatus::Ended(_) => 3,
            OrderStatus::Done => 4,
        };
        self.all().map(|part| part.status(state)).min_by_key(precedence).unwrap_or(OrderStatus::Lost)
    }

    fn all(&self) -> impl Iterator<Item = &OrderPart> {
        self.earlier.iter().chain(iter::once(&self.last))
    }

    /// The part that is under way, or else waits, or else was left unfinished.
    fn current(&self) -> &OrderPart {
        let precedence = |part: &&OrderPart| {
            (part.end.is_some(), part.end == Some(OrderStatus::Done), part.failovers.is_empty())
        };
        self.all().min_by_key(precedence).unwrap_or(&self.last)
    }
}
