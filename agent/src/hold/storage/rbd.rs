//! Maps Ceph RBD images with the kernel's client, through sysfs (the kernel's `ABI/testing/sysfs-bus-rbd`). Needs no Ceph program.
//!
//! A fence blocklists the node's `storage_addresses`, so an image is never used through a client that has another address.

use super::block::{BlockDevice, file_name};
use super::cache::Cache;
use super::portal::REACHED_FOR;
use super::{StorageError, portal_probe, usage, wait_for};
use crate::node::file::{entries, text};
use crate::node::program;
use nix::libc::{EACCES, EBUSY, ENOENT, ENXIO, EPERM, ESHUTDOWN};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;
use vocabulary::RbdLogin;
use zeroize::Zeroizing;

const BUS: &str = "/sys/bus/rbd";
const MESSENGER_V2_PORT: u16 = 3300;
/// How long the kernel waits for a monitor. It allows for two that are down; the kernel tries each for 3 s or more.
const MONITOR_MAX: Duration = Duration::from_secs(20);
/// How long to wait for a map or unmap. The kernel itself waits for ever for an OSD that is down.
const REQUEST_MAX: Duration = Duration::from_secs(40);
/// Ceph's error for a blocklisted client.
const EBLOCKLISTED: i32 = ESHUTDOWN;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RbdImage {
    monitors: Vec<SocketAddr>,
    pool: String,
    image: String,
    user: String,
    client_addresses: BTreeSet<IpAddr>,
    /// Never saved. Only a new mapping needs it.
    #[serde(skip)]
    key: Option<String>,
}

impl From<RbdLogin> for RbdImage {
    fn from(RbdLogin { monitors, pool, image, user, key, client_addresses }: RbdLogin) -> RbdImage {
        RbdImage { monitors, pool, image, user, client_addresses, key: Some(key) }
    }
}

impl fmt::Display for RbdImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.pool.escape_debug(), self.image.escape_debug())
    }
}

impl fmt::Debug for RbdImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RbdImage({self})")
    }
}

struct RbdMapping {
    sysfs: PathBuf,
    /// It has the options that the holder gives. Any other mapping is never used or unmapped.
    is_ours: bool,
}

impl RbdMapping {
    fn id(&self) -> &str {
        file_name(&self.sysfs)
    }

    fn device(&self) -> BlockDevice {
        BlockDevice::named(&format!("rbd{}", self.id()))
    }

    /// The address by which Ceph knows the client. The file has `ADDRESS:PORT/NONCE`.
    fn client_address(&self) -> Option<IpAddr> {
        let address = text(self.sysfs.join("client_addr")).ok()?;
        Some(address.split_once('/')?.0.parse::<SocketAddr>().ok()?.ip().to_canonical())
    }
}

impl RbdImage {
    /// Whether both name one image. The cluster's monitors may have changed in part.
    pub(super) fn is_same_as(&self, other: &RbdImage) -> bool {
        (&self.pool, &self.image) == (&other.pool, &other.image)
            && other.monitors.iter().any(|it| self.has_monitor(it.ip()))
    }

    fn has_monitor(&self, ip: IpAddr) -> bool {
        self.monitors.iter().any(|it| it.ip() == ip)
    }

    fn mappings(&self) -> Vec<RbdMapping> {
        let mapping = |sysfs: PathBuf| {
            let has = |file, value: &str| text(sysfs.join(file)).unwrap_or_default() == value;
            let is_image = has("pool", &self.pool) && has("pool_ns", "") && has("name", &self.image);
            // This file repeats the line that made the mapping, with the key.
            let line = Zeroizing::new(text(sysfs.join("config_info")).ok()?);
            let mut words = line.split(' ');
            let mut monitors = words.next()?.split(',').filter_map(|it| it.parse::<SocketAddr>().ok());
            let is_ours = has_holders_options(words.next()?);
            (is_image && has("current_snap", "-") && monitors.any(|it| self.has_monitor(it.ip())))
                .then_some(RbdMapping { sysfs, is_ours })
        };
        entries(Path::new(BUS).join("devices")).into_iter().filter_map(mapping).collect()
    }

    fn own_mapping(&self) -> Option<RbdMapping> {
        self.mappings().into_iter().find(|it| it.is_ours)
    }

    /// The devices of all mappings of the image, also those that the holder has not made.
    pub(super) fn devices(&self) -> Vec<BlockDevice> {
        self.mappings().iter().map(RbdMapping::device).collect()
    }

    pub(super) fn monitors(&self) -> &[SocketAddr] {
        &self.monitors
    }

    pub(super) fn monitor_addresses(&self) -> Vec<IpAddr> {
        self.monitors.iter().map(SocketAddr::ip).collect()
    }

    /// Maps the image unless it is mapped, and returns the whole device.
    pub(super) fn connect(&self, partition: Option<NonZeroU8>) -> Result<BlockDevice, StorageError> {
        for foreign in self.mappings().iter().filter(|it| !it.is_ours) {
            usage::prove_device_unused(&foreign.device(), partition)?;
        }
        if self.own_mapping().is_none() {
            self.map()?;
        }

        let no_device = || StorageError::Client(format!("{self} has no device; see `journalctl -k`"));
        let mapping = self.own_mapping().ok_or_else(no_device)?;
        if let Err(reason) = self.expect_listed_client(&mapping) {
            // Unmap it, so that the next attempt gets a new client.
            return self.disconnect().and(Err(StorageError::Client(reason)));
        }
        Ok(mapping.device())
    }

    fn map(&self) -> Result<(), StorageError> {
        let line = load_module().and_then(|()| self.expect_listed_routes()).and_then(|()| self.map_line());
        let answer = self.request("add", line.map_err(StorageError::Client)?).map_err(StorageError::Login)?;
        let Err(error) = answer else { return Ok(()) };

        let text = |advice| format!("cannot map {self}: {error}; {advice}");
        let advice = match error.raw_os_error() {
            Some(EBLOCKLISTED) => {
                "Ceph has blocklisted this node; see `hactl status` and `ceph osd blocklist ls`"
            }
            Some(ENOENT) => "check the provider's `pool` and the volume's name",
            Some(EACCES | EPERM) => "check the nodes' Ceph user, its key and its rights",
            Some(ENXIO) => "the kernel may lack one of the image's features; see `journalctl -k`",
            Some(_) | None => {
                let advice = "check the monitors and the nodes' Ceph key, and see `journalctl -k`";
                return Err(StorageError::Login(text(advice)));
            }
        };
        Err(StorageError::Client(text(advice)))
    }

    /// The option `exclusive` is left out, because it would block the snapshots of a backup.
    fn map_line(&self) -> Result<Zeroizing<String>, String> {
        let RbdImage { pool, image, user, key, .. } = self;
        let key = key.as_ref().ok_or_else(|| {
            format!("cannot map {self} without the key, which only a leader gives; see `hactl status`")
        })?;
        let is_word =
            |it: &&String| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic() && it != b',');
        if ![pool, image, user, key].iter().all(is_word) {
            return Err(format!(
                "cannot map {self}: its name, user or key is empty or has a space, a comma or a special character; change it"
            ));
        }
        // One client speaks one protocol.
        let is_v2 = |it: &SocketAddr| it.port() == MESSENGER_V2_PORT;
        let has_v2 = self.monitors.iter().any(is_v2);
        let monitors = self.monitors.iter().filter(|it| is_v2(it) == has_v2).map(SocketAddr::to_string);
        let (monitors, timeout) = (Vec::from_iter(monitors).join(","), MONITOR_MAX.as_secs());
        let mode = if has_v2 { ",ms_mode=prefer-crc" } else { "" };
        // Without `noshare`, the kernel would reuse another mapping's client, which may have another address or be blocklisted.
        Ok(Zeroizing::new(format!(
            "{monitors} name={user},secret={key},noshare,mount_timeout={timeout}{mode} {pool} {image} -"
        )))
    }

    /// Unmaps the image, unless one of its partitions is in use.
    pub(super) fn disconnect(&self) -> Result<(), StorageError> {
        if pending().contains(&self.to_string()) {
            return Err(StorageError::Client(self.no_answer()));
        }
        for mapping in self.mappings().iter().filter(|it| it.is_ours) {
            if !usage::is_any_needed(&[&mapping.device()])? {
                self.unmap(mapping).map_err(StorageError::Client)?;
            }
        }
        Ok(())
    }

    fn unmap(&self, mapping: &RbdMapping) -> Result<(), String> {
        // udev opens a device briefly after each change.
        wait_for(|| match self.request("remove", mapping.id().to_owned().into()) {
            Ok(Err(error)) if error.raw_os_error() == Some(EBUSY) => Err(format!(
                "cannot unmap {self}; end what has it open (`fuser -v /dev/rbd{}*`)",
                mapping.id()
            )),
            other => Ok(other),
        })??
        .map_err(|error| format!("cannot unmap {self}: {error}; see `journalctl -k`"))
    }

    /// Writes to the bus's file `add` or `remove`. The outer error means that the kernel has not answered yet.
    fn request(&self, verb: &str, line: Zeroizing<String>) -> Result<io::Result<()>, String> {
        let single_major = Path::new(BUS).join(format!("{verb}_single_major"));
        let file = if single_major.exists() { single_major } else { Path::new(BUS).join(verb) };
        let ((done, result), name) = (mpsc::channel(), self.to_string());
        if !pending().insert(name.clone()) {
            return Err(self.no_answer());
        }
        crate::hold::spawn("rbd", move || {
            let written =
                File::options().write(true).open(file).and_then(|mut it| it.write_all(line.as_bytes()));
            pending().remove(&name);
            // Sending fails if the caller has stopped waiting; its next attempt reads the kernel's state.
            done.send(written).ok();
        });
        result.recv_timeout(REQUEST_MAX).map_err(|_| self.no_answer())
    }

    fn no_answer(&self) -> String {
        format!(
            "the kernel still waits for Ceph to map or unmap {self}; check `ceph status` and the network to the OSDs"
        )
    }

    /// Asks an OSD for the image's header, because sysfs does not show whether a client is blocklisted. Blocks while that OSD is down.
    pub fn is_blocklisted(&self) -> Result<bool, String> {
        let Some(mapping) = self.own_mapping() else { return Ok(false) };
        match fs::write(mapping.sysfs.join("refresh"), "1") {
            Ok(()) => Ok(false),
            Err(error) if error.raw_os_error() == Some(EBLOCKLISTED) => Ok(true),
            Err(error) => Err(format!("cannot read the header of {self}: {error}; see `journalctl -k`")),
        }
    }

    /// Fails if a fence would miss this node's client, or the next client that it starts.
    pub fn expect_fenceable(&self) -> Result<(), String> {
        self.own_mapping().iter().try_for_each(|it| self.expect_listed_client(it))?;
        self.expect_listed_routes()
    }

    fn expect_listed_client(&self, mapping: &RbdMapping) -> Result<(), String> {
        match mapping.client_address() {
            Some(address) if self.client_addresses.contains(&address) => Ok(()),
            Some(address) => Err(format!(
                "Ceph knows this node as {address}, so a fence would miss it; add {address} to the node's `storage_addresses`"
            )),
            None => Err(format!("cannot read {}/client_addr; see `journalctl -k`", mapping.sysfs.display())),
        }
    }

    fn expect_listed_routes(&self) -> Result<(), String> {
        // A monitor without a route cannot give the client an address.
        let mut routes = self.monitors.iter().filter_map(|it| Some((it.ip(), source_address(*it).ok()?)));
        routes.find(|(_, source)| !self.client_addresses.contains(source)).map_or(Ok(()), |(monitor, source)| {
            Err(format!(
                "this node reaches Ceph monitor {monitor} from {source}, so a fence would miss it; add {source} to the node's \
                 `storage_addresses`, or correct the route"
            ))
        })
    }

    fn expect_monitor(&self) -> Result<(), String> {
        portal_probe::connect_to_any(&self.monitors).map_err(|_| {
            let monitors = Vec::from_iter(self.monitors.iter().map(SocketAddr::to_string)).join(", ");
            format!("no Ceph monitor answers at {monitors}; check the provider's `monitors` and the network to them")
        })
    }

    /// Never maps the image.
    pub(super) fn lacks(&self) -> Vec<String> {
        static REACHED: Cache<Vec<SocketAddr>, Result<(), String>> = Cache::new();
        let reached = REACHED.get(self.monitors.clone(), || (self.expect_monitor(), REACHED_FOR));

        let checks = [load_module(), self.map_line().map(drop), self.expect_listed_routes(), reached];
        checks.into_iter().filter_map(Result::err).collect()
    }
}

/// Whether these are the options of [`RbdImage::map_line`]. `noshare` alone proves nothing, because administrators use it too.
fn has_holders_options(options: &str) -> bool {
    let names = Vec::from_iter(options.split(',').map(|it| it.split_once('=').map_or(it, |(name, _)| name)));
    matches!(
        names[..],
        ["name", "secret", "noshare", "mount_timeout"]
            | ["name", "secret", "noshare", "mount_timeout", "ms_mode"]
    )
}

/// The images with a request that the kernel has not answered.
fn pending() -> MutexGuard<'static, BTreeSet<String>> {
    static PENDING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    PENDING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connecting a UDP socket looks up the route, and sends nothing.
fn source_address(to: SocketAddr) -> io::Result<IpAddr> {
    let any = if to.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

fn load_module() -> Result<(), String> {
    program::load_module("rbd", BUS)
}
