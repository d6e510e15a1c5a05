//! Updates the engine from the log: an applied entry, or an installed snapshot.
//!
//! The state records what was decided. The engine also tracks when each decision was made, on its own clock, and which effects are still
//! running. This module never decides or acts: its only outputs change which nodes the runtime watches.

use super::*;
use crate::apply::committed::CommittedState;
use crate::model::StartMethod;
use crate::policy::GAP_MIN;
use crate::preflight::readiness::blocklist_check;
use crate::rules::holder_contacts::HolderContacts;
use crate::rules::leader_state::deadlines::Stopwatches;
use crate::util::records::Indexed;

/// The first power readings are staggered in groups of this size, at an average of one per millisecond. Later readings keep that spacing.
const POLLS_AT_ONCE: u64 = 20;
/// When more intent timestamps than this are stored, the timestamps of removed plans are dropped.
const INTENTS_REMEMBERED_MAX: usize = 20_000;

impl Engine {
    /// Makes the engine share the store's records in memory. The store applies each entry too, so engine and store would otherwise each hold
    /// a copy of every configured record, at 3 kB per node.
    pub fn share_records(&mut self, stored: &ClusterState) {
        self.state.share_records(stored);
    }

    pub(super) fn installed(&mut self, now: Mono, state: ClusterState, outputs: &mut Vec<Output>) {
        for plan in state.plans.values() {
            self.leader_state.enter(plan.id, plan.phase, now);
        }
        for Operation { intent, .. } in state.operations() {
            self.leader_state.not_final.extend(intent.may_take_effect().then_some(intent.token));
            let times = self.leader_state.intents.entry(intent.token).or_insert((now, None));
            if intent.end.is_some() {
                times.1.get_or_insert(now);
            }
        }
        for (node, record) in &state.nodes {
            let is_news = self.state.nodes.get(node).is_none_or(|known| known.verdict != record.verdict);
            if is_news && record.verdict != Verdict::Healthy {
                self.leader_state.judged(node, &record.verdict, now);
            }
        }
        if self.leads != state.leadership.map(|leadership| leadership.epoch) {
            self.stop_leading();
        }
        self.proposals.reached(state.applied);
        let known = std::mem::replace(&mut self.state, CommittedState::new(state));
        self.forget_deleted_nodes();
        // Drop finished effects whose outcome another leader has recorded, and keep those that still run.
        self.leader_state.in_flight.retain(|token, outcome| outcome.is_none() || self.state.is_open(*token));
        self.sync_nodes(&known.nodes.keys().chain(self.state.nodes.keys()).cloned().collect(), now, outputs);
        self.recheck(now);
    }

    pub(super) fn applied(
        &mut self,
        now: Mono,
        index: LogIndex,
        proposal: &Proposal,
        outputs: &mut Vec<Output>,
    ) {
        let was_armed = self.state.armed.armed;
        let (result, touched) = self.state.apply_and_list_nodes(index, proposal);
        self.proposals.applied(index, &proposal.command, result.is_err(), now);
        // A rejected entry changed nothing, and the store reports the rejection to the proposer.
        if result.is_err() {
            return;
        }
        if was_armed != self.state.armed.armed {
            self.check_all_leases();
        }
        // After a volume was created, the instance has one more volume to check.
        if let Command::Lead { step: Step::Resolve { token, .. }, .. } = &proposal.command
            && self
                .state
                .operation(*token)
                .is_some_and(|it| matches!(it.intent.action, vocabulary::Action::MakeVolume { .. }))
        {
            self.recheck(now);
        }
        if let Some(Operation { owner, intent, .. }) = self.state.operation(index) {
            self.leader_state.intents.insert(index, (now, intent.end.is_some().then_some(now)));
            self.leader_state.not_final.extend(intent.may_take_effect().then_some(index));
            // The wait for the node's watchdog begins with the members' reports.
            if let Action::EndLease { .. } = intent.action {
                self.sent.request_full();
            }
            let is_power_on = matches!(intent.action, Action::PowerOn { .. });
            match owner {
                OperationOwner::Failover(plan) => self.entered(now, plan),
                // The power-on of a node that runs waits for a fresh reading.
                OperationOwner::Node(node) if is_power_on && self.leader_state.is_seen(&node, now) => {
                    self.polls.set(&node, Some(now));
                }
                OperationOwner::Node(_) | OperationOwner::Backup(_) => {}
            }
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "most commands change only the state")]
        match proposal.command.unforced() {
            Command::TookOver { member, boot } if *member == self.me && *boot == self.boot => {
                self.leads = Some(LeaderEpoch(index.0));
                self.leader_state.took_over = now;
                self.leader_state.leader = Some(self.me);
                self.leader_state.stopwatches = Stopwatches::default();
                self.polls = Schedule::default();
                self.services = services::ServiceTracker::default();
                self.dependencies = dependencies::DependencyTracker::default();
                self.leader_state.holders = HolderContacts::default();
                self.leader_state.off.clear();
                self.leader_state.health.clear();
                self.leader_state.home_fit_since.clear();
                self.sync_all_nodes(now, outputs);
                self.leader_state.checks = Checks::default();
                self.recheck(now);
            }
            Command::TookOver { .. } => self.stop_leading(),
            Command::Lead { step, .. } => self.remember(now, index, step),
            // A policy may have changed, which can change how any node is watched.
            Command::ApplyInventory(_)
            | Command::Chunk { last: true, .. }
            | Command::SetPolicy { .. }
            | Command::DeletePolicy { .. } => {
                self.sync_all_nodes(now, outputs);
                self.recheck(now);
            }
            Command::Delete { what, .. } => {
                self.forget_deleted_nodes();
                if let Object::Node(node) = what {
                    // Earlier reports must not apply to the next node with this name.
                    self.leader_state.alive_since.insert(node.clone(), now);
                }
                self.recheck(now);
            }
            Command::Rename { node, to, .. } => {
                self.observations.rename(node, &to.name, now);
                self.leader_state.holders.rename(node, &to.name);
                self.forget_deleted_nodes();
                // Members start a new watch, so silence before the node's next heartbeat does not count.
                self.leader_state.alive_since.insert(to.name.clone(), now);
                self.recheck(now);
            }
            // Discard the check results: the instance's volumes were checked against its previous node.
            Command::Adopt { .. } => {
                self.leader_state.checks = Checks::default();
                self.recheck(now);
            }
            Command::CheckProvider { provider, .. } => {
                self.leader_state.checks.recheck_provider(provider);
            }
            // A drill begins with a fresh power reading.
            Command::Drill { node, .. } => self.polls.set(node, Some(now)),
            // Abandoning a copy removes its volume from the instance.
            Command::Disk { report, .. } if report.mirror == vocabulary::Mirror::Unguarded => {
                self.recheck(now);
            }
            _ => {}
        }
        self.sync_nodes(&touched, now, outputs);
    }

    fn remember(&mut self, now: Mono, index: LogIndex, step: &Step) {
        match step {
            Step::Batch(steps) => steps.iter().for_each(|step| self.remember(now, index, step)),
            Step::Begin(_) | Step::Replace { .. } => self.entered(now, PlanId(index.0)),
            Step::Resolve { token, .. } => {
                // Keep an effect that is still running: it can take effect until it ends.
                if self.leader_state.in_flight.get(token).is_some_and(Option::is_some) {
                    self.leader_state.in_flight.remove(token);
                }
                if let Some(times) = self.leader_state.intents.get_mut(token) {
                    times.1 = Some(now);
                }
                let ended = self.state.operation(*token).map(|it| &it.intent.action);
                if let Some(Action::Claim { node, .. }) = ended
                    && let Some(record) = self.state.nodes.get(node)
                {
                    self.leader_state.checks.recheck(&record.node, now);
                }
                if let Some(Action::Block { node, provider }) = ended
                    && let Some(record) = self.state.nodes.get(node)
                    && let Some(check) = blocklist_check(&self.state, record, provider)
                {
                    self.leader_state.checks.make_due(&check, now);
                }
            }
            // Blocklists are watched from cluster level 4 on.
            Step::Raise { .. } => self.recheck(now),
            // The copy may have been abandoned, with its volume.
            Step::Unguarded { .. } => self.recheck(now),
            Step::Place { plan, .. } => {
                self.entered(now, *plan);
                // The node is no longer a spare, so stop checking whether it is free at its cloud.
                let nodes = self.state.plans.get(plan).into_iter().flat_map(Plan::nodes);
                for record in nodes.filter_map(|node| self.state.nodes.get(node)) {
                    self.leader_state.checks.remove_spare(&record.node);
                }
                self.leader_state.fences.compare_soon(now);
            }
            Step::Judge { node, verdict, .. } => self.leader_state.judged(node, verdict, now),
            Step::Finish { plan, .. } => {
                let plan = self.state.plans.get(plan);
                if let Some(spare) = plan.and_then(|plan| plan.decision.spare.clone()) {
                    self.leader_state.alive_since.insert(spare, now);
                }
            }
            Step::Discover { node, found } => {
                // Keep a pending hardware report that differs from the one just logged. If the pending report is the older one, the agent
                // will report again.
                self.leader_state.found.retain(|other, reported| other != node || reported != found);
                self.leader_state.discovered.insert(node.clone(), now);
            }
            // Reports about a cold spare from before it started no longer apply.
            Step::Holder { node, .. } => {
                if self.state.plans_of_node(node).any(|plan| plan.decision.start == StartMethod::PowerOn) {
                    self.leader_state.alive_since.insert(node.clone(), now);
                }
            }
            Step::Finalize { tokens } => self.leader_state.not_final.retain(|token| !tokens.contains(token)),
            Step::Wired { node, .. } => self.leader_state.fences.schedule(node, now),
            Step::Cleaned { node } => {
                self.leader_state.checks.sync_inventory(&self.state, now);
                if let Some(record) = self.state.nodes.get(node) {
                    self.leader_state.checks.recheck(&record.node, now);
                }
            }
            Step::Operate { .. }
            | Step::Intend { .. }
            | Step::Keep { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. }
            | Step::Release { .. }
            | Step::ReturnHome { .. }
            | Step::CancelReturn { .. }
            | Step::Drill { .. }
            | Step::Withhold { .. }
            | Step::MarkStuck { .. }
            | Step::Fail { .. }
            | Step::HolderSilent { .. }
            | Step::SecondHolder { .. }
            | Step::TestDependencies { .. }
            | Step::EndRecovery { .. }
            | Step::HttpProbed { .. }
            | Step::Health { .. }
            | Step::LeaseTerms { .. }
            | Step::GuardAbsent { .. }
            | Step::Started { .. }
            | Step::ExpireOrder { .. }
            | Step::Expire { .. } => {}
        }
        if self.leader_state.intents.len() > INTENTS_REMEMBERED_MAX {
            self.forget_intents();
        }
    }

    /// Records the time if the plan has entered a new phase.
    fn entered(&mut self, now: Mono, plan: PlanId) {
        if let Some(phase) = self.state.plans.get(&plan).map(|plan| plan.phase) {
            self.leader_state.enter(plan, phase, now);
        }
    }

    /// Drops the timestamps of intents whose plans have been removed.
    fn forget_intents(&mut self) {
        let state = &self.state;
        let retained: BTreeSet<LogIndex> = state.operations().map(|it| it.intent.token).collect();
        self.leader_state.intents.retain(|token, _| retained.contains(token));
        self.leader_state.not_final.retain(|token| retained.contains(token));
        self.leader_state.skipped.retain(|token| retained.contains(token));
        self.leader_state.phases.retain(|plan, _| state.plans.contains_key(plan));
    }

    fn forget_deleted_nodes(&mut self) {
        let nodes = &self.state.nodes;
        self.leader_state.retain_nodes(|node| nodes.contains_key(node));
    }

    pub(super) fn sync_all_nodes(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        self.sync_nodes(&self.state.nodes.keys().cloned().collect(), now, outputs);
    }

    /// Updates the engine's per-node data for these nodes to match the state.
    pub(super) fn sync_nodes(&mut self, nodes: &BTreeSet<NodeId>, now: Mono, outputs: &mut Vec<Output>) {
        // Removed nodes first: a renamed node takes over its old name's heartbeats.
        let (present, gone): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|node| self.state.nodes.contains_key(*node));
        for node in gone.into_iter().chain(present) {
            self.rewatch(node, outputs);
            self.update_liveness(node, now);
            self.leader_state.unjudged.insert(node.clone());
        }
        if self.leads.is_none() {
            return;
        }
        for node in nodes {
            self.outlets.sync_node(node, self.state.nodes.get(node), now);
            self.sync_services(node, now);
            if self.state.nodes.get(node).is_some_and(NodeRecord::may_need_lease_terms) {
                self.leases_to_check.insert(node.clone());
            }
            self.leader_state.checks.sync_blocklists(&self.state, node, now);
        }
        let unpolled = nodes.iter().filter(|node| !self.polls.contains(node));
        let mut unpolled: Vec<_> = unpolled.filter_map(|node| self.state.nodes.get(node)).collect();
        // Poll spares and nodes that need reconciling first: decisions depend on their power state.
        unpolled.sort_by_key(|record| (!record.needs_reconcile(), record.state != NodeState::Spare));
        for (turn, record) in (0..).zip(unpolled.into_iter().filter(|record| is_polled(record))) {
            let wait = turn / POLLS_AT_ONCE * POLLS_AT_ONCE % POWER_POLL.0;
            self.polls.set(&record.node.name, Some(now + Millis(wait)));
        }
    }

    pub(super) fn watch_of(&self, name: &NodeId) -> Option<WatchSpec> {
        let NodeRecord { node, agent_name, .. } = self.state.nodes.get(name)?;
        let rules = &self.state.policy_of_node(name)?.1.policy.detection;
        let is_double_checked = node.agent_key.is_some() && !node.probe.is_empty();
        let limits = WatchLimits {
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
        Some(WatchSpec { limits, by })
    }

    fn rewatch(&mut self, node: &NodeId, outputs: &mut Vec<Output>) {
        match self.watch_of(node) {
            desired if self.watched.get(node) == desired.as_ref() => {}
            Some(desired) => {
                outputs.push(Output::Watch {
                    node: node.clone(),
                    limits: desired.limits,
                    by: desired.by.clone(),
                });
                self.watched.insert(node.clone(), desired);
            }
            None => {
                outputs.push(Output::Unwatch { node: node.clone() });
                self.watched.remove(node);
                self.observations.forget(node);
                // A partial report cannot express that a node is gone, so send a full report.
                self.sent.request_full();
            }
        }
    }

    /// Updates the checks of fence devices and providers to match the state.
    fn recheck(&mut self, now: Mono) {
        if self.leads.is_some() {
            self.leader_state.fences.sync_inventory(&self.state, now);
            self.leader_state.checks.sync_inventory(&self.state, now);
        }
    }
}
