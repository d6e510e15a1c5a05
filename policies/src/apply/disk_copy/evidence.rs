//! The entries after which the leader lacks evidence that a mirror copy is current. A failover then needs an approval, until the guard has
//! compared the disk with its copy.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::state::{ClusterState, Order};
use vocabulary::*;

/// An order that ends later than this has expired while there was no leader. Lower: an ordinary election leads to a comparison.
const EXPIRY_DELAY_MAX: Millis = Millis(5_000);

impl ClusterState {
    pub(in crate::apply) fn note_guard_absent(&mut self, events: &mut Events, node: &NodeId) {
        if let Some(name) = self.instance_that_needs_guard(node).cloned() {
            self.require_comparison(events, &name, &format!("{node} may be running without its guard"));
        }
    }

    /// `order` has kept these nodes from failing over. If it has expired without a leader, nobody knows what ran on them meanwhile.
    pub(in crate::apply) fn note_expiry(&mut self, events: &mut Events, order: &Order, nodes: &[NodeId]) {
        let is_late = order.until.is_some_and(|until| events.at.since(until) > EXPIRY_DELAY_MAX);
        if !is_late {
            return;
        }

        for node in nodes {
            if let Some(name) = self.instance_that_needs_guard(node).cloned() {
                self.require_comparison(
                    events,
                    &name,
                    &format!("no leader has watched {node} while its protection was off"),
                );
            }
        }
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

            // The guard may still have the old result of a comparison that these records await.
            if let Some(copy) = self.known_instance_mut(&name).and_then(|it| it.copy.as_deref_mut()) {
                copy.verifying = None;
            }
        }
    }

    fn require_comparison(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        let Some(record) = self.known_instance_mut(name) else { return };
        let Some(copy) = record.copy.as_deref_mut() else { return };
        copy.is_uncompared = true;

        let (node, stage) = (record.node.clone(), Some(copy.stage));
        let about = [about_instance(name), about_node(&node)];
        let text = format!("the mirror copy of {name}'s disk must be compared again: {why}");
        events.push(&about, EventKind::DiskCopyChanged { instance: name.clone(), node, stage }, text);

        self.end_approval(events, name, "the state of its mirror copy has changed");
    }
}
