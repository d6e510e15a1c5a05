//! What is set up on an emulated node, and what the holder's actions do to it. A test may change all of it, as an administrator would.

use core::net::IpAddr;
use holder::{
    Action, ActionError, ActionResult, Activity, AddressReading, CheckError, Inspection, LastStop,
    MountReading, MountSource, Observation, Outcome, PlacedAddress, Presence, Scope, UnitReading,
    VolumeConnection, VolumeReading,
};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, MountPath, Owners, Service, UnitName, Volume, Wwid};

const INTERFACE: &str = "eth0";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A spare reports this in advance, and refuses the service.
    LacksUnit,
    RunIsFull,
    CannotConnect,
    DamagedVolume,
    /// The file system check lasts as long as this fault.
    SlowCheck,
    BusyMount,
    /// Another machine answers the probe.
    AddressTaken,
    /// A start lasts as long as this fault.
    SlowStart,
    /// Running units fail, and so does each start.
    BrokenService,
    /// The stop command fails, and systemd ends the processes.
    FailingStop,
    /// A stop leaves the processes running.
    SurvivingProcesses,
    /// systemd does not answer.
    StalledSystemd,
    /// An inspection of the devices lasts as long as this fault.
    SlowDevices,
    /// No device can be opened.
    UnreadableDevices,
}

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
    pub faults: BTreeSet<Fault>,
    /// A unit that is not listed is stopped.
    pub units: BTreeMap<UnitName, UnitState>,
    pub mounts: BTreeMap<MountPath, Volume>,
    pub addresses: BTreeSet<IpAddr>,
    pub connected: BTreeSet<Volume>,
    /// What the volumes show. One that is not listed has no WWID.
    pub wwids: BTreeMap<Volume, Wwid>,
    /// The units that `[hold]` does not allow.
    pub own_units: BTreeSet<UnitName>,
    /// The units that may start.
    pub permits: BTreeSet<UnitName>,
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
        let Machine { faults, wwids, own_units, .. } = self.clone();
        Machine { faults, wwids, own_units, ..Machine::default() }
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// True if the unit has processes.
    pub fn runs(&self, unit: &UnitName) -> bool {
        match self.units.get(unit) {
            Some(UnitState::Running(_)) => !self.has(Fault::BrokenService),
            Some(UnitState::Abandoned) => true,
            Some(UnitState::Crashed | UnitState::StopFailed { .. }) | None => false,
        }
    }

    pub fn has_mounted(&self, volume: &Volume) -> bool {
        self.mounts.values().any(|it| it == volume)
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
    pub(crate) fn lacks(&self) -> Vec<String> {
        Vec::from_iter(self.has(Fault::LacksUnit).then(|| "the unit is not installed".to_owned()))
    }

    /// True while a fault keeps the action from ending.
    pub(crate) fn delays(&self, action: &Action<Volume>) -> bool {
        let is_slow_check = matches!(action, Action::CheckFileSystem { .. }) && self.has(Fault::SlowCheck);
        let is_slow_start = matches!(action, Action::Start(_)) && self.has(Fault::SlowStart);
        is_slow_check || is_slow_start
    }

    pub(crate) fn inspect(&mut self, scope: &Scope, now: Millis) -> Inspection {
        fn observe<T>(at: Millis, reading: Option<T>) -> Observation<T> {
            Observation { at, presence: reading.map_or(Presence::Absent, Presence::Present) }
        }

        if self.has(Fault::BrokenService) {
            let running = self.units.values_mut().filter(|it| matches!(it, UnitState::Running(_)));
            running.for_each(|it| *it = UnitState::Crashed);
        }

        let mut inspection = Inspection::default();
        for unit in &scope.units {
            inspection.units.insert(unit.clone(), Observation { at: now, presence: self.read_unit(unit) });
        }
        for ip in &scope.addresses {
            let reading = || AddressReading { interface: INTERFACE.to_owned(), is_complete: true };
            inspection.addresses.insert(*ip, observe(now, self.addresses.contains(ip).then(reading)));
        }
        for (path, connection) in &scope.paths {
            let reading = self.mounts.get(path).map(device_of).map(|source| match connection {
                Some(connection) if connection.source.what == source => MountReading::Volume,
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
        if self.has(Fault::StalledSystemd) {
            return Presence::Unreadable("systemd does not answer".to_owned());
        }

        let inactive = UnitReading::inactive(unit);
        let failed = |last_stop| UnitReading {
            activity: Activity::Down(format!("{unit} has failed")),
            last_stop,
            ..inactive.clone()
        };
        Presence::from(match self.units.get(unit) {
            None => inactive,
            Some(UnitState::Running(start)) => UnitReading {
                activity: Activity::Active,
                invocation: start.to_string(),
                in_use: Some(unit.clone()),
                last_stop: LastStop::Clean,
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
        let (path, _) = self.mounts.iter().find(|(_, mounted)| is_same_disk(mounted))?;
        Some(format!("{} is mounted at {path}; run `umount {path}`", device_of(volume)))
    }

    pub(crate) fn perform(&mut self, action: &Action<Volume>) -> ActionResult<Volume> {
        let needs_systemd = matches!(
            action,
            Action::Admit(_) | Action::Mount { .. } | Action::Unmount(_) | Action::Start(_) | Action::Stop(_)
        );
        if needs_systemd && self.has(Fault::StalledSystemd) {
            return node_fault("systemd does not answer".to_owned());
        }

        match action {
            Action::Admit(service) => {
                self.objection(service).or(self.lacks().pop()).map_or(Ok(Outcome::Done), node_fault)
            }
            Action::LocateAddress { address, .. } => Ok(Outcome::AddressLocated(PlacedAddress {
                address: address.clone(),
                interface: INTERFACE.to_owned(),
            })),
            Action::ProbeAddresses(_) if self.has(Fault::AddressTaken) => {
                Err(ActionError::AddressTaken("another machine answers on the address".to_owned()))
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
            Action::Connect { target, .. } => self.connect(target),
            Action::Reserve { .. } | Action::WatchVolume { key: Some(_), .. } => {
                Ok(Outcome::Volume(VolumeReading::Reserved { weakness: None }))
            }
            Action::WatchVolume { key: None, .. } => Ok(Outcome::Volume(VolumeReading::NothingToRead)),
            Action::CheckFileSystem { connection, .. } => self.check(connection),
            Action::Mount { mount, connection } => {
                self.mounts.extend(
                    self.devices.get(&connection.source.what).map(|it| (mount.path.clone(), it.clone())),
                );
                Ok(Outcome::Done)
            }
            Action::Unmount(path) if self.has(Fault::BusyMount) && self.mounts.contains_key(path) => {
                node_fault(format!("{path} is busy"))
            }
            Action::Unmount(path) => {
                self.mounts.remove(path);
                Ok(Outcome::Done)
            }
            Action::Disconnect { target, .. } => match self.usage(target) {
                Some(usage) => Err(ActionError::InUse(usage)),
                None => {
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
            Action::Clear => {
                self.permits.clear();
                Ok(Outcome::Done)
            }
            Action::Start(unit) => self.start(unit),
            Action::Stop(unit) => {
                self.stop(unit);
                Ok(Outcome::Done)
            }

            Action::CheckService { .. } if self.has(Fault::BrokenService) => {
                Ok(Outcome::Checked(Err(CheckError::Failed("the check fails".to_owned()))))
            }
            Action::CheckService { .. } => Ok(Outcome::Checked(Ok(()))),
            Action::FindOwners(_) => Ok(Outcome::Owners(Owners::default())),
            Action::FindWarnings(_) => Ok(Outcome::Warnings(vec![])),
            Action::DescribeVolume { connection, .. } => {
                let wwid = self.devices.get(&connection.source.what).and_then(|it| self.wwids.get(it));
                Ok(Outcome::VolumeDescribed { wwid: wwid.cloned(), warnings: vec![] })
            }
            Action::ProbeAddresses(_)
            | Action::LoadUnitFiles(_)
            | Action::ProbeMounts(_)
            | Action::CompareStorageAddresses { .. } => Ok(Outcome::Done),
        }
    }

    fn connect(&mut self, volume: &Volume) -> ActionResult<Volume> {
        if self.has(Fault::CannotConnect) {
            return node_fault("no path to the storage".to_owned());
        }

        self.connected.insert(volume.clone());
        self.devices.insert(device_of(volume), volume.clone());
        let connection = VolumeConnection {
            source: MountSource { what: device_of(volume), is_block: true },
            device: None,
        };
        Ok(Outcome::Connected { connection, wwid: self.wwids.get(volume).cloned() })
    }

    fn check(&self, connection: &VolumeConnection) -> ActionResult<Volume> {
        let device = &connection.source.what;
        match self.devices.get(device).and_then(|volume| self.usage(volume)) {
            Some(usage) => Err(ActionError::InUse(usage)),
            None if self.has(Fault::DamagedVolume) => {
                Err(ActionError::Volume(format!("the volume fails its check; run `e2fsck {device}`")))
            }
            None => Ok(Outcome::Done),
        }
    }

    fn start(&mut self, unit: &UnitName) -> ActionResult<Volume> {
        if !self.permits.contains(unit) {
            return node_fault(format!("{unit} has no permit"));
        }

        if !matches!(self.units.get(unit), Some(UnitState::Running(_))) {
            self.starts += 1;
            let state = if self.has(Fault::BrokenService) {
                UnitState::Crashed
            } else {
                UnitState::Running(self.starts)
            };
            self.units.insert(unit.clone(), state);
        }
        Ok(Outcome::Done)
    }

    fn stop(&mut self, unit: &UnitName) {
        if !self.runs(unit) {
            return;
        }

        if self.has(Fault::SurvivingProcesses) {
            self.units.insert(unit.clone(), UnitState::Abandoned);
        } else if self.has(Fault::FailingStop) {
            self.units.insert(unit.clone(), UnitState::StopFailed { is_shown: true });
        } else {
            self.units.remove(unit);
        }
    }
}
