//! What a node is told, and what it is believed.
//!
//! Whoever is root on a node has its agent key, and can send any report. So a holding counts only within an assignment: one that the
//! records know, or one that a leader has signed. And a node whose key a project knows hears nothing of other projects' instances, gets
//! none of their logins, and is not believed about them.

use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use core::net::IpAddr;
use std::collections::BTreeSet;
use vocabulary::*;

/// Takes the place of a holding that is not believed.
const NOT_ASSIGNED: &str =
    "it reports an instance, an epoch, a volume or an address that this node was not given";

impl NodeRecord {
    /// True if the node may hear of the instance and report on it: it is the node's own, or no other project knows the node's key.
    pub(crate) fn is_trusted_with(&self, record: &InstanceRecord) -> bool {
        record.node == self.node.name || !self.exposes_key(&record.instance)
    }
}

/// A volume or an address of a holding.
#[derive(Clone, Copy)]
enum Part<'a> {
    Volume(&'a Volume),
    Address(IpAddr),
}

impl Part<'_> {
    fn is_of(self, instance: &Instance) -> bool {
        match self {
            Part::Volume(volume) => instance.volumes.contains(volume),
            Part::Address(ip) => instance.addresses.iter().any(|it| it.address.ip == ip),
        }
    }

    fn is_among(self, volumes: &BTreeSet<Volume>, addresses: &BTreeSet<IpAddr>) -> bool {
        match self {
            Part::Volume(volume) => volumes.contains(volume),
            Part::Address(ip) => addresses.contains(&ip),
        }
    }
}

impl ClusterState {
    /// The held instances that the node's holder process checks in advance and looks for.
    pub(crate) fn instances_visible_to<'a>(
        &'a self,
        node: &'a NodeRecord,
    ) -> impl Iterator<Item = &'a InstanceRecord> {
        let is_visible = |it: &&InstanceRecord| it.instance.is_held() && node.is_trusted_with(it);
        self.instances.values().filter(is_visible).take(PREPARED_MAX)
    }

    /// Those of them that the node may be given.
    pub(crate) fn instances_stood_by_for<'a>(
        &'a self,
        node: &'a NodeRecord,
    ) -> impl Iterator<Item = &'a InstanceRecord> {
        let visible = node.stands_by().then(|| self.instances_visible_to(node));
        visible.into_iter().flatten().filter(|it| node.is_spare_for(it))
    }

    /// True if the node holds the volume's instance, or is a spare that may take it.
    pub fn may_get_login(&self, node: &NodeId, volume: &Volume) -> bool {
        let Some(record) = self.nodes.get(node) else { return false };
        if matches!(record.state, NodeState::Quarantined { .. } | NodeState::Cleaning { .. }) {
            return false;
        }

        let mounts = |it: &InstanceRecord| it.instance.is_held() && it.instance.volumes.contains(volume);
        let may_take = || self.instances.values().any(|it| mounts(it) && record.is_trusted_with(it));
        self.residents(node).any(mounts) || (record.stands_by() && may_take())
    }

    /// Removes from a report what the node is not believed.
    pub(crate) fn confine_report(&self, node: &NodeRecord, status: &mut HolderStatus) {
        if !status.holdings().all(|it| self.believes_holding(node, it, status)) {
            // The node may have anything. So the last report stays, and this one confirms nothing.
            status.set_holdings(node.holdings().cloned());
            status.set_releases([]);
            status.stale = Some(NOT_ASSIGNED.to_owned());
        }

        status.strays.retain(|name, _| self.is_trusted_with_name(node, name));
        status.prepared.retain(|name, _| self.is_trusted_with_name(node, name));
        status.compared.retain(|name, _| self.is_trusted_with_name(node, name));
        status.tested.retain(|it| self.is_trusted_with_name(node, &it.instance));
        status.addresses.retain(|it| self.is_trusted_with_name(node, &it.instance));
        status.replicas.retain(|it| self.is_trusted_with_name(node, &it.instance));
    }

    /// A name that no instance has may be given to any project's.
    fn is_trusted_with_name(&self, node: &NodeRecord, name: &InstanceId) -> bool {
        self.instances.get(name).map_or(!node.is_key_known_to_project(), |it| node.is_trusted_with(it))
    }

    /// True if the instance of this name is another project's. A node's last report can still name it, as when a name was reused.
    pub(crate) fn is_foreign_to(&self, node: &NodeId, name: &InstanceId) -> bool {
        let (Some(node), Some(record)) = (self.nodes.get(node), self.instances.get(name)) else {
            return false;
        };
        self.level.has(LevelRule::SignedAssignments) && !node.is_trusted_with(record)
    }

    fn believes_holding(&self, node: &NodeRecord, holding: &Holding, status: &HolderStatus) -> bool {
        let is_same = |instance: &InstanceId, epoch| *instance == holding.instance && epoch == holding.epoch;
        let signed = status.signed_assignments().find(|it| is_same(&it.instance, it.epoch));
        let reported_before = node.holdings().find(|it| is_same(&it.instance, it.epoch));
        let named = self.instances.get(&holding.instance);
        let own = named.filter(|it| self.is_assigned_to(node, it));

        // The name of a deleted instance may have gone to another project.
        let is_trusted = named.is_none_or(|it| node.is_trusted_with(it));
        let is_recorded =
            (reported_before.is_some() && is_trusted) || own.is_some_and(|it| holding.epoch <= it.epoch);
        if !is_recorded && !self.believes_unrecorded(node, signed.is_some(), named.as_slice()) {
            return false;
        }

        let believes_part = |part: Part| {
            let is_recorded = own.is_some_and(|it| part.is_of(&it.instance))
                || node.holdings().any(|it| part.is_among(&it.volumes, &it.addresses))
                || node.leftovers.as_ref().is_some_and(|it| part.is_among(&it.volumes, &it.addresses));
            if is_recorded {
                return true;
            }

            let is_signed = signed.is_some_and(|it| part.is_among(&it.volumes, &it.addresses));
            let users = Vec::from_iter(self.instances.values().filter(|it| part.is_of(&it.instance)));
            self.believes_unrecorded(node, is_signed, &users)
        };
        let addresses = holding.addresses.iter().copied().map(Part::Address);
        holding.volumes.iter().map(Part::Volume).chain(addresses).all(believes_part)
    }

    /// Decides on a name, a volume or an address that the records do not give to the node. `users` are the instances that have it now.
    fn believes_unrecorded(&self, node: &NodeRecord, is_signed: bool, users: &[&InstanceRecord]) -> bool {
        let is_trusted = users.iter().all(|it| node.is_trusted_with(it));

        // What a signature names may have gone to another project since, but unverified records cannot tell. They also need the reports of
        // holders of release 0.3, which have no signature. What no instance has would become a leftover, which no other node may get.
        if self.unverified().is_some() {
            let affects_other_projects = users.is_empty() && node.is_key_known_to_project();
            return is_signed || (is_trusted && !affects_other_projects);
        }

        // A spare of no project is believed without a signature, as it is about strays: it may run what rolled-back members have forgotten.
        let is_own_spare = node.state == NodeState::Spare && !node.is_key_known_to_project();
        is_own_spare || (is_signed && is_trusted)
    }

    /// True if the instance is on the node, or a failover is moving it away from there.
    fn is_assigned_to(&self, node: &NodeRecord, record: &InstanceRecord) -> bool {
        let name = &node.node.name;
        let plan = self.plan_of_instance(&record.instance.name);
        record.node == *name || plan.is_some_and(|plan| plan.decision.from == *name)
    }
}

#[cfg(test)]
mod tests;
