//! Reads the kernel's mount table, and what `/etc/fstab` would mount.

use crate::node::file::entries;
use crate::node::mountinfo::{self, MountLine};
use crate::node::process::Process;
use crate::node::text::without_controls;
use crate::node::{fstab, unit_name};
use holder::{MountReading, MountSource, VolumeConnection};
use nix::sys::stat::major;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Instant;
use vocabulary::{Mount, MountPath};

const MOUNTINFO: &str = "/proc/thread-self/mountinfo";

pub struct MountTable {
    entries: Vec<MountEntry>,
    read_at: Instant,
}

struct MountEntry {
    id: u32,
    device: u64,
    /// The device that `source` names, for a file system that reports a device number of its own, as btrfs does.
    source_device: Option<u64>,
    /// With the kernel's escapes, like `source`. A [`MountPath`] has no character that the kernel escapes.
    path: String,
    source: String,
    is_nfs: bool,
    is_propagated: bool,
}

pub(crate) struct VolumeMount {
    pub(crate) id: u32,
    pub(crate) point: PathBuf,
    /// As in [`MountLine::is_propagated`].
    pub(crate) is_propagated: bool,
}

pub(crate) struct NfsMount<'a> {
    pub(crate) device: u64,
    pub(crate) host: &'a str,
    /// The path on the server.
    pub(crate) export: PathBuf,
    pub(crate) path: String,
}

impl MountTable {
    pub fn read() -> Result<MountTable, String> {
        let read_at = Instant::now();
        let bytes =
            fs::read(MOUNTINFO).map_err(|error| format!("cannot read {MOUNTINFO}: {error}; mount /proc"))?;
        Ok(MountTable::parse(&String::from_utf8_lossy(&bytes), read_at))
    }

    /// Empty if the process has ended.
    pub(crate) fn of_process(process: Process) -> MountTable {
        let read_at = Instant::now();
        MountTable::parse(&process.mountinfo(), read_at)
    }

    fn parse(text: &str, read_at: Instant) -> MountTable {
        let entries = mountinfo::parse(text).filter_map(|line| MountEntry::of(&line)).collect();
        MountTable { entries, read_at }
    }

    pub(crate) fn read_at(&self) -> Instant {
        self.read_at
    }

    /// A place where the block device with this number is mounted.
    pub(crate) fn path_of(&self, device: u64) -> Option<String> {
        self.entries.iter().find(|it| it.is_on(device)).map(MountEntry::readable_path)
    }

    pub(crate) fn points(&self) -> BTreeSet<PathBuf> {
        self.entries.iter().map(|it| it.readable_path().into()).collect()
    }

    pub(crate) fn exports(&self) -> impl Iterator<Item = NfsMount<'_>> {
        self.entries.iter().filter(|it| it.is_nfs).filter_map(|entry| {
            let (host, export) = entry.source.split_once(":/")?;
            let export = Path::new("/").join(export);
            Some(NfsMount { device: entry.device, host, export, path: entry.readable_path() })
        })
    }

    /// Wherever one of the volumes is mounted, bind mounts included.
    pub(crate) fn mounts_of(&self, volumes: &[VolumeConnection]) -> Vec<VolumeMount> {
        let is_of_volume =
            |entry: &&MountEntry| volumes.iter().any(|it| entry.is_of(&it.source.what, it.device));
        self.entries.iter().filter(is_of_volume).map(MountEntry::volume_mount).collect()
    }

    /// The mounts of the file system with this device number that have no other mount on top of them.
    pub(crate) fn uppermost_of(&self, device: u64) -> Vec<VolumeMount> {
        let uppermost = BTreeMap::from_iter(self.entries.iter().map(|it| (&it.path, it)));
        uppermost.into_values().filter(|it| it.device == device).map(MountEntry::volume_mount).collect()
    }

    /// The device number of the uppermost file system at `path`.
    pub(crate) fn device_at(&self, path: &MountPath) -> Option<u64> {
        self.entries.iter().rfind(|it| it.path == path.as_str()).map(|it| it.device)
    }

    /// The kernel's ID of the uppermost mount at `path`, if that is the volume.
    pub(crate) fn id_of(&self, path: &MountPath, volume: &VolumeConnection) -> Option<u32> {
        let top = self.entries.iter().rfind(|it| it.path == path.as_str())?;
        top.is_of(&volume.source.what, volume.device).then_some(top.id)
    }

    pub(crate) fn at(&self, path: &MountPath, volume: Option<&VolumeConnection>) -> Option<MountReading> {
        let is_volume = |entry: &MountEntry| volume.is_some_and(|it| entry.is_of(&it.source.what, it.device));
        let mut entries = self.entries.iter().rev().filter(|it| it.path == path.as_str());
        let top = entries.next()?;
        Some(if is_volume(top) {
            MountReading::Volume
        } else {
            MountReading::Other { source: top.source.clone(), hides_volume: entries.any(is_volume) }
        })
    }
}

impl MountEntry {
    fn of(line: &MountLine<'_>) -> Option<MountEntry> {
        let device = line.device_number()?;
        let has_own_number = major(device) == 0 && line.source.starts_with("/dev/");

        Some(MountEntry {
            id: line.id,
            device,
            source_device: if has_own_number { device_of(line.source) } else { None },
            path: line.point.to_owned(),
            source: line.source.to_owned(),
            is_nfs: ["nfs", "nfs4"].contains(&line.file_system),
            is_propagated: line.is_propagated,
        })
    }

    fn volume_mount(&self) -> VolumeMount {
        VolumeMount {
            id: self.id,
            point: mountinfo::unescaped(&self.path),
            is_propagated: self.is_propagated,
        }
    }

    fn is_of(&self, what: &str, device: Option<u64>) -> bool {
        match device {
            Some(device) => self.is_on(device),
            None => self.source.trim_end_matches('/') == what.trim_end_matches('/'),
        }
    }

    fn is_on(&self, device: u64) -> bool {
        self.device == device || self.source_device == Some(device)
    }

    /// The path for a message: with its spaces, and without control characters.
    fn readable_path(&self) -> String {
        without_controls(&self.path.replace(r"\040", " "))
    }
}

/// The mount table of every mount namespace that has a process, with the ID of one such process.
pub(crate) fn of_processes() -> Vec<(u32, MountTable)> {
    let (mut seen, mut tables) = (BTreeSet::new(), Vec::new());
    for process in entries("/proc") {
        let Some(pid) = process.file_name().and_then(|it| it.to_str()?.parse().ok()) else { continue };

        // Read the mounts once per namespace and root directory, because a process sees only the mounts below its root.
        let view = ["ns/mnt", "root"].map(|link| fs::read_link(process.join(link)).ok());
        if seen.contains(&view) {
            continue;
        }

        // A process that has ended meanwhile has no mounts.
        let read_at = Instant::now();
        let Ok(bytes) = fs::read(process.join("mountinfo")) else { continue };
        seen.insert(view);
        tables.push((pid, MountTable::parse(&String::from_utf8_lossy(&bytes), read_at)));
    }
    tables
}

/// The number of the block device at `path`.
pub(crate) fn device_of(path: impl AsRef<Path>) -> Option<u64> {
    fs::metadata(path).ok().filter(|it| it.file_type().is_block_device()).map(|it| it.rdev())
}

pub(crate) fn connection(source: MountSource) -> Result<VolumeConnection, String> {
    match device_of(&source.what).filter(|_| source.is_block) {
        None if source.is_block => Err(format!("{} is not a block device; check `lsblk`", source.what)),
        device => Ok(VolumeConnection { source, device, wwid: None }),
    }
}

/// As for mount(8), the last of `ro` and `rw` counts.
pub(crate) fn is_meant_read_only(mount: &Mount) -> bool {
    let options = mount.options.iter().flat_map(|it| it.as_str().split(','));
    options.rev().find(|it| ["ro", "rw"].contains(it)) == Some("ro")
}

/// As `systemd-escape --path --suffix=mount`.
pub(crate) fn unit_name(path: &MountPath) -> String {
    format!("{}.mount", unit_name::escape(path.as_str().trim_start_matches('/')))
}

/// Returns a warning if a boot would mount the path without an order from the leader.
pub(crate) fn mounted_at_boot(path: &MountPath) -> Option<String> {
    let is_listed = is_in_fstab(&fstab::entries(Path::new("/etc/fstab")), path);
    is_listed
        .then(|| format!("/etc/fstab mounts {path} at boot, even if another node holds it; remove that line"))
}

fn is_in_fstab(entries: &[[String; 4]], path: &MountPath) -> bool {
    entries.iter().any(|[_, point, _, options]| {
        let has = |option| options.split(',').any(|it| it == option);
        let mounts_by_itself = !has("noauto") || has("x-systemd.automount");
        point.trim_end_matches('/') == path.as_str() && mounts_by_itself
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::makedev;

    fn path(text: &str) -> MountPath {
        text.parse().unwrap()
    }

    #[test]
    fn a_mount_unit_is_named_as_systemd_expects() {
        assert_eq!(unit_name(&path("/.srv/a-b/c.d_e@+")), "\\x2esrv-a\\x2db-c.d_e\\x40\\x2b.mount");
    }

    #[test]
    fn a_mount_is_known_by_its_device_or_its_export() {
        let table = MountTable::parse(
            "36 35 7:3 / /a rw shared:1 - ext4 /dev/gone rw\n37 35 0:50 / /b rw - nfs4 nas:/x/ rw\n",
            Instant::now(),
        );
        let [disk, export] = table.entries.as_slice() else { panic!() };
        assert!(
            disk.is_of("/dev/other", Some(makedev(7, 3))) && !disk.is_of("/dev/gone", Some(makedev(7, 4)))
        );
        assert!(export.is_of("nas:/x", None) && !export.is_of("nas:/y", None));
        assert_eq!(table.at(&path("/c"), None), None);
    }

    #[test]
    fn only_an_fstab_line_that_mounts_by_itself_counts() {
        for (line, counts) in [
            ("/dev/sdb /srv/ ext4 defaults 0 0", true),
            ("/dev/sdb\t/srv ext4 noauto,x-systemd.automount", true),
            ("/dev/sdb /srv ext4 ro,noauto", false),
            ("#/dev/sdb /srv ext4 defaults", false),
            ("/dev/sdb /srv2 ext4 defaults", false),
        ] {
            assert_eq!(is_in_fstab(&fstab::parse(line), &path("/srv")), counts, "{line}");
        }
    }
}
