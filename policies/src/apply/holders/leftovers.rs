//! Records what a node may still hold after its instance was changed or deleted (`state/holders/leftovers.rs`).

use crate::apply::instance_key;
use crate::model::Rejected;
use crate::state::holders::leftovers::held_by;
use crate::state::{ClusterState, NodeRecord, NodeState};
use core::net::IpAddr;
use std::collections::BTreeSet;
use std::sync::Arc;
use vocabulary::{Holding, Instance, LogIndex, NodeId, Volume};

type Parts = (BTreeSet<Volume>, BTreeSet<IpAddr>);

impl NodeRecord {
    /// Clears the leftovers and the reported holding of a node that is known to hold nothing.
    pub(in crate::apply) fn forget_holding(&mut self) {
        self.leftovers = None;
        if let Some(holder) = &mut self.holder {
            holder.status.holding = None;
        }
    }
}

impl ClusterState {
    /// Records the volumes and addresses that the instance `old` may have left on the node. Call this after `old` has been changed or
    /// deleted.
    pub(in crate::apply) fn note_removed_parts(&mut self, node: &NodeId, old: &Instance, since: LogIndex) {
        self.add_leftovers(node, parts(old), since);
    }

    /// Records volumes and addresses that the node reports but its instance does not have. Skips a fenced node: its fence proof covers them.
    pub(in crate::apply) fn note_foreign_parts(&mut self, node: &NodeId, since: LogIndex) {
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

    /// Rejects an instance that is configured with a volume or address that another node may still hold.
    pub(in crate::apply) fn check_leftovers(&self, configured: &[Arc<Instance>]) -> Result<(), Rejected> {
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

fn parts(instance: &Instance) -> Parts {
    let volumes = instance.volumes.iter().filter(|_| instance.is_held());
    (volumes.cloned().collect(), instance.addresses.iter().map(|it| it.address.ip).collect())
}
