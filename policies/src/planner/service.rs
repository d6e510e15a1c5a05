//! The steps that a node's holder carries out, and the move of a service that has failed.
//!
//! Nothing is sent for them: once the step is committed the holder is told, and its report ends the step (`holders.rs`).

use super::{Desk, Wishes};
use crate::command::Step;
use crate::plan::{Plan, Verdict};
use crate::policy::Policy;
use crate::state::{InstanceRecord, NodeRecord};
use crate::steps::failover::{POWER_ON, SHUT_DOWN, START_SERVICE};
use crate::waiting::{Subject, Waiting};
use vocabulary::{Action, Doubt, Milestone, Millis, Outcome, ServiceState};

impl Desk<'_> {
    /// The first step of a planned move, until it has ended.
    pub(super) fn pending_stop(&self, plan: &Plan) -> Option<Action> {
        SHUT_DOWN.ready(self.state, plan).pop().filter(|action| action.is_for_holder() && !plan.ended(action))
    }

    /// The part of a wait that counts against a holder. Without a leader it can neither take an order nor report.
    fn with_orders(&self, waited: Millis) -> Millis {
        waited.min(self.now.since(self.memory.orders_since))
    }

    /// Waits for the old holder's report. If its node fails or its time is over, the step fails and a fence follows.
    pub(super) fn stop_service(&self, plan: &Plan, policy: &Policy, action: &Action, wishes: &mut Wishes) {
        let (Some(stop), Some(from)) = (plan.service_stop(), self.state.nodes.get(action.node())) else {
            return self.take(plan, policy, action, wishes);
        };
        let waited = self.with_orders(self.memory.age(stop.token, self.now));
        let max = (SHUT_DOWN.limit)(plan, policy);
        let trouble = from.holding().and_then(|holding| {
            let ServiceState::Stopping { trouble } = &holding.state else { return None };
            trouble.clone()
        });
        let node = from.node.name.clone();
        if waited < max && !matches!(from.verdict, Verdict::Failed(_)) {
            let trouble =
                if from.has_silent_holder() { Some("its holder is silent".to_owned()) } else { trouble };
            return wishes.wait(Subject::Plan(plan.id), Waiting::ServiceStopping { node, max, trouble });
        }
        // As long as no fence could follow, a late report is still the best end.
        if let Err(why) = self.may_stop(&node) {
            return wishes.wait(Subject::Plan(plan.id), why);
        }
        let doubt = trouble.map_or(Doubt::NoAnswer { waited }, |last| Doubt::NotSeen { waited, last });
        wishes.lead(self.leader, Step::Resolve { token: stop.token, outcome: Outcome::Unknown(doubt) });
    }

    /// Powers a cold spare on, tells its holder, and waits for the units. The deadline ends with the addresses: recovery takes as
    /// long as the service's log is, and would take as long on the next spare.
    pub(super) fn start_service(
        &self,
        plan: &Plan,
        policy: &Policy,
        spare: &NodeRecord,
        wishes: &mut Wishes,
    ) {
        let (node, subject) = (&spare.node.name, Subject::Plan(plan.id));
        let holding = self.state.carried(plan).and_then(|record| spare.holding_of(record));
        let has_addresses = plan.reached() >= Some(Milestone::AddressesAdded);
        match (plan.service_start(), holding.map(|holding| &holding.state)) {
            (Some(start), _) if start.is_done() => {
                let seen = format!("{node} holds it in epoch {}, and its units are started", plan.epoch);
                return wishes.lead(self.leader, Step::Finish { plan: plan.id, seen });
            }
            (Some(_), Some(ServiceState::Failed { why })) if has_addresses => {
                return wishes.lead(self.leader, Step::Fail { plan: plan.id, why: why.clone() });
            }
            (Some(_), state) => {
                let silent = || spare.has_silent_holder().then_some("its holder is silent");
                let trouble = silent().or_else(|| state?.trouble()).map(str::to_owned);
                wishes.wait(
                    subject,
                    Waiting::ServiceStarting { node: node.clone(), reached: plan.reached(), trouble },
                );
            }
            (None, _) => {
                let ready = START_SERVICE.ready(self.state, plan).pop();
                if let Some(action) = ready.or_else(|| POWER_ON.ready(self.state, plan).pop()) {
                    self.take(plan, policy, &action, wishes);
                }
            }
        }
        let is_late = self.with_orders(self.starting_cold(plan, policy)) >= policy.takeover.start_deadline;
        let has_failed = plan.has_live_spare() && matches!(spare.verdict, Verdict::Failed(_));
        if has_failed && !self.rejudged.contains(node)
            || is_late && (!has_addresses || spare.has_silent_holder())
        {
            self.give_up(plan, wishes);
        }
    }

    /// True if the holder has given the service up, and the policy moves it. Never twice: one corrupt database would fail everywhere.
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
