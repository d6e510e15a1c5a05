//! The links in `/run/ha/volumes`, by which units and LVM find the volumes that the holder does not mount.

use crate::hold::run_dir;
use crate::hold::system::mounts::device_of;
use holder::{MountReading, VolumeConnection};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use vocabulary::{MountPath, VOLUME_LINKS};

pub(crate) fn create(link: &MountPath, connection: &VolumeConnection) -> Result<(), String> {
    fs::create_dir_all(VOLUME_LINKS)
        .and_then(|()| symlink(&connection.source.what, link.as_str()))
        .map_err(|error| format!("cannot create {link}: {error}; check that file system"))
}

pub(crate) fn remove(link: &MountPath) -> Result<(), String> {
    run_dir::remove(Path::new(link.as_str()))
}

/// What the link leads to; `None` if there is no link. It still counts as the volume's once the device has gone, as a mount does.
pub(crate) fn read(
    link: &MountPath,
    volume: Option<&VolumeConnection>,
) -> Result<Option<MountReading>, String> {
    match fs::read_link(link.as_str()) {
        Ok(device) if volume.is_some_and(|it| is_device_of(&device, it)) => Ok(Some(MountReading::Volume)),
        Ok(device) => {
            Ok(Some(MountReading::Other { source: device.display().to_string(), hides_volume: false }))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read the link {link}: {error}; remove it")),
    }
}

/// A device can have two names. A multipath map is `/dev/dm-N` until udev has made its name in `/dev/mapper`, so a holder that has
/// restarted may know it by another name than the one that it has linked.
fn is_device_of(path: &Path, volume: &VolumeConnection) -> bool {
    let has_its_number = volume.device.is_some() && device_of(path) == volume.device;
    has_its_number || path == Path::new(&volume.source.what)
}

/// The devices that these links lead to, each once.
pub(crate) fn devices_of<'a>(links: impl Iterator<Item = &'a MountPath>) -> Vec<PathBuf> {
    BTreeSet::from_iter(links).into_iter().filter_map(|link| fs::read_link(link.as_str()).ok()).collect()
}

/// The devices that all links lead to.
pub(crate) fn devices() -> Result<Vec<PathBuf>, String> {
    let links = run_dir::entries(Path::new(VOLUME_LINKS))?;
    Ok(links.iter().filter_map(|link| fs::read_link(link).ok()).collect())
}
