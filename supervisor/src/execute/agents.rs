//! Builds the fence agents of nodes and providers, decrypting their secrets.
//!
//! `hactl apply` and fencing share this code, so that `apply` refuses exactly what a fence would fail on later. Never contacts a device.

use crate::security::seal::{Seal, Secret};
use fence_agents::{Agent, InstalledAgents};
use policies::{AgentDevice, Documents, FenceDevice, NodeId, ProviderId, Refusal, Sealed, SwitchTarget};
use std::time::Duration;
use tokio::time::Instant;

/// Time limit for an agent to print its metadata, which takes a few tenths of a second.
const METADATA_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Agents {
    seal: Seal,
    installed: InstalledAgents,
}

impl Agents {
    pub(crate) fn new(seal: Seal) -> Self {
        Agents { seal, installed: InstalledAgents::default() }
    }

    pub(crate) fn of_node(&self, node: &NodeId, device: &AgentDevice) -> Result<Agent, Refusal> {
        self.open(device, SwitchTarget::Power, Secret::BmcPassword(node))
    }

    fn of_provider(&self, name: &ProviderId, device: &AgentDevice) -> Result<Agent, Refusal> {
        self.open(device, SwitchTarget::Port, Secret::ProviderToken(name))
    }

    fn open(
        &self,
        device: &AgentDevice,
        switches: SwitchTarget,
        secret: Secret<'_>,
    ) -> Result<Agent, Refusal> {
        self.installed.agent(device, switches, |sealed: &Sealed| {
            self.seal.open(secret, sealed).map_err(|error| Refusal::NotConfigured(policies::causes(&error)))
        })
    }

    /// Checks sealed documents against the metadata of this member's fence agents.
    pub(crate) async fn validate(&self, documents: &Documents) -> Result<(), String> {
        let mut all = vec![];
        for node in &documents.nodes {
            for device in node.fencing.iter().flat_map(FenceDevice::agents) {
                all.push((
                    format!("node/{}", node.name),
                    self.of_node(&node.name, device),
                    SwitchTarget::Power,
                ));
            }
        }
        for provider in &documents.providers {
            if let Some(switch) = provider.kind.agent_switch() {
                let agent = self.of_provider(&provider.name, &switch.device);
                all.push((format!("provider/{}", provider.name), agent, SwitchTarget::Port));
            }
        }
        for (what, agent, switches) in all {
            let agent = agent.map_err(|reason| format!("{what}: {reason}"))?;
            agent
                .validate(switches, Instant::now() + METADATA_MAX)
                .await
                .map_err(|reason| format!("{what}: {reason}"))?;
        }
        Ok(())
    }
}
