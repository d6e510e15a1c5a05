//! What only the leader does: poll, judge, plan, propose, act.

mod finality;
mod guards;
mod leases;
mod outcomes;

use super::*;
use crate::model::Cause;
use crate::planner::{plan_steps, round};
use crate::rules::judge::{Circumstances, has_started, is_settled, judge};
use crate::rules::leader_state::deadlines::Task;
use crate::state::InstanceRecord;
use crate::state::Order;
use vocabulary::InstanceId;

/// The interval between handover attempts, longer than a handover takes. Lower: a leader without a possible successor commits nothing
/// most of the time. Higher: the failover waits longer after a failed attempt.
const HAND_OVER_AGAIN: Millis = Millis(5_000);

/// What comes next cannot be decided for some failovers alone.
pub(super) struct NeedsPass;

impl Engine {
    /// The leadership epoch under which this member runs passes, if any.
    pub(super) fn acting_as(&self) -> Option<LeaderEpoch> {
        let may_act = self.leader == Some(self.me) && !self.leader_state.voters.is_empty();
        if may_act { self.leads } else { None }
    }

    /// Starts the power readings and checks that are due. If `passes` is true, also runs a decision pass.
    pub(super) fn lead(
        &mut self,
        clocks @ Now { mono: now, .. }: Now,
        passes: bool,
        outputs: &mut Vec<Output>,
    ) {
        // A majority cannot be computed without the list of voters.
        if self.leader != Some(self.me) || self.leader_state.voters.is_empty() {
            return;
        }
        let Some(leader) = self.leads else {
            let command = Command::TookOver { member: self.me, boot: self.boot };
            return self.propose(command, outputs);
        };
        if self.leader_state.supported > self.state.level {
            self.propose(
                Command::Lead { leader, step: Step::Raise { level: self.leader_state.supported } },
                outputs,
            );
        }
        let due = self.polls.take_first_due(now, self.poll_rate.available(now));
        self.poll_rate.record(due.len());
        for node in due {
            self.poll(&node, now, outputs);
        }
        self.check(now, outputs);
        if passes {
            self.pass(leader, clocks, outputs);
        } else {
            self.propose_outcomes(leader, outputs);
        }
    }

    /// Takes these failovers to their next steps between two passes.
    pub(super) fn advance_alone(
        &mut self,
        plans: &BTreeSet<PlanId>,
        now: Now,
        outputs: &mut Vec<Output>,
    ) -> Result<(), NeedsPass> {
        // Only a pass decides whether a fence agent's power-off counts.
        if self.outlets.holds_outcomes() {
            return Err(NeedsPass);
        }

        let leader = self.acting_as().ok_or(NeedsPass)?;
        let planned = plan_steps(&self.plan_context(leader, BTreeSet::new(), now), plans).ok_or(NeedsPass)?;

        self.note_delays(&planned.waiting, now.mono);
        self.carry_out(planned, leader, now, outputs);
        Ok(())
    }

    fn pass(&mut self, leader: LeaderEpoch, clocks @ Now { mono: now, .. }: Now, outputs: &mut Vec<Output>) {
        self.leader_state.note_cut_off(&self.state, now);
        let open = self.plan_context(leader, BTreeSet::new(), clocks).open_deadlines();
        self.leader_state.run_stopwatches(&self.state, open, now);
        self.note_lease_refusals(now);

        let mut waiting = BTreeMap::new();
        let judged = self.judge_pending(leader, clocks, &mut waiting);
        let rejudged = judged.iter().flat_map(topics).map(|(_, node)| node.clone()).collect();
        self.propose_all(judged, leader, outputs);
        self.propose_updates(leader, clocks, outputs);

        let context = self.plan_context(leader, rejudged, clocks);
        let mut planned = plan(&context);
        planned.commands = round::select(&context, planned.commands, self.proposals.is_round_open());
        let work = context.work.get()
            + self.leader_state.unjudged.len()
            + self.leader_state.found.len()
            + self.leader_state.health.len()
            + self.services.pending_reports()
            + self.dependencies.work
            + self.outlets.levels();

        self.note_delays(&planned.waiting, now);
        self.note_fit_homes(&planned.fit_homes, now);
        self.add_check_reasons(&mut waiting, now);
        for (subject, reasons) in std::mem::take(&mut planned.waiting) {
            waiting.entry(subject).or_default().extend(reasons);
        }
        self.agenda.next_pass = now + pause_after(work + waiting.len());
        self.waiting = waiting;

        self.finalize(&planned, leader, now, outputs);
        self.carry_out(planned, leader, clocks, outputs);
    }

    /// Proposes what this leader has learned, other than verdicts, and what has expired.
    fn propose_updates(
        &mut self,
        leader: LeaderEpoch,
        Now { mono: now, wall }: Now,
        outputs: &mut Vec<Output>,
    ) {
        self.propose_outcomes(leader, outputs);
        for step in expiry_steps(&self.state, wall) {
            self.propose(Command::Lead { leader, step }, outputs);
        }

        let started = starting(&self.state).filter_map(|record| {
            let (host, is_watched) = (self.state.host_of(record)?, self.watched.contains_key(&record.node));
            has_started(&self.state, host, record, is_watched, &self.leader_state, Now { mono: now, wall })
                .then(|| Step::Started {
                    node: record.node.clone(),
                    instance: self.state.name_for_log(record),
                })
        });
        for step in Vec::from_iter(started) {
            self.propose(Command::Lead { leader, step }, outputs);
        }

        let hardware = self.leader_state.hardware_updates(&self.state, now).into_iter();
        let hardware = hardware.chain(self.health_updates()).chain(self.lease_updates());
        self.propose_all(hardware.map(|step| Command::Lead { leader, step }).collect(), leader, outputs);
        let services = self.service_updates(leader, now, outputs);
        self.propose_all(services, leader, outputs);
        let tests = self.dependencies.updates(&self.state, &self.leader_state, Now { mono: now, wall });
        self.propose_all(
            tests.into_iter().map(|step| Command::Lead { leader, step }).collect(),
            leader,
            outputs,
        );
    }

    /// Remembers when fencing was last suspended, and when each failover was last paused.
    fn note_delays(&mut self, planned: &BTreeMap<Subject, Vec<Waiting>>, now: Mono) {
        let holds = |reason: &Waiting| matches!(reason, Waiting::Hold { .. });
        if planned.values().flatten().any(holds) {
            self.leader_state.held = Some(now);
        }

        let pauses = |it: &Waiting| it.properties().pauses_deadline;
        for (subject, reasons) in planned {
            if let Subject::Plan(plan) = subject
                && reasons.iter().any(pauses)
            {
                self.leader_state.paused.insert(*plan);
            }
        }
    }

    fn note_fit_homes(&mut self, instances: &BTreeSet<InstanceId>, now: Mono) {
        let since = &mut self.leader_state.home_fit_since;
        since.retain(|name, _| instances.contains(name));
        for name in instances {
            since.entry(name.clone()).or_insert(now);
        }
    }

    fn add_check_reasons(&mut self, waiting: &mut BTreeMap<Subject, Vec<Waiting>>, now: Mono) {
        for (subject, reason) in self.leader_state.checks.reasons(&self.state, now) {
            waiting.entry(subject.clone()).or_default().push(reason.clone());
        }

        let trouble = |check: &Check| self.leader_state.checks.trouble(check, now);
        for (subject, reason) in self.leader_state.fences.reasons(&self.state, &trouble, now) {
            waiting.entry(subject).or_default().push(reason);
        }
    }

    fn carry_out(
        &mut self,
        planned: PlanOutput,
        leader: LeaderEpoch,
        Now { mono: now, wall }: Now,
        outputs: &mut Vec<Output>,
    ) {
        let PlanOutput { commands, effects, refused, skipped, successors, fit_homes: _, waiting: _ } =
            planned;
        self.propose_all(commands, leader, outputs);
        self.hand_over(&self.prefer_capable(successors), now, outputs);

        for (token, refusal) in refused {
            self.leader_state.in_flight.insert(token, Some(Outcome::Refused(refusal)));
        }
        for token in skipped {
            self.leader_state.skipped.insert(token);
            self.leader_state.in_flight.insert(token, Some(Outcome::Done(vocabulary::Confirmation::On)));
        }
        for (effect, limit) in effects {
            self.leader_state.in_flight.insert(effect.token, None);
            outputs.push(Output::Execute {
                target: self.state.execution_target(&effect.action, wall),
                effect,
                limit,
            });
        }
    }

    /// Tries the successors in turn.
    pub(super) fn hand_over(&mut self, successors: &[MemberId], now: Mono, outputs: &mut Vec<Output>) {
        let last = self.leader_state.handed_over;
        let next = successors
            .iter()
            .find(|successor| last.is_some_and(|(_, tried)| **successor > tried))
            .or(successors.first());
        if let Some(successor) = next
            && self.may_try_handover(now)
        {
            self.leader_state.handed_over = Some((now, *successor));
            outputs.push(Output::HandOver(*successor));
        }
    }

    pub(super) fn may_try_handover(&self, now: Mono) -> bool {
        self.leader_state.handed_over.is_none_or(|(at, _)| now.since(at) >= HAND_OVER_AGAIN)
    }

    pub(super) fn plan_context(
        &self,
        leader: LeaderEpoch,
        rejudged: BTreeSet<NodeId>,
        Now { mono: now, wall }: Now,
    ) -> PlanContext<'_> {
        let (state, leader_state, observations) = (&self.state, &self.leader_state, &self.observations);
        let (counts, candidates, work) = Default::default();
        PlanContext {
            state,
            leader_state,
            observations,
            rejudged,
            leader,
            now,
            wall,
            failure_counts: counts,
            candidates,
            work,
            begins_max: round::begins_max(self.proposals.is_round_open()),
        }
    }

    /// Judges the nodes whose verdict may have changed.
    pub(super) fn judge_pending(
        &mut self,
        leader: LeaderEpoch,
        clocks @ Now { mono: now, .. }: Now,
        waiting: &mut BTreeMap<Subject, Vec<Waiting>>,
    ) -> Vec<Command> {
        let (mut commands, mut first_verdicts) = (vec![], vec![]);
        let mut nodes = self.leader_state.take_unjudged(&self.state, now);
        nodes.retain(|name| {
            let Some(record) = self.state.nodes.get(name) else { return false };
            let unguarded = self.guard_step(record, clocks);
            let is_unguarded = unguarded.is_some();
            commands.extend(unguarded.map(|step| Command::Lead { leader, step }));

            let expected = self.state.expected_epoch(record);
            if is_settled(record, expected, &self.leader_state, now) && self.watched.contains_key(name) {
                return is_unguarded;
            }
            let Some(judgement) = self.judgement(record, now) else { return is_unguarded };
            judgement.track_degraded(name, &mut self.leader_state, now);

            // A node that may be off on purpose is not suspected, and nobody waits for its return.
            let may_be_silent = self.state.may_be_silent(record);
            let is_about_silence =
                |it: &Waiting| matches!(it, Waiting::Probing | Waiting::ExpectedBack { .. });
            let is_shown = |reason: &Waiting| !(may_be_silent && is_about_silence(reason));
            if let Some(reason) = judgement.waiting.filter(is_shown) {
                waiting.entry(Subject::Node(name.clone())).or_default().push(reason);
            }
            if let Some(verdict) = judgement.verdict {
                let list =
                    if record.verdict == Verdict::Unknown { &mut first_verdicts } else { &mut commands };
                let (node, evidence) = (name.clone(), judgement.evidence);
                list.push(Command::Lead { leader, step: Step::Judge { node, verdict, evidence } });
            }
            true
        });
        self.leader_state.unjudged = nodes;
        // Nodes' first verdicts go last, so that a failure does not queue behind thousands of first verdicts from a new inventory.
        commands.append(&mut first_verdicts);
        commands
    }

    /// Judges a node. Returns `None` if the node is exempt from judgement until its record changes.
    pub(super) fn judgement(&self, record: &NodeRecord, now: Mono) -> Option<Judgement> {
        let (node, may_be_off) = (&record.node.name, record.may_be_off());
        // Do not judge a node during a drill, which starts and stops the node on purpose.
        if record.drilling().is_some() || !may_be_off && !is_expected_alive(&self.state, record) {
            return None;
        }
        if !self.watched.contains_key(node) {
            return (!may_be_off)
                .then(|| Judgement { waiting: Some(Waiting::NeverHeard), ..Judgement::default() });
        }

        // After a reboot, a node needs an order to resume its instance.
        let mut expected = self.state.expected_epoch(record);
        if expected.is_some() && self.leader_state.excuse(&self.state, node, Task::Resume, now).is_some() {
            expected = None;
        }

        let mut spares = self.state.residents(node).flat_map(|it| self.state.spares_that_have_lost(it));
        // Each new report is not fresh until it is compared with the log, so only the first verdict may depend on that.
        let is_hung = record.verdict == Verdict::Failed(Cause::Hung);
        let is_service_lost = spares.any(|spare| is_hung || self.leader_state.holders.is_fresh(spare, now))
            && !self.state.residents(node).any(|it| self.state.is_still_served(it));

        let circumstances =
            Circumstances { colocated: self.state.member_on(node), expected, is_service_lost };
        let rules = &self.state.policy_of_node(node)?.1.policy.detection;
        let judgement = judge(record, circumstances, rules, &self.leader_state, now);
        let counts = !may_be_off || judgement.verdict == Some(Verdict::Healthy);
        Some(if counts { judgement } else { Judgement::default() })
    }

    fn propose_all(&mut self, commands: Vec<Command>, leader: LeaderEpoch, outputs: &mut Vec<Output>) {
        for command in
            self.proposals.gather(commands, leader, self.state.level.has(LevelRule::CompactEntries))
        {
            self.propose(command, outputs);
        }
    }
}

/// The steps for operators' orders that have expired. This uses the wall clock, because operators specify a time of day. If that clock is
/// wrong by an hour, a timed disarm ends an hour early or late.
fn expiry_steps(state: &ClusterState, now: Wall) -> Vec<Step> {
    let armed = (!state.armed.armed && state.armed.order.has_expired(now))
        .then_some(Step::Expire { node: None, instance: None });
    let is_over = |order: &Option<Order>| order.as_ref().is_some_and(|order| order.has_expired(now));
    let nodes = state.nodes.to_reconcile().filter(|it| is_over(&it.maintenance)).map(|it| &it.node.name);
    let nodes = nodes.map(|node| Step::Expire { node: Some(node.clone()), instance: None });
    let starts = state.instances.to_reconcile().filter(|it| is_over(&it.pause));
    let starts =
        starts.map(|it| Step::Expire { node: Some(it.node.clone()), instance: state.name_for_log(it) });
    let orders = state.expired(now).into_iter().map(|request| Step::ExpireOrder { request });
    armed.into_iter().chain(nodes).chain(starts).chain(orders).collect()
}

/// The instances that are starting again.
fn starting(state: &ClusterState) -> impl Iterator<Item = &InstanceRecord> {
    let is_start = |order: &Option<Order>| order.as_ref().is_some_and(Order::is_start);
    let instances = state.instances.to_reconcile().filter(move |it| is_start(&it.pause));
    let below_level_3 = state.nodes.to_reconcile().filter(move |it| is_start(&it.maintenance));
    instances.chain(below_level_3.filter_map(|it| state.any_resident(&it.node.name)))
}
