//! Decides what to do next from the committed state and the leader's state, and gives a reason wherever it waits.
//! It has no side effects and no state of its own, so a new leader continues where the old one stopped.

pub(crate) mod blocklist;
mod deadlines;
mod decision;
mod dependencies;
mod drill;
mod failover;
mod members;
mod operations;
mod power_on;
mod preconditions;
pub(crate) mod quarantine;
pub(crate) mod round;
mod service;
mod start;
mod steps;
mod takeover;

pub(crate) use failover::SHUTDOWN_RECHECK_MIN;

use crate::detect::observations::Observations;
use crate::model::*;
use crate::policy::Policy;
use crate::rules::leader_state::LeaderState;
use crate::rules::limits::FailureCounts;
use crate::rules::placement::{SpareCandidate, candidates};
use crate::state::steps::failover::StepRule;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use crate::util::records::Indexed;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use vocabulary::*;

/// The weight of a running failover in [`PlanContext::work`]. Lower: while a rack fails over, each input causes a pass. Higher: the
/// holders' reports wait longer for one.
const PLAN_WEIGHT: usize = 5;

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
    /// The instances whose home is fit for their return.
    pub(crate) fit_homes: BTreeSet<InstanceId>,
    /// What each subject is waiting for.
    pub(crate) waiting: BTreeMap<Subject, Vec<Waiting>>,
}

pub(crate) struct PlanContext<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) leader_state: &'a LeaderState,
    pub(crate) observations: &'a Observations,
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
    let hosts = nodes.iter().map(|record| &record.node.name).chain(state.running().flat_map(Plan::nodes));
    let mut instances: Vec<_> = hosts.flat_map(|node| state.residents(node)).collect();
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

/// Plans the next steps of these failovers alone. `None` if one needs more than its next step, such as another spare: that depends on the
/// newest verdicts and on the other failovers.
pub(crate) fn plan_steps(context: &PlanContext, plans: &BTreeSet<PlanId>) -> Option<PlanOutput> {
    if context.state.unverified().is_some() {
        return None;
    }

    let mut output = PlanOutput::default();
    for plan in context.state.running().filter(|plan| plans.contains(&plan.id)) {
        context.advance(plan, &mut output);
    }

    let is_next_step = |command: &Command| {
        matches!(
            command,
            Command::Lead { step: Step::Operate { .. } | Step::Place { .. } | Step::Finish { .. }, .. }
        )
    };
    (output.commands.iter().all(is_next_step) && output.successors.is_empty()).then_some(output)
}

fn plan_for(context: &PlanContext, nodes: &[&NodeRecord], instances: &[&InstanceRecord]) -> PlanOutput {
    let mut output = PlanOutput::default();
    context.add_work(nodes.len() + instances.len());
    if let Some(order) = context.state.unverified() {
        return context.plan_unverified(order, nodes, instances);
    }
    for plan in context.state.running() {
        context.add_work(PLAN_WEIGHT);
        context.advance(plan, &mut output);
    }
    for record in nodes {
        context.plan_node(record, &mut output);
    }
    context.claim(&mut output);

    let mut instances = instances.to_vec();
    instances.sort_by_key(|record| record.placement_order());
    for record in instances {
        context.plan_instance(record, &mut output);
    }
    context.move_neighbours(&mut output);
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
    /// Plans for a node: its quarantine or cleaning, its own operations, and an operator's order to fence it.
    fn plan_node(&self, record: &NodeRecord, output: &mut PlanOutput) {
        let subject = Subject::Node(record.node.name.clone());
        match &record.state {
            NodeState::Quarantined { .. } if self.state.releasing_policy(record, self.wall).is_some() => {
                output.propose(self.leader, Step::Release { node: record.node.name.clone() });
            }
            NodeState::Quarantined { proof, unclean, .. } => {
                self.quarantined(record, proof, unclean.as_deref(), output);
            }
            NodeState::Cleaning { .. } => self.clean(record, output),
            NodeState::Spare | NodeState::Active { .. }
                if let Some(action) = record.unblock_action()
                    && self.state.plan_of_node(&record.node.name).is_none() =>
            {
                self.unblock(record, &action, output);
            }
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

        if record.fence_order.is_some() {
            match self.decide_fence(record) {
                Ok(decision) => output.propose(self.leader, Step::Begin(Box::new(decision))),
                Err(reason) => output.wait(subject, reason),
            }
        }
    }

    /// Plans for an instance: its backups, and a failover if it must leave its node.
    fn plan_instance(&self, record: &InstanceRecord, output: &mut PlanOutput) {
        let (name, node) = (&record.instance.name, &record.node);
        self.back_up(record, output);
        self.make_disk_volume(record, output);

        if let Some(plan) = self.state.plan_in_the_way(record) {
            return output.wait(Subject::Instance(name.clone()), Waiting::PlanRunning { plan: plan.id });
        }
        let Some(from) = self.state.host_of(record) else { return };
        if record.is_ordered_to_return()
            && let Err(why) = self.check_return_stands(record, from)
        {
            return output.propose(self.leader, Step::CancelReturn { instance: name.clone(), why });
        }
        let Some(cause) = self.reason_to_move(record, from) else {
            return self.plan_return(record, from, output);
        };

        let awaits_verdict = cause != Cause::Ordered && self.rejudged.contains(node);
        if awaits_verdict || self.cancels_return_from(node, output) || output.begins() >= self.begins_max {
            return;
        }

        // A service that works has no failure to which a committed refusal would belong, and nothing would clear it.
        let still_serves = (cause.is_precaution() && from.is_in_service()) || record.is_ordered_to_return();
        match self.decide_move(record, from, cause) {
            Ok(_) if let Some(other) = self.neighbour_that_cannot_resume(record, from) => {
                output.wait(Subject::Instance(name.clone()), other.delays_release());
            }
            Ok(decision) => self.begin(record, decision, output),
            Err(reason) if still_serves => output.wait(Subject::Instance(name.clone()), reason),
            Err(reason) => self.withhold(record, from, reason, output),
        }
    }

    /// Proposes the failover, unless the state shows signs of having forgotten an earlier one.
    fn begin(&self, record: &InstanceRecord, decision: Decision, output: &mut PlanOutput) {
        if decision.cause != Cause::Ordered && self.may_have_forgotten_failover(record) {
            if let Some(mark_unverified) = self.forgotten_failover(record) {
                return output.commands.push(mark_unverified);
            }
            if let Some(reason) = self.awaited_shared_spare(record) {
                return output.wait(Subject::Instance(record.instance.name.clone()), reason);
            }
        }
        output.propose(self.leader, Step::Begin(Box::new(decision)));
    }

    /// Says why the instance does not move. The refusal is committed only when its kind changes, not when just its numbers do.
    fn withhold(&self, record: &InstanceRecord, from: &NodeRecord, reason: Waiting, output: &mut PlanOutput) {
        let node = &record.node;
        let is_new = self.state.withheld(record).map(discriminant) != Some(discriminant(&reason));

        // The report that ends a fault clears the refusal, which must not be committed after it.
        let may_have_recovered = record.has_faults_on(from) && self.leader_state.holders.is_ahead(node);
        let properties = reason.properties();
        let may_commit = properties.is_committed && properties.level <= self.state.level;

        if is_new && may_commit && !may_have_recovered {
            let instance = self.state.name_for_log(record);
            output.propose(self.leader, Step::Withhold { node: node.clone(), instance, why: reason.clone() });
        }
        output.wait(Subject::Instance(record.instance.name.clone()), reason);
    }

    /// True if the node's heartbeats or its holder are heard.
    fn shows_life(&self, node: &NodeId) -> bool {
        self.state.nodes.get(node).is_some_and(|record| self.leader_state.shows_life(record, self.now))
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
}
