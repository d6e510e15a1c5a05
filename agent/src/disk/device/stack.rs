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

pub(crate) fn is_expendable(point: &Path, expendable: &[PathBuf]) -> bool {
    expendable.iter().any(|it| point.starts_with(it))
}

/// The mounts whose data a spare would lack. If a file system's first mount is expendable, so are its bind mounts.
pub(crate) fn unprotected<'a>(
    mounts: &'a [SystemMount],
    has: &dyn Fn(&Path) -> bool,
    expendable: &[PathBuf],
) -> Vec<&'a SystemMount> {
    let is_given_up = |mount: &SystemMount| {
        let first = mounts.iter().find(|it| it.device.is_some() && it.device == mount.device);
        first.into_iter().chain([mount]).any(|it| is_expendable(&it.point, expendable))
    };
    let is_lacking = |mount: &SystemMount| {
        mount.device.as_ref().map_or(mount.is_pooled(), |it| !lacking(it, has).is_empty())
    };
    mounts.iter().filter(|it| is_lacking(it) && !is_given_up(it)).collect()
}
