//! Records what a node may still hold after its instance was changed or deleted (`state/holders/leftovers.rs`).

use crate::apply::instance_key;
use crate::model::Rejected;
use crate::state::holders::leftovers::held_by;
use crate::state::{ClusterState, NodeRecord, NodeState};
use core::net::IpAddr;
use std::collections::BTreeSet;
use std::sync::Arc;
use vocabulary::InstanceId;
use vocabulary::{Instance, LogIndex, NodeId, Volume};

type Parts = (BTreeSet<Volume>, BTreeSet<IpAddr>);

impl NodeRecord {
    /// Clears the leftovers and the reported holding of a node that is known to hold nothing.
    pub(in crate::apply) fn forget_holding(&mut self) {
        self.leftovers = None;
        if let Some(holder) = &mut self.holder {
            holder.status.set_holdings([]);
            holder.more_times.clear();
        }
    }

    /// Clears what the node has reported of one instance, which it is known not to hold.
    pub(in crate::apply) fn forget_holding_of(&mut self, instance: &InstanceId) {
        let Some(holder) = &mut self.holder else { return };
        holder.status.retain_holdings(|it| it.instance != *instance);
        holder.more_times.remove(instance);

        let first = holder.status.holdings().next();
        if let Some(times) = first.and_then(|it| holder.more_times.remove(&it.instance)) {
            (holder.since, holder.escalates_at) = (times.since, times.escalates_at);
        }
    }
}

impl ClusterState {
    /// Records the volumes and addresses that the instance `old` may have left on the node. Call this after `old` has been changed or
    /// deleted.
    pub(in crate::apply) fn note_removed_parts(&mut self, node: &NodeId, old: &Instance, since: LogIndex) {
        self.add_leftovers(node, parts(old), since);
    }

    /// Records volumes and addresses that the node reports but its instances do not have. Skips a fenced node: its fence proof covers them.
    pub(in crate::apply) fn note_foreign_parts(&mut self, node: &NodeId, since: LogIndex) {
        let in_service =
            |record: &&NodeRecord| matches!(record.state, NodeState::Spare | NodeState::Active { .. });
        let Some(record) = self.nodes.get(node).filter(in_service) else { return };

        let volumes = record.holdings().flat_map(|it| &it.volumes).cloned().collect();
        let addresses = record.holdings().flat_map(|it| &it.addresses).copied().collect();
        self.add_leftovers(node, (volumes, addresses), since);
    }

    fn add_leftovers(&mut self, node: &NodeId, (mut volumes, mut addresses): Parts, since: LogIndex) {
        for (own_volumes, own_addresses) in self.residents(node).map(|it| parts(&it.instance)) {
            (volumes, addresses) = (&volumes - &own_volumes, &addresses - &own_addresses);
        }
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
