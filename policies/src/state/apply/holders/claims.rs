//! Claims each volume by its WWID, so that one disk is never mounted under two names.
//!
//! A configured `wwid` is a claim from the start. Any other volume is claimed when a holder process first reports its WWID, and is mounted
//! only then. A claim lasts while the volume belongs to an instance, or is among a node's leftovers.

use crate::state::apply::{Events, instance_key, node_key};
use crate::state::{ClusterState, InstanceRecord};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::*;

/// The WWIDs that holder processes have found.
pub type FoundWwids = BTreeMap<ProviderId, BTreeMap<VolumeId, Wwid>>;

/// A WWID that an instance's node has found on a volume, and that is not that volume's claim.
pub(crate) struct WantedClaim<'a> {
    pub(crate) volume: &'a Volume,
    pub(crate) wwid: &'a Wwid,
}

/// Who has a claim.
pub(crate) enum Claimant<'a> {
    Instance { instance: &'a InstanceId, volume: &'a Volume },
    Leftover { node: &'a NodeId, volume: &'a Volume },
}

impl ClusterState {
    /// The configured WWID of the volume, or else the one that was found.
    pub(crate) fn claimed_wwid(&self, volume: &Volume) -> Option<&Wwid> {
        self.configured_wwid(volume).or_else(|| self.found_wwids.get(&volume.provider)?.get(&volume.volume))
    }

    fn configured_wwid(&self, volume: &Volume) -> Option<&Wwid> {
        self.providers.get(&volume.provider)?.kind.shared_volumes()?.get(&volume.volume)?.wwid.as_ref()
    }

    /// The value of [`ServiceAssignment::claims`].
    pub(super) fn claims_of(&self, instance: &Instance) -> Option<BTreeMap<VolumeId, Wwid>> {
        let claim = |volume: &Volume| Some((volume.volume.clone(), self.claimed_wwid(volume)?.clone()));
        (self.level >= Level::INSPECTIONS).then(|| instance.volumes.iter().filter_map(claim).collect())
    }

    /// The claims that the instance's node waits for. The holder process itself refuses a disk that differs from a configured `wwid`.
    pub(crate) fn wanted_claims<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = WantedClaim<'a>> {
        let holding = self.nodes.get(&record.node).and_then(|home| home.holding_of(record));
        record.instance.volumes.iter().filter_map(move |volume| {
            let wwid = holding.filter(|it| it.volumes.contains(volume))?.wwids.get(&volume.volume)?;
            let is_claimed = self.claimed_wwid(volume).is_some_and(|it| it.canonical() == wwid.canonical());
            (!is_claimed && self.configured_wwid(volume).is_none()).then_some(WantedClaim { volume, wwid })
        })
    }

    /// Who has the WWID under another volume's name.
    pub(crate) fn other_claimant(&self, wanted: &WantedClaim) -> Option<Claimant<'_>> {
        let wwid = wanted.wwid.canonical();
        let has_it = |volume: &&Volume| {
            *volume != wanted.volume && self.claimed_wwid(volume).is_some_and(|it| it.canonical() == wwid)
        };

        let of_instance = self.instances.iter().find_map(|(instance, record)| {
            Some(Claimant::Instance { instance, volume: record.instance.volumes.iter().find(has_it)? })
        });
        of_instance.or_else(|| {
            self.nodes.to_reconcile().find_map(|record| {
                let volume = record.leftovers.as_ref()?.volumes.iter().find(has_it)?;
                Some(Claimant::Leftover { node: &record.node.name, volume })
            })
        })
    }

    /// A claim that the node waits for and can have. Unverified records keep their claims, so that `verify` can compare them.
    pub(super) fn grantable_claim(&self, node: &NodeId) -> Option<(InstanceId, Volume, Wwid)> {
        let record = self.instance_on(node).filter(|_| self.unverified().is_none())?;
        let wanted = self.wanted_claims(record).find(|it| self.other_claimant(it).is_none())?;
        Some((record.instance.name.clone(), wanted.volume.clone(), wanted.wwid.clone()))
    }

    /// Grants the claims one by one, because two volumes of one instance may be one disk.
    pub(super) fn grant_claims(&mut self, events: &mut Events, node: &NodeId) {
        while let Some((instance, Volume { provider, volume }, wwid)) = self.grantable_claim(node) {
            events.push(
                &[instance_key(&instance), node_key(node)],
                "volume_claimed",
                json!({ "instance": instance, "node": node, "volume": volume, "wwid": wwid }),
                format!("volume {volume} of {instance} is the disk with WWID {wwid}"),
            );
            Arc::make_mut(&mut self.found_wwids).entry(provider).or_default().insert(volume, wwid);
        }
    }

    /// Drops the claims of volumes that nobody uses, and of those that `providers` point at other storage. Call this before documents are
    /// applied: they may put a volume back into use whose WWID another has claimed since.
    pub(crate) fn drop_ended_claims(&mut self, providers: &[Provider]) {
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
