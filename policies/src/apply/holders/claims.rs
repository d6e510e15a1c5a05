//! Grants and ends the claims of volumes (`state/holders/claims.rs`).

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::state::{ClusterState, FoundWwids};
use std::collections::BTreeSet;
use std::sync::Arc;
use vocabulary::*;

impl ClusterState {
    /// Grants the claims one by one, because two volumes of one instance may be one disk.
    pub(super) fn grant_claims(&mut self, events: &mut Events, node: &NodeId) {
        while let Some((instance, Volume { provider, volume }, wwid)) = self.grantable_claim(node) {
            let text = format!("volume {volume} of {instance} is the disk with WWID {wwid}");
            let kind = EventKind::VolumeClaimed {
                instance: instance.clone(),
                node: node.clone(),
                volume: volume.clone(),
                wwid: Some(wwid.clone()),
            };
            events.push(&[about_instance(&instance), about_node(node)], kind, text);
            Arc::make_mut(&mut self.found_wwids).entry(provider).or_default().insert(volume, wwid);
        }
    }

    /// Drops the claims of volumes that nobody uses, and of those that `providers` point at other storage. Call this before documents are
    /// applied: they may put a volume back into use whose WWID another has claimed since.
    pub(in crate::apply) fn drop_ended_claims(&mut self, providers: &[Provider]) {
        if self.found_wwids.is_empty() {
            return;
        }

        let of_instances = self.instances.values().flat_map(|it| &it.instance.volumes);
        let leftovers = self.nodes.values().flat_map(|it| &it.leftovers).flat_map(|it| &it.volumes);
        let in_use = BTreeSet::from_iter(of_instances.chain(leftovers).map(|it| (&it.provider, &it.volume)));
        let is_repointed = |provider: &ProviderId, volume: &VolumeId| {
            let Some(new) = providers.iter().find(|it| it.name == *provider) else { return false };
            let old = self.providers.get(provider).and_then(|it| it.kind.shared_volumes()?.get(volume));
            let new = new.kind.shared_volumes().and_then(|it| it.get(volume));
            old.is_some_and(|old| new.is_none_or(|new| !new.is_same_as(old)))
        };

        let mut found = FoundWwids::clone(&self.found_wwids);
        found.retain(|provider, volumes| {
            volumes
                .retain(|volume, _| in_use.contains(&(provider, volume)) && !is_repointed(provider, volume));
            !volumes.is_empty()
        });
        self.found_wwids = Arc::new(found);
    }
}
