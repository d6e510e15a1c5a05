//! Finds the record that an entry changes.
//!
//! A name from a command may be wrong, which rejects the entry. A name from the state must have a record, which is an invariant.
//! `state/references.rs` has such lookups for code that only reads.

use crate::model::{Plan, Rejected};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, not_found};
use crate::util::invariant::invariant;
use vocabulary::{InstanceId, NodeId, PlanId};

const NODE_STAYS: &str = "a node stays in the inventory while something refers to it";
const INSTANCE_STAYS: &str = "an instance stays in the inventory while an entry is applied";

impl ClusterState {
    pub(super) fn node_mut(&mut self, node: &NodeId) -> Result<&mut NodeRecord, Rejected> {
        self.nodes.get_mut(node).ok_or_else(|| not_found("node", node))
    }

    /// The record of a node that this entry has already looked up, or that an instance or a running failover names.
    #[track_caller]
    pub(super) fn known_node(&self, name: &NodeId) -> Option<&NodeRecord> {
        invariant(self.nodes.get(name), NODE_STAYS)
    }

    #[track_caller]
    pub(super) fn known_node_mut(&mut self, name: &NodeId) -> Option<&mut NodeRecord> {
        invariant(self.nodes.get_mut(name), NODE_STAYS)
    }

    /// The record of an instance that this entry has already looked up.
    #[track_caller]
    pub(super) fn known_instance(&self, name: &InstanceId) -> Option<&InstanceRecord> {
        invariant(self.instances.get(name), INSTANCE_STAYS)
    }

    #[track_caller]
    pub(super) fn known_instance_mut(&mut self, name: &InstanceId) -> Option<&mut InstanceRecord> {
        invariant(self.instances.get_mut(name), INSTANCE_STAYS)
    }

    pub(super) fn plan_mut(&mut self, plan: PlanId) -> Result<&mut Plan, Rejected> {
        self.plans.get_mut(&plan).ok_or_else(|| not_found("failover", &plan))
    }
}
