//! The messages of the storage protocol: JSON over HTTP, between a member and `ha-storage` (`docs/devices/iscsi.md`).
//!
//! The emulated rack serves its volumes and snapshots with the same messages.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Bytes, Finding, Initiators, LogIndex, SnapshotName};

/// The answer to `POST /v1/readings/KIND`, whose body is a list of names: the state of each object, by name. The server may leave out any
/// object, so a missing name proves nothing.
pub type StatesByName<State> = BTreeMap<String, State>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeState {
    /// Initiators with a right to the volume; an exclusive array has one at most.
    pub holders: Vec<String>,
    /// Initiators with live sessions.
    pub sessions: Vec<String>,
    /// The newest fencing token seen for the volume.
    pub newest: LogIndex,
    /// Why an initiator that is not listed may still reach the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unprovable: Option<String>,
    /// The address at which nodes reach a volume that was created on a member's request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The same for a `[[volume]]`. Members take `address` as proof that they created the volume, and may overwrite it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_address: Option<String>,
}

impl VolumeState {
    /// All initiators with an access right or a session. Either counts as access (R3).
    pub(super) fn users(&self) -> BTreeSet<&String> {
        self.holders.iter().chain(&self.sessions).collect()
    }

    /// What this state means for a failover.
    pub(crate) fn finding(self, configured: &Initiators) -> Finding {
        let unexpected = configured.foreign_initiator(self.users());
        unexpected.or(self.unprovable.map(Finding::Unprovable)).unwrap_or(Finding::Fine)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change", deny_unknown_fields)]
pub enum VolumeChange {
    /// Give the initiator the exclusive right.
    Attach { initiator: String, token: LogIndex },
    /// Take the initiator's right and drop its sessions.
    Revoke { initiator: String, token: LogIndex },
}

/// Create a volume if it does not exist, and attach it. Only `ha-storage` supports this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewVolume {
    pub size: Bytes,
    pub initiator: String,
    pub token: LogIndex,
}

/// Restore an unattached volume to a snapshot. Only `ha-storage` supports this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreChange {
    pub name: SnapshotName,
    pub token: LogIndex,
}

/// The snapshots that a volume can be restored to, and its last restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    pub snapshots: BTreeSet<SnapshotName>,
    /// The snapshot that the volume was restored to, if the volume has not been attached since.
    pub restored: Option<SnapshotName>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotState {
    /// Our snapshots only.
    pub snapshots: BTreeSet<SnapshotName>,
    /// The newest fencing token seen for the volume.
    pub newest: LogIndex,
    /// Whether a backup can be made while somebody writes to the volume.
    #[serde(default)]
    pub in_use: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotChange {
    /// The snapshot's name. An existing snapshot is not created again. A failover snapshot is made only while nobody may write to the
    /// volume; a backup only needs to be point-in-time.
    pub name: SnapshotName,
    /// Maximum number of our snapshots of this kind to keep, including this one; older ones are deleted.
    pub keep: u32,
    /// The fencing token of the change, which is compared with the volume's newest token.
    pub token: LogIndex,
}

impl SnapshotChange {
    /// The oldest snapshots in `ours`, to delete once the requested snapshot exists. Never includes the requested snapshot.
    pub fn surplus(&self, ours: &BTreeSet<SnapshotName>) -> Vec<SnapshotName> {
        self.name.surplus(self.keep, ours)
    }
}

/// Why an object could not be read (HTTP 404).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotFoundResponse {
    pub error: String,
}

/// Why nothing was changed (HTTP 409).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "conflict")]
pub enum Conflict {
    #[error("a newer command was seen: {newest}")]
    TokenTooOld { newest: LogIndex },
    #[error("held by {holder}")]
    HeldByOther { holder: String },
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::PlanId;

    #[test]
    fn the_oldest_snapshots_go_and_never_the_new_one() {
        let name = |number| SnapshotName::Failover(PlanId(number));
        let surplus = |new: u64, keep: u32, there: &[u64]| {
            let change = SnapshotChange { name: name(new), keep, token: LogIndex(1) };
            change.surplus(&there.iter().copied().map(name).collect())
        };
        assert_eq!(surplus(12, 2, &[12]), []);
        assert_eq!(surplus(12, 2, &[9, 12]), []);
        assert_eq!(surplus(12, 2, &[3, 9, 12]), [name(3)]);
        assert_eq!(surplus(12, 1, &[3, 9, 12]), [name(3), name(9)]);
        assert_eq!(surplus(12, 0, &[12]), [], "what was just made stays");
        assert_eq!(surplus(4, 2, &[4, 900, 901]), [name(900)], "a cluster that begins anew counts anew");
    }
}
