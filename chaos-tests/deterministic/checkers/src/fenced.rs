//! **No write of the old node lands after the proof.** A node that a failover has left cannot write the instance's volumes again until the
//! instance is assigned to it anew, whatever is released, unblocked or preempted meanwhile. `attach` judges the moment of the proof. (R3.)

use super::{CheckContext, Checker, Fact};
use policies::{Action, NodeId, Plan, PlanId, ProofMethod, VolumeId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct FencedChecker {
    cut_off: BTreeMap<(NodeId, VolumeId), PlanId>,
}

impl Checker for FencedChecker {
    fn name(&self) -> &'static str {
        "fenced"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Session { node, volume, open: true } = fact
            && let Some(plan) = self.cut_off.get(&(node.clone(), volume.clone()))
        {
            return Err(format!("{node} writes {volume} after the proof of {plan}"));
        }
        let Some(plan) = context.placed(fact) else { return Ok(()) };
        let Some(record) = plan.decision.instance.as_ref().and_then(|it| context.state.instances.get(it))
        else {
            return Ok(());
        };
        for it in &record.instance.volumes {
            self.cut_off.insert((plan.decision.from.clone(), it.volume.clone()), plan.id);
            self.cut_off.remove(&(record.node.clone(), it.volume.clone()));
        }
        note_proof(context, plan);
        Ok(())
    }
}

fn note_proof(context: &CheckContext, plan: &Plan) {
    let is_alone =
        plan.proof.as_ref().is_some_and(|it| matches!(it.accepted(), ProofMethod::IsolationAlone { .. }));
    if !is_alone || !context.truth.powered.contains(&plan.decision.from) {
        return;
    }
    for intent in plan.intents.iter().filter(|it| it.is_done()) {
        match intent.action {
            Action::Revoke { .. } => context.sometimes("a running node is fenced by the blocklist"),
            Action::Preempt { .. } => context.sometimes("a running node is fenced by a preemption"),
            _ => {}
        }
    }
}
