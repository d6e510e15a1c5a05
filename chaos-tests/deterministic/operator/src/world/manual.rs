//! Manual actions of the operator on the machines, which an order asserts or the documentation requires.
//!
//! Everything here excuses the cluster from something, so each case names its reason.

use super::{System, World};
use crate::Kind;
use crate::generate::{aim, reason};
use crate::site::{number_of, vlan_of};
use policies::*;

impl World {
    pub(super) fn before_order(&mut self, command: &Command) {
        if matches!(command, Command::Arm { .. }) && self.cluster.state.unverified().is_some() {
            self.verify();
        }
    }

    /// `before`: the state that has accepted it.
    pub(super) fn after_order(&mut self, before: &ClusterState, command: &Command) {
        let command = command.unforced();
        let is_old = before.level < Level::SERVICES;
        match command {
            Command::ConfirmOff { node, .. } => self.set_system(number_of(node), System::Off),
            Command::ConfirmStep { token, .. } => {
                before
                    .operation(*token)
                    .into_iter()
                    .for_each(|it| drop(self.carry_out(&it.intent.action, true)));
            }
            // The cluster itself must see to a node that keeps an instance.
            Command::Release { node, .. } if before.any_resident(node).is_some() => {}
            // Its access is removed first, if the cluster says so. Earlier levels do not always know.
            Command::Release { node, .. }
                if is_old || before.nodes.get(node).is_some_and(NodeRecord::must_stay_off) =>
            {
                self.wipe(number_of(node));
            }
            // As the deletion of its instance has asked for.
            Command::Cordon { node, on: false, .. } if self.has_deleted_instance(node) => {
                self.wipe(number_of(node));
            }
            Command::Adopt { instance, .. } => self.install(instance),
            _ => {}
        }
        for name in self.instances() {
            let (was, is) = (before.instances.get(&name), self.cluster.state.instances.get(&name));
            if was.is_none() && is.is_some() {
                self.misplaced.insert(name.clone());
            }
            // Who gives an order about it, or has its node running, has put it there. Earlier levels rely on that.
            let seems_up = |node| before.nodes.get(node).is_some_and(|it| it.verdict == Verdict::Healthy);
            let is_up = is
                .is_some_and(|it| self.machine(&it.node).server.system != System::Off || seems_up(&it.node));
            let is_named = aim(before, command).as_ref() == Some(&name)
                && !matches!(Kind::of(command), Some(Kind::Describe | Kind::Piece));
            if self.misplaced.contains(&name) && (is_up || is_named || is_old || self.site.is_shared()) {
                self.install_described(&name);
            }
        }
        self.excuse_unreachable();
    }

    /// The machine is about to start what is on its disk.
    pub(super) fn before_start(&mut self, number: usize) {
        // Not on a spare that the cluster has chosen for it.
        let is_put_there = |it: &InstanceId| {
            self.misplaced.contains(it) && self.cluster.state.plan_of_instance(it).is_none()
        };
        let own =
            self.record_of(number).into_iter().flat_map(|it| self.cluster.state.residents(&it.node.name));
        for name in Vec::from_iter(own.map(|it| it.instance.name.clone()).filter(is_put_there)) {
            self.install_described(&name);
        }
    }

    /// The cluster cannot stop a fenced machine that starts by itself if its BMC does not work or the state is not verified.
    pub(super) fn excuse_unreachable(&mut self) {
        for number in self.numbers() {
            let is_reachable = self
                .record_of(number)
                .is_some_and(|it| self.machine(&it.node.name).server.bmc.login_fault(&it.node).is_none());
            if self.machine_mut(number).started_itself
                && (!is_reachable || self.cluster.state.unverified().is_some())
            {
                self.set_system(number, System::Off);
            }
        }
    }

    fn has_deleted_instance(&self, node: &NodeId) -> bool {
        let is_free = |it: &NodeRecord| matches!(it.state, NodeState::Spare | NodeState::Cleaning { .. });
        let machine = self.machine(node);
        !self.site.has_holders()
            && self.cluster.state.nodes.get(node).is_some_and(is_free)
            && (machine.runs_any() || machine.boots.is_some())
    }

    /// Powers it off, and takes every instance from it.
    fn wipe(&mut self, number: usize) {
        self.note(|| format!("the operator wipes machine {number}"));
        let machine = self.machine_mut(number);
        (machine.boots, machine.vlan) = (None, None);
        machine.volumes.clear();
        if machine.runs_any() || machine.started_itself {
            self.set_system(number, System::Off);
        }
    }

    /// Holders see to it themselves.
    fn install_described(&mut self, name: &InstanceId) {
        self.misplaced.remove(name);
        if self.site.has_holders() {
            self.admit_only_own_node(name);
        } else {
            self.install(name);
        }
    }

    /// At the storage, which the cluster changes only in a failover.
    fn admit_only_own_node(&mut self, instance: &InstanceId) {
        let own = self.cluster.state.instances.get(instance).map(|it| number_of(&it.node));
        if !self.site.guards_volumes() {
            return;
        }

        for (number, machine) in self.machines.iter_mut().enumerate() {
            if Some(number) == own {
                machine.volumes.insert(crate::name(instance.as_str()));
            } else {
                machine.volumes.retain(|it| it.as_str() != instance.as_str());
            }
        }
    }

    /// Makes the record true: the instance is on its node, and on no other.
    fn install(&mut self, name: &InstanceId) {
        self.misplaced.remove(name);
        let record = self.cluster.state.instances.get(name).cloned();
        let home = record.as_ref().map(|it| number_of(&it.node));
        if self.site.is_shared() {
            self.admit_only_own_node(name);
        }
        for number in self.numbers().filter(|it| Some(*it) != home) {
            match (self.machine_mut(number).has(name), self.site.is_shared()) {
                // Its other services keep their volumes.
                (true, true) => self.set_system(number, System::Off),
                (true, false) => self.wipe(number),
                (false, _) => {}
            }
        }
        let Some((record, number)) = record.zip(home).filter(|_| !self.site.has_holders()) else { return };
        let (attaches, machine) = (self.site.attaches(), self.machine_mut(number));
        machine.boots = Some((name.clone(), record.epoch));
        if matches!(machine.server.system, System::Up | System::Hung) {
            machine.booted.clone_from(&machine.boots);
        }
        machine.volumes = record.instance.volumes.iter().map(|it| it.volume.clone()).collect();
        machine.vlan = attaches.then(|| vlan_of(name.as_str()));
        self.send_heartbeat(number);
    }

    /// What `hactl verify` leads through: failovers of the old state are ended, and each instance is recorded where it runs.
    fn verify(&mut self) {
        if self.cluster.state.level >= Level::SERVICES {
            for plan in Vec::from_iter(self.cluster.state.running().map(|it| it.id)) {
                // The failovers of one release end together.
                if self.cluster.state.running().any(|it| it.id == plan) {
                    self.must("admin", Command::Abort { plan, reason: reason() });
                }
            }
        }
        for (request, _) in self.cluster.state.clone().pending() {
            self.must("admin", Command::Withdraw { request, reason: reason() });
        }
        for name in self.instances() {
            if self.cluster.state.plan_of_instance(&name).is_some() {
                continue;
            }
            let runs_it = |it: &&NodeRecord| self.machine(&it.node.name).serves(&name, self.site);
            let is_free = |it: &&NodeRecord| {
                let mut residents = self.cluster.state.residents(&it.node.name);
                residents.all(|other| self.site.is_shared() && other.instance.name != name)
            };
            let found = self
                .cluster
                .state
                .nodes
                .values()
                .filter(is_free)
                .find(runs_it)
                .map(|it| it.node.name.clone());
            let state = &self.cluster.state;
            let can_adopt = state.instances.contains_key(&name) && state.level >= Level::SERVICES;
            match found {
                Some(node) if can_adopt => {
                    let epoch = self.machine(&node).heartbeat().map_or(Epoch(0), |(_, epoch)| epoch);
                    self.adopt(&name, node, epoch);
                }
                _ => self.install(&name),
            }
        }
    }

    /// In the old state a shared node may be full, or have an instance that cannot be beside this one. The operator then stops it there.
    fn adopt(&mut self, instance: &InstanceId, node: NodeId, epoch: Epoch) {
        let has_residents = self.cluster.state.any_resident(&node).is_some();
        let order = Command::Adopt { instance: instance.clone(), node, epoch, reason: reason() };

        if !has_residents {
            self.must("admin", order);
        } else if self.commit("admin", order).is_err() {
            self.install(instance);
        }
    }
}
