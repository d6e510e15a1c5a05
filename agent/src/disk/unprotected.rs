//! Finds the data of a running system that a spare would lack. `disk enable` refuses to start with any, and the guard reports what is
//! added later.
//!
//! It begins from the disks, because data need not be mounted: a virtual machine's disk, or a physical volume that a group cannot be
//! activated without.

use super::device::layout::Disk;
use super::device::stack::{self, SystemMount};
use super::start::below;
use super::udev;
use crate::node::file::{entries, number, text};
use crate::node::{fstab, mountinfo};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// An unused partition of up to 2 GiB is taken for a boot loader's, as on the second disk of a RAID 1.
const BOOT_PARTITION_SECTORS_MAX: u64 = 4 << 20;

pub(crate) enum Unprotected<'a> {
    Mount(&'a SystemMount),
    /// It holds other data than the mounts that are listed.
    Disk(Disk),
}

impl Unprotected<'_> {
    /// The mount point or the device, as `protect` and `expendable` take it.
    pub(crate) fn path(&self) -> PathBuf {
        match self {
            Unprotected::Mount(mount) => mount.point.clone(),
            Unprotected::Disk(disk) => disk.node(),
        }
    }
}

pub(crate) struct Survey<'a> {
    /// Where `/sys`, `/proc` and `/run` are.
    pub(crate) root: &'a Path,
    /// Where the system's `/etc` is, and its `/dev` with udev's links.
    pub(crate) system: &'a Path,
    pub(crate) mounts: &'a [SystemMount],
    /// Which devices a spare would have.
    pub(crate) is_mirrored: &'a dyn Fn(&Path) -> bool,
    pub(crate) is_blank: &'a dyn Fn(&Disk) -> bool,
    /// Mount points and disks.
    pub(crate) expendable: &'a [PathBuf],
}

impl<'a> Survey<'a> {
    pub(crate) fn unprotected(&self) -> Vec<Unprotected<'a>> {
        let mounts =
            Vec::from_iter(self.mounts.iter().filter(|it| self.is_lacking(it) && !self.is_given_up(it)));
        let devices = mounts.iter().filter_map(|it| it.device.as_ref());
        let below_mounts = BTreeSet::from_iter(devices.flat_map(|it| stack::lacking(it, self.is_mirrored)));

        let disks =
            self.visible_disks().filter(|disk| !below_mounts.contains(disk) && !self.is_accounted_for(disk));
        mounts.into_iter().map(Unprotected::Mount).chain(disks.map(Unprotected::Disk)).collect()
    }

    /// A removable disk counts only through its mounts: a BMC's virtual media are such disks.
    fn visible_disks(&self) -> impl Iterator<Item = Disk> {
        let all = entries(self.root.join("sys/block"))
            .into_iter()
            .filter_map(|it| it.canonicalize().ok())
            .map(Disk);
        all.filter(|disk| disk.is_local() && !disk.is_removable() && !udev::is_hidden(self.root, disk))
    }

    fn is_accounted_for(&self, disk: &Disk) -> bool {
        if (self.is_mirrored)(&disk.0) || self.is_expendable_disk(disk) {
            return true;
        }

        let (covered, others): (Vec<_>, Vec<_>) =
            stack::tops(&disk.0).into_iter().partition(|top| self.is_covered(top));
        match others.as_slice() {
            [only] if *only == disk.0 => (self.is_blank)(disk),
            others => !covered.is_empty() && others.iter().all(|it| is_boot_partition(it)),
        }
    }

    /// True if a spare has this device through the other member of a RAID 1, or can do without it.
    fn is_covered(&self, device: &Path) -> bool {
        let mut mounts = self.mounts.iter().filter(|it| it.device.as_deref() == Some(device));
        stack::lacking(device, self.is_mirrored).is_empty()
            || mounts.any(|it| self.is_given_up(it))
            || self.is_swap(device)
            || self.is_given_up_in_fstab(device)
    }

    /// An expendable file system or swap space is not always in use: not early in a start, and not late in a shutdown.
    fn is_given_up_in_fstab(&self, device: &Path) -> bool {
        fstab::entries(&self.system.join("etc/fstab")).iter().any(|[source, point, kind, _]| {
            let is_given_up =
                kind == "swap" || stack::is_expendable(&mountinfo::unescaped(point), self.expendable);

            // A device's name may have come to hold other data. These two name its content.
            let names_content = source.starts_with("UUID=") || source.starts_with("LABEL=");
            is_given_up
                && names_content
                && fstab::device_file(source).is_some_and(|file| leads_to(self.system, &file, device))
        })
    }

    fn is_swap(&self, device: &Path) -> bool {
        let swaps = text(self.root.join("proc/swaps")).unwrap_or_default();
        let mut files =
            swaps.lines().filter_map(|line| line.split_whitespace().next()?.strip_prefix("/dev/"));
        files.any(|name| device.ends_with(name))
    }

    fn is_expendable_disk(&self, disk: &Disk) -> bool {
        is_named(self.system, disk, self.expendable)
    }

    fn is_lacking(&self, mount: &SystemMount) -> bool {
        let Some(device) = &mount.device else { return mount.is_pooled() };
        stack::lacking(device, self.is_mirrored).iter().any(|disk| !self.is_expendable_disk(disk))
    }

    /// If a file system's first mount is expendable, so are its bind mounts.
    fn is_given_up(&self, mount: &SystemMount) -> bool {
        let first = self.mounts.iter().find(|it| it.device.is_some() && it.device == mount.device);
        first.into_iter().chain([mount]).any(|it| stack::is_expendable(&it.point, self.expendable))
    }
}

/// True if one of `paths` is the disk's device file below `system`, or a link to it.
pub(crate) fn is_named(system: &Path, disk: &Disk, paths: &[PathBuf]) -> bool {
    paths.iter().filter(|it| it.starts_with("/dev")).any(|path| leads_to(system, path, &disk.0))
}

/// `device` is a directory of sysfs.
fn leads_to(system: &Path, file: &Path, device: &Path) -> bool {
    let target = below(system, file).read_link().unwrap_or_else(|_| file.to_owned());
    target.file_name() == device.file_name()
}

fn is_boot_partition(device: &Path) -> bool {
    device.join("partition").exists()
        && number(device.join("size")).is_ok_and(|sectors| sectors <= BOOT_PARTITION_SECTORS_MAX)
}
