//! This member's own report: updated node by node, and sent as a delta against the last full report.
//!
//! Deltas are cumulative until the next full report, so losing a delta does no harm. A member that missed the full report requests a new
//! one.

pub(super) mod heard_holders;
pub(super) mod pace;

use super::*;
use crate::detect::abstention::Liveness;
use crate::detect::outages::Hearing;
use crate::model::StartMethod;
use vocabulary::{Reachability, Series, Stamp};

/// The longest time between two full reports. Lower: more traffic (50 bytes per node). Higher: deltas grow longer.
const FULL_EVERY: Millis = Millis(10_000);

/// What the other members have been sent.
#[derive(Clone, Debug, Default)]
pub(super) struct ReportState {
    /// When the last full report was sent; `None` if the next one must be full.
    last_full: Option<Mono>,
    /// The nodes whose observation has changed since the last full report.
    changed: BTreeSet<NodeId>,
    has_changes: bool,
}

impl ReportState {
    pub(super) fn request_full(&mut self) {
        (self.last_full, self.has_changes) = (None, true);
    }
}

impl Engine {
    /// The node's liveness as this member sees it, if the node should be alive.
    pub(super) fn liveness_of(&self, node: &NodeId) -> Option<Liveness> {
        let record = self.state.nodes.get(node).filter(|_| self.watched.contains_key(node))?;
        let counts = is_expected_alive(&self.state, record) && !self.state.may_be_silent(record);
        self.observations.witness(record).filter(|_| counts)
    }

    pub(super) fn update_liveness(&mut self, node: &NodeId, now: Mono) {
        self.liveness.set(node, self.liveness_of(node));

        let record = self.state.nodes.get(node);
        let should_be_heard = record.is_some_and(|it| self.should_be_heard(it, now));
        let hearing = if should_be_heard { self.observations.hearing(node) } else { Hearing::NotMissed };
        self.outages.record_node(node, hearing, now);

        self.heard_holders.sync(node, record);
        if let Some(lost_at) = self.heard_holders.take_return(node, record, now) {
            self.outages.record_holder_return(node, lost_at, now);
        }
    }

    /// True if the node's silence and its return can be part of an outage: it has run, and no failover or drill switches its power.
    ///
    /// This is wider than [`Engine::liveness_of`], because roles and orders can change in the middle of an outage. By then the reports must
    /// already say who is expected back.
    fn should_be_heard(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        if !self.watched.contains_key(node) || record.drilling().is_some() {
            return false;
        }

        let takes_over_warm = self
            .state
            .plans_of_node(node)
            .any(|it| it.decision.start == StartMethod::Warm && it.decision.other_node() == Some(node));
        let is_idle_spare = record.state == NodeState::Spare;
        let has_run =
            record.verdict != Verdict::Unknown || self.observations.unheard_for(node, now).is_some();

        takes_over_warm || (has_run && (is_idle_spare || is_expected_alive(&self.state, record)))
    }

    /// Updates this member's report. Sends it when it has changed, and periodically.
    pub(super) fn report(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        let written = Stamp { boot: self.boot, moment: now.0 };
        let (own, at) = self.leader_state.reports.entry(self.me).or_insert_with(|| {
            self.sent.request_full();
            (Report::empty(self.me, &self.domain, written), now)
        });
        for node in self.observations.take_changed(now) {
            let observation = self.observations.of(&node, now);
            if own.observations.get(&node) == observation.as_ref() {
                continue;
            }
            match observation {
                Some(observation) => drop(own.observations.insert(node.clone(), observation)),
                None => drop(own.observations.remove(&node)),
            }
            self.sent.has_changes = true;
            self.sent.changed.insert(node.clone());
            self.leader_state.unjudged.insert(node);
        }
        let abstention = self.mass_silence.abstention(self.liveness.counts(), now);
        self.sent.has_changes |=
            own.abstention != abstention || !self.leader_state.missed.is_subset(&own.series.missed);
        own.abstention = abstention;

        // No report may show a machine's return without the nodes that are expected to follow it.
        self.sent.has_changes |= self.outages.update(&mut own.expected_back, now);

        // Only a change in a device's reachability is sent at once. Changes for heartbeats and holder processes are compared slowly, and can
        // wait.
        let devices = |reach: &[(ReachTarget, Reachability)]| {
            Vec::from_iter(reach.iter().filter(|it| it.0.is_device()).cloned())
        };
        if own.reach != self.capability.reach {
            self.sent.has_changes |= devices(&own.reach) != devices(&self.capability.reach);
            own.reach.clone_from(&self.capability.reach);
        }

        // Members at cluster level 1 would mistake a delta for a full report.
        let needs_full_report = !self.state.level.has(LevelRule::CompactEntries);
        let size = if needs_full_report { own.observations.len() } else { self.sent.changed.len() };
        let size = size + self.observations.probe_faults.nodes.len() + own.expected_back.len();
        let pause = if self.sent.has_changes { pause_after(size).min(REPORT_EVERY) } else { REPORT_EVERY };
        if now.since(*at) < pause {
            return;
        }
        let partial = !needs_full_report
            && self.sent.changed.len() * 2 < own.observations.len()
            && self.sent.last_full.is_some_and(|at| now.since(at) < FULL_EVERY);
        let number = own.series.number + u64::from(!partial);
        own.series = Series { number, partial, missed: self.leader_state.missed.clone() };
        (own.written, *at, self.sent.has_changes) = (written, now, false);
        own.applied = self.state.applied;
        own.second_senders = self.second_senders.current(&self.state, now);
        own.heard.clone_from(&self.leader_state.last_received);
        own.probe_faults.clone_from(&self.observations.probe_faults);
        let all = std::mem::take(&mut own.observations);
        let observations = if partial {
            self.sent.changed.iter().filter_map(|node| Some((node.clone(), all.get(node)?.clone()))).collect()
        } else {
            self.sent = ReportState { last_full: Some(now), ..ReportState::default() };
            all.clone()
        };
        outputs.push(Output::Broadcast(Report { observations, ..own.clone() }));
        own.observations = all;
    }
}
