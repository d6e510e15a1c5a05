//! Decides what to do next from the committed state and the leader's state, and gives a reason wherever it waits.
//! It has no side effects and no state of its own, so a new leader continues where the old one stopped.

pub(crate) mod blocklist;
mod claim;
mod dependencies;
mod drill;
mod forensics;
mod members;
mod operations;
mod partners;
mod power_on;
mod preconditions;
pub(crate) mod quarantine;
mod service;
mod spare_choice;
mod start;
mod takeover;

use crate::detect::observations::Observations;
use crate::detect::partners::SilentPartners;
use crate::model::*;
use crate::policy::relaxation::format_relaxations;
use crate::policy::{Acting, After, Mode, Policy};
use crate::rules::gates;
use crate::rules::gates::{GateInput, Trigger};
use crate::rules::leader_state::LeaderState;
use crate::rules::limits::{FailureCounts, check_concurrency};
use crate::rules::placement::{Choice, PlacementRequest, SpareCandidate, candidates};
use crate::state::steps::contradicts;
use crate::state::steps::failover::{ATTACH, ISOLATE, POWER_OFF, RESTORE, SHUT_DOWN, StepRule};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use crate::util::records::Indexed;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// The pause between attempts of a step grows up to this many times `retry_after`. Lower: more log entries for a dead device. Higher: a
/// repaired device is noticed later.
const PAUSE_GROWTH_MAX: u64 = 30;

/// Minimum time that a new leader gives a shutdown requested by its predecessor, enough for two BMC reads. Lower: a shutdown that has just
/// finished is missed. Higher: a hung node is fenced later.
const SHUTDOWN_RECHECK_MIN: Millis = Millis(2_000);

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PlanOutput {
    /// Entries for the log.
    pub(crate) commands: Vec<Command>,
    /// Committed intents that this process is not executing yet, each with its time limit.
    pub(crate) effects: Vec<(Effect, Millis)>,
    /// Committed intents that end without being sent.
    pub(crate) refused: Vec<(LogIndex, Refusal)>,
    /// Committed power-ons that are done without being sent, because the node is on.
    pub(crate) skipped: Vec<LogIndex>,
    /// If the leader must hand over: the members that can succeed it.
    pub(crate) successors: Vec<MemberId>,
    /// What each subject is waiting for.
    pub(crate) waiting: BTreeMap<Subject, Vec<Waiting>>,
}

pub(crate) struct PlanContext<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) leader_state: &'a LeaderState,
    pub(crate) observations: &'a Observations,
    pub(crate) silent_partners: &'a SilentPartners,
    /// Nodes whose committed verdict is out of date because a new one is being proposed.
    pub(crate) rejudged: BTreeSet<NodeId>,
    pub(crate) leader: LeaderEpoch,
    pub(crate) now: Mono,
    pub(crate) wall: Wall,
    /// The failure counts for the fencing limits, and the spares. Both are computed on first use.
    pub(crate) failure_counts: OnceCell<FailureCounts<'a>>,
    pub(crate) candidates: OnceCell<Vec<SpareCandidate<'a>>>,
    /// Number of records processed so far (`pace.rs`).
    pub(crate) work: Cell<usize>,
    /// Once this many failovers are ready to begin, no spare is chosen for further instances.
    pub(crate) begins_max: usize,
}

/// Plans for the whole cluster, visiting only the records that need reconciling.
pub(crate) fn plan(context: &PlanContext) -> PlanOutput {
    let state = context.state;
    let nodes: Vec<&NodeRecord> = state.nodes.to_reconcile().collect();
    let homes = nodes.iter().map(|record| &record.node.name).chain(state.running().flat_map(Plan::nodes));
    let mut instances: Vec<_> = homes.filter_map(|node| state.instances.on(node)).collect();
    instances.extend(state.instances.to_reconcile());
    instances.sort_by_key(|record| &record.instance.name);
    instances.dedup_by_key(|record| &record.instance.name);
    plan_for(context, &nodes, &instances)
}

/// Like [`plan`], but visits every record. Used by the audit.
pub(crate) fn plan_all(context: &PlanContext) -> PlanOutput {
    context.failure_counts.get_or_init(|| context.failure_counts_among(context.state.nodes.values()));
    let state = context.state;
    plan_for(context, &Vec::from_iter(state.nodes.values()), &Vec::from_iter(state.instances.values()))
}

fn plan_for(context: &PlanContext, nodes: &[&NodeRecord], instances: &[&InstanceRecord]) -> PlanOutput {
    let mut output = PlanOutput::default();
    context.add_work(nodes.len() + instances.len());
    if let Some(order) = context.state.unverified() {
        return context.plan_unverified(order, nodes, instances);
    }
    for plan in context.state.running() {
        context.advance(plan, &mut output);
    }
    for record in nodes {
        context.plan_node(record, &mut output);
    }
    context.claim(&mut output);
    for record in instances {
        context.plan_instance(record, &mut output);
    }
    context.power_on(&mut output);
    context.drills(nodes, &mut output);
    output.begin_before_handing_over();
    output
}

impl PlanOutput {
    fn begins(&self) -> usize {
        self.commands.iter().filter(|it| matches!(it, Command::Lead { step: Step::Begin(_), .. })).count()
    }

    fn propose(&mut self, leader: LeaderEpoch, step: Step) {
        self.commands.push(Command::Lead { leader, step });
    }
    fn wait(&mut self, subject: Subject, reason: Waiting) {
        self.note_successors(&reason);
        let reasons = self.waiting.entry(subject).or_default();
        match (reasons.last_mut(), reason) {
            // Merge all in-flight steps into one reason.
            (Some(Waiting::InFlight { steps }), Waiting::InFlight { steps: more }) => steps.extend(more),
            (_, reason) => reasons.push(reason),
        }
    }
}

impl<'a> PlanContext<'a> {
    /// Plans for a node: an operator's order to fence it, a pending release from quarantine, or the reason why nothing changes.
    fn plan_node(&self, record: &NodeRecord, output: &mut PlanOutput) {
        let node = &record.node.name;
        let subject = Subject::Node(node.clone());
        match &record.state {
            NodeState::Quarantined { proof, unclean, .. } => {
                self.quarantined(record, proof, unclean.as_deref(), output);
            }
            NodeState::Cleaning { .. } => self.clean(record, output),
            NodeState::Spare if matches!(record.verdict, Verdict::Failed(_)) => {
                output.wait(subject.clone(), Waiting::NothingToMove);
            }
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Fencing { .. } => {}
        }
        self.keep_blocked(record, output);
        self.node_operations(record, output);
        let Some(_) = &record.fence_order else { return };
        if let Some(plan) = self.state.plan_of_node(node) {
            return output.wait(subject, Waiting::PlanRunning { plan: plan.id });
        }
        let Some((name, policy)) = self.state.policy_of_node(node) else { return };
        let gates = self.pass_gates(Trigger::Operator, None, record, &policy.policy);
        match gates.and_then(|gates| Ok(gates.into_iter().chain(self.may_stop(node)?).collect())) {
            Err(reason) => output.wait(subject, reason),
            Ok(gates) => {
                let decision = Decision {
                    instance: None,
                    from: node.clone(),
                    spare: None,
                    cause: Cause::Ordered,
                    evidence: record.evidence.clone(),
                    policy: (name.clone(), policy.version),
                    gates,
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
                };
                output.propose(self.leader, Step::Begin(Box::new(decision)));
            }
        }
    }

    /// Decides whether an instance without a running plan must move.
    fn plan_instance(&self, record: &InstanceRecord, output: &mut PlanOutput) {
        let (name, node) = (&record.instance.name, &record.node);
        self.back_up(record, output);
        self.make_disk_volume(record, output);
        if let Some(plan) = self.state.plan_of_instance(name).or_else(|| self.state.plan_of_node(node)) {
            return output.wait(Subject::Instance(name.clone()), Waiting::PlanRunning { plan: plan.id });
        }
        let Some(from) = self.state.nodes.get(node) else { return };
        // Below cluster level 3, an instance's pause is stored and reported as maintenance of its node.
        let is_fenced = matches!(from.state, NodeState::Quarantined { .. });
        if record.evacuate.is_none() && record.pause.as_ref().is_some_and(|it| !it.is_start() || !is_fenced) {
            return;
        }
        let has_faults = record.dependencies.episode.is_some() && !from.faults_of(record).is_empty();
        let failed =
            || (has_faults || self.moves_failed_service(record, from)).then_some(Cause::ServiceFailed);
        let Some(cause) = must_move(record, from).or_else(failed) else { return };
        if cause != Cause::Ordered && self.rejudged.contains(node) || output.begins() >= self.begins_max {
            return;
        }

        // A planned move that waits must not keep the instance on a node that has a fault.
        let is_planned = record.evacuate.as_ref().is_some_and(|order| order.shutdown.is_some());
        let for_fault = |reason| match has_faults && is_planned {
            true => self.decide(record, from, Cause::ServiceFailed).or(Err(reason)),
            false => Err(reason),
        };
        match self.decide(record, from, cause).or_else(for_fault) {
            Ok(decision)
                if decision.cause != Cause::Ordered
                    && let Some(mark_unverified) = self.forgotten_failover(record) =>
            {
                output.commands.push(mark_unverified);
            }
            Ok(decision) => output.propose(self.leader, Step::Begin(Box::new(decision))),
            Err(reason) => {
                // Commit a refusal only when its kind changes, not when just its numbers change.
                let kind = std::mem::discriminant(&reason);
                let step = Step::Withhold { node: node.clone(), why: reason.clone() };
                let is_new = from.withheld.as_ref().map(std::mem::discriminant) != Some(kind);
                // The report that ends a fault clears the refusal, which must not be committed after it. A probe ends within moments.
                let may_be_over =
                    matches!(reason, Waiting::HolderReport { .. } | Waiting::PartnerUnconfirmed { .. })
                        || (has_faults && self.leader_state.holders.is_ahead(node));
                if is_new && !may_be_over && step.required_level() <= self.state.level {
                    output.propose(self.leader, step);
                }
                output.wait(Subject::Instance(name.clone()), reason);
            }
        }
    }

    fn decide(&self, record: &InstanceRecord, from: &NodeRecord, cause: Cause) -> Result<Decision, Waiting> {
        let instance = &record.instance;
        let no_policy = || Waiting::Disarmed { reason: format!("policy {} is missing", record.policy) };
        let policy = self.state.policies.get(&record.policy).ok_or_else(no_policy)?;
        if let Some(called_off @ Waiting::CalledOff { .. }) = &from.withheld {
            return Err(called_off.clone());
        }
        let working = self.state.check_dependencies(record, &cause, self.wall)?;
        let trigger = Trigger::of(record, &cause);
        let mut gates = self.pass_gates(trigger, Some(record), from, &policy.policy)?;
        let may_be_starting =
            || self.leader_state.awaits_start(from, self.wall) || self.is_returning(&record.node);
        if !matches!(cause, Cause::Ordered | Cause::DidNotStart) && may_be_starting() {
            return Err(Waiting::FirstHeartbeat { node: record.node.clone(), epoch: record.epoch });
        }
        let rollback = self.state.rollback(record)?;
        let gives_back = cause == Cause::DidNotStart && self.can_give_back(record, from);
        let shutdown = match gives_back {
            true => Some(policy.policy.takeover.shutdown_deadline),
            false => shutdown(record, from, &cause, &policy.policy),
        };
        if matches!(cause, Cause::Ordered | Cause::ServiceFailed) {
            // A node with a fault is left by a fence if need be.
            if shutdown.is_some() && working.is_none() {
                self.check_keeps_power(record, from)?;
            }
            self.can_finish(record, from, shutdown.is_some())?;
        }
        gates.extend(rollback.as_ref().map(|it| Gate { name: "data".to_owned(), found: it.to_string() }));
        if let Some(epoch) = self.state.expected_epoch(from).filter(|_| cause == Cause::DegradedTooLong) {
            let found = format!(
                "its holder is silent, so only heartbeats in epoch {} would show that it still runs",
                epoch.0
            );
            gates.push(Gate { name: "service".to_owned(), found });
        }
        let stays_stopped = record.pause.as_ref().is_some_and(|order| !order.is_start());
        let is_down = matches!(from.verdict, Verdict::Failed(_)) || from.proof().is_some();
        let was_down = cause == Cause::Ordered && is_down && !stays_stopped;
        if was_down {
            gates.push(Gate { name: "instance".to_owned(), found: "down before the order".to_owned() });
        }
        let kexecs = self.state.kexecs(instance, &policy.policy) && !stays_stopped;
        let request = PlacementRequest { instance, spares: &policy.policy.spares, from, kexecs };
        let choice = self.choose_spare(record, &request, &cause, shutdown.is_some(), working.as_ref());
        let Choice { spare, start, gives_up, runners_up, risk } =
            choice.map_err(|missing| Waiting::NoFittingSpare { missing })?;
        if trigger == Trigger::Failure {
            self.check_failed_alone(&record.node, &cause, &spare)?;
        }
        if stays_stopped && start == StartMethod::Deploy {
            let reason = "its cloud would start the instance, which is stopped; start that first".to_owned();
            return Err(Waiting::NoFittingSpare { missing: vec![(spare, reason)] });
        }
        if !gives_up.is_empty() {
            let found = format!("no spare fits without giving up {}", format_relaxations(&gives_up));
            gates.push(Gate { name: "wishes".to_owned(), found });
        }
        gates.extend(
            risk.map(|risk| Gate { name: "last resort".to_owned(), found: format!("{spare}: {risk}") }),
        );
        gates.extend(self.check_acting_mode(&request, &cause, &policy.policy.acting, &spare)?);
        // Check the quorum last, so that the leader does not hand over for a failover that cannot begin. Skip the check if the node's holder
        // process gives up the instance: the node then stays on, and so does its member.
        let stays_on = gives_back || (shutdown.is_some() && self.state.can_release(record));
        if !stays_on {
            gates.extend(self.may_stop(&from.node.name)?);
        }
        let fault = match &working {
            Some(working) => self.pass_fault_gates(working, (&from.node.name, &spare), &mut gates)?,
            None => None,
        };
        // Store these fields only at a cluster level that supports them. Older software would drop them, and the members' states would
        // diverge.
        let is_stored = self.state.level >= Level::SERVICES;
        Ok(Decision {
            instance: Some(instance.name.clone()),
            from: from.node.name.clone(),
            spare: Some(spare),
            evidence: from.evidence.clone(),
            policy: (record.policy.clone(), policy.version),
            gates,
            runners_up,
            shutdown,
            start,
            rollback,
            cause,
            stays_stopped,
            order: record.evacuate.as_ref().and_then(|it| it.order.id),
            by_owner: is_stored && trigger == Trigger::Owner,
            was_down: is_stored && was_down,
            preempts: if start == StartMethod::Warm { self.state.preemptable(record) } else { vec![] },
            fault,
        })
    }

    fn pass_gates(
        &self,
        trigger: Trigger,
        instance: Option<&InstanceRecord>,
        from: &NodeRecord,
        policy: &Policy,
    ) -> Result<Vec<Gate>, Waiting> {
        let (state, failure_counts, brakes) = (self.state, self.failure_counts(), &policy.brakes);
        gates::pass(&GateInput {
            state,
            counts: failure_counts,
            trigger,
            instance,
            from,
            brakes,
            is_forecast: false,
        })
    }

    fn add_work(&self, records: usize) {
        self.work.update(|work| work + records);
    }

    /// Finding the spares among all nodes costs about as much as planning for a tenth of the nodes.
    fn add_spare_search_work(&self) {
        self.add_work(self.state.nodes.len() / 10);
    }

    fn failure_counts(&self) -> &FailureCounts<'a> {
        self.failure_counts.get_or_init(|| self.count_failures())
    }

    fn count_failures(&self) -> FailureCounts<'a> {
        // Only a node that needs reconciling or is silent can count as failed.
        let silent = self.observations.fallen_silent.iter().filter_map(|node| self.state.nodes.get(node));
        self.failure_counts_among(
            self.state.nodes.to_reconcile().chain(silent.filter(|record| !record.needs_reconcile())),
        )
    }

    fn is_recent(&self, intent: &Intent) -> bool {
        self.leader_state.is_recent(intent, self.leader, Now { mono: self.now, wall: self.wall })
    }

    fn failure_counts_among(&self, nodes: impl Iterator<Item = &'a NodeRecord>) -> FailureCounts<'a> {
        let PlanContext { state, leader_state, observations, now: mono, .. } = *self;
        let is_recent = |intent: &Intent| self.is_recent(intent);
        FailureCounts::among(nodes, state, &is_recent, &|node| observations.fell_silent(node)).settling(
            state,
            leader_state,
            mono,
        )
    }

    fn candidates(&self) -> &[SpareCandidate<'a>] {
        self.candidates.get_or_init(|| {
            self.add_spare_search_work();
            let trouble = |check: &Check| self.leader_state.checks.trouble(check, self.now);
            candidates(self.state, |node| self.leader_state.presence(node, self.now), &trouble, self.wall)
        })
    }

    /// Checks that the acting mode lets the failover begin. Ordered moves always pass, and so do failovers that have already begun, which
    /// only roll forward (R4).
    fn check_acting_mode(
        &self,
        request: &PlacementRequest,
        cause: &Cause,
        acting: &Acting,
        spare: &NodeId,
    ) -> Result<Vec<Gate>, Waiting> {
        let from = &request.from.node.name;
        let hour = match cause {
            Cause::Ordered | Cause::DidNotStart => return Ok(vec![]),
            Cause::Silent
            | Cause::PowerOff
            | Cause::ReportedDown
            | Cause::DegradedTooLong
            | Cause::ServiceFailed => acting.hour(self.wall),
        };
        let gate = |name: &str, found| Gate { name: name.to_owned(), found };
        let window = hour.description().map(|found| gate("window", found));
        let passed = |found| Ok(window.clone().into_iter().chain([gate("approval", found)]).collect());
        let waits = |reason| Err(Waiting::during(reason, &hour));
        // The approval timeout counts from the failure or from when approval became required, whichever is later.
        let failed_for = match self.service_failed_at(request.from) {
            Some(since) if *cause == Cause::ServiceFailed => self.wall.since(since),
            Some(_) | None => self.leader_state.failed_for(from, self.now),
        };
        let approval_wait = hour.since().map_or(failed_for, |since| since.min(failed_for));
        match (acting.mode_in(&hour), &request.from.approved, acting.unapproved_after) {
            (Mode::Automatic, ..) => Ok(window.into_iter().collect()),
            (Mode::Shadow, ..) => waits(Waiting::Shadow { node: from.clone(), spare: spare.clone() }),
            (Mode::Approval, Some(order), _) => passed(format!("{}: {}", order.by, order.reason)),
            (Mode::Approval, None, After::Time(after)) if approval_wait >= after => {
                passed(format!("timed out after {after}; the policy proceeds without it"))
            }
            (Mode::Approval, None, unapproved_after) => waits(Waiting::Approval {
                instance: request.instance.name.clone(),
                spare: spare.clone(),
                unapproved_after,
            }),
        }
    }

    /// Plans the next steps of a running failover.
    fn advance(&self, plan: &Plan, output: &mut PlanOutput) {
        let Some(record) = self.state.policies.get(&plan.decision.policy.0) else { return };
        let (policy, before) = (&record.policy, output.commands.len());
        match plan.phase {
            Phase::Reserved | Phase::Stopping if let Some(action) = self.pending_stop(plan) => {
                self.stop_service(plan, policy, &action, output);
            }
            Phase::Stopping | Phase::Fencing if plan.is_released() => self.fence(plan, policy, output),
            Phase::Stopping
                if plan.has_failed_stop()
                    && let Err(reason) = self.check_storage_allows_fence(plan) =>
            {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Reserved | Phase::Stopping | Phase::Fencing
                if let Err(reason) = self.may_stop(&plan.decision.from) =>
            {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Reserved | Phase::Stopping | Phase::Fencing => match self.pending_shutdown(plan, policy) {
                Some((action, limit)) => self.run_step_within(plan, policy, &action, limit, output),
                None => self.fence(plan, policy, output),
            },
            Phase::Moving | Phase::Starting if let Some(reason) = self.second_writer(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Moving | Phase::Starting if let Some(reason) = self.unblocked_writer(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Moving if let Some(reason) = self.unread_entry(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            // A restore in place gives the node its volumes back, so no isolation protects against a false power reading. Wait while the
            // node is seen alive.
            Phase::Moving
                if plan.decision.is_in_place()
                    && self.leader_state.is_seen(&plan.decision.from, self.now) =>
            {
                output
                    .wait(Subject::Plan(plan.id), Waiting::StillRunning { node: plan.decision.from.clone() });
            }
            Phase::Moving => self.hand_over(plan, policy, output),
            Phase::Starting => self.start(plan, policy, output),
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => {}
        }
        // A plan that makes progress is not stuck, and its reasons are about to change.
        if output.commands.len() == before {
            self.update_stuck(plan, policy, output);
        }
    }

    /// A drain's clean shutdown and the time left for it; `None` once the shutdown has ended.
    /// A fence always follows, because anything could power the node on again.
    fn pending_shutdown(&self, plan: &Plan, policy: &Policy) -> Option<(Action, Millis)> {
        let action = SHUT_DOWN.ready(self.state, plan).pop().filter(|action| !plan.ended(action))?;
        let requested = plan.intents.iter().find(|intent| intent.action == action);
        let used = requested
            .map_or(Millis(0), |requested| self.leader_state.age_under_lease(requested.token, self.now));
        let left = (SHUT_DOWN.limit)(plan, policy).0.saturating_sub(used.0);
        // Allow a minimum time, so that a new leader can check whether the shutdown has finished.
        Some((action, Millis(left).max(SHUTDOWN_RECHECK_MIN)))
    }

    /// Fences the old node: power, volumes and ports in parallel. Places the instance once the fence is proven.
    fn fence(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let Some(from) = self.state.nodes.get(&plan.decision.from) else { return };
        // A drain becomes a fence only now, so the limit on concurrent fences is checked here.
        let is_over = plan.is_released() && ISOLATE.ready(self.state, plan).is_empty();
        if plan.phase == Phase::Stopping
            && !is_over
            && let Err(reason) = check_concurrency(self.state.fences_in_flight(), &policy.brakes)
        {
            return output.wait(Subject::Plan(plan.id), reason);
        }
        let instance = self.state.carried(plan).map(|record| &*record.instance);
        let power_waits = self.before_power(plan, policy, output);
        if let Some(action) = POWER_OFF.current_alternative(self.state, plan).filter(|_| !power_waits) {
            self.run_step(plan, policy, &action, output);
        }
        for action in ISOLATE.ready(self.state, plan) {
            self.run_step(plan, policy, &action, output);
        }
        // Count from the first power-off, so that the preceding wait for older commands is not included.
        let is_power = |intent: &&Intent| matches!(intent.action, Action::PowerOff { .. });
        let has_power = !from.node.fencing.is_empty();
        let first = plan.intents.iter().find(|intent| !has_power || is_power(intent));
        let tried = first.map_or(Millis(0), |first| self.leader_state.age(first.token, self.now));
        let confirmation =
            from.confirmed_off.as_ref().map(|order| (order.by.as_str(), order.reason.as_str()));
        match prove(&self.state.providers, plan, &from.node, instance, policy, tried, confirmation) {
            Ok(_) => output.propose(self.leader, Step::Place { plan: plan.id, tried }),
            Err(reason) => {
                let unproven = plan.intents.iter().filter(|intent| intent.is_unproven());
                let steps: Vec<String> = unproven.map(|intent| intent.action.to_string()).collect();
                if !steps.is_empty() && plan.powered_off().is_none() {
                    output.wait(Subject::Plan(plan.id), Waiting::IsolationUnproven { steps });
                }
                output.wait(Subject::Plan(plan.id), reason);
                // Last, so that a failing preemption is what a stuck failover names.
                self.preempt(plan, policy, output);
            }
        }
    }

    /// Gives the spare the instance's resources, then starts it.
    fn hand_over(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let restores = RESTORE.ready(self.state, plan);
        let actions = ATTACH.ready(self.state, plan);
        for action in restores.iter().chain(&actions) {
            if !self.snapshot(plan, policy, action, output) {
                self.run_step(plan, policy, action, output);
            }
        }
        // The time spent on a restore does not count against the spare.
        let deadline = policy.takeover.start_deadline;
        let is_recent =
            |it: &Intent| it.end.is_none() || self.leader_state.ended_within(it.token, deadline, self.now);
        if restores.iter().chain(&actions).all(|action| plan.did(action)) {
            self.start(plan, policy, output);
        } else if self.leader_state.in_phase_under_lease(plan.id, self.now) >= deadline
            && !plan.intents.iter().any(|intent| restores.contains(&intent.action) && is_recent(intent))
        {
            self.give_up(plan, output);
        }
    }

    /// Gives up on a spare that does not come up. Failovers only roll forward (R4): the spare hands the instance back or is fenced, and the
    /// next spare is taken.
    fn give_up(&self, plan: &Plan, output: &mut PlanOutput) {
        if !self.leader_state.lease.has_lease(self.now) {
            return;
        }
        let instance = plan.decision.instance.as_ref().and_then(|name| self.state.instances.get(name));
        let spare = plan.decision.spare.as_ref().and_then(|name| self.state.nodes.get(name));
        let (Some(record), Some(spare)) = (instance, spare) else { return };
        match self.decide(record, spare, Cause::DidNotStart) {
            Err(reason) => output.wait(Subject::Plan(plan.id), reason),
            Ok(decision) => {
                let decision = Box::new(decision);
                output.propose(self.leader, Step::Replace { plan: plan.id, decision });
            }
        }
    }

    /// Advances one action of a plan: records the intent, executes it, or reports why it waits.
    fn run_step(&self, plan: &Plan, policy: &Policy, action: &Action, output: &mut PlanOutput) {
        if let Some(row) = StepRule::of(plan, action) {
            self.run_step_within(plan, policy, action, (row.limit)(plan, policy), output);
        }
    }

    fn propose_operation(&self, owner: OperationOwner, action: &Action, output: &mut PlanOutput) {
        output.propose(self.leader, self.state.operation_step(owner, action.clone()));
    }

    fn run_step_within(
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
    fn contradiction(&self, plan: &Plan, action: &Action) -> Option<Waiting> {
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

    /// The first matching node operation that may still take effect.
    fn undrained_operation(
        &self,
        record: &NodeRecord,
        concerns: impl Fn(&Intent) -> bool,
    ) -> Option<Waiting> {
        let (_, policy) = self.state.policy_of_node(&record.node.name)?;
        let mut intents = record.operation_intents().filter(|intent| concerns(intent));
        let is_drained = |intent: &&Intent| {
            intent.end.is_some()
                && self.leader_state.is_drained(intent, self.leader, &policy.policy, self.now)
        };
        let older = intents.find(|intent| !is_drained(intent))?;
        Some(Waiting::Draining { older: older.action.to_string(), token: older.token })
    }

    /// The first matching intent of any plan that may still take effect.
    fn undrained(&self, concerns: impl Fn(&Plan, &Intent) -> bool) -> Option<Waiting> {
        for plan in self.state.plans.values() {
            let Some(record) = self.state.policy_even_if_deleted(&plan.decision.policy.0) else { continue };
            for intent in plan.intents.iter().filter(|intent| concerns(plan, intent)) {
                let open = intent.end.is_none()
                    && StepRule::of(plan, &intent.action).is_some_and(|row| row.phase == plan.phase);
                if open || !self.leader_state.is_drained(intent, self.leader, &record.policy, self.now) {
                    return Some(Waiting::Draining { older: intent.action.to_string(), token: intent.token });
                }
            }
        }
        None
    }

    /// Marks a plan as stuck once its phase is overdue, and clears the mark again.
    fn update_stuck(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let limit = match plan.phase {
            Phase::Reserved | Phase::Fencing => policy.fencing.level_deadline,
            Phase::Stopping => plan.decision.shutdown.unwrap_or_default(),
            Phase::Moving => policy.takeover.step_deadline,
            Phase::Starting => policy.takeover.start_deadline,
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => return,
        };
        let reasons = output.waiting.get(&Subject::Plan(plan.id)).map_or(&[][..], Vec::as_slice);
        let resolves_itself = |reason: &Waiting| {
            matches!(
                reason,
                Waiting::InFlight { .. }
                    | Waiting::FirstHeartbeat { .. }
                    | Waiting::StartsCold { .. }
                    | Waiting::ServiceStopping { .. }
                    | Waiting::ServiceStarting { trouble: None, .. }
                    | Waiting::CrashDump { .. }
                    | Waiting::SparesTesting { .. }
                    | Waiting::Recovering { .. }
                    | Waiting::HandsOver { .. }
            )
        };
        // A wait for older commands, a crash dump and a first attempt all finish without help, so the plan is not stuck.
        let fresh = plan.intents.iter().all(|intent| intent.trouble().is_none());
        let goes_on = reasons.iter().any(|reason| {
            matches!(reason, Waiting::Draining { .. } | Waiting::CrashDump { .. })
                || fresh && matches!(reason, Waiting::InFlight { .. })
        });
        let reason =
            reasons.iter().rev().find(|reason| !goes_on && !resolves_itself(reason)).map(Waiting::to_string);
        let overdue = self.leader_state.in_phase(plan.id, self.now) >= limit;
        let is_checking = reasons.iter().any(|reason| matches!(reason, Waiting::FileSystemCheck { .. }));
        match (overdue && !is_checking, &plan.stuck, reason) {
            (true, stuck, Some(reason)) if stuck.as_ref() != Some(&reason) => {
                output.propose(self.leader, Step::MarkStuck { plan: plan.id, why: Some(reason) });
            }
            (false, Some(_), _) => output.propose(self.leader, Step::MarkStuck { plan: plan.id, why: None }),
            (_, _, _) => {}
        }
    }
}

/// The pause before the next attempt of a step. It grows so that a device that is dead for days does not fill the log.
fn pause(plan: &Plan, action: &Action, policy: &Policy) -> Millis {
    let tries = plan.intents.iter().filter(|intent| intent.action == *action).count() as u64;
    backoff(policy.fencing.retry_after, tries)
}

fn backoff(pause: Millis, tries: u64) -> Millis {
    Millis(pause.0.saturating_mul(tries.min(PAUSE_GROWTH_MAX)))
}

/// How long the old node has to stop cleanly, if the move is planned and the node may still respond.
fn shutdown(record: &InstanceRecord, from: &NodeRecord, cause: &Cause, policy: &Policy) -> Option<Millis> {
    let limit = match cause {
        Cause::Ordered => record.evacuate.as_ref()?.shutdown,
        Cause::ServiceFailed => Some(policy.takeover.shutdown_deadline),
        Cause::Silent
        | Cause::PowerOff
        | Cause::ReportedDown
        | Cause::DegradedTooLong
        | Cause::DidNotStart => None,
    };
    let may_respond = match (&from.state, &from.verdict) {
        (NodeState::Active { .. }, Verdict::Unknown | Verdict::Healthy | Verdict::Degraded) => true,
        (NodeState::Active { .. }, Verdict::Failed(_)) => false,
        (
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. }
            | NodeState::Cleaning { .. },
            _,
        ) => false,
    };
    limit.filter(|_| may_respond)
}

/// Why an instance must leave its node; `None` if it may stay.
fn must_move(record: &InstanceRecord, from: &NodeRecord) -> Option<Cause> {
    if record.evacuate.is_some() {
        return Some(Cause::Ordered);
    }
    match (&from.state, &from.verdict) {
        // The node was fenced on an operator's order, so the instance moves whatever the verdict is now.
        (NodeState::Quarantined { .. }, _) => Some(Cause::Ordered),
        (_, Verdict::Failed(cause)) => Some(cause.clone()),
        (_, Verdict::Unknown | Verdict::Healthy | Verdict::Degraded) => None,
    }
}
