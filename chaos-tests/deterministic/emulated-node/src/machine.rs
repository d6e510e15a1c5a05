//! What is set up on an emulated node, and what the holder's actions do to it. A test may change all of it, as an administrator would.

mod faults;
mod network;
mod probes;

pub use faults::Fault;
pub use network::Lan;

use core::net::IpAddr;
use faults::{Owner, PartOwners, may_be_same};
use holder::{
    Action, ActionError, ActionResult, Activity, AddressReading, CheckError, Inspection, LastStop,
    MountReading, MountSource, Observation, Outcome, PlacedAddress, Presence, Scope, UnitReading,
    VolumeConnection, VolumeReading,
};
use probes::ProbeResults;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{InstanceId, Millis, Mount, MountPath, Owners, Service, UnitName, Volume, Wwid};

const INTERFACE: &str = "eth0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitState {
    /// The number differs for each start.
    Running(u64),
    Crashed,
    /// systemd calls it stopped, but its processes run.
    Abandoned,
    /// Its processes are gone, but what it had set up may not be. `is_shown` ends with a reload.
    StopFailed {
        is_shown: bool,
    },
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// Those of the whole node.
    pub faults: BTreeSet<Fault>,
    /// Those that reach only the units, volumes and addresses of one instance. `RunIsFull` and those of the devices' inspection cannot.
    pub instance_faults: BTreeSet<(InstanceId, Fault)>,
    /// A unit that is not listed is stopped.
    pub units: BTreeMap<UnitName, UnitState>,
    /// With the links.
    pub mounts: BTreeMap<MountPath, Volume>,
    /// The volumes that have an active logical volume.
    pub activated: BTreeSet<Volume>,
    pub addresses: BTreeSet<IpAddr>,
    /// It is probed for the addresses that name no gateway.
    pub default_router: Option<IpAddr>,
    /// Only the holder process knows this.
    pub(crate) has_router_answered: bool,
    /// `None` in a world that does not play the clients' network. The node then reports nothing of it.
    pub lan: Option<Lan>,
    pub connected: BTreeSet<Volume>,
    /// What the volumes show. One that is not listed has no WWID.
    pub wwids: BTreeMap<Volume, Wwid>,
    /// The units that `[hold]` does not allow.
    pub own_units: BTreeSet<UnitName>,
    /// The units that may start.
    pub permits: BTreeSet<UnitName>,
    /// The mounts whose file system has aborted. That ends with the unmount.
    pub aborted: BTreeSet<MountPath>,
    /// The checks that do not pass, by their unit. The check of the whole service has none.
    pub check_errors: BTreeMap<Option<UnitName>, CheckError>,
    pub is_changing_packages: bool,
    pub is_shutting_down: bool,
    /// The sessions with a storage that does not answer were ended, so its I/O fails instead of waiting.
    pub is_io_aborted: bool,
    /// The holder has killed the shell of [`Fault::ShellInMount`].
    pub has_killed_shell: bool,
    /// The mounts that the units are bound to.
    pub bound: BTreeSet<MountPath>,
    /// The units that somebody, perhaps the holder, has stopped since they last ran.
    stopped: BTreeSet<UnitName>,
    /// `NRestarts`.
    restarts: BTreeMap<UnitName, u32>,
    /// The number of every device that is connected now.
    device_number: u64,
    /// The mounts of devices that are gone, with their number.
    stale_mounts: BTreeMap<MountPath, u64>,
    probed: BTreeMap<InstanceId, ProbeResults>,
    owners: PartOwners,
    /// The volume of each connection, by the connection's device.
    devices: BTreeMap<String, Volume>,
    starts: u64,
}

fn device_of(volume: &Volume) -> String {
    format!("/dev/{}-{}", volume.provider, volume.volume)
}

fn node_fault(why: String) -> ActionResult<Volume> {
    Err(ActionError::Node(why))
}

impl Machine {
    pub(crate) fn rebooted(&self) -> Machine {
        let Machine { faults, instance_faults, wwids, own_units, check_errors, default_router, lan, .. } =
            self.clone();
        Machine {
            faults,
            instance_faults,
            wwids,
            own_units,
            check_errors,
            default_router,
            lan,
            ..Machine::default()
        }
    }

    /// True if the unit has processes.
    pub fn runs(&self, unit: &UnitName) -> bool {
        match self.units.get(unit) {
            Some(UnitState::Running(_)) => !self.unit_has(unit, Fault::BrokenService),
            Some(UnitState::Abandoned) => true,
            Some(UnitState::Crashed | UnitState::StopFailed { .. }) | None => false,
        }
    }

    pub fn has_mounted(&self, volume: &Volume) -> bool {
        self.mounts.values().any(|it| it == volume)
    }

    /// As `systemctl start`, also by the holder. Does nothing without a permit.
    pub fn start_unit(&mut self, unit: &UnitName) {
        if !self.permits.contains(unit) || matches!(self.units.get(unit), Some(UnitState::Running(_))) {
            return;
        }

        let owner = self.owners.units.get(unit);
        let fails = self.has_for(owner, Fault::BrokenService) || self.mount_has(owner, Fault::VolumeErrors);
        self.starts += 1;
        self.units
            .insert(unit.clone(), if fails { UnitState::Crashed } else { UnitState::Running(self.starts) });
        self.stopped.remove(unit);
        self.restarts.remove(unit);
    }

    /// As `systemctl stop`, also by the holder.
    pub fn stop_unit(&mut self, unit: &UnitName) {
        if !self.runs(unit) {
            return;
        }

        if self.unit_has(unit, Fault::SurvivingProcesses) {
            self.units.insert(unit.clone(), UnitState::Abandoned);
        } else if self.unit_has(unit, Fault::FailingStop) {
            self.units.insert(unit.clone(), UnitState::StopFailed { is_shown: true });
        } else {
            self.units.remove(unit);
            self.stopped.insert(unit.clone());
        }
    }

    /// A unit with `Restart=always` runs again after a crash, which no inspection need have seen.
    pub fn restart_by_systemd(&mut self, unit: &UnitName) {
        let has_run = matches!(self.units.get(unit), Some(UnitState::Running(_) | UnitState::Crashed));
        if has_run && self.permits.contains(unit) {
            self.starts += 1;
            self.units.insert(unit.clone(), UnitState::Running(self.starts));
            *self.restarts.entry(unit.clone()).or_default() += 1;
        }
    }

    /// The kernel removes the volumes' devices. Their mounts stay, and a new connection gets a new device.
    pub fn lose_devices(&mut self) {
        for path in self.mounts.keys() {
            self.stale_mounts.entry(path.clone()).or_insert(self.device_number);
        }
        self.device_number += 1;
    }

    /// True if no mount has aborted or lost its device.
    pub fn can_write(&self) -> bool {
        self.mounts.keys().all(|it| !self.aborted.contains(it) && !self.stale_mounts.contains_key(it))
    }

    /// As `systemctl reset-failed`.
    pub fn reset_failed(&mut self) {
        self.units.retain(|_, state| matches!(state, UnitState::Running(_) | UnitState::Abandoned));
    }

    /// As `systemctl daemon-reload`, which erases the results of stop commands.
    pub fn reload_systemd(&mut self) {
        for state in self.units.values_mut() {
            if let UnitState::StopFailed { is_shown } = state {
                *is_shown = false;
            }
        }
    }

    /// Why `[hold]` does not allow the service.
    pub(crate) fn objection(&self, service: &Service) -> Option<String> {
        let unit = service.units.iter().find(|it| self.own_units.contains(it))?;
        Some(format!("[hold] does not allow {unit}"))
    }

    /// What a spare finds in advance.
    pub(crate) fn lacks(&self, instance: &InstanceId) -> Vec<String> {
        Vec::from_iter(
            self.has_for(Some(instance), Fault::LacksUnit).then(|| "the unit is not installed".to_owned()),
        )
    }

    /// True while a fault keeps the action from ending.
    pub(crate) fn delays(&self, instance: &InstanceId, action: &Action<Volume>) -> bool {
        let owner = Some(instance);
        let is_check = matches!(action, Action::CheckFileSystem { .. });
        let is_slow_check = is_check && self.has_for(owner, Fault::SlowCheck) && !self.is_io_aborted;
        let is_slow_start = matches!(action, Action::Start(_)) && self.has_for(owner, Fault::SlowStart);

        let opens_volume = matches!(action, Action::CheckFileSystem { .. } | Action::Mount { .. });
        let uses_mount =
            matches!(action, Action::Start(_) | Action::Stop(_) | Action::Kill(_) | Action::Unmount(_));
        let hangs = [Fault::VolumeHangs, Fault::WritesHang].into_iter().any(|hang| {
            (opens_volume && self.has_for(owner, hang)) || (uses_mount && self.mount_has(owner, hang))
        });
        is_slow_check || is_slow_start || hangs
    }

    pub(crate) fn inspect(&mut self, scope: &Scope, now: Millis) -> Inspection {
        fn observe<T>(at: Millis, reading: Option<T>) -> Observation<T> {
            Observation { at, presence: reading.map_or(Presence::Absent, Presence::Present) }
        }

        let running = self.units.iter().filter(|(_, state)| matches!(state, UnitState::Running(_)));
        let broken = running.map(|(unit, _)| unit).filter(|it| self.unit_has(it, Fault::BrokenService));
        let crashed = Vec::from_iter(broken.map(|it| (it.clone(), UnitState::Crashed)));
        self.units.extend(crashed);

        let is_changing_packages = scope.has_instance && self.is_changing_packages;
        let is_shutting_down = scope.has_instance && self.is_shutting_down;
        let mut inspection = Inspection { is_changing_packages, is_shutting_down, ..Inspection::default() };
        self.has_router_answered |= self.default_router.is_some_and(|it| self.reaches(it));
        self.probed.retain(|instance, _| scope.probes.contains_key(instance));
        for (instance, probes) in &scope.probes {
            inspection.probed.insert(instance.clone(), self.probe(instance, probes, now));
        }
        for probe in &scope.clients {
            inspection.clients.extend(self.ask_service(probe, now).map(|it| (probe.address.address.ip, it)));
        }

        for unit in &scope.units {
            inspection.units.insert(unit.clone(), Observation { at: now, presence: self.read_unit(unit) });
        }
        for ip in &scope.addresses {
            let reading = || AddressReading { interface: INTERFACE.to_owned(), is_complete: true };
            inspection.addresses.insert(*ip, observe(now, self.addresses.contains(ip).then(reading)));
        }
        for (path, connection) in &scope.paths {
            let device = Some(self.stale_mounts.get(path).copied().unwrap_or(self.device_number));
            let reading = self.mounts.get(path).map(device_of).map(|source| match connection {
                Some(it) if it.source.what == source && it.device == device => MountReading::Volume,
                Some(_) | None => MountReading::Other { source, hides_volume: false },
            });
            inspection.mounts.insert(path.clone(), observe(now, reading));
        }
        for device in scope.devices.keys().filter(|_| !self.has(Fault::SlowDevices)) {
            let observation = match self.has(Fault::UnreadableDevices) {
                true => Observation {
                    at: now,
                    presence: Presence::Unreadable("a disk does not answer".to_owned()),
                },
                false => observe(now, self.usage(&device.volume)),
            };
            inspection.devices.insert(device.clone(), observation);
        }
        inspection
    }

    fn read_unit(&self, unit: &UnitName) -> Presence<UnitReading> {
        if self.unit_has(unit, Fault::StalledSystemd) {
            return Presence::Unreadable("systemd does not answer".to_owned());
        }

        let restarts = self.restarts.get(unit).copied().unwrap_or_default();
        let inactive = UnitReading { restarts, ..UnitReading::inactive(unit) };
        let failed = |last_stop| UnitReading {
            activity: Activity::Down(format!("{unit} has failed")),
            last_stop,
            ..inactive.clone()
        };
        Presence::from(match self.units.get(unit) {
            None => UnitReading { was_stopped: self.stopped.contains(unit), ..inactive },
            Some(UnitState::Running(start)) => UnitReading {
                activity: Activity::Active,
                invocation: start.to_string(),
                in_use: Some(unit.clone()),
                ..inactive
            },
            Some(UnitState::Abandoned) => UnitReading { in_use: Some(unit.clone()), ..inactive },
            Some(UnitState::StopFailed { is_shown: true }) => failed(LastStop::Failed(unit.clone())),
            Some(UnitState::Crashed | UnitState::StopFailed { is_shown: false }) => {
                failed(LastStop::NotShown)
            }
        })
    }

    /// Volumes with one WWID are one disk.
    fn usage(&self, volume: &Volume) -> Option<String> {
        let wwid = self.wwids.get(volume);
        let is_same_disk =
            |other: &Volume| other == volume || (wwid.is_some() && self.wwids.get(other) == wwid);
        let (path, _) =
            self.mounts.iter().find(|(path, mounted)| !path.is_link() && is_same_disk(mounted))?;
        Some(format!("{} is mounted at {path}; run `umount {path}`", device_of(volume)))
    }

    pub(crate) fn perform(&mut self, instance: &InstanceId, action: &Action<Volume>) -> ActionResult<Volume> {
        let owner = Some(instance);
        let needs_systemd = matches!(
            action,
            Action::Admit(_)
                | Action::Mount { .. }
                | Action::Unmount(_)
                | Action::Start(_)
                | Action::Stop(_)
                | Action::Kill(_)
                | Action::Abort { .. }
        );
        if needs_systemd && self.has_for(owner, Fault::StalledSystemd) {
            return node_fault("systemd does not answer".to_owned());
        }

        match action {
            Action::Admit(service) => {
                self.owners.note(service);
                self.objection(service).or(self.lacks(instance).pop()).map_or(Ok(Outcome::Done), node_fault)
            }
            Action::LocateAddress { address, .. } => Ok(Outcome::AddressLocated(PlacedAddress {
                address: address.clone(),
                interface: INTERFACE.to_owned(),
            })),
            Action::ProbeAddresses { ignored, .. } if self.is_probe_answered(owner, ignored) => {
                Err(ActionError::AddressTaken("another machine answers on the address".to_owned()))
            }
            Action::AddAddress(_) if self.has_for(owner, Fault::NoCarrier) => {
                node_fault(format!("{INTERFACE} is down"))
            }
            Action::AddAddress(placed) => {
                self.addresses.insert(placed.address.address.ip);
                Ok(Outcome::Done)
            }
            Action::RemoveAddress(placed) => {
                self.addresses.remove(&placed.address.address.ip);
                Ok(Outcome::Done)
            }

            Action::LocateVolume { wanted, .. } => Ok(Outcome::VolumeLocated(wanted.volume())),
            Action::Connect { target, .. } => {
                self.is_io_aborted = false;
                self.connect(owner, target)
            }
            Action::Abort { addresses, .. } => {
                self.addresses.retain(|ip| addresses.iter().all(|it| it.address.address.ip != *ip));
                self.is_io_aborted = true;
                Ok(Outcome::Done)
            }
            Action::Reserve { .. } | Action::WatchVolume { key: Some(_), .. } => {
                Ok(Outcome::Volume(VolumeReading::Reserved { weakness: None }))
            }
            Action::WatchVolume { key: None, .. } => Ok(Outcome::Volume(VolumeReading::NothingToRead)),
            Action::Activate(wanted) => self.activate(owner, &wanted.volume()),
            Action::CheckFileSystem { mount, .. } if mount.path.is_link() => {
                self.reach_storage(owner).map(|()| Outcome::Done)
            }
            Action::CheckFileSystem { connection, .. } => self.check(owner, connection),
            Action::Mount { mount, connection } => self.mount(owner, &mount.path, connection),
            Action::Unmount(path) => self.unmount(owner, path),
            Action::Disconnect { target, .. } => match self.usage(target) {
                Some(usage) => Err(ActionError::InUse(usage)),
                None => {
                    self.activated.remove(target);
                    self.connected.remove(target);
                    Ok(Outcome::Done)
                }
            },

            Action::Permit { units, .. } => {
                self.permits.extend(units.iter().cloned());
                Ok(Outcome::Done)
            }
            Action::Revoke(units) => {
                self.permits.retain(|it| !units.contains(it));
                Ok(Outcome::Done)
            }
            Action::LoadUnitFiles { service, unbound } => {
                self.bind_units(service, unbound);
                Ok(Outcome::Done)
            }
            Action::Start(unit) if !self.permits.contains(unit) => {
                node_fault(format!("{unit} has no permit"))
            }
            Action::Start(unit) => {
                self.start_unit(unit);
                Ok(Outcome::Done)
            }
            Action::Stop(unit) | Action::Kill(unit) if self.resists_stop(action) => {
                Err(ActionError::Stalled(format!("{unit} has not stopped yet")))
            }
            Action::Stop(unit) => {
                self.stop_unit(unit);
                Ok(Outcome::Done)
            }
            Action::Kill(unit) => {
                self.end_fault(instance, Fault::Deadlock);
                self.stop_unit(unit);
                Ok(Outcome::Done)
            }
            Action::FindUsers { .. } => Ok(Outcome::Users(self.other_users(owner))),
            Action::EndUsers(_) => {
                let users = self.other_users(owner);
                self.has_killed_shell |= self.end_fault(instance, Fault::ShellInMount);
                Ok(Outcome::Users(users))
            }

            Action::CheckService { unit, addresses, .. } => {
                Ok(Outcome::Checked(self.answer_check(owner, unit, addresses)))
            }
            Action::FindOwners(_) => Ok(Outcome::Owners(Owners::default())),
            Action::FindWarnings(_) => Ok(Outcome::Warnings(vec![])),
            Action::DescribeVolume { connection, .. } => {
                let wwid = self.devices.get(&connection.source.what).and_then(|it| self.wwids.get(it));
                Ok(Outcome::VolumeDescribed { wwid: wwid.cloned(), warnings: vec![] })
            }
            Action::ProbeAddresses { .. } | Action::CompareStorageAddresses { .. } | Action::Clear => {
                Ok(Outcome::Done)
            }
        }
    }

    /// True for a stop that the executor would give up waiting for.
    pub(crate) fn resists_stop(&self, action: &Action<Volume>) -> bool {
        let (Action::Stop(unit) | Action::Kill(unit)) = action else { return false };
        let is_killed = matches!(action, Action::Kill(_)) && !self.unit_has(unit, Fault::SurvivingProcesses);
        self.unit_has(unit, Fault::Deadlock) && self.runs(unit) && !is_killed
    }

    fn other_users(&self, owner: Owner<'_>) -> Vec<String> {
        Vec::from_iter(
            self.mount_has(owner, Fault::ShellInMount)
                .then(|| "process 4711 (bash) uses the mount".to_owned()),
        )
    }

    fn connect(&mut self, owner: Owner<'_>, volume: &Volume) -> ActionResult<Volume> {
        if self.has_for(owner, Fault::CannotConnect) {
            return node_fault("no path to the storage".to_owned());
        }
        self.reach_storage(owner)?;

        self.connected.insert(volume.clone());
        self.devices.insert(device_of(volume), volume.clone());
        let connection = VolumeConnection {
            source: MountSource { what: device_of(volume), is_block: true },
            device: Some(self.device_number),
            wwid: self.wwids.get(volume).cloned(),
        };
        Ok(Outcome::Connected(connection))
    }

    fn activate(&mut self, owner: Owner<'_>, volume: &Volume) -> ActionResult<Volume> {
        if self.mounts.get(&Mount::link_to(&volume.volume).path) != Some(volume) {
            return Err(ActionError::Volume(format!("no linked volume has the group of {}", volume.volume)));
        }

        let connected = self.connect(owner, volume)?;
        self.activated.insert(volume.clone());
        Ok(connected)
    }

    fn check(&self, owner: Owner<'_>, connection: &VolumeConnection) -> ActionResult<Volume> {
        self.reach_storage(owner)?;

        let device = &connection.source.what;
        match self.devices.get(device).and_then(|volume| self.usage(volume)) {
            Some(usage) => Err(ActionError::InUse(usage)),
            None if self.has_for(owner, Fault::DamagedVolume) => {
                Err(ActionError::Volume(format!("the volume fails its check; run `e2fsck {device}`")))
            }
            None => Ok(Outcome::Done),
        }
    }

    fn reach_storage(&self, owner: Owner<'_>) -> Result<(), ActionError> {
        match self.storage_failure(owner) {
            Some((_, why)) => Err(ActionError::Unreachable(format!("{why}; check the storage"))),
            None => Ok(()),
        }
    }

    fn mount(
        &mut self,
        owner: Owner<'_>,
        path: &MountPath,
        connection: &VolumeConnection,
    ) -> ActionResult<Volume> {
        if self.has_for(owner, Fault::VolumeErrors) || connection.device != Some(self.device_number) {
            return Err(ActionError::Volume(format!("cannot mount {path}")));
        }

        if !self.mounts.contains_key(path) {
            self.forget_mount(path);
        }
        self.mounts.extend(self.devices.get(&connection.source.what).map(|it| (path.clone(), it.clone())));
        Ok(Outcome::Done)
    }

    fn unmount(&mut self, owner: Owner<'_>, path: &MountPath) -> ActionResult<Volume> {
        let is_probed = self.probed.values().any(|it| it.busy.contains(path));
        let is_busy =
            self.has_for(owner, Fault::BusyMount) || self.has_for(owner, Fault::ShellInMount) || is_probed;
        if is_busy && self.mounts.contains_key(path) {
            return node_fault(format!("{path} is busy"));
        }

        self.forget_mount(path);
        Ok(Outcome::Done)
    }

    fn forget_mount(&mut self, path: &MountPath) {
        self.mounts.remove(path);
        self.aborted.remove(path);
        self.stale_mounts.remove(path);
    }

    /// systemd stops a unit that is bound to a mount that is not there.
    fn bind_units(&mut self, service: &Service, unbound: &[MountPath]) {
        let paths = service.file_systems().map(|it| it.mount.path.clone());
        let bound = Vec::from_iter(paths.filter(|it| !unbound.contains(it)));
        if bound.iter().any(|it| !self.mounts.contains_key(it)) {
            service.units.iter().for_each(|it| self.stop_unit(it));
        }

        self.bound.retain(|it| !may_be_same(Some(&service.instance), self.owners.paths.get(it)));
        self.bound.extend(bound);
    }

    fn answer_check(
        &self,
        owner: Owner<'_>,
        unit: &Option<UnitName>,
        addresses: &[IpAddr],
    ) -> Result<(), CheckError> {
        let lacks_address = addresses.first().is_some_and(|it| !self.addresses.contains(it));
        let lacks_volume =
            self.mount_has(owner, Fault::VolumeErrors) || self.mount_has(owner, Fault::VolumeHangs);
        let is_asked = |name: &UnitName| {
            unit.as_ref().is_none_or(|it| it == name) && may_be_same(owner, self.owners.units.get(name))
        };
        let has_crashed =
            self.units.iter().any(|(name, state)| is_asked(name) && *state == UnitState::Crashed);

        if self.has_for(owner, Fault::BrokenService)
            || self.has_for(owner, Fault::Deadlock)
            || has_crashed
            || lacks_address
            || lacks_volume
        {
            return Err(CheckError::Failed("the check fails".to_owned()));
        }
        self.check_errors.get(unit).cloned().map_or(Ok(()), Err)
    }
}
