//! The steps that a node's holder process carries out, and the move of a service that has failed.
//!
//! These steps send no effect: the holder learns of a step once it is committed, and its report ends the step (`holders.rs`).

use super::{PlanContext, PlanOutput};
use crate::model::{Plan, Step, Subject, Verdict, Waiting};
use crate::policy::Policy;
use crate::policy::addresses::UnprovenAddress;
use crate::state::apply::steps::failover::{POWER_ON, PREEMPT, SHUT_DOWN, START_SERVICE};
use crate::state::{HolderRecord, InstanceRecord, NodeRecord};
use vocabulary::{Action, Milestone, Millis, Outcome, ReservationResult, ServiceState, UnknownReason};

impl PlanContext<'_> {
    /// The first step of a planned move, until it has ended.
    pub(super) fn pending_stop(&self, plan: &Plan) -> Option<Action> {
        SHUT_DOWN.ready(self.state, plan).pop().filter(|action| action.is_for_holder() && !plan.ended(action))
    }

    /// The part of a wait that counts against a holder process. Time without a leader does not count, because the holder can then neither
    /// receive steps nor report.
    fn holder_wait(&self, waited: Millis) -> Millis {
        waited.min(self.now.since(self.leader_state.orders_since))
    }

    /// Waits for the report of the old node's holder process. If the node fails or the time runs out, the step fails and a fence follows.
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
        let waited = self.holder_wait(self.leader_state.age(stop.token, self.now));
        // A holder that pauses hears of the order late, and must still get the whole time.
        let is_stopping = from.holding().is_some_and(|it| matches!(it.state, ServiceState::Stopping { .. }));
        let heard_after = from.holder.as_ref().filter(|_| is_stopping).map(|it| it.since.since(stop.at));
        let pause_max = self.state.holder_pause_max();
        let late = heard_after.map_or(pause_max, |after| after.min(pause_max));
        let max = Millis((SHUT_DOWN.limit)(plan, policy).0.saturating_add(late.0));
        let trouble = from.holding().and_then(|holding| {
            let ServiceState::Stopping { trouble } = &holding.state else { return None };
            trouble.clone()
        });
        let node = from.node.name.clone();
        if waited < max && !matches!(from.verdict, Verdict::Failed(_)) {
            let trouble =
                if from.has_silent_holder() { Some("its holder is silent".to_owned()) } else { trouble };
            return output.wait(Subject::Plan(plan.id), Waiting::ServiceStopping { node, max, trouble });
        }
        // While a fence is not possible, keep waiting for a late report.
        if let Err(reason) = self.may_stop(&node) {
            return output.wait(Subject::Plan(plan.id), reason);
        }
        let unknown_reason = trouble
            .map_or(UnknownReason::NoAnswer { waited }, |last| UnknownReason::NotSeen { waited, last });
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

    /// Powers on a cold spare, instructs its holder process, and waits for the service's units. The deadline ends once the addresses are
    /// added. After that, the recovery time depends on the service's log, and would be the same on any other spare.
    pub(super) fn start_service(
        &self,
        plan: &Plan,
        policy: &Policy,
        spare: &NodeRecord,
        output: &mut PlanOutput,
    ) {
        let (node, subject) = (&spare.node.name, Subject::Plan(plan.id));
        let holding = self.state.carried(plan).and_then(|record| spare.holding_of(record));
        let has_addresses = plan.reached() >= Some(Milestone::AddressesAdded);
        match (plan.service_start(), holding.map(|holding| &holding.state)) {
            (Some(start), _) if start.is_done() => {
                let seen = format!("its units are started on {node}");
                return output.propose(self.leader, Step::Finish { plan: plan.id, seen });
            }
            (Some(_), Some(ServiceState::Failed { why })) if has_addresses => {
                return output.propose(self.leader, Step::Fail { plan: plan.id, why: why.clone() });
            }
            (Some(_), state) => {
                let silent = || spare.has_silent_holder().then_some("its holder is silent");
                let trouble = silent().or_else(|| state?.trouble()).map(str::to_owned);
                output.wait(
                    subject,
                    Waiting::ServiceStarting { node: node.clone(), reached: plan.reached(), trouble },
                );
            }
            (None, _) => {
                let ready = START_SERVICE.ready(self.state, plan).pop();
                if let Some(action) = ready.or_else(|| POWER_ON.ready(self.state, plan).pop()) {
                    self.run_step(plan, policy, &action, output);
                }
            }
        }
        let is_late =
            self.holder_wait(self.cold_start_elapsed(plan, policy)) >= policy.takeover.start_deadline;
        // If an old node still answers on an address, every other spare would find the same. The deadline begins again once it has stopped.
        let is_recent =
            |holder: &HolderRecord| self.wall.since(holder.since) < policy.takeover.start_deadline;
        let is_blameless = policy.addresses.unproven == UnprovenAddress::Accept
            && holding
                .is_some_and(|it| it.is_address_taken || spare.holder.as_deref().is_some_and(is_recent));
        let has_failed = plan.has_live_spare() && matches!(spare.verdict, Verdict::Failed(_));
        if has_failed && !self.rejudged.contains(node)
            || is_late && (!has_addresses && !is_blameless || spare.has_silent_holder())
        {
            self.give_up(plan, output);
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
