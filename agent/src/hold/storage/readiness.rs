//! Finds out on a spare whether it could connect a volume. It never mounts or writes, so the active node notices nothing.

use super::cache::Cache;
use super::session::{RemoteVolume, Transport};
use super::topology::Topology;
use super::{StorageTarget, VolumeAccess, file_system, iscsi, nfs, nvme, reservation};
use crate::hold::system::program;
use std::time::Duration;
use vocabulary::Mount;

/// How long a trial login's result is cached. Lower: more logins in the storage's log. Higher: a change on the storage is noticed later.
const PASSED_FOR: Duration = Duration::from_secs(3600);
const FAILED_FOR: Duration = Duration::from_secs(30);

/// How the storage keeps other nodes from a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeSharing {
    /// Every node may connect and write.
    Open,
    /// Every node may connect, and the instance's node takes a persistent reservation.
    Reserved,
    /// The storage admits only the node that has the instance.
    Exclusive,
}

static TRIALS: Cache<(StorageTarget, VolumeSharing), Result<(), String>> = Cache::new();

/// The reasons why this node could not mount the volume.
pub fn lacks(target: &StorageTarget, mount: &Mount, sharing: VolumeSharing) -> Vec<String> {
    let (may_be_refused, is_reserved) =
        (sharing == VolumeSharing::Exclusive, sharing == VolumeSharing::Reserved);
    let access = match target.access() {
        Ok(access) => access,
        Err(reason) => return vec![reason.to_string()],
    };
    let mut lacks = match &access {
        VolumeAccess::Session(RemoteVolume { transport: Transport::Iscsi, .. }) => iscsi::lacks(),
        VolumeAccess::Session(RemoteVolume { transport: Transport::NvmeTcp, .. }) => nvme::lacks(),
        VolumeAccess::Nfs(..) => nfs::lacks(),
        VolumeAccess::Attached(_) => Vec::new(),
        VolumeAccess::Rbd(image) => image.lacks(),
    };
    if is_reserved {
        lacks.extend(["sg_persist", "sg_raw"].into_iter().find_map(program::missing));
    }

    let path = match &access {
        VolumeAccess::Session(remote) => match remote.portal.expect_reachable() {
            Ok(()) if may_be_refused || !lacks.is_empty() => Ok(()),
            Ok(()) => TRIALS.get((target.clone(), sharing), || {
                let result = access.locked(|| try_login(target, remote, is_reserved));
                let kept_for = if result.is_ok() { PASSED_FOR } else { FAILED_FOR };
                (result, kept_for)
            }),
            Err(error) => {
                // Forget the cached trial login: the storage may come back with other settings.
                TRIALS.forget(|(tried, _)| tried == target);
                Err(error.to_string())
            }
        },
        VolumeAccess::Nfs(portal, _) => portal.expect_reachable().map_err(String::from),
        VolumeAccess::Rbd(_) => Ok(()),
        VolumeAccess::Attached(_) if may_be_refused => Ok(()),
        VolumeAccess::Attached(wwid) => {
            let topology = Topology::recent();
            let path = topology.working_path(wwid);
            match path.and_then(|path| path.usable(target.partition).map(|_| path)) {
                Ok(path) if path.is_scsi() => reservation::expect_obtainable(&access, &topology, is_reserved),
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        }
    };
    lacks.extend(path.err().map(|reason| format!("volume {}: {reason}", mount.volume)));
    lacks.extend(file_system::lacks(mount, !matches!(access, VolumeAccess::Nfs(..))));
    lacks
}

/// Tests a login, and logs out unless the session already existed. The caller holds the volume's lock.
fn try_login(target: &StorageTarget, remote: &RemoteVolume, is_reserved: bool) -> Result<(), String> {
    let had_session = remote.session()?.is_some();
    let found = match remote.connect(target.chap.as_ref()).and_then(|path| target.device(&path)) {
        Ok(_) => reservation::expect_obtainable(&target.access()?, &Topology::fresh(), is_reserved),
        Err(error) => Err(error.to_string()),
    };
    if had_session { found } else { found.and(remote.disconnect().map_err(String::from)) }
}
