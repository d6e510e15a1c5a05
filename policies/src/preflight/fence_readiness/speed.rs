//! Compares the time that a fence device needs with the deadlines that policies give it.

use crate::policy::Policy;
use crate::state::{ClusterState, NodeState};
use std::collections::BTreeMap;
use vocabulary::{DeviceCheck, FenceFault, FenceFinding, NodeId, PolicyId};

pub(super) struct Deadlines<'a> {
    state: &'a ClusterState,
    /// The policies that protect an instance, and so may start a spare.
    in_use: BTreeMap<&'a PolicyId, &'a Policy>,
}

impl<'a> Deadlines<'a> {
    pub(super) fn of(state: &'a ClusterState) -> Self {
        let mut in_use: BTreeMap<&PolicyId, &Policy> = BTreeMap::new();
        for (name, record) in
            state.instances.values().filter_map(|it| state.policies.get_key_value(&it.policy))
        {
            in_use.insert(name, &record.policy);
        }
        Deadlines { state, in_use }
    }

    pub(super) fn missed(&self, node: &NodeId, level: usize, check: &DeviceCheck) -> Vec<FenceFinding> {
        let start = self.start(node, check).filter(|_| level == 0);
        self.fence(node, check).into_iter().chain(start).collect()
    }

    fn fence(&self, node: &NodeId, check: &DeviceCheck) -> Option<FenceFinding> {
        let (name, record) = self.state.policy_of_node(node)?;
        let (needs, has) = (check.fence_needs, record.policy.fencing.level_deadline);
        (needs > has).then(|| {
            let detail = format!("a fence needs {needs}, policy {name} has fencing.level_deadline = {has}");
            // If the deadline allows at least half the needed time, only warn: a second attempt finds the node off, needs only two power
            // readings, and succeeds.
            FenceFinding { blocks: needs.0 / 2 > has.0, ..FenceFinding::warning(FenceFault::Slow, &detail) }
        })
    }

    /// Reports a spare that powers on too slowly for a policy's deadline. This is only a warning: the spare may be fast enough for other
    /// policies.
    fn start(&self, node: &NodeId, check: &DeviceCheck) -> Option<FenceFinding> {
        let spare = self.state.nodes.get(node).filter(|record| record.state == NodeState::Spare)?;
        let takers = self.in_use.iter().filter(|(_, policy)| {
            policy.spares.labels.iter().all(|(key, value)| spare.node.labels.get(key) == Some(value))
        });
        let (has, name) = takers.map(|(name, policy)| (policy.takeover.step_deadline, name)).min()?;
        let needs = check.start_needs;
        (needs > has).then(|| {
            let detail =
                format!("a power-on needs {needs}, policy {name} has takeover.step_deadline = {has}");
            FenceFinding::warning(FenceFault::Slow, &detail)
        })
    }
}
