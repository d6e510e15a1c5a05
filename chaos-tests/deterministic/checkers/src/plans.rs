//! **One running plan for each node, instance and spare, and no plan goes back.** (R4, R6, R7.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, Phase, PlanId, Step};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct PlansChecker {
    phases: BTreeMap<PlanId, Phase>,
}

/// Whether a plan may go from one phase to the other, at once or with phases between that nobody has seen.
fn leads_to(from: Phase, to: Phase) -> bool {
    match to {
        Phase::Aborted => from != Phase::Reserved && !from.is_over(),
        Phase::Failed => from == Phase::Starting,
        // Only before anything was done (R6).
        Phase::Cancelled => from == Phase::Reserved,
        Phase::Replaced => matches!(from, Phase::Moving | Phase::Starting),
        Phase::Reserved
        | Phase::Stopping
        | Phase::Fencing
        | Phase::Moving
        | Phase::Starting
        | Phase::Done => !from.is_over() && from < to,
    }
}

impl Checker for PlansChecker {
    fn name(&self) -> &'static str {
        "plans"
    }

    fn forget_history(&mut self) {
        self.phases.clear();
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        match proposal.command.unforced() {
            Command::Abort { .. } => context.sometimes("a failover is aborted"),
            Command::ConfirmStep { .. } => context.sometimes("a step is confirmed"),
            Command::Lead { step: Step::ExpireOrder { .. }, .. } => context.sometimes("an order expires"),
            _ => {}
        }
        let (mut nodes, mut instances) = (BTreeSet::new(), BTreeSet::new());
        for plan in context.state.running() {
            for node in BTreeSet::from_iter(std::iter::once(&plan.decision.from).chain(&plan.decision.spare))
            {
                if !nodes.insert(node) {
                    return Err(format!("{node} takes part in two plans, one of them {}", plan.id));
                }
            }
            if plan.decision.instance.as_ref().is_some_and(|instance| !instances.insert(instance)) {
                return Err(format!("{:?} is moved by two plans", plan.decision.instance));
            }
        }
        for plan in context.state.plans.values() {
            match self.phases.insert(plan.id, plan.phase) {
                Some(before) if before != plan.phase && !leads_to(before, plan.phase) => {
                    return Err(format!("{} went from {before} to {}", plan.id, plan.phase));
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}
