//! Messages between a node's disk guard and the leader about the copy of an instance's local disk (`docs/local-disks.md`).

use crate::base::capability::Bytes;
use crate::base::primitives::{BootId, Epoch, InstanceId, LogIndex, VolumeId};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Extra space on a copy's volume, for the kernel and RAM disk that a spare boots.
pub const BOOT_AREA: Bytes = Bytes(512 << 20);

/// Maximum number of unprotected mount points in a report.
pub const MOUNTS_REPORTED_MAX: usize = 8;

/// The port on which a quarantined node serves its old disk: IANA's port for NBD.
pub const OFFER_PORT: u16 = 10809;

/// The committed stage of a copy. Only in `Apart` may the node acknowledge a write that the volume lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// The node may write to its local disk only.
    Apart,
    /// The volume is being resynchronised out of order, so it is unusable until that ends.
    Copying,
    /// The volume has every acknowledged write.
    Whole,
}

/// The state of the mirror, as observed by the disk guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mirror {
    /// Writes go to the local disk only, and the volume is unreachable.
    Detached,
    /// Writes go to the local disk only, but the volume is reachable.
    Ready,
    /// The volume is being brought up to date from the local disk.
    Copying { percent: u8 },
    /// The local disk is being filled from the volume, so the node depends on the volume.
    Filling { percent: u8 },
    /// The local disk and the volume both have every acknowledged write.
    InSync,
    /// Writes wait for the volume. The local disk is complete, so the node could continue without the volume.
    Stalled,
    /// The system was started without the disk guard, and writes to its disk directly.
    Unguarded,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// `epoch` and `version` identify the [`DiskOrders`] that the disk guard had applied. A late report about other orders is ignored.
    pub epoch: Epoch,
    pub version: LogIndex,
    pub size: Bytes,
    pub mirror: Mirror,
    /// A problem that an operator must fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Absent in reports from disk guards of software release 1a15dda, and below cluster level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checks: Option<DiskChecks>,
}

/// The disk guard's measurements of how complete the copy is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskChecks {
    /// Mount points and disks whose data the mirror lacks; `None` while the system is starting.
    pub unprotected: Option<Vec<String>>,
    /// The result of the [`VerifyOrder`] with this id.
    pub comparison: Option<(LogIndex, DiskComparison)>,
    /// The start of the system that the guard belongs to. Absent from guards of release 0.3, and below cluster level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<BootId>,
}

/// An order to compare the local disk with its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerifyOrder {
    /// The log entry that ordered the comparison.
    pub id: LogIndex,
    /// First overwrite the copy where it differs.
    pub repair: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskComparison {
    Running { percent: u8 },
    Done { differing: Bytes },
}

/// Instructions for the disk of the node that runs an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskOrders {
    pub instance: InstanceId,
    pub epoch: Epoch,
    /// The log entry that set the stage; 0 if there is no copy.
    pub version: LogIndex,
    pub stage: CopyStage,
    /// True once the copy has been whole. Until then, the instance's data is only on the local disk.
    pub was_whole: bool,
    /// `None` until the volume is created.
    pub volume: Option<VolumeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifyOrder>,
}

/// How a node connects to the volume. Queried from the storage each time, because Cinder may give every attachment a different target
/// and secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLogin {
    /// `iscsi://HOST:PORT/TARGET/LUN`.
    pub address: String,
    /// `None`: the node uses its own credentials, if any.
    pub chap: Option<Chap>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chap {
    pub user: String,
    pub secret: String,
}

impl std::fmt::Debug for Chap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chap").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The leader's response to a disk guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskResponse {
    Runs(DiskOrders),
    /// No decision yet.
    Waits(String),
    /// The node has no instance, so its disk must not be started.
    Halts(String),
    /// Like `Halts`, but the host at this address may read the disk.
    Offers(IpAddr),
}
