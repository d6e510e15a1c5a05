//! Limits concurrent probes of silent nodes.
//!
//! If thousands fall silent at once, probing all of them would exhaust the member's ports and CPU, and keep it from receiving
//! heartbeats. A queued node counts as "being probed", which is not evidence of death.

use policies::{Millis, Mono, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of nodes probed at the same time. Lower: a lost rack is judged in several rounds. Higher: more sockets, up to 12 per node.
const RUNNING_MAX: usize = 128;
/// Maximum number of routine probes per second, e.g. of spares that are off. Lower: a spare that was switched on is noticed later. Higher:
/// more CPU when idle.
const ROUTINE_MAX: usize = 20;

/// At most one waiting probe for each node, served in turn, urgent ones first.
pub(crate) struct ProbeQueue<T> {
    urgent: Lane<T>,
    routine: Lane<T>,
    running: usize,
    /// When the current second ends, and how many routine probes began in it.
    second: (Mono, usize),
}

struct Lane<T> {
    order: VecDeque<NodeId>,
    /// The probes of the nodes in `order`; `None` if cancelled.
    probes: BTreeMap<NodeId, Option<T>>,
}

impl<T> Lane<T> {
    fn pop(&mut self) -> Option<T> {
        std::iter::from_fn(|| self.order.pop_front()).find_map(|node| self.probes.remove(&node)?)
    }
}

impl<T> ProbeQueue<T> {
    pub(crate) fn new() -> Self {
        let lane = || Lane { order: VecDeque::new(), probes: BTreeMap::new() };
        ProbeQueue { urgent: lane(), routine: lane(), running: 0, second: (Mono(0), 0) }
    }

    /// Replaces the node's waiting probe, and keeps its place.
    pub(crate) fn push(&mut self, node: NodeId, urgent: bool, probe: T) {
        self.cancel(&node);
        let lane = if urgent { &mut self.urgent } else { &mut self.routine };
        if lane.probes.insert(node.clone(), Some(probe)).is_none() {
            lane.order.push_back(node);
        }
    }

    pub(crate) fn cancel(&mut self, node: &NodeId) {
        for probe in self.urgent.probes.get_mut(node).into_iter().chain(self.routine.probes.get_mut(node)) {
            *probe = None;
        }
    }

    /// The next probe that may begin. Call [`ProbeQueue::ended`] when it has ended.
    pub(crate) fn pop(&mut self, now: Mono) -> Option<T> {
        if now >= self.second.0 {
            self.second = (now + Millis::secs(1), 0);
        }
        let mut next = if self.running < RUNNING_MAX { self.urgent.pop() } else { None };
        if next.is_none() && self.running < RUNNING_MAX / 2 && self.second.1 < ROUTINE_MAX {
            next = self.routine.pop().inspect(|_| self.second.1 += 1);
        }
        next.inspect(|_| self.running += 1)
    }

    pub(crate) fn ended(&mut self) {
        self.running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: usize) -> NodeId {
        format!("n{number}").parse().unwrap()
    }

    fn begun(queue: &mut ProbeQueue<usize>, now: u64) -> Vec<usize> {
        std::iter::from_fn(|| queue.pop(Mono(now))).collect()
    }

    #[test]
    fn mass_silence_is_probed_in_turn_and_a_node_that_is_back_is_skipped() {
        let mut queue = ProbeQueue::new();
        (0..1000).cycle().take(3000).for_each(|n| queue.push(node(n), true, n));
        assert_eq!(queue.urgent.order.len(), 1000);
        assert_eq!(begun(&mut queue, 0), Vec::from_iter(0..RUNNING_MAX));
        queue.cancel(&node(RUNNING_MAX));
        queue.push(node(0), true, 0);
        queue.ended();
        assert_eq!(begun(&mut queue, 5000), [RUNNING_MAX + 1]);
    }

    #[test]
    fn routine_probes_are_paced_and_never_delay_an_urgent_one() {
        let mut queue = ProbeQueue::new();
        (0..1000).for_each(|n| queue.push(node(n), false, n));
        assert_eq!([0, 999, 1000].map(|now| begun(&mut queue, now).len()), [ROUTINE_MAX, 0, ROUTINE_MAX]);
        (2..20).for_each(|second| drop(begun(&mut queue, second * 1000)));
        queue.push(node(900), true, 900);
        assert_eq!(begun(&mut queue, 20_000), [900]);
    }
}
