//! An instance's *home*: the node that it prefers, and to which a policy may return it.
//!
//! A return is an ordinary order to move that the cluster gives itself. `planner/service/home.rs` decides when.

use crate::policy::window::WindowPosition;
use crate::state::{ClusterState, Evacuation, InstanceRecord};
use vocabulary::{Millis, NodeId, Wall};

impl Evacuation {
    /// True if the cluster has ordered the move by itself.
    pub fn is_return(&self) -> bool {
        self.order.is_own()
    }
}

impl InstanceRecord {
    /// Its home, if it is on another node.
    pub fn away_from(&self) -> Option<&NodeId> {
        self.instance.home.as_ref().filter(|home| **home != self.node)
    }

    /// The home to which it may return without an operator.
    pub(crate) fn may_return_to(&self) -> Option<&NodeId> {
        self.away_from().filter(|_| self.stays_away.is_none())
    }

    pub(crate) fn is_ordered_to_return(&self) -> bool {
        self.evacuate.as_ref().is_some_and(Evacuation::is_return)
    }
}

impl ClusterState {
    /// How long the instance's home must have been fit before it returns. `None` if it does not return by itself.
    pub fn return_after(&self, record: &InstanceRecord) -> Option<Millis> {
        record.may_return_to()?;
        self.policies.get(&record.policy)?.policy.services.return_after
    }

    /// When the next hours for a return begin. `None` if it may return now.
    pub(crate) fn next_return_window(&self, record: &InstanceRecord, now: Wall) -> Option<Wall> {
        let windows = &self.policies.get(&record.policy)?.policy.services.return_during;
        match WindowPosition::of(windows, now) {
            WindowPosition::Any | WindowPosition::Inside { .. } => None,
            WindowPosition::Outside { begins, .. } => Some(begins),
        }
    }
}
