//! The disks of a machine, and where the guard keeps its own data.
//!
//! ```text
//! sector     0  partition table and boot loader; outside the mirror, and copied beside it
//!         1024  the mirror's superblock and bitmap
//!         1976  the setup (`local.rs`); only on a local disk
//!         2040  the label; only on a local disk
//!         2048  mirrored: the rest of the system disk, then each further disk whole
//!          end  only on the volume, in its last 512 MiB: the kernel and RAM disk for a spare
//! ```

pub(crate) mod label;

use crate::node::file::{entries, number, text};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const SECTOR: u64 = 512;
pub(crate) const METADATA: u64 = 1024;
pub(crate) const SETUP: u64 = 1976;
pub(crate) const LABEL: u64 = 2040;
pub(crate) const DATA: u64 = 2048;
/// Maximum number of disks in one mirror. Their table must fit into one device-mapper request.
pub(crate) const DISKS_MAX: usize = 16;

/// The sizes of the disks that the system sees, independent of the physical disks behind them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// Total size of all disks.
    pub(crate) sectors: u64,
    /// The size in sectors of each additional disk.
    #[serde(default)]
    pub(crate) further: Vec<u64>,
    /// Unused, but a standby image built from release 1a15dda cannot read a layout that lacks this field.
    partitions: Vec<Partition>,
}

impl Layout {
    pub(crate) fn new(system: u64, further: Vec<u64>) -> Layout {
        Layout { sectors: system + further.iter().sum::<u64>(), further, partitions: vec![] }
    }

    /// The size of the system disk in sectors.
    pub(crate) fn system(&self) -> u64 {
        self.further.iter().fold(self.sectors, |rest, sectors| rest.saturating_sub(*sectors))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Partition {
    pub(crate) number: u64,
    pub(crate) start: u64,
    pub(crate) sectors: u64,
}

/// A whole block device, by its directory in sysfs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Disk(pub(crate) PathBuf);

impl Disk {
    /// The fixed disks inside this machine.
    pub(crate) fn local() -> impl Iterator<Item = Disk> {
        entries("/sys/block").into_iter().map(Disk).filter(|disk| disk.is_local() && !disk.is_removable())
    }

    /// Whether the kernel reports the disk as removable. Some controllers do so for their hot-swap bays.
    pub(crate) fn is_removable(&self) -> bool {
        !number(self.0.join("removable")).is_ok_and(|removable| removable == 0)
    }

    /// False for iSCSI disks and optical drives. Fibre Channel disks count as local, because a server may boot from one.
    pub(crate) fn is_local(&self) -> bool {
        self.0.join("device").exists()
            && !self.name().starts_with("sr")
            // A hidden device is one path to an NVMe namespace, and has no device file.
            && !number(self.0.join("hidden")).is_ok_and(|hidden| hidden == 1)
            && !self.is_iscsi()
    }

    pub(crate) fn is_loop(&self) -> bool {
        self.0.join("loop").exists()
    }

    /// True if it has no partition table and no other signature in its first MiB. A disk that cannot be read is not blank.
    pub(crate) fn is_blank(&self) -> bool {
        label::is_zero(&self.node(), 0..DATA).is_ok_and(|is_zero| is_zero)
    }

    pub(crate) fn is_iscsi(&self) -> bool {
        self.0.canonicalize().is_ok_and(|path| path.to_string_lossy().contains("/session"))
    }

    pub(crate) fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(crate) fn node(&self) -> PathBuf {
        Path::new("/dev").join(self.name())
    }

    /// `MAJOR:MINOR`.
    pub(crate) fn id(&self) -> io::Result<String> {
        text(self.0.join("dev"))
    }

    /// An id that is stable across restarts, as NVMe, SCSI or virtio report it.
    pub(crate) fn wwid(&self) -> Option<String> {
        let read = |file| text(self.0.join(file)).ok().filter(|it| !it.is_empty());
        ["wwid", "device/wwid", "serial"].into_iter().find_map(read)
    }

    pub(crate) fn sectors(&self) -> io::Result<u64> {
        number(self.0.join("size"))
    }

    /// Whether the disk has 512-byte sectors. A file system made on such sectors cannot be mounted from a disk with larger ones.
    pub(crate) fn has_small_sectors(&self) -> bool {
        number(self.0.join("queue/logical_block_size")).is_ok_and(|size| size == SECTOR)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        number(self.0.join("ro")).is_ok_and(|flag| flag == 1)
    }

    pub(crate) fn has_partitions(&self) -> bool {
        entries(&self.0).iter().any(|it| it.join("partition").exists())
    }

    pub(crate) fn partitions(&self) -> io::Result<Vec<Partition>> {
        let read = |at: PathBuf| {
            let [number, start, sectors] = ["partition", "start", "size"].map(|name| number(at.join(name)));
            Ok(Partition { number: number?, start: start?, sectors: sectors? })
        };
        entries(&self.0).into_iter().filter(|it| it.join("partition").exists()).map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_passes_between_this_release_and_the_second() {
        let old = r#"{"sectors":9000,"partitions":[{"number":1,"start":2048,"sectors":99}]}"#;
        assert_eq!(serde_json::from_str::<Layout>(old).unwrap().system(), 9000);
        let new = serde_json::to_string(&Layout::new(9000, vec![1000])).unwrap();
        assert_eq!(new, r#"{"sectors":10000,"further":[1000],"partitions":[]}"#);
    }
}
