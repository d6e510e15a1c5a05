//! Connects an instance's volumes, checks their file systems, and disconnects them (`docs/drivers/shared.md`).
//!
//! Each call reads the kernel's state, so a restarted holder can resume. Nothing here mounts or formats.

mod block;
mod file_system;
mod iscsi;
mod nfs;
mod nvme;
mod portal;
mod readiness;
mod session;

pub use file_system::{CheckedFileSystem, check};
pub use readiness::lacks;

use block::BlockDevice;
use portal::Portal;
use serde::{Deserialize, Serialize};
use session::{RemoteVolume, Transport};
use std::num::NonZeroU8;
use std::time::{Duration, Instant};
use vocabulary::{Chap, SharedVolume, VolumeUrl, Wwid};

/// How long a device may take to appear after the login. Higher: a wrong LUN is reported later.
const DEVICE_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(3);

/// The location of a file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageTarget {
    pub volume: SharedVolume,
    /// `None` uses the node's `iscsid.conf`. Never saved; [`disconnect`] does not need it.
    #[serde(skip)]
    pub chap: Option<Chap>,
    pub partition: Option<NonZeroU8>,
}

/// What to mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountSource {
    /// A device, or `HOST:/PATH`.
    pub what: String,
    pub is_block: bool,
}

/// How the node reaches a volume.
enum VolumeAccess<'a> {
    Session(RemoteVolume<'a>),
    Nfs(Portal<'a>, &'a str),
    /// The node's own system connects the volume; the holder only finds it by its WWID.
    Attached(&'a Wwid),
}

impl StorageTarget {
    fn access(&self) -> Result<VolumeAccess<'_>, String> {
        let session = |transport, host, port: &u16, name, number: &u32| {
            let portal = Portal { host, port: *port };
            Ok(VolumeAccess::Session(RemoteVolume { transport, portal, name, number: *number }))
        };
        match (&self.volume.url, &self.volume.wwid) {
            (Some(VolumeUrl::Iscsi { host, port, target, lun }), _) => {
                session(Transport::Iscsi, host.as_str(), port, target.as_str(), lun)
            }
            (Some(VolumeUrl::NvmeTcp { host, port, nqn, namespace }), _) => {
                session(Transport::NvmeTcp, host.as_str(), port, nqn.as_str(), namespace)
            }
            (Some(VolumeUrl::Nfs { host, port, path }), _) => {
                Ok(VolumeAccess::Nfs(Portal { host, port: *port }, path))
            }
            (None, Some(wwid)) => Ok(VolumeAccess::Attached(wwid)),
            (None, None) => Err("the volume has no `url` and no `wwid`; give it one".to_owned()),
        }
    }

    /// The device to mount, given a path to the volume.
    fn device(&self, path: &BlockDevice) -> Result<BlockDevice, String> {
        self.volume.wwid.iter().try_for_each(|wwid| path.expect_wwid(wwid))?;
        wait_for(|| path.usable(self.partition))
    }
}

/// Makes the volume available on this node. After an `Err` it may be connected all the same: call [`disconnect`].
pub fn connect(target: &StorageTarget) -> Result<MountSource, String> {
    let device = match target.access()? {
        VolumeAccess::Nfs(portal, path) => return nfs::connect(portal, path),
        VolumeAccess::Session(remote) => {
            remote.locked(|| target.device(&remote.connect(target.chap.as_ref())?))?
        }
        VolumeAccess::Attached(wwid) => {
            let path = wait_for(|| block::find(wwid))?;
            path.rescan()?;
            wait_for(|| path.usable(target.partition))?
        }
    };
    Ok(MountSource { what: device.node.to_string_lossy().into_owned(), is_block: true })
}

/// Undoes [`connect`]. `Ok` means that no file system of this node can write to the target any more.
pub fn disconnect(target: &StorageTarget) -> Result<(), String> {
    match target.access()? {
        VolumeAccess::Nfs(portal, path) => nfs::expect_unused(portal, path),
        VolumeAccess::Session(remote) => remote.locked(|| remote.disconnect(target.partition)),
        VolumeAccess::Attached(wwid) => {
            block::paths(wwid).iter().try_for_each(|it| it.expect_unused(target.partition))
        }
    }
}

fn wait_for<T>(attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    retry(DEVICE_MAX, attempt)
}

/// Repeats `attempt` until it succeeds. After `limit`, returns the last error.
fn retry<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() >= limit;
        match attempt() {
            Err(_) if !is_last => std::thread::sleep(POLL_EVERY),
            found => return found,
        }
    }
}
