//! Finds out on a spare whether it could connect a volume. It never mounts or writes, so the active node notices nothing.

use super::session::{RemoteVolume, Transport};
use super::{StorageTarget, VolumeAccess, block, file_system, iscsi, nfs, nvme, reservation};
use crate::hold::system::program;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::Mount;

/// How long a trial login's result is cached. Lower: more logins in the storage's log. Higher: a change on the storage is noticed later.
const PASSED_FOR: Duration = Duration::from_secs(600);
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

struct TrialLogin {
    target: StorageTarget,
    sharing: VolumeSharing,
    result: Result<(), String>,
    expires: Instant,
}

/// The reasons why this node could not mount the volume.
pub fn lacks(target: &StorageTarget, mount: &Mount, sharing: VolumeSharing) -> Vec<String> {
    let (may_be_refused, is_reserved) =
        (sharing == VolumeSharing::Exclusive, sharing == VolumeSharing::Reserved);
    let access = match target.access() {
        Ok(access) => access,
        Err(reason) => return vec![reason],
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
        VolumeAccess::Session(remote) => match remote.portal.reach() {
            Ok(_) if may_be_refused || !lacks.is_empty() => Ok(()),
            Ok(_) => cached(target, sharing, || access.locked(|| try_login(target, remote, is_reserved))),
            Err(reason) => {
                // Forget the cached trial login: the storage may come back with other settings.
                trials().retain(|it| it.target != *target);
                Err(reason)
            }
        },
        VolumeAccess::Nfs(portal, _) => portal.reach().map(drop),
        VolumeAccess::Rbd(_) => Ok(()),
        VolumeAccess::Attached(_) if may_be_refused => Ok(()),
        VolumeAccess::Attached(wwid) => block::find(wwid)
            .and_then(|it| it.usable(target.partition))
            .and_then(|_| reservation::expect_obtainable(&access, is_reserved)),
    };
    lacks.extend(path.err().map(|reason| format!("volume {}: {reason}", mount.volume)));
    lacks.extend(file_system::lacks(mount, !matches!(access, VolumeAccess::Nfs(..))));
    lacks
}

fn trials() -> MutexGuard<'static, Vec<TrialLogin>> {
    static TRIALS: Mutex<Vec<TrialLogin>> = Mutex::new(Vec::new());
    let mut trials = TRIALS.lock().unwrap_or_else(PoisonError::into_inner);
    trials.retain(|it| it.expires > Instant::now());
    trials
}

fn cached(
    target: &StorageTarget,
    sharing: VolumeSharing,
    trial: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    if let Some(known) = trials().iter().find(|it| it.target == *target && it.sharing == sharing) {
        return known.result.clone();
    }
    let result = trial();
    let expires = Instant::now() + if result.is_ok() { PASSED_FOR } else { FAILED_FOR };
    trials().push(TrialLogin { target: target.clone(), sharing, result: result.clone(), expires });
    result
}

/// Tests a login, and logs out unless the session already existed. The caller holds the volume's lock.
fn try_login(target: &StorageTarget, remote: &RemoteVolume, is_reserved: bool) -> Result<(), String> {
    let had_session = remote.session()?.is_some();
    let found = remote
        .connect(target.chap.as_ref())
        .and_then(|path| target.device(&path))
        .and_then(|_| reservation::expect_obtainable(&target.access()?, is_reserved));
    if had_session { found } else { found.and(remote.disconnect(None)) }
}
