//! The copy of an instance's local disk on a volume: what the node's guard and the leader tell each other (`docs/local-disks.md`).

use crate::capability::Bytes;
use crate::words::{Epoch, InstanceId, LogIndex, VolumeId};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// What a copy's volume has beyond the size of the disk: room for the kernel and RAM disk that a spare starts.
pub const BOOT_AREA: Bytes = Bytes(512 << 20);

/// Unprotected mount points that a report names.
pub const MOUNTS_REPORTED_MAX: usize = 8;

/// Where a quarantined node serves its old disk: the port that IANA has assigned to NBD.
pub const OFFER_PORT: u16 = 10809;

/// What the log says about a copy. Only in `Apart` may the node acknowledge a write that the volume lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// The node has leave to write to its own disk alone.
    Apart,
    /// The volume is being brought up to date, in no order, so it is of no use meanwhile.
    Copying,
    /// The volume has every acknowledged write.
    Whole,
}

/// What the guard sees of its mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mirror {
    /// Writes go to the local disk alone, and the volume does not answer.
    Detached,
    /// The same, but the volume answers.
    Ready,
    /// The volume is being brought up to date from the local disk.
    Copying { percent: u8 },
    /// The local disk is being filled from the volume, without which the node cannot go on.
    Filling { percent: u8 },
    /// Both have every acknowledged write.
    InSync,
    /// Writes wait for the volume. The local disk is complete, so the node could go on alone.
    Stalled,
    /// The system was started without the guard, and writes to its disk directly.
    Unguarded,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The [`DiskOrders`] that the guard had obeyed when it looked. A report about others changes nothing, however late it comes.
    pub epoch: Epoch,
    pub version: LogIndex,
    pub size: Bytes,
    pub mirror: Mirror,
    /// What an operator has to mend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Absent from guards of release 1a15dda, and below cluster level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checks: Option<DiskChecks>,
}

/// What the guard has measured of how complete the copy is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskChecks {
    /// Mount points whose data the mirror lacks; `None` while the system is starting.
    pub unprotected: Option<Vec<String>>,
    /// For the [`VerifyOrder`] with this id.
    pub comparison: Option<(LogIndex, Comparison)>,
}

/// Have the local disk and its copy compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyOrder {
    /// The entry that ordered it.
    pub id: LogIndex,
    /// First overwrite the copy where it differs.
    pub repair: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    Running { percent: u8 },
    Done { differing: Bytes },
}

/// What the node that runs an instance is to do with its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskOrders {
    pub instance: InstanceId,
    pub epoch: Epoch,
    /// The entry that set the stage; 0 without a copy.
    pub version: LogIndex,
    pub stage: CopyStage,
    /// False while the local disk is the only one that has ever held the instance's data.
    pub was_whole: bool,
    /// Once it is made.
    pub volume: Option<VolumeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifyOrder>,
}

/// How a node reaches the volume. The storage is asked each time: Cinder may give every attachment another target and secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLogin {
    /// `iscsi://HOST:PORT/TARGET/LUN`.
    pub address: String,
    /// `None`: the node's own, if it has any.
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

/// The leader's answer to a guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskAnswer {
    Runs(DiskOrders),
    /// Nothing can be said yet.
    Waits(String),
    /// The node has no instance, so its disk must not be started.
    Halts(String),
    /// The same, but the host at this address may read the disk.
    Offers(IpAddr),
}
