//! Volumes and addresses that a node may still hold after its instance was changed or deleted.
//!
//! No other node gets these volumes and addresses until the node that had them has reported that they are gone, or has been powered off.

use crate::model::{Rejected, Verdict, Waiting};
use crate::state::apply::instance_key;
use crate::state::{ClusterState, InstanceRecord, Leftovers, NodeRecord, NodeState};
use core::net::IpAddr;
use std::collections::BTreeSet;
use vocabulary::{HolderStatus, Holding, Instance, LogIndex, NodeId, Volume};

type Parts = (BTreeSet<Volume>, BTreeSet<IpAddr>);

fn parts(instance: &Instance) -> Parts {
    let volumes = instance.volumes.iter().filter(|_| instance.is_held());
    (volumes.cloned().collect(), instance.addresses.iter().map(|it| it.address.ip).collect())
}

impl Leftovers {
    /// The first leftover volume or address that the instance also uses.
    fn shared_with(&self, instance: &Instance) -> Option<String> {
        let volume = instance.volumes.iter().find(|it| self.volumes.contains(it));
        let address =
            || instance.addresses.iter().map(|it| it.address.ip).find(|it| self.addresses.contains(it));
        volume.map(|it| format!("volume {}", it.volume)).or_else(|| Some(format!("address {}", address()?)))
    }
}

impl NodeRecord {
    /// The leftovers that remain after a holder process reports. A report clears nothing if it is stale, or if the holder had not yet seen
    /// the change.
    pub(crate) fn leftovers_after(&self, seen: LogIndex, status: &HolderStatus) -> Option<Box<Leftovers>> {
        let mut left = self.leftovers.clone()?;
        if seen >= left.since && status.stale.is_none() {
            let holding = status.holding.as_ref();
            left.volumes.retain(|volume| holding.is_some_and(|it| it.volumes.contains(volume)));
            left.addresses.retain(|address| holding.is_some_and(|it| it.addresses.contains(address)));
        }
        (!left.volumes.is_empty() || !left.addresses.is_empty()).then_some(left)
    }

    pub(crate) fn is_proven_off(&self) -> bool {
        matches!(&self.state, NodeState::Quarantined { proof, .. } if proof.leaves_nothing_held())
    }

    /// Clears the leftovers and the reported holding of a node that is known to hold nothing.
    pub(crate) fn forget_holding(&mut self) {
        self.leftovers = None;
        if let Some(holder) = &mut self.holder {
            holder.status.holding = None;
        }
    }
}

impl ClusterState {
    /// Records the volumes and addresses that the instance `old` may have left on the node. Call this after `old` has been changed or
    /// deleted.
    pub(crate) fn note_removed_parts(&mut self, node: &NodeId, old: &Instance, since: LogIndex) {
        self.add_leftovers(node, parts(old), since);
    }

    /// Records volumes and addresses that the node reports but its instance does not have. Skips a fenced node: its fence proof covers them.
    pub(crate) fn note_foreign_parts(&mut self, node: &NodeId, since: LogIndex) {
        let in_service =
            |record: &&NodeRecord| matches!(record.state, NodeState::Spare | NodeState::Active { .. });
        let Some(record) = self.nodes.get(node).filter(in_service) else { return };
        let Some(Holding { volumes, addresses, .. }) = record.holding() else { return };
        self.add_leftovers(node, (volumes.clone(), addresses.clone()), since);
    }

    fn add_leftovers(&mut self, node: &NodeId, (volumes, addresses): Parts, since: LogIndex) {
        let (own_volumes, own_addresses) =
            self.instance_on(node).map(|it| parts(&it.instance)).unwrap_or_default();
        let (volumes, addresses) = (&volumes - &own_volumes, &addresses - &own_addresses);
        if volumes.is_empty() && addresses.is_empty() {
            return;
        }
        let may_have = |record: &&mut NodeRecord| record.holder.is_some() && !record.is_proven_off();
        if let Some(record) = self.nodes.get_mut(node).filter(may_have) {
            let left = record.leftovers.get_or_insert_default();
            left.since = since;
            left.volumes.extend(volumes);
            left.addresses.extend(addresses);
        }
    }

    /// Why the instance's node may not start the instance yet: another node has leftovers or strays of it.
    pub(crate) fn held_elsewhere(&self, record: &InstanceRecord) -> Option<Waiting> {
        self.strays_elsewhere(record).or_else(|| held_by(self.nodes.to_reconcile(), record))
    }

    /// Why the instance could not start on a spare. Strays on its own node count in a planned move: the holder process could not confirm
    /// the release, and the node would be powered off.
    pub(crate) fn move_blocker(&self, record: &InstanceRecord, from: &NodeRecord) -> Option<Waiting> {
        let is_planned = record.evacuate.as_ref().is_some_and(|order| order.shutdown.is_some());
        let stays_on = is_planned && !matches!(from.verdict, Verdict::Failed(_));
        self.held_elsewhere(record).or_else(|| from.strays_of(&record.instance.name).filter(|_| stays_on))
    }

    /// Rejects an instance that is configured with a volume or address that another node may still hold.
    pub(crate) fn check_leftovers(&self, configured: &[Instance]) -> Result<(), Rejected> {
        let nodes = Vec::from_iter(self.nodes.values().filter(|record| record.leftovers.is_some()));
        for record in configured.iter().filter_map(|it| self.instances.get(&it.name)) {
            if let Some(why) = held_by(nodes.iter().copied(), record) {
                let why = format!(
                    "{why}. To move it between instances, remove it in one step and add it in the next"
                );
                return Err(Rejected::InUse { what: instance_key(&record.instance.name), why });
            }
        }
        Ok(())
    }
}

fn held_by<'a>(nodes: impl Iterator<Item = &'a NodeRecord>, record: &InstanceRecord) -> Option<Waiting> {
    nodes.filter(|other| other.node.name != record.node).find_map(|other| {
        let what = other.leftovers.as_ref()?.shared_with(&record.instance)?;
        Some(Waiting::HeldElsewhere { node: other.node.name.clone(), what })
    })
}
