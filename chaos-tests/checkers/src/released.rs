//! **Only a true release replaces the power-off.** The stop of a planned move ends well only after the old holder has carried out that
//! very step. When the instance moves on, that node has nothing, and the plan never powers it off. (R3.)

use super::{Checker, Deed, Fact, Scene};
use policies::{Accepted, Command, Intent, LogIndex, NodeId, Plan, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Released {
    carried_out: BTreeSet<(NodeId, LogIndex)>,
}

impl Checker for Released {
    fn name(&self) -> &'static str {
        "released"
    }

    fn see(&mut self, scene: &Scene, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Released { node, token } => drop(self.carried_out.insert((node.clone(), *token))),
            Fact::Sent { deed: Deed::PowerOff { node } | Deed::ShutDown { node }, .. } => {
                let plan = scene.state.plan_of_node(node).filter(|plan| plan.decision.from == *node);
                if let Some(plan) = plan.filter(|plan| plan.service_stop().is_some_and(Intent::is_done)) {
                    return Err(format!("{} powers off {node}, which has released everything", plan.id));
                }
            }
            _ => {}
        }
        let Some((_, proposal)) = scene.entry(fact) else { return Ok(()) };
        scene.state.running().try_for_each(|plan| self.check_stop(plan))?;
        match &proposal.command {
            Command::Lead { step: Step::Place { plan, .. }, .. } => {
                scene.state.plans.get(plan).map_or(Ok(()), |plan| check_placed(scene, plan))
            }
            _ => Ok(()),
        }
    }
}

impl Released {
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

fn check_placed(scene: &Scene, plan: &Plan) -> Result<(), String> {
    let (from, stop) = (&plan.decision.from, plan.service_stop());
    if plan.proof.as_ref().is_none_or(|proof| *proof.accepted() != Accepted::Released) {
        if stop.is_some() {
            scene.sometimes("a planned move becomes a fence");
        }
        return Ok(());
    }
    if !stop.is_some_and(Intent::is_done) {
        return Err(format!("{} goes on without a power-off and without a release", plan.id));
    }
    scene.sometimes("a service moves without a power-off");
    match scene.truth.parts.iter().find(|(node, _)| node == from) {
        Some((_, part)) => Err(format!("{} goes on without a power-off, but {from} has {part}", plan.id)),
        None => Ok(()),
    }
}
