//! What the cluster must not do: power off a machine that serves or could hand its instance back, start a stopped instance, ignore a maintenance or a cordon,
//! begin a move that is known to fail, or skip the shutdown of a planned move.

use super::neighbours;
use crate::world::{MINUTE, SECOND, System, World};
use policies::*;

fn report(world: &mut World, found: Option<String>) {
    found.into_iter().for_each(|text| world.report("restraint", text));
}

pub(crate) fn on_proposal(world: &mut World, command: &Command) {
    if let Command::Lead { step: Step::Begin(decision), .. } = command {
        let found = fails_over_healthy(world, decision).or_else(|| cannot_finish(world, decision));
        report(world, found);
    }
}

fn fails_over_healthy(world: &World, decision: &Decision) -> Option<String> {
    let (Decision { from, cause, .. }, machine) = (decision, world.machine(&decision.from));
    if world.site.is_shared() && neighbours::has_grounds_to_move(world, decision) {
        return None;
    }

    let is_up = machine.server.system == System::Up && world.cluster.now > machine.since + 10 * SECOND;
    (is_up && *cause != Cause::Ordered).then(|| format!("{from} is up, and fails over: {cause}"))
}

fn cannot_finish(world: &World, Decision { instance, from, shutdown, .. }: &Decision) -> Option<String> {
    let record = world.cluster.state.instances.get(instance.as_ref()?)?;
    let machine = world.machine(from);
    let is_in_service = matches!(world.cluster.state.nodes.get(from)?.state, NodeState::Active { .. });
    if !is_in_service
        || !machine.serves(&record.instance.name, world.site)
        || world.cluster.now < machine.since + SECOND
    {
        return None;
    }
    // A new leader knows only what its predecessor has recorded, until its own checks are answered.
    let is_recorded = matches!(world.cluster.state.withheld(record), Some(Waiting::CannotFinish { .. }));
    if world.cluster.now < world.elected + SECOND && !is_recorded {
        return None;
    }
    let needs_fence = shutdown.is_none() || !record.instance.is_held();
    let view = world.view();
    // Providers answer at once here, so this answer may have come after the decision.
    if view.troubles().any(|it| it.lasting == Millis(0)) {
        return None;
    }
    let coverage = Coverage::of(&world.cluster.state, &view);
    let (_, why) = coverage.uncovered().find(|(name, _)| **name == record.instance.name)?;
    let is_known =
        matches!(why, Waiting::NotReady { .. }) || needs_fence && matches!(why, Waiting::Unfenceable { .. });
    is_known.then(|| format!("{} is moved although it is known: {why}", record.instance.name))
}

pub(crate) fn after_entry(world: &mut World, proposal: &Proposal, events: &[Event]) {
    let state = &world.cluster.state;
    if state.level < Level::SERVICES {
        return;
    }
    let in_maintenance = |node: &NodeId| state.nodes.get(node).is_some_and(|it| it.maintenance.is_some());
    let is_owners = proposal.by.is_owner();
    let found = match &proposal.command {
        Command::Lead { step: Step::Begin(decision), .. }
            if let Some(record) = decision.instance.as_ref().and_then(|it| state.instances.get(it))
                && !events.is_empty()
                && state.is_stopped(record)
                && !decision.stays_stopped =>
        {
            Some(format!("{} is stopped, and its failover will start it", record.instance.name))
        }
        Command::Lead { step: Step::Begin(decision), .. } if decision.instance.is_some() => {
            let is_operators = decision.cause == Cause::Ordered && !decision.by_owner && !decision.is_return;
            let makes_way = decision.makes_way() && has_fence_despite_maintenance(state, &decision.from);
            (!is_operators && !makes_way && in_maintenance(&decision.from)).then(|| {
                format!("{} is in maintenance, and fails over: {}", decision.from, decision.cause_text())
            })
        }
        Command::Lead { step: Step::Place { plan, .. }, .. } => {
            let spare = spare_of(world, *plan).filter(|it| it.cordoned || it.maintenance.is_some());
            spare.map(|it| format!("{} is cordoned or in maintenance, and gets an instance", it.node.name))
        }
        Command::Lead {
            step: Step::Resolve { token, outcome: Outcome::Refused(Refusal::LeaseEnded) },
            ..
        } => {
            let operation =
                state.operation(*token).filter(|it| matches!(it.owner, OperationOwner::Failover(_)));
            let is_early = |it: &Intent| world.cluster.wall().since(it.at) < Millis::secs(5);
            let unsent = operation
                .map(|it| it.intent)
                .filter(|it| matches!(it.action, Action::ShutDown { .. }) && is_early(it));
            unsent.map(|it| format!("`{}` was never sent, and the fence follows", it.action))
        }
        _ => {
            let operation = state.operation(state.applied).filter(|_| is_owners && !events.is_empty());
            let action = operation.map(|it| &it.intent.action).filter(|it| in_maintenance(it.node()));
            action.map(|it| format!("an owner's `{it}` is accepted in maintenance"))
        }
    };
    report(world, found);
}

/// True if an instance of the node is ordered to move by an operator, or is in a failover, which goes on in a maintenance.
fn has_fence_despite_maintenance(state: &ClusterState, node: &NodeId) -> bool {
    let is_ordered = |it: &InstanceRecord| {
        it.evacuate.as_ref().is_some_and(|it| it.order.by != Actor::Cluster && !it.order.by.is_owner())
    };
    let is_failing_over = |it: &InstanceRecord| {
        state.plan_of_instance(&it.instance.name).is_some_and(|it| !it.decision.makes_way())
    };
    state.occupants(node).any(|it| is_ordered(it) || is_failing_over(it))
}

/// The failover's spare, if that is another node. Below level 4, a failover ignores what is ordered for its spare meanwhile.
fn spare_of(world: &World, plan: PlanId) -> Option<&NodeRecord> {
    let state = &world.cluster.state;
    if !state.level.has(LevelRule::SpareStaysFree) {
        return None;
    }

    let plan = state.plans.get(&plan).filter(|it| it.id.0 > world.raised.0)?;
    let spare = plan.decision.spare.as_ref().filter(|it| **it != plan.decision.from)?;
    state.nodes.get(spare)
}

/// The command is about to take effect.
pub(crate) fn on_command(world: &mut World, Effect { token, plan, action }: &Effect) {
    let (state, node) = (&world.cluster.state, action.node());
    let machine = world.machine(node);
    let is_ordered =
        state.operation(*token).and_then(|it| it.order).is_some_and(|it| it.by != Actor::Cluster);
    let is_drill = state
        .nodes
        .get(node)
        .is_some_and(|it| it.drill.as_ref().is_some_and(|it| !matches!(it.stage, DrillStage::Ended { .. })));
    let spare = plan.and_then(|it| spare_of(world, it)).filter(|it| it.node.name == *node);
    let found = match action {
        _ if spare.is_some_and(|it| it.maintenance.is_some()) => {
            Some(format!("the spare {node} is in maintenance, and gets `{action}`"))
        }
        Action::PowerOn { .. } if !is_ordered && state.level >= Level::SERVICES => {
            let starts = state.residents(node).find(|it| !it.instance.is_held() && state.is_stopped(it));
            starts.map(|it| format!("{} is stopped, and {node} is powered on", it.instance.name))
        }
        Action::PowerOff { .. } if let Some(plan) = plan.and_then(|it| state.plans.get(&it)) => {
            let is_heard = machine.server.system == System::Up && world.cluster.now > machine.since + MINUTE;
            let could_hand_back = world.site.has_holders() && is_heard && machine.holder.can_release();
            let is_ordered_off =
                state.nodes.get(node).is_some_and(|it| it.is_shared() && it.fence_order.is_some());
            // A fence that has begun is never taken back, because its first command may still take effect.
            let is_repeated = plan.intents.iter().any(|it| it.action == *action && it.token != *token);
            (plan.decision.cause == Cause::DidNotStart && could_hand_back && !is_ordered_off && !is_repeated)
                .then(|| format!("{node} could have handed its instance back, and is powered off"))
        }
        Action::PowerOff { .. } if plan.is_none() && (!is_ordered || is_drill) => {
            let is_fenced = state.nodes.get(node).is_some_and(|it| it.proof().is_some());
            let mut own = state.residents(node).map(|it| &it.instance.name);
            let served = own.find(|it| !is_fenced && machine.serves(it, world.site));
            served.map(|name| format!("{node} serves {name}, and is powered off"))
        }
        _ => None,
    };
    report(world, found);
}
