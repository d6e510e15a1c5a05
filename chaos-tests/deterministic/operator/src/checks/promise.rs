//! An instance that coverage counts as able to fail over does so in time if its node is killed at that moment.
//!
//! A boot takes minutes, so a deadline alone would miss a failover that first waits for a minute. Such waits are findings too.
//!
//! The leader may die with it. Nothing is tried while a fault is too new to have been noticed, or below
//! cluster level 3.

use crate::site::number_of;
use crate::world::{MINUTE, SECOND, System, TIMERS_FOLLOWED, World};
use policies::*;

/// Detection, a boot, and twice the time in which an older power command may take effect.
const FAILOVER_MAX: u64 = 5 * MINUTE;
/// Detection and an election, with time to spare.
const DECISION_MAX: u64 = 15 * SECOND;
/// By then the old leader has committed that its commands can no longer take effect.
const FINAL_AFTER: u64 = 3 * MINUTE;

/// True if a promise was tried. `concerned` is the instance of the last order, which is tried if it counts as protected.
pub(crate) fn check(world: &mut World, concerned: Option<&InstanceId>) -> bool {
    // Until all members are upgraded, the cluster keeps the rules of the earlier release.
    if world.cluster.state.level < Level::SERVICES {
        return false;
    }
    let with_leader = world.dice.chance(300);
    let mut copy = world.copy(|| "is an instance that counts as protected?".to_owned());
    // A holder finds these faults only when it takes or releases an instance. It does see strays, so they stay.
    if copy.repair_holders() {
        copy.run_for(TIMERS_FOLLOWED);
    }
    copy.run_for(if with_leader { FINAL_AFTER + MINUTE } else { 0 });
    let is_tried = copy.await_log() && kill_covered(&mut copy, concerned, with_leader).is_some();
    world.learn_from(copy);
    is_tried
}

fn kill_covered(world: &mut World, concerned: Option<&InstanceId>, with_leader: bool) -> Option<()> {
    let (state, view) = (world.cluster.state.clone(), world.view());
    let coverage = Coverage::of(&state, &view);
    let is_covered = |(name, cover): &(&InstanceId, &Cover)| {
        let policy = state.instances.get(name).and_then(|it| state.policies.get(&it.policy));
        matches!(cover, Cover::Spare(_) | Cover::Lesser { .. })
            && policy.is_some_and(|it| it.policy.acting.mode == Mode::Automatic)
            && !coverage.last_resorts.contains_key(*name)
    };
    let covered = Vec::from_iter(coverage.instances.iter().filter(is_covered).map(|(name, _)| name));
    let name = concerned.filter(|it| covered.contains(it)).or_else(|| world.dice.pick(covered))?;
    let home = &state.instances.get(name)?.node;
    if !state.armed.armed || !world.is_served(name) || has_news(world, &view) {
        return None;
    }
    mend_unnoticed_faults(world, &view);
    let (killed, is_hung) = (world.cluster.wall(), world.dice.chance(500));
    world.note(|| format!("{name} counts as protected, and {home} is killed"));
    world.set_system(number_of(home), if is_hung { System::Hung } else { System::Off });
    if with_leader {
        world.change_leader();
    }
    let (mut waits_again, mut delay) = (None, None);
    let is_back = world.run_until(FAILOVER_MAX, |it| {
        waits_again = waits_again.or_else(|| long_ended(it, killed).filter(|_| with_leader));
        delay = delay.take().or_else(|| delay_of(it, name, &state, killed));
        it.is_served(name)
    });
    // What was promised for this moment does not hold beside a failover that begins later, unless that is a neighbour's.
    let is_other = |plan: &Plan| {
        let Decision { instance, from, .. } = &plan.decision;
        let is_neighbours = instance.is_some() && from == home;
        plan.id.0 > state.applied.0 && instance.as_ref() != Some(name) && !is_neighbours
    };
    if let Some(token) = waits_again {
        world.report("promise", format!("a new leader waits for command {token}, which has long ended"));
    } else if world.cluster.state.plans.values().any(is_other) {
        return Some(());
    } else if let Some(delay) = delay {
        world.report("promise", format!("{name} counted as protected, and {delay}"));
    } else if !is_back {
        let reasons = format!("{:?}", world.engine.waiting());
        world.report("promise", format!("{name} counted as protected, and is still down: {reasons}"));
    }
    Some(())
}

/// What keeps the instance's failover waiting. `before` is the state in which its node was killed.
fn delay_of(world: &World, name: &InstanceId, before: &ClusterState, killed: Wall) -> Option<String> {
    let is_its = |plan: &&Plan| plan.id.0 > before.applied.0 && plan.decision.instance.as_ref() == Some(name);
    let Some(plan) = world.cluster.state.plans.values().rev().find(is_its) else {
        let is_late = world.cluster.wall().since(killed).0 > DECISION_MAX;
        return is_late.then(|| format!("its failover does not begin: {:?}", world.engine.waiting()));
    };

    let is_older =
        |why: &&Waiting| matches!(why, Waiting::Draining { token, .. } if *token <= before.applied);
    let reason = world.engine.waiting().get(&Subject::Plan(plan.id))?.iter().find(is_older)?;
    Some(format!("its failover waits: {reason}"))
}

fn long_ended(world: &World, killed: Wall) -> Option<LogIndex> {
    let has_long_ended =
        |it: Operation| it.intent.end.as_ref().is_some_and(|(_, at)| killed.since(*at).0 > FINAL_AFTER);
    world.engine.waiting().values().flatten().find_map(|why| match why {
        Waiting::Draining { token, .. }
            if world.cluster.state.operation(*token).is_some_and(has_long_ended) =>
        {
            Some(*token)
        }
        _ => None,
    })
}

/// True if the member is about to learn something: a machine or a BMC has just changed, a first heartbeat or a first try is under way.
fn has_news(world: &World, view: &View) -> bool {
    let is_untried =
        |plan: &Plan| plan.phase <= Phase::Fencing && plan.intents.iter().all(|it| it.trouble().is_none());
    let has_changed = |record: &NodeRecord| {
        let (machine, seen) = (world.machine(&record.node.name), view.nodes.get(&record.node.name));
        let is_heard = seen.is_some_and(|it| it.heartbeat_epoch().is_some());
        let is_judged_alive =
            record.verdict == Verdict::Healthy && world.cluster.now < machine.since + MINUTE;
        let power = machine.server.read_power(&record.node);
        (is_heard || is_judged_alive) && machine.server.system != System::Up
            || seen.is_none_or(|it| it.observations.is_empty())
            || seen.and_then(|it| it.power).is_none_or(|(read, _)| read != power)
            || record.operations.iter().any(|it| it.intent.end.is_none())
    };
    world.cluster.state.running().any(is_untried) || world.cluster.state.nodes.values().any(has_changed)
}

/// Devices are checked every few minutes, and no promise covers what has broken since.
fn mend_unnoticed_faults(world: &mut World, view: &View) {
    for number in world.numbers() {
        let Some(node) = world.record_of(number).map(|it| it.node.clone()) else { continue };
        let known = view.nodes.get(&node.name).and_then(|it| it.fence.as_ref()?.blocker());
        if let (None, Some(FenceDevice::Ipmi { password, .. })) = (known, node.fencing.first()) {
            world.machine_mut(number).server.bmc.password = Some(password.clone());
            world.set_bmc(number, true);
        }
    }
    if view.troubles().all(|it| !matches!(it.finding, Finding::Absent(_))) {
        world.set_scratch(true);
    }
}
