//! Which step comes next for a service that is down, and when.

use crate::model::Plan;
use crate::state::holders::stops::time_to_release;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{EscalationStep, ServiceState, Wall};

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
        let is_automatic = self.policy_of(record).is_some_and(|it| it.policy.acting.is_automatic_at(now));
        let would_move = is_automatic && self.may_act_on(home) && self.replica_obstacle(record).is_none();

        let of_holder =
            self.holders_escalation(record, home).filter(|it| would_move || it.step != EscalationStep::Move);

        let plan = self.plan_of_instance(&record.instance.name);
        let is_move_announced = of_holder.as_ref().is_some_and(|it| it.step == EscalationStep::Move);

        let of_leader = match plan.filter(|it| it.service_start().is_none()) {
            Some(plan) => self.fence_after_stop(plan, record, home),
            None if is_move_announced || !would_move => None,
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
        let policy = &self.policy_of(record)?.policy;
        let holding = home.holding_of(record)?;
        let pending = |condition| Some(Escalation { step: EscalationStep::Move, at: None, condition });

        let limits = holding.faults.iter().map(|it| policy.fault_limits().of(&it.dependency, it.symptom));
        if let Some(limit) = limits.min() {
            if self.limit_on_fault_moves(record, now).is_some() {
                return None;
            }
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

    fn fence_after_stop(
        &self,
        plan: &Plan,
        record: &InstanceRecord,
        home: &NodeRecord,
    ) -> Option<Escalation> {
        let (stop, policy) = (plan.open_service_stop()?, &self.policy_of(record)?.policy);

        let is_for_fault = plan.decision.fault.is_some();
        if self.storage_outage(record).is_some() || (is_for_fault && !self.may_act_on(home)) {
            return None;
        }

        let mut limit = plan.decision.shutdown?;
        if is_for_fault {
            limit = home
                .faults_of(record)
                .iter()
                .filter_map(|it| time_to_release(it, policy))
                .fold(limit, Ord::min);
        }

        Some(Escalation {
            step: EscalationStep::Fence,
            at: Some(Wall(stop.at.0.saturating_add(limit.0))),
            condition: format!("unless {} releases the service", plan.decision.from),
        })
    }

    fn may_act_on(&self, home: &NodeRecord) -> bool {
        self.armed.armed && home.maintenance.is_none()
    }
}
