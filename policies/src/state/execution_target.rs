//! The data that the runtime needs to execute an output, copied from the state when the output is decided.

use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, pairs};
use std::collections::BTreeMap;
use std::sync::Arc;
use vocabulary::*;

/// Nodes, each with its name at a provider.
pub(crate) type NameList = Arc<[(NodeId, String)]>;

/// One fencing level of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceLevel {
    pub node: Arc<Node>,
    pub level: usize,
    /// The cloud through which the node's power is switched, if any.
    pub cloud: Option<Box<Provider>>,
}

/// The fence device or provider that executes an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutionTarget {
    Power(FenceLevel),
    Provider {
        provider: Box<Provider>,
        /// The node's name at that provider.
        known_as: Option<String>,
    },
}

impl ClusterState {
    pub fn fence_level(&self, node: &Arc<Node>, level: usize) -> FenceLevel {
        let cloud = node.fencing.get(level).and_then(|device| self.provider(device.cloud()?).ok());
        FenceLevel { node: Arc::clone(node), level, cloud }
    }

    pub fn fence_levels(&self, node: &Arc<Node>) -> Vec<FenceLevel> {
        (0..node.fencing.len()).map(|level| self.fence_level(node, level)).collect()
    }

    /// # Errors
    /// [`Refusal::NotConfigured`] if no provider has that name.
    pub fn provider(&self, name: &ProviderId) -> Result<Box<Provider>, Refusal> {
        let provider = self.providers.get(name).cloned().map(Box::new);
        provider.ok_or_else(|| Refusal::NotConfigured(format!("provider {name}")))
    }

    pub(crate) fn execution_target(&self, action: &Action, now: Wall) -> Result<ExecutionTarget, Refusal> {
        let name = action.node();
        let record = self.nodes.get(name).ok_or_else(|| Refusal::NotConfigured(format!("node {name}")))?;
        // Refuse to switch outlets that are known not to power this node: they may power another machine.
        let switch = |level| match record.untrusted_reason(level, now) {
            Some(reason) if record.wiring(level) == Wiring::Wrong => Err(Refusal::NotConfigured(reason)),
            Some(_) | None => Ok(ExecutionTarget::Power(self.fence_level(&record.node, level))),
        };
        match action {
            Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. } => Err(Refusal::NotConfigured(format!("only a holder can {action}"))),
            Action::Diagnose { .. } => Ok(ExecutionTarget::Power(self.fence_level(&record.node, 0))),
            Action::PowerOff { level, .. } => switch(*level),
            Action::ShutDown { .. } | Action::PowerOn { .. } | Action::Interrupt { .. } => switch(0),
            Action::Revoke { provider, .. }
            | Action::ClosePort { provider, .. }
            | Action::Snapshot { provider, .. }
            | Action::MakeVolume { provider, .. }
            | Action::Restore { provider, .. }
            | Action::Attach { provider, .. }
            | Action::OpenPort { provider, .. }
            | Action::AttachVif { provider, .. }
            | Action::Claim { provider, .. }
            | Action::Clean { provider, .. }
            | Action::Block { provider, .. }
            | Action::Unblock { provider, .. }
            | Action::SetBoot { provider, .. } => {
                let provider = self.provider(provider)?;
                Ok(ExecutionTarget::Provider { known_as: record.node.name_at(&provider), provider })
            }
        }
    }

    /// The initiators that the inventory expects at the instance's volumes. Empty while a failover moves the volumes.
    pub(crate) fn initiators(&self, record: &InstanceRecord, provider: &Provider) -> Initiators {
        self.initiators_with(record, provider, || self.fitting_spares_at(record, provider))
    }

    /// Likewise, for a caller that keeps the results of [`ClusterState::fitting_spares_at`].
    pub(crate) fn initiators_with(
        &self,
        record: &InstanceRecord,
        provider: &Provider,
        spares: impl FnOnce() -> NameList,
    ) -> Initiators {
        let active = self.nodes.get(&record.node).filter(|it| matches!(it.state, NodeState::Active { .. }));
        let Some(active) = active else { return Initiators::default() };
        Initiators { active: named(active, provider), spares: spares() }
    }

    pub(crate) fn fitting_spares_at(&self, record: &InstanceRecord, provider: &Provider) -> NameList {
        let spares = self.spares_for(record).filter(|spare| self.could_take(spare, record));
        spares.filter_map(|spare| named(spare, provider)).collect()
    }

    /// The different VLAN settings that a failover may give this port. Empty unless the node is a spare.
    pub(crate) fn networks_for(&self, node: &NodeId, port: &SwitchPort) -> Vec<Vlans> {
        let Some(spare) = self.nodes.get(node).filter(|it| it.state == NodeState::Spare) else {
            return vec![];
        };
        let Some(index) = spare.node.ports.iter().position(|it| it == port) else { return vec![] };
        let fits = |record: &InstanceRecord| {
            record.instance.networks.len() <= spare.node.ports.len() && self.could_take(spare, record)
        };

        let mut networks = BTreeMap::new();
        for record in self.instances.values() {
            if let Some(Network::Vlans(vlans)) = record.instance.networks.get(index)
                && !networks.contains_key(&(vlans.vlan, &vlans.tagged))
                && fits(record)
            {
                networks.insert((vlans.vlan, &vlans.tagged), vlans);
            }
        }
        networks.into_values().cloned().collect()
    }

    /// Whether the spare fits by configuration alone; its health may change before a failover.
    ///
    /// Whatever this reads of the instance must be part of `SpareDemand` (`preflight/spare_names.rs`).
    fn could_take(&self, spare: &NodeRecord, record: &InstanceRecord) -> bool {
        let instance = &record.instance;
        let pool = self.policies.get(&record.policy).map(|it| &it.policy.spares.labels);
        let has_hardware =
            || instance.requires.is_empty() || instance.requires.missing(&spare.capabilities()).is_none();

        !spare.cordoned
            && self.nodes.get(&record.node).is_none_or(|host| pairs::misfit(host, spare).is_none())
            && spare.missing_label(&instance.needs).is_none()
            && pool.is_none_or(|labels| spare.missing_label(labels).is_none())
            && has_hardware()
    }
}

fn named(record: &NodeRecord, provider: &Provider) -> Option<(NodeId, String)> {
    Some((record.node.name.clone(), record.node.name_at(provider)?))
}

#[cfg(test)]
mod tests {
    use crate::apply::inventory::documents::tests::described;

    #[test]
    fn a_spares_port_is_checked_for_the_networks_of_the_instances_that_fit_it() {
        let mut text = crate::query::coverage::tests::PROVIDER.to_owned();
        for node in ["n1", "n2", "n3", "n4", "s1"] {
            text += &format!("[[node]]\nname = '{node}'\nports = [{{ provider = 'sw', port = '{node}' }}]\n");
        }
        for (node, vlan, needs) in [("n1", 10, ""), ("n2", 10, ""), ("n3", 20, ""), ("n4", 30, "room = 'b'")]
        {
            text += &format!("[[instance]]\nname = 'on-{node}'\nnode = '{node}'\n");
            text += &format!("networks = [{{ vlan = {vlan} }}]\nneeds = {{ {needs} }}\n");
        }
        let state = described(&text).unwrap();

        let vlans_of = |name: &str| {
            let node = &state.nodes.values().find(|it| it.node.name.as_str() == name).unwrap().node;
            Vec::from_iter(state.networks_for(&node.name, &node.ports[0]).iter().map(|it| it.vlan))
        };
        assert_eq!(vlans_of("s1"), [10, 20]);
        assert!(vlans_of("n1").is_empty());
    }
}
