//! What the operator orders, and does on the machines.

use super::{Hit, Player};
use crate::sim::holder_faults::STRAY_PATH;
use crate::sim::service_faults::instance_name;
use crate::sim::setup::name;
use crate::sim::sites::kind::Kind;
use crate::sim::sites::{OPERATOR_MOUNT, script};
use crate::sim::world::WorldState;
use emulated_node::UnitState;
use policies::{Command, Documents, Instance, InstanceRecord, MountPath, NodeState, PowerAction};
use std::collections::BTreeSet;

/// An order that must get through is repeated at this interval, in ms.
const REPEAT_EVERY: u64 = 1_000;
/// By the number of the volume.
const MOUNT_KINDS: [Kind; 2] = [Kind::MountVolume, Kind::MountSecondVolume];

#[derive(Debug, Default)]
pub(super) struct OperatorNotes {
    pub(super) has_ordered_move: bool,
    /// The machines whose power-off an order allows.
    pub(super) ordered_off: BTreeSet<usize>,
    /// Those from which the first service was evacuated. That allows no power-off under another service.
    pub(super) evacuated: BTreeSet<usize>,
    /// The machines on which the operator has stopped the unit, until it runs again.
    pub(super) stopped_units: BTreeSet<usize>,
    wants_second_volume: bool,
    wants_second_address: bool,
}

/// Where the operator mounts the volume with this number.
pub(super) fn operator_path(volume: usize) -> MountPath {
    name(&format!("{STRAY_PATH}/{volume}"))
}

pub(super) fn record_of(world: &WorldState, service: usize) -> &InstanceRecord {
    &world.checkers.scene.state.instances[&instance_name(service as u64)]
}

fn record(world: &WorldState) -> &InstanceRecord {
    record_of(world, 0)
}

fn reason() -> String {
    "drawn".to_owned()
}

impl Player {
    pub(super) fn act_as_operator(&mut self, world: &mut WorldState) {
        for Hit { kind, machine } in self.faults.begun.clone() {
            match machine {
                Some(number) => self.begin_on_node(world, kind, number),
                None => self.begin_on_instance(world, kind),
            }
        }
        for number in 0..self.nodes.len() {
            self.end_on_node(world, number);
        }

        if record(world).evacuate.as_ref().is_some_and(|order| order.shutdown.is_none()) {
            self.operator.evacuated.insert(self.home(world, 0));
        }

        let blank_until = if self.faults.instance_has(Kind::AddVolume) { u64::MAX } else { 0 };
        world.holders.damaged.insert(script::volume(1).volume, blank_until);

        if self.now.is_multiple_of(REPEAT_EVERY) {
            for command in self.open_orders(world) {
                world.propose("operator", command);
            }
        }
    }

    pub(super) fn home(&self, world: &WorldState, service: usize) -> usize {
        let home = &record_of(world, service).node;
        self.nodes.iter().position(|node| node == home).unwrap_or(0)
    }

    fn begin_on_node(&mut self, world: &mut WorldState, kind: Kind, number: usize) {
        let Some(node) = self.nodes.get(number).cloned() else { return };

        if kind == Kind::Drain {
            self.operator.has_ordered_move = true;
            let shutdown = script::policy(&self.site).takeover.shutdown_deadline;
            world.propose("operator", Command::Drain { node, reason: reason(), shutdown, ends_users: false });
        } else if kind == Kind::SparePowerOff
            && world.checkers.scene.state.nodes[&node].state == NodeState::Spare
        {
            self.operator.ordered_off.insert(number);
            world.propose(
                "operator",
                Command::ManualPower { node, action: PowerAction::PowerOff, reason: reason() },
            );
        } else if let Some(volume) = MOUNT_KINDS.iter().position(|it| *it == kind)
            && self.can_work_on(number)
        {
            world.checkers.scene.sometimes(OPERATOR_MOUNT);
            world.holder(&node).node.machine.mounts.insert(operator_path(volume), script::volume(volume));
        }
    }

    /// True if an operator's commands on this node would reach its volumes.
    fn can_work_on(&self, number: usize) -> bool {
        let lacks_storage = self.faults.has_any(&[Kind::StorageErrors, Kind::StorageHangs], number);
        self.machines[number].kernel_runs() && !lacks_storage
    }

    fn begin_on_instance(&mut self, world: &mut WorldState, kind: Kind) {
        let (instance, home) = (instance_name(0), self.home(world, 0));
        let unit = script::unit(0);
        self.operator.wants_second_volume |= kind == Kind::AddVolume;
        self.operator.wants_second_address |= kind == Kind::AddAddress;

        if kind == Kind::Move {
            self.operator.has_ordered_move = true;
            world.propose(
                "operator",
                Command::Move { instance, to: None, reason: reason(), ends_users: false },
            );
        } else if kind == Kind::Evacuate {
            self.operator.evacuated.insert(home);
            world.propose("operator", Command::Evacuate { instance, reason: reason() });
        } else if matches!(kind, Kind::ServiceCrash | Kind::HelperCrash) && self.machines[home].kernel_runs()
        {
            let machine = &mut world.holder(&self.nodes[home]).node.machine;
            if machine.runs(&unit) {
                machine.units.insert(unit, UnitState::Crashed);
            }
        } else if kind == Kind::UnmountVolume
            && self.can_work_on(home)
            && !self.faults.has_any(&[Kind::SystemdStalls, Kind::BusyMount], home)
        {
            let machine = &mut world.holder(&self.nodes[home]).node.machine;

            // A real unit is bound to its mount, so a start that is under way would mount the volume again. An emulated one would not.
            if machine.runs(&unit) {
                machine.stop_unit(&unit);
                machine.mounts.remove(&script::mount(0).path);
                self.operator.stopped_units.insert(home);
            }
        }
    }

    fn end_on_node(&mut self, world: &mut WorldState, number: usize) {
        let node = self.nodes[number].clone();

        let machine = &mut world.holder(&node).node.machine;
        if machine.runs(&script::unit(0)) || !self.machines[number].has_booted() {
            self.operator.stopped_units.remove(&number);
        }
        for (volume, kind) in MOUNT_KINDS.into_iter().enumerate() {
            if !self.faults.has(kind, number) && self.machines[number].kernel_runs() {
                machine.mounts.remove(&operator_path(volume));
            }
        }

        let ends_power_off =
            self.faults.ended.contains(&Hit { kind: Kind::SparePowerOff, machine: Some(number) });
        if ends_power_off && self.operator.ordered_off.contains(&number) {
            world.propose(
                "operator",
                Command::ManualPower { node, action: PowerAction::PowerOn, reason: reason() },
            );
        }
    }

    /// The orders that bring the cluster to what the operator wants now.
    fn open_orders(&self, world: &WorldState) -> Vec<Command> {
        let (state, record) = (&world.checkers.scene.state, record(world));
        let mut orders = vec![];

        for (number, node) in self.nodes.iter().enumerate() {
            let wants_maintenance = self.faults.has(Kind::Maintenance, number);
            if wants_maintenance != state.nodes[node].maintenance().is_some() {
                let reason = wants_maintenance.then(reason);
                orders.push(Command::Maintain { node: node.clone(), reason, until: None });
            }
            if state.nodes[node].cordoned && !self.faults.has(Kind::Drain, number) {
                orders.push(Command::Cordon { node: node.clone(), on: false, reason: None });
            }
        }

        match (self.faults.instance_has(Kind::Disarm), state.armed.armed) {
            (true, true) => orders.push(Command::Disarm { reason: reason(), until: None }),
            (false, false) => orders.push(Command::Arm { reason: reason() }),
            (true, false) | (false, true) => {}
        }
        match (self.faults.instance_has(Kind::Shutdown), state.is_stopped(record)) {
            (true, false) => orders.push(Command::Stop { instance: instance_name(0), reason: reason() }),
            (false, true) => orders.push(Command::Start { instance: instance_name(0), reason: reason() }),
            (true, true) | (false, false) => {}
        }

        orders.extend(self.addition(record));
        orders
    }

    fn addition(&self, record: &InstanceRecord) -> Option<Command> {
        let mut instance = Instance::clone(&record.instance);
        if self.operator.wants_second_volume {
            instance.volumes = vec![script::volume(0), script::volume(1)];
            instance.mounts = vec![script::mount(0), script::mount(1)];
        }
        if self.operator.wants_second_address {
            instance.addresses = vec![script::address(&self.site, 0), script::address(&self.site, 1)];
        }
        if instance == *record.instance {
            return None;
        }

        let instances = vec![Instance { node: record.node.clone(), ..instance }];
        Some(Command::ApplyInventory(Box::new(Documents { instances, ..Documents::default() })))
    }
}
