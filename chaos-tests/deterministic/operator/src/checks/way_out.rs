//! From every state, documented orders end each failover, and once all is repaired they bring every instance back. That needs
//! no spare and no deletion.

use crate::generate::reason;
use crate::site::number_of;
use crate::world::{MINUTE, System, World};
use policies::*;

/// How often the operator looks, and for how long in all.
const ROUND: u64 = 3 * MINUTE;
const ROUNDS: usize = 30;
/// After so many rounds, the operator of shared nodes concludes that the others have no room.
const ROUNDS_FOR_MOVES: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spares {
    Used,
    /// Every instance must come back on the node that has it.
    Cordoned,
    /// The same, because no other node has room.
    Full,
}

pub(crate) fn check(world: &mut World) {
    let mut copy = world.copy(|| "the way out".to_owned());
    copy.upgrade();
    copy.run_for(ROUND);
    end_failovers(&mut copy);

    let mut without_spares = copy.copy(|| "the way out without a spare".to_owned());
    bring_back(&mut copy, Spares::Used);
    bring_back(&mut without_spares, Spares::Cordoned);
    copy.learn_from(without_spares);
    world.learn_from(copy);
}

/// Some of these orders are refused until something else has ended; the next round repeats them.
fn attempt(world: &mut World, command: Command) {
    let (Ok(()) | Err(_)) = world.commit("admin", command);
}

/// Without any repair: by corrected documents, by the operator's word, or else by an abort.
fn end_failovers(world: &mut World) {
    let plans = Vec::from_iter(world.cluster.state.running().map(|it| it.id));
    if plans.is_empty() || world.cluster.state.unverified().is_some() {
        return;
    }
    if world.dice.chance(700) {
        correct_passwords(world);
        for _ in 0..3 {
            plans.iter().for_each(|plan| confirm(world, *plan));
            world.run_for(ROUND);
        }
    }
    for plan in plans {
        let abort = Command::Abort { plan, reason: reason() };
        if world.site.is_shared() {
            // It is refused if it would stop a neighbour. The repairs must end the failover then.
            attempt(world, abort);
        } else if world.cluster.state.running().any(|it| it.id == plan) {
            world.must("admin", abort);
        }
    }
}

/// Credentials can be corrected at any moment.
fn correct_passwords(world: &mut World) {
    for node in world.inventory.documents.nodes.clone() {
        let Some(known) = world.record_of(number_of(&node.name)).filter(|it| it.node.fencing != node.fencing)
        else {
            continue;
        };
        let nodes = vec![Node { fencing: node.fencing, ..Node::clone(&known.node) }];
        world.must("admin", Command::ApplyInventory(Box::new(Documents { nodes, ..Documents::default() })));
    }
}

fn confirm(world: &mut World, id: PlanId) {
    let Some(plan) = world.cluster.state.running().find(|it| it.id == id && it.stuck.is_some()).cloned()
    else {
        return;
    };
    for token in Vec::from_iter(world.cluster.state.confirmable(&plan).iter().map(|it| it.token)) {
        world.must("admin", Command::ConfirmStep { plan: id, token, reason: reason() });
    }
    if plan.phase == Phase::Fencing {
        world.must("admin", Command::ConfirmOff { node: plan.decision.from, reason: reason() });
    }
}

fn bring_back(world: &mut World, spares: Spares) {
    world.numbers().for_each(|number| world.set_bmc(number, true));
    world.set_scratch(true);
    world.repair_holders();
    world.unmount_strays();
    correct_passwords(world);
    let Documents { providers, policies, .. } = world.inventory.documents.clone();
    world.must(
        "admin",
        Command::ApplyInventory(Box::new(Documents { providers, policies, ..Documents::default() })),
    );
    let is_back = |world: &World| {
        let serves = |it: &InstanceRecord| world.machine(&it.node).serves(&it.instance.name, world.site);
        world.cluster.state.instances.values().all(serves)
            && world.cluster.state.running().next().is_none()
            && world.orders.first_open().is_none()
    };
    for round in 0..ROUNDS {
        let has_waited = world.site.is_shared() && round >= ROUNDS_FOR_MOVES;
        let spares = if spares == Spares::Used && has_waited { Spares::Full } else { spares };

        if !world.cluster.state.armed.armed {
            world.must("admin", Command::Arm { reason: reason() });
        }
        // Orders that wait get their chance at first. Without spares, a move has none.
        for (request, _) in world.cluster.state.clone().pending() {
            let is_move = matches!(request, Request::Evacuate(_) | Request::Move(_) | Request::Drain(_));
            if world.dice.chance(200) || (is_move && spares != Spares::Used) {
                attempt(world, Command::Withdraw { request, reason: reason() });
            }
        }
        world.numbers().for_each(|number| free_node(world, number, spares));
        world.instances().iter().for_each(|name| start_instance(world, name, spares));
        if world.run_until(ROUND, is_back) || world.violation.is_some() {
            return;
        }
    }
    let down = Vec::from_iter(world.cluster.state.instances.keys().filter(|it| !world.is_served(it)));
    let text = format!("down: {down:?}; open: {:?}; {:?}", world.orders.first_open(), world.engine.waiting());
    world.report("way_out", text);
}

/// One step towards a node that is in service, or a spare that can be used.
fn free_node(world: &mut World, number: usize, spares: Spares) {
    let Some(record) = world.record_of(number).cloned() else {
        let nodes = Vec::from_iter(world.inventory.documents.nodes.get(number).cloned());
        return world
            .must("admin", Command::ApplyInventory(Box::new(Documents { nodes, ..Documents::default() })));
    };
    let (node, machine) = (record.node.name.clone(), world.machine(&record.node.name));
    let (system, waits_hot) =
        (machine.server.system, machine.heartbeat().is_some_and(|(_, it)| it == Epoch::STANDBY));
    let is_usable = system == System::Up && (waits_hot || world.site.has_holders());
    if record.maintenance.is_some() {
        world.must("admin", Command::Maintain { node: node.clone(), reason: None, until: None });
    }
    match spares {
        Spares::Used | Spares::Full if record.cordoned => {
            world.must("admin", Command::Cordon { node: node.clone(), on: false, reason: None });
        }
        Spares::Cordoned if !record.cordoned => {
            attempt(world, Command::Cordon { node: node.clone(), on: true, reason: None });
        }
        Spares::Used | Spares::Cordoned | Spares::Full => {}
    }
    let has_instance = world.cluster.state.any_resident(&node).is_some();
    let manual_power = |action| Command::ManualPower { node: node.clone(), action, reason: reason() };
    match (&record.state, system) {
        // A release would hide an instance that does not leave although it could.
        (NodeState::Quarantined { .. }, _) if has_instance && spares == Spares::Used => {}
        (NodeState::Quarantined { .. }, _) => attempt(world, Command::Release { node, reason: reason() }),
        (NodeState::Spare, System::Off) if world.site.has_holders() => {
            attempt(world, manual_power(PowerAction::PowerOn));
        }
        // No holder will release what it has.
        (_, System::Off | System::Hung) if record.leftovers.is_some() => {
            attempt(world, Command::Fence { node, reason: reason() });
        }
        // This makes a cold spare of one that has failed.
        (NodeState::Spare, System::Off) if matches!(record.verdict, Verdict::Failed(_)) => {
            attempt(world, manual_power(PowerAction::PowerOff));
        }
        (NodeState::Spare, System::Up | System::Hung) if !is_usable => {
            attempt(world, manual_power(PowerAction::PowerOff));
        }
        _ => {}
    }
}

fn start_instance(world: &mut World, name: &InstanceId, spares: Spares) {
    let Some(record) = world.cluster.state.instances.get(name) else { return };
    let (instance, machine) = (name.clone(), world.machine(&record.node));
    let is_in_service = world.cluster.state.nodes.get(&record.node).is_some_and(NodeRecord::is_in_service);
    let may_wait_for_neighbours = world.site.is_shared() && is_in_service && spares != Spares::Used;

    if world.cluster.state.is_stopped(record) {
        attempt(world, Command::Start { instance, reason: reason() });
    } else if machine.server.system != System::Booting
        && !machine.serves(name, world.site)
        && (record.evacuate.is_none() || may_wait_for_neighbours)
    {
        let command = match spares {
            Spares::Used => Command::Evacuate { instance, reason: reason() },
            // The next round releases it.
            Spares::Cordoned | Spares::Full => Command::Fence { node: record.node.clone(), reason: reason() },
        };
        attempt(world, command);
    }
}
