//! Compares the initiator names of the inventory with those that the storage sees.
//!
//! Why it exists: a failover revokes and attaches by name, so a wrong name stops it after the node has died.
//! What it never does: guess which machine is behind a name.

use crate::check::Finding;
use crate::words::NodeId;
use std::collections::BTreeSet;

/// Who uses a volume according to the inventory: nodes with their initiator names, or at a cloud their UUIDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Initiators {
    /// The node that runs its instance; absent during a failover.
    pub active: Option<(NodeId, String)>,
    /// The spares that could be given it.
    pub spares: Vec<(NodeId, String)>,
}

impl Initiators {
    /// A fault if anybody but the active node is among those with a right or a session.
    pub fn stranger<'a>(&self, users: impl IntoIterator<Item = &'a String>) -> Option<Finding> {
        let (node, described) = self.active.as_ref()?;
        let stranger = users.into_iter().find(|user| *user != described)?.escape_debug();
        Some(Finding::Faulty(format!(
            "held by {stranger}, but the initiator of {node} is {described}; correct the node's `initiator`, or \
             revoke the other at the storage"
        )))
    }

    /// A fault if the storage would refuse one of the spares.
    pub fn unknown_spare(&self, known: &BTreeSet<String>) -> Option<Finding> {
        let (node, name) = self.spares.iter().find(|(_, name)| !known.contains(name))?;
        Some(Finding::Faulty(format!(
            "the storage host does not know {name} of spare {node}; correct the node's `initiator`, or add an \
             [[initiator]] to ha-storage"
        )))
    }
}
