//! What the leader commits while an instance's dependencies fail: which spares test them, and when its node's time to recover is over.
//!
//! It visits only instances that have a fault or are recovering, so it costs nothing at rest.

use crate::model::Step;
use crate::rules::leader_state::LeaderState;
use crate::rules::lease_clock::LeaseTime;
use crate::rules::placement::candidates;
use crate::rules::testers::{TesterLoads, TesterRequest, choose_testers};
use crate::state::dependencies::{Comparison, RECOVERY_MAX};
use crate::state::{ClusterState, InstanceRecord};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// The pause before an instance's testers are chosen again. Higher: a spare that has died or was taken is replaced later.
const CHOOSE_AGAIN: Millis = Millis::secs(1);
/// Maximum number of spares examined in one pass, for all instances together. Higher: an outage of a large site delays a failover's steps.
/// Lower: its instances get their testers later.
const SPARES_EXAMINED_MAX: usize = 20_000;
/// The time to recover ends this soon after a fault if the service runs again. Lower: a path that comes up and fails once more is the node's
/// fault. Higher: a fault of the node that follows an outage is answered later.
const RECOVERED_AFTER: Millis = Millis::secs(10);

/// Lost with the leadership. A new leader keeps the committed testers, and gives each node its whole time to recover.
#[derive(Clone, Debug, Default)]
pub(super) struct DependencyTracker {
    choices: BTreeMap<InstanceId, TesterChoice>,
    recoveries: BTreeMap<InstanceId, RecoveryTimer>,
    /// The number of spares examined in the last pass (`pace.rs`).
    pub(super) work: usize,
}

/// The testers of one episode. The log may not have them yet.
#[derive(Clone, Debug)]
struct TesterChoice {
    token: LogIndex,
    spares: Option<BTreeSet<NodeId>>,
    /// `None` until this leader has chosen.
    chosen_at: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct RecoveryTimer {
    since: LeaseTime,
    /// The node has not been without a fault since.
    is_faulty: bool,
}

impl DependencyTracker {
    /// The steps for changes that are not in the log yet.
    pub(super) fn updates(
        &mut self,
        state: &ClusterState,
        leader_state: &LeaderState,
        now: Now,
    ) -> Vec<Step> {
        let records = Vec::from_iter(state.instances.to_reconcile().filter(|it| it.dependencies.is_open()));
        self.sync_choices(&records);
        self.sync_recoveries(state, &records, leader_state.lease.read(now.mono));
        self.work = 0;

        // Without the lease this member hears no spare, and would drop them all.
        if !leader_state.lease.has_lease(now.mono) {
            return vec![];
        }
        self.choose(state, leader_state, now);

        let steps = |record: &&InstanceRecord| {
            self.tester_step(state, record, leader_state)
                .or_else(|| self.recovery_step(state, record, leader_state, now.mono))
        };
        records.iter().filter_map(steps).collect()
    }

    fn sync_choices(&mut self, records: &[&InstanceRecord]) {
        let mut known = std::mem::take(&mut self.choices);
        for record in records {
            let (name, Some(episode)) = (&record.instance.name, &record.dependencies.episode) else {
                continue;
            };
            let committed =
                || TesterChoice { token: episode.token, spares: episode.testers.clone(), chosen_at: None };

            let choice = known.remove(name).filter(|it| it.token == episode.token).unwrap_or_else(committed);
            self.choices.insert(name.clone(), choice);
        }
    }

    /// Chooses for the instances that are due, those without any choice first.
    fn choose(&mut self, state: &ClusterState, leader_state: &LeaderState, now: Now) {
        let is_due =
            |choice: &TesterChoice| choice.chosen_at.is_none_or(|at| now.mono.since(at) >= CHOOSE_AGAIN);
        if !self.choices.values().any(is_due) {
            return;
        }

        let mut loads = TesterLoads::new();
        for spare in self.choices.values().flat_map(|it| it.spares.iter().flatten()) {
            *loads.entry(spare.clone()).or_default() += 1;
        }
        let trouble = |check: &Check| leader_state.checks.trouble(check, now.mono);
        let candidates = candidates(state, |node| leader_state.presence(node, now.mono), &trouble, now.wall);
        let is_seen = |node: &NodeId| leader_state.is_seen(node, now.mono);

        let mut due = Vec::from_iter(self.choices.iter_mut().filter(|(_, choice)| is_due(choice)));
        due.sort_by_key(|(_, choice)| (choice.spares.is_some(), choice.chosen_at));
        for (name, choice) in due {
            let Some(record) = state.instances.get(name) else { continue };
            let current = choice.spares.take().unwrap_or_default();
            let request = TesterRequest {
                state,
                record,
                current: &current,
                loads: &loads,
                is_seen: &is_seen,
                now: now.wall,
            };
            let spares = choose_testers(&request, &candidates);

            for added in spares.difference(&current) {
                *loads.entry(added.clone()).or_default() += 1;
            }
            (choice.spares, choice.chosen_at) = (Some(spares), Some(now.mono));

            self.work += candidates.len();
            if self.work >= SPARES_EXAMINED_MAX {
                break;
            }
        }
    }

    fn tester_step(
        &self,
        state: &ClusterState,
        record: &InstanceRecord,
        leader_state: &LeaderState,
    ) -> Option<Step> {
        let (node, episode) = (&record.node, record.dependencies.episode.as_ref()?);
        let spares = self.choices.get(&record.instance.name)?.spares.as_ref()?;
        let is_late = episode.testers.is_none() && leader_state.holders.has_missed_onset(node);

        (episode.testers.as_ref() != Some(spares)).then(|| Step::TestDependencies {
            node: node.clone(),
            instance: state.name_for_log(record),
            token: episode.token,
            spares: spares.clone(),
            is_late,
        })
    }

    /// The time to recover begins when the outage is seen to be over, and ends if it returns.
    fn sync_recoveries(&mut self, state: &ClusterState, records: &[&InstanceRecord], now: LeaseTime) {
        let mut known = std::mem::take(&mut self.recoveries);
        for record in records.iter().filter(|it| it.dependencies.recovery.is_some()) {
            let name = &record.instance.name;
            let host = state.nodes.get(&record.node);
            let is_reporting = host.is_some_and(|it| it.is_reporting() && !it.has_failed_in_silence());
            let begun = |is_faulty| Some(RecoveryTimer { since: now, is_faulty });

            let timer = match (state.compare_faults(record), known.remove(name)) {
                (Some(Comparison::Shared { .. }), _) => None,
                // The service, or its stop, gets the same time once the node has recovered. Only once, or a fault that comes and goes
                // would never be the node's.
                (None, None | Some(RecoveryTimer { is_faulty: true, .. })) => begun(false),
                (_, timer @ Some(_)) => timer,
                (Some(Comparison::Testing { .. } | Comparison::Unknown { .. }), None) if is_reporting => None,
                (Some(_), None) => begun(true),
            };
            self.recoveries.extend(timer.map(|timer| (name.clone(), timer)));
        }
    }

    fn recovery_step(
        &self,
        state: &ClusterState,
        record: &InstanceRecord,
        leader_state: &LeaderState,
        now: Mono,
    ) -> Option<Step> {
        let timer = self.recoveries.get(&record.instance.name)?;
        let limit = if has_recovered(state, record) { RECOVERED_AFTER } else { RECOVERY_MAX };

        let is_over = leader_state.lease.read(now).since(timer.since) >= limit;
        is_over.then(|| Step::EndRecovery { node: record.node.clone(), instance: state.name_for_log(record) })
    }
}

/// True if nothing is left of the outage: the node's holder is heard, reports no fault, and runs the service.
fn has_recovered(state: &ClusterState, record: &InstanceRecord) -> bool {
    let host = state.nodes.get(&record.node).filter(|it| it.is_reporting() && it.has_heard_holder());
    let holding = host.and_then(|it| it.holding_of(record));
    holding.is_some_and(|it| it.faults.is_empty() && it.state == ServiceState::Running)
}
