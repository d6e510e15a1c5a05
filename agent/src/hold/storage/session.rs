//! What iSCSI and NVMe/TCP have in common: one session with a target carries all of its volumes.

pub(super) mod marks;
pub mod udev;
mod users;

use super::block::BlockDevice;
use super::portal::Portal;
use super::{StorageError, iscsi, nvme, usage, wait_for};
use crate::node::program;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use users::{Need, SessionUsers, with_users};
use vocabulary::Chap;

/// Timeout for a login or logout. open-iscsi gives up after 15 or 30 s, with a more useful error than ours.
pub(super) const LOGIN_MAX: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Iscsi,
    NvmeTcp,
}

/// A LUN of an iSCSI target, or a namespace of an NVMe subsystem.
pub(super) struct RemoteVolume<'a> {
    pub(super) transport: Transport,
    pub(super) portal: Portal<'a>,
    pub(super) name: &'a str,
    pub(super) number: u32,
}

/// An iSCSI session or an NVMe controller.
pub(super) struct StorageSession {
    pub(super) transport: Transport,
    pub(super) sysfs: PathBuf,
    /// The target's IQN or NQN.
    pub(super) name: String,
    /// The portal's address and port, as the kernel reports them.
    pub(super) host: String,
    pub(super) port: String,
    /// False while the kernel tries to connect again.
    pub(super) is_up: bool,
    pub(super) disks: BTreeMap<u32, BlockDevice>,
}

impl RemoteVolume<'_> {
    /// The same volume, with another name of its portal.
    pub(super) fn at<'a>(&'a self, host: &'a str) -> RemoteVolume<'a> {
        RemoteVolume { portal: Portal { host, port: self.portal.port }, ..*self }
    }

    /// The first session through this volume's own portal.
    pub(super) fn session(&self) -> Result<Option<StorageSession>, StorageError> {
        Ok(self.sessions()?.into_iter().next())
    }

    /// There are several if the administrator has records for several interfaces.
    fn sessions(&self) -> Result<Vec<StorageSession>, StorageError> {
        let with_target = match self.transport {
            Transport::Iscsi => iscsi::sessions(Some(self.name)),
            Transport::NvmeTcp => nvme::sessions(Some(self.name)),
        };

        let mut sessions = Vec::new();
        for session in with_target {
            if self.portal.is(&session.host, &session.port)? {
                sessions.push(session);
            }
        }
        Ok(sessions)
    }

    /// Logs in if there is no session, and waits for the disk. The session stays until [`Self::disconnect`].
    pub(super) fn connect(&self, chap: Option<&Chap>) -> Result<BlockDevice, StorageError> {
        self.open(chap, Need::Connection)
    }

    /// Has the session stay for a volume that an earlier holder process has connected.
    pub(super) fn note_connected(&self) {
        with_users(self.name, |users| users.add(self, Need::Connection));
    }

    /// Logs in if there is no session, runs `test` on the disk, and leaves the sessions as they were. Returns the results of `test` and of
    /// the logout. The caller holds the volume's lock.
    pub(super) fn while_connected<T>(
        &self,
        chap: Option<&Chap>,
        test: impl FnOnce(Result<BlockDevice, StorageError>) -> T,
    ) -> (T, Result<(), StorageError>) {
        let found = with_users(self.name, |users| self.session().inspect(|_| users.add(self, Need::Test)));
        let had_session = match found {
            Ok(session) => session.is_some(),
            Err(error) => return (test(Err(error)), Ok(())),
        };

        let result = test(self.open(chap, Need::Test));

        let logout = with_users(self.name, |users| {
            users.remove(self, Need::Test);
            if had_session && !users.is_logout_owed { Ok(()) } else { self.close_if_unused(users) }
        });
        (result, logout)
    }

    /// Runs `work` while no login or logout changes the target's records.
    pub(super) fn between_logins<T>(&self, work: impl FnOnce() -> T) -> T {
        with_users(self.name, |_| work())
    }

    fn open(&self, chap: Option<&Chap>, need: Need) -> Result<BlockDevice, StorageError> {
        let existing = with_users(self.name, |users| {
            let existing = self.session()?;
            if existing.is_none() {
                users.forget_connections(self.portal);
                self.log_in(chap)?;
            }
            users.add(self, need);
            Ok::<_, StorageError>(existing)
        })?;

        // An NVMe controller reports its own changes. A rescan may hang with this volume, so it must not hold up the others.
        if let Some(session) = existing.filter(|it| it.is_up && self.transport == Transport::Iscsi) {
            iscsi::rescan(&session, self.number)?;
        }
        wait_for(|| self.disk())
    }

    fn log_in(&self, chap: Option<&Chap>) -> Result<(), StorageError> {
        marks::add(self)?;
        match self.transport {
            Transport::Iscsi => iscsi::log_in(self, chap),
            Transport::NvmeTcp => nvme::log_in(self),
        }
    }

    pub(super) fn disk(&self) -> Result<BlockDevice, StorageError> {
        let RemoteVolume { transport, portal, name, number } = self;
        let unit = match transport {
            Transport::Iscsi => "LUN",
            Transport::NvmeTcp => "namespace",
        };
        let Some(mut session) = self.session()?.filter(|it| it.is_up) else {
            return Err(StorageError::SessionDown { name: (*name).to_owned(), portal: portal.to_string() });
        };
        let not_offered = || StorageError::NotOffered { name: (*name).to_owned(), unit, number: *number };
        session.disks.remove(number).ok_or_else(not_offered)
    }

    /// Undoes [`Self::connect`].
    pub(super) fn disconnect(&self) -> Result<(), StorageError> {
        with_users(self.name, |users| {
            users.remove(self, Need::Connection);
            self.close_if_unused(users)
        })
    }

    /// Logs out, unless the session is the administrator's, or one of its volumes or partitions is connected, tested or in use.
    fn close_if_unused(&self, users: &mut SessionUsers) -> Result<(), StorageError> {
        let sessions = self.sessions()?;
        users.is_logout_owed = sessions.first().map_or(Ok(false), |it| users.need(&it.host, &it.port))?;
        if users.is_logout_owed {
            return Ok(());
        }

        let marks = sessions.first().map_or(Ok(Vec::new()), marks::of)?;
        if marks.is_empty() && !sessions.is_empty() {
            return Ok(());
        }
        let disks = Vec::from_iter(sessions.iter().flat_map(|it| it.disks.values()));
        if usage::is_any_needed(&disks)? {
            return Ok(());
        }

        remove_maps(&sessions)
            .and_then(|()| sessions.iter().try_for_each(|it| self.log_out(it)))
            .map_err(|cause| StorageError::Logout { name: self.name.to_owned(), cause })?;

        if self.transport == Transport::Iscsi {
            // Another volume may have opened the session, under another name of the portal.
            for portal in marks.iter().filter_map(|it| marks::portal(it)).chain([self.portal]) {
                iscsi::record::delete_own(&self.at(portal.host)).map_err(StorageError::Client)?;
            }
        }
        marks::remove(self, &marks)
    }

    /// Logs out of the holder's own sessions that are trying to connect again, although their volumes are in use.
    pub(super) fn end_lost_sessions(&self) -> Result<(), StorageError> {
        for session in self.sessions()?.iter().filter(|it| !it.is_up) {
            if !marks::of(session)?.is_empty() {
                self.log_out(session)
                    .map_err(|cause| StorageError::Logout { name: self.name.to_owned(), cause })?;
            }
        }
        Ok(())
    }

    fn log_out(&self, session: &StorageSession) -> Result<(), String> {
        match self.transport {
            Transport::Iscsi => iscsi::log_out(session)?,
            Transport::NvmeTcp => nvme::log_out(session)?,
        }
        wait_for(|| {
            let is_there = self.sessions()?.iter().any(|it| it.sysfs == session.sysfs);
            if is_there { Err("the session is still there".to_owned()) } else { Ok(()) }
        })
    }
}

/// Removes each multipath map that has no path outside `sessions`: a map without a path may queue requests for ever.
///
/// This comes before the first logout, because a map lists a lost path until multipathd has reloaded it.
fn remove_maps(sessions: &[StorageSession]) -> Result<(), String> {
    let paths = sessions.iter().flat_map(|it| it.disks.values());
    let map_of_each_path = Vec::from_iter(paths.filter_map(BlockDevice::map));

    for map in &map_of_each_path {
        let closing_paths = map_of_each_path.iter().filter(|it| *it == map).count();
        // A map that was removed for an earlier path has no paths now.
        if map.path_count() == closing_paths {
            let flush = ["-f".as_ref(), map.node.as_os_str()];
            wait_for(|| program::run("multipath", flush, LOGIN_MAX))?;
        }
    }
    Ok(())
}
