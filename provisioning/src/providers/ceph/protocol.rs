//! What a member and `ha-ceph` exchange, as one line of JSON each way, and the records that they keep in the pool.

use super::blocklist::{Blocklist, ClientAddress};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use vocabulary::{LogIndex, Refusal, SnapshotName, VolumeId};
use zeroize::ZeroizeOnDrop;

/// An upgrade replaces `ha-ceph` while the old member still runs, so a new version must go on serving the previous one.
pub const VERSION: u32 = 1;
/// A monitor speaks messenger v2 on this port, and v1 on any other.
pub const MESSENGER_V2_PORT: u16 = 3300;
/// `RBD_FEATURE_EXCLUSIVE_LOCK` in Ceph's `rbd/features.h`.
pub const EXCLUSIVE_LOCK: u64 = 1 << 2;

pub type Addresses = BTreeSet<IpAddr>;

#[derive(Clone, Serialize, Deserialize, ZeroizeOnDrop)]
pub struct Account {
    /// Without `client.`.
    pub user: String,
    pub key: String,
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub version: u32,
    pub monitors: Vec<SocketAddr>,
    pub pool: String,
    /// The object whose omap holds the records.
    pub records: String,
    pub account: Account,
    pub connect_seconds_max: u64,
    pub operation: Operation,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Operation {
    Look {
        volume: Option<VolumeId>,
        addresses: Addresses,
    },
    /// Like `Look`, and tests the rights of both accounts without changing anything.
    Check {
        volume: VolumeId,
        addresses: Addresses,
        node_account: Option<Account>,
    },
    Act {
        change: Change,
        token: LogIndex,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Revoke { volume: VolumeId, node: Addresses },
    Attach { volume: VolumeId, node: Addresses },
    Unblock { node: Addresses },
    Block { node: Addresses },
    Snapshot { volume: VolumeId, name: SnapshotName, keep: u32 },
    Restore { volume: VolumeId, name: SnapshotName },
}

impl Change {
    pub(super) fn volume(&self) -> Option<&VolumeId> {
        match self {
            Change::Revoke { volume, .. }
            | Change::Attach { volume, .. }
            | Change::Snapshot { volume, .. }
            | Change::Restore { volume, .. } => Some(volume),
            Change::Unblock { .. } | Change::Block { .. } => None,
        }
    }

    pub(super) fn node(&self) -> Addresses {
        match self {
            Change::Revoke { node, .. }
            | Change::Attach { node, .. }
            | Change::Unblock { node }
            | Change::Block { node } => node.clone(),
            Change::Snapshot { .. } | Change::Restore { .. } => Addresses::new(),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Observed(Box<Observation>),
    Accepted,
    Failed(Failure),
}

/// After all but `Unknown`, the blocklist and the image are unchanged.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    Unreachable(String),
    NoImage(String),
    Refused(Refusal),
    Unknown(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Observation {
    /// This member, as Ceph sees it.
    pub client: ClientAddress,
    /// Only the entries that block a requested address or a user of the image.
    pub blocklist: Blocklist,
    pub addresses: BTreeMap<IpAddr, AddressRecord>,
    /// Empty if the request names no volume.
    pub image: ImageState,
    pub record: VolumeRecord,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ImageState {
    pub features: u64,
    /// The clients that have it open for writing. One that dies or is cut off stays for 30 s more.
    pub watchers: Vec<ClientAddress>,
    /// The last writer, unless it closed the image. It stays until another client writes.
    pub lock_owner: Option<ClientAddress>,
    /// Only ours.
    pub snapshots: BTreeSet<SnapshotName>,
}

impl Observation {
    /// The first of `clients` that could write: it is not at `node`, not blocked, and no run of `ha-ceph`.
    pub fn foreign<'a>(
        &self,
        clients: impl IntoIterator<Item = &'a ClientAddress>,
        node: &Addresses,
    ) -> Option<&'a ClientAddress> {
        let is_known = |it: &ClientAddress| node.contains(&it.ip()) || self.record.own_clients.contains(it);
        clients.into_iter().find(|it| !is_known(it) && self.blocklist.blocking(it).is_none())
    }

    /// The runs of `ha-ceph` that have the image open, or had when they were killed.
    pub fn own_watchers(&self) -> impl Iterator<Item = &ClientAddress> {
        let is_own = |it: &&ClientAddress| self.record.own_clients.contains(it);
        self.image.watchers.iter().filter(is_own).filter(|it| self.blocklist.blocking(it).is_none())
    }
}

/// The newest tokens that changed an address's entry (R8). There are two because a node's volumes are revoked at the same time, each
/// with a token of its own: only the opposite change makes a token too old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressRecord {
    pub blocked: LogIndex,
    pub unblocked: LogIndex,
    /// The pools of the images that were revoked from the address since it was last unblocked.
    pub pools: BTreeSet<i64>,
    /// The newest token that put the entry back, and then passed a write barrier in these pools.
    pub put_back: LogIndex,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeRecord {
    /// The newest token (R8).
    pub token: LogIndex,
    pub holder: Addresses,
    /// The node that last lost the volume.
    pub previous_holder: Addresses,
    /// The last write barrier, unless the volume has been attached since.
    pub barrier: Option<Barrier>,
    /// The snapshot that it was rolled back to, unless it has been attached since.
    pub restored: Option<SnapshotName>,
    /// The last runs of `ha-ceph` that opened the image for writing, on whichever member.
    pub own_clients: Vec<ClientAddress>,
}

/// Every placement group of the image took a write after these entries were in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    pub token: LogIndex,
    /// Each address with the expiry of its entry. An entry that was removed and added again has another.
    pub entries: BTreeMap<IpAddr, String>,
    pub placement_groups: u32,
}
