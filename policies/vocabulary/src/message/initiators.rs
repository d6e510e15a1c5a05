//! Compares the initiator names of the inventory with those that the storage sees.
//!
//! Why it exists: a failover revokes and attaches volumes by initiator name, so a wrong name would stop the failover after the node has
//! died.
//! What it never does: guess which machine is behind a name.

use crate::base::primitives::NodeId;
use crate::message::check::Finding;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A volume's users according to the inventory: nodes with their initiator names, or their UUIDs in a cloud.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Initiators {
    /// The node that runs the volume's instance; absent during a failover.
    pub active: Option<(NodeId, String)>,
    /// The spares that the volume could be attached to. Many volumes share one list.
    pub spares: Arc<[(NodeId, String)]>,
}

impl Initiators {
    /// Returns a fault if an initiator other than the active node's has access to the volume, or a session with it.
    pub fn foreign_initiator<'a>(&self, users: impl IntoIterator<Item = &'a String>) -> Option<Finding> {
        let (node, configured) = self.active.as_ref()?;
        let foreign = users.into_iter().find(|user| *user != configured)?.escape_debug();
        Some(Finding::Faulty(format!(
            "held by {foreign}, but the initiator of {node} is {configured}; after a restore, see \
             `hactl instance adopt`; otherwise correct the node's `initiator`, or revoke the other at the storage"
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
