//! Why a volume cannot be connected, checked or disconnected, and whether another node would do better.

use super::DeviceUse;
use std::io;
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};
use vocabulary::{FileSystem, VolumeId, Wwid};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    #[error("the volume has no `url` and no `wwid`; give it one")]
    NoLocation,
    #[error("the volume has {found}, not {wanted}; correct its `url` or `wwid`")]
    WrongWwid { found: String, wanted: Wwid },
    #[error("{} has no partition {number}; correct `partition`, or run partprobe", device.display())]
    NoPartition { device: PathBuf, number: NonZeroU8 },
    #[error("cannot read {}: {cause}; check the volume on the storage, and see `journalctl -k`", device.display())]
    Unreadable { device: PathBuf, cause: String },
    #[error("volume {volume} is {is}, not {wanted}; correct the mount's `type`")]
    WrongKind { volume: VolumeId, is: &'static str, wanted: FileSystem },
    #[error("volume {0} is an NFS export; remove the mount's `partition`")]
    PartitionOfExport(VolumeId),
    #[error("cannot identify volume {volume}; see `wipefs {device}` ({cause})")]
    Unidentified { volume: VolumeId, device: String, cause: String },
    #[error("volume {0} has a partition table; give the mount a `partition`")]
    HasPartitionTable(VolumeId),
    #[error("volume {volume} ({device}) has no file system; make one with mkfs")]
    NoFileSystem { volume: VolumeId, device: String },
    #[error("volume {volume} has {found}, not {wanted}; correct the mount's `volume` or `type`")]
    WrongFileSystem { volume: VolumeId, found: String, wanted: FileSystem },
    #[error("volume {volume}: {reason}")]
    UnsupportedFileSystem { volume: VolumeId, reason: String },
    #[error("volume {volume} fails its check; run `e2fsck {device}` ({cause})")]
    Damaged { volume: VolumeId, device: String, cause: String },

    #[error("{0}")]
    InUse(DeviceUse),
    /// The kernel does not show which export an unmounted file system belongs to, so it may be the volume.
    #[error("an export of {0} is unmounted but still in use; stop the processes that have its files open")]
    UnmountedExportInUse(String),
    #[error("no working disk has WWID {0}; map the volume to this node and rescan its SCSI hosts")]
    NoDisk(Wwid),
    #[error("multipathd has made no map of {}; see `multipath -ll`", .0.display())]
    NoMultipathMap(PathBuf),
    #[error("cannot {action} {}: {cause}; see `journalctl -k`", path.display())]
    Kernel { action: &'static str, path: PathBuf, cause: String },
    #[error("cannot resolve {host}: {cause}; check DNS, or use its address")]
    Unresolved { host: String, cause: String },
    #[error("cannot reach {portal}: {cause}; check the storage and the network to it")]
    Unreachable { portal: String, cause: String },
    #[error("the session with {name} at {portal} is down; check the storage and the network to it")]
    SessionDown { name: String, portal: String },
    #[error("{name} offers this node no {unit} {number}; map it on the storage, or correct the `url`")]
    NotOffered { name: String, unit: &'static str, number: u32 },
    #[error("cannot log out of {name}: {cause}; see `journalctl -k`")]
    Logout { name: String, cause: String },
    #[error(
        "this node cannot check volume {volume}; check its e2fsprogs, and run `e2fsck -n {device}` ({cause})"
    )]
    CheckAborted { volume: VolumeId, device: String, cause: String },
    /// The node's iSCSI, NVMe or RBD client has failed. The text has the next step.
    #[error("{0}")]
    Client(String),
    /// A program could not be run, or the mount table not be read. The text has the next step.
    #[error("{0}")]
    System(String),
}

impl StorageError {
    /// True if every node would find the same, so that trying another does not help.
    pub fn is_volume_fault(&self) -> bool {
        match self {
            StorageError::NoLocation
            | StorageError::WrongWwid { .. }
            | StorageError::NoPartition { .. }
            | StorageError::Unreadable { .. }
            | StorageError::WrongKind { .. }
            | StorageError::PartitionOfExport(_)
            | StorageError::Unidentified { .. }
            | StorageError::HasPartitionTable(_)
            | StorageError::NoFileSystem { .. }
            | StorageError::WrongFileSystem { .. }
            | StorageError::UnsupportedFileSystem { .. }
            | StorageError::Damaged { .. } => true,
            StorageError::InUse(_)
            | StorageError::UnmountedExportInUse(_)
            | StorageError::NoDisk(_)
            | StorageError::NoMultipathMap(_)
            | StorageError::Kernel { .. }
            | StorageError::Unresolved { .. }
            | StorageError::Unreachable { .. }
            | StorageError::SessionDown { .. }
            | StorageError::NotOffered { .. }
            | StorageError::Logout { .. }
            | StorageError::CheckAborted { .. }
            | StorageError::Client(_)
            | StorageError::System(_) => false,
        }
    }

    pub(super) fn kernel(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
        move |error| StorageError::Kernel { action, path: path.to_owned(), cause: error.to_string() }
    }
}

/// A reservation's result goes to the leader as text.
impl From<StorageError> for String {
    fn from(error: StorageError) -> String {
        error.to_string()
    }
}
