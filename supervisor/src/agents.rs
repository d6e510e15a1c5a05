//! The fence agents of nodes and providers, with their secrets opened.
//!
//! Why it exists: `hactl apply` must refuse exactly what a fence would fail on later. What it never does: contact a device.

use crate::seal::{Seal, Secret};
use fence_agents::{Agent, Installed};
use policies::{
    AgentDevice, Documents, FenceDevice, NodeId, ProviderId, ProviderKind, Refusal, Sealed, Switches,
};
use std::time::Duration;
use tokio::time::Instant;

/// For an agent to print its metadata, which takes a few tenths of a second.
const METADATA_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Agents {
    seal: Seal,
    installed: Installed,
}

impl Agents {
    pub(crate) fn new(seal: Seal) -> Self {
        Agents { seal, installed: Installed::default() }
    }

    pub(crate) fn of_node(&self, node: &NodeId, device: &AgentDevice) -> Result<Agent, Refusal> {
        self.open(device, Switches::Power, Secret::BmcPassword(node))
    }

    pub(crate) fn of_provider(&self, name: &ProviderId, device: &AgentDevice) -> Result<Agent, Refusal> {
        self.open(device, Switches::Port, Secret::ProviderToken(name))
    }

    fn open(&self, device: &AgentDevice, switches: Switches, secret: Secret<'_>) -> Result<Agent, Refusal> {
        self.installed.agent(device, switches, |sealed: &Sealed| {
            self.seal.open(secret, sealed).map_err(|error| Refusal::NotConfigured(policies::causes(&error)))
        })
    }

    /// Checks sealed documents against the metadata of this member's agents.
    pub(crate) async fn validate(&self, documents: &Documents) -> Result<(), String> {
        let mut all = vec![];
        for node in &documents.nodes {
            for device in node.fencing.iter().flat_map(FenceDevice::agents) {
                all.push((format!("node/{}", node.name), self.of_node(&node.name, device), Switches::Power));
            }
        }
        for provider in &documents.providers {
            if let ProviderKind::Agent(switch) = &provider.kind {
                let agent = self.of_provider(&provider.name, &switch.device);
                all.push((format!("provider/{}", provider.name), agent, Switches::Port));
            }
        }
        for (what, agent, switches) in all {
            let agent = agent.map_err(|why| format!("{what}: {why}"))?;
            agent
                .validate(switches, Instant::now() + METADATA_MAX)
                .await
                .map_err(|why| format!("{what}: {why}"))?;
        }
        Ok(())
    }
}
