//! **A service leaves a node for a link, a gateway or a volume only if the fault is that node's.** The node has really had the fault, and the
//! chosen spare has not. An outage of all nodes moves nothing, also while the service's node takes longer than the others to recover. Until
//! an operator moves it, an instance leaves at most two nodes on which it had started, and below cluster level 5 it does not go back to one
//! of them. No run lasts the hour after which it may. `power` judges the fences. (`docs/services.md`.)

use super::{CheckContext, Checker, Fact, Outage};
use policies::{
    Cause, Command, Decision, Dependency, InstanceId, LevelRule, NodeId, Plan, ProofMethod, Step, Waiting,
};
use std::collections::BTreeMap;

const MOVES_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct DependenciesChecker {
    /// The nodes that each instance has left for a fault since an operator last moved it.
    left: BTreeMap<InstanceId, Vec<NodeId>>,
}

impl Checker for DependenciesChecker {
    fn name(&self) -> &'static str {
        "dependencies"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        self.left.retain(|instance, _| context.state.instances.contains_key(instance));
        if let Some(plan) = context.placed(fact) {
            self.note_placement(context, plan);
        }

        let Command::Lead { step, .. } = &proposal.command else { return Ok(()) };
        for step in step.each() {
            match step {
                Step::Begin(decision) | Step::Replace { decision, .. } => self.check(context, decision)?,
                Step::Withhold { why: Waiting::SharedFault { .. }, .. } => {
                    context.sometimes("a service waits for the end of a shared outage");
                }
                Step::Withhold { why: Waiting::Recovering { .. }, .. } => {
                    context.sometimes("a node recovers from an outage later than the spares");
                }
                Step::Withhold { why: Waiting::MovedRecently { .. }, .. } => {
                    context.sometimes("a service has moved for a fault too recently");
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl DependenciesChecker {
    fn note_placement(&mut self, context: &CheckContext, plan: &Plan) {
        let decision = &plan.decision;
        let Some(instance) = &decision.instance else { return };

        if decision.cause == Cause::Ordered {
            self.left.remove(instance);
        } else if decision.fault.is_some() {
            self.left.entry(instance.clone()).or_default().push(decision.from.clone());
            if plan.proof.as_ref().is_some_and(|it| *it.accepted() == ProofMethod::Released) {
                context.sometimes("a service leaves a node with a fault, which stays on");
            }
        }
    }

    fn check(&self, context: &CheckContext, decision: &Decision) -> Result<(), String> {
        let (from, Some(fault)) = (&decision.from, &decision.fault) else { return Ok(()) };
        let dependency = &fault.dependency;
        let (Some(instance), Some(spare)) = (&decision.instance, &decision.spare) else {
            return Err(format!("{from} is fenced for {dependency}, and nothing moves"));
        };

        check_blame(context, dependency, from, spare)
            .and_then(|()| self.check_limits(context, decision, instance, spare))
            .map_err(|why| format!("{instance} moves from {from} to {spare} for {dependency}, but {why}"))
    }

    fn check_limits(
        &self,
        context: &CheckContext,
        decision: &Decision,
        instance: &InstanceId,
        spare: &NodeId,
    ) -> Result<(), &'static str> {
        let left = self.left.get(instance).map(Vec::as_slice).unwrap_or_default();
        if left.contains(spare) && !context.state.level.has(LevelRule::ReturnAfterTest) {
            return Err("it has left that spare for a fault");
        }

        // A failover only rolls forward (R4), so no limit keeps an instance on a spare that cannot start it.
        if decision.cause == Cause::DidNotStart {
            return Ok(());
        }

        let policy = context.state.policies.get(&decision.policy.0);
        if policy.is_some_and(|it| it.policy.services.move_on_node_fault == Some(false)) {
            return Err("the policy moves no service for a fault");
        }
        if left.len() >= MOVES_MAX {
            return Err("it has moved for faults twice");
        }
        Ok(())
    }
}

fn check_blame(
    context: &CheckContext,
    dependency: &Dependency,
    from: &NodeId,
    spare: &NodeId,
) -> Result<(), &'static str> {
    let (history, outages, at) =
        (&context.truth.outages, Outage::affecting(dependency), context.decided_at());
    let span = match history.last_span(from, outages, at) {
        Some(span) if context.may_seem_to_have(from, outages, at) => span,
        Some(_) | None => return Err("that works on the old node"),
    };

    let tested_since = span.start.max(context.reported_since(spare, at));
    if history.between(tested_since, at).all(|it| it.has(spare, outages)) {
        return Err("that fails on the spare too");
    }
    if context.is_recovering(from, outages, at) {
        return Err("all nodes have had that fault, and the old one has had no time to recover");
    }
    Ok(())
}
