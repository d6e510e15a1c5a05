//! Which step comes next for a service that is down, and when.

use super::coverage::failure_counts;
use crate::engine::view::View;
use crate::model::{Cause, Plan};
use crate::policy::{After, Mode, Policy};
use crate::rules::gates::checks::Checks;
use crate::rules::gates::{self, GateInput, Trigger};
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

/// The steps that are pending, mildest first. What holds one back, such as a missing spare, is among the instance's reasons for waiting.
pub fn escalations(state: &ClusterState, view: &View, record: &InstanceRecord) -> Vec<Escalation> {
    let host = state.nodes.get(&record.node).filter(|it| !it.is_down());
    let (Some(host), Some(policy)) = (host, state.policy_of(record)) else { return vec![] };

    Service { state, view, record, host, policy: &policy.policy }.escalations()
}

struct Service<'a> {
    state: &'a ClusterState,
    view: &'a View,
    record: &'a InstanceRecord,
    host: &'a NodeRecord,
    policy: &'a Policy,
}

impl Service<'_> {
    fn escalations(&self) -> Vec<Escalation> {
        let is_move = |it: &Escalation| it.step == EscalationStep::Move;
        let is_taken = |it: &Escalation| !is_move(it) || self.would_move();
        let of_holder = self.holders_escalation().filter(is_taken);

        let plan = self.state.plan_of_instance(&self.record.instance.name);
        let of_leader = match plan.filter(|it| it.service_start().is_none()) {
            Some(plan) => self.fence_after_stop(plan),
            None if of_holder.as_ref().is_some_and(is_move) => None,
            None => self.pending_move().filter(is_taken),
        };

        of_holder.into_iter().chain(of_leader).collect()
    }

    fn would_move(&self) -> bool {
        // The gate of the dependencies is closed until the spares have tested a fault, which is the step's own condition. This cause skips it.
        let are_gates_open = self.passes_gates(Trigger::Failure, &Cause::Silent);

        are_gates_open && self.acts_without_operator() && self.state.replica_obstacle(self.record).is_none()
    }

    fn acts_without_operator(&self) -> bool {
        let acting = &self.policy.acting;
        match acting.mode_in(&acting.hour(self.view.at)) {
            Mode::Automatic => true,
            Mode::Approval => matches!(acting.unapproved_after, After::Time(_)),
            Mode::Shadow => false,
        }
    }

    fn passes_gates(&self, trigger: Trigger, cause: &Cause) -> bool {
        let Service { state, view, record, host, policy } = *self;
        let brakes = &policy.brakes;

        let limits = || {
            let counts = failure_counts(state, view);
            if trigger == Trigger::Failure {
                counts.limits_if_failed(host, brakes)
            } else {
                counts.limits_beside(&host.node.name, brakes)
            }
        };

        let input = GateInput {
            state,
            now: view.at,
            trigger,
            cause,
            instance: Some(record),
            from: host,
            brakes,
            limits: &limits,
        };
        gates::pass(&input, Checks::StateOnly).is_ok()
    }

    fn holders_escalation(&self) -> Option<Escalation> {
        let step = self.host.holding_of(self.record)?.escalation?.step;
        if self.host.has_silent_holder() {
            return None;
        }

        let condition = match step {
            EscalationStep::Restart => "unless it recovers",
            EscalationStep::Move if !self.state.may_move_failed_service(self.record) => return None,
            EscalationStep::Kill | EscalationStep::Move | EscalationStep::Fence => "unless its units stop",
        };
        let at = self.host.escalates_at(self.record);
        Some(self.after_neighbours(Escalation { step, at, condition: condition.to_owned() }))
    }

    /// The power is cut only once the node's other instances have left (R11), and nobody knows when that is.
    fn after_neighbours(&self, escalation: Escalation) -> Escalation {
        if escalation.step != EscalationStep::Fence {
            return escalation;
        }

        let neighbours =
            self.state.neighbours_in_the_way(&self.record.node, Some(&self.record.instance.name));
        if neighbours.is_empty() {
            return escalation;
        }

        let names = Vec::from_iter(neighbours.iter().map(ToString::to_string)).join(", ");
        let condition = format!("{}; first, {names} must leave the node", escalation.condition);
        Escalation { at: None, condition, ..escalation }
    }

    fn pending_move(&self) -> Option<Escalation> {
        let Service { state, view, record, host, policy } = *self;
        let holding = host.holding_of(record)?;
        let pending = |condition| Some(Escalation { step: EscalationStep::Move, at: None, condition });

        let limits = holding.faults.iter().map(|it| policy.fault_limits().of(&it.dependency, it.symptom));
        if let Some(limit) = limits.min() {
            if state.limit_on_fault_moves(record, view.at).is_some() {
                return None;
            }
            if holding.has_confirmed_fault() {
                return pending("as soon as a spare that does not have the fault can take it".to_owned());
            }
            return pending(format!("once the fault has lasted {limit}, and a spare does not have it"));
        }

        if !state.may_move_failed_service(record) {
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

    fn fence_after_stop(&self, plan: &Plan) -> Option<Escalation> {
        let stop = plan.open_service_stop()?;

        let is_for_fault = plan.decision.fault.is_some();
        let trigger = if is_for_fault { Trigger::StopWithFault } else { Trigger::StopPending };
        if !self.passes_gates(trigger, &plan.decision.cause) {
            return None;
        }

        let mut limit = plan.decision.shutdown?;
        if is_for_fault {
            let faults = self.host.faults_of(self.record);
            limit = faults.iter().filter_map(|it| time_to_release(it, self.policy)).fold(limit, Ord::min);
        }

        Some(self.after_neighbours(Escalation {
            step: EscalationStep::Fence,
            at: Some(Wall(stop.at.0.saturating_add(limit.0))),
            condition: format!("unless {} releases the service", plan.decision.from),
        }))
    }
}
