//! Which step comes next for a service that is down, and when.

use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{EscalationStep, NodeId, ServiceState, Symptom, Wall};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Escalation {
    pub step: EscalationStep,
    /// Absent if it depends on the condition alone.
    pub at: Option<Wall>,
    /// The rest of a sentence that begins with the step.
    pub condition: String,
}

impl ClusterState {
    /// The steps that are pending, mildest first. What holds one back, such as a missing spare, is among the instance's reasons for waiting.
    pub fn escalations(&self, record: &InstanceRecord, now: Wall) -> Vec<Escalation> {
        let Some(home) = self.nodes.get(&record.node).filter(|it| !it.is_down()) else { return vec![] };
        let of_holder = self.holders_escalation(record, home);

        let of_leader = match self.plan_of_instance(&record.instance.name) {
            Some(plan) => plan.open_service_stop().zip(plan.decision.shutdown).map(|(stop, limit)| {
                fence_after_stop(&plan.decision.from, Wall(stop.at.0.saturating_add(limit.0)))
            }),
            None if of_holder.as_ref().is_some_and(|it| it.step == EscalationStep::Move) => None,
            None => self.pending_move(record, home, now),
        };
        of_holder.into_iter().chain(of_leader).collect()
    }

    fn holders_escalation(&self, record: &InstanceRecord, home: &NodeRecord) -> Option<Escalation> {
        let step = home.holding_of(record)?.escalation?.step;
        let at = home.holder.as_ref().filter(|it| !it.is_silent)?.escalates_at;

        let condition = match step {
            EscalationStep::Restart => "unless it recovers",
            EscalationStep::Move if !self.may_move_failed_service(record) => return None,
            EscalationStep::Kill | EscalationStep::Move | EscalationStep::Fence => "unless its units stop",
        };
        Some(Escalation { step, at, condition: condition.to_owned() })
    }

    fn pending_move(&self, record: &InstanceRecord, home: &NodeRecord, now: Wall) -> Option<Escalation> {
        let policy = &self.policy_of(record).filter(|_| home.maintenance.is_none())?.policy;
        let holding = home.holding_of(record)?;
        let pending = |condition| Some(Escalation { step: EscalationStep::Move, at: None, condition });

        if !holding.faults.is_empty() {
            if self.limit_on_fault_moves(record, now).is_some() {
                return None;
            }
            let (limits, has_error) =
                (policy.fault_limits(), holding.faults.iter().any(|it| it.symptom == Symptom::Error));
            let limit = if has_error { limits.error } else { limits.silence };
            return pending(format!("once the fault has lasted {limit}, and a spare does not have it"));
        }

        if !self.may_move_failed_service(record) {
            return None;
        }
        match holding.state {
            ServiceState::Failed { .. } => pending("as soon as a spare can take it".to_owned()),
            ServiceState::Restarting { .. } | ServiceState::Starting { trouble: Some(_) } => {
                pending("once its restarts are used up".to_owned())
            }
            ServiceState::Starting { trouble: None }
            | ServiceState::Running
            | ServiceState::Stopping { .. } => None,
        }
    }
}

fn fence_after_stop(node: &NodeId, deadline: Wall) -> Escalation {
    let condition = format!("unless {node} releases the service");
    Escalation { step: EscalationStep::Fence, at: Some(deadline), condition }
}
