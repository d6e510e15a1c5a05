//! Whose fault it is that a DRBD volume fails (`docs/devices/drbd.md`).
//!
//! A spare cannot test such a volume, because a secondary cannot be read. What the two replicas wait for takes the place of that test.
//! Whether the spare's copy has every write is not decided here: each failover asks `state/instance/replication.rs`.

use super::{Comparison, Finding, SharedSign};
use crate::model::Waiting;
use crate::model::waiting::ReplicaWait;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::*;

impl ClusterState {
    /// Set if the fault is that of a DRBD volume which waits for the other node or the link, or which is suspended.
    pub(super) fn shared_replica_fault<'a>(
        &'a self,
        record: &'a InstanceRecord,
        host: &NodeRecord,
        fault: &'a DependencyFault,
    ) -> Option<Comparison<'a>> {
        let (spare, wait) = self.replica_wait(record, host, self.compared_replica(record, fault)?)?;
        Some(Comparison::Shared { spare, dependency: &fault.dependency, sign: SharedSign::ReplicaWait(wait) })
    }

    /// Set if DRBD holds back the writes to one of the instance's volumes, even if the holder has not reported that as a fault yet.
    pub(super) fn held_back_writes(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<Waiting> {
        if !self.level.has(LevelRule::ReplicaSymptoms) {
            return None;
        }

        record.replications.keys().find_map(|volume| {
            let (spare, wait) = self.replica_wait(record, host, volume)?;
            Some(Waiting::SharedFault {
                node: record.node.clone(),
                dependency: Dependency::Volume { volume: volume.clone() },
                spare: Some(spare.clone()),
                replica_wait: Some(wait),
            })
        })
    }

    /// The volume's other node and the reason, if DRBD waits for something other than this node's disk.
    fn replica_wait<'a>(
        &'a self,
        record: &'a InstanceRecord,
        host: &NodeRecord,
        volume: &VolumeId,
    ) -> Option<(&'a NodeId, ReplicaWait)> {
        let instance = &record.instance.name;
        let spare = &record.replications.get(volume)?.peer.as_ref()?.node;

        // The last reading of a silent holder would excuse its node for ever.
        let is_heard = !host.has_silent_holder() && !host.has_failed_in_silence();
        let own = host.replica(instance, volume).filter(|_| is_heard);
        let peer = self.nodes.get(spare).filter(|it| it.can_test());
        let hangs_on = |node: &NodeRecord, volume| {
            node.replica(instance, volume).is_some_and(|it| it.symptom == Some(ReplicaSymptom::DiskHangs))
        };

        let is_peer_given_up = own.is_some_and(|it| !it.is_connected());
        let does_peers_disk_hang =
            peer.is_some_and(|peer| record.replications.keys().any(|it| hangs_on(peer, it)));

        let wait = if own.is_some_and(|it| it.is_suspended) {
            ReplicaWait::Suspended
        } else if does_peers_disk_hang && !is_peer_given_up {
            ReplicaWait::PeersDisk
        } else if own.is_some_and(|it| it.symptom == Some(ReplicaSymptom::PeerHangs)) {
            ReplicaWait::PeerOrLink
        } else {
            return None;
        };
        Some((spare, wait))
    }

    /// `None` unless the fault is that of a DRBD volume. It must not be a [shared one](Self::shared_replica_fault).
    pub(super) fn replica_finding(
        &self,
        record: &InstanceRecord,
        host: &NodeRecord,
        spare: &NodeRecord,
        fault: &DependencyFault,
    ) -> Option<Finding<'static>> {
        let (instance, volume) = (&record.instance.name, self.compared_replica(record, fault)?);

        let is_of_own_disk = match host.replica(instance, volume).and_then(|it| it.symptom) {
            Some(ReplicaSymptom::DiskHangs) => fault.symptom.is_hang(),
            // Without a disk, all that can hang is the peer or the link.
            Some(ReplicaSymptom::DiskFailed) => !fault.symptom.is_hang(),
            Some(ReplicaSymptom::PeerHangs) | None => false,
        };
        let has_copy =
            record.replica_misfit(&spare.node.name).is_none() && spare.replica(instance, volume).is_some();

        // The spare would not be promoted, so a fence would help nobody.
        let loses_nothing = self.plan_of_instance(instance).is_some_and(|it| it.decision.rollback.is_none());
        let has_fallen_behind = loses_nothing && self.replica_obstacle(record).is_some();

        let why = if !is_of_own_disk {
            "a secondary cannot be read, and DRBD shows no fault of the primary's disk"
        } else if !has_copy {
            "it reports no DRBD copy of the volume"
        } else if has_fallen_behind {
            "its DRBD copy is no longer current"
        } else {
            return Some(Finding::Absent);
        };
        Some(Finding::Untestable { why })
    }

    /// True if the node is heard, and reports a DRBD volume that hangs.
    pub(super) fn has_stalled_replica(&self, record: &InstanceRecord, host: &NodeRecord) -> bool {
        let is_stall = |fault: &DependencyFault| {
            fault.symptom.is_hang() && self.compared_replica(record, fault).is_some()
        };
        !host.has_failed_in_silence() && host.faults_of(record).iter().any(is_stall)
    }

    /// The DRBD volume that the fault is of, if the cluster compares its replicas.
    fn compared_replica<'a>(
        &self,
        record: &InstanceRecord,
        fault: &'a DependencyFault,
    ) -> Option<&'a VolumeId> {
        record.failing_replica(fault).filter(|_| self.level.has(LevelRule::ReplicaSymptoms))
    }
}

impl InstanceRecord {
    /// The DRBD volume that the fault is of.
    pub(crate) fn failing_replica<'a>(&self, fault: &'a DependencyFault) -> Option<&'a VolumeId> {
        let Dependency::Volume { volume } = &fault.dependency else { return None };
        self.replications.contains_key(volume).then_some(volume)
    }
}
