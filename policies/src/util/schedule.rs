//! One deadline for each node, sorted by time, so that looking for due nodes costs nothing while none is due.

use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, Mono, NodeId};

/// A duration between 0.5 and 1.5 times `mean`, determined by `name`.
pub(crate) fn spread(name: &str, mean: Millis) -> Millis {
    // FNV-1a, plus a final mix that separates names that differ in one letter. Any hash that is the same on all members would do.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash: u64 = name.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    Millis(mean.0 / 2 + hash % mean.0)
}

#[derive(Clone, Default)]
pub struct Schedule {
    by_node: BTreeMap<NodeId, Mono>,
    by_time: BTreeSet<(Mono, NodeId)>,
}

impl std::fmt::Debug for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.by_node.fmt(f)
    }
}

impl Schedule {
    /// Replaces the node's deadline; `None` removes it.
    pub fn set(&mut self, node: &NodeId, at: Option<Mono>) {
        let old = match at {
            Some(at) => self.by_node.insert(node.clone(), at),
            None => self.by_node.remove(node),
        };
        if let Some(old) = old {
            self.by_time.remove(&(old, node.clone()));
        }
        self.by_time.extend(at.map(|at| (at, node.clone())));
    }

    pub fn contains(&self, node: &NodeId) -> bool {
        self.by_node.contains_key(node)
    }

    /// Removes the nodes that are due, and returns them in the order of their names.
    pub fn take_due(&mut self, now: Mono) -> Vec<NodeId> {
        self.take_first_due(now, usize::MAX)
    }

    /// Like `take_due`, but only the `max` nodes that have waited longest.
    pub fn take_first_due(&mut self, now: Mono, max: usize) -> Vec<NodeId> {
        let mut due = vec![];
        while due.len() < max
            && self.by_time.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, node)) = self.by_time.pop_first()
        {
            self.by_node.remove(&node);
            due.push(node);
        }
        due.sort();
        due
    }
}
