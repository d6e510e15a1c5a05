//! What happens to one instance leaves the others on its node alone.
//!
//! * R11: a machine that is up is fenced only when it serves nothing that was not told to stop, and is no fence's target. `hactl fence`
//!   overrides that.
//! * A service ends, or loses its volume, only for a reason of its own.
//! * A node gets no more instances than it has room for, and none that must be apart.
//! * A release counts although the node has other instances.
//! * One fence gives its node one strike.
//! * An instance that is left on a fenced node does not fail over while the cluster is disarmed, unless an operator has ordered that.
//! * Outside maintenance, no order cuts the power of a machine for one stopped instance while it serves another.

use crate::site::number_of;
use crate::world::{SECOND, System, World};
use policies::*;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// By then the cluster has heard a machine that has come up.
const HEARD_AFTER: u64 = 10 * SECOND;

#[derive(Clone, Debug, Default)]
pub(crate) struct NeighboursChecker {
    /// The machines whose nodes were being fenced or quarantined after the last entry.
    fenced: BTreeSet<usize>,
    /// Those for which an operator has given up R11.
    overridden: BTreeSet<usize>,
    /// Those whose present fence no operator has ordered for the whole node.
    unordered: BTreeSet<usize>,
    /// The plans of instances that an operator has evacuated.
    evacuations: BTreeSet<PlanId>,
    /// For each machine, its strikes after the last entry, and whether one is from its present fence.
    strikes: BTreeMap<usize, (Vec<Wall>, bool)>,
    pub(crate) counts: SharedCounts,
}

/// How often the seeds have reached what only shared nodes have.
#[derive(Clone, Copy, Debug, Default)]
pub struct SharedCounts {
    fences: u64,
    neighbour_moves: u64,
    returns: u64,
}

impl SharedCounts {
    pub(crate) fn add(&mut self, other: SharedCounts) {
        self.fences += other.fences;
        self.neighbour_moves += other.neighbour_moves;
        self.returns += other.returns;
    }
}

impl fmt::Display for SharedCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SharedCounts { fences, neighbour_moves, returns } = self;
        write!(
            f,
            "{fences} fences for several instances, {neighbour_moves} moves before a neighbour's fence, {returns} returns home"
        )
    }
}

impl NeighboursChecker {
    /// The cluster has gone back to an older state.
    pub(crate) fn forget(&mut self, state: &ClusterState) {
        let fenced =
            state.nodes.values().filter(|it| is_fenced(it)).map(|it| number_of(&it.node.name)).collect();
        *self = NeighboursChecker { fenced, counts: self.counts, ..NeighboursChecker::default() };
    }
}

fn report(world: &mut World, found: Option<String>) {
    if let Some(text) = found.filter(|_| world.cluster.state.unverified().is_none()) {
        world.report("neighbours", text);
    }
}

fn is_fenced(record: &NodeRecord) -> bool {
    matches!(record.state, NodeState::Fencing { .. } | NodeState::Quarantined { .. })
}

fn is_evacuated(record: &InstanceRecord) -> bool {
    record.evacuate.as_ref().is_some_and(|it| it.shutdown.is_none())
}

fn plans_leaving<'a>(state: &'a ClusterState, node: &'a NodeId) -> impl Iterator<Item = &'a Plan> {
    state.running().filter(move |it| it.decision.from == *node && it.phase <= Phase::Fencing)
}

/// True if the instance has a reason to leave a machine that is up, other than an order.
pub(crate) fn has_grounds_to_move(world: &World, decision: &Decision) -> bool {
    let (state, from) = (&world.cluster.state, &decision.from);
    let Some(record) = decision.instance.as_ref().and_then(|it| state.instances.get(it)) else {
        return false;
    };

    // It was left behind by a fence, and the machine may have got its power back since.
    if state.nodes.get(from).is_some_and(is_fenced) {
        return true;
    }

    if decision.cause == Cause::NeighbourNeedsFence {
        let may_need_fence = |it: &InstanceRecord| {
            let name = &it.instance.name;
            let is_down = !state.is_stopped(it) && !world.machine(from).serves(name, world.site);
            is_down || is_evacuated(it) || state.plan_of_instance(name).is_some()
        };
        return state
            .residents(from)
            .filter(|it| it.instance.name != record.instance.name)
            .any(may_need_fence);
    }

    let machine = world.machine(from);
    let is_sound = machine.serves(&record.instance.name, world.site)
        && !machine.holder.has_just_changed(world.cluster.now);
    decision.cause == Cause::ServiceFailed && !is_sound
}

pub(crate) fn after_entry(world: &mut World, proposal: &Proposal) {
    if !world.site.is_shared() {
        return;
    }

    follow_command(world, proposal.command.unforced());
    for number in world.numbers() {
        follow_fence(world, number);
        follow_strikes(world, number);
    }
}

fn follow_command(world: &mut World, command: &Command) {
    let (state, checker) = (&world.cluster.state, &mut world.neighbours);
    let found = match command {
        Command::Fence { node, .. } => {
            checker.overridden.insert(number_of(node));
            checker.unordered.remove(&number_of(node));
            None
        }
        Command::Evacuate { instance, .. } => {
            checker.evacuations.extend(state.plan_of_instance(instance).map(|it| it.id));
            None
        }
        Command::Lead { step: Step::Begin(decision), .. } => {
            checker.counts.neighbour_moves += u64::from(decision.cause == Cause::NeighbourNeedsFence);
            checker.counts.returns += u64::from(decision.is_return);
            check_return(state, decision)
        }
        Command::Lead { step: Step::Place { plan, .. }, .. } => check_room(state, *plan),
        Command::ManualPower { node, action: PowerAction::PowerOff | PowerAction::ShutDown, .. } => {
            check_manual_power(world, node)
        }
        _ => None,
    };
    let found = found.or_else(|| check_releases(world));
    report(world, found);
}

pub(crate) fn on_proposal(world: &mut World, command: &Command) {
    if let Command::Lead { step: Step::Begin(decision), .. } = command {
        report(world, check_armed(world, decision));
    }
}

/// The fence for one instance is no order for the others.
fn check_armed(world: &World, decision: &Decision) -> Option<String> {
    let (state, from) = (&world.cluster.state, &decision.from);
    let record = state.instances.get(decision.instance.as_ref()?)?;

    let is_left = world.neighbours.unordered.contains(&number_of(from));
    let has_order = record.evacuate.is_some() || record.pause.is_some();
    let is_under_way = decision.cause == Cause::DidNotStart;
    (is_left && !has_order && !is_under_way && !state.armed.armed).then(|| {
        format!("{} leaves {from} without an order, while the cluster is disarmed", record.instance.name)
    })
}

/// An order to switch the machine off has been accepted.
fn check_manual_power(world: &World, node: &NodeId) -> Option<String> {
    let (state, machine) = (&world.cluster.state, world.machine(node));
    state.nodes.get(node).filter(|it| it.maintenance.is_none() && !is_fenced(it))?;

    let is_served =
        |it: &&InstanceRecord| it.pause.is_none() && machine.serves(&it.instance.name, world.site);
    let served = state.residents(node).find(is_served)?;
    Some(format!("{node} is switched off by order, while it serves {}", served.instance.name))
}

/// A release ends its stop, whatever else the node has.
fn check_releases(world: &World) -> Option<String> {
    let is_ignored = |plan: &&Plan| {
        let machine = world.machine(&plan.decision.from);
        let is_released = |stop: &Intent| machine.holder.has_long_released(stop.token, world.cluster.now);
        let is_heard = machine.server.system == System::Up && world.cluster.now > world.elected + HEARD_AFTER;
        is_heard && plan.service_stop().filter(|it| it.end.is_none()).is_some_and(is_released)
    };

    let plan = world.cluster.state.running().find(is_ignored).filter(|_| world.engine.leads().is_some())?;
    Some(format!("{} still waits for {}, which has released the instance", plan.id, plan.decision.from))
}

/// A return is a clean move to the instance's home.
fn check_return(state: &ClusterState, decision: &Decision) -> Option<String> {
    let instance = &state.instances.get(decision.instance.as_ref()?)?.instance;
    let is_right = decision.shutdown.is_some() && decision.spare == instance.home;
    (decision.is_return && !is_right)
        .then(|| format!("{} returns to {:?}: {decision:?}", instance.name, instance.home))
}

fn check_room(state: &ClusterState, plan: PlanId) -> Option<String> {
    let node = &state.nodes.get(state.plans.get(&plan)?.decision.spare.as_ref()?)?.node;
    let residents = Vec::from_iter(state.residents(&node.name).map(|it| &it.instance));
    let names = Vec::from_iter(residents.iter().map(|it| &it.name));

    let is_overfull = residents.len() as u64 > u64::from(node.instances_max.unwrap_or(1));
    let has_conflict = residents
        .iter()
        .any(|it| it.apart_from.iter().any(|other| *other != it.name && names.contains(&other)));
    let has_two_policies = residents.iter().any(|it| residents.iter().any(|other| other.policy != it.policy));
    (is_overfull || has_conflict || has_two_policies)
        .then(|| format!("{} cannot have {names:?} together", node.name))
}

fn follow_fence(world: &mut World, number: usize) {
    let Some(record) = world.record_of(number) else { return };
    let (node, is_out) = (record.node.name.clone(), is_fenced(record));
    let is_wanted =
        record.fence_order.is_some() || plans_leaving(&world.cluster.state, &node).next().is_some();

    if is_out && world.neighbours.fenced.insert(number) {
        world.neighbours.counts.fences += u64::from(world.cluster.state.residents(&node).count() > 1);
        if !world.neighbours.overridden.contains(&number) {
            world.neighbours.unordered.insert(number);
        }
        report(world, check_r11(world, &node));
    }
    if !is_out {
        world.neighbours.unordered.remove(&number);
        world.neighbours.fenced.remove(&number);
    }
    if !is_wanted {
        world.neighbours.overridden.remove(&number);
    }
}

/// The instance whose aborted failover has quarantined the node.
fn aborted_on<'a>(state: &'a ClusterState, node: &NodeId) -> Option<&'a InstanceId> {
    let NodeState::Quarantined { plan, .. } = &state.nodes.get(node)?.state else { return None };
    state.plans.get(plan).filter(|it| it.phase == Phase::Aborted)?.decision.instance.as_ref()
}

/// The node's fence begins.
fn check_r11(world: &World, node: &NodeId) -> Option<String> {
    let (state, machine) = (&world.cluster.state, world.machine(node));
    let is_up = machine.server.system == System::Up && world.cluster.now > machine.since + HEARD_AFTER;
    if !is_up || world.neighbours.overridden.contains(&number_of(node)) {
        return None;
    }

    let is_told_to_stop = |name: &InstanceId| matches!(machine.holder.duty(name), Some(Duty::Release(_)));
    let is_to_be_fenced = |name: &InstanceId| {
        let is_hard =
            |it: &Plan| it.decision.shutdown.is_none() || world.neighbours.evacuations.contains(&it.id);
        state.plan_of_instance(name).is_some_and(is_hard)
            || state.instances.get(name).is_some_and(is_evacuated)
    };
    let mut served = machine.served(world.site);
    served.retain(|it| state.instances.contains_key(it) && Some(it) != aborted_on(state, node));
    let is_alone = state.residents(node).count() == 1 && served.len() == 1;
    if let Some(name) = served.iter().find(|it| !is_alone && !is_told_to_stop(it) && !is_to_be_fenced(it)) {
        return Some(format!("{node} is fenced while it serves {name}"));
    }

    let is_to_run = |plan: &Plan| {
        let record = plan.decision.instance.as_ref().and_then(|it| state.instances.get(it));
        record.is_some_and(|it| !state.is_stopped(it))
    };
    let arrives = |it: &&Plan| it.decision.spare.as_ref() == Some(node) && it.decision.from != *node;
    let arrival = state.running().filter(arrives).find(|it| it.phase == Phase::Fencing && is_to_run(it))?;
    Some(format!(
        "{node} is fenced, although {} has begun to fence {} for it",
        arrival.id, arrival.decision.from
    ))
}

fn follow_strikes(world: &mut World, number: usize) {
    let Some(record) = world.record_of(number) else { return };
    let (strikes, is_out) = (record.strikes.clone(), is_fenced(record));
    let (known, is_struck) =
        world.neighbours.strikes.entry(number).or_insert_with(|| (strikes.clone(), false));

    let is_new = strikes != *known && !strikes.is_empty();
    let is_second = is_new && (*is_struck || strikes.len() > known.len() + 1);
    (*known, *is_struck) = (strikes, is_out && (*is_struck || is_new));
    report(world, is_second.then(|| format!("machine {number} gets a second strike for one fence")));
}

/// The command is about to take effect.
pub(crate) fn on_command(world: &mut World, Effect { plan, action, .. }: &Effect) {
    let (state, node) = (&world.cluster.state, action.node());
    if !world.site.is_shared() || plan.is_none() || state.nodes.get(node).is_some_and(is_fenced) {
        return;
    }

    let found = match action {
        Action::PowerOff { .. } | Action::Interrupt { .. } => check_r11(world, node),
        Action::Revoke { volume, .. } => {
            let is_served = world.machine(node).serves(&crate::name(volume.as_str()), world.site);
            is_served.then(|| format!("{node} is not being fenced, and loses {volume}, which it serves"))
        }
        _ => None,
    };
    report(world, found);
}

/// The machine's holder has run. Before that it `served` these instances.
pub(crate) fn after_round(world: &mut World, number: usize, served: &[InstanceId]) {
    let Some(node) = world.record_of(number).filter(|_| world.site.is_shared()) else { return };
    let (state, machine) = (&world.cluster.state, world.machine(&node.node.name));

    let is_meant_to_end = |name: &InstanceId| {
        let Some(record) = state.instances.get(name).filter(|it| it.node == node.node.name) else {
            return true;
        };
        let is_ordered = state.is_stopped(record) || record.restart.is_some();
        let is_outdated = node.holding_of(record).is_none();
        is_ordered || is_outdated || is_fenced(node) || state.plan_of_instance(name).is_some()
    };
    let has_ended =
        |name: &&InstanceId| !machine.serves(name, world.site) && !machine.holder.has_fault_of(name);

    let victim = served.iter().filter(has_ended).find(|it| !is_meant_to_end(it));
    let found =
        victim.map(|it| format!("{it} ends on {} under {:?}", node.node.name, machine.holder.duty(it)));
    report(world, found);
}
