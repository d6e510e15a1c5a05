//! What iSCSI and NVMe/TCP have in common: one session with a target carries all of its volumes.

use super::block::BlockDevice;
use super::portal::Portal;
use super::{iscsi, nvme, wait_for};
use crate::hold::system::program;
use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::time::Duration;
use vocabulary::Chap;

/// Timeout for a login or logout. open-iscsi gives up after 15 or 30 s, with a more useful error than ours.
pub(super) const LOGIN_MAX: Duration = Duration::from_secs(40);

#[derive(Clone, Copy)]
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
    pub(super) sysfs: PathBuf,
    /// False while the kernel tries to connect again.
    pub(super) is_up: bool,
    pub(super) disks: BTreeMap<u32, BlockDevice>,
}

impl RemoteVolume<'_> {
    pub(super) fn session(&self) -> Result<Option<StorageSession>, String> {
        match self.transport {
            Transport::Iscsi => iscsi::session(self),
            Transport::NvmeTcp => nvme::session(self),
        }
    }

    /// Logs in if there is no session, and waits for the disk.
    pub(super) fn connect(&self, chap: Option<&Chap>) -> Result<BlockDevice, String> {
        match (self.session()?, self.transport) {
            (None, Transport::Iscsi) => iscsi::log_in(self, chap)?,
            (None, Transport::NvmeTcp) => nvme::log_in(self)?,
            (Some(StorageSession { is_up: false, .. }), _) => {}
            (Some(session), Transport::Iscsi) => iscsi::rescan(&session, self.number)?,
            // No rescan is needed: an NVMe controller reports its own changes.
            (Some(_), Transport::NvmeTcp) => {}
        }
        wait_for(|| self.disk())
    }

    pub(super) fn disk(&self) -> Result<BlockDevice, String> {
        let RemoteVolume { transport, portal, name, number } = self;
        let unit = match transport {
            Transport::Iscsi => "LUN",
            Transport::NvmeTcp => "namespace",
        };
        let mut session = self.session()?.filter(|it| it.is_up).ok_or_else(|| {
            format!("the session with {name} at {portal} is down; check the storage and the network to it")
        })?;
        session.disks.remove(number).ok_or_else(|| {
            format!("{name} offers this node no {unit} {number}; map it on the storage, or correct the `url`")
        })
    }

    /// Logs out, unless another volume or partition of the session is in use.
    pub(super) fn disconnect(&self, partition: Option<NonZeroU8>) -> Result<(), String> {
        if let Some(session) = self.session()? {
            session.disks.get(&self.number).map_or(Ok(()), |disk| disk.expect_unused(partition))?;
            for disk in session.disks.values() {
                if disk.is_in_use(None)? {
                    return Ok(());
                }
            }
            self.log_out(&session)?;
        }
        match self.transport {
            Transport::Iscsi => iscsi::delete_record(self),
            Transport::NvmeTcp => Ok(()),
        }
    }

    fn log_out(&self, session: &StorageSession) -> Result<(), String> {
        let log_out = || {
            // Remove each multipath map whose last path is in this session: a map without a path may queue requests for ever.
            for map in session.disks.values().filter_map(BlockDevice::map).filter(|it| it.path_count() == 1) {
                let flush = ["-f".as_ref(), map.node.as_os_str()];
                wait_for(|| program::run("multipath", flush, LOGIN_MAX))?;
            }
            match self.transport {
                Transport::Iscsi => iscsi::log_out(session)?,
                Transport::NvmeTcp => nvme::log_out(session)?,
            }
            wait_for(|| self.session()?.map_or(Ok(()), |_| Err("the session is still there".to_owned())))
        };
        log_out().map_err(|reason: String| {
            format!("cannot log out of {}: {reason}; see `journalctl -k`", self.name)
        })
    }
}
