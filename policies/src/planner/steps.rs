//! Advances one step of a failover: records its intent (R1), executes it, retries it, and lets it wait for older commands (R5).

use crate::model::*;
use crate::planner::{PlanContext, PlanOutput};
use crate::policy::Policy;
use crate::state::NodeRecord;
use crate::state::steps::contradicts;
use crate::state::steps::failover::StepRule;
use vocabulary::*;

/// The pause between attempts of a step grows up to this many times `retry_after`. Lower: more log entries for a dead device. Higher: a
/// repaired device is noticed later.
const PAUSE_GROWTH_MAX: u64 = 30;

impl<'a> PlanContext<'a> {
    /// Advances one action of a plan: records the intent, executes it, or reports why it waits.
    pub(super) fn run_step(&self, plan: &Plan, policy: &Policy, action: &Action, output: &mut PlanOutput) {
        if let Some(row) = StepRule::of(plan, action) {
            self.run_step_within(plan, policy, action, (row.limit)(plan, policy), output);
        }
    }

    pub(super) fn propose_operation(&self, owner: OperationOwner, action: &Action, output: &mut PlanOutput) {
        output.propose(self.leader, self.state.operation_step(owner, action.clone()));
    }

    pub(super) fn run_step_within(
        &self,
        plan: &Plan,
        policy: &Policy,
        action: &Action,
        limit: Millis,
        output: &mut PlanOutput,
    ) {
        let subject = Subject::Plan(plan.id);
        let step = action.to_string();
        let last = plan.intents.iter().rev().find(|intent| intent.action == *action);
        match last {
            Some(intent) if intent.is_done() => {}
            Some(intent) if intent.end.is_none() => {
                if !self.leader_state.in_flight.contains_key(&intent.token) {
                    let effect = Effect { token: intent.token, plan: Some(plan.id), action: action.clone() };
                    output.effects.push((effect, limit));
                }
                output.wait(subject, Waiting::InFlight { steps: vec![step] });
            }
            Some(intent)
                if self.leader_state.ended_ago(intent.token, self.now) < pause(plan, action, policy) =>
            {
                let last = intent.trouble().unwrap_or_default();
                output.wait(subject, Waiting::Retrying { step, last });
            }
            Some(_) | None => match self.contradiction(plan, action) {
                Some(older) => output.wait(subject, older),
                None => self.propose_operation(OperationOwner::Failover(plan.id), action, output),
            },
        }
    }

    /// Makes a step wait until older commands can no longer take effect (R5). These are other plans' commands that could undo the step, and
    /// this plan's own commands that cut off its spare.
    pub(super) fn contradiction(&self, plan: &Plan, action: &Action) -> Option<Waiting> {
        let target = action.node();
        let planned = self.undrained(|other, intent| {
            let same_instance = other.decision.instance == plan.decision.instance;
            (other.id != plan.id || plan.restarts(&intent.action) || plan.decision.is_in_place())
                && contradicts(action, &intent.action, same_instance)
        });
        let operation =
            |record| self.undrained_operation(record, |intent| contradicts(action, &intent.action, false));
        planned.or_else(|| self.state.nodes.get(target).and_then(operation))
    }

    /// The older command that would keep the spare from being given the instance.
    pub(super) fn undrained_on_spare(&self, instance: &InstanceId, spare: &NodeRecord) -> Option<Waiting> {
        let start = Action::PowerOn { node: spare.node.name.clone() };
        let planned = self.undrained(|plan, intent| {
            contradicts(&start, &intent.action, plan.decision.instance.as_ref() == Some(instance))
        });
        planned
            .or_else(|| self.undrained_operation(spare, |intent| contradicts(&start, &intent.action, false)))
    }

    /// Keeps a resumption from ending while its node could still lose power by a late command (R5). For a stopped instance no step would
    /// wait for that, and `hactl instance start` does not wait either.
    pub(super) fn undrained_fence(&self, plan: &Plan) -> Option<Waiting> {
        if !plan.decision.is_resumption() {
            return None;
        }
        self.contradiction(plan, &Action::PowerOn { node: plan.decision.from.clone() })
    }

    /// The first matching node operation that may still take effect.
    pub(super) fn undrained_operation(
        &self,
        record: &NodeRecord,
        concerns: impl Fn(&Intent) -> bool,
    ) -> Option<Waiting> {
        let (_, policy) = self.state.policy_for(&record.node.name)?;
        let mut intents = record.operation_intents().filter(|intent| concerns(intent));
        let is_drained = |intent: &&Intent| {
            intent.end.is_some()
                && self.leader_state.is_drained(intent, self.leader, &policy.policy, self.now)
        };
        let older = intents.find(|intent| !is_drained(intent))?;
        Some(Waiting::Draining { older: older.action.to_string(), token: older.token })
    }

    /// The first matching intent of any plan that may still take effect.
    pub(super) fn undrained(&self, concerns: impl Fn(&Plan, &Intent) -> bool) -> Option<Waiting> {
        for plan in self.state.plans.values() {
            for intent in plan.intents.iter().filter(|intent| concerns(plan, intent)) {
                let Some(record) = self.state.policy_even_if_deleted(&plan.decision.policy.0) else { break };
                let open = intent.end.is_none()
                    && StepRule::of(plan, &intent.action).is_some_and(|row| row.phase == plan.phase);
                if open || !self.leader_state.is_drained(intent, self.leader, &record.policy, self.now) {
                    return Some(Waiting::Draining { older: intent.action.to_string(), token: intent.token });
                }
            }
        }
        None
    }
}

/// The pause before the next attempt of a step. It grows so that a device that is dead for days does not fill the log.
fn pause(plan: &Plan, action: &Action, policy: &Policy) -> Millis {
    let tries = plan.intents.iter().filter(|intent| intent.action == *action).count() as u64;
    backoff(policy.fencing.retry_after, tries)
}

pub(super) fn backoff(pause: Millis, tries: u64) -> Millis {
    Millis(pause.0.saturating_mul(tries.min(PAUSE_GROWTH_MAX)))
}
