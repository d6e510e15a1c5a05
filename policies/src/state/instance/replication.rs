//! The two copies of a DRBD volume, and which of them a failover may start from (`docs/devices/drbd.md`).
//!
//! The rule is that of a mirror copy (`disk_copy.rs`). DRBD suspends a primary that loses its peer, and asks its `fence-peer` handler. The
//! handler lets it go on only once the log says that the peer's copy is behind, which never happens while that node is about to be
//! fenced. The copy is current again once the instance's node has read it as in sync, after the newest permission.
//!
//! DRBD asks nobody when a disk fails. A disk that was detached comes back as `Consistent`, so a replica in that state never starts by
//! itself without its peer. Nor does it ask when a secondary disconnects cleanly, because that first marks its own disk `Outdated`.

mod trouble;

use crate::model::{Rollback, Verdict, Waiting};
use crate::policy::window::second;
use crate::state::{ClusterState, DataLoss, InstanceRecord, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::fmt;
use trouble::Replicas;
use utoipa::ToSchema;
use vocabulary::*;

/// What the log knows of a DRBD volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replication {
    pub location: DrbdVolume,
    /// The newest entry after which earlier readings prove nothing, such as a permission to write alone.
    pub version: LogIndex,
    pub own: OwnCopy,
    /// Absent until the two copies were seen in sync.
    pub peer: Option<PeerCopy>,
}

/// The copy on the instance's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OwnCopy {
    /// The peer may have newer data.
    Unproven,
    Current,
    /// An operator has accepted that it may lack writes.
    Accepted,
}

/// The copy on the other node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PeerCopy {
    pub node: NodeId,
    pub state: PeerState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// It has every acknowledged write.
    Current,
    /// It has what was written until this time.
    BehindSince(Wall),
    /// It may lack anything.
    Unknown,
}

impl Replication {
    /// The node whose copy has every acknowledged write.
    pub(crate) fn current_peer(&self) -> Option<&NodeId> {
        self.peer.as_ref().filter(|it| it.state == PeerState::Current).map(|it| &it.node)
    }
}

impl fmt::Display for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(PeerCopy { node, state }) = &self.peer else { return write!(f, "not yet seen in sync") };
        match state {
            PeerState::Current => write!(f, "in sync on {node}"),
            PeerState::BehindSince(since) => write!(f, "behind on {node} since {}", second(*since)),
            PeerState::Unknown => write!(f, "not known to be in sync on {node}"),
        }
    }
}

impl NodeRecord {
    pub(crate) fn replica_report(&self, instance: &InstanceId, volume: &VolumeId) -> Option<&ReplicaReport> {
        let reports = &self.holder.as_ref()?.status.replicas;
        reports.iter().find(|it| it.instance == *instance && it.volume == *volume)
    }

    pub(crate) fn replica(&self, instance: &InstanceId, volume: &VolumeId) -> Option<&Replica> {
        self.replica_report(instance, volume)?.reading.replica()
    }

    /// True if the last report says that a primary of the instance has lost its disk on this node.
    pub(crate) fn has_failed_disk(&self, record: &InstanceRecord) -> bool {
        self.failed_disks().any(|it| *it == record.instance.name)
    }

    pub(crate) fn has_any_failed_disk(&self) -> bool {
        self.failed_disks().next().is_some()
    }

    fn failed_disks(&self) -> impl Iterator<Item = &InstanceId> {
        let has_failed = |it: &&ReplicaReport| {
            it.reading.replica().is_some_and(|it| it.symptom == Some(ReplicaSymptom::DiskFailed))
        };
        self.holder.iter().flat_map(|it| &it.status.replicas).filter(has_failed).map(|it| &it.instance)
    }
}

impl InstanceRecord {
    /// Why this node cannot have the instance's DRBD volumes.
    pub(crate) fn replica_misfit(&self, spare: &NodeId) -> Option<String> {
        let is_elsewhere = |it: &Replication| it.peer.as_ref().is_none_or(|peer| peer.node != *spare);
        let (volume, _) = self.replications.iter().find(|(_, it)| is_elsewhere(it))?;
        Some(format!("it has no DRBD copy of volume {volume}"))
    }
}

impl ClusterState {
    pub(crate) fn drbd_volume(&self, volume: &Volume) -> Option<&DrbdVolume> {
        self.providers.get(&volume.provider)?.kind.drbd_volumes()?.get(&volume.volume)
    }

    /// The replicas that the node's holder process reads: those of its instances, and those whose peer it is or may be.
    pub fn replica_watches(&self, node: &NodeId) -> Vec<ReplicaWatch> {
        let Some(record) = self.nodes.get(node) else { return vec![] };
        if self.providers.values().all(|it| it.kind.drbd_volumes().is_none()) {
            return vec![];
        }

        if matches!(record.state, NodeState::Quarantined { .. } | NodeState::Cleaning { .. }) {
            return vec![];
        }
        let instances = self.residents(node).chain(self.instances_stood_by_for(record));

        let (mut known, mut possible) = (vec![], vec![]);
        for instance in instances {
            let is_home = instance.node == *node;
            for (volume, replication) in &instance.replications {
                let is_peer = replication.peer.as_ref().is_some_and(|it| it.node == *node);
                let watch = || ReplicaWatch {
                    instance: instance.instance.name.clone(),
                    volume: volume.clone(),
                    location: replication.location.clone(),
                    version: if is_home { replication.version } else { LogIndex(0) },
                };

                if is_home || is_peer {
                    known.push(watch());
                } else if replication.current_peer().is_none() {
                    possible.push(watch());
                }
            }
        }

        // A volume beyond the limit has its turn when earlier ones have found their peers. Until then, `coverage` says that it has none.
        known.into_iter().chain(possible).take(REPLICAS_MAX).collect()
    }

    /// Why the instance would not move to its DRBD peer by itself. A copy that is of no use comes before one that only lacks writes.
    pub(crate) fn replica_obstacle(&self, record: &InstanceRecord) -> Option<Waiting> {
        let obstacles = record
            .replications
            .iter()
            .filter_map(|(volume, it)| self.replicas(record, volume, it).obstacle());
        obstacles.min_by_key(|obstacle| {
            if let Waiting::ReplicaBehind { as_of, .. } = obstacle { Some(*as_of) } else { None }
        })
    }

    /// The data that a move to the DRBD peer would lose.
    ///
    /// # Errors
    /// There is nothing to start from, or no operator has accepted the loss.
    pub(crate) fn replica_rollback(&self, record: &InstanceRecord) -> Result<Option<Rollback>, Waiting> {
        let Some(obstacle) = self.replica_obstacle(record) else { return Ok(None) };

        if let Waiting::ReplicaBehind { as_of, .. } = obstacle
            && self.approval(record).is_some()
        {
            return Ok(Some(Rollback::Replica { as_of }));
        }
        Err(obstacle)
    }

    /// All that a failover would lose of the DRBD volumes.
    pub(super) fn replica_losses(&self, record: &InstanceRecord) -> Vec<DataLoss> {
        let volumes = record.replications.iter();
        volumes.filter_map(|(volume, it)| self.replicas(record, volume, it).loss()).collect()
    }

    /// The first volume whose two copies have each gone on without the other, and the node of the copy that is not in use.
    pub(crate) fn split_brain<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> Option<(&'a Replication, &'a NodeId)> {
        record.replications.iter().find_map(|(volume, it)| Some((it, self.split_peer(record, volume, it)?)))
    }

    /// A resource that was split before it was added has no recorded peer, so any spare may have the other copy.
    fn split_peer(
        &self,
        record: &InstanceRecord,
        volume: &VolumeId,
        replication: &Replication,
    ) -> Option<&NodeId> {
        let instance = &record.instance.name;
        let own = self.nodes.get(&record.node)?.replica(instance, volume)?;
        let is_split =
            |node: &&NodeRecord| node.replica(instance, volume).is_some_and(|it| own.is_split_from(it));

        let peer = match &replication.peer {
            Some(peer) => self.nodes.get(&peer.node).filter(is_split),
            None => self.possible_spares().filter(|it| it.is_spare_for(record)).find(is_split),
        };
        peer.map(|it| &it.node.name)
    }

    /// The first volume on which DRBD completes no writes, while the instance's node lives.
    pub(crate) fn suspended_replica<'a>(&self, record: &'a InstanceRecord) -> Option<&'a Replication> {
        if record.replications.is_empty() {
            return None;
        }

        let host = self.nodes.get(&record.node)?;
        if !host.has_current_report() || matches!(host.verdict, Verdict::Failed(_)) {
            return None;
        }

        let is_suspended = |volume| {
            host.replica(&record.instance.name, volume).is_some_and(|it| it.is_primary && it.is_suspended)
        };
        record.replications.iter().find(|(volume, _)| is_suspended(volume)).map(|(_, it)| it)
    }

    /// What is wrong with a replica on the instance's node, although a failover could start from the other.
    pub(crate) fn own_replica_trouble<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> Option<(&'a VolumeId, String)> {
        let mut replications = record.replications.iter().filter(|(_, it)| it.current_peer().is_some());
        replications.find_map(|(volume, it)| Some((volume, self.replicas(record, volume, it).own_trouble()?)))
    }

    fn replicas<'a>(
        &'a self,
        record: &'a InstanceRecord,
        volume: &'a VolumeId,
        replication: &'a Replication,
    ) -> Replicas<'a> {
        let instance = &record.instance.name;
        let reading = |node: &NodeId| Some(&self.nodes.get(node)?.replica_report(instance, volume)?.reading);

        Replicas {
            instance,
            volume,
            replication,
            host: &record.node,
            is_split: self.split_peer(record, volume, replication).is_some(),
            own: reading(&record.node),
            peer: replication.peer.as_ref().and_then(|it| reading(&it.node)),
        }
    }
}
