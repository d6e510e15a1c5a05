//! Reads the properties of systemd's objects; see org.freedesktop.systemd1(5).

use super::bus::{self, MANAGER};
use super::wire::{MANAGER_PATH, unit_path};
use super::{ANSWER_MAX, SystemdError};
use std::collections::BTreeMap;
use zbus::{OwnedVariant, Variant};

const PROPERTIES: &str = "org.freedesktop.DBus.Properties";

/// A type that a property can have.
pub(super) trait Property: TryFrom<Variant<'static>, Error = zbus::Error> + Default {}
impl<T: TryFrom<Variant<'static>, Error = zbus::Error> + Default> Property for T {}

/// One line of `ExecStart=` or the like: the program, its arguments, whether it has the prefix `-`, the real and the monotonic time of
/// its start and of its exit, its process id, `si_code` and `si_status`.
pub(super) type ExecLine = (String, Vec<String>, bool, u64, u64, u64, u64, u32, i32, i32);

/// All properties of a unit, from one moment.
pub(super) struct Properties(BTreeMap<String, OwnedVariant>);

impl Properties {
    /// systemd loads the unit from disk if it is not in memory, and forgets it again afterwards.
    pub(super) fn of_unit(unit: &str) -> Result<Properties, SystemdError> {
        let reply = bus::call(&unit_path(unit), PROPERTIES, "GetAll", &"", ANSWER_MAX)?;
        reply.decode("GetAll").map(Properties)
    }

    /// Returns the default if this type of unit, or this version of systemd, has no such property.
    pub(super) fn take<T: Property>(&mut self, name: &'static str) -> Result<T, SystemdError> {
        self.0.remove(name).map_or_else(|| Ok(T::default()), |value| convert(name, value))
    }
}

/// `interface` is the last part of the interface's name, such as `Unit` or `Service`.
pub(super) fn of_unit<T: Property>(
    unit: &str,
    interface: &str,
    name: &'static str,
) -> Result<T, SystemdError> {
    get(&unit_path(unit), &format!("org.freedesktop.systemd1.{interface}"), name)
}

pub(super) fn of_manager<T: Property>(name: &'static str) -> Result<T, SystemdError> {
    get(MANAGER_PATH, MANAGER, name)
}

fn get<T: Property>(path: &str, interface: &str, name: &'static str) -> Result<T, SystemdError> {
    convert(name, bus::call(path, PROPERTIES, "Get", &(interface, name), ANSWER_MAX)?.decode(name)?)
}

fn convert<T: Property>(name: &'static str, value: OwnedVariant) -> Result<T, SystemdError> {
    T::try_from(Variant::from(value)).map_err(|error| SystemdError::malformed(name, &error))
}
