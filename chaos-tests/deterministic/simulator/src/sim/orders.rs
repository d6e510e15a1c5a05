//! The mode `orders`: an operator draws from every command (`chaos-tests/deterministic/operator`) while things go wrong.
//!
//! Some commands state a fact that the cluster cannot check. This operator makes the fact true at the moment at which the
//! command is accepted.
//!
//! No BMC lies, and no instance is held. In some seeds the storage accepts a revoke and the node keeps its
//! access. In some, all members are down long enough that fences leave the window of the limits and waiting
//! orders expire.

use super::array::ProviderFaultMode;
use super::fault::{Fault, OperatorAction};
use super::machine::BmcFaultMode;
use super::script::{Mode, Script, death, down, member, node, random_provider_mode};
use super::setup::{SimInventory, name, sealed};
use super::small_modes::{FOR_EVER, rack};
use super::world::{ExitCause, WorldState};
use agent_protocol::key::Key;
use checkers::DeviceCommand;
use operator::{Dice, GeneratedOrder, Kind};
use policies::{
    Command, Documents, InstanceId, LogIndex, MemberId, Millis, Network, Node, NodeId, NodeState, Object,
    Sealed,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use supervisor::security::seal::{Seal, Secret};

/// In ms, without an outage.
const LENGTH: u64 = 80_000;
/// All members are down for so long, in ms: longer than a fence counts, and longer than an order waits.
const OUTAGES: [u64; 4] = [660_000, 660_000, 660_000, 3_660_000];

pub(super) fn script(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "orders");
    let mut script = rack(dice, seed, Mode::Orders, 3, 3);
    script.spares += 1;
    script.nodes.push(script.nodes[0]);
    (script.hot, script.proves_no_revoke) = (u64::from(dice.chance(300)), dice.chance(600));
    let policy = &mut script.policy;
    (policy.takeover.kexec_max, policy.backups.kept) = (Millis(3_000), 2);
    policy.takeover.shutdown_deadline = Millis(dice.between(3_000, 8_000));
    (policy.brakes.fences_in_flight_max, policy.brakes.fences_per_10min_max) =
        (2, *dice.one_of(&[2, 5, 100, 100]));
    policy.brakes.hold_above_failed = *dice.one_of(&[2, 1_000]);
    policy.brakes.hold_above_failed_per_domain = policy.brakes.hold_above_failed;
    let (pause, mut now, mut faults) = (dice.between(200, 800), 0, vec![]);
    while now < LENGTH {
        now += dice.between(1, 2 * pause);
        faults.push((now, Fault::Order(OperatorAction::Drawn(dice.draw()))));
    }
    faults.extend((0..dice.between(3, 12)).map(|_| (dice.between(0, LENGTH), trouble(dice, &script))));
    faults.extend((0..dice.between(0, 12)).map(|_| (dice.between(0, LENGTH), Fault::FencedBoot)));
    script.end = LENGTH;
    if dice.chance(250) {
        let (begins, down) = (dice.between(LENGTH / 3, 2 * LENGTH / 3), *dice.one_of(&OUTAGES));
        faults.iter_mut().filter(|(at, _)| *at >= begins).for_each(|(at, _)| *at += down);
        // One that is down already would come back by itself.
        faults.retain(|(at, it)| !matches!(it, Fault::Die { .. }) || *at > begins || at + 7_000 < begins);
        faults.extend(
            (1..=3).map(|id| (begins, Fault::Die { member: MemberId(id), death: ExitCause::Power, down })),
        );
        script.end += down;
    }
    faults.sort_by_key(|(at, _)| *at);
    script.faults = faults;
    script
}

/// No BMC lies: only its word keeps a node from a volume that is not really revoked.
fn trouble(dice: &mut Dice, script: &Script) -> Fault {
    let (node, member, length) = (node(dice, script), member(dice, script), dice.between(300, 15_000));
    let device = usize::from(dice.byte() % 3);
    match dice.between(0, 13) {
        0 | 1 => Fault::Hang { node, length: FOR_EVER },
        2 => Fault::Hang { node, length },
        3 => Fault::PowerLoss { node, with_bmc: false },
        4 => Fault::Panic { node },
        5 => Fault::AgentDies { node, length },
        6 | 7 => Fault::Bmc {
            node,
            fault_mode: *dice.one_of(&[BmcFaultMode::Dead, BmcFaultMode::Late, BmcFaultMode::Refuses]),
            length,
        },
        8 => Fault::Provider { device, fault_mode: random_provider_mode(dice), length },
        9 | 10 => Fault::Provider { device, fault_mode: ProviderFaultMode::Refuses, length: 2 * length },
        11 => Fault::Die { member, death: death(dice), down: down(dice) },
        12 => Fault::Pause { member, length: length / 4 },
        _ => Fault::Echo { in_thousand: dice.between(100, 800), length },
    }
}

pub(super) struct Operator {
    site: operator::SiteInventory,
    seal: Seal,
    keys: BTreeMap<NodeId, Key>,
    /// Agents' keys, by the name that they are sealed for. Sealing one again would look like a new key.
    sealed: BTreeMap<NodeId, Sealed>,
    /// The instances that are described, and have been set up.
    installed: BTreeSet<InstanceId>,
}

impl Operator {
    pub(super) fn new(SimInventory { documents, keys }: &SimInventory, seal: &Seal) -> Operator {
        Operator {
            site: operator::SiteInventory { documents: documents.clone() },
            seal: seal.clone(),
            keys: keys.clone(),
            sealed: documents
                .nodes
                .iter()
                .filter_map(|it| Some((it.name.clone(), it.agent_key.clone()?)))
                .collect(),
            installed: documents.instances.iter().map(|it| it.name.clone()).collect(),
        }
    }

    /// What the API does to a node's description.
    fn seal_key(&mut self, node: &mut Node) {
        let key = self.keys[&machine_of(node)].to_hex();
        let seal = || sealed(&self.seal, Secret::AgentKey(&node.name), key.as_bytes());
        node.agent_key = Some(self.sealed.entry(node.name.clone()).or_insert_with(seal).clone());
    }
}

fn machine_of(node: &Node) -> NodeId {
    name(node.initiator.as_deref().unwrap_or_default())
}

impl WorldState {
    pub(super) fn give_drawn_order(&mut self, seed: u64) {
        let Some(now) = self.someone().map(|member| self.process(member).time()) else { return };
        let (Some(person), context) = (&mut self.operator, &self.checkers.scene) else { return };
        let GeneratedOrder { by, mut command } =
            operator::draw(&context.state, &person.site, &mut Dice::new(seed), now);
        let mut prepare = |documents: &mut Documents| {
            for node in &mut documents.nodes {
                node.name = self.names.described(&machine_of(node)).clone();
                person.seal_key(node);
            }
            documents.instances.iter().any(|it| !context.state.instances.contains_key(&it.name))
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other command has a description")]
        let needs_manual_step = match &mut command {
            Command::ApplyInventory(documents) => prepare(documents),
            Command::Chunk { documents: chunk, .. } => {
                let mut documents = Documents::from(chunk.as_ref().clone());
                let adds_instance = prepare(&mut documents);
                *chunk = Arc::new(documents.into());
                adds_instance
            }
            Command::Rename { to, .. } => {
                person.seal_key(to);
                false
            }
            other => {
                Kind::of(other.unforced()).is_some_and(|it| it.states_a_fact() || it == Kind::DeleteNode)
            }
        };
        // A late command would undo what is done by hand.
        if !needs_manual_step || !context.truth.commands.keys().any(DeviceCommand::gives) {
            self.propose(by, command);
        }
    }

    /// Does by hand what this accepted command says is so.
    pub(super) fn make_true(&mut self, command: &Command) {
        let state = &self.checkers.scene.state;
        let is_free = |node| {
            let state = state.nodes.get(node).map(|it| &it.state);
            matches!(state, None | Some(NodeState::Spare | NodeState::Cleaning { .. }))
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other command states a fact about this world")]
        match command {
            Command::ConfirmOff { node, .. } => self.lose_power(&self.names.machine(node)),
            Command::ConfirmStep { .. } => self.do_manually(state.applied),
            Command::Adopt { instance, .. } => self.install(instance),
            Command::Release { node, .. } if state.any_resident(node).is_none() => {
                self.strip(&self.names.machine(node));
            }
            Command::Cordon { node, on: false, .. } | Command::Delete { what: Object::Node(node), .. } => {
                let machine = self.names.machine(node);
                if is_free(node) && self.array.has_access(&machine) {
                    self.strip(&machine);
                }
            }
            _ => {}
        }
        let Some(person) = &mut self.operator else { return };
        let described = BTreeSet::from_iter(self.checkers.scene.state.instances.keys().cloned());
        // Before the inventory is described for the first time.
        if described.is_empty() && !matches!(command, Command::Delete { .. }) {
            return;
        }
        let before = std::mem::replace(&mut person.installed, described.clone());
        described.difference(&before).for_each(|instance| self.install(instance));
    }

    fn do_manually(&mut self, token: LogIndex) {
        let operation = self.checkers.scene.state.operation(token);
        let Some(mut command) = operation.and_then(|it| DeviceCommand::by(&it.intent.action)) else { return };
        if let Some(node) = command.node_mut() {
            *node = self.names.machine(node);
        }
        if let DeviceCommand::Revoke { node, volume } = &command {
            self.revoke_manually(node, volume);
        } else if let DeviceCommand::PowerOn { node } = &command {
            self.gain_power(node);
        } else {
            self.take_effect(&command);
        }
    }

    /// Takes the instance from wherever it is, and starts it where it is recorded.
    fn install(&mut self, name: &InstanceId) {
        let record = self.checkers.scene.state.instances[name].clone();
        let node = self.names.machine(&record.node);
        for holder in self.array.nodes_of(&record.instance).iter().chain([&node]) {
            self.strip(holder);
        }
        for it in &record.instance.volumes {
            self.take_effect(&DeviceCommand::Attach { node: node.clone(), volume: it.volume.clone() });
        }
        for it in record.instance.networks.iter().filter_map(Network::vlans) {
            self.take_effect(&DeviceCommand::Open { node: node.clone(), vlan: it.vlan });
        }
        self.take_effect(&DeviceCommand::Boot {
            node: node.clone(),
            instance: name.clone(),
            epoch: record.epoch,
        });
        self.gain_power(&node);
    }
}
