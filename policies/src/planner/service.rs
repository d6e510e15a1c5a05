//! The steps of a fence that a node's holder process carries out, and the move of a service that has failed. `takeover.rs` has the start.
//!
//! These steps send no effect: the holder learns of a step once it is committed, and its report ends the step (`holders.rs`).

use super::{PlanContext, PlanOutput};
use crate::model::{Plan, Step, Subject, Verdict, Waiting};
use crate::policy::Policy;
use crate::state::apply::steps::failover::{PREEMPT, SHUT_DOWN};
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::{Action, HOLDER_POLL, Millis, Outcome, ReservationResult, ServiceState, UnknownReason};

impl PlanContext<'_> {
    /// The first step of a planned move, until it has ended.
    pub(super) fn pending_stop(&self, plan: &Plan) -> Option<Action> {
        SHUT_DOWN.ready(self.state, plan).pop().filter(|action| action.is_for_holder() && !plan.ended(action))
    }

    /// The part of a wait in which holder processes have been getting orders from this leader.
    pub(super) fn since_orders(&self, waited: Millis) -> Millis {
        let ordering_for = self.now.since(self.leader_state.orders_since);
        waited.min(self.leader_state.lease.counted(ordering_for, self.now))
    }

    /// Waits for the report of the old node's holder process. If the node fails, a unit's stop fails or the time runs out, the step fails
    /// and a fence follows.
    pub(super) fn stop_service(
        &self,
        plan: &Plan,
        policy: &Policy,
        action: &Action,
        output: &mut PlanOutput,
    ) {
        let (Some(stop), Some(from)) = (plan.service_stop(), self.state.nodes.get(action.node())) else {
            return self.run_step(plan, policy, action, output);
        };
        let waited = self.since_orders(self.leader_state.age_under_lease(stop.token, self.now));
        // A holder that pauses, or first finishes a file system check, begins late and must still get the whole time.
        let is_stopping = from.holding().is_some_and(|it| matches!(it.state, ServiceState::Stopping { .. }));
        let heard_after = from.holder.as_ref().filter(|_| is_stopping).map(|it| it.since.since(stop.at));
        let pause_max = self.state.holder_pause_max();
        let late = match heard_after {
            Some(after) if after > HOLDER_POLL => after,
            Some(after) => after.min(pause_max),
            None => pause_max,
        };
        let max = Millis((SHUT_DOWN.limit)(plan, policy).0.saturating_add(late.0));
        let trouble = from.holding().and_then(|holding| {
            let ServiceState::Stopping { trouble } = &holding.state else { return None };
            trouble.clone()
        });
        let node = from.node.name.clone();

        let has_failed = matches!(from.verdict, Verdict::Failed(_));
        if from.is_checking_file_system() && !has_failed {
            return output.wait(Subject::Plan(plan.id), Waiting::FileSystemCheck { node });
        }

        // Nobody has ordered a giveback, so it does not cut the power of a machine on which someone is at work.
        let may_wait = plan.decision.is_giveback() && from.has_current_report() && !has_failed;
        if may_wait && let Some(user) = from.other_user() {
            let reason = Waiting::Retrying { step: action.to_string(), last: user.to_owned() };
            return output.wait(Subject::Plan(plan.id), reason);
        }

        let failed_stop = from.failed_stop();
        // A holder that has just restarted reports nothing until it has the order again, and then says what is left.
        let awaits_report = may_wait && from.holding().is_none();
        let is_over = (waited >= max && !awaits_report) || has_failed || failed_stop.is_some();
        if !is_over || !self.leader_state.lease.has_lease(self.now) {
            let trouble = from.holder_fault().or(trouble);
            return output.wait(Subject::Plan(plan.id), Waiting::ServiceStopping { node, max, trouble });
        }
        // While a fence is not possible, keep waiting for a late report.
        if let Err(reason) = self.may_stop(&node) {
            return output.wait(Subject::Plan(plan.id), reason);
        }

        let unknown_reason = match (failed_stop, trouble) {
            (Some(last), _) => UnknownReason::Failed { waited, last },
            (None, Some(last)) => UnknownReason::NotSeen { waited, last },
            (None, None) => UnknownReason::NoAnswer { waited },
        };
        output.propose(
            self.leader,
            Step::Resolve { token: stop.token, outcome: Outcome::Unknown(unknown_reason) },
        );
    }

    /// Has the spare's holder process take the old node's reservations, and reports what keeps it from that.
    pub(super) fn preempt(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let Some(spare) = plan.decision.spare.as_ref().and_then(|name| self.state.nodes.get(name)) else {
            return;
        };
        for action in PREEMPT.ready(self.state, plan).into_iter().filter(|action| !plan.ended(action)) {
            let Some(intent) = plan.intents.iter().find(|intent| intent.action == action) else {
                self.run_step(plan, policy, &action, output);
                continue;
            };
            let mut reports = spare.holder.iter().flat_map(|holder| &holder.status.reservations);
            let (step, name) = (action.to_string(), &spare.node.name);
            let reason = match reports.find(|report| report.token == intent.token).map(|it| &it.result) {
                _ if spare.has_silent_holder() || matches!(spare.verdict, Verdict::Failed(_)) => {
                    let old = action.node();
                    let last = format!(
                        "the holder of {name} is silent; to continue without it, check that {old} is off and run `hactl confirm-off {old}`"
                    );
                    Waiting::Retrying { step, last }
                }
                Some(ReservationResult::Retrying(error)) => {
                    Waiting::Retrying { step, last: format!("{name}: {error}") }
                }
                Some(ReservationResult::Proven(_) | ReservationResult::Unproven(_)) | None => {
                    Waiting::InFlight { steps: vec![step] }
                }
            };
            output.wait(Subject::Plan(plan.id), reason);
        }
    }

    /// True if the service has failed for good and the policy moves it. A service is moved only once: a corrupt database would fail on every
    /// node.
    pub(super) fn moves_failed_service(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let is_allowed = self.state.policies.get(&record.policy).is_some_and(|it| it.policy.services.moves);
        is_allowed
            && !record.was_moved
            && record.instance.is_held()
            && from.holding_of(record).is_some()
            && from.has_failed_service()
            && from.holder.as_ref().is_some_and(|holder| !holder.is_silent && !holder.in_maintenance)
            && from.maintenance.is_none()
    }
}
