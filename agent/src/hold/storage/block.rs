//! Block devices as sysfs shows them: their WWIDs, multipath maps and partitions, and whether they are in use.

use super::retry;
use crate::disk::{entries, number, text};
use nix::libc::{EBUSY, ENODEV, ENOENT, ENXIO, O_EXCL, O_NONBLOCK};
use nix::sys::stat::{major, minor};
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU8;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use vocabulary::Wwid;

/// How long a device must stay busy to count as claimed. A child that another thread is starting briefly shares our exclusive
/// descriptor.
const BUSY_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockDevice {
    sysfs: PathBuf,
    pub(super) node: PathBuf,
}

pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|it| it.to_str()).unwrap_or_default()
}

/// Each path to the volume with this WWID.
pub(super) fn paths(wwid: &Wwid) -> Vec<BlockDevice> {
    let all = entries("/sys/block").into_iter().map(|it| BlockDevice::named(file_name(&it)));
    // NVMe's native multipath hides its paths behind one device, so skip the hidden paths.
    let found = Vec::from_iter(all.filter(|it| it.has_wwid(wwid) && !it.has_attribute("hidden", "1")));
    let link = format!("/dev/disk/by-id/wwn-0x{}", wwid.canonical());
    if found.is_empty() { Vec::from_iter(BlockDevice::at(Path::new(&link))) } else { found }
}

/// A working path to the volume with this WWID.
pub(super) fn find(wwid: &Wwid) -> Result<BlockDevice, String> {
    let works =
        |it: &BlockDevice| it.is_running() && number(it.sysfs.join("size")).is_ok_and(|size| size > 0);
    paths(wwid).into_iter().find(works).ok_or_else(|| {
        format!("no working disk has WWID {wwid}; map the volume to this node and rescan its SCSI hosts")
    })
}

impl BlockDevice {
    pub(super) fn named(name: &str) -> BlockDevice {
        let sysfs = Path::new("/sys/block").join(name);
        let mapped = text(sysfs.join("dm/name")).ok().map(|name| Path::new("/dev/mapper").join(name));
        BlockDevice {
            sysfs,
            node: mapped.filter(|it| it.exists()).unwrap_or_else(|| Path::new("/dev").join(name)),
        }
    }

    fn at(link: &Path) -> Option<BlockDevice> {
        let node = link.canonicalize().ok()?;
        let id = node.metadata().ok().filter(|it| it.file_type().is_block_device())?.rdev();
        Some(BlockDevice { sysfs: format!("/sys/dev/block/{}:{}", major(id), minor(id)).into(), node })
    }

    fn has_attribute(&self, file: &str, value: &str) -> bool {
        text(self.sysfs.join(file)).is_ok_and(|it| it == value)
    }

    pub(super) fn is_scsi(&self) -> bool {
        self.sysfs.join("device/scsi_disk").exists()
    }

    pub(super) fn block_size(&self) -> Result<u64, String> {
        number(self.sysfs.join("queue/logical_block_size"))
            .map_err(|_| format!("{} has gone; see `journalctl -k`", self.node.display()))
    }

    /// False for a SCSI device that is blocked or offline.
    fn is_running(&self) -> bool {
        !self.is_scsi() || self.has_attribute("device/state", "running")
    }

    fn wwid(&self) -> Option<String> {
        text(self.sysfs.join("wwid")).or_else(|_| text(self.sysfs.join("device/wwid"))).ok()
    }

    fn has_wwid(&self, wwid: &Wwid) -> bool {
        self.wwid()
            .and_then(|it| it.parse::<Wwid>().ok())
            .is_some_and(|it| it.canonical() == wwid.canonical())
    }

    pub(super) fn expect_wwid(&self, wwid: &Wwid) -> Result<(), String> {
        if self.has_wwid(wwid) {
            return Ok(());
        }
        let found = self
            .wwid()
            .map_or("no WWID".to_owned(), |it| format!("WWID {:.80}", it.escape_debug().to_string()));
        Err(format!("the volume has {found}, not {wwid}; correct its `url` or `wwid`"))
    }

    /// Reads a SCSI disk's size and WWID again: they may have changed since the node first saw it.
    pub(super) fn rescan(&self) -> Result<(), String> {
        if !self.is_scsi() || !self.is_running() {
            return Ok(());
        }
        fs::write(self.sysfs.join("device/rescan"), "1")
            .map_err(|error| format!("cannot rescan {}: {error}; see `journalctl -k`", self.node.display()))
    }

    /// The device-mapper device on top of this one whose UUID begins with `prefix`.
    fn holder(&self, prefix: &str) -> Option<BlockDevice> {
        let mut holders =
            entries(self.sysfs.join("holders")).into_iter().map(|it| BlockDevice::named(file_name(&it)));
        holders.find(|it| text(it.sysfs.join("dm/uuid")).is_ok_and(|uuid| uuid.starts_with(prefix)))
    }

    /// The multipath map that has claimed this device as one of its paths.
    pub(super) fn map(&self) -> Option<BlockDevice> {
        self.holder("mpath-")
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

    fn partition(&self, number: NonZeroU8) -> Option<BlockDevice> {
        let is_it = |it: &PathBuf| text(it.join("partition")).is_ok_and(|it| it.parse() == Ok(number));
        let own = entries(&self.sysfs).into_iter().find(is_it);
        let own = own.map(|sysfs| BlockDevice { node: Path::new("/dev").join(file_name(&sysfs)), sysfs });
        // A multipath map's partitions are separate devices that kpartx creates.
        own.or_else(|| self.holder(&format!("part{number}-")))
    }

    /// The device to mount: this path or its multipath map, or the given `partition` of either.
    pub(super) fn usable(&self, partition: Option<NonZeroU8>) -> Result<BlockDevice, String> {
        let whole = match self.map() {
            Some(map) => map,
            None if self.awaits_map() => {
                return Err(format!(
                    "multipathd has made no map of {}; see `multipath -ll`",
                    self.node.display()
                ));
            }
            None => self.clone(),
        };
        let cannot_open = |it: &BlockDevice, error| {
            format!("cannot open {}: {error}; see `journalctl -k`", it.node.display())
        };
        // Test that the disk opens: a new disk can be opened only once the kernel has registered it.
        whole.open(0).map_err(|error| cannot_open(&whole, error))?;
        let Some(number) = partition else { return Ok(whole) };
        let part = whole.partition(number).ok_or_else(|| {
            format!(
                "{} has no partition {number}; correct `partition`, or run partprobe",
                whole.node.display()
            )
        })?;
        part.open(0).map_err(|error| cannot_open(&part, error))?;
        Ok(part)
    }

    fn open(&self, flags: i32) -> io::Result<File> {
        open(&self.node, flags)
    }

    /// True if something has claimed the volume or its `partition`. Multipath's own claims do not count.
    pub(super) fn is_in_use(&self, partition: Option<NonZeroU8>) -> Result<bool, String> {
        let whole = self.map().unwrap_or_else(|| self.clone());
        let mapped_parts = || (1..=u8::MAX).filter_map(|number| whole.holder(&format!("part{number}-")));
        let devices = match partition.and_then(|number| whole.partition(number)) {
            Some(part) => vec![part],
            None if whole.holder("part").is_some() => mapped_parts().collect(),
            None => vec![whole.clone()],
        };
        for device in devices {
            match is_claimed(&device.node) {
                Ok(false) => {}
                Ok(true) => return Ok(true),
                // Treat an offline or missing disk as unused. The kernel checks for claims first, so an offline disk that is mounted does
                // not get here.
                Err(error) if matches!(error.raw_os_error(), Some(ENXIO | ENODEV)) => {}
                Err(error) if error.raw_os_error() == Some(ENOENT) && !device.sysfs.exists() => {}
                Err(error) => {
                    return Err(format!(
                        "cannot open {}: {error}; see `journalctl -k`",
                        device.node.display()
                    ));
                }
            }
        }
        Ok(false)
    }

    pub(super) fn expect_unused(&self, partition: Option<NonZeroU8>) -> Result<(), String> {
        let whole = self.map().unwrap_or_else(|| self.clone());
        let device = partition.and_then(|number| whole.partition(number)).unwrap_or(whole);
        if self.is_in_use(partition)? { Err(in_use(&device.node)) } else { Ok(()) }
    }
}

fn open(node: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).custom_flags(O_NONBLOCK | flags).open(node)
}

/// True if the device is mounted in any mount namespace, or is part of another device (open(2), `O_EXCL`).
pub(super) fn is_claimed(node: &Path) -> io::Result<bool> {
    let free = retry(BUSY_MIN, || match open(node, O_EXCL) {
        Err(error) if error.raw_os_error() == Some(EBUSY) => Err(String::new()),
        other => Ok(other),
    });
    free.map_or(Ok(true), |opened| opened.map(|_| false))
}

pub(super) fn in_use(node: &Path) -> String {
    let node = node.display();
    format!(
        "{node} is in use, perhaps in another mount namespace; see `lsblk {node}` and `grep {node} /proc/*/mounts`"
    )
}
