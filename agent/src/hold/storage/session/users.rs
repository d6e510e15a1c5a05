//! Remembers which volumes need a target's sessions, so that no logout takes its disk from another instance.
//!
//! The kernel shows a disk in use only once it is mounted, and a take-over may wait for seconds between its login and its mount.

use super::RemoteVolume;
use crate::hold::storage::StorageError;
use crate::hold::storage::portal::Portal;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Default)]
pub(super) struct SessionUsers {
    users: Vec<User>,
    /// A logout was left out for the sake of another user, so the last to leave must make up for it.
    pub(super) is_logout_owed: bool,
}

#[derive(PartialEq)]
struct User {
    need: Need,
    number: u32,
    host: String,
    port: u16,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// From the volume's connection to its disconnection.
    Connection,
    /// While a test of the volume lasts.
    Test,
}

/// Runs `work` while no other thread logs in to the target or out of it. It must not wait for a disk that an instance uses.
pub(super) fn with_users<T>(target: &str, work: impl FnOnce(&mut SessionUsers) -> T) -> T {
    static TARGETS: Mutex<BTreeMap<String, Arc<Mutex<SessionUsers>>>> = Mutex::new(BTreeMap::new());
    let mut targets = TARGETS.lock().unwrap_or_else(PoisonError::into_inner);
    let users = Arc::clone(targets.entry(target.to_owned()).or_default());
    drop(targets);

    work(&mut users.lock().unwrap_or_else(PoisonError::into_inner))
}

impl SessionUsers {
    pub(super) fn add(&mut self, remote: &RemoteVolume, need: Need) {
        let Portal { host, port } = remote.portal;
        let user = User { need, number: remote.number, host: host.to_owned(), port };
        if !self.users.contains(&user) {
            self.users.push(user);
        }
    }

    pub(super) fn remove(&mut self, remote: &RemoteVolume, need: Need) {
        self.users.retain(|it| (it.need, it.number) != (need, remote.number));
    }

    /// Called when the portal has no session. Its volumes have lost their disks, and are connected again before they are used.
    pub(super) fn forget_connections(&mut self, portal: Portal) {
        self.users.retain(|it| it.need != Need::Connection || it.portal() != portal);
    }

    /// True if any volume needs the session with this portal, as the kernel reports that.
    pub(super) fn need(&self, host: &str, port: &str) -> Result<bool, StorageError> {
        for user in &self.users {
            if user.portal().is(host, port)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl User {
    fn portal(&self) -> Portal<'_> {
        Portal { host: &self.host, port: self.port }
    }
}
