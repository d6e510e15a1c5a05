//! The steps of a fence that a node's holder process carries out, and the move of a service that has failed. `takeover.rs` has the start.
//!
//! These steps send no effect: the holder learns of a step once it is committed, and its report ends the step (`holders.rs`).

use super::{PlanContext, PlanOutput};
use crate::model::{Intent, Plan, Step, Subject, Verdict, Waiting};
use crate::policy::Policy;
use crate::rules::holder_contacts::{POLL_GAP_MAX, RestState};
use crate::state::dependencies::Comparison;
use crate::state::steps::failover::{PREEMPT, SHUT_DOWN};
use crate::state::{InstanceRecord, NodeRecord, OutageKind};
use vocabulary::{
    Action, HOLDER_POLL, Millis, Outcome, ReservationResult, ServiceState, UnknownReason, Wall,
};

/// A resting holder that no wake-up reaches polls by itself within this time, because its hellos are no longer acknowledged. It must
/// cover the holder's `ACKNOWLEDGED_FOR` and `Rest::retry_min`. Higher: a move away from a dead holder takes longer.
const WAKE_UP_MAX: Millis = Millis::secs(60);

/// The time that counts against the deadline of a stop.
struct StopTime {
    waited: Millis,
    /// What is added to the deadline, because the holder may not have woken up.
    grace: Millis,
}

/// How far the old node has come with stopping the service.
struct StopProgress {
    waited: Millis,
    max: Millis,
    /// The node has failed, or its volume keeps it from stopping.
    is_hopeless: bool,
    has_blocking_fault: bool,
    /// Nobody has ordered a giveback, so it does not hurry a node that is heard.
    is_patient: bool,
    /// Why the stop has failed for good.
    failure: Option<String>,
    /// What the holder process is still retrying.
    trouble: Option<String>,
}

impl StopProgress {
    fn is_over(&self, from: &NodeRecord) -> bool {
        // A holder that has just restarted reports nothing until it has the order again, and then says what is left.
        let awaits_report = self.is_patient && from.holding().is_none();
        let has_timed_out = self.waited >= self.max && !awaits_report;

        has_timed_out || self.is_hopeless || self.failure.is_some()
    }

    fn into_reason(self) -> UnknownReason {
        let waited = self.waited;
        match (self.failure, self.trouble) {
            (Some(last), _) => UnknownReason::Failed { waited, last },
            (None, Some(last)) => UnknownReason::NotSeen { waited, last },
            (None, None) => UnknownReason::NoAnswer { waited },
        }
    }
}

fn is_stopping(from: &NodeRecord) -> bool {
    from.holding().is_some_and(|it| matches!(it.state, ServiceState::Stopping { .. }))
}

fn no_polls_arrive(stop: &Intent) -> Waiting {
    let node = stop.action.node();
    let last = format!(
        "the holder of {node} is silent, and no holder reaches the leader over the network; check `ha-agent-hold` on {node} and its TCP connection to the members"
    );
    Waiting::Retrying { step: stop.action.to_string(), last }
}

impl PlanContext<'_> {
    /// The first step of a planned move, until it has ended.
    pub(super) fn pending_stop(&self, plan: &Plan) -> Option<Action> {
        SHUT_DOWN.ready(self.state, plan).pop().filter(|action| action.is_for_holder() && !plan.ended(action))
    }

    /// The part of a wait in which the node's holder process could get orders from this leader.
    pub(super) fn since_orders(&self, record: &NodeRecord, waited: Millis) -> Millis {
        let node = &record.node.name;
        let hosts_leader =
            self.state.leadership.is_some_and(|it| self.state.member_on(node) == Some(it.member));
        let needs_network = self.leader_state.is_seen(node, self.now) && !hosts_leader;
        let cut_off_at = if needs_network { self.leader_state.holders.cut_off_at } else { None };

        let ordering_for = self.now.since(self.leader_state.orders_since.max(cut_off_at.unwrap_or_default()));
        waited.min(self.leader_state.lease.counted(ordering_for, self.now))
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

    /// How long the holder has had for its stop. A stop that times out ends in a power-off, so the clock starts at the latest of these: this
    /// leader has offered the order, the holder has woken up, the holder has begun to stop.
    fn time_for_stop(&self, plan: &Plan, stop: &Intent, from: &NodeRecord) -> Result<StopTime, Waiting> {
        let waited = self.since_orders(from, self.since_stop_began(stop, from));
        let awake = |waited| Ok(StopTime { waited, grace: Millis(0) });

        let has_failed = matches!(from.verdict, Verdict::Failed(_)) || from.is_down();
        if has_failed {
            return awake(waited);
        }

        let lease_time = self.leader_state.lease.read(self.now);
        if from.has_silent_holder() && self.leader_state.holders.are_cut_off(self.state, lease_time) {
            return Err(no_polls_arrive(stop));
        }

        // A node that cannot run the service is left by a fence if need be.
        if plan.decision.fault.is_some() || plan.decision.is_giveback() {
            return awake(waited);
        }

        let never_rests = from.binding().is_none() || from.may_have_old_holder();
        match self.leader_state.holders.rest_state(&from.node.name) {
            RestState::Polling { since } => awake(waited.min(lease_time.since(since))),
            RestState::Unknown if never_rests || is_stopping(from) => awake(waited),
            RestState::Unknown | RestState::Resting { .. } => self.time_without_poll(stop, from, waited),
        }
    }

    /// The time under the lease since the intent, or since the holder began to stop if that was much later, as after a file system check.
    fn since_stop_began(&self, stop: &Intent, from: &NodeRecord) -> Millis {
        let began = from.holder.as_ref().map_or(stop.at, |it| it.since);
        let began_after = began.since(stop.at);
        let delay = if is_stopping(from) && began_after > HOLDER_POLL { began_after } else { Millis(0) };

        // A member that has restarted counts the intent's age from its own start.
        let age = self.leader_state.age(stop.token, self.now);
        let waited = age.0.checked_sub(delay.0).map_or_else(|| age.min(self.wall.since(began)), Millis);
        self.leader_state.lease.counted(waited, self.now)
    }

    /// A holder that does not wake up is blamed only once it is silent, and only for the time in which other holders' polls have arrived.
    /// Without those, the fault may be this leader's.
    fn time_without_poll(
        &self,
        stop: &Intent,
        from: &NodeRecord,
        waited: Millis,
    ) -> Result<StopTime, Waiting> {
        let node = &from.node.name;
        if !from.has_silent_holder() {
            return Err(Waiting::HolderReport { node: node.clone() });
        }

        let lease_time = self.leader_state.lease.read(self.now);
        let has_just_taken_over = self.now.since(self.leader_state.took_over) < POLL_GAP_MAX;
        let polled_for = match self.leader_state.holders.polled_since(lease_time) {
            Some(since) => lease_time.since(since),
            None if has_just_taken_over => Millis(0),
            None => return Err(no_polls_arrive(stop)),
        };
        Ok(StopTime { waited: waited.min(polled_for), grace: WAKE_UP_MAX })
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
        // No outage excuses a node that is down.
        let excusable = if from.is_down() { None } else { self.state.carried(plan) };
        if let Some(record) = excusable {
            self.check_outage_not_shared(plan, record, from)?;
        }

        let progress = self.stop_progress(plan, policy, stop, from)?;
        check_nobody_at_work(&progress, stop, from)?;

        // A fence for a fault counts against the limits, which see only one stop at a time turn into a fence.
        let is_for_fault = plan.decision.fault.is_some() || progress.has_blocking_fault;
        let is_limited = is_for_fault && !from.is_down();
        let must_queue = is_limited && self.is_another_stop_ending(output);

        let lease = &self.leader_state.lease;
        let has_failed = progress.is_hopeless || progress.failure.is_some() || from.is_down();
        let may_miss_report = !has_failed && self.leader_state.holders.may_be_cut_off(lease.read(self.now));

        let may_give_up = lease.has_lease(self.now) && !must_queue && !may_miss_report;
        if !progress.is_over(from) || !may_give_up {
            let remedy = if from.has_silent_holder() { "; check `ha-agent-hold` there" } else { "" };
            let fault = from.holder_fault().map(|fault| fault + remedy);
            let trouble = fault.or(progress.trouble);
            return Err(Waiting::ServiceStopping {
                node: from.node.name.clone(),
                max: progress.max,
                trouble,
            });
        }

        // While a fence is not possible, keep waiting for a late report.
        if let Some(recovery) = excusable.and_then(|it| it.recovering_from(OutageKind::Storage)) {
            return Err(recovery);
        }
        if is_limited {
            self.pass_gates_of_fence(plan, policy, from)?;
        }
        self.may_stop(&from.node.name)?;
        self.check_storage_allows_fence(plan)?;

        Ok(progress.into_reason())
    }

    fn stop_progress(
        &self,
        plan: &Plan,
        policy: &Policy,
        stop: &Intent,
        from: &NodeRecord,
    ) -> Result<StopProgress, Waiting> {
        let StopTime { waited, grace } = self.time_for_stop(plan, stop, from)?;
        let max = Millis((SHUT_DOWN.limit)(plan, policy).0.saturating_add(grace.0));

        let fault = self.fault_that_blocks_stop(plan, policy, from, waited);
        let is_hopeless = matches!(from.verdict, Verdict::Failed(_)) || fault.is_some();
        let failure = from.failed_stop().or(fault.map(|it| format!("{} fails: {}", it.dependency, it.why)));

        let trouble = from.holding().and_then(|holding| {
            let ServiceState::Stopping { trouble } = &holding.state else { return None };
            trouble.clone()
        });
        let is_patient = plan.decision.is_giveback() && from.has_current_report() && !is_hopeless;

        Ok(StopProgress {
            waited,
            max,
            is_hopeless,
            has_blocking_fault: fault.is_some(),
            is_patient,
            failure,
            trouble,
        })
    }

    /// Fails while a fault that other nodes have too may be what keeps the old node from stopping.
    fn check_outage_not_shared(
        &self,
        plan: &Plan,
        record: &InstanceRecord,
        from: &NodeRecord,
    ) -> Result<(), Waiting> {
        if let Some(outage) = self.state.storage_outage(record) {
            return Err(outage);
        }

        // The fault that the move is for may have reached the spare since.
        if plan.decision.fault.is_some()
            && let Some(shared @ Comparison::Shared { .. }) = self.state.compare_faults(record)
        {
            shared.into_node_fault(&from.node.name)?;
        }
        Ok(())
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

    /// Since when the node's service has lacked a dependency, or else has been in its present state.
    pub(super) fn service_failed_at(&self, from: &NodeRecord) -> Option<Wall> {
        let episode = self.state.instance_on(&from.node.name).and_then(|it| it.dependencies.episode.as_ref());
        episode.map(|it| it.since).or(from.holder.as_ref().map(|it| it.since))
    }

    /// True if the service has failed for good and the policy moves it. A service is moved only once: a corrupt database would fail on every
    /// node.
    pub(super) fn moves_failed_service(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let is_allowed = self.state.policy_of(record).is_some_and(|it| it.policy.services.moves);
        let may_move = is_allowed && record.instance.is_held() && !record.was_moved;

        let has_failed = from.holding_of(record).is_some() && from.has_failed_service();

        // In maintenance the holder process restarts nothing, so a failure that it reported then says little.
        let is_supervised = from.holder.as_ref().is_some_and(|it| !it.is_silent && !it.in_maintenance);
        let is_report_valid = is_supervised && from.maintenance.is_none();

        may_move && has_failed && is_report_valid
    }
}

/// Fails while cutting the power would interrupt a file system check, or a person who uses the volume.
fn check_nobody_at_work(progress: &StopProgress, stop: &Intent, from: &NodeRecord) -> Result<(), Waiting> {
    if from.is_checking_file_system() && !progress.is_hopeless {
        return Err(Waiting::FileSystemCheck { node: from.node.name.clone() });
    }

    match from.other_user() {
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
