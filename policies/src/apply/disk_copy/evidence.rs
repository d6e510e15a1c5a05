//! The entries after which the leader lacks evidence that a mirror copy is current. A failover then needs an approval, until the guard has
//! compared the disk with its copy.

use super::{COPY_CHANGED, push_copy_event};
use crate::apply::events::Events;
use crate::state::{ClusterState, Order};
use vocabulary::*;

/// An order that ends later than this has expired while there was no leader. Lower: an ordinary election leads to a comparison.
const EXPIRY_DELAY_MAX: Millis = Millis(5_000);

impl ClusterState {
    pub(in crate::apply) fn note_guard_absent(&mut self, events: &mut Events, node: &NodeId) {
        self.suspect_unguarded_writes(events, node, &format!("{node} may be running without its guard"));
    }

    /// `order` has left these nodes to their operator. If it has expired without a leader, a power reading no longer clears them: another
    /// system may have been started and powered off again.
    pub(in crate::apply) fn note_expiry(&mut self, events: &mut Events, order: &Order, nodes: &[NodeId]) {
        let is_late = order.until.is_some_and(|until| events.at.since(until) > EXPIRY_DELAY_MAX);
        if !is_late {
            return;
        }

        for node in nodes {
            let why = format!("no leader has watched {node} while its protection was off");
            self.suspect_unguarded_writes(events, node, &why);
        }
    }

    fn suspect_unguarded_writes(&mut self, events: &mut Events, node: &NodeId, why: &str) {
        let Some(record) = self.instance_that_needs_guard(node) else { return };
        let (name, is_new_loss) = (record.instance.name.clone(), !self.is_copy_too_old(record));

        self.require_comparison(events, &name, why);
        if is_new_loss {
            self.end_bare_approval(events, &name, COPY_CHANGED);
        }
    }

    /// Records it if the node is left to its operator, because that may end before a leader has looked at the node. Only the guard's
    /// next report clears the record.
    pub(in crate::apply) fn note_left_to_operator(&mut self, node: &NodeId, at: Wall) {
        let Some(record) = self.any_resident(node).filter(|it| it.copy.is_some()) else { return };
        if !self.must_note_left_to_operator(node, at) {
            return;
        }

        let name = record.instance.name.clone();
        if let Some(copy) = self.known_instance_mut(&name).and_then(|it| it.copy.as_deref_mut()) {
            copy.was_left_to_operator = true;
        }
    }

    pub(in crate::apply) fn note_all_left_to_operator(&mut self, at: Wall) {
        let mirrored = self.instances.values().filter(|it| it.copy.is_some());
        for node in Vec::from_iter(mirrored.map(|it| it.node.clone())) {
            self.note_left_to_operator(&node, at);
        }
    }

    pub(super) fn must_note_left_to_operator(&self, node: &NodeId, at: Wall) -> bool {
        self.level.has(LevelRule::CopyEvidence)
            && self.nodes.get(node).is_some_and(|host| self.is_left_to_operator(host, at))
    }

    /// Records that may be out of date prove nothing: they may have lost a permission to write alone.
    pub(in crate::apply) fn forget_mirror_evidence(&mut self, events: &mut Events) {
        if !self.level.has(LevelRule::CopyEvidence) {
            return;
        }

        let mirrored =
            self.instances.values().filter(|it| it.copy.as_ref().is_some_and(|copy| copy.was_whole));
        for name in Vec::from_iter(mirrored.map(|it| it.instance.name.clone())) {
            self.require_comparison(events, &name, "the cluster's records may be out of date");
            self.end_approval(events, &name, COPY_CHANGED);

            // The guard may still have the old result of a comparison that these records await.
            if let Some(copy) = self.known_instance_mut(&name).and_then(|it| it.copy.as_deref_mut()) {
                copy.verifying = None;
            }
        }
    }

    pub(in crate::apply) fn require_comparison(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        let Some(record) = self.known_instance_mut(name) else { return };
        let Some(copy) = record.copy.as_deref_mut() else { return };
        copy.is_uncompared = true;

        push_copy_event(events, record, &format!("must be compared again: {why}"));
    }
}
