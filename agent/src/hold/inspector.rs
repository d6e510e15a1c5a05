//! Reads what the node shows of the parts that the holder asks for: systemd, the network, the mount table and the devices, once each.
//! Adds what the probes of each instance's dependencies have found.

use super::context::NodeContext;
use super::network::{Network, NetworkError};
use super::probes::{LinkReadings, Prober};
use super::storage::{DeviceUse, StorageError, StorageTarget};
use super::system::mounts::MountTable;
use super::system::{packages, systemd, volume_links};
use super::task::Task;
use super::{now, storage};
use holder::{
    AddressReading, Device, Inspection, MountReading, Observation, Presence, ProbeReadings, Probes, Scope,
    UnitReading,
};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use vocabulary::{HolderOrder, INSPECTION_AGE_MAX, InstanceId, Millis, MountPath, ServiceMount, UnitName};

/// Minimum interval between scans of the devices, a little under two rounds. Higher: a stray mount is noticed later.
const DEVICES_EVERY: Millis = Millis(1_900);
/// How long a round waits for the devices. One whose storage is gone may take minutes to open.
const DEVICES_WAIT: Duration = Duration::from_millis(200);
const DISK_HANGS: &str = "a disk does not answer; see `journalctl -k`";

type Observations<Part, Reading> = BTreeMap<Part, Observation<Reading>>;

pub(super) struct Inspector {
    /// One for each instance, and for one that has left while a probe of it still hangs.
    probers: BTreeMap<InstanceId, Prober>,
    client_prober: Prober,
    watched: DeviceScanner,
    /// Each is scanned apart, so that another instance's disk that hangs cannot fail a planned move.
    handed_over: BTreeMap<InstanceId, DeviceScanner>,
    /// Stands in for `watched` while a disk hangs, so that this hides no mount of another.
    mounts_only: DeviceScanner,
}

/// Scans devices in a thread of its own, so its observations may be older than the round.
#[derive(Default)]
struct DeviceScanner {
    observations: Observations<Device, String>,
    scan: Option<Task<Observations<Device, String>>>,
    began: Millis,
}

/// The devices that a round needs from one scanner.
#[derive(Clone)]
struct ScanRequest {
    devices: BTreeMap<Device, ServiceMount>,
    own_mounts: Vec<ServiceMount>,
    kind: ScanKind,
    /// Only a scan that begins after this counts.
    after: Millis,
    /// How long the round waits for a new scan.
    wait: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanKind {
    Watch,
    Handover,
    /// Opens no device, so of a volume whose location is known it can show only a mount, and never that there is none.
    MountsOnly,
}

impl Inspector {
    pub(super) fn new(node: &NodeContext) -> Inspector {
        Inspector {
            probers: BTreeMap::new(),
            client_prober: Prober::new(&node.probes),
            watched: DeviceScanner::default(),
            handed_over: BTreeMap::new(),
            mounts_only: DeviceScanner::default(),
        }
    }

    pub(super) fn inspect(
        &mut self,
        node: &Arc<NodeContext>,
        scope: &Scope,
        order: Option<&HolderOrder>,
    ) -> Inspection {
        let devices = self.inspect_devices(node, scope, order);
        let units = inspect_units(scope);

        let (network, table) = (LazyCell::new(Network::read), LazyCell::new(MountTable::read));
        let addresses = inspect_addresses(scope, || &*network);
        let mounts = inspect_mounts(scope, || &*table);

        let members = node.client.member_addresses();
        let probed = self.probe_instances(node, scope, &members, || &*network, || &*table);
        let clients = self.client_prober.observe_services(&scope.clients, &members, || &*network);

        Inspection {
            units,
            addresses,
            mounts,
            devices,
            probed,
            clients,
            // Asked last: a shutdown or an upgrade that has stopped a unit has begun before.
            is_shutting_down: scope.has_instance && is_shutting_down(),
            is_changing_packages: scope.has_instance && packages::is_changing(),
            feeder: None,
        }
    }

    fn probe_instances<'a>(
        &mut self,
        node: &NodeContext,
        scope: &Scope,
        members: &[IpAddr],
        network: impl Fn() -> &'a Result<Network, NetworkError>,
        table: impl Fn() -> &'a Result<MountTable, String>,
    ) -> BTreeMap<InstanceId, ProbeReadings> {
        for instance in scope.probes.keys() {
            self.probers.entry(instance.clone()).or_insert_with(|| Prober::new(&node.probes));
        }

        let (nothing, mut probed) = (Probes::default(), BTreeMap::new());
        for (instance, prober) in &mut self.probers {
            let probes = scope.probes.get(instance).unwrap_or(&nothing);
            let (mut dependencies, file_system_failures) = prober.observe_volumes(probes, &table);
            let LinkReadings { dependencies: of_links, mut held } =
                prober.observe_links(probes, members, &network);

            dependencies.extend(of_links);
            held.iter_mut().for_each(|(ip, it)| it.claimed_by = node.announcer.claimed_by(*ip));
            probed.insert(instance.clone(), ProbeReadings { dependencies, file_system_failures, held });
        }

        self.probers.retain(|instance, prober| scope.probes.contains_key(instance) || prober.has_volumes());
        probed
    }

    fn inspect_devices(
        &mut self,
        node: &Arc<NodeContext>,
        scope: &Scope,
        order: Option<&HolderOrder>,
    ) -> Observations<Device, String> {
        let handed_over =
            Vec::from_iter(order.into_iter().flat_map(HolderOrder::handovers).map(|it| &it.service));
        let request = |devices, kind, wait| ScanRequest {
            devices,
            own_mounts: scope.own_mounts.clone(),
            kind,
            after: scope.devices_after,
            wait,
        };

        let (mut watched, mut observations) = (scope.devices.clone(), Observations::new());
        for service in &handed_over {
            let devices = watched.extract_if(.., |_, mount| service.mounts.contains(mount)).collect();
            let scanner = self.handed_over.entry(service.instance.clone()).or_default();
            observations.extend(scanner.observe(node, &request(devices, ScanKind::Handover, DEVICES_WAIT)));
        }
        // A scan that hangs is kept, so that the instance's next handover starts no second one.
        self.handed_over.retain(|instance, scanner| {
            handed_over.iter().any(|it| it.instance == *instance) || scanner.is_scanning()
        });

        // Neither a take-over nor a release waits for the devices of other instances.
        let is_urgent = !handed_over.is_empty() || order.is_some_and(|it| it.assignments().next().is_some());
        let watch = request(watched, ScanKind::Watch, if is_urgent { Duration::ZERO } else { DEVICES_WAIT });
        observations.extend(self.watched.observe(node, &watch));
        if self.watched.hangs() {
            observations
                .extend(self.mounts_only.observe(node, &ScanRequest { kind: ScanKind::MountsOnly, ..watch }));
        } else {
            self.mounts_only = DeviceScanner::default();
        }
        observations
    }
}

impl DeviceScanner {
    fn is_scanning(&mut self) -> bool {
        if let Some(observations) = Task::finished(&mut self.scan) {
            self.observations = observations;
        }
        self.scan.is_some()
    }

    fn age(&self) -> Millis {
        Millis(now().0.saturating_sub(self.began.0))
    }

    fn hangs(&self) -> bool {
        self.scan.is_some() && self.age() >= INSPECTION_AGE_MAX
    }

    fn observe(&mut self, node: &Arc<NodeContext>, request: &ScanRequest) -> Observations<Device, String> {
        let is_scanning = self.is_scanning();
        let is_asked_for = self.began <= request.after;
        let is_incomplete = request.devices.keys().any(|it| !self.observations.contains_key(it));
        let is_due = self.age() >= DEVICES_EVERY || is_asked_for || is_incomplete;

        if !is_scanning && is_due && !request.devices.is_empty() {
            let (node, scanned) = (node.clone(), request.clone());
            self.began = now();
            self.scan = Some(Task::start_quietly("devices", move || scan_devices(&node, &scanned)));
            if let Some(observations) = Task::finish_within(&mut self.scan, request.wait) {
                self.observations = observations;
            }
        } else if self.hangs() {
            return unreadable(now(), request.devices.keys(), &DISK_HANGS);
        }

        self.observations.retain(|device, _| request.devices.contains_key(device));
        self.observations.clone()
    }
}

fn scan_devices(node: &NodeContext, request: &ScanRequest) -> Observations<Device, String> {
    let at = now();
    let (wanted, is_handover) = (&request.devices, request.kind == ScanKind::Handover);

    let (mut unlocated, mut devices, mut targets) = (Vec::new(), Vec::new(), Vec::new());
    for (device, mount) in wanted {
        let asked = || is_handover.then(|| node.locations.recent(mount, false).ok())?;
        match node.locations.known(mount).or_else(asked) {
            Some(target) => {
                devices.push(device.clone());
                targets.push(target);
            }
            None => unlocated.push((device.clone(), &mount.mount.path)),
        }
    }

    let table = match MountTable::read() {
        Ok(table) => table,
        Err(error) => return unreadable(at, wanted.keys(), &error),
    };

    let mut observations = Observations::new();
    for (device, path) in unlocated {
        let presence = if is_handover && table.at(path, None).is_some() {
            Presence::Unreadable(format!("it may be what is mounted at {path}; check `findmnt {path}`"))
        } else {
            // A provider's storage admits only the node that has the instance, and the cluster revokes that access itself.
            Presence::Absent
        };
        observations.insert(device, Observation { at, presence });
    }
    for (device, presence) in devices.iter().zip(read_usage(node, request, &targets, &table)) {
        observations.insert(device.clone(), Observation { at, presence });
    }

    // A handover relies on no earlier search.
    let asked_at = if is_handover { at } else { request.after };
    let may_have_writer = |device: &Device| {
        let is_unclaimed = observations.get(device).is_some_and(|it| it.presence == Presence::Absent);
        is_unclaimed && wanted.get(device).is_some_and(is_on_linked_volume)
    };
    let (linked, targets): (Vec<&Device>, Vec<&StorageTarget>) =
        devices.iter().zip(&targets).filter(|(device, _)| may_have_writer(device)).unzip();

    for (device, writer) in linked.into_iter().zip(storage::raw_writers(&targets, asked_at)) {
        let presence = presence_of(writer.map(|it| it.to_string()));
        observations.insert(device.clone(), Observation { at, presence });
    }
    observations
}

fn is_on_linked_volume(wanted: &ServiceMount) -> bool {
    wanted.mount.path.is_link() || wanted.mount.lv.is_some()
}

fn read_usage(
    node: &NodeContext,
    request: &ScanRequest,
    targets: &[StorageTarget],
    table: &MountTable,
) -> Vec<Presence<String>> {
    if request.kind == ScanKind::MountsOnly {
        let presence = |mount: Option<DeviceUse>| match mount {
            Some(mount) => Presence::Present(mount.to_string()),
            None => Presence::Unreadable(DISK_HANGS.to_owned()),
        };
        return storage::visible_mounts(targets, table).into_iter().map(presence).collect();
    }

    let own = Vec::from_iter(request.own_mounts.iter().filter_map(|it| node.locations.known(it)));
    let presence = |usage: Result<Option<DeviceUse>, StorageError>| match usage {
        Ok(usage) => presence_of(usage.map(|it| it.to_string())),
        Err(error) => Presence::Unreadable(error.to_string()),
    };
    storage::usage(targets, &own, table).into_iter().map(presence).collect()
}

fn is_shutting_down() -> bool {
    systemd::expect_responsive().and_then(|()| systemd::is_shutting_down()).is_ok_and(|it| it)
}

fn inspect_units(scope: &Scope) -> Observations<UnitName, UnitReading> {
    let at = now();
    if scope.units.is_empty() {
        return Observations::new();
    }

    // Waiting for a stalled systemd in every round would delay all other findings.
    let units = Vec::from_iter(scope.units.iter().cloned());
    match systemd::expect_responsive().and_then(|()| systemd::read(&units)) {
        Ok(units) => {
            units.into_iter().map(|(unit, it)| (unit, Observation { at, presence: it.into() })).collect()
        }
        Err(error) => unreadable(at, scope.units.iter(), &error),
    }
}

fn inspect_addresses<'a>(
    scope: &Scope,
    network: impl FnOnce() -> &'a Result<Network, NetworkError>,
) -> Observations<IpAddr, AddressReading> {
    let at = now();
    if scope.addresses.is_empty() {
        return Observations::new();
    }
    let network = match network() {
        Ok(network) => network,
        Err(error) => return unreadable(at, scope.addresses.iter(), error),
    };

    let observe = |ip: &IpAddr| {
        let mut placed = scope.placed.iter().filter(|it| it.address.address.ip == *ip);
        let reading = network.find(*ip).map(|interface| AddressReading {
            interface: interface.to_owned(),
            is_complete: placed.all(|it| network.is_complete(it)),
        });
        (*ip, Observation { at, presence: presence_of(reading) })
    };
    scope.addresses.iter().map(observe).collect()
}

fn inspect_mounts<'a>(
    scope: &Scope,
    table: impl FnOnce() -> &'a Result<MountTable, String>,
) -> Observations<MountPath, MountReading> {
    let at = now();
    if scope.paths.is_empty() {
        return Observations::new();
    }
    let table = match table() {
        Ok(table) => table,
        Err(error) => return unreadable(at, scope.paths.keys(), error),
    };

    let observe = |path: &MountPath, connection| {
        let presence = match path.is_link() {
            true => volume_links::read(path, connection).map_or_else(Presence::Unreadable, presence_of),
            false => presence_of(table.at(path, connection)),
        };
        Observation { at, presence }
    };
    scope.paths.iter().map(|(path, connection)| (path.clone(), observe(path, connection.as_ref()))).collect()
}

fn presence_of<T>(reading: Option<T>) -> Presence<T> {
    reading.map_or(Presence::Absent, Presence::Present)
}

fn unreadable<'a, Part: Clone + Ord + 'a, Reading>(
    at: Millis,
    parts: impl Iterator<Item = &'a Part>,
    error: &impl Display,
) -> Observations<Part, Reading> {
    parts
        .map(|part| (part.clone(), Observation { at, presence: Presence::Unreadable(error.to_string()) }))
        .collect()
}
