//! Records which blocklists may have a node (`state/node/blocklist.rs`).

use crate::model::{Intent, has_blocklist};
use crate::state::{ClusterState, NodeRecord};
use vocabulary::*;

impl NodeRecord {
    pub(in crate::apply) fn note_unmapped(&mut self) {
        self.blocklisted.iter_mut().for_each(|it| it.may_write = false);
    }

    pub(in crate::apply) fn note_unblocked(&mut self, provider: &ProviderId) {
        self.blocklisted.take_if(|it| it.providers.remove(provider) && it.providers.is_empty());
    }
}

impl ClusterState {
    /// Updates a node's blocklisting when an operation begins or ends. A revocation counts from its beginning, whatever its outcome.
    pub(in crate::apply) fn track_blocklist(&mut self, intent: &Intent) {
        let (action, node) = (&intent.action, intent.action.node());
        if let Action::Revoke { provider, .. } = action
            && intent.end.is_none()
            && has_blocklist(&self.providers, provider)
        {
            let by_holder = self.any_resident(node).is_some_and(|it| it.instance.is_held());
            let Some(record) = self.known_node_mut(node) else { return };
            let entry = record.blocklisted.get_or_insert_default();
            entry.providers.insert(provider.clone());
            (entry.since, entry.may_write, entry.by_holder) = (intent.token, true, by_holder);
        }
        if !intent.is_done() || self.nodes.get(node).is_none_or(|it| it.blocklisted.is_none()) {
            return;
        }
        let Some(record) = self.known_node_mut(node) else { return };
        // Attaching unblocks too, for a node that gets its instance back.
        if let Action::Unblock { provider, .. } | Action::Attach { provider, .. } = action {
            record.note_unblocked(provider);
        } else if let Action::PowerOff { .. } = action {
            record.note_unmapped();
        }
    }
}
