//! **The brakes hold.** No fence is begun by the program itself while the cluster is disarmed, none without an operator's order
//! while the node is in maintenance, and never more at a time, or within ten minutes, than the policy allows.

use super::{CheckContext, Checker, Fact, rename_key};
use policies::{Cause, Command, Decision, LeaderEpoch, Level, Millis, NodeId, PlanId, Step, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// The window of `fences_per_10min_max`, less what two members' clocks and the log may differ by.
const WINDOW: Millis = Millis(590_000);
/// Below level 3 only the leader heeds a maintenance. From that entry to its last decision that does not know of it, in µs: longer
/// than any pause of a member.
const KNOWN_AFTER: u64 = 7_000_000;

#[derive(Debug, Default)]
pub(super) struct BrakesChecker {
    begun: Vec<BegunFence>,
    /// When each maintenance began, and under which level.
    maintained: BTreeMap<NodeId, (u64, Level)>,
}

#[derive(Debug)]
struct BegunFence {
    node: NodeId,
    at: u64,
    leader: LeaderEpoch,
    stamp: Wall,
}

impl Checker for BrakesChecker {
    fn name(&self) -> &'static str {
        "brakes"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Some((old, new)) = context.renamed(fact) {
            rename_key(&mut self.maintained, old, new);
            self.begun.iter_mut().filter(|it| it.node == *old).for_each(|it| it.node.clone_from(new));
        }
        let nodes = &context.state.nodes;
        self.maintained.retain(|node, _| nodes.get(node).is_some_and(|it| it.maintenance().is_some()));
        for record in nodes.values().filter(|it| it.maintenance().is_some()) {
            self.maintained.entry(record.node.name.clone()).or_insert((context.now, context.state.level));
        }
        match &proposal.command {
            Command::Lead { step: Step::Begin(decision) | Step::Replace { decision, .. }, .. } => {
                self.begins(context, decision)
            }
            Command::Lead {
                step:
                    Step::Operate { owner: policies::OperationOwner::Failover(plan), .. }
                    | Step::Intend { plan, .. },
                leader,
            } => self.acts(context, *plan, *leader, proposal.at),
            _ => Ok(()),
        }
    }
}

fn is_by_operator(context: &CheckContext, decision: &Decision) -> bool {
    let order =
        decision.instance.as_ref().and_then(|name| context.state.instances.get(name)?.evacuate.as_ref());
    decision.cause == Cause::Ordered && order.is_none_or(|it| !it.order.by.is_owner())
}

impl BrakesChecker {
    fn begins(&self, context: &CheckContext, decision: &Decision) -> Result<(), String> {
        let Some(policy) = context.state.policies.get(&decision.policy.0) else { return Ok(()) };
        let (now, max) = (context.state.fences_in_flight(), policy.policy.brakes.fences_in_flight_max);
        let is_maintained = self.maintained.get(&decision.from).is_some_and(|(since, _)| {
            context.state.level >= Level::SERVICES || context.now - since > KNOWN_AFTER + context.on_its_way
        });
        if now > max {
            Err(format!("{now} fences are under way, at most {max} may be"))
        } else if decision.cause != Cause::Ordered && !context.state.armed.armed {
            Err(format!("{} is fenced although the cluster is disarmed", decision.from))
        } else if is_maintained && !is_by_operator(context, decision) {
            Err(format!("{} is fenced although it is in maintenance", decision.from))
        } else {
            Ok(())
        }
    }

    /// A plan's first step is the fence that counts.
    fn acts(
        &mut self,
        context: &CheckContext,
        plan: PlanId,
        leader: LeaderEpoch,
        stamp: Wall,
    ) -> Result<(), String> {
        let Some(plan) = context.state.plans.get(&plan).filter(|plan| plan.intents.len() == 1) else {
            return Ok(());
        };
        let node = &plan.decision.from;
        // A spare that was given up has the instance's volumes, so nothing is left to call off.
        if self.maintained.get(node).is_some_and(|(_, level)| *level >= Level::SERVICES)
            && plan.decision.cause != Cause::DidNotStart
            && !is_by_operator(context, &plan.decision)
        {
            return Err(format!(
                "{} goes on although {node} went into maintenance before its first step",
                plan.id
            ));
        }
        let Some(policy) = context.state.policies.get(&plan.decision.policy.0) else { return Ok(()) };
        // A new leader dates older fences by the cluster's time, which jumps if most wall clocks do.
        self.begun.retain(|it| {
            context.now - it.at < WINDOW.0 * 1000 && (it.leader == leader || stamp.since(it.stamp) < WINDOW)
        });
        self.begun.push(BegunFence { node: node.clone(), at: context.now, leader, stamp });
        let nodes: BTreeSet<&NodeId> = self.begun.iter().map(|it| &it.node).collect();
        let max = policy.policy.brakes.fences_per_10min_max;
        match u32::try_from(nodes.len()) {
            Ok(begun) if begun <= max => Ok(()),
            Ok(_) | Err(_) => Err(format!("{nodes:?} were fenced within ten minutes, at most {max} may be")),
        }
    }
}
