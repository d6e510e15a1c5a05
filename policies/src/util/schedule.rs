//! One deadline for each node, sorted by time, so that looking for due nodes costs nothing while none is due.

use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Mono, NodeId};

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
        let mut due = vec![];
        while self.by_time.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, node)) = self.by_time.pop_first()
        {
            self.by_node.remove(&node);
            due.push(node);
        }
        due.sort();
        due
    }
}
