//! Keeps udev from activating LVM or MD RAID on a disk that appears because the holder has logged in.
//!
//! A spare logs in to test its path while another node writes. The rules of LVM and mdadm act on `ID_FS_TYPE`, so the holder's rule
//! changes that for the disks of its sessions, as multipath does for its paths.

use super::marks;
use crate::hold::run_dir;
use crate::hold::storage::block::BlockDevice;
use crate::hold::storage::topology::Topology;
use crate::node::program;
use std::path::Path;

/// After blkid's rules (60), and before those of mdadm (64) and LVM (69).
const RULES: &str = "/run/udev/rules.d/62-ha-agent.rules";

/// Must come before the first login. Does nothing on a node without udev.
pub fn install_rule() -> Result<(), String> {
    if !Path::new("/run/udev/control").exists() {
        return Ok(());
    }

    let agent =
        std::env::current_exe().map_err(|error| format!("cannot find this program for {RULES}: {error}"))?;
    let rule = format!(
        "# Written by `ha-agent hold`, which alone activates what is on the disks that it connects.\n\
         SUBSYSTEM==\"block\", ACTION!=\"remove\", ENV{{ID_FS_TYPE}}==\"LVM2_member|linux_raid_member\", \
         PROGRAM==\"'{}' has-connected $devnode\", ENV{{ID_FS_TYPE}}=\"ha_agent_member\"\n",
        agent.display()
    );
    if run_dir::has_content(Path::new(RULES), &rule) {
        return Ok(());
    }

    run_dir::update(Path::new(RULES), &rule, 0o644)?;
    program::run("udevadm", ["control", "--reload"], program::LOCAL_MAX).map(drop)
}

/// Whether the device is a disk of a session that the holder has opened, or a partition or a multipath map of one.
pub fn has_connected(device: &Path) -> bool {
    let Some(disk) = BlockDevice::at(device).and_then(|it| it.disk().number()) else { return false };
    let leads_to_disk =
        |path: &BlockDevice| [path.number(), path.map().and_then(|it| it.number())].contains(&Some(disk));

    let topology = Topology::fresh();
    let mut sessions = topology.sessions().iter();
    sessions.any(|session| marks::has_any(&session.name) && session.disks.values().any(leads_to_disk))
}
