//! Maps node names. The simulation keeps a machine's original name; the cluster and the checkers use its name in the inventory.

use policies::NodeId;
use std::collections::BTreeMap;

/// The inventory name of each renamed machine.
#[derive(Debug, Default)]
pub(super) struct NodeNames(BTreeMap<NodeId, NodeId>);

impl NodeNames {
    pub(super) fn described<'a>(&'a self, machine: &'a NodeId) -> &'a NodeId {
        self.0.get(machine).unwrap_or(machine)
    }

    pub(super) fn machine(&self, described: &NodeId) -> NodeId {
        self.0.iter().find(|(_, it)| *it == described).map_or(described, |(machine, _)| machine).clone()
    }

    pub(super) fn rename(&mut self, old: &NodeId, new: &NodeId) {
        self.0.insert(self.machine(old), new.clone());
    }
}
