//! The events that are enabled in a state of a small world, and the assumptions behind them.
//!
//! Why it exists: the physical assumptions of the design (R5) stand here, each at the event that it forbids:
//! time that lets a command count as gone passes only once it is gone; a deposed leader's commands are refused.
//! What it never does: judge what happened.

use super::cluster::{Span, instance, node, number, volume_number};
use super::naive;
use super::world::{InFlightCommand, Job, World};
use crate::spec::{Shortcut, WorldSpec};
use policies::*;

/// One event.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ModelEvent {
    /// The log takes the leader's oldest proposal.
    Commit,
    /// The other member is elected; so many of the old leader's proposals are in the log.
    Elect { kept: usize },
    /// The leader dies and is elected again.
    Restart { kept: usize },
    /// A deposed leader applies one more entry.
    Read,
    /// A deposed leader is told.
    Learn,
    /// A command arrives.
    Deliver(InFlightCommand),
    /// A command arrives, and a copy of it is still on its way.
    DeliverCopy(InFlightCommand),
    /// A power-off arrives; the BMC says "off" and does nothing.
    Lie(InFlightCommand),
    /// An executor reads back what it wished for.
    Finish(Job),
    /// An executor does not see what it wished for.
    GiveUp(Job),
    /// A node that was started beats.
    Beat(usize),
    /// Somebody switches a node on.
    Boot(usize),
    /// An operator cancels.
    Cancel(PlanId),
    /// An operator releases a quarantined node.
    Release(usize),
    /// An operator orders an instance to move again.
    Order(usize),
    /// An operator cordons a node.
    Cordon(usize),
    /// [`Shortcut::SpareChangedFreely`].
    ChangeSpare(PlanId, usize),
    /// A member answers a node's holder.
    Poll { place: usize, member: usize },
    /// A holder takes one step.
    Follow(usize),
    /// A holder's report arrives.
    Report { place: usize, is_delayed: bool },
    /// A copy of a holder's report stays on its way.
    Delay(usize),
    /// The held instance's first node is judged failed.
    Fail { hangs: bool },
    /// Time passes.
    Pass(Span),
}

/// Everything that may happen now.
pub(crate) fn possible(world: &World, rules: &WorldSpec) -> Vec<ModelEvent> {
    let mut moves = vec![];
    elections(world, &mut moves);
    operators(world, rules, &mut moves);
    // The log is faster than any device: with an order of the two in which a device comes first, the same states are
    // reached by letting it come before the proposal.
    if !world.pending.is_empty() {
        moves.push(ModelEvent::Commit);
        // But a release may be on its way into the log when its time is over.
        let is_release =
            |step: &Step| matches!(step, Step::Holder { status, .. } if status.releases().next().is_some());
        if let (1, Some((_, Command::Lead { step, .. }))) = (world.pending.len(), world.pending.front())
            && step.each().iter().any(is_release)
        {
            time(world, rules, &mut moves);
        }
        return moves;
    }
    if !world.alone.is_empty() {
        moves.push(ModelEvent::Commit);
    }
    devices(world, rules, &mut moves);
    executors(world, rules, &mut moves);
    holders(world, &mut moves);
    time(world, rules, &mut moves);
    moves
}

fn elections(world: &World, moves: &mut Vec<ModelEvent>) {
    let other_knows = world.aware[1 - world.leader];
    let proposed = world.pending.len() + world.alone.len();
    if world.budget.elections > 0 {
        moves.extend((0..=proposed).map(|kept| ModelEvent::Elect { kept }));
    }
    if world.budget.restarts > 0 && other_knows {
        moves.extend((0..=proposed).map(|kept| ModelEvent::Restart { kept }));
    }
    if !other_knows {
        moves.push(ModelEvent::Learn);
        if !world.unread.is_empty() {
            moves.push(ModelEvent::Read);
        }
    }
}

fn operators(world: &World, rules: &WorldSpec, moves: &mut Vec<ModelEvent>) {
    let state = world.truth();
    if world.budget.cancels > 0 {
        moves.extend(state.running().map(|plan| ModelEvent::Cancel(plan.id)));
    }
    if !world.pending.is_empty() {
        return;
    }
    let rests = |node: &NodeId| state.plan_of_node(node).is_none();
    if world.budget.releases > 0 {
        let quarantined = |place: &usize| {
            let name = node(*place);
            let is = matches!(state.nodes[&name].state, NodeState::Quarantined { .. });
            is && rests(&name) && state.instances.values().all(|record| record.node != name)
        };
        moves.extend((0..rules.nodes()).filter(quarantined).map(ModelEvent::Release));
    }
    if world.budget.orders > 0 {
        let settled = |place: &usize| {
            let record = &state.instances[&instance(*place)];
            record.evacuate.is_none() && state.plan_of_instance(&record.instance.name).is_none()
        };
        moves.extend((0..rules.instances).filter(settled).map(ModelEvent::Order));
    }
    if world.budget.cordons > 0 {
        let open = |place: &usize| !state.nodes[&node(*place)].cordoned;
        moves.extend((rules.instances..rules.nodes()).filter(open).map(ModelEvent::Cordon));
    }
    if world.budget.changes > 0 && rules.takes(Shortcut::SpareChangedFreely) {
        let moving = state.running().filter(|plan| matches!(plan.phase, Phase::Moving | Phase::Starting));
        for plan in moving {
            let spare = |place: &usize| state.nodes[&node(*place)].state == NodeState::Spare;
            moves.extend(
                (0..rules.nodes()).filter(spare).map(|place| ModelEvent::ChangeSpare(plan.id, place)),
            );
        }
    }
}

fn devices(world: &World, rules: &WorldSpec, moves: &mut Vec<ModelEvent>) {
    for letter in &world.bag {
        moves.push(ModelEvent::Deliver(letter.clone()));
        if world.budget.copies > 0 {
            moves.push(ModelEvent::DeliverCopy(letter.clone()));
        }
        if world.budget.lies > 0 && matches!(letter.action, Action::PowerOff { .. }) {
            moves.push(ModelEvent::Lie(letter.clone()));
        }
    }
    if world.budget.boots > 0 {
        moves.extend((0..rules.nodes()).filter(|place| !world.ground.is_on(*place)).map(ModelEvent::Boot));
    }
    let state = world.truth();
    for plan in state.running().filter(|plan| plan.phase == Phase::Starting) {
        let (Some(spare), Some(name)) = (&plan.decision.spare, &plan.decision.instance) else { continue };
        let volumes = &state.instances[name].instance.volumes;
        let place = number(spare);
        let has = |volume: &Volume| world.ground.access[volume_number(&volume.volume)] & 1 << place != 0;
        if world.ground.is_on(place) && volumes.iter().all(has) {
            moves.push(ModelEvent::Beat(place));
        }
    }
}

fn holders(world: &World, moves: &mut Vec<ModelEvent>) {
    for (place, holder) in world.holders.iter().enumerate() {
        if holder.delayed.is_some() {
            moves.push(ModelEvent::Report { place, is_delayed: true });
        }
        if holder.hangs || !world.ground.is_on(place) {
            continue;
        }
        moves.extend(world.answering().map(|member| ModelEvent::Poll { place, member }));
        moves.extend([ModelEvent::Follow(place), ModelEvent::Report { place, is_delayed: false }]);
        if world.budget.delays > 0 && place == 0 {
            moves.push(ModelEvent::Delay(place));
        }
    }
    let is_stopping = world.truth().running().any(|plan| plan.phase == Phase::Stopping);
    if world.budget.failures > 0 && is_stopping && world.answering().any(|member| member == world.leader) {
        moves.extend([true, false].map(|hangs| ModelEvent::Fail { hangs }));
    }
}

fn executors(world: &World, rules: &WorldSpec, moves: &mut Vec<ModelEvent>) {
    for job in &world.jobs {
        let on_its_way = world.bag.iter().any(|letter| letter.action == job.action);
        if world.ground.shows(&job.action, rules).is_some() {
            moves.push(ModelEvent::Finish(job.clone()));
        } else if !on_its_way || world.budget.timeouts > 0 {
            moves.push(ModelEvent::GiveUp(job.clone()));
        }
    }
}

fn time(world: &World, rules: &WorldSpec, moves: &mut Vec<ModelEvent>) {
    let waits = |wanted: fn(&Waiting) -> bool| {
        world.members[world.leader].engine.waiting().values().flatten().any(wanted)
    };
    let short = !rules.drains() && waits(|why| matches!(why, Waiting::Draining { .. }));
    if short || waits(|why| matches!(why, Waiting::Retrying { .. })) {
        moves.push(ModelEvent::Pass(Span::Retry));
    }
    if !world.jobs.is_empty() {
        return;
    }
    // In a planned move, time matters only to who waits for it.
    if rules.held && !waits(|why| matches!(why, Waiting::ServiceStopping { .. } | Waiting::Draining { .. })) {
        return;
    }
    // Every executor has ended, and this is longer than any command may be late.
    moves.push(ModelEvent::Pass(Span::Drain));
    let moving = |plan: &Plan| matches!(plan.phase, Phase::Moving | Phase::Starting);
    let gives_up = world.budget.changes > 0 && !rules.takes(Shortcut::SpareChangedFreely);
    if gives_up && world.truth().running().any(moving) {
        moves.push(ModelEvent::Pass(Span::Start));
    }
}

/// What follows.
pub(crate) fn make(mut world: World, rules: &WorldSpec, made: ModelEvent) -> World {
    match made {
        ModelEvent::Commit => world.commit_next(),
        ModelEvent::Elect { kept } => world.elect(kept),
        ModelEvent::Restart { kept } => world.restart(kept),
        ModelEvent::Read => world.read(),
        ModelEvent::Learn => world.learn(),
        ModelEvent::Deliver(letter) => world.deliver(&letter, false),
        ModelEvent::DeliverCopy(letter) => world.deliver(&letter, true),
        ModelEvent::Lie(letter) => world.lie(&letter),
        ModelEvent::Finish(job) => {
            if let Some(outcome) = world.ground.shows(&job.action, rules) {
                world.end(&job, outcome);
            }
        }
        ModelEvent::GiveUp(job) => {
            if world.bag.iter().any(|letter| letter.action == job.action) {
                world.budget.timeouts -= 1;
            }
            world.end(&job, Outcome::Unknown(UnknownReason::NoAnswer { waited: Millis(0) }));
        }
        ModelEvent::Beat(place) => world.beat(place),
        ModelEvent::Boot(place) => {
            world.budget.boots -= 1;
            world.ground.boot(place);
        }
        ModelEvent::Cancel(plan) => cancel(&mut world, rules, plan),
        ModelEvent::Release(place) => {
            world.budget.releases -= 1;
            world.commit(Command::Release { node: node(place), reason: "o".to_owned() });
        }
        ModelEvent::Order(place) => {
            world.budget.orders -= 1;
            world.commit(Command::Evacuate { instance: instance(place), reason: "o".to_owned() });
        }
        ModelEvent::Cordon(place) => {
            world.budget.cordons -= 1;
            world.commit(Command::Cordon { node: node(place), on: true, reason: None });
        }
        ModelEvent::ChangeSpare(plan, place) => naive::change_spare(&mut world, plan, &node(place)),
        ModelEvent::Poll { place, member } => world.poll(place, member),
        ModelEvent::Follow(place) => world.follow_order(place),
        ModelEvent::Report { place, is_delayed } => world.report_holder(place, is_delayed),
        ModelEvent::Delay(place) => world.delay_report(place),
        ModelEvent::Fail { hangs } => world.fail_old_node(hangs),
        ModelEvent::Pass(span) => world.pass(span),
    }
    world.seal()
}

/// The real core refuses this after the point of no return; then the world is as it was.
fn cancel(world: &mut World, rules: &WorldSpec, plan: PlanId) {
    let before = world.truth().plans[&plan].phase;
    if rules.takes(Shortcut::CancelAnyTime) {
        naive::cancel(world, plan);
    } else {
        world.commit(Command::Cancel { plan, reason: "o".to_owned() });
    }
    if world.truth().plans[&plan].phase != before {
        world.budget.cancels -= 1;
    }
}
