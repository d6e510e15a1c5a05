//! Follows the references between records. `apply` deletes nothing that is still referred to, so each lookup is an invariant.
//!
//! Use these on the committed state only. A tenant's part of it lacks records on purpose.

use crate::model::Plan;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, PolicyRecord};
use crate::util::invariant::invariant;
use vocabulary::{NodeId, PolicyId};

impl ClusterState {
    #[track_caller]
    pub(crate) fn host_of(&self, record: &InstanceRecord) -> Option<&NodeRecord> {
        invariant(self.nodes.get(&record.node), "an instance's node is in the inventory")
    }

    #[track_caller]
    pub(crate) fn policy_of(&self, record: &InstanceRecord) -> Option<&PolicyRecord> {
        invariant(self.policies.get(&record.policy), "an instance's policy exists")
    }

    /// Like [`Self::policy_of_node`], which also finds one for a node without an instance.
    #[track_caller]
    pub(crate) fn policy_for(&self, node: &NodeId) -> Option<(&PolicyId, &PolicyRecord)> {
        invariant(self.policy_of_node(node), "every node has a policy, if only the default one")
    }

    /// The node that the failover leaves.
    #[track_caller]
    pub(crate) fn old_node_of(&self, plan: &Plan) -> Option<&NodeRecord> {
        let found = self.nodes.get(&plan.decision.from);
        while_running(plan, found, "a running failover's old node is in the inventory")
    }

    /// `None` if the failover only fences.
    #[track_caller]
    pub(crate) fn spare_of(&self, plan: &Plan) -> Option<&NodeRecord> {
        let found = self.nodes.get(plan.decision.spare.as_ref()?);
        while_running(plan, found, "a running failover's spare is in the inventory")
    }

    /// `None` if the failover only fences.
    #[track_caller]
    pub(crate) fn moved_by(&self, plan: &Plan) -> Option<&InstanceRecord> {
        let found = self.instances.get(plan.decision.instance.as_ref()?);
        while_running(plan, found, "a running failover's instance is in the inventory")
    }

    #[track_caller]
    pub(crate) fn policy_of_plan(&self, plan: &Plan) -> Option<&PolicyRecord> {
        let found = self.policies.get(&plan.decision.policy.0);
        while_running(plan, found, "a running failover's policy exists")
    }
}

/// A failover that is over stays on record, although what it names may have been deleted since.
#[track_caller]
fn while_running<T>(plan: &Plan, found: Option<T>, statement: &'static str) -> Option<T> {
    if plan.phase.is_over() { found } else { invariant(found, statement) }
}
