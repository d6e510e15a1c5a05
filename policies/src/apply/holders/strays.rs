//! Asks the holder processes to look for strays, and reports what they find (`state/holders/strays.rs`).

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::SharedDocuments;
use crate::state::holders::strays::{has_all_parts, stray_parts};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use std::collections::BTreeMap;
use vocabulary::*;

impl NodeRecord {
    /// Forgets what the holder process found on a node that has lost its power since.
    pub(in crate::apply) fn forget_inspection(&mut self) {
        if let Some(holder) = &mut self.holder {
            holder.status.strays.clear();
            holder.had_inspection |= holder.status.inspected.take().is_some();
        }
    }
}

impl ClusterState {
    /// True if the documents may change a service on some node's list.
    pub(in crate::apply) fn changes_watch_lists(&self, documents: &SharedDocuments) -> bool {
        // With a new key, a node is trusted with other projects' instances again.
        let changes_own_list = |node: &Node| {
            self.nodes.get(&node.name).is_some_and(|old| {
                let has_new_key = old.node.agent_key != node.agent_key && old.is_key_known_to_project();
                old.node.links != node.links || has_new_key
            })
        };
        !documents.instances.is_empty()
            || !documents.providers.is_empty()
            || documents.nodes.iter().any(|node| changes_own_list(node))
    }

    /// Has every holder process get its list again, and inspect its node.
    pub(in crate::apply) fn revise_watch_lists(&mut self, index: LogIndex) {
        if self.level.has(LevelRule::Strays) {
            self.watch_revision = index;
        }
    }

    /// Makes a held instance wait for a new inspection of the other nodes before it takes a volume or an address.
    pub(in crate::apply) fn require_inspection(&mut self, name: &InstanceId, index: LogIndex) {
        let is_held = self.instances.get(name).is_some_and(|it| it.instance.is_held());
        if !is_held || !self.level.has(LevelRule::Strays) {
            return;
        }
        self.revise_watch_lists(index);
        if let Some(record) = self.known_instance_mut(name) {
            record.needs_revision = Some(index);
        }
    }

    /// Pushes an event for each instance whose start waited for this inspection last. The event wakes the poll of the instance's node.
    pub(super) fn push_inspection_events(
        &self,
        events: &mut Events,
        node: &NodeId,
        old: &HolderStatus,
        new: &HolderStatus,
    ) {
        let Some(inspected_node) = self.known_node(node) else { return };
        if old.inspected.is_none() || old.inspected >= new.inspected {
            return;
        }

        let was_awaited = |it: &&InstanceRecord| {
            let is_covered = old.inspected < it.needs_revision && it.needs_revision <= new.inspected;
            is_covered && inspected_node.is_trusted_with(it)
        };
        for record in self.instances.values().filter(was_awaited) {
            let Some(host) = self.host_of(record) else { continue };
            let is_complete = host.holding_of(record).is_some_and(|it| has_all_parts(&record.instance, it));
            if is_complete || self.is_stopped(record) || self.start_blocker(record, host).is_some() {
                continue;
            }
            let (instance, node) = (&record.instance.name, &record.node);

            let text = format!("no other node reports a part of {instance}");
            let kind = EventKind::NodesInspected { instance: instance.clone(), node: node.clone() };
            events.push(&[about_instance(instance), about_node(node)], kind, text);
        }
    }
}

/// The events leave the findings out: a tenant may read them, and the node may be another tenant's.
pub(super) fn push_stray_events(
    state: &ClusterState,
    events: &mut Events,
    node: &NodeId,
    old: &BTreeMap<InstanceId, Strays>,
    new: &BTreeMap<InstanceId, Strays>,
) {
    let mut push = |instance: &InstanceId, parts: Option<String>, text: String| {
        if state.will_adopt(node, instance) {
            return;
        }
        let kind =
            EventKind::StraysChanged { instance: instance.clone(), node: node.clone(), parts: parts.clone() };
        events.push(&[about_instance(instance), about_node(node)], kind, text);
    };
    for (instance, strays) in new {
        let parts = stray_parts(strays);
        if old.get(instance).is_none_or(|known| stray_parts(known) != parts) {
            let text = format!("{node} does not hold {instance}, but uses its {parts}");
            push(instance, Some(parts), text);
        }
    }
    for instance in old.keys().filter(|it| !new.contains_key(*it) && !state.is_foreign_to(node, it)) {
        push(instance, None, format!("{node} has no stray part of {instance} any more"));
    }
}
