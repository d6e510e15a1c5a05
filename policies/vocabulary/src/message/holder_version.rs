//! The release of a holder process, and what the members may expect of it.
//!
//! A holder ignores the keys of an order that it does not know. So the members must ask before they rely on one.

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// A release of `ha-agent`, such as `0.5.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String)]
pub struct HolderVersion([u16; 3]);

/// Something that the first holders did not do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// It inspects its node, and reports strays, obstacles and faults. It also tests for other nodes, sends hellos, restarts a service on
    /// order, and knows DRBD, LVM, volumes without a mount and `addresses_after`.
    Inspections,
    /// It acquires nothing that its order names as [used elsewhere](crate::UsedElsewhere).
    UsedElsewhere,
    /// It asks running services and witnesses, and can read a check's `address`.
    ClientTests,
    /// It carries out a [`ComparisonTask`](crate::ComparisonTask).
    Comparisons,
    /// It lists the [other users](crate::Holding::other_users) of a file system.
    OtherUsers,
    /// It holds nothing without the lease that its [`WatchdogOrder`](crate::WatchdogOrder) asks for.
    Leases,
    /// It holds more than one instance, and prepares and tests for others meanwhile.
    SeveralInstances,
}

impl Feature {
    /// The release that has brought the feature.
    fn since(self) -> HolderVersion {
        match self {
            Feature::Inspections => HolderVersion::RELEASE_0_4,
            Feature::UsedElsewhere
            | Feature::ClientTests
            | Feature::Comparisons
            | Feature::OtherUsers
            | Feature::Leases
            | Feature::SeveralInstances => HolderVersion([0, 5, 0]),
        }
    }
}

impl HolderVersion {
    /// The first release with a holder. Neither it nor the next says its version.
    pub const RELEASE_0_3: HolderVersion = HolderVersion([0, 3, 0]);
    pub const RELEASE_0_4: HolderVersion = HolderVersion([0, 4, 0]);

    /// The release of this program.
    pub const CURRENT: HolderVersion = HolderVersion([
        number(env!("CARGO_PKG_VERSION_MAJOR")),
        number(env!("CARGO_PKG_VERSION_MINOR")),
        number(env!("CARGO_PKG_VERSION_PATCH")),
    ]);

    pub fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

#[expect(clippy::panic, reason = "it runs only in the compiler")]
const fn number(digits: &str) -> u16 {
    match u16::from_str_radix(digits, 10) {
        Ok(number) => number,
        Err(_) => panic!("a part of the version in Cargo.toml is too large"),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid version: write three numbers, as in 0.5.0")]
pub struct BadVersion;

impl TryFrom<String> for HolderVersion {
    type Error = BadVersion;

    fn try_from(text: String) -> Result<HolderVersion, BadVersion> {
        let numbers: Vec<u16> =
            text.split('.').map(str::parse).collect::<Result<_, _>>().or(Err(BadVersion))?;
        numbers.try_into().map(HolderVersion).or(Err(BadVersion))
    }
}

impl From<HolderVersion> for String {
    fn from(version: HolderVersion) -> String {
        version.to_string()
    }
}

impl fmt::Display for HolderVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<HolderVersion, BadVersion> {
        text.to_owned().try_into()
    }

    #[test]
    fn later_releases_have_the_features_of_earlier_ones() {
        for (text, expected) in [("0.3.9", false), ("0.4.0", true), ("0.10.0", true), ("1.0.0", true)] {
            assert_eq!(parse(text).unwrap().has(Feature::Inspections), expected, "{text}");
        }
    }

    #[test]
    fn a_version_is_three_numbers() {
        assert_eq!(parse(&HolderVersion::CURRENT.to_string()), Ok(HolderVersion::CURRENT));
        for text in ["", "0.5", "0.5.0.1", "0.5.x", "0.5.70000", "0.5.0\n"] {
            assert_eq!(parse(text), Err(BadVersion), "{text:?}");
        }
    }
}
