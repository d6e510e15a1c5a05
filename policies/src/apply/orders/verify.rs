//! A state that may be out of date: restored from a backup, or taken over from one survivor.
//!
//! Instances may have moved since that state was written, so acting on the state could start an instance twice or power off its current
//! node. The cluster therefore only monitors until an operator has compared the state with the servers and armed the cluster.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, node_key, not_found, wrong_state};
use crate::event::{EventKind, RestartFailure};
use crate::model::{Actor, Rejected, Verdict};
use crate::state::{ClusterState, NodeState, Order, PeerCopy, PeerState, Verification};
use vocabulary::*;

/// More placements than any restore loses. Epochs are never used again, so one that a node makes up could leave none for other instances.
const FORGOTTEN_EPOCHS_MAX: u64 = 1 << 32;

impl ClusterState {
    /// Marks the state as unverified. Disarms the cluster and drops pending orders and drills, which may have been executed or cancelled
    /// since the state was written.
    pub(in crate::apply) fn mark_unverified(
        &mut self,
        events: &mut Events,
        by: &Actor,
        reason: &str,
    ) -> Result<(), Rejected> {
        self.disarm(events, Order::new(by, reason, events.at));
        self.verification = Verification::Due(self.armed.order.clone());
        let order = Order::new(by, "it may be out of date", events.at);
        for request in Vec::from_iter(self.pending().into_iter().map(|(request, _)| request)) {
            self.withdraw(events, &request, &order)?;
        }
        self.forget_replications(events.index);
        self.forget_mirror_evidence(events);
        self.forget_lease_confirmations();
        if self.level.has(LevelRule::UnverifiedEndsDrills) {
            self.end_drills(events, "the cluster's records may be out of date");
        }
        if self.level.has(LevelRule::OutdatedReports) {
            self.end_all_restarts(events, RestartFailure::Unverified);
            for holder in self.nodes.values_mut().filter_map(|record| record.holder.as_mut()) {
                holder.is_outdated = true;
            }
        }
        Ok(())
    }

    /// Checks that the instance can be recorded on this node, which has reported the epoch `seen`. Returns its old node and its new epoch.
    fn check_adoption(
        &self,
        name: &InstanceId,
        node: &NodeId,
        seen: Epoch,
    ) -> Result<(NodeId, Epoch), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        if self.unverified().is_none() {
            let why = "it can be corrected only after a restore or recovery; move it with `hactl node drain`";
            return Err(Rejected::InUse { what: instance_key(name), why: why.to_owned() });
        }
        let (old, target) = (record.node.clone(), self.node(node)?);
        let is_occupied = self.any_resident(node).is_some();
        let has_place = target.is_in_service() && self.sharing_misfit(target, record).is_none();
        if old == *node || (is_occupied && !has_place) {
            return Err(wrong_state(target, "free; adopt its own instance to another node first"));
        }
        let networks = &record.instance.networks;
        let unfit = (target.node.ports.len() < networks.len()).then(|| format!("too few ports for {name}"));
        if let Some(why) = unfit
            .or_else(|| crate::rules::placement::port_mismatch(networks, &target.node.ports, &self.providers))
        {
            return Err(Rejected::BadValue { what: node_key(node), why });
        }
        // Use the epoch that the node's holder process reports: in any other epoch, the holder would stop the service and start it again.
        let held = target.holding_named(name).map(|holding| holding.epoch);
        let epoch = Epoch(record.epoch.0.saturating_add(1)).max(seen).max(held.unwrap_or_default());
        if self.level.has(LevelRule::SignedAssignments)
            && epoch.0.saturating_sub(record.epoch.0) > FORGOTTEN_EPOCHS_MAX
        {
            let why = format!("it reports epoch {}, which no leader gave it; restart its agent", epoch.0);
            return Err(Rejected::BadValue { what: node_key(node), why });
        }
        Ok((old, epoch))
    }

    /// Records that the instance runs on another node. Neither node is touched, so the old node is cordoned.
    pub(in crate::apply) fn adopt(
        &mut self,
        events: &mut Events,
        (name, node, seen): (&InstanceId, &NodeId, Epoch),
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let (old, epoch) = self.check_adoption(name, node, seen)?;

        self.set_withheld(&old, Some(name), None);
        self.drop_approval(&old, Some(name));

        let is_left_empty = self.residents(&old).count() == 1;
        let from = self.node_mut(&old)?;
        if matches!(from.state, NodeState::Active { .. }) {
            from.cordoned = true;
            if is_left_empty {
                from.verdict = Verdict::Unknown;
            }
        }
        if let Some(record) = self.known_instance_mut(name) {
            record.runs.note_departure(&old, events.at);
            record.dependencies.network.forget_answers();
            (record.node, record.epoch, record.evacuate) = (node.clone(), epoch, None);
            (record.pause, record.is_new) = (None, false);
            for replication in record.replications.values_mut() {
                replication.peer = Some(PeerCopy { node: old.clone(), state: PeerState::Unknown });
            }
        }
        self.refresh_node(&old);
        self.return_to_service(node);
        self.note_key_known(name);
        self.review_reports(events, name, (&old, node))?;

        let about = [about_instance(name), about_node(&old), about_node(node)];
        let text = format!("{by} recorded that {name} runs on {node}: {reason}");
        let kind = EventKind::Adopted {
            by: by.clone(),
            instance: name.clone(),
            node: node.clone(),
            epoch,
            reason: reason.to_owned(),
        };
        events.push(&about, kind, text);

        let text = if self.any_resident(&old).is_some() {
            format!("{old} keeps its other instances; check that it no longer uses the volumes of {name}")
        } else {
            format!("{old} is out of use; check that it is off and has no access to the volumes of {name}")
        };
        let kind = EventKind::NodeAbandoned { node: old.clone(), instance: name.clone() };
        events.push(&about, kind, text);
        Ok(())
    }

    /// Brings what is recorded of the two holders in line with an adoption.
    fn review_reports(
        &mut self,
        events: &Events,
        name: &InstanceId,
        (old, node): (&NodeId, &NodeId),
    ) -> Result<(), Rejected> {
        // If the new node reports holding the instance, that report is newer than whatever is recorded for the old node.
        match (self.node(node)?.holding_named(name).is_some(), self.node(old)?.is_shared()) {
            (true, true) => self.node_mut(old)?.forget_holding_of(name),
            (true, false) => self.node_mut(old)?.forget_holding(),
            (false, _) => self.note_foreign_parts(old, events.index),
        }

        // What the new node has of the instance is no leftover any more. On a shared node, the rest of its report may still be.
        self.node_mut(node)?.leftovers = None;
        if self.node(node)?.is_shared() {
            self.note_foreign_parts(node, events.index);
        }
        Ok(())
    }
}
