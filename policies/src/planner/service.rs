//! The steps of a fence that a node's holder process carries out, and the move of a service that has failed. `takeover.rs` has the start.
//!
//! These steps send no effect: the holder learns of a step once it is committed, and its report ends the step (`holders.rs`).

mod home;
mod neighbours;
pub(super) mod power_off;

use super::{PlanContext, PlanOutput};
use crate::model::{Intent, Plan, StartMethod, Step, Subject, Verdict, Waiting};
use crate::policy::Policy;
use crate::rules::gates::Trigger;
use crate::rules::holder_contacts::REPORT_GAP_MAX;
use crate::rules::leader_state::deadlines::{Elapsed, Task};
use crate::state::steps::failover::{PREEMPT, SHUT_DOWN};
use crate::state::{InstanceRecord, NodeRecord};
use crate::util::count;
use power_off::RunningFailover;
use vocabulary::{
    Action, HOLDER_POLL, Millis, NodeId, Observation, Outcome, ProbeResult, ReservationResult, ServiceState,
    UnknownReason, WAKE_UP_MAX, Wall,
};

/// How far the old node has come with stopping the service.
struct StopProgress {
    /// The time since the order, for the log.
    age: Millis,
    /// The part of it that counts against the node.
    waited: Millis,
    /// The last part of `waited`, in which the holder may have finished.
    unreported: Millis,
    max: Millis,
    /// The node has failed, or its volume keeps it from stopping.
    is_hopeless: bool,
    has_blocking_fault: bool,
    /// Nobody has ordered a giveback, so it does not hurry a node that is heard.
    is_patient: bool,
    /// The holder's last report has the instance.
    is_reported: bool,
    /// Why the stop has failed for good.
    failure: Option<String>,
    /// What the holder process is still retrying.
    trouble: Option<String>,
}

impl StopProgress {
    fn is_over(&self) -> bool {
        // A holder that has just restarted reports nothing until it has the order again, and then says what is left.
        let awaits_report = self.is_patient && !self.is_reported;
        let unfinished_for = Millis(self.waited.0.saturating_sub(self.unreported.0));
        let has_timed_out = unfinished_for >= self.max && !awaits_report;

        has_timed_out || self.is_hopeless || self.failure.is_some()
    }

    fn into_waiting(self, from: &NodeRecord) -> Waiting {
        let node = from.node.name.clone();
        let lacks_last_report = self.waited >= self.max && self.unreported > REPORT_GAP_MAX;
        if lacks_last_report {
            return Waiting::HolderReport { node };
        }

        let remedy = if from.has_silent_holder() { "; check `ha-agent-hold` there" } else { "" };
        let fault = from.holder_fault().map(|fault| fault + remedy);
        Waiting::ServiceStopping { node, max: self.max, trouble: fault.or(self.trouble) }
    }

    fn into_reason(self) -> UnknownReason {
        let waited = self.age;
        match (self.failure, self.trouble) {
            (Some(last), _) => UnknownReason::Failed { waited, last },
            (None, Some(last)) => UnknownReason::NotSeen { waited, last },
            (None, None) => UnknownReason::NoAnswer { waited },
        }
    }
}

impl PlanContext<'_> {
    /// The first step of a planned move, until it has ended.
    pub(super) fn pending_stop(&self, plan: &Plan) -> Option<Action> {
        SHUT_DOWN.ready(self.state, plan).pop().filter(|action| action.is_for_holder() && !plan.ended(action))
    }

    /// Waits for the report of the old node's holder process. If the node fails, a unit's stop fails, the time runs out or the node's volume
    /// keeps it from stopping, the step fails and a fence follows.
    pub(super) fn stop_service(
        &self,
        plan: &Plan,
        policy: &Policy,
        action: &Action,
        output: &mut PlanOutput,
    ) {
        let Some(from) = self.state.old_node_of(plan) else { return };
        let Some(stop) = plan.service_stop() else {
            return match self.check_first_step(plan) {
                Ok(()) => self.run_step(plan, policy, action, output),
                Err(reason) => output.wait(Subject::Plan(plan.id), reason),
            };
        };

        match self.give_up_stop(plan, policy, stop, from, output) {
            Ok(reason) => {
                output.propose(
                    self.leader,
                    Step::Resolve { token: stop.token, outcome: Outcome::Unknown(reason) },
                );
            }
            Err(reason) => output.wait(Subject::Plan(plan.id), reason),
        }
    }

    /// Why the stop is given up, or else what it still waits for.
    fn give_up_stop(
        &self,
        plan: &Plan,
        policy: &Policy,
        stop: &Intent,
        from: &NodeRecord,
        output: &PlanOutput,
    ) -> Result<UnknownReason, Waiting> {
        let progress = self.stop_progress(plan, policy, stop, from);
        let is_unordered = plan.decision.fault.is_some()
            || plan.decision.cause.is_precaution()
            || plan.decision.is_return
            || progress.as_ref().is_ok_and(|it| it.has_blocking_fault);
        let trigger = if is_unordered && !from.is_down() && !from.is_ordered_off() {
            Trigger::StopWithFault
        } else {
            Trigger::StopPending
        };

        // While a fence is not possible, keep waiting for a late report.
        RunningFailover { context: self, plan, policy, from, output }.pass_gates(trigger)?;
        Ok(progress?.into_reason())
    }

    fn stop_progress(
        &self,
        plan: &Plan,
        policy: &Policy,
        stop: &Intent,
        from: &NodeRecord,
    ) -> Result<StopProgress, Waiting> {
        let node = &from.node.name;
        let record = self.state.moved_by(plan).ok_or(Waiting::NothingToMove)?;
        let Elapsed { counted, excuse } = self.elapsed_in(plan);
        let must_wake_up = self.deadline_of(plan).is_some_and(|it| it.task == Task::WakeUp);

        // An excuse explains only why nothing is heard.
        let has_failed = !from.is_in_service()
            || from.is_ordered_off()
            || self.has_failed_alone(plan, from)
            || self.leader_state.is_confirmed_off(from, self.now);
        let is_heard = !must_wake_up && self.leader_state.holders.is_fresh(node, self.now);
        let is_decided = has_failed || (is_heard && from.failed_stop(record).is_some());
        if !is_decided
            && let Some(reason) = excuse.and_then(|it| self.excused_stop_reason(it, &stop.action, from))
        {
            return Err(reason);
        }

        let waited = self.since_stop_began(counted, stop, from.stopping_since(record));
        let grace = if must_wake_up { WAKE_UP_MAX } else { Millis(0) };
        let max = Millis((SHUT_DOWN.limit)(plan, policy).0.saturating_add(grace.0));

        let fault = self.fault_that_blocks_stop(plan, policy, from, waited);
        let is_hopeless = has_failed || fault.is_some();
        let failure =
            from.failed_stop(record).or(fault.map(|it| format!("{} fails: {}", it.dependency, it.why)));

        let trouble = from.holding_for(record).and_then(|holding| {
            let ServiceState::Stopping { trouble } = &holding.state else { return None };
            trouble.clone()
        });
        let is_patient = plan.decision.is_giveback() && from.has_current_report() && !is_hopeless;

        Ok(StopProgress {
            age: self.wall.since(stop.at),
            waited,
            unreported: self.leader_state.report_awaited_for(node, self.now),
            max,
            is_hopeless,
            has_blocking_fault: fault.is_some(),
            is_patient,
            is_reported: from.holding_for(record).is_some(),
            failure,
            trouble,
        })
    }

    /// True if the old node's verdict ends its stop. It does not while the spare may be in the same outage: a power-off would help nobody.
    fn has_failed_alone(&self, plan: &Plan, from: &NodeRecord) -> bool {
        let Verdict::Failed(cause) = &from.verdict else { return false };
        let Some(spare) = plan.decision.other_node() else { return true };

        let is_spare_lost = plan.decision.start == StartMethod::Warm && !self.is_reached_by_most(spare);
        let shares_outage = cause.may_be_outage() && is_spare_lost;
        !shares_outage && self.check_failed_alone(&from.node.name, cause, spare).is_ok()
    }

    /// True if a majority gets heartbeats or answers to probes from the node. If it has been away, these members expect its neighbours back.
    fn is_reached_by_most(&self, node: &NodeId) -> bool {
        let reaches = |it: &&Observation| {
            matches!(it, Observation::Alive { .. } | Observation::Silent { probe: ProbeResult::Replied, .. })
        };
        let members = self.leader_state.fresh_observations(node, self.now).filter(reaches).count();
        count(members) >= self.leader_state.majority()
    }

    /// A holder may begin to stop much later than it was told to, as after a file system check. Its time then counts from there.
    fn since_stop_began(&self, counted: Millis, stop: &Intent, stopping_since: Option<Wall>) -> Millis {
        match stopping_since {
            Some(began) if began.since(stop.at) > HOLDER_POLL => {
                counted.min(self.leader_state.lease.counted(self.wall.since(began), self.now))
            }
            Some(_) | None => counted,
        }
    }

    /// Has the spare's holder process take the old node's reservations, and reports what keeps it from that.
    pub(super) fn preempt(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let Some(spare) = self.state.spare_of(plan) else { return };

        for action in PREEMPT.ready(self.state, plan).into_iter().filter(|action| !plan.ended(action)) {
            match plan.intents.iter().find(|intent| intent.action == action) {
                None => self.run_step(plan, policy, &action, output),
                Some(intent) => output.wait(Subject::Plan(plan.id), preemption_progress(intent, spare)),
            }
        }
    }

    /// True if the node is shutting down, and its holder process still waits for an order. The log's report outlasts the boot that made it.
    pub(super) fn offers_release(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let is_waiting =
            from.is_shutting_down() && self.leader_state.holders.is_fresh(&from.node.name, self.now);
        is_waiting && from.holding_of(record).is_some() && self.state.can_release(record)
    }

    /// True if the service has failed for good and the policy moves it.
    pub(super) fn moves_failed_service(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let has_failed = from.holding_of(record).is_some() && from.has_failed_service(record);
        self.state.may_move_failed_service(record) && has_failed && from.is_supervised()
    }
}

/// Fails while cutting the power would interrupt a file system check, or a person who uses the volume.
fn check_nobody_at_work(
    progress: &StopProgress,
    stop: &Intent,
    record: &InstanceRecord,
    from: &NodeRecord,
) -> Result<(), Waiting> {
    if from.is_checking_file_system(record) && !progress.is_hopeless {
        return Err(Waiting::FileSystemCheck { node: from.node.name.clone() });
    }

    match from.other_user(record) {
        Some(user) if progress.is_patient => {
            Err(Waiting::Retrying { step: stop.action.to_string(), last: user.to_owned() })
        }
        Some(_) | None => Ok(()),
    }
}

fn preemption_progress(intent: &Intent, spare: &NodeRecord) -> Waiting {
    let (step, name) = (intent.action.to_string(), &spare.node.name);

    if spare.has_silent_holder() || matches!(spare.verdict, Verdict::Failed(_)) {
        let old = intent.action.node();
        let last = format!(
            "the holder of {name} is silent; to continue without it, check that {old} is off and run `hactl confirm-off {old}`"
        );
        return Waiting::Retrying { step, last };
    }

    let mut reports = spare.holder.iter().flat_map(|holder| &holder.status.reservations);
    match reports.find(|report| report.token == intent.token).map(|it| &it.result) {
        Some(ReservationResult::Retrying(error)) => {
            Waiting::Retrying { step, last: format!("{name}: {error}") }
        }
        Some(ReservationResult::Proven(_) | ReservationResult::Unproven(_)) | None => {
            Waiting::InFlight { steps: vec![step] }
        }
    }
}
