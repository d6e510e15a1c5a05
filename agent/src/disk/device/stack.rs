//! Follows a mount down through LVM, LUKS and software RAID to the local disks that hold its data.

use super::layout::Disk;
use crate::node::file::{entries, text};
use crate::node::mountinfo::{self, MountLine};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) struct SystemMount {
    pub(crate) point: PathBuf,
    kind: String,
    /// The sysfs directory of the mount's block device.
    pub(crate) device: Option<PathBuf>,
}

impl SystemMount {
    /// Whether the file system manages its own pool of devices. sysfs does not lead to those devices.
    pub(crate) fn is_pooled(&self) -> bool {
        ["btrfs", "zfs", "bcachefs"].contains(&self.kind.as_str())
    }
}

/// The mounts in `table`, the text of a `mountinfo` file. sysfs is read below `root`.
pub(crate) fn mounts(root: &Path, table: &str) -> Vec<SystemMount> {
    let mount = |line: MountLine<'_>| SystemMount {
        point: mountinfo::unescaped(line.point),
        kind: line.file_system.to_owned(),
        device: root.join("sys/dev/block").join(line.device).canonicalize().ok(),
    };
    mountinfo::parse(table).map(mount).collect()
}

/// The local disks below `device` that a spare would lack. `has` says which devices the spare already has.
pub(crate) fn lacking(device: &Path, has: &dyn Fn(&Path) -> bool) -> BTreeSet<Disk> {
    if has(device) {
        return BTreeSet::new();
    }
    if let Some(disk) = device.parent().filter(|_| device.join("partition").exists()) {
        return lacking(disk, has);
    }
    let below = Vec::from_iter(entries(device.join("slaves")).iter().filter_map(|it| it.canonicalize().ok()));
    // A RAID 1 acknowledges a write only once all of its working members have it, so a spare needs only one of these members.
    let is_complete = |member: &&PathBuf| {
        let state = text(device.join(format!("md/dev-{}/state", Disk(member.to_path_buf()).name())));
        // A write-mostly member may lag behind (`--write-behind` in mdadm(8)).
        let may_lag = text(device.join("md/bitmap/backlog")).is_ok_and(|writes| writes != "0");
        state.is_ok_and(|state| state.contains("in_sync") && !(may_lag && state.contains("write_mostly")))
    };
    let is_raid1 = text(device.join("md/level")).is_ok_and(|level| level == "raid1");
    let complete = below.iter().filter(|_| is_raid1).filter(is_complete);
    complete.map(|member| lacking(member, has)).min_by_key(BTreeSet::len).unwrap_or_else(|| {
        let own = Some(Disk(device.to_owned())).filter(Disk::is_local);
        below.iter().flat_map(|it| lacking(it, has)).chain(own).collect()
    })
}

/// The topmost devices that lie on `device`, or the device itself.
pub(crate) fn tops(device: &Path) -> BTreeSet<PathBuf> {
    let partitions = entries(device).into_iter().filter(|it| it.join("partition").exists());
    let holders = entries(device.join("holders")).into_iter().filter_map(|it| it.canonicalize().ok());

    let above = BTreeSet::from_iter(partitions.chain(holders).flat_map(|it| tops(&it)));
    if above.is_empty() { BTreeSet::from([device.to_owned()]) } else { above }
}

/// True if `device` is the device-mapper device with this name, or lies on it.
pub(crate) fn lies_on_mapping(device: &Path, name: &str) -> bool {
    text(device.join("dm/name")).is_ok_and(|it| it == name)
        || entries(device.join("slaves")).iter().any(|it| lies_on_mapping(it, name))
}

pub(crate) fn is_expendable(point: &Path, expendable: &[PathBuf]) -> bool {
    expendable.iter().any(|it| point.starts_with(it))
}
