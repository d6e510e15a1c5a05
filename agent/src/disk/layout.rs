//! A disk's partitions as the kernel has read them, and where the guard keeps its own data.
//!
//! ```text
//! sector     0  partition table and boot loader; outside the mirror, and copied beside it
//!         1024  the mirror's superblock and bitmap
//!         2040  the label; only on a local disk
//!         2048  mirrored, up to the end of the disk
//!          end  only on the volume: the kernel and RAM disk for a spare
//! ```

use super::{entries, number};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const SECTOR: u64 = 512;
pub(super) const METADATA: u64 = 1024;
pub(super) const LABEL: u64 = 2040;
pub(super) const DATA: u64 = 2048;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) sectors: u64,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) number: u64,
    pub(super) start: u64,
    pub(super) sectors: u64,
}

/// A whole block device, by its directory in sysfs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Disk(pub(super) PathBuf);

impl Disk {
    /// The disks inside this machine.
    pub(super) fn local() -> impl Iterator<Item = Disk> {
        let is_inside = |disk: &PathBuf| {
            disk.join("device").exists()
                && number(disk.join("removable")).is_ok_and(|removable| removable == 0)
                && disk.canonicalize().is_ok_and(|path| !path.to_string_lossy().contains("/session"))
        };
        entries("/sys/block").into_iter().filter(is_inside).map(Disk)
    }

    pub(super) fn node(&self) -> PathBuf {
        Path::new("/dev").join(self.0.file_name().unwrap_or_default())
    }

    /// `MAJOR:MINOR`.
    pub(super) fn id(&self) -> io::Result<String> {
        super::text(self.0.join("dev"))
    }

    pub(super) fn sectors(&self) -> io::Result<u64> {
        number(self.0.join("size"))
    }

    /// A file system on 512-byte sectors cannot be mounted from larger ones.
    pub(super) fn has_small_sectors(&self) -> bool {
        number(self.0.join("queue/logical_block_size")).is_ok_and(|size| size == SECTOR)
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PathBuf> {
        entries(&self.0).into_iter().filter(|it| it.join("partition").exists())
    }

    /// # Errors
    /// Also if a partition lies where the guard keeps its data.
    pub(super) fn layout(&self) -> io::Result<Layout> {
        let mut partitions = vec![];
        for at in self.partitions() {
            let [number, start, sectors] = ["partition", "start", "size"].map(|name| number(at.join(name)));
            let partition = Partition { number: number?, start: start?, sectors: sectors? };
            if partition.start < DATA {
                return Err(io::Error::other(format!(
                    "partition {} of {} starts at sector {}, and the mirror needs the space before sector {DATA}",
                    partition.number,
                    self.node().display(),
                    partition.start
                )));
            }
            partitions.push(partition);
        }
        Ok(Layout { sectors: self.sectors()?, partitions })
    }
}
