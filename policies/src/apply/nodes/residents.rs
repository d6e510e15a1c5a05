//! Keeps a node's record in step with its instances, and checks that they can share it (`state/node/sharing.rs`).

use crate::model::{Rejected, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, instance_key, node_key};
use vocabulary::{INSTANCES_ON_NODE_MAX, Instance, InstanceId, LevelRule, Node, NodeId};

impl ClusterState {
    /// Computes what the node's record says of its instances. Call it whenever those, their refusals or approvals, or the arrivals change.
    pub(in crate::apply) fn refresh_node(&mut self, node: &NodeId) {
        let Some(record) = self.known_node(node) else { return };
        let state = if record.is_in_service() { self.state_in_service(record) } else { record.state.clone() };

        let copies = self.level.has(LevelRule::SharedNodes).then(|| {
            let withheld = self.residents(node).find_map(|it| it.withheld.as_deref().cloned());
            (withheld, self.residents(node).find_map(|it| Some(it.approval.as_ref()?.order.clone())))
        });

        if let Some(record) = self.known_node_mut(node) {
            record.state = state;
            if let Some(copies) = copies {
                (record.withheld, record.approved) = copies;
            }
        }
    }

    /// Ends the node's fence, quarantine or cleaning.
    pub(in crate::apply) fn return_to_service(&mut self, node: &NodeId) {
        if let Some(record) = self.known_node_mut(node).filter(|it| !it.is_in_service()) {
            record.state = NodeState::Spare;
        }
        self.refresh_node(node);
    }

    /// Records why one of the node's instances does not leave it. Without a name, this is for all of them.
    pub(in crate::apply) fn set_withheld(
        &mut self,
        node: &NodeId,
        name: Option<&InstanceId>,
        why: Option<&Waiting>,
    ) {
        if !self.level.has(LevelRule::SharedNodes) {
            self.known_node_mut(node).into_iter().for_each(|it| it.withheld = why.cloned());
            return;
        }

        let changes = |it: &&InstanceRecord| {
            name.is_none_or(|name| it.instance.name == *name) && it.withheld.as_deref() != why
        };
        for name in Vec::from_iter(self.residents(node).filter(changes).map(|it| it.instance.name.clone())) {
            self.known_instance_mut(&name)
                .into_iter()
                .for_each(|it| it.withheld = why.cloned().map(Box::new));
        }
        self.refresh_node(node);
    }

    /// Gives each instance the refusal that its node had below cluster level 5.
    pub(in crate::apply) fn move_refusals_to_instances(&mut self) {
        let refusals = self.instances.values().filter_map(|record| {
            Some((record.instance.name.clone(), self.host_of(record)?.withheld.clone()?))
        });
        for (name, why) in Vec::from_iter(refusals) {
            self.known_instance_mut(&name)
                .into_iter()
                .for_each(|it| it.withheld = Some(Box::new(why.clone())));
        }
    }

    /// Checks the new `instances_max` of a node.
    pub(in crate::apply) fn check_room(&self, node: &Node) -> Result<(), Rejected> {
        let bad = |why: String| Err(Rejected::BadValue { what: node_key(&node.name), why });
        let room = node.instances_max.unwrap_or(1);

        if !(1..=INSTANCES_ON_NODE_MAX).contains(&room) {
            return bad(format!("instances_max is {room}; write a number from 1 to {INSTANCES_ON_NODE_MAX}"));
        }
        if room > 1 && !node.ports.is_empty() {
            return bad("every move closes all its `ports`, so it can have only one instance".to_owned());
        }
        if room > 1 && node.standby.is_some() {
            return bad("it boots a `standby` image, so it can have only one instance".to_owned());
        }

        // The failovers of a shared node run side by side, and its fence covers them all.
        let is_busy = |old: &NodeRecord| !old.is_in_service() || self.plan_of_node(&node.name).is_some();
        if room == 1 && self.nodes.get(&node.name).is_some_and(|old| old.is_shared() && is_busy(old)) {
            let why = "it is fenced, or part of a failover; it stays shared until that is over".to_owned();
            return Err(Rejected::InUse { what: node_key(&node.name), why });
        }
        Ok(())
    }

    /// Checks that a new instance finds its node in service, and that the node is allowed another.
    pub(in crate::apply) fn check_takes_new_instance(&self, node: &NodeRecord) -> Result<(), Rejected> {
        if node.may_take_instances() {
            return Ok(());
        }

        let name = &node.node.name;
        if node.is_in_service() && node.is_shared() {
            let why = "its ha-agent is too old for a second instance; upgrade it".to_owned();
            return Err(Rejected::InUse { what: node_key(name), why });
        }

        let could_share = self.any_resident(name).is_some_and(|it| it.instance.is_held())
            && node.is_in_service()
            && self.level.has(LevelRule::SharedNodes);
        let wanted = if could_share {
            let nodes = Vec::from_iter(self.nodes_to_share_with(node).map(NodeId::as_str)).join(" ");
            format!("spare; to let it run several services, run `hactl node share {nodes}`")
        } else {
            "spare".to_owned()
        };
        Err(Rejected::WrongState { node: name.clone(), found: node.state.to_string(), wanted })
    }

    /// Checks that each node's occupants fit on it together.
    pub(in crate::apply) fn check_sharing(&self) -> Result<(), Rejected> {
        if !self.level.has(LevelRule::SharedNodes) {
            return Ok(());
        }

        for (name, node) in &self.nodes {
            let occupants = Vec::from_iter(self.occupants(name));
            let max = node.node.instances_max.unwrap_or(1) as usize;
            if occupants.len() > max {
                let count = occupants.len();
                let can_grow = count <= INSTANCES_ON_NODE_MAX as usize;
                let or_more = format!(", or run `hactl node share {name} --max {count}`");
                let why = format!(
                    "it would have {count} instances, and has room for {max}; move some away{}",
                    if can_grow { &or_more } else { "" }
                );
                return Err(Rejected::BadValue { what: node_key(name), why });
            }

            for (position, record) in occupants.iter().enumerate() {
                let conflict =
                    occupants.iter().take(position).find_map(|other| record.sharing_conflict(other));
                if let Some(why) = conflict {
                    let why = format!("its instances cannot share it: {why}");
                    return Err(Rejected::BadValue { what: node_key(name), why });
                }
            }
        }
        Ok(())
    }

    /// Checks the names in `home` and `apart_from`, once all documents are applied.
    pub(in crate::apply) fn check_placement_keys(&self, instance: &Instance) -> Result<(), Rejected> {
        let bad = |why: String| Err(Rejected::BadValue { what: instance_key(&instance.name), why });

        if let Some(home) = instance.home.as_ref().filter(|it| !self.nodes.contains_key(*it)) {
            return bad(format!("its home {home} is not a node; see `hactl node list`"));
        }
        let is_wrong = |other: &&InstanceId| **other == instance.name || !self.instances.contains_key(*other);
        match instance.apart_from.iter().find(is_wrong) {
            Some(other) => bad(format!("`apart_from` names {other}, which is no other instance")),
            None => Ok(()),
        }
    }
}
