//! Finds out on a spare whether it could connect a volume. It never mounts or writes, so the active node notices nothing.

use super::session::{RemoteVolume, Transport};
use super::{StorageTarget, VolumeAccess, block, file_system, iscsi, nfs, nvme};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::Mount;

/// How long a trial login's result is cached. Lower: more logins in the storage's log. Higher: a change on the storage is noticed later.
const PASSED_FOR: Duration = Duration::from_secs(600);
const FAILED_FOR: Duration = Duration::from_secs(30);

struct TrialLogin {
    target: StorageTarget,
    result: Result<(), String>,
    expires: Instant,
}

/// The reasons why this node could not mount the volume. Set `may_be_refused` if the storage admits only the node that has the
/// instance.
pub fn lacks(target: &StorageTarget, mount: &Mount, may_be_refused: bool) -> Vec<String> {
    let access = match target.access() {
        Ok(access) => access,
        Err(reason) => return vec![reason],
    };
    let mut lacks = match &access {
        VolumeAccess::Session(RemoteVolume { transport: Transport::Iscsi, .. }) => iscsi::lacks(),
        VolumeAccess::Session(RemoteVolume { transport: Transport::NvmeTcp, .. }) => nvme::lacks(),
        VolumeAccess::Nfs(..) => nfs::lacks(),
        VolumeAccess::Attached(_) => Vec::new(),
    };
    let path = match &access {
        VolumeAccess::Session(remote) => match remote.portal.reach() {
            Ok(_) if may_be_refused || !lacks.is_empty() => Ok(()),
            Ok(_) => cached(target, || try_login(target, remote)),
            Err(reason) => {
                // Forget the cached trial login: the storage may come back with other settings.
                trials().retain(|it| it.target != *target);
                Err(reason)
            }
        },
        VolumeAccess::Nfs(portal, _) => portal.reach().map(drop),
        VolumeAccess::Attached(_) if may_be_refused => Ok(()),
        VolumeAccess::Attached(wwid) => {
            block::find(wwid).and_then(|it| it.usable(target.partition)).map(drop)
        }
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

fn cached(target: &StorageTarget, trial: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    if let Some(known) = trials().iter().find(|it| it.target == *target) {
        return known.result.clone();
    }
    let result = trial();
    let expires = Instant::now() + if result.is_ok() { PASSED_FOR } else { FAILED_FOR };
    trials().push(TrialLogin { target: target.clone(), result: result.clone(), expires });
    result
}

/// Tests a login, and logs out unless the session already existed. The lock keeps other threads from using the session meanwhile.
fn try_login(target: &StorageTarget, remote: &RemoteVolume) -> Result<(), String> {
    remote.locked(|| {
        let had_session = remote.session()?.is_some();
        let found = remote.connect(target.chap.as_ref()).and_then(|path| target.device(&path)).map(drop);
        if had_session { found } else { found.and(remote.disconnect(None)) }
    })
}
