//! Hides the halves of the mirror from LVM, mdadm and systemd, by the files that `initrd/hide.rules` tests.

use super::device::layout::Disk;
use super::start::{below, program};
use super::{put, run};
use crate::node::file::entries;
use std::io;
use std::path::Path;
use std::process::Command;

const HIDDEN: &str = "/run/ha-agent/hidden";
/// Until this file exists, the RAM disk hides every disk.
const ASSEMBLED: &str = "/run/ha-agent/assembled";

/// Hides the volume. Call it before logging in. `id_path` is udev's `ID_PATH` of the volume.
pub(super) fn hide_volume(id_path: &str) -> io::Result<()> {
    put(format!("{HIDDEN}/path-{}", id_path.replace('/', "_")), "")
}

/// True if the system whose `/run` lies below `root` does not see the disk.
pub(super) fn is_hidden(root: &Path, disk: &Disk) -> bool {
    below(root, Path::new(HIDDEN)).join(format!("name-{}", disk.name())).exists()
}

/// Hides a disk and removes its partitions from the kernel, because they have the same UUIDs as the mirror's.
pub(super) fn hide(disk: &Disk) -> io::Result<()> {
    put(format!("{HIDDEN}/name-{}", disk.name()), "")?;
    let can_delete = disk.has_partitions() && program("partx").is_some();
    let deleted = can_delete.then(|| run(Command::new("partx").arg("--delete").arg(disk.node())));
    // An error counts only if partitions are left: udev may have deleted a partition meanwhile.
    deleted.filter(|_| disk.has_partitions()).transpose().map(drop)
}

/// Lets udev handle the devices that are outside the mirror, such as the second member of a RAID 1.
pub(super) fn show_the_rest() -> io::Result<()> {
    put(ASSEMBLED, "")?;
    for device in entries("/sys/class/block").into_iter().filter(|it| !it.join("dm").exists()) {
        match std::fs::write(device.join("uevent"), "add") {
            Err(error) if device.exists() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}
