//! The checks of the blocklist entries that fences rest on.
//!
//! Other checks follow the inventory. These come and go with a node's state, so they are kept up node by node. What follows from a result is
//! decided in `planner/blocklist.rs`.

use super::{CheckedObject, Checks};
use crate::model::Subject;
use crate::state::{ClusterState, NodeRecord};
use std::sync::Arc;
use vocabulary::{BlockedNode, Check, Finding, Millis, Mono, NodeId, ProviderId};

/// Interval between two readings of an entry. Lower: more logins at the storage, one for each fenced node. Higher: a node whose entry is
/// removed can write for longer.
pub(super) const READ_EVERY: Millis = Millis(10_000);

/// The check of the node's entry at this provider; `None` if the provider has no name for the node.
pub(crate) fn blocklist_check(
    state: &ClusterState,
    record: &NodeRecord,
    provider: &ProviderId,
) -> Option<Check> {
    let known_as = record.node.name_at(state.providers.get(provider)?)?;
    Some(Check::Blocked(BlockedNode { provider: provider.clone(), node: record.node.name.clone(), known_as }))
}

pub(super) fn checks_of(state: &ClusterState, record: &NodeRecord) -> impl Iterator<Item = Check> {
    state.watched_blocklists(record).filter_map(move |provider| blocklist_check(state, record, provider))
}

impl Checks {
    /// True if the check has a finding, and its latest is fine.
    pub(crate) fn has_passed(&self, check: &Check) -> bool {
        let latest = self.objects.get(check).and_then(|object| object.latest.as_ref());
        latest.is_some_and(|it| it.finding == Finding::Fine)
    }

    /// Updates the node's checks of blocklist entries to match the state. New checks are due at once.
    pub(crate) fn sync_blocklists(&mut self, state: &ClusterState, node: &NodeId, now: Mono) {
        let wanted = Vec::from_iter(state.nodes.get(node).into_iter().flat_map(|it| checks_of(state, it)));
        let is_obsolete = |check: &Check| {
            matches!(check, Check::Blocked(it) if it.node == *node) && !wanted.contains(check)
        };
        for check in Vec::from_iter(self.blocklists.iter().filter(|it| is_obsolete(it)).cloned()) {
            self.remove(&check);
        }

        for check in wanted.into_iter().map(Arc::new) {
            // A provider gets its queue, with all of its checks, from `sync_inventory`.
            let Some(queue) = self.queues.get_mut(check.provider()) else { continue };
            if self.blocklists.insert(Arc::clone(&check)) {
                queue.checks.schedule(&check, now);
                self.objects
                    .insert(check, CheckedObject { owners: vec![Subject::Node(node.clone())], latest: None });
            }
        }
    }
}
