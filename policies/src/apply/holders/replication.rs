//! Keeps the log's record of DRBD volumes (`state/instance/replication.rs`): permissions to write alone, readings, and moves.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::{Decision, Phase, Plan, Rejected};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, OwnCopy, PeerCopy, PeerState, Replication};
use std::collections::BTreeMap;
use vocabulary::*;

/// Why a node may not write without its peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum WriteAloneRefusal {
    #[error("the cluster's records may be out of date; run `hactl verify`, then `hactl arm`")]
    Unverified,
    #[error("it belongs to {instance}, which is on {node}")]
    OtherNode { instance: InstanceId, node: NodeId },
    #[error("the node is being fenced, or its instance is moving away")]
    Leaving,
    #[error("no instance has it, so the cluster does not know which copy is newer")]
    Unmanaged,
    #[error("the peer may have newer data")]
    MayBeStale,
}

impl ClusterState {
    /// Whether `apply` would grant the request now.
    ///
    /// # Errors
    /// Why not.
    pub fn check_write_alone(&self, node: &NodeId, request: &WriteAloneRequest) -> Result<(), Rejected> {
        self.may_write_alone(node, request).map_err(|refusal| Rejected::BadValue {
            what: format!("DRBD resource {}", request.resource),
            why: format!("{node} may not write without its peer: {refusal}"),
        })
    }

    fn may_write_alone(&self, node: &NodeId, request: &WriteAloneRequest) -> Result<(), WriteAloneRefusal> {
        if self.unverified().is_some() {
            return Err(WriteAloneRefusal::Unverified);
        }

        let is_asked_for = |it: &Replication| it.location.resource == request.resource;
        let owner = self.instances.values().find(|record| record.replications.values().any(is_asked_for));
        let Some(record) = owner else {
            // The peer can then not be promoted, so one primary is all there can be.
            return if request.is_primary { Ok(()) } else { Err(WriteAloneRefusal::Unmanaged) };
        };

        if record.node != *node {
            let (instance, node) = (record.instance.name.clone(), record.node.clone());
            return Err(WriteAloneRefusal::OtherNode { instance, node });
        }
        let may_write = if request.is_primary {
            self.may_keep_writing(record) || self.plan_behind_neighbours(record).is_some()
        } else {
            !self.is_leaving(record)
        };
        if !may_write {
            return Err(WriteAloneRefusal::Leaving);
        }

        // The instance needs all its resources. If only one were promoted, each node would have the newer copy of another.
        let may_start = |it: &Replication| match it.own {
            OwnCopy::Accepted => true,
            OwnCopy::Current => !is_asked_for(it) || request.disk == ReplicaDisk::UpToDate,
            OwnCopy::Unproven => false,
        };
        if request.is_primary || record.replications.values().all(may_start) {
            Ok(())
        } else {
            Err(WriteAloneRefusal::MayBeStale)
        }
    }

    /// Whether the instance's node, if it is primary, gets the permission when it loses its peer.
    fn may_keep_writing(&self, record: &InstanceRecord) -> bool {
        !self.is_leaving(record) || self.is_releasing(record)
    }

    /// The instance's failover, if it has taken no step and waits for neighbours. That wait has no limit, so writes must not depend on it.
    fn plan_behind_neighbours(&self, record: &InstanceRecord) -> Option<PlanId> {
        let plan = self.plan_of_instance(&record.instance.name)?;
        let has_not_begun = plan.phase == Phase::Reserved && plan.decision.shutdown.is_none();
        (has_not_begun && self.awaits_neighbours(plan)).then_some(plan.id)
    }

    /// True once the instance's failover is decided, or its node is fenced, unless that has got the instance back since.
    fn is_leaving(&self, record: &InstanceRecord) -> bool {
        let is_in_service = self.nodes.get(&record.node).is_some_and(NodeRecord::is_in_service);
        let leaves = |plan: &Plan| {
            let is_back = plan.decision.is_resumption() && !plan.phase.is_before_proof();
            plan.decision.from == record.node && !is_back
        };
        !is_in_service || self.plan_in_the_way(record).is_some_and(leaves)
    }

    /// True while a planned move waits for the node to release its instance. The node must finish its writes for that, with or without
    /// its peer. If it does so without, the spare's copy is unproven ([`Replication::swap_copies`]).
    fn is_releasing(&self, record: &InstanceRecord) -> bool {
        let is_in_service = self.nodes.get(&record.node).is_some_and(NodeRecord::is_in_service);

        self.plan_in_the_way(record).is_some_and(|plan| {
            let is_before_fence = matches!(plan.phase, Phase::Reserved | Phase::Stopping);
            plan.decision.from == record.node
                && plan.decision.shutdown.is_some()
                && is_before_fence
                && is_in_service
        })
    }

    /// Every permission makes a new version, also if the copy is behind already: a reading of it as in sync may be on its way.
    pub(in crate::apply) fn permit_write_alone(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        request: &WriteAloneRequest,
    ) -> Result<(), Rejected> {
        self.check_write_alone(node, request)?;
        let has_resource = |it: &&InstanceRecord| {
            it.replications.values().any(|it| it.location.resource == request.resource)
        };
        let Some(record) = self.residents(node).find(has_resource) else { return Ok(()) };

        let (name, outdated_plan) = (record.instance.name.clone(), self.plan_behind_neighbours(record));
        for (volume, old) in record.replications.clone() {
            if old.location.resource == request.resource {
                let new = Replication { version: events.index, ..old.with_peer_behind(events.at) };
                self.set_replication(events, &name, volume, &new);
            }
        }

        match outdated_plan {
            Some(id) => self.cancel_plan(
                events,
                id,
                format!("failover {id} cancelled: {node} writes without its peer"),
            ),
            None => Ok(()),
        }
    }

    /// Draws the conclusions from the readings that the node's holder process has just reported.
    pub(super) fn review_replicas(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        before: &[ReplicaReport],
        reports: &[ReplicaReport],
    ) {
        for report @ ReplicaReport { instance, volume, .. } in reports {
            let Some(record) = self.instances.get(instance) else { continue };
            // A symptom says nothing about who the peer is.
            let is_known = |it: &ReplicaReport| it.without_symptom() == report.without_symptom();
            let is_own_change = record.node == *node && !before.iter().any(is_known);

            let new = self
                .after_writing_alone(record, volume, events.at)
                .or_else(|| self.after_evidence(record, volume))
                .or_else(|| if is_own_change { self.after_other_peer(record, volume) } else { None });
            if let Some(new) = new {
                self.set_replication(events, instance, volume.clone(), &new);
            }
        }
    }

    /// The volume's new record, if its primary acknowledges writes that a current peer may not get.
    fn after_writing_alone(
        &self,
        record: &InstanceRecord,
        volume: &VolumeId,
        at: Wall,
    ) -> Option<Replication> {
        let old = record.replications.get(volume).filter(|it| it.current_peer().is_some())?;
        let own = self.nodes.get(&record.node)?.replica(&record.instance.name, volume)?;

        // With neither a usable disk nor its peer, DRBD fails every write.
        let cannot_write_alone = own.disk <= ReplicaDisk::Inconsistent && own.fault.is_none();
        if !own.is_primary || own.is_in_sync() || cannot_write_alone {
            return None;
        }

        // It has not asked, and its holder may have been silent, so nobody knows since when the peer lacks writes.
        if !own.is_suspended {
            return Some(old.clone().with_peer_unknown());
        }

        // A primary that waits for a permission which it will never get acknowledges nothing.
        self.may_keep_writing(record).then(|| old.clone().with_peer_behind(at))
    }

    /// The volume's new record, if the instance's node has read both copies as in sync after the newest permission.
    fn after_evidence(&self, record: &InstanceRecord, volume: &VolumeId) -> Option<Replication> {
        let is_settled = |it: &Replication| it.own == OwnCopy::Current && it.current_peer().is_some();
        let old = record.replications.get(volume).filter(|it| !is_settled(it))?;
        let host = self.nodes.get(&record.node)?;
        let report = host.replica_report(&record.instance.name, volume)?;
        let own = report.reading.replica()?;

        let is_new_reading = report.version == old.version && host.has_current_report();
        if !own.is_in_sync() || !is_new_reading || self.unverified().is_some() {
            return None;
        }

        let node = self.find_peer(record, volume, own)?.node.name.clone();
        let peer = Some(PeerCopy { node, state: PeerState::Current });
        Some(Replication { own: OwnCopy::Current, peer, ..old.clone() })
    }

    /// The volume's new record, if the instance's node is connected, but not provably to the recorded peer. Somebody may have given the
    /// resource another peer while it had no primary, which DRBD tells no handler.
    ///
    /// Only a reading that has just changed counts. The last reading of a dead node says "connected" for ever.
    fn after_other_peer(&self, record: &InstanceRecord, volume: &VolumeId) -> Option<Replication> {
        let (old, instance) = (record.replications.get(volume)?, &record.instance.name);
        let node = old.current_peer()?;
        let own = self.nodes.get(&record.node)?.replica(instance, volume)?;

        let peer = self.nodes.get(node).filter(|it| it.has_current_report());
        let is_peer_connected =
            peer.and_then(|it| it.replica(instance, volume)).is_some_and(Replica::is_connected);
        if !own.is_connected() || is_peer_connected {
            return None;
        }
        Some(old.clone().with_peer_unknown())
    }

    /// The connected spare whose replica has the same data generation as `own`. A resource's name alone proves nothing.
    fn find_peer(&self, record: &InstanceRecord, volume: &VolumeId, own: &Replica) -> Option<&NodeRecord> {
        let generation = own.generation?.current;
        let is_peer = |replica: &Replica| {
            let has_same_data = replica.generation.is_some_and(|it| it.current == generation);
            replica.is_connected() && replica.disk == ReplicaDisk::UpToDate && has_same_data
        };

        let mut spares =
            self.possible_spares().filter(|it| it.is_spare_for(record) && it.has_current_report());
        spares.find(|spare| spare.replica(&record.instance.name, volume).is_some_and(is_peer))
    }

    fn set_replication(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        volume: VolumeId,
        new: &Replication,
    ) {
        let Some(record) = self.known_instance_mut(name) else { return };
        let old = record.replications.insert(volume.clone(), new.clone());
        let Some(peer) = new.peer.as_ref() else { return };
        if old.is_some_and(|old| old.peer.as_ref() == Some(peer)) {
            return;
        }

        let text = format!("the DRBD copy of volume {volume} of {name} is {new}");
        let (node, is_current) = (peer.node.clone(), peer.state == PeerState::Current);
        let about = [about_instance(name), about_node(&node)];
        events.push(
            &about,
            EventKind::ReplicaChanged { instance: name.clone(), volume, node, is_current },
            text,
        );

        self.end_bare_approval(events, name, "the state of its DRBD copy has changed");
    }

    /// Gives each DRBD volume of an instance its record. A volume that is new there, or names another resource, starts without evidence.
    pub(in crate::apply) fn sync_replications(&mut self, index: LogIndex) {
        let synced = |record: &InstanceRecord| {
            let replications = record.instance.volumes.iter().filter_map(|volume| {
                let location = self.drbd_volume(volume)?;
                let known = record.replications.get(&volume.volume).filter(|it| it.location == *location);
                let replication =
                    known.cloned().unwrap_or_else(|| Replication::unproven(location.clone(), index));
                Some((volume.volume.clone(), replication))
            });

            let replications = BTreeMap::from_iter(replications);
            (replications != record.replications).then(|| (record.instance.name.clone(), replications))
        };

        for (name, replications) in Vec::from_iter(self.instances.values().filter_map(synced)) {
            if let Some(record) = self.known_instance_mut(&name) {
                record.replications = replications;
            }
        }
    }

    /// Records that may be an old copy prove nothing: they may have lost a permission.
    pub(in crate::apply) fn forget_replications(&mut self, index: LogIndex) {
        let replicated = self.instances.values().filter(|it| !it.replications.is_empty());
        for name in Vec::from_iter(replicated.map(|it| it.instance.name.clone())) {
            let records = self.known_instance_mut(&name).into_iter();
            for replication in records.flat_map(|it| it.replications.values_mut()) {
                let unproven = Replication { own: OwnCopy::Unproven, version: index, ..replication.clone() };
                *replication = unproven.with_peer_unknown();
            }
        }
    }
}

impl Replication {
    fn unproven(location: DrbdVolume, version: LogIndex) -> Replication {
        Replication { location, version, own: OwnCopy::Unproven, peer: None }
    }

    fn with_peer_behind(mut self, now: Wall) -> Replication {
        if let Some(peer) = self.peer.as_mut().filter(|it| it.state == PeerState::Current) {
            peer.state = PeerState::BehindSince(now);
        }
        self
    }

    fn with_peer_unknown(mut self) -> Replication {
        if let Some(peer) = &mut self.peer {
            peer.state = PeerState::Unknown;
        }
        self
    }

    /// The two copies change places. The old node's stays current until the new one writes alone, unless an operator has given it up.
    pub(in crate::apply) fn swap_copies(&mut self, decision: &Decision, events: &Events) {
        let is_given_up = decision.rollback.is_some();
        let had_all_writes = self.own != OwnCopy::Unproven && !is_given_up;

        self.own = if is_given_up {
            OwnCopy::Accepted
        } else if self.current_peer() == decision.spare.as_ref() {
            OwnCopy::Current
        } else {
            OwnCopy::Unproven
        };

        let state = if had_all_writes { PeerState::Current } else { PeerState::Unknown };
        self.peer = Some(PeerCopy { node: decision.from.clone(), state });
        self.version = events.index;
    }
}
