//! What a member learns from the log: an entry that was applied, or a whole state that was installed.
//!
//! Why it exists: the state says what was decided; when it was decided, on our own clock, and what we still carry out for it,
//! is the engine's memory. What it never does: decide or act; all that it wants of the body is to watch other nodes.

use super::*;
use crate::plan::Start;
use crate::records::Record;
use crate::watch::GAP_MIN;

/// First power readings are spread, one a millisecond, in groups of this size. Later ones keep that distance.
const POLLS_AT_ONCE: u64 = 20;
/// Times of intents that are remembered before those of forgotten plans are dropped.
const INTENTS_REMEMBERED_MAX: usize = 20_000;

impl Engine {
    /// The store applies each entry too, so both have a copy of every described record: 3 kB a node. Keeps only the store's.
    pub fn share_records(&mut self, stored: &ClusterState) {
        self.state.nodes.share(&stored.nodes);
        self.state.instances.share(&stored.instances);
    }

    pub(super) fn installed(&mut self, now: Mono, state: ClusterState, outputs: &mut Vec<Output>) {
        for plan in state.plans.values() {
            self.memory.enter(plan.id, plan.phase, now);
        }
        for Operation { intent, .. } in state.operations() {
            self.memory.not_final.extend(intent.may_take_effect().then_some(intent.token));
            let times = self.memory.intents.entry(intent.token).or_insert((now, None));
            if intent.end.is_some() {
                times.1.get_or_insert(now);
            }
        }
        for (node, record) in &state.nodes {
            let is_news = self.state.nodes.get(node).is_none_or(|known| known.verdict != record.verdict);
            if is_news && record.verdict != Verdict::Healthy {
                self.memory.judged(node, &record.verdict, now);
            }
        }
        if self.leads != state.leadership.map(|leadership| leadership.epoch) {
            self.lead_no_more();
        }
        self.proposals.reached(state.applied);
        let known = std::mem::replace(&mut self.state, state);
        self.state.settle();
        self.forget_the_deleted();
        // What ended here and was recorded by another leader needs no record of ours; what still runs stays.
        self.memory.in_flight.retain(|token, outcome| outcome.is_none() || self.state.is_open(*token));
        self.follow(&known.nodes.keys().chain(self.state.nodes.keys()).cloned().collect(), now, outputs);
        self.recheck(now);
    }

    pub(super) fn applied(
        &mut self,
        now: Mono,
        index: LogIndex,
        proposal: &Proposal,
        outputs: &mut Vec<Output>,
    ) {
        let result = self.state.apply_unsettled(index, proposal);
        let touched = self.state.settle();
        self.proposals.applied(index, &proposal.command, result.is_err(), now);
        // A rejection changed nothing; whoever proposed it is told by the store.
        if result.is_err() {
            return;
        }
        // The instance has one more volume to check.
        if let Command::Lead { step: Step::Resolve { token, .. }, .. } = &proposal.command
            && self
                .state
                .operation(*token)
                .is_some_and(|it| matches!(it.intent.action, vocabulary::Action::MakeVolume { .. }))
        {
            self.recheck(now);
        }
        if let Some(Operation { owner, intent, .. }) = self.state.operation(index) {
            self.memory.intents.insert(index, (now, intent.end.is_some().then_some(now)));
            self.memory.not_final.extend(intent.may_take_effect().then_some(index));
            if let Owner::Failover(plan) = owner {
                self.entered(now, plan);
            }
        }
        match proposal.command.unforced() {
            Command::TookOver { member, boot } if *member == self.me && *boot == self.boot => {
                self.leads = Some(LeaderEpoch(index.0));
                (self.memory.took_over, self.memory.orders_since) = (now, now);
                self.polls = Schedule::default();
                self.services = services::Services::default();
                self.memory.off.clear();
                self.follow_all(now, outputs);
                self.memory.checks = Checks::default();
                self.recheck(now);
            }
            Command::TookOver { .. } => self.lead_no_more(),
            Command::Lead { step, .. } => self.remember(now, index, step),
            // A policy may have changed, and with it how any node is watched.
            Command::Describe(_)
            | Command::Piece { last: true, .. }
            | Command::SetPolicy { .. }
            | Command::DeletePolicy { .. } => {
                self.follow_all(now, outputs);
                self.recheck(now);
            }
            Command::Delete { what, .. } => {
                self.forget_the_deleted();
                if let Object::Node(node) = what {
                    // What was written of it until now is not about whoever gets its name next.
                    self.memory.alive_since.insert(node.clone(), now);
                }
                self.recheck(now);
            }
            Command::Rename { to, .. } => {
                self.forget_the_deleted();
                // Members watch it anew, and their silence until its next heartbeat does not count.
                self.memory.alive_since.insert(to.name.clone(), now);
                self.recheck(now);
            }
            // Its volumes were compared with another node.
            Command::Adopt { .. } => {
                self.memory.checks = Checks::default();
                self.recheck(now);
            }
            Command::Arm { .. } => self.memory.orders_since = now,
            // It begins with a fresh reading.
            Command::Drill { node, .. } => self.polls.set(node, Some(now)),
            // A copy that is given up takes its volume with it.
            Command::Disk { report, .. } if report.mirror == vocabulary::Mirror::Unguarded => {
                self.recheck(now);
            }
            Command::Disk { .. }
            | Command::Restore { .. }
            | Command::OfferDisk { .. }
            | Command::VerifyDisk { .. }
            | Command::ByHand { .. }
            | Command::Note { .. }
            | Command::Piece { last: false, .. }
            | Command::Forced { .. }
            | Command::Disarm { .. }
            | Command::Cordon { .. }
            | Command::Maintain { .. }
            | Command::Pause { .. }
            | Command::Evacuate { .. }
            | Command::Move { .. }
            | Command::Drain { .. }
            | Command::Fence { .. }
            | Command::ConfirmOff { .. }
            | Command::Approve { .. }
            | Command::Cancel { .. }
            | Command::Abort { .. }
            | Command::ConfirmStep { .. }
            | Command::Stop { .. }
            | Command::Start { .. }
            | Command::Withdraw { .. }
            | Command::Distrust { .. }
            | Command::Webhook(_)
            | Command::Access(_)
            | Command::Retire { .. }
            | Command::Backup { .. }
            | Command::Release { .. } => {}
        }
        self.follow(&touched, now, outputs);
    }

    fn remember(&mut self, now: Mono, index: LogIndex, step: &Step) {
        match step {
            Step::Batch(steps) => steps.iter().for_each(|step| self.remember(now, index, step)),
            Step::Begin(_) | Step::Replace { .. } => self.entered(now, PlanId(index.0)),
            Step::Resolve { token, .. } => {
                // One that still runs stays: it is not drained before it ends.
                if self.memory.in_flight.get(token).is_some_and(Option::is_some) {
                    self.memory.in_flight.remove(token);
                }
                if let Some(times) = self.memory.intents.get_mut(token) {
                    times.1 = Some(now);
                }
                let ended = self.state.operation(*token).map(|it| &it.intent.action);
                if let Some(Action::Claim { node, .. }) = ended
                    && let Some(record) = self.state.nodes.get(node)
                {
                    self.memory.checks.ask_again(&record.node, now);
                }
            }
            Step::Place { plan, .. } => {
                self.entered(now, *plan);
                // The spare is none any more, so its cloud is no longer asked whether it is free.
                let nodes = self.state.plans.get(plan).into_iter().flat_map(Plan::nodes);
                for record in nodes.filter_map(|node| self.state.nodes.get(node)) {
                    self.memory.checks.taken(&record.node);
                }
                self.memory.fences.compare_soon(now);
            }
            Step::Judge { node, verdict, .. } => self.memory.judged(node, verdict, now),
            Step::Finish { plan, .. } => {
                let plan = self.state.plans.get(plan);
                if let Some(spare) = plan.and_then(|plan| plan.decision.spare.clone()) {
                    self.memory.alive_since.insert(spare, now);
                }
            }
            Step::Discover { node, found } => {
                // What was told since then waits; it will be told again should this be older news than the log's.
                self.memory.found.retain(|other, told| other != node || told != found);
                self.memory.discovered.insert(node.clone(), now);
            }
            // What members wrote of a cold spare before it started is about its past.
            Step::Holder { node, .. } => {
                if self.state.plan_of_node(node).is_some_and(|plan| plan.decision.start == Start::PowerOn) {
                    self.memory.alive_since.insert(node.clone(), now);
                }
            }
            Step::Finalize { tokens } => self.memory.not_final.retain(|token| !tokens.contains(token)),
            Step::Wired { node, .. } => self.memory.fences.schedule(node, now),
            Step::Cleaned { node } => {
                self.memory.checks.describe(&self.state, now);
                if let Some(record) = self.state.nodes.get(node) {
                    self.memory.checks.ask_again(&record.node, now);
                }
            }
            Step::Operate { .. }
            | Step::Intend { .. }
            | Step::Keep { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. }
            | Step::Drill { .. }
            | Step::Raise { .. }
            | Step::Withhold { .. }
            | Step::Stick { .. }
            | Step::Fail { .. }
            | Step::HolderSilent { .. }
            | Step::HttpProbed { .. }
            | Step::Started { .. }
            | Step::Expire { .. }
            | Step::Lapse { .. } => {}
        }
        if self.memory.intents.len() > INTENTS_REMEMBERED_MAX {
            self.forget_intents();
        }
    }

    /// Notes the moment if the plan's phase is a new one.
    fn entered(&mut self, now: Mono, plan: PlanId) {
        if let Some(phase) = self.state.plans.get(&plan).map(|plan| plan.phase) {
            self.memory.enter(plan, phase, now);
        }
    }

    /// Drops the times of intents whose plans are no longer kept.
    fn forget_intents(&mut self) {
        let state = &self.state;
        let kept: BTreeSet<LogIndex> = state.operations().map(|it| it.intent.token).collect();
        self.memory.intents.retain(|token, _| kept.contains(token));
        self.memory.not_final.retain(|token| kept.contains(token));
        self.memory.phases.retain(|plan, _| state.plans.contains_key(plan));
    }

    /// Drops what is believed of nodes that are no longer there.
    fn forget_the_deleted(&mut self) {
        let nodes = &self.state.nodes;
        self.memory.keep_only(|node| nodes.contains_key(node));
    }

    pub(super) fn follow_all(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        self.follow(&self.state.nodes.keys().cloned().collect(), now, outputs);
    }

    /// Brings all that is kept for these nodes in line with the state.
    pub(super) fn follow(&mut self, nodes: &BTreeSet<NodeId>, now: Mono, outputs: &mut Vec<Output>) {
        // Those that are gone first: a renamed node takes over its old name's heartbeats.
        let (present, gone): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|node| self.state.nodes.contains_key(*node));
        for node in gone.into_iter().chain(present) {
            self.rewatch(node, outputs);
            self.witnesses.set(node, self.witness(node));
            self.memory.unjudged.insert(node.clone());
        }
        if self.leads.is_none() {
            return;
        }
        for node in nodes {
            self.outlets.describe(node, self.state.nodes.get(node), now);
            self.follow_services(node, now);
        }
        let unpolled = nodes.iter().filter(|node| !self.polls.contains(node));
        let mut unpolled: Vec<_> = unpolled.filter_map(|node| self.state.nodes.get(node)).collect();
        // Decisions rest on the power of restless nodes and spares.
        unpolled.sort_by_key(|record| (!record.is_restless(), record.state != NodeState::Spare));
        for (turn, record) in (0..).zip(unpolled.into_iter().filter(|record| is_polled(record))) {
            let wait = turn / POLLS_AT_ONCE * POLLS_AT_ONCE % POWER_POLL.0;
            self.polls.set(&record.node.name, Some(now + Millis(wait)));
        }
    }

    /// How the node should be watched.
    pub(super) fn watch_of(&self, name: &NodeId) -> Option<Watched> {
        let NodeRecord { node, agent_name, .. } = self.state.nodes.get(name)?;
        let rules = &self.state.policy_of_node(name)?.1.policy.detection;
        let is_double_checked = node.agent_key.is_some() && !node.probe.is_empty();
        let limits = Limits {
            suspect_after: if is_double_checked {
                rules.suspect_after
            } else {
                rules.suspect_after.max(GAP_MIN)
            },
            write_stale_after: rules.write_stale_after,
            paths_min: rules.paths_min.unwrap_or(1),
        };
        let by = match &node.agent_key {
            Some(key) => WatchedBy::Heartbeats { key: key.clone(), agent_name: agent_name.clone() },
            None if node.probe.is_empty() => return None,
            None => WatchedBy::Probes { probe: Box::new(node.probe.clone()), pause: rules.probe_pause() },
        };
        Some(Watched { limits, by })
    }

    fn rewatch(&mut self, node: &NodeId, outputs: &mut Vec<Output>) {
        match self.watch_of(node) {
            wanted if self.watched.get(node) == wanted.as_ref() => {}
            Some(wanted) => {
                outputs.push(Output::Watch {
                    node: node.clone(),
                    limits: wanted.limits,
                    by: wanted.by.clone(),
                });
                self.watched.insert(node.clone(), wanted);
            }
            None => {
                outputs.push(Output::Unwatch { node: node.clone() });
                self.watched.remove(node);
                self.sights.forget(node);
                // A difference cannot say that a node is gone.
                self.sent.want_whole();
            }
        }
    }

    /// Brings the checks of fence devices and providers in line with the state.
    fn recheck(&mut self, now: Mono) {
        if self.leads.is_some() {
            self.memory.fences.describe(&self.state, now);
            self.memory.checks.describe(&self.state, now);
        }
    }
}
