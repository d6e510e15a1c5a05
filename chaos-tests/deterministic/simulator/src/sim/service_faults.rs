//! The effects of the faults of the mode `services`, and how its operators repair the site in the end.

use super::fault::{Fault, NodeFault, NodeSelector, OperatorAction, ServiceFault};
use super::holder::{SimHolder, address_part};
use super::machine::{BmcFaultMode, SystemState};
use super::services::{FLOATING, floating_address};
use super::setup::name;
use super::world::{ExitCause, WorldState};
use checkers::{Fact, HeldResource};
use policies::{
    Command, Documents, Instance, InstanceId, InstanceRecord, MemberId, Millis, NodeId, NodeState, Object,
    Phase, Plan, ServiceState, Verdict, Volume,
};

const MS: u64 = 1000;
/// Between two tries of an operator whose order is refused, in µs.
const AGAIN: u64 = 250_000;
/// So often an operator tries to take something away. Giving it back is tried until it works.
const TRIES_MAX: u32 = 8;
/// Operators leave a node that is off to the cluster for this long, in µs.
pub(super) const PATIENCE: u64 = 30_000_000;

pub(super) fn instance_name(number: u64) -> InstanceId {
    name(&format!("i{number:02}"))
}

fn has_floating(record: &InstanceRecord) -> bool {
    record.instance.addresses.iter().any(|it| it.address.ip == FLOATING)
}

impl WorldState {
    pub(super) fn happen_to_service(&mut self, fault: ServiceFault) {
        match fault {
            ServiceFault::Node(role, fault) => {
                if let Some(node) = self.node_in(role) {
                    self.happen_to(node, fault);
                }
            }
            ServiceFault::Fails { instance, everywhere, length } => {
                let node = self.node_in(NodeSelector::Home(instance)).filter(|_| !everywhere);
                self.holders.broken.insert(instance_name(instance), (node, self.now + length * MS));
            }
            ServiceFault::DamagedVolume { instance, length } => {
                if let Some(volume) = self.volume_of(instance) {
                    self.holders.damaged.insert(volume.volume, self.now + length * MS);
                }
            }
            ServiceFault::SharedOutage { fault, length } => {
                for node in Vec::from_iter(self.machines.keys().cloned()) {
                    self.happen_to(node, NodeFault::Machine(fault, length));
                }
            }
            ServiceFault::AbortFileSystem { instance } => {
                if let Some(node) = self.node_in(NodeSelector::Home(instance)) {
                    self.holder(&node).abort_file_systems();
                }
            }
            ServiceFault::StrayMount { instance, on, length } => {
                if let Some((node, volume)) = self.node_in(on).zip(self.volume_of(instance)) {
                    self.mount_by_hand(&node, volume, self.now + length * MS);
                }
            }
            ServiceFault::StallFollowers { length } => self.stall_followers(length),
            ServiceFault::Move { instance, to } => {
                let (instance, to) = (instance_name(instance), to.and_then(|role| self.node_in(role)));
                self.propose(
                    "operator",
                    Command::Move { instance, to, reason: "sim".to_owned(), ends_users: false },
                );
            }
            ServiceFault::Restart { instance } => {
                let instance = instance_name(instance);
                self.propose("operator", Command::Restart { instance, unit: None, reason: "sim".to_owned() });
            }
            ServiceFault::RaiseRestartLimit => self.change_policy(|policy| {
                policy.services.restarts_max = policy.services.restarts_max.map(|it| it + 1);
            }),
            ServiceFault::Redescribe => self.redescribe(),
            ServiceFault::MoveAddress => self.move_address(),
            ServiceFault::ReturnSpares => self.return_spares(),
            ServiceFault::UnseatLeaders { length } => self.unseat_leaders(self.now + length * MS, 0),
            ServiceFault::PowerCut { length, starts_all } => self.cut_power(length * MS, starts_all),
        }
    }

    fn volume_of(&self, instance: u64) -> Option<Volume> {
        self.checkers.scene.state.instances.get(&instance_name(instance))?.instance.volumes.first().cloned()
    }

    fn stall_followers(&mut self, length: u64) {
        let leader = self.checkers.scene.state.leadership.map(|it| it.member);
        for member in Vec::from_iter(self.processes.keys().copied().filter(|it| Some(*it) != leader)) {
            self.happen(&Fault::Pause { member, length });
        }
    }

    fn node_in(&self, role: NodeSelector) -> Option<NodeId> {
        let state = &self.checkers.scene.state;
        match role {
            NodeSelector::Home(number) => Some(state.instances.get(&instance_name(number))?.node.clone()),
            NodeSelector::Spare => {
                state.running().find_map(|plan| plan.decision.spare.clone()).or_else(|| {
                    let spares =
                        state.nodes.values().filter(|it| it.state == NodeState::Spare && !it.cordoned);
                    spares.min_by_key(|it| it.node.member.is_some()).map(|it| it.node.name.clone())
                })
            }
            NodeSelector::Vacated => Some(state.plans.values().next_back()?.decision.from.clone()),
        }
    }

    fn happen_to(&mut self, node: NodeId, fault: NodeFault) {
        let (now, holder) = (self.now, self.holders.nodes.entry(node.clone()).or_default());
        let until = |length| now + length * MS;
        match fault {
            NodeFault::HolderPaused(length) => holder.faults.stopped = until(length),
            NodeFault::HolderDies(length) => {
                holder.faults.stopped = until(length);
                holder.end_process(now);
            }
            NodeFault::RequestsLost(length) => holder.faults.requests_lost = until(length),
            NodeFault::AnswersLost(length) => holder.faults.answers_lost = until(length),
            NodeFault::HellosLost(length) => holder.faults.hellos_lost = until(length),
            NodeFault::HelloRepliesLost(length) => holder.faults.hello_replies_lost = until(length),
            NodeFault::TcpLost(length) => holder.faults.tcp_lost = until(length),
            NodeFault::Erratic(length) => holder.faults.erratic = until(length),
            NodeFault::Machine(fault, length) => drop(holder.faults.machine.insert(fault, until(length))),
            NodeFault::UntilRepaired(fault) => holder.faults.lasting = Some(fault),
            NodeFault::Lies => {
                holder.faults.is_lying = true;
                self.fact(Fact::Lies { node });
            }
            NodeFault::Hang(length) => self.happen(&Fault::Hang { node, length }),
            NodeFault::Nic(length) => self.happen(&Fault::Nic { node, length }),
            NodeFault::AgentDies(length) => self.happen(&Fault::AgentDies { node, length }),
            NodeFault::Bmc(fault_mode, length) => self.happen(&Fault::Bmc { node, fault_mode, length }),
            NodeFault::PowerLoss => self.lose_power(&node),
            NodeFault::Reboot => self.power_cycle(&node),
            NodeFault::Maintain(length) => {
                self.happen(&Fault::Order(OperatorAction::Maintain { node, length }));
            }
            NodeFault::Fence => self.happen(&Fault::Order(OperatorAction::Fence(node))),
            NodeFault::Drain => {
                self.happen(&Fault::Order(OperatorAction::Drain { node, shutdown: Millis(3_000) }));
            }
            NodeFault::Evacuate => {
                let instance =
                    self.checkers.scene.state.any_resident(&node).map(|it| it.instance.name.clone());
                if let Some(instance) = instance {
                    self.propose("operator", Command::Evacuate { instance, reason: "sim".to_owned() });
                }
            }
        }
    }

    fn power_cycle(&mut self, node: &NodeId) {
        self.lose_power(node);
        self.gain_power(node);
    }

    /// Every node and member loses power. The members return, and the other nodes only with `starts_all`.
    fn cut_power(&mut self, length: u64, starts_all: bool) {
        for member in Vec::from_iter(self.processes.keys().copied()) {
            self.process(member).down = length;
            self.doom(member, Some(ExitCause::Power));
        }
        for node in Vec::from_iter(self.machines.keys().cloned()) {
            let is_wanted = starts_all || self.checkers.scene.state.member_on(&node).is_some();
            if is_wanted && self.machine(&node).power {
                let (node, later) = (node.clone(), length + self.dice.between(0, 2_000 * MS));
                self.after(later, move |inner| inner.gain_power(&node));
            }
            self.lose_power(&node);
        }
    }

    /// Strikes the leader at every other step of a failover. `steps`: those begun and ended at the last look.
    fn unseat_leaders(&mut self, until: u64, steps: usize) {
        let state = &self.checkers.scene.state;
        let intents = state.running().flat_map(|plan| &plan.intents);
        let now =
            state.running().count() + intents.map(|it| 1 + usize::from(it.end.is_some())).sum::<usize>();
        if let Some(member) = state.leadership.map(|it| it.member).filter(|_| now > steps) {
            let length = self.dice.between(100, 2_000);
            match self.dice.between(0, 7) {
                0 => self.happen(&Fault::Die { member, death: ExitCause::Killed, down: length / 4 }),
                1 => self.happen(&Fault::Pause { member, length }),
                2 => self.happen(&Fault::Isolate { member, length }),
                3 => self.happen(&Fault::Order(OperatorAction::Transfer(MemberId(member.0 % 3 + 1)))),
                _ => {}
            }
        }
        if self.now < until {
            self.after(10 * MS, move |inner| inner.unseat_leaders(until, now));
        }
    }

    fn return_spares(&mut self) {
        self.happen(&Fault::Order(OperatorAction::ReleaseAll));
        let nodes = self.checkers.scene.state.nodes.values();
        let cordoned = nodes.filter(|it| it.cordoned && it.state == NodeState::Spare);
        for node in Vec::from_iter(cordoned.map(|it| it.node.name.clone())) {
            self.propose("operator", Command::Cordon { node, on: false, reason: None });
        }
    }

    fn describe(&mut self, instance: Instance) {
        let documents = Documents { instances: vec![instance], ..Documents::default() };
        self.propose("operator", Command::ApplyInventory(Box::new(documents)));
    }

    /// Deletes an instance for which no device would have to be changed by hand, and describes it on a spare.
    fn redescribe(&mut self) {
        let is_plain = |record: &&InstanceRecord| {
            record.instance.networks.is_empty() && record.instance.volumes[0].provider.as_str() == "nas"
        };
        let Some(record) = self.checkers.scene.state.instances.values().find(is_plain).cloned() else {
            return;
        };
        let what = Object::Instance(record.instance.name.clone());
        self.propose("operator", Command::Delete { what, reason: "sim".to_owned() });
        self.describe_again(record, false);
    }

    /// The deletion may be committed at any time, so this never ends unless the instance has been described.
    fn describe_again(&mut self, old: InstanceRecord, was_gone: bool) {
        self.after(AGAIN, move |inner| {
            let state = &inner.checkers.scene.state;
            let known = state.instances.get(&old.instance.name);
            if let Some(record) = known.filter(|_| was_gone) {
                if record.node != old.node {
                    inner.checkers.scene.sometimes("a deleted instance is described on another node");
                }
                return;
            }
            let (is_gone, is_taken) = (known.is_none(), state.instances.values().any(has_floating));
            let is_free = |node: &NodeId| state.nodes[node].state == NodeState::Spare;
            if let Some(node) = inner.node_in(NodeSelector::Spare).filter(|node| is_gone && is_free(node)) {
                let mut instance = Instance { node, ..Instance::clone(&old.instance) };
                instance.addresses.retain(|it| it.address.ip != FLOATING || !is_taken);
                inner.describe(instance);
            }
            inner.describe_again(old, is_gone);
        });
    }

    /// Removes the floating address from one instance, and adds it to the other as soon as the cluster lets it.
    fn move_address(&mut self) {
        let instances = || self.checkers.scene.state.instances.values();
        let target = instances().find(|it| !has_floating(it)).map(|it| it.instance.name.clone());
        if let Some(target) = target {
            self.give_address(target, 0);
        }
    }

    fn give_address(&mut self, target: InstanceId, tries: u32) {
        let state = &self.checkers.scene.state;
        let change =
            match (state.instances.values().find(|it| has_floating(it)), state.instances.get(&target)) {
                (Some(owner), _) if owner.instance.name == target => {
                    return self.checkers.scene.sometimes("an address moves between instances");
                }
                (Some(_), _) if tries >= TRIES_MAX => return,
                (Some(record), _) | (None, Some(record)) => Some(Instance::clone(&record.instance)),
                (None, None) => None,
            };
        if let Some(mut instance) = change {
            instance.addresses.retain(|it| it.address.ip != FLOATING);
            instance.addresses.extend((instance.name == target).then(floating_address));
            self.describe(instance);
        }
        self.after(AGAIN, move |inner| inner.give_address(target, tries + 1));
    }

    /// Holders, services, volumes and BMCs work again.
    pub(super) fn heal_services(&mut self) {
        self.holders.broken.clear();
        self.holders.damaged.clear();
        self.holders.nodes.values_mut().for_each(SimHolder::heal);
        self.machines.values_mut().for_each(|machine| machine.fault_mode = BmcFaultMode::Honest);
    }

    /// Operators repair the nodes without an instance. `waited`: since the healing, in µs.
    pub(super) fn repair_nodes(&mut self, waited: u64) {
        for record in Vec::from_iter(self.checkers.scene.state.nodes.values().cloned()) {
            if !matches!(record.state, NodeState::Active { .. } | NodeState::Fencing { .. }) {
                self.holder(&record.node.name).faults.lasting = None;
            }

            // A node that gets its instance back must stay off until its volumes have moved.
            let is_moving =
                |plan: &Plan| plan.decision.from == record.node.name && plan.phase == Phase::Moving;
            let must_stay_off = self.checkers.scene.state.running().any(is_moving);

            let (now, machine) = (self.now, self.machine(&record.node.name));
            let is_cut = now < machine.nic_cut_until;
            let is_needed = match record.state {
                NodeState::Spare | NodeState::Cleaning { .. } if machine.power => {
                    is_cut || !machine.agent_runs() && machine.life != SystemState::Boots
                }
                NodeState::Spare | NodeState::Cleaning { .. } => {
                    matches!(record.verdict, Verdict::Failed(_)) || waited >= PATIENCE
                }
                NodeState::Active { .. } => {
                    let is_forgotten = waited >= PATIENCE && record.verdict == Verdict::Unknown;
                    !machine.power && is_forgotten && !must_stay_off
                }
                NodeState::Reserved { .. } | NodeState::Fencing { .. } | NodeState::Quarantined { .. } => {
                    false
                }
            };
            if is_needed {
                machine.nic_cut_until = 0;
                self.power_cycle(&record.node.name);
            }
        }
    }

    /// What keeps each of these instances from running with all its parts.
    pub(super) fn missing_services(&self, described: &[Instance]) -> Vec<String> {
        let (state, truth) = (&self.checkers.scene.state, &self.checkers.scene.truth);
        let missing = |name: &InstanceId| {
            let Some(record) = state.instances.get(name) else {
                return Some(format!("{name} cannot be described again"));
            };
            let (instance, node) = (&record.instance, &record.node);
            let mounts = instance.mounts.iter().map(|it| HeldResource::Mount(it.volume.clone()));
            let addresses = instance.addresses.iter().map(|it| address_part(it.address.ip));
            let mut parts = mounts.chain(addresses).chain([HeldResource::Units(name.clone(), record.epoch)]);
            if let Some(part) =
                parts.find(|part| !truth.has(node, part.clone()) || !truth.reaches(node, part))
            {
                return Some(format!("{name} on {node} lacks {part}"));
            }
            if let Some(outage) = truth.outages.of(node).next() {
                return Some(format!("{name} is on {node}, which has {outage}"));
            }
            if !self.holders.nodes[node].node.machine.can_write() {
                return Some(format!("{name} on {node} has an aborted file system"));
            }

            let reported = state.nodes[node].holding_of(record).map(|holding| &holding.state);
            (reported != Some(&ServiceState::Running)).then(|| format!("the log has {name} as {reported:?}"))
        };
        described.iter().filter_map(|it| missing(&it.name)).collect()
    }
}
