//! Which instances are on a node, and which others it could take.
//!
//! A node's *residents* are the instances that are assigned to it. Its *arrivals* are those for which a running plan has reserved a place.
//! "Spare" is a relation between a node and an instance: a *shared* node runs some instances, and is a spare for others.

use crate::model::Plan;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, pairs};
use crate::util::records::Tag;
use core::net::IpAddr;
use std::collections::BTreeSet;
use vocabulary::*;

impl NodeRecord {
    /// False from the beginning of its fence until it is released and cleaned.
    pub fn is_in_service(&self) -> bool {
        match self.state {
            NodeState::Spare | NodeState::Reserved { .. } | NodeState::Active { .. } => true,
            NodeState::Fencing { .. } | NodeState::Quarantined { .. } | NodeState::Cleaning { .. } => false,
        }
    }

    /// True if the inventory lets the node run more than one instance.
    pub fn is_shared(&self) -> bool {
        self.node.instances_max > Some(1)
    }

    /// How many instances the node can have. A holder before release 0.5 has room for one.
    pub fn room(&self) -> usize {
        let has_old_holder = self.holder.as_ref().is_some_and(|it| !it.has(Feature::SeveralInstances));
        if has_old_holder { 1 } else { self.node.instances_max.unwrap_or(1) as usize }
    }

    /// True if the holder has less room than the inventory gives the node.
    pub(crate) fn is_holder_too_old_to_share(&self) -> bool {
        self.is_shared() && self.room() == 1
    }

    /// True if a failover may look for a place on the node.
    pub fn may_take_instances(&self) -> bool {
        self.state == NodeState::Spare || (self.is_in_service() && self.room() > 1)
    }

    /// True if the node prepares and tests for instances of other nodes.
    pub fn stands_by(&self) -> bool {
        self.may_take_instances() || matches!(self.state, NodeState::Reserved { .. })
    }

    /// True if the node stands by for this instance. Placement decides whether it fits.
    pub fn is_spare_for(&self, record: &InstanceRecord) -> bool {
        self.stands_by() && record.node != self.node.name
    }
}

impl InstanceRecord {
    /// Why the two instances cannot run on one node. The reason speaks of `other`.
    pub fn sharing_conflict(&self, other: &InstanceRecord) -> Option<String> {
        let (own, theirs) = (&*self.instance, &*other.instance);
        let name = &theirs.name;

        if let Some(system) = [own, theirs].into_iter().find(|it| !it.is_held()) {
            return Some(format!("{} is a whole system, and needs a node of its own", system.name));
        }
        // The owner of one may read this, so the other is not named.
        if own.tenant != theirs.tenant {
            return Some("it would have instances of different tenants".to_owned());
        }
        if own.apart_from.contains(name) || theirs.apart_from.contains(&own.name) {
            return Some(format!("{} and {name} are to be kept apart", own.name));
        }
        if self.policy != other.policy {
            let (ours, theirs) = (&self.policy, &other.policy);
            return Some(format!(
                "{name} has policy {theirs}, and {} has {ours}; instances on one node need the same",
                own.name
            ));
        }

        common_part(own, theirs).map(|part| format!("{} and {name} both use {part}", own.name))
    }
}

/// A part of the node's system that both instances would use. Volumes and addresses belong to one instance in any case.
fn common_part(one: &Instance, other: &Instance) -> Option<String> {
    let unit = || Some(format!("unit {}", all_units(one).intersection(&all_units(other)).next()?));
    let port = || Some(format!("local port {}", local_ports(one).intersection(&local_ports(other)).next()?));

    let path = || {
        one.links_and_mounts().find_map(|own| {
            let is_nested = |it: &Mount| own.path.is_within(&it.path) || it.path.is_within(&own.path);
            let theirs = other.links_and_mounts().find(is_nested)?;
            Some(format!("path {}", if own.path.is_within(&theirs.path) { theirs.path } else { own.path }))
        })
    };
    let group = || Some(format!("volume group {}", groups(one).intersection(&groups(other)).next()?));

    unit().or_else(path).or_else(group).or_else(port)
}

fn checks(instance: &Instance) -> impl Iterator<Item = &ServiceCheck> {
    instance.check.iter().chain(instance.checks.values())
}

fn all_units(instance: &Instance) -> BTreeSet<&UnitName> {
    instance.units.iter().chain(checks(instance).filter_map(ServiceCheck::unit)).collect()
}

fn groups(instance: &Instance) -> BTreeSet<&str> {
    instance.mounts.iter().filter_map(|it| Some(it.lv.as_ref()?.group())).collect()
}

/// The ports that the instance's checks ask at the node's loopback address. Another service there would answer in its place.
fn local_ports(instance: &Instance) -> BTreeSet<u16> {
    let asks_loopback =
        |check: &ServiceCheck| check.address.map_or(instance.addresses.is_empty(), |it| it.is_loopback());
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    };

    let port_of = |check: &ServiceCheck| match &check.method {
        CheckMethod::Tcp(port)
        | CheckMethod::Expect { port, .. }
        | CheckMethod::Postgresql(port)
        | CheckMethod::Mariadb(port)
        | CheckMethod::Mysql(port)
        | CheckMethod::Redis(port) => asks_loopback(check).then(|| port.get()),
        CheckMethod::Http(url) => is_loopback(url.parts().host()).then(|| url.parts().port()),
        CheckMethod::Unit(_) => None,
    };
    checks(instance).filter_map(port_of).collect()
}

impl ClusterState {
    /// By name.
    pub fn residents<'a>(
        &'a self,
        node: &NodeId,
    ) -> impl Iterator<Item = &'a InstanceRecord> + Clone + use<'a> {
        self.instances.on(node)
    }

    /// For what all residents have in common: their kind, their policy and their tenant. A whole system is its node's only one.
    pub fn any_resident(&self, node: &NodeId) -> Option<&InstanceRecord> {
        self.residents(node).next()
    }

    /// The resident that a log entry means. Below cluster level 5 an entry names only the node.
    pub(crate) fn resident(&self, node: &NodeId, name: Option<&InstanceId>) -> Option<&InstanceRecord> {
        self.residents(node).find(|it| name.is_none_or(|name| it.instance.name == *name))
    }

    /// The name by which a log entry says which of its node's residents it means.
    pub(crate) fn name_for_log(&self, record: &InstanceRecord) -> Option<InstanceId> {
        self.level.has(LevelRule::SharedNodes).then(|| record.instance.name.clone())
    }

    pub(crate) fn resident_names(&self, node: &NodeId) -> Vec<InstanceId> {
        self.residents(node).map(|it| it.instance.name.clone()).collect()
    }

    /// The plans that have reserved a place on the node, and have not assigned their instance to it yet.
    pub fn arrivals<'a>(&'a self, node: &NodeId) -> impl Iterator<Item = &'a Plan> + use<'a> {
        let name = node.clone();
        let arrives =
            move |plan: &&Plan| plan.decision.other_node() == Some(&name) && plan.phase.is_before_proof();
        self.plans_of_node(node).filter(arrives)
    }

    /// The instances that have a place on the node: its residents, then its arrivals.
    pub fn occupants<'a>(&'a self, node: &NodeId) -> impl Iterator<Item = &'a InstanceRecord> + use<'a> {
        self.residents(node).chain(self.arrivals(node).filter_map(|plan| self.moved_by(plan)))
    }

    /// The nodes that may take an instance, by name.
    pub fn possible_spares(&self) -> impl Iterator<Item = &NodeRecord> + Clone {
        self.nodes.tagged(Tag::MayTakeInstances)
    }

    /// Those of them on which this instance is not.
    pub(crate) fn spares_for<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = &'a NodeRecord> {
        self.possible_spares().filter(|it| it.node.name != record.node)
    }

    /// The nodes that `hactl node share` should name together with this one: those of its pair, or both of a site with two.
    pub(crate) fn nodes_to_share_with<'a>(
        &'a self,
        node: &'a NodeRecord,
    ) -> impl Iterator<Item = &'a NodeId> {
        let is_pair = self.nodes.len() == 2 || pairs::label_of(node).is_some();
        let is_partner = move |it: &NodeRecord| is_pair && pairs::may_stand_in(node, it);

        self.nodes
            .values()
            .filter(move |it| it.node.name == node.node.name || is_partner(it))
            .map(|it| &it.node.name)
    }

    /// Why the node's other occupants leave no place for the instance.
    pub fn sharing_misfit(&self, node: &NodeRecord, record: &InstanceRecord) -> Option<String> {
        let others = self.occupants(&node.node.name).filter(|it| it.instance.name != record.instance.name);
        let others = Vec::from_iter(others);

        let conflict = others.iter().find_map(|other| record.sharing_conflict(other));
        conflict.or_else(|| (others.len() >= node.room()).then(|| lack_of_room(node)))
    }

    /// Set if the node's holder follows no order, because it was replaced by an older one while the node had several instances.
    pub(crate) fn outgrown_holder(&self, node: &NodeRecord) -> Option<String> {
        let count =
            if node.is_holder_too_old_to_share() { self.residents(&node.node.name).count() } else { 0 };
        (count > 1).then(|| {
            format!("its ha-agent is too old for {count} instances, and starts and stops none of them")
        })
    }

    /// The running plan that keeps the instance from getting one of its own (R7). On a shared node, its neighbours' plans do not.
    pub fn plan_in_the_way(&self, record: &InstanceRecord) -> Option<&Plan> {
        let is_shared = self.nodes.get(&record.node).is_some_and(NodeRecord::is_shared);
        let needs_whole_node = record.is_to_be_restored_in_place() && self.stays_in_place(record);
        let runs_side_by_side = is_shared && !needs_whole_node;
        let concerns_node = |plan: &&Plan| !runs_side_by_side || !plan.decision.runs_side_by_side();

        let own = self.plan_of_instance(&record.instance.name);
        own.or_else(|| self.plans_of_node(&record.node).find(concerns_node))
    }

    /// The state that follows for a node in service from its residents and arrivals. `Active` names one resident for as long as that stays.
    pub fn state_in_service(&self, record: &NodeRecord) -> NodeState {
        let node = &record.node.name;
        let named = if let NodeState::Active { instance } = &record.state { Some(instance) } else { None };

        if let Some(resident) = self.resident(node, named).or_else(|| self.any_resident(node)) {
            return NodeState::Active { instance: resident.instance.name.clone() };
        }
        self.arrivals(node).next().map_or(NodeState::Spare, |plan| NodeState::Reserved { plan: plan.id })
    }
}

fn lack_of_room(node: &NodeRecord) -> String {
    let (name, room) = (&node.node.name, node.room());
    if !node.is_shared() {
        format!("it has room for one instance; `hactl node share {name}` allows more")
    } else if node.is_holder_too_old_to_share() {
        "its ha-agent is too old for a second instance; upgrade it".to_owned()
    } else {
        format!("it is full, with room for {room} instances")
    }
}
