//! Which step comes next for a service that is down, and when.

use crate::model::Plan;
use crate::state::holders::stops::STOP_WITH_ERRORS_MAX;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{Dependency, DependencyFault, EscalationStep, ServiceState, Symptom, Wall};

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

        let plan = self.plan_of_instance(&record.instance.name);
        let is_move_announced = of_holder.as_ref().is_some_and(|it| it.step == EscalationStep::Move);

        let of_leader = match plan.filter(|it| it.service_start().is_none()) {
            Some(plan) => fence_after_stop(plan, home.faults_of(record)),
            None if is_move_announced => None,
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
            ServiceState::Restarting { .. } => pending("if its restarts are used up".to_owned()),
            ServiceState::Starting { trouble: Some(_) } => {
                pending("if its restarts are used up, or its start outlasts services.start_max".to_owned())
            }
            ServiceState::Starting { trouble: None }
            | ServiceState::Running
            | ServiceState::Stopping { .. } => None,
        }
    }
}

fn fence_after_stop(plan: &Plan, faults: &[DependencyFault]) -> Option<Escalation> {
    let (stop, node) = (plan.open_service_stop()?, &plan.decision.from);
    let has_dead_volume = plan.decision.fault.is_some()
        && faults.iter().any(|it| it.is_confirmed && matches!(it.dependency, Dependency::Volume { .. }));
    let limit = if has_dead_volume { STOP_WITH_ERRORS_MAX } else { plan.decision.shutdown? };

    Some(Escalation {
        step: EscalationStep::Fence,
        at: Some(Wall(stop.at.0.saturating_add(limit.0))),
        condition: format!("unless {node} releases the service"),
    })
}
