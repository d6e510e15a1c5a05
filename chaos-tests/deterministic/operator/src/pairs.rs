//! Counts which kind of order has followed which on one instance.
//!
//! Two orders meet if the second is given after the first was accepted, and both concern one instance or its
//! node. Orders about the cluster, and the drill or deletion of a spare, concern every instance.

use crate::Kind;
use crate::generate::{aim, named_node};
use crate::site::INSTANCES;
use policies::{ClusterState, Command, NodeId};

const KINDS: usize = Kind::ALL.len();

/// The last accepted orders that concerned an instance.
#[derive(Clone, Debug, Default)]
struct LastOrders {
    named: Option<Kind>,
    /// A later drill or deletion of a spare. No node that has an instance accepts those.
    for_spare: Option<Kind>,
    /// Its node, if `named` has deleted it.
    deleted_from: Option<NodeId>,
}

/// An order about the cluster counts for all instances, and so does the drill or deletion of a spare, which any of them may need.
#[derive(Clone, Debug)]
pub struct OrderPairs {
    last: [LastOrders; INSTANCES.len()],
    /// How often an order was given after one that was accepted: by first and second kind.
    met: Vec<u64>,
    accepted: [u64; KINDS],
}

impl Default for OrderPairs {
    fn default() -> OrderPairs {
        OrderPairs { last: Default::default(), met: vec![0; KINDS * KINDS], accepted: [0; KINDS] }
    }
}

impl OrderPairs {
    pub const ALL: usize = KINDS * KINDS;

    pub(crate) fn count(&mut self, kind: Kind, command: &Command, before: &ClusterState, is_accepted: bool) {
        let (instance, node) = (aim(before, command), named_node(command));
        let is_for_spare = matches!(kind, Kind::Drill | Kind::DeleteNode) && instance.is_none();
        for (name, last) in INSTANCES.iter().zip(&mut self.last) {
            let is_named = !kind.has_target() || instance.as_ref().is_some_and(|it| it.as_str() == *name);
            let is_for_former_node =
                instance.is_none() && node.is_some() && node == last.deleted_from.as_ref();
            if !is_named && !is_for_spare && !is_for_former_node {
                continue;
            }
            for first in last.named.into_iter().chain(last.for_spare) {
                let count = self.met.get_mut(first as usize * KINDS + kind as usize);
                count.into_iter().for_each(|count| *count += 1);
            }
            if is_for_spare && is_accepted {
                last.for_spare = Some(kind);
            } else if is_named && (is_accepted || kind.needs_local_disk()) {
                let deleted = instance.as_ref().filter(|_| kind == Kind::DeleteInstance);
                let deleted_from = deleted.and_then(|it| before.instances.get(it)).map(|it| it.node.clone());
                *last = LastOrders { named: Some(kind), for_spare: None, deleted_from };
            }
        }
        self.accepted.get_mut(kind as usize).into_iter().for_each(|count| *count += u64::from(is_accepted));
    }

    pub(crate) fn add(&mut self, other: &OrderPairs) {
        let counts = self.met.iter_mut().chain(&mut self.accepted);
        counts.zip(other.met.iter().chain(&other.accepted)).for_each(|(count, more)| *count += more);
    }

    pub fn missing(&self) -> Vec<(Kind, Kind)> {
        let all = Kind::ALL.iter().flat_map(|first| Kind::ALL.iter().map(|second| (*first, *second)));
        all.zip(&self.met).filter(|(_, count)| **count == 0).map(|(pair, _)| pair).collect()
    }

    pub fn accepted(&self) -> impl Iterator<Item = (Kind, u64)> {
        Kind::ALL.iter().copied().zip(self.accepted)
    }
}
