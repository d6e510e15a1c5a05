//! A DRBD volume as the holder's storage: connecting promotes its resource, and disconnecting demotes it (`docs/devices/drbd.md`).

use super::BlockDevice;
use crate::hold::storage::{StorageError, run_dir, usage};
use crate::node::drbd;
use crate::node::drbd::status::{Device, Resource, Status};
use std::fs::{self, File};
use std::path::PathBuf;
use vocabulary::{DrbdResource, DrbdVolume, ReplicaDisk};

/// DRBD gives up a promotion in which it has first had to find the old primary dead, although the next one succeeds (`drbd_set_role`).
const PROMOTION_ATTEMPTS: usize = 2;

/// The volume's device, if its resource is up.
pub(in crate::hold::storage) fn device(status: &Status, volume: &DrbdVolume) -> Option<BlockDevice> {
    BlockDevice::at(&status.volume(volume)?.1.node())
}

pub(in crate::hold::storage) fn promote(volume: &DrbdVolume) -> Result<BlockDevice, StorageError> {
    let status = drbd::status().map_err(StorageError::Client)?;
    let name = &volume.resource;
    let (Some(resource), Some(device)) = (status.resource(name), device(&status, volume)) else {
        return Err(StorageError::Client(drbd::why_not_up(&status, volume)));
    };

    let mut error = String::new();
    for _ in 0..PROMOTION_ATTEMPTS {
        match drbd::promote(name, resource) {
            Ok(()) => return Ok(device),
            Err(refusal) => error = refusal,
        }
    }

    let reason = why_refused(name, resource).unwrap_or_else(|| format!("see `journalctl -k` ({error})"));
    Err(StorageError::Client(format!("cannot promote DRBD resource {name}: {reason}")))
}

fn why_refused(name: &DrbdResource, resource: &Resource) -> Option<String> {
    if resource.is_connected() {
        return None;
    }

    match resource.worst_disk() {
        disk @ (ReplicaDisk::Consistent | ReplicaDisk::Outdated) => Some(format!(
            "it is {disk}, so its peer may have newer data; connect the peer, or give that data up with `drbdadm primary --force {name}`"
        )),
        disk @ (ReplicaDisk::Diskless | ReplicaDisk::Inconsistent) => {
            Some(format!("it is {disk}; connect the peer, which has the data"))
        }
        ReplicaDisk::UpToDate => Some(format!(
            "it has neither its peer nor the leader's permission (see `journalctl -k`); connect the peer, or if that is lost for good, \
             give its data up with `drbdadm primary --force {name}`"
        )),
    }
}

/// The volume must be unused. While another volume of its resource is in use, the last of them demotes the resource.
pub(in crate::hold::storage) fn demote(volume: &DrbdVolume) -> Result<(), StorageError> {
    let status = drbd::status().map_err(StorageError::Client)?;
    let Some(resource) = status.resource(&volume.resource).filter(|it| it.is_primary) else { return Ok(()) };

    let others = resource.devices.iter().filter(|(number, _)| **number != volume.volume);
    let others = Vec::from_iter(others.filter_map(|(_, it)| BlockDevice::at(&Device::node(it))));
    if usage::is_any_needed(&Vec::from_iter(&others))? {
        return Ok(());
    }

    let failed = |doing: &str, error: String| {
        StorageError::Client(format!(
            "cannot {doing} DRBD resource {}; see `journalctl -k` ({error})",
            volume.resource
        ))
    };
    drbd::demote(&volume.resource, resource).map_err(|error| failed("demote", error))?;

    let mark = detached_mark(&volume.resource);
    if mark.exists() {
        drbd::restart(&volume.resource).map_err(|error| failed("restart", error))?;
        fs::remove_file(&mark)
            .map_err(|error| StorageError::System(format!("{}: {error}", mark.display())))?;
    }
    Ok(())
}

pub(in crate::hold::storage) fn fail_suspended_writes(volume: &DrbdVolume) -> Result<(), StorageError> {
    let status = drbd::status().map_err(StorageError::Client)?;
    let waits_for_peer = |it: &&Resource| it.is_primary && it.is_suspended && !it.is_connected();
    let Some(resource) = status.resource(&volume.resource).filter(waits_for_peer) else { return Ok(()) };

    let mark = detached_mark(&volume.resource);
    File::create(&mark).map_err(|error| StorageError::System(format!("{}: {error}", mark.display())))?;

    drbd::fail_suspended_writes(resource).map_err(|error| {
        StorageError::Client(format!(
            "cannot end the writes that wait on DRBD resource {}: {error}",
            volume.resource
        ))
    })
}

/// Exists from when [`fail_suspended_writes`] detaches the resource's disks until they are attached again.
fn detached_mark(resource: &DrbdResource) -> PathBuf {
    run_dir().join(format!("drbd-detached-{resource}"))
}
