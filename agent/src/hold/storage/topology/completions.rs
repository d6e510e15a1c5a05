//! The kernel's counters of completed I/O, which show whether a device that keeps a probe waiting is busy or hangs.
//!
//! Reading them never waits for the storage.

use crate::hold::storage::block::{BlockDevice, file_name};
use crate::hold::storage::nvme;
use crate::node::file::{entries, text};
use nix::sys::stat::{major, minor};
use std::fs;
use std::path::Path;
use vocabulary::MountPath;

const MOUNT_STATISTICS: &str = "/proc/self/mountstats";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Completions {
    pub(crate) read_count: u64,
    /// The time that completed reads have taken. Times are used because Linux 6.1 counts a request to a device-mapper device at its start.
    pub(crate) read_time: u64,
    /// The same for writes, discards and flushes.
    pub(crate) write_time: u64,
}

/// Of a partition, `own` counts its own requests, and `disk` those of all partitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceCompletions {
    pub(crate) own: Completions,
    pub(crate) disk: Completions,
}

impl DeviceCompletions {
    pub(crate) fn read(number: u64) -> Result<DeviceCompletions, String> {
        let device = BlockDevice::numbered(number).ok_or("sysfs does not show the device; see `lsblk`")?;
        let disk = device.disk();

        // Only a driver with a request queue obeys this setting.
        let setting = disk.sysfs().join("queue/iostats");
        if disk.sysfs().join("mq").exists() && text(&setting).is_ok_and(|it| it == "0") {
            return Err(format!("the kernel does not count its I/O; write 1 to {}", setting.display()));
        }

        let mut of_disk = Completions::read(disk.sysfs())?;
        for path in entries("/sys/block").iter().filter(|it| is_nvme_path(file_name(it), disk.name())) {
            of_disk = of_disk.plus(Completions::read(path)?);
        }
        let own = if device == disk { of_disk } else { Completions::read(device.sysfs())? };
        Ok(DeviceCompletions { own, disk: of_disk })
    }
}

/// The file `inflight` has the number of reads, and then of writes. False if it cannot be read.
pub(crate) fn has_writes_in_flight(number: u64) -> bool {
    let counts = text(format!("/sys/dev/block/{}:{}/inflight", major(number), minor(number)));
    counts.is_ok_and(|it| it.split_whitespace().nth(1).is_some_and(|writes| writes != "0"))
}

/// With the kernel's own multipath, Linux 6.1 counts the I/O of `nvme1n2` only on its hidden paths, such as `nvme1c3n2`.
fn is_nvme_path(name: &str, disk: &str) -> bool {
    name.starts_with("nvme") && name != disk && nvme::device_name(name) == disk
}

impl Completions {
    fn read(sysfs: &Path) -> Result<Completions, String> {
        let file = sysfs.join("stat");
        let counters = text(&file).ok().and_then(|it| Completions::parse(&it));
        counters.ok_or_else(|| format!("cannot read {}; check that /sys is mounted", file.display()))
    }

    /// See the kernel's `block/stat.rst`. Older kernels have only the first 11 fields.
    fn parse(line: &str) -> Option<Completions> {
        let fields: Vec<u64> = line.split_whitespace().map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let field = |number: usize| fields.get(number - 1).copied();

        let discards_and_flushes = [field(15), field(17)].into_iter().flatten();
        let write_time = discards_and_flushes.fold(field(8)?, u64::wrapping_add);
        Some(Completions { read_count: field(1)?, read_time: field(4)?, write_time })
    }

    fn plus(self, other: Completions) -> Completions {
        Completions {
            read_count: self.read_count.wrapping_add(other.read_count),
            read_time: self.read_time.wrapping_add(other.read_time),
            write_time: self.write_time.wrapping_add(other.write_time),
        }
    }
}

/// The bytes that the server has read and written for the NFS mount at `path`.
pub(crate) fn nfs_bytes(path: &MountPath) -> Result<u64, String> {
    let statistics = fs::read(MOUNT_STATISTICS).ok();
    let bytes = statistics.and_then(|it| parse_nfs_bytes(&String::from_utf8_lossy(&it), path));
    bytes.ok_or_else(|| format!("{MOUNT_STATISTICS} has no counters for it; see `findmnt {path}`"))
}

/// The line `bytes:` lists `enum nfs_stat_bytecounters` of the kernel's `nfs_iostat.h`. The fifth and sixth count the server's replies.
fn parse_nfs_bytes(statistics: &str, path: &MountPath) -> Option<u64> {
    let (_, mount) = statistics.rsplit_once(&format!(" mounted on {path} with fstype nfs"))?;
    let mut lines = mount.lines().skip(1).take_while(|it| !it.starts_with("device "));
    let mut counters =
        lines.find_map(|it| it.trim_start().strip_prefix("bytes:"))?.split_whitespace().skip(4);

    let (read, written): (u64, u64) = (counters.next()?.parse().ok()?, counters.next()?.parse().ok()?);
    Some(read.wrapping_add(written))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_old_and_new_kernels_are_read() {
        let counters = |write_time| Some(Completions { read_count: 1, read_time: 4, write_time });
        assert_eq!(Completions::parse("  1 2 3 4 5 6 7 8 9 10 11"), counters(8));
        assert_eq!(Completions::parse("1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17"), counters(8 + 15 + 17));
        assert_eq!([Completions::parse("1 2 3"), Completions::parse("x")], [None, None]);
    }

    #[test]
    fn only_the_hidden_paths_of_a_namespace_count_for_it() {
        let names = ["nvme1c3n2", "nvme1n2", "nvme1c3n20", "nvme11c3n2", "sdc"];
        assert_eq!(names.map(|it| is_nvme_path(it, "nvme1n2")), [true, false, false, false, false]);
    }

    #[test]
    fn an_nfs_mount_has_only_its_own_counters() {
        let statistics = "device nas:/a mounted on /a with fstype nfs4 statvers=1.1\n\tage:\t9\n\
                          device nas:/b mounted on /b with fstype nfs statvers=1.1\n\tbytes:\t1 2 3 4 50 600 7 8\n";
        let bytes = |path: &str| parse_nfs_bytes(statistics, &path.parse().unwrap());
        assert_eq!(["/a", "/b", "/c"].map(bytes), [None, Some(650), None]);
    }
}
