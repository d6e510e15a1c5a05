//! Finds out on a spare whether it could connect a volume. It never mounts or writes, so the active node notices nothing.

use super::session::{Remote, Transport};
use super::{Access, Target, block, file_system, iscsi, nfs, nvme};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::Mount;

/// How long a trial login counts. Lower: more logins in the storage's log. Higher: a change there is noticed later.
const PASSED_FOR: Duration = Duration::from_secs(600);
const FAILED_FOR: Duration = Duration::from_secs(30);

struct Trial {
    target: Target,
    result: Result<(), String>,
    expires: Instant,
}

/// Why this node could not mount the volume. `may_be_refused`: the storage admits only the node that has the instance.
pub fn lacks(target: &Target, mount: &Mount, may_be_refused: bool) -> Vec<String> {
    let access = match target.access() {
        Ok(access) => access,
        Err(why) => return vec![why],
    };
    let mut lacks = match &access {
        Access::Session(Remote { transport: Transport::Iscsi, .. }) => iscsi::lacks(),
        Access::Session(Remote { transport: Transport::NvmeTcp, .. }) => nvme::lacks(),
        Access::Nfs(..) => nfs::lacks(),
        Access::Attached(_) => Vec::new(),
    };
    let path = match &access {
        Access::Session(remote) => match remote.portal.reach() {
            Ok(_) if may_be_refused || !lacks.is_empty() => Ok(()),
            Ok(_) => remembered(target, || try_login(target, remote)),
            Err(why) => {
                // The storage may come back with other settings.
                trials().retain(|it| it.target != *target);
                Err(why)
            }
        },
        Access::Nfs(portal, _) => portal.reach().map(drop),
        Access::Attached(_) if may_be_refused => Ok(()),
        Access::Attached(wwid) => block::find(wwid).and_then(|it| it.usable(target.partition)).map(drop),
    };
    lacks.extend(path.err().map(|why| format!("volume {}: {why}", mount.volume)));
    lacks.extend(file_system::lacks(mount, !matches!(access, Access::Nfs(..))));
    lacks
}

/// The trials that still count.
fn trials() -> MutexGuard<'static, Vec<Trial>> {
    static TRIALS: Mutex<Vec<Trial>> = Mutex::new(Vec::new());
    let mut trials = TRIALS.lock().unwrap_or_else(PoisonError::into_inner);
    trials.retain(|it| it.expires > Instant::now());
    trials
}

fn remembered(target: &Target, trial: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    if let Some(known) = trials().iter().find(|it| it.target == *target) {
        return known.result.clone();
    }
    let result = trial();
    let expires = Instant::now() + if result.is_ok() { PASSED_FOR } else { FAILED_FOR };
    trials().push(Trial { target: target.clone(), result: result.clone(), expires });
    result
}

/// Ends only a session that it has made itself, and that nobody else can have been given meanwhile.
fn try_login(target: &Target, remote: &Remote) -> Result<(), String> {
    remote.locked(|| {
        let had_session = remote.session()?.is_some();
        let found = remote.connect(target.chap.as_ref()).and_then(|path| target.device(&path)).map(drop);
        if had_session { found } else { found.and(remote.disconnect(None)) }
    })
}
