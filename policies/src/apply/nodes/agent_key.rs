//! Records which projects know a node's agent key (`state/node/agent_key.rs`).

use crate::state::{ClusterState, NodeRecord, NodeState};
use vocabulary::{InstanceId, LevelRule, NodeId, TenantId};

/// Maximum number of projects recorded per key. Two are enough, because at least one of two projects differs from any instance's project.
const PROJECTS_MAX: usize = 2;

impl ClusterState {
    /// Initializes `key_known_to` on the upgrade to cluster level 3. Nodes that have become spares again are skipped, because it is unknown
    /// whether their key has changed since they had an instance.
    pub(in crate::apply) fn note_keys_known_so_far(&mut self) {
        let instance_of = |record: &NodeRecord| match &record.state {
            NodeState::Quarantined { plan, .. } => {
                self.instances.get(self.plans.get(plan)?.decision.instance.as_ref()?)
            }
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Fencing { .. }
            | NodeState::Cleaning { .. } => self.any_resident(&record.node.name),
        };
        let known = |it: &NodeRecord| Some((it.node.name.clone(), instance_of(it)?.instance.tenant.clone()?));
        for (node, project) in Vec::from_iter(self.nodes.values().filter_map(known)) {
            self.add_key_holder(&node, project);
        }
    }

    /// Records that the instance's project knows the agent key of the instance's node. Call this when the instance gets a node or a project,
    /// and when its node gets a key.
    pub(in crate::apply) fn note_key_known(&mut self, instance: &InstanceId) {
        let Some(record) = self.instances.get(instance).filter(|_| self.level.has(LevelRule::KnownKeys))
        else {
            return;
        };
        if let Some(project) = record.instance.tenant.clone() {
            self.add_key_holder(&record.node.clone(), project);
        }
    }

    fn add_key_holder(&mut self, node: &NodeId, project: TenantId) {
        if let Some(record) = self.known_node_mut(node)
            && record.node.agent_key.is_some()
            && record.key_known_to.len() < PROJECTS_MAX
        {
            record.key_known_to.insert(project);
        }
    }
}
