//! Claims each volume by its WWID, so that one disk is never mounted under two names.
//!
//! A configured `wwid` is a claim from the start. Any other volume is claimed when a holder process first reports its WWID, and is mounted
//! only then. A claim lasts while the volume belongs to an instance, or is among a node's leftovers.

use crate::state::{ClusterState, InstanceRecord};
use crate::util::records::Tag;
use std::collections::BTreeMap;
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
    pub(crate) fn claims_of(&self, instance: &Instance) -> Option<BTreeMap<VolumeId, Wwid>> {
        let claim = |volume: &Volume| Some((volume.volume.clone(), self.claimed_wwid(volume)?.clone()));
        (self.level.has(LevelRule::VolumeClaims)).then(|| instance.volumes.iter().filter_map(claim).collect())
    }

    /// The claims that the instance's node waits for. The holder process itself refuses a disk that differs from a configured `wwid`.
    pub(crate) fn wanted_claims<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = WantedClaim<'a>> {
        let holding = self.nodes.get(&record.node).and_then(|host| host.holding_of(record));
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
            self.nodes.tagged(Tag::Leftovers).find_map(|record| {
                let volume = record.leftovers.as_ref()?.volumes.iter().find(has_it)?;
                Some(Claimant::Leftover { node: &record.node.name, volume })
            })
        })
    }

    /// A claim that the node waits for and can have. Unverified records keep their claims, so that `verify` can compare them.
    pub(crate) fn grantable_claim(&self, node: &NodeId) -> Option<(InstanceId, Volume, Wwid)> {
        if self.unverified().is_some() {
            return None;
        }

        self.residents(node).find_map(|record| {
            let wanted = self.wanted_claims(record).find(|it| self.other_claimant(it).is_none())?;
            Some((record.instance.name.clone(), wanted.volume.clone(), wanted.wwid.clone()))
        })
    }
}
