//! Probes what a service depends on: the links and gateways of its addresses, its volumes, and their storage.
//!
//! A [`Prober`] watches them on the active node, and a [`DependencyTester`] tests them on a spare. A server is powered off if the two
//! disagree, so a probe that shows nothing for certain says that it cannot tell. Whatever may block runs in a thread of its own.

mod clients;
mod comparison;
mod file_system;
mod follower;
mod gateway_check;
mod hang;
mod links;
mod pauses;
mod portals;
mod replicas;
mod tester;
mod volumes;
mod witnesses;
mod worker;
mod write_stall;

pub(super) use comparison::Comparer;
pub use gateway_check::GatewayCheck;
pub use links::LinkReadings;
pub use pauses::{Pauses, Probed};
pub(super) use replicas::ReplicaWatcher;
pub use tester::DependencyTester;

use super::network::{KnownGateways, Network, NetworkError};
use super::storage::StorageTarget;
use super::system::mounts::MountTable;
use clients::ClientProber;
use holder::{ClientProbe, ClientReading, DependencyReading, Observation, Probes};
use links::LinkProber;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use vocabulary::{Dependency, Millis, MountPath, ServiceMount};
use volumes::VolumeProber;
use worker::Pace;

/// Each reading with the time at which its probe began.
pub type DependencyReadings = BTreeMap<Dependency, (Millis, DependencyReading)>;
pub type FileSystemFailures = BTreeMap<MountPath, Observation<String>>;

type Locate = dyn Fn(&ServiceMount) -> Option<StorageTarget> + Send + Sync;

/// What the probes' threads share with each other and with the rest of the holder.
pub struct ProbeContext {
    pub pauses: Pauses,
    gateways: KnownGateways,
    wake: Box<dyn Fn() + Send + Sync>,
    locate: Box<Locate>,
}

impl ProbeContext {
    /// `wake` is called when a reading may have changed. `locate` says where a volume is, and may block.
    pub fn new(
        wake: impl Fn() + Send + Sync + 'static,
        locate: impl Fn(&ServiceMount) -> Option<StorageTarget> + Send + Sync + 'static,
    ) -> Arc<ProbeContext> {
        Arc::new(ProbeContext {
            pauses: Pauses::default(),
            gateways: KnownGateways::default(),
            wake: Box::new(wake),
            locate: Box::new(locate),
        })
    }
}

/// Probes what the last call of each method has listed. No method waits for a probe.
pub struct Prober {
    links: LinkProber,
    volumes: VolumeProber,
    clients: ClientProber,
}

impl Prober {
    pub fn new(context: &Arc<ProbeContext>) -> Prober {
        Prober {
            links: LinkProber::new(context.clone()),
            volumes: VolumeProber::new(context.clone()),
            clients: ClientProber::new(context.clone()),
        }
    }

    /// `network` is called only if there is a link to probe.
    pub fn observe_links<'a>(
        &mut self,
        probes: &Probes,
        members: &[IpAddr],
        network: impl Fn() -> &'a Result<Network, NetworkError>,
    ) -> LinkReadings {
        self.links.observe(probes, members, network)
    }

    /// `network` is called only if there is a service to ask.
    pub fn observe_services<'a>(
        &mut self,
        probes: &[ClientProbe],
        members: &[IpAddr],
        network: impl Fn() -> &'a Result<Network, NetworkError>,
    ) -> BTreeMap<IpAddr, ClientReading> {
        self.clients.observe(probes, members, network)
    }

    /// True also while a probe still hangs of a volume that is no longer listed.
    pub(super) fn has_volumes(&self) -> bool {
        self.volumes.has_connected()
    }

    /// `table` is called only if there is a file system to probe.
    pub fn observe_volumes<'a>(
        &mut self,
        probes: &Probes,
        table: impl Fn() -> &'a Result<MountTable, String>,
    ) -> (DependencyReadings, FileSystemFailures) {
        self.volumes.observe(&probes.volumes, Pace { interval: probes.interval, after: probes.after }, table)
    }
}

fn age(since: Millis, now: Millis) -> Millis {
    Millis(now.0.saturating_sub(since.0))
}
