//! Decides whether a failover begins, and fixes all its choices.
//!
//! The table in `rules/gates.rs` says which gates apply and in which sequence. This module answers those that need the leader.

mod acting_mode;
mod checks;
mod partners;
mod spare_choice;

use super::PlanContext;
use crate::model::{Cause, Decision, Gate, GateLabel, Rollback, StartMethod, Verdict, Waiting};
use crate::policy::Brakes;
use crate::policy::Policy;
use crate::policy::relaxation::format_relaxations;
use crate::rules::absent_guard::{UnguardedWrites, unguarded_writes};
use crate::rules::gates;
use crate::rules::gates::checks::Checks;
use crate::rules::gates::{GateInput, Passage, Trigger};
use crate::rules::limits::Limits;
use crate::rules::placement::{Choice, PlacementRequest};
use crate::state::GRANTS_RETURN_MAX;
use crate::state::dependencies::WorkingSpares;
use crate::state::holders::stops::FORCED_STOP_MAX;
use crate::state::{InstanceRecord, NodeRecord, NodeState, PolicyRecord};
use checks::LeaderChecks;
use std::cell::OnceCell;
use vocabulary::*;

/// A failover that the planner is considering.
struct Candidate<'a> {
    record: &'a InstanceRecord,
    from: &'a NodeRecord,
    policy: &'a PolicyRecord,
    cause: Cause,
    trigger: Trigger,
    /// The spares that have shown that they lack the node's fault, if the move is for one.
    working_spares: Result<Option<WorkingSpares<'a>>, Waiting>,
    rollback: Result<Option<Rollback>, Waiting>,
    /// How long the node has to stop the instance cleanly; `None` if it is fenced at once.
    shutdown: Option<Millis>,
    /// The node is a spare that could not start the instance, and hands it back.
    gives_back: bool,
    stays_stopped: bool,
    /// The instance should have been running, but was down before it was ordered to move.
    was_down: bool,
    /// Choosing is expensive, so it waits until a gate asks.
    choice: OnceCell<Result<Choice, Waiting>>,
}

impl Candidate<'_> {
    fn working_spares(&self) -> Result<Option<&WorkingSpares<'_>>, Waiting> {
        self.working_spares.as_ref().map(Option::as_ref).map_err(Waiting::clone)
    }
}

impl PlanContext<'_> {
    /// Why the instance must leave its node; `None` if it may stay.
    pub(super) fn reason_to_move(&self, record: &InstanceRecord, from: &NodeRecord) -> Option<Cause> {
        if record.evacuate.is_some() {
            return Some(Cause::Ordered);
        }

        // A pause keeps the instance where it is, unless it is to start and its node is fenced. Below cluster level 3, a pause is stored and
        // reported as a maintenance of the node instead.
        let is_fenced = matches!(from.state, NodeState::Quarantined { .. });
        if record.pause.as_ref().is_some_and(|pause| !pause.is_start() || !is_fenced) {
            return None;
        }

        // The node was fenced, so the instance moves whatever the verdict is now.
        if is_fenced {
            return Some(cause_to_leave_fenced_node(record, from));
        }
        if let Verdict::Failed(cause) = &from.verdict {
            return Some(cause.clone());
        }

        self.reported_reason_to_move(record, from)
    }

    /// Why the instance must leave a node that works, by its holder's report.
    fn reported_reason_to_move(&self, record: &InstanceRecord, from: &NodeRecord) -> Option<Cause> {
        if self.offers_release(record, from) {
            return Some(Cause::ShuttingDown);
        }

        if self.leaves_node_without_lease(record, from) {
            return Some(Cause::NoLease);
        }

        let has_service_failed = record.has_faults_on(from) || self.moves_failed_service(record, from);
        if has_service_failed {
            return Some(Cause::ServiceFailed);
        }

        if self.leaves_failed_disk(record, from) {
            return Some(Cause::DiskFailed);
        }

        self.leaves_critical_hardware(record, from).then_some(Cause::HardwareCritical)
    }

    /// True if the node cannot run the service for want of a lease, and can release it without a fence.
    fn leaves_node_without_lease(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let lasts = from.lacks_grants_since().is_some_and(|it| self.wall.since(it) >= GRANTS_RETURN_MAX);
        let is_heard = self.leader_state.holders.is_fresh(&record.node, self.now);
        lasts && is_heard && !self.state.is_stopped(record) && self.state.can_release(record)
    }

    /// True if the policy moves the service off its node's critical hardware, and the node can release it without losing its power.
    fn leaves_critical_hardware(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        let is_allowed = self.state.policy_of(record).is_some_and(|it| {
            it.policy.services.move_on_critical_hardware && it.policy.acting.is_automatic_at(self.wall)
        });
        if !is_allowed || !from.serves_on_critical_hardware() {
            return false;
        }

        let is_running = from.holding_of(record).is_some_and(|it| it.state == ServiceState::Running);
        let is_heard =
            from.verdict == Verdict::Healthy && self.leader_state.holders.is_fresh(&record.node, self.now);
        is_running && is_heard && self.state.can_release(record)
    }

    /// Like `decide`, but a planned move that has to wait does not keep the instance on a node that it must leave anyway.
    pub(super) fn decide_move(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
        cause: Cause,
    ) -> Result<Decision, Waiting> {
        let decided = self.decide(record, from, cause);
        if decided.is_err()
            && record.has_planned_move()
            && let Some(cause) = self.reported_reason_to_move(record, from)
        {
            return self.decide(record, from, cause).or(decided);
        }
        decided
    }

    /// Decides on moving the instance off `from`.
    ///
    /// # Errors
    /// The reason of the first closed gate.
    pub(super) fn decide(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
        cause: Cause,
    ) -> Result<Decision, Waiting> {
        let policy = self.state.policy_of(record).ok_or_else(|| missing_policy(&record.policy))?;
        let candidate = self.consider(record, from, policy, cause);

        let brakes = &policy.policy.brakes;
        let input = GateInput {
            state: self.state,
            now: self.wall,
            trigger: candidate.trigger,
            cause: &candidate.cause,
            instance: Some(record),
            from,
            brakes,
            limits: &|| self.limits_to_leave(from, brakes),
        };
        let checks = LeaderChecks { context: self, candidate: &candidate };
        let findings = gates::pass(&input, Checks::Failover(&checks))?;

        self.decision(&candidate, findings)
    }

    /// A failover that joins a fence which has begun for the node's other instances does not count that fence against itself.
    fn limits_to_leave(&self, from: &NodeRecord, brakes: &Brakes) -> Limits {
        let name = &from.node.name;
        let has_begun = !from.is_in_service() || self.state.plans_leaving(name).next().is_some();

        if from.is_shared() && has_begun {
            self.failure_counts().limits_beside(name, brakes)
        } else {
            self.failure_counts().limits(brakes)
        }
    }

    /// Decides on an operator's order to fence a node. Each of its instances moves in a failover of its own afterwards.
    pub(super) fn decide_fence(&self, record: &NodeRecord) -> Result<Decision, Waiting> {
        let node = &record.node.name;
        if let Some(plan) = self.state.plan_of_node(node) {
            return Err(Waiting::PlanRunning { plan: plan.id });
        }
        let (name, policy) =
            self.state.policy_for(node).ok_or_else(|| missing_policy(&PolicyId::default()))?;

        let brakes = &policy.policy.brakes;
        let input = GateInput {
            state: self.state,
            now: self.wall,
            trigger: Trigger::Operator,
            cause: &Cause::Ordered,
            instance: None,
            from: record,
            brakes,
            limits: &|| self.failure_counts().limits(brakes),
        };
        let mut findings = gates::pass(&input, Checks::StateOnly)?;
        findings.extend(self.may_stop(node)?);

        Ok(Decision {
            instance: None,
            from: node.clone(),
            spare: None,
            cause: Cause::Ordered,
            evidence: record.evidence.clone(),
            policy: (name.clone(), policy.version),
            gates: findings,
            runners_up: vec![],
            shutdown: None,
            start: StartMethod::PowerOn,
            rollback: None,
            stays_stopped: false,
            order: None,
            by_owner: false,
            was_down: false,
            preempts: vec![],
            fault: None,
            is_return: false,
        })
    }

    fn consider<'a>(
        &'a self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        policy: &'a PolicyRecord,
        cause: Cause,
    ) -> Candidate<'a> {
        let gives_back = cause == Cause::DidNotStart && self.can_give_back(record, from);
        let shutdown = if gives_back {
            Some(policy.policy.takeover.shutdown_deadline)
        } else {
            let time = time_to_stop(record, from, &cause, &policy.policy);
            let is_forced = cause == Cause::ServiceFailed && self.state.can_force_stop(from);
            if is_forced { time.map(|it| it.min(FORCED_STOP_MAX)) } else { time }
        };

        let stays_stopped = record.stays_stopped();
        let is_down = matches!(from.verdict, Verdict::Failed(_)) || from.proof().is_some();
        let was_down = cause == Cause::Ordered && is_down && !stays_stopped;

        Candidate {
            record,
            from,
            policy,
            trigger: Trigger::of(record, from, &cause),
            working_spares: self.state.check_dependencies(record, &cause, self.wall),
            rollback: self.state.rollback(record),
            cause,
            shutdown,
            gives_back,
            stays_stopped,
            was_down,
            choice: OnceCell::new(),
        }
    }

    fn check_has_started(&self, Candidate { record, from, .. }: &Candidate) -> Result<(), Waiting> {
        if self.leader_state.awaits_start(from, self.wall) || self.is_returning(&record.node) {
            return Err(Waiting::FirstHeartbeat { node: record.node.clone(), epoch: record.epoch });
        }
        Ok(())
    }

    fn check_data(&self, candidate: &Candidate) -> Passage {
        let rollback = candidate.rollback.clone()?;

        // A suspicion is not in the log yet, so `rollback` knows nothing of it.
        let now = Now { mono: self.now, wall: self.wall };
        match unguarded_writes(self.state, self.leader_state, self.observations, candidate.from, now) {
            UnguardedWrites::Undecided | UnguardedWrites::Suspected => Err(Waiting::GuardUnheard),
            UnguardedWrites::NotSuspected => {
                Ok(Vec::from_iter(rollback.map(|it| Gate::new(GateLabel::Data, it.to_string()))))
            }
        }
    }

    fn check_would_finish(&self, candidate: &Candidate) -> Result<(), Waiting> {
        let Candidate { record, from, cause, shutdown, .. } = candidate;
        let node_may_work = matches!(cause, Cause::Ordered | Cause::ServiceFailed) || cause.is_precaution();
        if !node_may_work {
            return Ok(());
        }

        // A node on which the service cannot run is left by a fence if need be.
        let is_for_failure = *cause == Cause::ServiceFailed && self.state.level.has(LevelRule::ForcedStops);
        let may_fence = candidate.working_spares()?.is_some() || is_for_failure;
        if shutdown.is_some() && !may_fence {
            self.check_keeps_power(record, from)?;

            if *cause == Cause::Ordered {
                self.state.check_no_other_users(record, from)?;
            }
        }
        self.can_finish(record, from, shutdown.is_some())
    }

    fn describe_instance(&self, candidate: &Candidate) -> Vec<Gate> {
        let mut findings = vec![];
        if candidate.cause == Cause::DegradedTooLong
            && let Some(Epoch(epoch)) = self.state.expected_epoch(candidate.from)
        {
            let found = format!(
                "its holder is silent, so only heartbeats in epoch {epoch} would show that it still runs"
            );
            findings.push(Gate::new(GateLabel::Service, found));
        }
        if candidate.was_down {
            findings.push(Gate::new(GateLabel::Instance, "down before the order"));
        }
        findings
    }

    fn check_spare(&self, candidate: &Candidate) -> Passage {
        let Choice { spare, start, gives_up, risk, .. } = self.choice(candidate)?;
        if candidate.stays_stopped && *start == StartMethod::Deploy {
            let reason = "its cloud would start the instance, which is stopped; start that first".to_owned();
            return Err(Waiting::NoFittingSpare { missing: [(spare.clone(), reason)].into() });
        }

        // An instance that works is not stopped before its spare can be given it.
        let is_planned = matches!(candidate.cause, Cause::Ordered | Cause::NeighbourNeedsFence)
            && candidate.shutdown.is_some();
        if is_planned
            && !candidate.stays_stopped
            && let Some(record) = self.state.nodes.get(spare)
            && let Some(older) = self.undrained_on_spare(&candidate.record.instance.name, record)
        {
            return Err(older);
        }

        // The spare may have restarted since the log's reading of its replicas.
        if !candidate.record.replications.is_empty() && !candidate.record.is_to_resume() {
            self.check_reports_fresh(spare, [spare])?;
        }

        let mut findings = vec![];
        if !gives_up.is_empty() {
            let found = format!("no spare fits without giving up {}", format_relaxations(gives_up));
            findings.push(Gate::new(GateLabel::Preferences, found));
        }
        if let Some(risk) = risk {
            findings.push(Gate::new(GateLabel::LastResort, format!("{spare}: {risk}")));
        }
        Ok(findings)
    }

    fn choice<'c>(&self, candidate: &'c Candidate) -> Result<&'c Choice, Waiting> {
        let Candidate { record, from, cause, shutdown, stays_stopped, .. } = candidate;
        let (instance, policy) = (&*record.instance, &candidate.policy.policy);
        let working_spares = candidate.working_spares()?;

        let choice = candidate.choice.get_or_init(|| {
            let kexecs = self.state.kexecs(instance, policy) && !stays_stopped;
            let request = PlacementRequest::new(instance, &policy.spares, from, kexecs);
            let choice = self.choose_spare(record, &request, cause, shutdown.is_some(), working_spares);
            choice.map_err(|missing| Waiting::NoFittingSpare { missing: missing.into() })
        });
        choice.as_ref().map_err(Waiting::clone)
    }

    fn check_partner(&self, candidate: &Candidate) -> Result<(), Waiting> {
        let cause = match (&candidate.cause, &candidate.from.verdict) {
            // A spare is given up as soon as it is judged failed.
            (Cause::DidNotStart, Verdict::Failed(cause)) => cause,
            (cause, _) => cause,
        };

        let spare = &self.choice(candidate)?.spare;
        self.check_failed_alone(&candidate.from.node.name, cause, spare)
    }

    fn check_quorum(&self, candidate: &Candidate) -> Passage {
        // A node whose holder process gives the instance up stays on, and so does its member.
        let releases = candidate.shutdown.is_some() && self.state.can_release(candidate.record);
        if candidate.gives_back || releases {
            return Ok(vec![]);
        }

        Ok(Vec::from_iter(self.may_stop(&candidate.from.node.name)?))
    }

    fn check_fault(&self, candidate: &Candidate) -> Passage {
        let Some(working_spares) = candidate.working_spares()? else { return Ok(vec![]) };
        let (from, spare) = (&candidate.from.node.name, &self.choice(candidate)?.spare);
        self.check_reports_fresh(from, [spare])?;

        let Some(DependencyFault { dependency, why, .. }) = working_spares.get(spare) else {
            return Ok(vec![]);
        };
        Ok(vec![
            Gate::new(GateLabel::Fault, format!("{dependency} fails on {from}: {why}")),
            Gate::new(GateLabel::SparesTest, format!("{dependency} works on {spare}")),
        ])
    }

    /// Writes down a failover that has passed its gates.
    fn decision(&self, candidate: &Candidate, findings: Vec<Gate>) -> Result<Decision, Waiting> {
        let Candidate { record, from, policy, .. } = candidate;
        let Choice { spare, start, runners_up, .. } = self.choice(candidate)?;

        let fault = candidate.working_spares()?.and_then(|spares| spares.get(spare).copied());
        let preempts = if *start == StartMethod::Warm { self.state.preemptable(record) } else { vec![] };
        // Older members would drop these fields, and the members' states would diverge.
        let has_details = self.state.level.has(LevelRule::PlanDetails);

        Ok(Decision {
            instance: Some(record.instance.name.clone()),
            from: from.node.name.clone(),
            spare: Some(spare.clone()),
            cause: candidate.cause.clone(),
            evidence: from.evidence.clone(),
            policy: (record.policy.clone(), policy.version),
            gates: findings,
            runners_up: runners_up.clone(),
            shutdown: candidate.shutdown,
            start: *start,
            rollback: candidate.rollback.clone()?,
            stays_stopped: candidate.stays_stopped,
            order: record.evacuate.as_ref().and_then(|it| it.order.id),
            by_owner: has_details && candidate.trigger == Trigger::Owner,
            was_down: has_details && candidate.was_down,
            preempts,
            fault: fault.cloned(),
            is_return: candidate.cause == Cause::Ordered && record.is_ordered_to_return(),
        })
    }
}

/// `Ordered`, unless the node was fenced for another of its instances. Then nobody has ordered this one to move, and it needs all that
/// a failover needs, such as its own approval.
fn cause_to_leave_fenced_node(record: &InstanceRecord, from: &NodeRecord) -> Cause {
    let was_whole_node_ordered = from.proof().is_some_and(|proof| proof.is_ordered);
    if !from.is_shared() || was_whole_node_ordered || record.pause.is_some() {
        return Cause::Ordered;
    }

    match &from.verdict {
        Verdict::Failed(cause) if cause.is_verdict() => cause.clone(),
        Verdict::Failed(_) | Verdict::Unknown | Verdict::Healthy | Verdict::Degraded => {
            Cause::NeighbourNeedsFence
        }
    }
}

fn missing_policy(name: &PolicyId) -> Waiting {
    Waiting::Disarmed { reason: format!("policy {name} is missing") }
}

/// How long the old node has to stop cleanly, if the move is planned and the node may still respond.
fn time_to_stop(
    record: &InstanceRecord,
    from: &NodeRecord,
    cause: &Cause,
    policy: &Policy,
) -> Option<Millis> {
    let is_active = matches!(from.state, NodeState::Active { .. });
    let has_failed = matches!(from.verdict, Verdict::Failed(_));
    if !is_active || has_failed {
        return None;
    }

    match cause {
        Cause::Ordered => record.evacuate.as_ref()?.shutdown,
        Cause::ServiceFailed
        | Cause::ShuttingDown
        | Cause::NoLease
        | Cause::DiskFailed
        | Cause::HardwareCritical
        | Cause::NeighbourNeedsFence => Some(policy.takeover.shutdown_deadline),
        Cause::Silent
        | Cause::PowerOff
        | Cause::ReportedDown
        | Cause::DegradedTooLong
        | Cause::Hung
        | Cause::DidNotStart => None,
    }
}
