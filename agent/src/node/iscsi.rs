//! Reads the kernel's iSCSI sessions from sysfs. It asks neither `iscsid` nor the storage, so it never blocks.

use super::file::{entries, text};
use std::path::{Path, PathBuf};

pub(crate) struct IscsiSession {
    pub(crate) sysfs: PathBuf,
    /// The target's IQN.
    pub(crate) target: String,
}

/// A LUN that has a block device.
pub(crate) struct IscsiDisk {
    pub(crate) lun: u32,
    /// The sysfs directory of the SCSI device.
    pub(crate) scsi_device: PathBuf,
    /// The sysfs directory of the block device.
    pub(crate) block_device: PathBuf,
}

pub(crate) fn sessions() -> impl Iterator<Item = IscsiSession> {
    entries("/sys/class/iscsi_session").into_iter().filter_map(|sysfs| {
        let target = text(sysfs.join("targetname")).ok()?;
        Some(IscsiSession { sysfs, target })
    })
}

/// The number by which `iscsiadm` knows the session that has this sysfs directory.
pub(crate) fn session_id(sysfs: &Path) -> &str {
    name_of(sysfs).trim_start_matches("session")
}

impl IscsiSession {
    /// False while the kernel tries to connect again.
    pub(crate) fn is_logged_in(&self) -> bool {
        text(self.sysfs.join("state")).is_ok_and(|state| state == "LOGGED_IN")
    }

    /// The portal's address and port. Each is empty if it cannot be read.
    pub(crate) fn portal(&self) -> (String, String) {
        let connection = format!("/sys/class/iscsi_connection/connection{}:0", session_id(&self.sysfs));
        // Unlike `address`, the `persistent_` attributes do not change when the target redirects the login.
        let read = |part| text(format!("{connection}/persistent_{part}")).unwrap_or_default();
        (read("address"), read("port"))
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = IscsiDisk> {
        let children = entries(self.sysfs.join("device")).into_iter();
        let scsi_targets = children.filter(|child| name_of(child).starts_with("target"));
        scsi_targets.flat_map(entries).filter_map(IscsiDisk::at)
    }
}

impl IscsiDisk {
    /// The directory of a SCSI device is named `HOST:CHANNEL:TARGET:LUN`.
    fn at(scsi_device: PathBuf) -> Option<IscsiDisk> {
        let lun = name_of(&scsi_device).rsplit_once(':')?.1.parse().ok()?;
        let block_device = entries(scsi_device.join("block")).pop()?;
        Some(IscsiDisk { lun, scsi_device, block_device })
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_session_has_a_disk_for_each_lun_with_a_block_device() {
        let root = tempfile::tempdir().unwrap();
        let session = IscsiSession { sysfs: root.path().join("session7"), target: "iqn.x".to_owned() };
        for directory in [
            "connection7:0/power",
            "target2:0:0/2:0:0:0/scsi_generic",
            "target2:0:0/2:0:0:11/block/sdc",
            "target2:0:0/power",
        ] {
            fs::create_dir_all(session.sysfs.join("device").join(directory)).unwrap();
        }

        let disks = session.disks().map(|disk| (disk.lun, name_of(&disk.block_device).to_owned()));

        assert_eq!(Vec::from_iter(disks), [(11, "sdc".to_owned())]);
        assert_eq!(session_id(&session.sysfs), "7");
    }
}
