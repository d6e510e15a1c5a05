//! Colocated members: each runs, hangs, is cut off and dies with its node. A member inside an instance uses that instance's volume as
//! its disk.

use super::machine::{BmcFaultMode, SystemState};
use super::world::{ExitCause, WorldState};
use policies::{Documents, Instance, MemberId, NodeId, Waiting};
use std::collections::BTreeMap;

/// How long what is found at one step holds, in µs: past the next.
const UNTIL_NEXT: u64 = 15_000;
/// After a power failure nodes are switched on within this time, in µs.
const SWITCHED_ON_WITHIN: u64 = 2_000_000;

pub(super) struct ColocatedMembers {
    instances: Vec<Instance>,
    /// Members on their nodes' own systems.
    on_nodes: BTreeMap<MemberId, NodeId>,
    /// Where each member runs or ran last, and in which start of that node.
    homes: BTreeMap<MemberId, (NodeId, u64)>,
}

impl ColocatedMembers {
    pub(super) fn of(documents: &Documents) -> ColocatedMembers {
        let instances = Vec::from_iter(documents.instances.iter().filter(|it| it.member.is_some()).cloned());
        let homes = instances.iter().filter_map(|it| Some((it.member?, (it.node.clone(), 1)))).collect();
        let on_nodes = documents.nodes.iter().filter_map(|it| Some((it.member?, it.name.clone()))).collect();
        ColocatedMembers { instances, on_nodes, homes }
    }

    /// Makes each member share the fate of its node.
    pub(super) fn follow(&mut self, inner: &mut WorldState) {
        for (member, node) in &self.on_nodes {
            let (now, machine) = (inner.now, inner.machine(node));
            let (hangs, is_cut) = (machine.life == SystemState::Hangs, now < machine.nic_cut_until);
            match machine.power && machine.life != SystemState::Boots {
                true => inner.share_fate(*member, hangs, is_cut),
                false => inner.evict(*member),
            }
        }
        for (instance, member) in self.instances.iter().filter_map(|it| Some((it, it.member?))) {
            let machine = inner.array.home_of(instance).map(|node| &inner.machines[node]);
            let machine = machine.filter(|it| it.power && it.life != SystemState::Boots && it.epoch.0 > 0);
            let Some((home, hangs, cut_until)) = machine
                .map(|it| ((it.name.clone(), it.starts), it.life == SystemState::Hangs, it.nic_cut_until))
            else {
                inner.evict(member);
                continue;
            };
            if self.homes[&member].0 != home.0 {
                inner.checkers.scene.sometimes("a member returns on a spare");
            }
            let is_cut = inner.now < cut_until || !inner.array.is_connected(&home.0);
            self.homes.insert(member, home);
            inner.share_fate(member, hangs, is_cut);
        }
    }

    /// Without a quorum nothing helps itself: an operator repairs and restarts the nodes that hold a member and do not work.
    pub(super) fn revive(&self, inner: &mut WorldState) {
        let homes = self.instances.iter().filter_map(|instance| inner.array.home_of(instance));
        let works = |node: &&NodeId| {
            let machine = &inner.machines[*node];
            let is_own = self.on_nodes.values().any(|own| own == *node);
            let runs = machine.kernel_answers() && (is_own || machine.epoch.0 > 0)
                || machine.power && machine.life == SystemState::Boots;
            runs && inner.now >= machine.nic_cut_until && (is_own || inner.array.is_connected(node))
        };
        let (working, broken): (Vec<&NodeId>, Vec<&NodeId>) =
            homes.chain(self.on_nodes.values()).partition(works);
        if working.len() * 2 > self.instances.len() + self.on_nodes.len() {
            return;
        }
        for node in Vec::from_iter(broken.into_iter().cloned()) {
            inner
                .checkers
                .scene
                .sometimes("most members are lost at once, and an operator restarts their nodes");
            inner.lose_power(&node);
            let machine = inner.machine(&node);
            (machine.fault_mode, machine.nic_cut_until) = (BmcFaultMode::Honest, 0);
            inner.gain_power(&node);
        }
    }

    /// Members that do not run.
    pub(super) fn missing(&self, inner: &WorldState) -> impl Iterator<Item = String> {
        let missing =
            self.homes.keys().chain(self.on_nodes.keys()).filter(|member| !inner.processes[member].is_up());
        missing.map(|member| format!("{member} has not come back"))
    }
}

/// Counts a leader that wants to hand over.
pub(super) fn note_reasons(inner: &WorldState, view: &policies::View) {
    let mut reasons = view.instances.values().flatten();
    if reasons.any(|why| matches!(why, Waiting::HandsOver { .. })) {
        inner.checkers.scene.sometimes("a leader hands over before its node is stopped");
    }
}

impl WorldState {
    fn share_fate(&mut self, member: MemberId, hangs: bool, is_cut: bool) {
        let next = self.now + UNTIL_NEXT;
        let process = self.process(member);
        process.homeless = hangs;
        if hangs {
            process.paused_until = next;
        }
        if is_cut {
            self.isolate(member, UNTIL_NEXT);
            self.cut_nodes.extend(self.machines.keys().map(|node| ((node.clone(), member), next)));
        }
    }

    /// Its node is off or has lost the volume, and with it what was not synced.
    fn evict(&mut self, member: MemberId) {
        let leads =
            self.checkers.scene.state.leadership.is_some_and(|leadership| leadership.member == member);
        if leads && self.process(member).is_up() {
            self.checkers.scene.sometimes("a leader dies with its node");
        }
        self.process(member).homeless = true;
        self.doom(member, Some(ExitCause::Power));
    }

    pub(super) fn black_out(&mut self, length: u64, starts_all: bool) {
        self.checkers.scene.sometimes("everything is off, then on");
        for node in Vec::from_iter(self.machines.keys().cloned()) {
            let starts = starts_all || self.machine(&node).power;
            self.lose_power(&node);
            let later = length + self.dice.between(0, SWITCHED_ON_WITHIN);
            if starts {
                self.after(later, move |inner| inner.gain_power(&node));
            }
        }
    }
}
