//! What the machine shows, whoever put it there.

use crate::record::{PlacedAddress, VolumeConnection};
use crate::unit::{Activity, LastStop, UnitReading};
use core::net::IpAddr;
use core::num::NonZeroU8;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, MountPath, ServiceMount, UnitName, Volume};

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
    /// The mounts of the node's own instance. What belongs to them is no use of another volume.
    pub own_mounts: Vec<ServiceMount>,
    /// The holder waits for observations of the devices that began later than this.
    pub devices_after: Millis,
    /// If false, [`Inspection::is_shutting_down`] is not needed.
    pub has_instance: bool,
}

/// An observation of each part of a [`Scope`]. A part that is missing has not been inspected yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    pub units: BTreeMap<UnitName, Observation<UnitReading>>,
    pub addresses: BTreeMap<IpAddr, Observation<AddressReading>>,
    pub mounts: BTreeMap<MountPath, Observation<MountReading>>,
    /// A device is present if anything has it mounted or open exclusively. The sentence says what, and how to end that.
    pub devices: BTreeMap<Device, Observation<String>>,
    pub is_shutting_down: bool,
}

impl Device {
    pub fn of(mount: &ServiceMount) -> Device {
        Device { volume: mount.volume(), partition: mount.mount.partition }
    }
}

impl From<UnitReading> for Presence<UnitReading> {
    /// A unit is absent if nothing is left of it, not even a failure.
    fn from(reading: UnitReading) -> Self {
        let is_down = matches!(reading.activity, Activity::Down(_));
        if is_down && reading.in_use.is_none() && reading.last_stop == LastStop::Clean {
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

    /// Why a unit, address or mount point could not be read.
    pub(crate) fn first_failure(&self) -> Option<&str> {
        fn failure<T>(observation: &Observation<T>) -> Option<&str> {
            match &observation.presence {
                Presence::Unreadable(why) => Some(why),
                Presence::Present(_) | Presence::Absent => None,
            }
        }

        let units = self.units.values().filter_map(failure);
        let addresses = self.addresses.values().filter_map(failure);
        let mounts = self.mounts.values().filter_map(failure);
        units.chain(addresses).chain(mounts).next()
    }
}
