//! What the nodes say of their DRBD replicas, and what they ask of the leader (`docs/devices/drbd.md`).

use crate::base::primitives::{InstanceId, LogIndex, VolumeId};
use crate::inventory::drbd_volume::{DrbdResource, DrbdVolume};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// Maximum number of replicas that one holder reports.
pub const REPLICAS_MAX: usize = 200;

/// Has a holder read a replica again and again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaWatch {
    pub instance: InstanceId,
    pub volume: VolumeId,
    pub location: DrbdVolume,
    /// On the instance's node, it grows with each permission to write alone. Elsewhere it is 0.
    pub version: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaReport {
    pub instance: InstanceId,
    pub volume: VolumeId,
    /// The [`ReplicaWatch::version`] that the holder had before it began to read.
    pub version: LogIndex,
    pub reading: ReplicaReading,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaReading {
    Up(Replica),
    /// It is not up, or cannot be read. The sentence has the next step.
    Unavailable(String),
}

/// One node's side of a DRBD volume, as its kernel shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    pub is_primary: bool,
    /// DRBD completes no writes, as while it waits for its `fence-peer` handler.
    pub is_suspended: bool,
    pub disk: ReplicaDisk,
    pub link: ReplicaLink,
    /// Absent without a disk.
    pub generation: Option<DataGeneration>,
    /// Why the peer may lack acknowledged writes although DRBD calls it up to date, such as another protocol than C. With the next step.
    pub fault: Option<String>,
    /// Absent below cluster level 5, and from a holder of release 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symptom: Option<ReplicaSymptom>,
}

/// What has been wrong with a replica's I/O for some seconds. A volume that hangs looks the same from above, whatever it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaSymptom {
    /// Requests wait for this node's disk, which completes none. None waits for the peer.
    DiskHangs,
    /// DRBD has given up the disk of this primary, which now depends on its peer's.
    DiskFailed,
    /// Requests wait for the peer, and no data is exchanged. The cause is that node, its disk or the link.
    PeerHangs,
}

impl ReplicaReport {
    #[must_use]
    pub fn without_symptom(&self) -> ReplicaReport {
        let mut report = self.clone();
        if let ReplicaReading::Up(replica) = &mut report.reading {
            replica.symptom = None;
        }
        report
    }
}

impl Replica {
    pub fn is_connected(&self) -> bool {
        matches!(self.link, ReplicaLink::Connected { .. })
    }

    /// True if the peer gets every write before it is acknowledged.
    pub fn is_in_sync(&self) -> bool {
        matches!(self.link, ReplicaLink::Connected { peer: ReplicaDisk::UpToDate, .. })
            && self.fault.is_none()
    }

    /// True if DRBD does not connect the two until an operator discards one.
    pub fn is_split_from(&self, other: &Replica) -> bool {
        let (Some(own), Some(theirs)) = (self.generation, other.generation) else { return false };

        // Two readings from before and after the start of a resynchronization also share only their history.
        let has_given_up = [self.link, other.link].contains(&ReplicaLink::StandAlone);
        let is_refused = has_given_up && !self.is_connected() && !other.is_connected();
        own.is_split_from(theirs) || (is_refused && own.shares_only_history_with(theirs))
    }
}

/// DRBD's disk states, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaDisk {
    Diskless,
    /// A resynchronization has not ended, so the data is of no use.
    Inconsistent,
    /// DRBD knows that the peer has newer data.
    Outdated,
    /// It has not met its peer since it was attached, so DRBD cannot tell which of them is newer.
    Consistent,
    UpToDate,
}

impl fmt::Display for ReplicaDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaLink {
    Connected {
        peer: ReplicaDisk,
        /// Set during a resynchronization, in steps of 5 %.
        percent: Option<u8>,
    },
    Connecting,
    /// DRBD has stopped trying to connect.
    StandAlone,
}

/// DRBD's generation identifiers, without the bit that shows the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataGeneration {
    /// Two replicas that are in sync have the same.
    pub current: u64,
    /// Set if this replica has gone on without its peer: the generation that they last shared.
    pub base: Option<u64>,
    /// Earlier generations, the newer first.
    #[serde(default)]
    pub history: [u64; 2],
}

/// The rules are those of `drbd_uuid_compare` in `drbd_receiver.c`.
impl DataGeneration {
    /// The generation of new metadata, which every other replaces.
    const JUST_CREATED: u64 = 4;

    /// True if both have gone on from one generation, each without the other.
    pub fn is_split_from(self, other: DataGeneration) -> bool {
        self.base.is_some() && self.base == other.base && self.current != other.current
    }

    /// True if neither follows from the other, although they have a common past. `drbdadm primary --force` can leave them so.
    pub fn shares_only_history_with(self, other: DataGeneration) -> bool {
        let has_common_past = self.history.iter().any(|it| other.history.contains(it));
        has_common_past && !self.follows_from(other) && !other.follows_from(self)
    }

    fn follows_from(self, earlier: DataGeneration) -> bool {
        let mut known = [self.current, Self::JUST_CREATED].into_iter().chain(self.base).chain(self.history);
        known.any(|it| it == earlier.current)
    }
}

/// The question of DRBD's `fence-peer` handler: may this node write without its peer?
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteAloneRequest {
    pub resource: DrbdResource,
    /// False if the node is about to be promoted.
    pub is_primary: bool,
    /// The worst among the resource's volumes.
    pub disk: ReplicaDisk,
}

/// The permission is in the log, or else why it is refused.
pub type WriteAloneResponse = Result<(), String>;

impl ReplicaReading {
    pub fn replica(&self) -> Option<&Replica> {
        match self {
            ReplicaReading::Up(replica) => Some(replica),
            ReplicaReading::Unavailable(_) => None,
        }
    }

    /// Why it is unavailable, or its fault.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            ReplicaReading::Up(replica) => replica.fault.as_deref(),
            ReplicaReading::Unavailable(why) => Some(why),
        }
    }
}
