//! What the holder's main loop shares with the threads that it starts.

mod locations;

use super::client::Client;
use super::exchange::HolderExchange;
use super::log_line;
use super::network::Announcer;
use super::probes::ProbeContext;
use super::storage::{self, StorageTarget};
use super::system::systemd;
use locations::Locations;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{HolderOrder, InstanceId, Service, ServiceMount};

/// A line that keeps coming is logged again after a pause of this length.
const REPEAT_AFTER: Duration = Duration::from_secs(20);

pub(super) struct NodeContext {
    pub(super) exchange: Arc<HolderExchange>,
    pub(super) client: Arc<Client>,
    pub(super) locations: Arc<Locations>,
    pub(super) probes: Arc<ProbeContext>,
    pub(super) announcer: Announcer,
    pub(super) run_dir: PathBuf,
    /// The [footprint](holder::HoldRecord::footprint) of each instance that has a record. It is set before a round's actions start.
    held: Mutex<Vec<Service>>,
    unit_files: Mutex<()>,
    /// When each line last came.
    logged: Mutex<BTreeMap<String, Instant>>,
}

impl NodeContext {
    pub(super) fn new(
        exchange: Arc<HolderExchange>,
        client: Arc<Client>,
        announcer: Announcer,
        run_dir: PathBuf,
    ) -> NodeContext {
        let locations = Arc::new(Locations::new(client.clone()));
        let probes = {
            let (exchange, locations) = (exchange.clone(), locations.clone());
            let locate =
                move |it: &ServiceMount| locations.known(it).or_else(|| locations.recent(it, true).ok());
            ProbeContext::new(move || exchange.wake(), locate)
        };

        NodeContext {
            exchange,
            client,
            locations,
            probes,
            announcer,
            run_dir,
            held: Mutex::default(),
            unit_files: Mutex::default(),
            logged: Mutex::default(),
        }
    }

    /// No instance gets a new part while this is held, so it must not be held for anything that may block.
    pub(super) fn lock_held(&self) -> MutexGuard<'_, Vec<Service>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the footprints, and returns the former ones.
    pub(super) fn set_held(&self, footprints: Vec<Service>) -> Vec<Service> {
        let mut held = self.lock_held();
        systemd::set_instances(&footprints);
        std::mem::replace(&mut held, footprints)
    }

    pub(super) fn footprint_of(&self, instance: &InstanceId) -> Option<Service> {
        self.lock_held().iter().find(|it| it.instance == *instance).cloned()
    }

    /// The footprints of the node's other instances.
    pub(super) fn neighbours_of(&self, instance: &InstanceId) -> Vec<Service> {
        self.lock_held().iter().filter(|it| it.instance != *instance).cloned().collect()
    }

    /// Where the volumes of the node's other instances are, as far as that is known.
    pub(super) fn volumes_beside(&self, instance: &InstanceId) -> Vec<StorageTarget> {
        let neighbours = self.neighbours_of(instance);
        neighbours.iter().flat_map(|it| &it.mounts).filter_map(|it| self.locations.known(it)).collect()
    }

    /// What the node has, and what it is about to take under this order. An instance may be listed for both.
    pub(super) fn held_and_assigned(&self, order: Option<&HolderOrder>) -> Vec<Service> {
        let assigned = order.into_iter().flat_map(HolderOrder::assignments).map(|it| &it.service);
        self.lock_held().iter().chain(assigned).cloned().collect()
    }

    /// The machines that this node must go on reaching: the members, and the storage of these mounts and of all that it holds.
    pub(super) fn peers(&self, mounts: &[ServiceMount]) -> Vec<IpAddr> {
        let held = Vec::from_iter(self.lock_held().iter().flat_map(|it| it.mounts.clone()));
        let targets = mounts.iter().chain(&held).filter_map(|it| self.locations.known(it));
        self.client.member_addresses().into_iter().chain(targets.flat_map(|it| storage::peers(&it))).collect()
    }

    /// Held by whoever writes unit files.
    pub(super) fn lock_unit_files(&self) -> MutexGuard<'_, ()> {
        self.unit_files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs a line that may come again in every round.
    pub(super) fn log_once(&self, line: &str) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        if logged.insert(line.to_owned(), Instant::now()).is_none() {
            log_line(format_args!("{line}"));
        }
    }
}
