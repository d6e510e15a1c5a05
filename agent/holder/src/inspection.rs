//! What the machine shows, whoever put it there.

use crate::record::{PlacedAddress, VolumeConnection};
use crate::strays::Part;
use crate::unit::{Activity, LastStop, UnitReading};
use core::net::IpAddr;
use core::num::NonZeroU8;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{
    Address, Dependency, Epoch, InstanceId, Mac, Millis, MountPath, ServiceCheck, ServiceMount, Surroundings,
    Symptom, UnitName, Volume, Witnesses,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence<T> {
    Present(T),
    Absent,
    /// Cannot tell: the reading has failed, for this reason. That is never taken for either of the others.
    Unreadable(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation<T> {
    /// When the reading began.
    pub at: Millis,
    pub presence: Presence<T>,
}

/// A volume, or one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Device {
    pub volume: Volume,
    pub partition: Option<NonZeroU8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressReading {
    pub interface: String,
    /// False if the address is one of [`Scope::placed`], and is on another interface or lacks its gateway.
    pub is_complete: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountReading {
    /// The connection that [`Scope::paths`] names for the path.
    Volume,
    /// The uppermost mount at the path is `source`.
    Other { source: String, hides_volume: bool },
}

/// The parts that an inspection must cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub units: BTreeSet<UnitName>,
    pub addresses: BTreeSet<IpAddr>,
    /// Those of the addresses that the holder has placed.
    pub placed: Vec<PlacedAddress>,
    /// Mount points, each with the volume that the holder has connected for it.
    pub paths: BTreeMap<MountPath, Option<VolumeConnection>>,
    /// None of these is a device that the holder itself is using.
    pub devices: BTreeMap<Device, ServiceMount>,
    /// The mounts of the node's own instances. What belongs to them is no use of another volume.
    pub own_mounts: Vec<ServiceMount>,
    /// The holder waits for observations of the devices that began later than this.
    pub devices_after: Millis,
    /// If false, [`Inspection::is_shutting_down`] and [`Inspection::is_changing_packages`] are not needed.
    pub has_instance: bool,
    pub probes: BTreeMap<InstanceId, Probes>,
    /// The executor asks these in the background, for as long as they are listed.
    pub clients: Vec<ClientProbe>,
}

/// What one of the node's own instances depends on. The executor probes it in the background, for as long as it is listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    pub links: Vec<LinkProbe>,
    pub volumes: Vec<VolumeProbe>,
    pub interval: Millis,
    /// The holder waits for observations of the volumes and file systems that began later than this.
    pub after: Millis,
}

/// Yields a [`HeldReading`], and readings of [`Dependency::Link`], of [`Dependency::Gateway`] if the address has a gateway or a router that
/// has answered, and of [`Dependency::Neighbour`] for the first of the witnesses' neighbours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkProbe {
    pub address: Address,
    /// `None` until the holder has chosen the interface.
    pub placed: Option<PlacedAddress>,
    pub witnesses: Witnesses,
}

/// Has a spare ask one address of a running service. Yields a [`ClientReading`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientProbe {
    pub instance: InstanceId,
    /// No reading of an earlier epoch counts.
    pub epoch: Epoch,
    pub address: Address,
    pub witnesses: Witnesses,
    /// A check of the instance that asks this address.
    pub check: Option<ServiceCheck>,
    /// As in [`ClientTest::is_urgent`](vocabulary::ClientTest::is_urgent). `check` has that timeout.
    pub is_urgent: bool,
}

/// The newest round of requests to an address's witnesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkSample {
    /// When it began.
    pub at: Millis,
    pub surroundings: Surroundings,
}

/// What the network shows of an address of one of the node's own instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldReading {
    pub sample: NetworkSample,
    pub mac: Option<Mac>,
    /// As in [`AddressRole::Holder`](vocabulary::AddressRole::Holder).
    pub claimed_by: Option<Mac>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientReading {
    pub sample: NetworkSample,
    pub own_address: Option<IpAddr>,
    pub lacks_carrier: bool,
    /// The router among the probe's witnesses was asked from `own_address`, and has not answered.
    pub misses_router: bool,
    /// To the request for the address's MAC address, in the round of `sample`.
    pub neighbour: Reply,
    /// With the time at which the check began. `None` until the first has ended.
    pub check: Option<(Millis, Reply)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Answered,
    Silent(String),
    NotAsked(String),
}

/// Yields a reading of [`Dependency::Volume`] once the volume is connected. While it is not, or that reading is a failure, also yields one
/// of [`Dependency::Portal`] if the volume has a portal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeProbe {
    pub wanted: ServiceMount,
    pub connection: Option<VolumeConnection>,
    /// If true and the volume is mounted, its file system is probed too. False before an unmount, which a probe would find busy.
    pub with_file_system: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DependencyReading {
    Works,
    /// Every probe that began at or after `since` has failed, or has not ended. `why` does not change while the fault stays the same.
    Fails {
        since: Millis,
        symptom: Symptom,
        why: String,
    },
    /// Writes hang, but the device can be read, as when a thin pool or a Ceph cluster is full. A spare only reads, so its success would
    /// not show that the fault is this node's.
    WritesHang {
        since: Millis,
        why: String,
    },
    /// The probe could not be made, for this reason. That is never taken for either of the others.
    Unknown(String),
}

/// An observation of each part of a [`Scope`]. A part that is missing has not been inspected yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    pub units: BTreeMap<UnitName, Observation<UnitReading>>,
    pub addresses: BTreeMap<IpAddr, Observation<AddressReading>>,
    pub mounts: BTreeMap<MountPath, Observation<MountReading>>,
    /// A device is present if anything has it mounted or open exclusively, or writes to a linked one. The sentence says what, and how to end that.
    pub devices: BTreeMap<Device, Observation<String>>,
    /// Two instances may have volumes of the same name at different providers, so their readings are kept apart.
    pub probed: BTreeMap<InstanceId, ProbeReadings>,
    pub clients: BTreeMap<IpAddr, ClientReading>,
    pub is_shutting_down: bool,
    /// What the process that feeds the watchdog has last written in this boot.
    pub feeder: Option<node_lease::FeederState>,
    /// dpkg or rpm is changing packages. Read only if [`Scope::has_instance`].
    pub is_changing_packages: bool,
}

/// What the [`Probes`] of one instance have found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeReadings {
    /// Each reading with the time at which the newest probe began that has ended.
    pub dependencies: BTreeMap<Dependency, (Millis, DependencyReading)>,
    /// The failure of each probed file system: present if it has aborted or turned read-only. The sentence says which.
    pub file_system_failures: BTreeMap<MountPath, Observation<String>>,
    pub held: BTreeMap<IpAddr, HeldReading>,
}

impl Device {
    pub fn of(mount: &ServiceMount) -> Device {
        Device { volume: mount.volume(), partition: mount.mount.partition }
    }
}

impl From<UnitReading> for Presence<UnitReading> {
    /// A unit is absent if nothing is left of it, not even a failure or the sign of a stop.
    fn from(reading: UnitReading) -> Self {
        let is_down = matches!(reading.activity, Activity::Down(_));
        if is_down && reading.in_use.is_none() && reading.last_stop == LastStop::Clean && !reading.was_stopped
        {
            Presence::Absent
        } else {
            Presence::Present(reading)
        }
    }
}

/// The inspection says nothing of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unknown<'a> {
    NotInspected,
    Unreadable(&'a str),
}

/// `None` if the part is absent.
pub(crate) type Known<'a, T> = Result<Option<&'a T>, Unknown<'a>>;

fn known<T>(observation: Option<&Observation<T>>) -> Known<'_, T> {
    match &observation.ok_or(Unknown::NotInspected)?.presence {
        Presence::Present(reading) => Ok(Some(reading)),
        Presence::Absent => Ok(None),
        Presence::Unreadable(why) => Err(Unknown::Unreadable(why)),
    }
}

impl Inspection {
    pub(crate) fn unit(&self, unit: &UnitName) -> Known<'_, UnitReading> {
        known(self.units.get(unit))
    }

    pub(crate) fn address(&self, ip: IpAddr) -> Known<'_, AddressReading> {
        known(self.addresses.get(&ip))
    }

    pub(crate) fn mount(&self, path: &MountPath) -> Known<'_, MountReading> {
        known(self.mounts.get(path))
    }

    /// An observation that did not begin after `since` says nothing.
    pub(crate) fn device(&self, device: &Device, since: Millis) -> Known<'_, String> {
        known(self.devices.get(device).filter(|it| it.at > since))
    }

    pub(crate) fn probed_for(&self, instance: &InstanceId) -> &ProbeReadings {
        static NOTHING: ProbeReadings = ProbeReadings {
            dependencies: BTreeMap::new(),
            file_system_failures: BTreeMap::new(),
            held: BTreeMap::new(),
        };
        self.probed.get(instance).unwrap_or(&NOTHING)
    }

    /// Why one of the units, addresses and mount points that count could not be read.
    pub(crate) fn first_failure(&self, counts: impl Fn(&Part) -> bool) -> Option<&str> {
        fn failures<Key: Clone, T>(
            observations: &BTreeMap<Key, Observation<T>>,
            part: fn(Key) -> Part,
        ) -> impl Iterator<Item = (Part, &str)> {
            observations.iter().filter_map(move |(key, observation)| match &observation.presence {
                Presence::Unreadable(why) => Some((part(key.clone()), why.as_str())),
                Presence::Present(_) | Presence::Absent => None,
            })
        }

        let units = failures(&self.units, Part::Unit);
        let addresses = failures(&self.addresses, Part::Address);
        let mounts = failures(&self.mounts, Part::MountPoint);
        units.chain(addresses).chain(mounts).find(|(part, _)| counts(part)).map(|(_, why)| why)
    }
}
