//! A member's access to external systems: fencing devices, providers, and probes.
//!
//! The loop and the executor are the same in production and in a simulation; only these drivers differ. They never choose, retry or
//! undo an action.

use crate::detect::probe::{self, ProbePurpose, ProbeResponse, Prober};
use crate::execute::agents::Agents;
use crate::security::clouds::Clouds;
use crate::security::seal::{Seal, Secret};
use fencing::agent::Outlets;
use fencing::ironic::Ironic;
use fencing::{Bmc, Driver, PowerDriver, ipmi};
use openstack::NodeUuid;
use parking_lot::Mutex;
use policies::{
    ClusterState, FenceDevice, FenceLevel, Node, NodeId, Probe, Provider, ProviderId, ProviderKind, Refusal,
    Sealed,
};
use provisioning::{Backend, ClusterContext};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// The external systems that one member uses.
pub trait Drivers: Send + Sync + 'static {
    /// The driver that switches power.
    type Power: PowerDriver + 'static;
    /// The provider that moves volumes, networks and boot sources.
    type Provider: provisioning::Provider + 'static;

    /// Returns the device at one fencing level of a node; its BMC session is reused.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the inventory names no device or its secret cannot be decrypted.
    fn power(&self, at: &FenceLevel) -> Result<Arc<Self::Power>, Refusal>;

    /// Frees the BMC sessions that this member does not need: all of them unless it leads. Called every second.
    fn release_sessions(&self, _state: &ClusterState, _leads: bool) {}

    /// Returns a client for the provider's current configuration.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the configuration is unusable.
    fn provider(&self, provider: &Provider) -> Result<Self::Provider, Refusal>;

    /// Whether this member is permitted to ping.
    fn may_ping(&self) -> bool;

    /// Probes a node; see [`Prober::probe`].
    fn probe(
        &self,
        probe: &Probe,
        purpose: ProbePurpose,
        count: u32,
        interval: Duration,
    ) -> impl Future<Output = ProbeResponse> + Send;
}

pub struct Devices {
    seal: Seal,
    prober: Prober,
    agents: Agents,
    port: Arc<ipmi::Port>,
    bmcs: Mutex<Bmcs>,
    backends: Mutex<Backends>,
    /// Cloud clients for fencing through Ironic, with their tokens and connections.
    clouds: Clouds,
    /// Where the programs of `exec` providers are.
    programs: PathBuf,
}

/// Each BMC driver with the node that it was built for; it is rebuilt when the BMC's configuration changes.
type Bmcs = BTreeMap<(NodeId, usize), (Arc<Node>, Arc<Bmc>)>;
/// Each provider client with the configuration that it was built from; it is rebuilt when that changes.
type Backends = BTreeMap<ProviderId, (ProviderKind, Backend)>;

impl Devices {
    /// Creates an empty set; drivers are built on first use.
    pub fn new(seal: Seal, programs: PathBuf) -> Self {
        let (bmcs, backends, clouds) = (Mutex::default(), Mutex::default(), Clouds::new(seal.clone()));
        Devices {
            agents: Agents::new(seal.clone()),
            seal,
            prober: Prober::default(),
            port: ipmi::Port::new(),
            bmcs,
            backends,
            clouds,
            programs,
        }
    }

    fn bmc(&self, at: &FenceLevel, device: &FenceDevice) -> Result<Arc<Bmc>, Refusal> {
        let (node, level) = (&at.node.name, at.level);
        let mut bmcs = self.bmcs.lock();
        if let Some((cached, bmc)) = bmcs.get(&(node.clone(), level))
            && has_same_bmc(cached, &at.node, level)
        {
            return Ok(bmc.clone());
        }
        let open = |password| self.seal.open(Secret::BmcPassword(node), password).map_err(not_configured);
        let password = device.password().map(open).transpose()?.unwrap_or_default();
        let bmc = Arc::new(Bmc::from(device, &password, &self.port)?);
        bmcs.insert((node.clone(), level), (Arc::clone(&at.node), bmc.clone()));
        Ok(bmc)
    }
}

fn has_same_bmc(one: &Arc<Node>, other: &Arc<Node>, level: usize) -> bool {
    if Arc::ptr_eq(one, other) {
        return true;
    }
    let [one, other] = [one, other].map(|node| node.fencing.get(level).and_then(FenceDevice::bmc));
    one == other
}

fn not_configured(error: impl std::error::Error) -> Refusal {
    Refusal::NotConfigured(policies::causes(&error))
}

/// Decrypts the secrets of one provider.
pub(crate) fn unsealer(
    seal: &Seal,
    name: &ProviderId,
) -> impl Fn(&Sealed) -> Result<Zeroizing<Vec<u8>>, Refusal> {
    |sealed| seal.open(Secret::ProviderToken(name), sealed).map_err(not_configured)
}

impl Drivers for Devices {
    type Power = Driver;
    type Provider = Backend;

    fn power(&self, at: &FenceLevel) -> Result<Arc<Driver>, Refusal> {
        let (name, level) = (&at.node.name, at.level);
        let device = at.node.fencing.get(level);
        let device =
            device.ok_or_else(|| Refusal::NotConfigured(format!("fencing level {} of {name}", level + 1)))?;
        let bmc = device.bmc().map(|bmc| self.bmc(at, bmc)).transpose()?;
        let driver = match (device, bmc) {
            (FenceDevice::Agent { devices }, _) => {
                let agents = devices.iter().map(|device| self.agents.of_node(name, device));
                Driver::Agent(Outlets::new(agents.collect::<Result<_, _>>()?)?)
            }
            (FenceDevice::Ironic { provider, node, .. }, bmc) => {
                let provider = at.cloud.as_deref().ok_or_else(|| {
                    Refusal::NotConfigured(format!("provider {provider}, through which {name} is fenced"))
                })?;
                let node = node.parse::<NodeUuid>().map_err(not_configured)?;
                Driver::Ironic(Ironic::new(self.clouds.cloud(provider)?, node, bmc))
            }
            (FenceDevice::Ipmi { .. } | FenceDevice::Redfish { .. }, Some(bmc)) => Driver::Bmc(bmc),
            (FenceDevice::Ipmi { .. } | FenceDevice::Redfish { .. }, None) => {
                return Err(Refusal::NotConfigured(format!("{} has no BMC", device.place())));
            }
        };
        Ok(Arc::new(driver))
    }

    fn release_sessions(&self, state: &ClusterState, leads: bool) {
        self.port.keep_sessions(leads);
        self.bmcs.lock().retain(|(node, level), (cached, _)| {
            let Some(record) = state.nodes.get(node) else { return false };
            // Keep no old copy of the node in memory.
            let built_for = std::mem::replace(cached, Arc::clone(&record.node));
            has_same_bmc(&built_for, &record.node, *level)
        });
    }

    fn provider(&self, provider: &Provider) -> Result<Backend, Refusal> {
        let mut backends = self.backends.lock();
        if let Some((cached, backend)) = backends.get(&provider.name)
            && *cached == provider.kind
        {
            return Ok(backend.clone());
        }
        let context = ClusterContext { cluster: self.seal.cluster(), programs: &self.programs };
        let backend = Backend::new(&provider.kind, &unsealer(&self.seal, &provider.name), context);
        let backend = backend.map_err(provisioning::ProviderError::into_refusal)?;
        backends.insert(provider.name.clone(), (provider.kind.clone(), backend.clone()));
        Ok(backend)
    }

    fn may_ping(&self) -> bool {
        probe::may_ping()
    }

    async fn probe(
        &self,
        probe: &Probe,
        purpose: ProbePurpose,
        count: u32,
        interval: Duration,
    ) -> ProbeResponse {
        self.prober.probe(probe, purpose, count, interval).await
    }
}
