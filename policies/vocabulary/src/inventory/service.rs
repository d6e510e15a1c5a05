//! What a held instance consists of: addresses, mounts and systemd units (`docs/services.md`).
//!
//! The node's holder process passes these values to `ip`, `mount` and `systemctl` as root, so each is validated when it is parsed. Documents
//! name units, never commands.

use crate::base::primitives::{LIST_MAX, VolumeId};
use crate::schema_as;
use core::net::IpAddr;
use serde::{Deserialize, Deserializer, Serialize, de};
use std::fmt;
use std::num::NonZeroU8;
use std::str::FromStr;
use utoipa::ToSchema;

/// Declares a string type whose values have passed `$check`.
macro_rules! checked_text {
    ($(#[$doc:meta])* $type:ident, $check:expr) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize, ToSchema)]
        #[serde(try_from = "String")]
        pub struct $type(String);

        impl $type {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl TryFrom<String> for $type {
            type Error = String;
            fn try_from(text: String) -> Result<Self, String> {
                let check: fn(&str) -> Result<(), &'static str> = $check;
                check(&text).map_err(|why| $crate::inventory::service::invalid(&text, why))?;
                Ok($type(text))
            }
        }
        impl std::str::FromStr for $type {
            type Err = String;
            fn from_str(text: &str) -> Result<Self, String> {
                text.to_owned().try_into()
            }
        }
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}
pub(crate) use checked_text;

pub(crate) fn invalid(text: &str, reason: &str) -> String {
    format!("{:?} {reason}", text.chars().take(80).collect::<String>())
}

/// Whether the text is 1 to `max` ASCII letters, digits and `symbols`, and cannot be mistaken for an option.
pub(crate) fn is_plain(text: &str, symbols: &str, max: usize) -> bool {
    (1..=max).contains(&text.len())
        && !text.starts_with('-')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || symbols.contains(it))
}

checked_text!(
    /// A systemd service or target, with its suffix. Sockets, timers and paths are included because they start services.
    UnitName,
    |text| {
        let (name, kind) = text.rsplit_once('.').unwrap_or_default();
        // systemd.unit(5) specifies the allowed characters and the maximum length.
        let is_unit = is_plain(text, ":-_.\\@", 255) && !name.is_empty() && !name.starts_with('@');
        match is_unit && ["service", "target", "socket", "timer", "path"].contains(&kind) {
            true if name.ends_with('@') => {
                Err("is a template; name an instance, as in postgresql@15-main.service")
            }
            true => Ok(()),
            false => Err("is not a systemd unit; write its whole name, as in nginx.service"),
        }
    }
);

checked_text!(
    /// A network interface, or a key of a node's `links`. Linux allows 15 bytes (IFNAMSIZ).
    LinkName,
    |text| match is_plain(text, "-_.", 15) && !text.starts_with('.') {
        true => Ok(()),
        false => Err("is not an interface name; use 1 to 15 letters, digits, '-', '_' or '.'"),
    }
);

checked_text!(
    /// An absolute path without `.`, `..` or empty parts.
    MountPath,
    |text| {
        let is_part = |part: &str| !["", ".", ".."].contains(&part);
        match is_plain(text, "/-_.@+", 200)
            && text.strip_prefix('/').is_some_and(|it| it.split('/').all(is_part))
        {
            true => Ok(()),
            false => Err(
                "is not a mount point; write an absolute path of letters, digits and -_.@+ without a final slash, as in /srv/data",
            ),
        }
    }
);

/// The directory that has a link to the device of each volume that is not mounted itself.
pub const VOLUME_LINKS: &str = "/run/ha/volumes";

impl MountPath {
    /// True if the holder puts a link to a volume's device here, and mounts nothing.
    pub fn is_link(&self) -> bool {
        self.0.strip_prefix(VOLUME_LINKS).is_some_and(|rest| rest.starts_with('/'))
    }

    /// True if this path is `other` or lies below it.
    pub fn is_within(&self, other: &MountPath) -> bool {
        crate::is_within(&self.0, &other.0)
    }
}

checked_text!(
    /// The type of a file system, as `mount -t` takes it.
    FileSystem,
    |text| match ["ext2", "ext3", "ext4", "xfs", "btrfs", "nfs", "nfs4"].contains(&text) {
        true => Ok(()),
        false => Err("is not a supported file system; use ext2, ext3, ext4, xfs, btrfs, nfs or nfs4"),
    }
);

checked_text!(
    /// Comma-separated file system options. Rejects options that change what mount(8) or systemd does, and those that would let the
    /// volume's content grant root.
    MountOptions,
    |text| {
        let others = "bind rbind move remount loop offset helper uhelper suid dev defaults bg nofail comment";
        let is_refused = |option: &str| {
            let name = option.split('=').next().unwrap_or_default();
            name.is_empty()
                || name.to_ascii_lowercase().starts_with("x-")
                || others.split(' ').any(|it| it == name)
        };
        match is_plain(text, ",=-_.:/@", 255) {
            true if text.split(',').any(is_refused) => Err(
                "has an option that is not allowed; give only options of the file system, as in noatime,discard",
            ),
            true => Ok(()),
            false => Err("is not a list of mount options; write them as in noatime,discard"),
        }
    }
);

checked_text!(
    /// An LVM logical volume, as `GROUP/NAME`.
    LogicalVolume,
    |text| {
        // lvm(8), VALID NAMES. Device-mapper allows 127 bytes for both names, in which each hyphen counts twice.
        let is_name = |name: &str| is_plain(name, "+_.-", 127) && ![".", ".."].contains(&name);
        let fits = text.len() + text.matches('-').count() <= 127;
        match text.split_once('/') {
            Some((group, name)) if is_name(group) && is_name(name) && fits => Ok(()),
            Some(_) | None => Err("is not a logical volume; write its group and its name, as in data/db"),
        }
    }
);

impl LogicalVolume {
    pub fn group(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().0
    }

    pub fn name(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().1
    }

    /// Its name in `/dev/mapper`.
    pub fn mapped_name(&self) -> String {
        self.0.replace('-', "--").replace('/', "-")
    }
}

/// An address with the length of its network's prefix: `192.0.2.50/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr {
    pub ip: IpAddr,
    pub prefix: u8,
}

schema_as!(Cidr, String);

impl Cidr {
    /// True if `other` is in the same network.
    pub fn contains(&self, other: IpAddr) -> bool {
        let common = match (self.ip, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };
        common >= u32::from(self.prefix)
    }

    /// True for a /32 or a /128.
    pub fn is_single(&self) -> bool {
        self.prefix == if self.ip.is_ipv4() { 32 } else { 128 }
    }
}

impl FromStr for Cidr {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('/').and_then(|(ip, prefix)| ip.parse().ok().zip(prefix.parse().ok()));
        let fits = |(ip, prefix): &(IpAddr, u8)| (1..=if ip.is_ipv4() { 32 } else { 128 }).contains(prefix);
        let reason = "is not an address with a prefix length, as in 192.0.2.50/24 or 2001:db8::50/64";
        let (ip, prefix) = parts.filter(fits).ok_or_else(|| invalid(text, reason))?;
        let is_special = match ip {
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
        };
        if is_special || ip.is_unspecified() || ip.is_multicast() || ip.is_loopback() {
            return Err(invalid(text, "cannot move between servers; use a unicast address of your network"));
        }
        Ok(Cidr { ip, prefix })
    }
}

impl TryFrom<String> for Cidr {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> String {
        cidr.to_string()
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

/// An IP address that moves with its instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Address {
    pub address: Cidr,
    /// A key of the node's `links`, or else an interface name. Absent: the interface that has an address in the same network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkName>,
    /// The address goes on this tagged VLAN of `link`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// The router for packets from this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub gateway: Option<IpAddr>,
}

impl Address {
    /// Checks that the keys are consistent.
    pub fn check(&self) -> Result<(), String> {
        let Address { address, link, vlan, gateway } = self;
        // The router may be outside the address's network, as it is for a hosting provider's /32.
        let can_be_router = |gateway: IpAddr| {
            let has_same_family = match gateway {
                IpAddr::V4(it) => address.ip.is_ipv4() && !it.is_broadcast(),
                IpAddr::V6(it) => address.ip.is_ipv6() && it.to_ipv4_mapped().is_none(),
            };
            let is_special = gateway.is_unspecified() || gateway.is_multicast() || gateway.is_loopback();
            has_same_family && !is_special && gateway != address.ip
        };
        match (vlan, gateway) {
            (Some(vlan), _) if !(1..=4094).contains(vlan) => {
                Err(format!("vlan {vlan} is out of range (1 to 4094)"))
            }
            (Some(_), _) if link.is_none() => {
                Err("`vlan` needs `link`, the interface that carries it".to_owned())
            }
            (_, Some(gateway)) if !can_be_router(*gateway) => {
                Err(format!("gateway {gateway} must be another unicast address of the same IP version"))
            }
            (_, _) => Ok(()),
        }
        .map_err(|reason| format!("address {address}: {reason}"))
    }
}

impl Address {
    /// True if both lie in one network, on the same link.
    pub fn is_beside(&self, other: &Address) -> bool {
        (&self.link, self.vlan) == (&other.link, other.vlan) && self.address.contains(other.address.ip)
    }

    /// True if its `gateway` lies outside its network, which no release before 0.5 accepts.
    pub fn has_outside_gateway(&self) -> bool {
        let is_link_local = |ip| matches!(ip, IpAddr::V6(it) if it.is_unicast_link_local());
        self.gateway.is_some_and(|it| !self.address.contains(it) && !is_link_local(it))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)?;
        self.link.iter().try_for_each(|link| write!(f, " on {link}"))?;
        self.vlan.iter().try_for_each(|vlan| write!(f, " vlan {vlan}"))?;
        self.gateway.iter().try_for_each(|gateway| write!(f, " via {gateway}"))
    }
}

/// A file system on one of the instance's volumes, or on a logical volume that lies on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    pub volume: VolumeId,
    pub path: MountPath,
    /// The file system type; absent: whichever type is found on the volume.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub file_system: Option<FileSystem>,
    /// The partition number; absent: the file system fills the whole volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u8>)]
    pub partition: Option<NonZeroU8>,
    /// The logical volume that has the file system. `volume` is any volume of its group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lv: Option<LogicalVolume>,
    #[serde(default, deserialize_with = "read_mount_options", skip_serializing_if = "Option::is_none")]
    pub options: Option<MountOptions>,
}

/// Drops `defaults`, which only fills the column in `/etc/fstab` (mount(8)). An error quotes the option that is at fault.
fn read_mount_options<'de, D: Deserializer<'de>>(from: D) -> Result<Option<MountOptions>, D::Error> {
    let Some(text) = Option::<String>::deserialize(from)? else { return Ok(None) };
    let options = Vec::from_iter(text.split(',').filter(|it| *it != "defaults"));
    if options.is_empty() {
        return Ok(None);
    }

    let error_of_one = |option: &&str| option.parse::<MountOptions>().err().filter(|_| !option.is_empty());
    let parsed =
        options.join(",").parse().map_err(|error| options.iter().find_map(error_of_one).unwrap_or(error));
    parsed.map(Some).map_err(de::Error::custom)
}

impl Mount {
    /// The entry for a volume that is only linked. It is connected, claimed, reserved and released like one that is mounted.
    pub fn link_to(volume: &VolumeId) -> Mount {
        let path = MountPath(format!("{VOLUME_LINKS}/{volume}"));
        Mount { volume: volume.clone(), path, file_system: None, partition: None, lv: None, options: None }
    }

    /// True if both would use the same blocks.
    fn overlaps(&self, other: &Mount) -> bool {
        match (&self.lv, &other.lv) {
            (Some(own), Some(other)) => own == other,
            (Some(_), None) | (None, Some(_)) => self.volume == other.volume,
            (None, None) => {
                self.volume == other.volume && self.partition.zip(other.partition).is_none_or(|(a, b)| a == b)
            }
        }
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.volume)?;
        if self.path.is_link() {
            return write!(f, " linked at {}", self.path);
        }

        self.lv.iter().try_for_each(|lv| write!(f, " logical volume {lv}"))?;
        self.partition.iter().try_for_each(|number| write!(f, " partition {number}"))?;
        write!(f, " at {}", self.path)?;
        self.file_system.iter().try_for_each(|kind| write!(f, " type {kind}"))?;
        self.options.iter().try_for_each(|options| write!(f, " ({options})"))
    }
}

/// Checks that these parts form a valid service.
pub fn check_service(addresses: &[Address], mounts: &[Mount], units: &[UnitName]) -> Result<(), String> {
    if [addresses.len(), mounts.len(), units.len()].into_iter().any(|length| length > LIST_MAX) {
        return Err(format!("a list has more than {LIST_MAX} items"));
    }
    addresses.iter().try_for_each(Address::check)?;
    if let Some((_, later)) = first_pair(addresses, |a, b| a.address.ip == b.address.ip) {
        return Err(format!("address {} is listed twice", later.address.ip));
    }
    if let Some((earlier, later)) = first_pair(mounts, |a, b| a.path.is_within(&b.path)) {
        return Err(format!(
            "the mount at {} would hide the one at {}; list the outer one first",
            later.path, earlier.path
        ));
    }
    if let Some(mount) = mounts.iter().find(|it| it.lv.is_some() && it.partition.is_some()) {
        return Err(format!(
            "the mount at {} has `lv`, so remove its `partition`; LVM finds that itself",
            mount.path
        ));
    }
    if let Some((earlier, later)) = first_pair(mounts, Mount::overlaps) {
        return Err(match earlier.lv.as_ref().and(later.lv.as_ref()) {
            Some(lv) => format!("logical volume {lv} is mounted twice"),
            None => format!("volume {} is mounted twice", later.volume),
        });
    }
    first_pair(units, |a, b| a == b).map_or(Ok(()), |(_, unit)| Err(format!("unit {unit} is listed twice")))
}

/// Returns the first pair of an earlier and a later item for which `conflict` holds.
fn first_pair<T>(items: &[T], conflict: impl Fn(&T, &T) -> bool) -> Option<(&T, &T)> {
    let mut pairs =
        items.iter().enumerate().flat_map(|(at, a)| items.iter().skip(at + 1).map(move |b| (a, b)));
    pairs.find(|(a, b)| conflict(a, b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_a_program_could_misread_are_refused() {
        for good in ["postgresql@15-main.service", "a.target", "systemd-fsck@dev-a\\x2db.service"] {
            assert_eq!(good.parse::<UnitName>().unwrap().as_str(), good);
        }
        for bad in
            ["", "nginx", "-x.service", "a b.service", "../a.service", "a@.service", "a.mount", "a*.service"]
        {
            assert!(bad.parse::<UnitName>().is_err(), "{bad}");
        }
        for bad in ["", "/", "srv", "/srv/", "/srv//a", "/srv/../etc", "/a b", "/a\nb", "/a%n"] {
            assert!(bad.parse::<MountPath>().is_err(), "{bad}");
        }
        "noatime,vers=4.2".parse::<MountOptions>().unwrap();
        for bad in ["bind", "ro,suid", "X-mount.mkdir", "x-systemd.makefs", "a,,b", "-o", "helper=a"] {
            assert!(bad.parse::<MountOptions>().is_err(), "{bad}");
        }
        for bad in ["192.0.2.5", "192.0.2.5/33", "192.0.2.5/0", "127.0.0.1/8", "ff02::1/64", "fe80::1/64"] {
            assert!(bad.parse::<Cidr>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_mount_option_defaults_is_dropped_and_a_refused_one_is_named() {
        let options = |text: &str| {
            let mount = toml::from_str::<Mount>(&format!("volume = 'a'\npath = '/a'\noptions = '{text}'"));
            mount.map(|it| it.options.map(|it| it.to_string())).map_err(|error| error.message().to_owned())
        };

        assert_eq!(options("defaults,noatime,nodiratime"), Ok(Some("noatime,nodiratime".to_owned())));
        assert_eq!(options("defaults"), Ok(None));
        assert!(options("defaults,noatime,nofail").is_err_and(|it| it.starts_with("\"nofail\" ")));
        assert!(options("").is_err() && options("noatime,,ro").is_err());
    }

    #[test]
    fn a_gateway_is_another_unicast_address_and_a_vlan_has_a_link() {
        let check = |text: &str| toml::from_str::<Address>(text).unwrap().check();
        check("address = '192.0.2.5/24'\ngateway = '192.0.2.1'").unwrap();
        check("address = '2001:db8::5/64'\ngateway = 'fe80::1'\nlink = 'lan'\nvlan = 7").unwrap();
        check("address = '192.0.2.5/32'\ngateway = '198.51.100.1'").unwrap();

        for wrong in ["192.0.2.5", "fe80::1", "0.0.0.0", "127.0.0.1", "224.0.0.1", "255.255.255.255"] {
            assert!(check(&format!("address = '192.0.2.5/24'\ngateway = '{wrong}'")).is_err(), "{wrong}");
        }
        assert!(check("address = '192.0.2.5/24'\nvlan = 7").is_err());
    }

    #[test]
    fn a_logical_volume_is_a_group_and_a_name() {
        let volume: LogicalVolume = "my-vg/db_1".parse().unwrap();
        assert_eq!((volume.group(), volume.name(), &*volume.mapped_name()), ("my-vg", "db_1", "my--vg-db_1"));

        for wrong in ["db", "/dev/vg/db", "vg/", "-vg/db", "vg/-db", "../db", "vg/a b", "vg/a/b", "@tag/db"] {
            assert!(wrong.parse::<LogicalVolume>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn no_mount_hides_another() {
        let mount = |volume, path| toml::from_str(&format!("volume = '{volume}'\npath = '{path}'")).unwrap();
        check_service(&[], &[mount("a", "/srv"), mount("b", "/srv/b"), mount("c", "/srv2")], &[]).unwrap();
        assert!(check_service(&[], &[mount("b", "/srv/b"), mount("a", "/srv")], &[]).is_err());
        assert!(check_service(&[], &[mount("a", "/a"), mount("a", "/b")], &[]).is_err());
    }
}
