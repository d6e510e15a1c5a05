//! Block devices as sysfs shows them: their WWIDs, multipath maps and partitions.

pub(super) mod claims;
pub(super) mod direct_read;
pub(super) mod drbd;
pub(super) mod lvm;
pub(super) mod partitions;
pub(super) mod writers;

use super::StorageError;
use crate::hold::system::mounts::device_of;
use crate::node::file::{entries, number, text};
use crate::node::program;
use nix::libc::O_NONBLOCK;
use nix::sys::stat::{major, minor};
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU8;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use vocabulary::Wwid;

/// Where udev names devices by their identifiers.
pub(super) const LINKS: &str = "/dev/disk/by-id";
/// The longest [`Wwid`].
const WWID_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockDevice {
    sysfs: PathBuf,
    pub(super) node: PathBuf,
}

pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|it| it.to_str()).unwrap_or_default()
}

/// Spells the kernel's identifier as a [`Wwid`]. One of the type `t10` has spaces and any other bytes: each run of spaces becomes `_`, and
/// another byte `:` and its hex digits. The cluster stores the result, so the spelling must never change.
fn spell(identifier: &str) -> Option<Wwid> {
    let escape = |byte: u8| match byte {
        b'.' | b'-' | b'_' | b':' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!(":{byte:02x}"),
    };
    let words = identifier.split_ascii_whitespace().map(|word| String::from_iter(word.bytes().map(escape)));
    let mut spelled = Vec::from_iter(words).join("_");

    if spelled.len() > WWID_MAX {
        let hash = blake3::hash(spelled.as_bytes()).to_hex();
        spelled.truncate(WWID_MAX - hash.len());
        spelled.push_str(&hash);
    }
    spelled.parse().ok()
}

impl BlockDevice {
    pub(super) fn named(name: &str) -> BlockDevice {
        let sysfs = Path::new("/sys/block").join(name);
        let mapped = name.starts_with("dm-").then(|| text(sysfs.join("dm/name")).ok()).flatten();
        let mapped = mapped.map(|name| Path::new("/dev/mapper").join(name)).filter(|it| it.exists());
        BlockDevice { sysfs, node: mapped.unwrap_or_else(|| Path::new("/dev").join(name)) }
    }

    pub(super) fn at(link: &Path) -> Option<BlockDevice> {
        let id = device_of(link)?;
        let sysfs = format!("/sys/dev/block/{}:{}", major(id), minor(id)).into();
        Some(BlockDevice { sysfs, node: link.canonicalize().ok()? })
    }

    /// The device with this number, under the kernel's name for it.
    pub(super) fn numbered(number: u64) -> Option<BlockDevice> {
        let link = format!("/sys/dev/block/{}:{}", major(number), minor(number));
        let sysfs = Path::new(&link).canonicalize().ok()?;
        Some(BlockDevice { node: Path::new("/dev").join(file_name(&sysfs)), sysfs })
    }

    pub(super) fn sysfs(&self) -> &Path {
        &self.sysfs
    }

    pub(super) fn name(&self) -> &str {
        file_name(&self.sysfs)
    }

    /// The disk or multipath map that this device is a partition of, or else the device itself.
    pub(super) fn disk(&self) -> BlockDevice {
        let disk = if self.sysfs.join("partition").exists() {
            self.sysfs.canonicalize().ok().and_then(|it| Some(BlockDevice::named(file_name(it.parent()?))))
        } else if self.has_uuid("part") {
            self.related("slaves").pop()
        } else {
            None
        };
        disk.unwrap_or_else(|| self.clone())
    }

    pub(super) fn number(&self) -> Option<u64> {
        device_of(&self.node)
    }

    pub(super) fn exists(&self) -> bool {
        self.sysfs.exists()
    }

    fn has_attribute(&self, file: &str, value: &str) -> bool {
        text(self.sysfs.join(file)).is_ok_and(|it| it == value)
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.has_attribute("hidden", "1")
    }

    /// The kernel sets this for a LUN that is write-protected, and `blockdev --setro` does.
    pub(super) fn is_read_only(&self) -> bool {
        self.has_attribute("ro", "1")
    }

    pub(super) fn is_scsi(&self) -> bool {
        self.sysfs.join("device/scsi_disk").exists()
    }

    pub(super) fn block_size(&self) -> Result<u64, StorageError> {
        number(self.sysfs.join("queue/logical_block_size"))
            .map_err(StorageError::kernel("find the block size of", &self.node))
    }

    /// False for a SCSI device that is blocked or offline.
    fn is_running(&self) -> bool {
        !self.is_scsi() || self.has_attribute("device/state", "running")
    }

    pub(super) fn works(&self) -> bool {
        self.is_running() && number(self.sysfs.join("size")).is_ok_and(|size| size > 0)
    }

    /// The WWID of this path. A map and a partition have no WWID of their own.
    pub(super) fn wwid(&self) -> Option<Wwid> {
        spell(&text(self.sysfs.join("wwid")).or_else(|_| text(self.sysfs.join("device/wwid"))).ok()?)
    }

    /// The WWID of the volume that this device is, or is a partition or a multipath map of.
    pub(super) fn volume_wwid(&self) -> Option<Wwid> {
        if self.sysfs.join("partition").exists() {
            let sysfs = self.sysfs.canonicalize().ok()?;
            return BlockDevice::named(file_name(sysfs.parent()?)).volume_wwid();
        }
        if self.has_uuid("mpath-") || self.has_uuid("part") {
            return self.related("slaves").iter().find_map(BlockDevice::volume_wwid);
        }
        self.wwid().or_else(|| self.linked_wwid())
    }

    /// The WWID that udev has found for a device whose driver shows none.
    fn linked_wwid(&self) -> Option<Wwid> {
        let number = self.number()?;
        let wwid = |link: &PathBuf| {
            let digits = file_name(link).strip_prefix("wwn-0x")?;
            (device_of(link) == Some(number)).then(|| format!("naa.{digits}").parse().ok())?
        };
        entries(LINKS).iter().find_map(wwid)
    }

    pub(super) fn expect_wwid(&self, wanted: &Wwid) -> Result<(), StorageError> {
        let found = match self.wwid() {
            Some(found) if found.canonical() == wanted.canonical() => return Ok(()),
            Some(found) => format!("WWID {found}"),
            None => "no WWID".to_owned(),
        };
        Err(StorageError::WrongWwid { found, wanted: wanted.clone() })
    }

    /// Reads a SCSI disk's size and WWID again: they may have changed since the node first saw it.
    pub(super) fn rescan(&self) -> Result<(), StorageError> {
        if !self.is_scsi() || !self.is_running() {
            return Ok(());
        }
        fs::write(self.sysfs.join("device/rescan"), "1").map_err(StorageError::kernel("rescan", &self.node))
    }

    /// Gives a multipath map the size of its volume, which may have grown while another node had it.
    pub(super) fn follow_size_of_paths(&self) -> Result<(), StorageError> {
        if !self.has_uuid("mpath-") {
            return Ok(());
        }
        let paths = Vec::from_iter(self.related("slaves").into_iter().filter(BlockDevice::works));
        paths.iter().try_for_each(BlockDevice::rescan)?;

        // multipathd refuses while a path has the old size, as one that is down does. A file system check then names the size.
        let size = |device: &BlockDevice| number(device.sysfs.join("size")).ok();
        let smallest_path = self.related("slaves").iter().map(size).min().flatten();
        if smallest_path.zip(size(self)).is_none_or(|(path, map)| path <= map) {
            return Ok(());
        }

        let name =
            text(self.sysfs.join("dm/name")).map_err(StorageError::kernel("find the name of", &self.node))?;
        program::run("multipathd", ["resize", "map", &name], program::LOCAL_MAX)
            .map(drop)
            .map_err(StorageError::Client)
    }

    /// The devices on top of this one (`holders`), or below it (`slaves`).
    fn related(&self, directory: &str) -> Vec<BlockDevice> {
        entries(self.sysfs.join(directory)).iter().map(|it| BlockDevice::named(file_name(it))).collect()
    }

    /// Whether it is a device-mapper device whose UUID begins with `prefix`.
    fn has_uuid(&self, prefix: &str) -> bool {
        text(self.sysfs.join("dm/uuid")).is_ok_and(|uuid| uuid.starts_with(prefix))
    }

    /// A device that is built on this one, or on one of its partitions.
    pub(super) fn upper(&self) -> Option<BlockDevice> {
        let mut lower = [self.clone()].into_iter().chain(self.own_partitions());
        lower.find_map(|it| it.related("holders").pop())
    }

    /// The multipath map that has claimed this device as one of its paths.
    pub(super) fn map(&self) -> Option<BlockDevice> {
        self.related("holders").into_iter().find(|it| it.has_uuid("mpath-"))
    }

    pub(super) fn path_count(&self) -> usize {
        entries(self.sysfs.join("slaves")).len()
    }

    /// True while multipathd may be about to claim this path, as decided by multipathd's udev rule.
    fn awaits_map(&self) -> bool {
        let is_running = |pid: String| Path::new("/proc").join(pid).exists();
        if !text("/run/multipathd.pid").is_ok_and(is_running) || !Path::new("/run/udev/control").exists() {
            return false;
        }
        let properties = text(self.sysfs.join("dev")).and_then(|id| text(format!("/run/udev/data/b{id}")));
        properties.map_or(true, |it| it.lines().any(|line| line == "E:DM_MULTIPATH_DEVICE_PATH=1"))
    }

    /// The partitions that the kernel has made. Their names begin with the disk's.
    pub(super) fn own_partitions(&self) -> Vec<BlockDevice> {
        let disk = file_name(&self.node);
        let partitions = entries(&self.sysfs).into_iter().filter(|it| file_name(it).starts_with(disk));
        partitions
            .map(|sysfs| BlockDevice { node: Path::new("/dev").join(file_name(&sysfs)), sysfs })
            .collect()
    }

    /// A multipath map's partitions are separate devices that kpartx creates.
    pub(super) fn mapped_partitions(&self) -> Vec<BlockDevice> {
        self.related("holders").into_iter().filter(|it| it.has_uuid("part")).collect()
    }

    pub(super) fn with_partitions(&self) -> Vec<BlockDevice> {
        [vec![self.clone()], self.own_partitions(), self.mapped_partitions()].concat()
    }

    pub(super) fn partition(&self, number: NonZeroU8) -> Option<BlockDevice> {
        let own =
            self.own_partitions().into_iter().find(|it| it.has_attribute("partition", &number.to_string()));
        own.or_else(|| self.mapped_partitions().into_iter().find(|it| it.has_uuid(&format!("part{number}-"))))
    }

    /// The device to mount: this path or its multipath map, or the given `partition` of either.
    pub(super) fn usable(&self, partition: Option<NonZeroU8>) -> Result<BlockDevice, StorageError> {
        let whole = match self.map() {
            Some(map) => map,
            None if self.awaits_map() => return Err(StorageError::NoMultipathMap(self.node.clone())),
            None => self.clone(),
        };
        // Test that the disk opens: a new disk can be opened only once the kernel has registered it.
        whole.open(0).map_err(StorageError::device("open", &whole.node))?;

        let Some(number) = partition else { return Ok(whole) };
        let Some(part) = whole.partition(number) else {
            return Err(StorageError::NoPartition { device: whole.node, number });
        };
        part.open(0).map_err(StorageError::device("open", &part.node))?;
        Ok(part)
    }

    /// Waits until no cached write can reach the device later. The kernel does that by itself only when the last reader closes it.
    pub(super) fn write_back(&self) {
        // An error means that the device has gone or refuses this node. The kernel does not try those writes again.
        self.open(0).and_then(|device| device.sync_all()).ok();
    }

    /// Opens it read-only, or udev would probe it again.
    pub(super) fn open(&self, flags: i32) -> io::Result<File> {
        File::options().read(true).custom_flags(O_NONBLOCK | flags).open(&self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_identifier_of_the_kernel_has_a_spelling_of_its_own() {
        let spelled = |identifier: &str| spell(identifier).unwrap().to_string();
        assert_eq!(spelled("naa.6001405aabbccdd0"), "naa.6001405aabbccdd0");
        assert_eq!(spelled("uuid.0f3c-11ab"), "uuid.0f3c-11ab");
        assert_eq!(spelled(r"t10.ATA     QEMU DISK  QM/1\0"), "t10.ATA_QEMU_DISK_QM:2f1:5c0");

        let long = |last| spelled(&format!("nvme.{}{last}", "6".repeat(300)));
        assert_ne!(long(1), long(2));
    }
}
