//! The cluster level that an inventory's documents need.

use super::Documents;
use vocabulary::{FenceDevice, Level};

impl Documents {
    /// The lowest cluster level that supports every key and value of these documents.
    pub(crate) fn required_level(&self) -> Level {
        let has_agents = self
            .nodes
            .iter()
            .flat_map(|node| &node.fencing)
            .any(|device| device.is_agent() || device.bmc().is_some_and(FenceDevice::is_agent));
        let has_new_keys = self.instances.iter().any(|it| it.member.is_some() || it.disk.is_some());
        let has_services = self.instances.iter().any(|it| it.is_held() || it.check.is_some())
            || self
                .nodes
                .iter()
                .any(|it| it.member.is_some() || !it.links.is_empty() || !it.storage_addresses.is_empty());
        let mut agents = self.nodes.iter().flat_map(|node| &node.fencing).flat_map(FenceDevice::agents);
        let has_new_checks = self.instances.iter().any(|it| !it.all_checks().fit_level_3());
        let level = if has_new_checks || self.instances.iter().any(vocabulary::Instance::needs_newer_holder) {
            Level::INSPECTIONS
        } else if has_services || agents.any(vocabulary::AgentDevice::needs_level_3) {
            Level::SERVICES
        } else if has_agents || has_new_keys {
            Level::PROOFS
        } else {
            Level::FIRST
        };
        let providers = self.providers.iter().map(|it| it.kind.required_level());
        self.policies.iter().map(|it| it.policy.required_level()).chain(providers).fold(level, Level::max)
    }
}
