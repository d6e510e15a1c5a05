//! **A failed service costs at most one move, and no spare.** It moves only if the policy says so, if its units or its file system have
//! really failed, from a node whose holder has reported it as failed, and not again until it has moved otherwise. A spare that is told to
//! start an instance is given up only if it cannot be heard or has a fault of its own: not for a damaged volume, a slow check, or a service
//! that is slow or does not start. One that has an outage may also hand the instance back to a spare that could not test that.
//! `power` judges what that costs the nodes, and `dependencies` the decisions that name a fault. (`docs/services.md`.)

use super::{CheckContext, Checker, Fact, Impairment, Outage};
use policies::{Cause, Command, Decision, InstanceId, NodeId, PlanId, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct FailedServiceChecker {
    given_up: BTreeSet<(NodeId, InstanceId)>,
    moved: BTreeSet<InstanceId>,
}

impl Checker for FailedServiceChecker {
    fn name(&self) -> &'static str {
        "failed"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::GaveUp { node, instance } = fact {
            self.given_up.insert((node.clone(), instance.clone()));
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Command::Lead { step, .. } = &proposal.command {
            self.check_step(context, step)?;
        }
        self.moved.retain(|instance| context.state.instances.contains_key(instance));
        Ok(())
    }
}

impl FailedServiceChecker {
    fn check_step(&mut self, context: &CheckContext, step: &Step) -> Result<(), String> {
        match step {
            Step::Begin(decision) | Step::Replace { decision, .. } if decision.fault.is_some() => {}
            Step::Begin(decision) if decision.cause == Cause::ServiceFailed => {
                return self.check_move(context, decision);
            }
            Step::Replace { plan, decision } => return check_replacement(context, *plan, decision),
            Step::Place { plan, .. } => {
                let decision = context.state.plans.get(plan).map(|plan| &plan.decision);
                match decision.and_then(|it| Some((it.instance.as_ref()?, &it.cause, &it.fault))) {
                    Some((instance, Cause::ServiceFailed, None)) => {
                        context.sometimes("a failed service is moved");
                        self.moved.insert(instance.clone());
                    }
                    Some((_, Cause::DidNotStart, _)) | None => {}
                    Some((instance, ..)) => {
                        self.moved.remove(instance);
                    }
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
        let has_failed = [Impairment::BrokenService, Impairment::AbortedFileSystem]
            .into_iter()
            .any(|impairment| context.truth.was_impaired_since(from, impairment, 0));

        let why =
            if !context.state.policies.get(&decision.policy.0).is_some_and(|it| it.policy.services.moves) {
                "the policy does not move services"
            } else if !has_failed {
                "neither its units nor its file system have failed"
            } else if !self.given_up.contains(&(from.clone(), instance.clone())) {
                "its holder has not given it up"
            } else if self.moved.contains(instance) {
                "it was moved for that before"
            } else {
                return Ok(());
            };
        Err(format!("{instance} is moved from {from} as a failed service, but {why}"))
    }
}

fn check_replacement(context: &CheckContext, old: PlanId, decision: &Decision) -> Result<(), String> {
    if decision.shutdown.is_some() {
        context.sometimes("a spare hands an instance back");
    }

    // Before that, the spare is given up because the devices do not give it the volumes or networks.
    let was_told_to_start = context.state.plans.get(&old).is_some_and(|plan| plan.service_start().is_some());
    let (spare, decided_at) = (&decision.from, context.decided_at());
    let has_fault = [Impairment::Unheard, Impairment::CannotStart]
        .into_iter()
        .any(|impairment| context.truth.may_seem_impaired(spare, impairment, decided_at));

    if was_told_to_start && !has_fault && !is_giveback_for_outage(context, decision) {
        return Err(format!("{spare} is given up, although it is heard and has no fault of its own"));
    }
    Ok(())
}

/// True if the spare keeps its power, and has had an outage that was its own or that the next spare could not test.
fn is_giveback_for_outage(context: &CheckContext, decision: &Decision) -> bool {
    let (spare, at) = (&decision.from, context.decided_at());
    let is_own = context.may_seem_at_fault(spare, Outage::ALL, at);
    let cannot_test = |next: &NodeId| context.truth.may_seem_impaired(next, Impairment::Unheard, at);
    let is_untested =
        context.may_seem_to_have(spare, Outage::ALL, at) && decision.spare.iter().any(cannot_test);

    decision.is_giveback() && (is_own || is_untested)
}
