//! The cluster level that an inventory's documents need: the lowest that supports all their keys and values.

use super::{Documents, PolicyDocument, SharedDocuments};
use std::borrow::Borrow;
use vocabulary::{AgentDevice, FenceDevice, Instance, Level, Node, Provider};

impl Documents {
    pub(crate) fn required_level(&self) -> Level {
        highest_level(&self.providers, &self.nodes, &self.instances, &self.policies)
    }
}

impl SharedDocuments {
    pub(crate) fn required_level(&self) -> Level {
        highest_level(&self.providers, &self.nodes, &self.instances, &self.policies)
    }
}

fn highest_level(
    providers: &[Provider],
    nodes: &[impl Borrow<Node>],
    instances: &[impl Borrow<Instance>],
    policies: &[PolicyDocument],
) -> Level {
    let providers = providers.iter().map(|it| it.kind.required_level());
    let nodes = nodes.iter().map(|it| node_level(it.borrow()));
    let instances = instances.iter().map(|it| instance_level(it.borrow()));
    let policies = policies.iter().map(|it| it.policy.required_level());

    providers.chain(nodes).chain(instances).chain(policies).fold(Level::FIRST, Level::max)
}

fn node_level(node: &Node) -> Level {
    let has_service_keys =
        node.member.is_some() || !node.links.is_empty() || !node.storage_addresses.is_empty();
    let mut agents = node.fencing.iter().flat_map(FenceDevice::agents);
    let uses_agent =
        |device: &FenceDevice| device.is_agent() || device.bmc().is_some_and(FenceDevice::is_agent);
    let ignores_chassis = |device: &FenceDevice| {
        matches!(device.bmc(), Some(FenceDevice::Redfish { ignore_chassis: true, .. }))
    };

    if node.fencing.iter().any(ignores_chassis) || !node.watchdog.is_empty() || node.instances_max.is_some() {
        Level::APPROVALS
    } else if has_service_keys || agents.any(AgentDevice::needs_level_3) {
        Level::SERVICES
    } else if node.fencing.iter().any(uses_agent) {
        Level::PROOFS
    } else {
        Level::FIRST
    }
}

fn instance_level(instance: &Instance) -> Level {
    let checks = instance.all_checks();
    let has_outside_gateway = instance.addresses.iter().any(vocabulary::Address::has_outside_gateway);

    let has_placement_keys = instance.home.is_some() || !instance.apart_from.is_empty();

    if has_placement_keys || checks.name_address() || has_outside_gateway || !instance.compare.is_empty() {
        Level::APPROVALS
    } else if !checks.fit_level_3() || instance.needs_newer_holder() {
        Level::INSPECTIONS
    } else if instance.is_held() || instance.check.is_some() {
        Level::SERVICES
    } else if instance.member.is_some() || instance.disk.is_some() {
        Level::PROOFS
    } else {
        Level::FIRST
    }
}
