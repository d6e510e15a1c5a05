//! **A failed service costs at most one move, and no healthy node.** It moves only if the policy says so, from a node whose holder has
//! given it up, and not again until an operator has moved it. That node is powered off only if it fails, or does not release in time. A
//! spare that has the addresses is not given up for a service that is slow or does not start. (`docs/services.md`.)

use super::{CheckContext, Checker, DeviceCommand, Fact};
use policies::{Cause, Command, Decision, InstanceId, Milestone, NodeId, Plan, PlanId, Step, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// From an entry to the last decision that does not know of it, in µs, without that decision's own way into the log.
const KNOWN_AFTER: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct FailedServiceChecker {
    given_up: BTreeSet<(NodeId, InstanceId)>,
    moved: BTreeSet<InstanceId>,
    /// When each plan's stop was committed. A plan is `None` once its node has been judged failed.
    stops: BTreeMap<PlanId, Option<u64>>,
    /// Since when the log has shown nothing wrong with a spare that has the addresses.
    sound: BTreeMap<NodeId, u64>,
}

impl Checker for FailedServiceChecker {
    fn name(&self) -> &'static str {
        "failed"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::GaveUp { node, instance } => drop(self.given_up.insert((node.clone(), instance.clone()))),
            Fact::Sent { command: DeviceCommand::PowerOff { node }, .. } => {
                return self.check_power_off(context, node);
            }
            _ => {}
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Command::Lead { step, .. } = &proposal.command {
            self.check_step(context, step)?;
        }
        self.follow(context);
        Ok(())
    }
}

impl FailedServiceChecker {
    fn check_step(&mut self, context: &CheckContext, step: &Step) -> Result<(), String> {
        match step {
            Step::Begin(decision) if decision.cause == Cause::ServiceFailed => {
                return self.check_move(context, decision);
            }
            Step::Replace { decision, .. } => {
                let known = context.now.saturating_sub(context.on_its_way + KNOWN_AFTER);
                if self.sound.get(&decision.from).is_some_and(|since| *since < known) {
                    return Err(format!(
                        "{} is given up, although only its service is unwell",
                        decision.from
                    ));
                }
            }
            Step::Place { plan, .. } => {
                let decision = context.state.plans.get(plan).map(|plan| &plan.decision);
                match decision.and_then(|it| Some((it.instance.as_ref()?, &it.cause))) {
                    Some((instance, Cause::ServiceFailed)) => {
                        context.sometimes("a failed service is moved");
                        self.moved.insert(instance.clone());
                    }
                    Some((instance, Cause::Ordered)) => drop(self.moved.remove(instance)),
                    Some(_) | None => {}
                }
            }
            Step::Fail { .. } => context.sometimes("a failover ends as failed"),
            _ => {}
        }
        Ok(())
    }

    fn check_move(&self, context: &CheckContext, decision: &Decision) -> Result<(), String> {
        let (from, Some(instance)) = (&decision.from, &decision.instance) else {
            return Err(format!("{} is fenced for a failed service", decision.from));
        };
        let why =
            if !context.state.policies.get(&decision.policy.0).is_some_and(|it| it.policy.services.moves) {
                "the policy does not move services"
            } else if !self.given_up.contains(&(from.clone(), instance.clone())) {
                "its holder has not given it up"
            } else if self.moved.contains(instance) {
                "it was moved for that before"
            } else {
                return Ok(());
            };
        Err(format!("{instance} is moved from {from} as a failed service, but {why}"))
    }

    fn check_power_off(&self, context: &CheckContext, node: &NodeId) -> Result<(), String> {
        let is_for_service =
            |it: &&Plan| it.decision.cause == Cause::ServiceFailed && it.decision.from == *node;
        let Some(plan) = context.state.plan_of_node(node).filter(is_for_service) else { return Ok(()) };
        // Clocks differ by less than 2 %.
        let deadline = plan.decision.shutdown.unwrap_or_default().0 * 980;
        match self.stops.get(&plan.id) {
            Some(stop) if stop.is_none_or(|at| context.now - at >= deadline) => Ok(()),
            Some(_) | None => Err(format!("{} powers off {node}, whose only fault is its service", plan.id)),
        }
    }

    fn follow(&mut self, context: &CheckContext) {
        let state = &context.state;
        self.moved.retain(|instance| state.instances.contains_key(instance));
        let has_failed =
            |node: &NodeId| state.nodes.get(node).is_none_or(|it| matches!(it.verdict, Verdict::Failed(_)));
        let before = std::mem::take(&mut self.sound);
        for plan in state.running() {
            if plan.service_stop().is_some() {
                let stop = self.stops.entry(plan.id).or_insert(Some(context.now));
                stop.take_if(|_| has_failed(&plan.decision.from));
            }
            if let Some(spare) = &plan.decision.spare
                && plan.reached() >= Some(Milestone::AddressesAdded)
                && !has_failed(spare)
                && state.nodes.get(spare).is_some_and(|it| !it.has_silent_holder())
            {
                self.sound.insert(spare.clone(), before.get(spare).copied().unwrap_or(context.now));
            }
        }
    }
}
