//! **Only a true release replaces the power-off.** The stop of a planned move ends well only after the old holder has carried out that
//! very step, and no stop of a unit has failed. When the instance moves on, that node has nothing, and the plan never powers it off, unless its switch
//! cannot show that the port is closed. (R3.)

use super::{CheckContext, Checker, DeviceCommand, Fact, Impairment};
use policies::{Action, Command, Intent, LogIndex, NodeId, Plan, ProofMethod, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct ReleasedChecker {
    carried_out: BTreeSet<(NodeId, LogIndex)>,
}

impl Checker for ReleasedChecker {
    fn name(&self) -> &'static str {
        "released"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Released { node, token }
                if context.truth.was_impaired_since(node, Impairment::FailedStop, context.now) =>
            {
                return Err(format!(
                    "{node} confirms release {token}, although the stop of its unit has failed"
                ));
            }
            Fact::Released { node, token } => drop(self.carried_out.insert((node.clone(), *token))),
            Fact::Sent {
                command: DeviceCommand::PowerOff { node } | DeviceCommand::ShutDown { node },
                ..
            } => {
                let plan = context.state.plan_of_node(node).filter(|plan| plan.decision.from == *node);
                let is_unproven =
                    |it: &Intent| matches!(it.action, Action::ClosePort { .. }) && it.is_unproven();
                let plan = plan.filter(|plan| !plan.intents.iter().any(is_unproven));
                if let Some(plan) = plan.filter(|plan| plan.service_stop().is_some_and(Intent::is_done)) {
                    return Err(format!("{} powers off {node}, which has released everything", plan.id));
                }
            }
            _ => {}
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        context.state.running().try_for_each(|plan| self.check_stop(plan))?;
        match &proposal.command {
            Command::Lead { step: Step::Place { plan, .. }, .. } => {
                context.state.plans.get(plan).map_or(Ok(()), |plan| check_placed(context, plan))
            }
            _ => Ok(()),
        }
    }
}

impl ReleasedChecker {
    fn check_stop(&self, plan: &Plan) -> Result<(), String> {
        let from = &plan.decision.from;
        match plan.service_stop().filter(|stop| stop.is_done()) {
            Some(stop) if !self.carried_out.contains(&(from.clone(), stop.token)) => {
                Err(format!("{} counts {} as done, but {from} has not carried it out", plan.id, stop.token))
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn check_placed(context: &CheckContext, plan: &Plan) -> Result<(), String> {
    let (from, stop) = (&plan.decision.from, plan.service_stop());
    if plan.proof.as_ref().is_none_or(|proof| *proof.accepted() != ProofMethod::Released) {
        if stop.is_some() {
            context.sometimes("a planned move becomes a fence");
        }
        return Ok(());
    }
    if !stop.is_some_and(Intent::is_done) {
        return Err(format!("{} goes on without a power-off and without a release", plan.id));
    }
    context.sometimes("a service moves without a power-off");
    match context.truth.parts.iter().find(|(node, _)| node == from) {
        Some((_, part)) => Err(format!("{} goes on without a power-off, but {from} has {part}", plan.id)),
        None => Ok(()),
    }
}
