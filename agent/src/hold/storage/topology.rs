//! One reading of sysfs for all volumes: which disks, sessions and loop devices this node has. Each part is read on first use.

pub(super) mod completions;

use super::block::claims::VolumeDevices;
use super::block::{self, BlockDevice, file_name};
use super::cache::Cache;
use super::session::{RemoteVolume, StorageSession};
use super::{StorageError, StorageTarget, VolumeAccess, iscsi, nvme};
use crate::hold::system::mounts::device_of;
use crate::node::drbd;
use crate::node::file::{entries, number, text};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use vocabulary::{DrbdVolume, Wwid};

/// Counts the kernel's events, among them each device that is added, changed or removed.
const EVENT_COUNT: &str = "/sys/kernel/uevent_seqnum";
/// How long a reading is kept while there is no event. Higher: a change without an event, such as a new WWID, is noticed later.
const KEPT_FOR: Duration = Duration::from_secs(30);

pub(super) struct Topology {
    /// The paths to each volume, by its canonical WWID.
    disks: OnceLock<BTreeMap<String, Vec<BlockDevice>>>,
    sessions: OnceLock<Vec<StorageSession>>,
    /// The loop devices that lie over a block device, with that device's number.
    loops: OnceLock<Vec<(u64, PathBuf)>>,
    drbd: OnceLock<Result<drbd::status::Status, String>>,
    devices: Cache<StorageTarget, Arc<[VolumeDevices]>>,
}

impl Topology {
    /// For a step or a proof.
    pub(super) fn fresh() -> Topology {
        Topology {
            disks: OnceLock::new(),
            sessions: OnceLock::new(),
            loops: OnceLock::new(),
            drbd: OnceLock::new(),
            devices: Cache::new(),
        }
    }

    /// For what is repeated at rest: the last reading, if the kernel has had no event since.
    pub(super) fn recent() -> Arc<Topology> {
        static LAST: Cache<u64, Arc<Topology>> = Cache::new();
        let Ok(event_count) = number(EVENT_COUNT) else { return Arc::new(Topology::fresh()) };

        LAST.forget(|it, _| *it != event_count);
        LAST.get(event_count, || (Arc::new(Topology::fresh()), KEPT_FOR))
    }

    /// Each path to the volume with this WWID.
    pub(super) fn paths(&self, wwid: &Wwid) -> Vec<BlockDevice> {
        let canonical = wwid.canonical();
        match self.disks.get_or_init(read_disks).get(&canonical) {
            Some(paths) => paths.clone(),
            None => {
                Vec::from_iter(BlockDevice::at(&Path::new(block::LINKS).join(format!("wwn-0x{canonical}"))))
            }
        }
    }

    /// A working path to the volume with this WWID.
    pub(super) fn working_path(&self, wwid: &Wwid) -> Result<BlockDevice, StorageError> {
        let paths = self.paths(wwid);
        if paths.is_empty() {
            return Err(StorageError::NoDisk(wwid.clone()));
        }
        paths.into_iter().find(BlockDevice::works).ok_or_else(|| StorageError::PathsDown(wwid.clone()))
    }

    pub(super) fn sessions(&self) -> &[StorageSession] {
        self.sessions.get_or_init(|| iscsi::sessions(None).into_iter().chain(nvme::sessions(None)).collect())
    }

    /// The volume's device, if its resource is primary here. A secondary's cannot even be opened.
    pub(super) fn promoted_device(&self, volume: &DrbdVolume) -> Result<Option<BlockDevice>, StorageError> {
        let status = self
            .drbd
            .get_or_init(drbd::status)
            .as_ref()
            .map_err(|error| StorageError::Client(error.clone()))?;
        let is_primary = status.resource(&volume.resource).is_some_and(|it| it.is_primary);
        Ok(if is_primary { block::drbd::device(status, volume) } else { None })
    }

    /// A loop device that lies over the device with this number.
    pub(super) fn loop_over(&self, device: u64) -> Option<&Path> {
        let loops = self.loops.get_or_init(read_loops);
        loops.iter().find(|(below, _)| *below == device).map(|(_, node)| node.as_path())
    }

    /// The devices through which this node can write to the target, whichever way it was connected.
    pub(super) fn devices(&self, target: &StorageTarget, access: &VolumeAccess) -> Arc<[VolumeDevices]> {
        self.devices.get(target.clone(), || {
            let mut paths = target.wwid().map_or_else(Vec::new, |wwid| self.paths(wwid));
            match access {
                VolumeAccess::Session(remote) => paths.extend(self.session_paths(remote)),
                VolumeAccess::Rbd(image) => paths.extend(image.devices()),
                // A reading of the usage asks `promoted_device` first, and so reports its error.
                VolumeAccess::Drbd(volume) => paths.extend(self.promoted_device(volume).unwrap_or_default()),
                VolumeAccess::Attached(_) | VolumeAccess::Nfs(..) => {}
            }

            let mut devices = Vec::new();
            for found in paths.iter().map(|path| VolumeDevices::of(path, target.partition)) {
                if !devices.contains(&found) {
                    devices.push(found);
                }
            }

            // udev makes the link of a WWID after the kernel's event.
            let may_appear = devices.is_empty() && target.wwid().is_some();
            (devices.into(), if may_appear { Duration::ZERO } else { KEPT_FOR })
        })
    }

    fn session_paths(&self, remote: &RemoteVolume) -> Vec<BlockDevice> {
        let RemoteVolume { transport, name, .. } = *remote;
        let sessions = self.sessions().iter().filter(|it| it.transport == transport && it.name == name);
        sessions.filter_map(|it| it.disks.get(&remote.number)).cloned().collect()
    }
}

fn read_disks() -> BTreeMap<String, Vec<BlockDevice>> {
    let mut disks = BTreeMap::<String, Vec<BlockDevice>>::new();
    for disk in entries("/sys/block").iter().map(|it| BlockDevice::named(file_name(it))) {
        // NVMe's native multipath hides its paths behind one device, so skip the hidden paths.
        if let Some(wwid) = disk.wwid().filter(|_| !disk.is_hidden()) {
            disks.entry(wwid.canonical()).or_default().push(disk);
        }
    }
    disks
}

fn read_loops() -> Vec<(u64, PathBuf)> {
    let over_device = |sysfs: &PathBuf| {
        // Look only into /dev: any other file may be on a server that does not answer.
        let below = text(sysfs.join("loop/backing_file")).ok().filter(|it| it.starts_with("/dev/"))?;
        Some((device_of(&below)?, Path::new("/dev").join(file_name(sysfs))))
    };
    entries("/sys/block")
        .iter()
        .filter(|it| file_name(it).starts_with("loop"))
        .filter_map(over_device)
        .collect()
}
