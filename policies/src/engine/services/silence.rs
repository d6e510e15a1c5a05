//! Finds the holder processes that no order would reach, although their nodes are alive.
//!
//! If many seem silent at once, the likely cause is a leader that is overloaded. Each mistake would cost it two entries and a poll, so
//! most of those holders get more time. Spares get none, because a failover would choose one that cannot take over.

use crate::model::Step;
use crate::rules::leader_state::LeaderState;
use crate::rules::lease_clock::LeaseTime;
use crate::state::{ClusterState, NodeRecord};
use crate::util::pace::RateLimit;
use crate::util::schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{HOLDER_POLL, Millis, Mono, NodeId};

/// A holder process counts as silent after five poll intervals. Lower: an upgrade of the agent raises an alert. Higher: a spare that cannot
/// take over counts as available for longer.
pub(super) const HOLDER_SILENT_AFTER: Millis = Millis(5 * HOLDER_POLL.0);
/// Maximum number of holders that count as silent without delay, in each `HOLDER_SILENT_AFTER`. It is enough for a rack.
const PROMPT_MAX: usize = 50;
/// The others get this much more time. Lower: a short overload fills the log. Higher: a fault of all holders shows in full only later.
const DELAY_MAX: Millis = Millis::secs(50);
/// Maximum number of holders that one pass looks at. All timers of a new leader run out together.
const HOLDERS_AT_ONCE_MAX: usize = 400;

#[derive(Clone, Debug, Default)]
pub(super) struct SilenceTimers {
    due_at: Schedule<NodeId, LeaseTime>,
    prompt: RateLimit<PROMPT_MAX, { HOLDER_SILENT_AFTER.0 }, LeaseTime>,
    delayed_since: BTreeMap<NodeId, LeaseTime>,
    /// The silent holders that the log may not have yet.
    silent: BTreeSet<NodeId>,
}

impl SilenceTimers {
    /// Starts the node's timer if it needs one and has none.
    pub(super) fn sync(&mut self, record: &NodeRecord, now: LeaseTime) {
        let node = &record.node.name;
        if is_expected_to_report(record) && !self.due_at.contains(node) {
            self.due_at.set(node, Some(now + HOLDER_SILENT_AFTER));
        }
    }

    /// Restarts the node's timer if it runs.
    pub(super) fn restart(&mut self, node: &NodeId, now: LeaseTime) {
        if self.due_at.contains(node) {
            self.due_at.set(node, Some(now + HOLDER_SILENT_AFTER));
        }
    }

    /// Counts the holder's silence from `since`, whatever was found before.
    pub(super) fn reset(&mut self, node: &NodeId, since: LeaseTime) {
        self.clear(node);
        self.due_at.set(node, Some(since + HOLDER_SILENT_AFTER));
    }

    /// The steps that commit which holders are silent.
    pub(super) fn updates(
        &mut self,
        state: &ClusterState,
        leader_state: &LeaderState,
        now: Mono,
    ) -> Vec<Step> {
        if !leader_state.lease.has_lease(now) {
            return vec![];
        }

        // A holder may be heard while its step waits for room in the log, so the silent ones are judged again.
        let lease_time = leader_state.lease.read(now);
        let room = HOLDERS_AT_ONCE_MAX.saturating_sub(self.silent.len());
        let mut nodes = self.due_at.take_first_due(lease_time, room);
        nodes.extend(self.silent.iter().cloned());

        for node in nodes {
            let record = state.nodes.get(&node);
            let wakeable_at = leader_state.holders.wakeable_at(&node);
            if let Some(at) = wakeable_at.filter(|at| lease_time.since(*at) < HOLDER_SILENT_AFTER) {
                self.reset(&node, at);
            } else if !record.is_some_and(is_expected_to_report) {
                self.clear(&node);
            } else if !leader_state.is_seen(&node, now) && !record.is_some_and(NodeRecord::is_degraded) {
                self.reset(&node, lease_time);
            } else if state.may_need_holder_soon(&node) {
                self.silent.insert(node);
            } else {
                self.note_overdue(node, lease_time);
            }
        }

        self.silent.iter().map(|node| Step::HolderSilent { node: node.clone() }).collect()
    }

    fn note_overdue(&mut self, node: NodeId, now: LeaseTime) {
        if self.silent.contains(&node) {
            return;
        }

        let delayed_for = now.since(*self.delayed_since.entry(node.clone()).or_insert(now));
        if self.prompt.available(now) > 0 || delayed_for >= DELAY_MAX {
            self.prompt.record(1);
            self.silent.insert(node);
        } else {
            self.due_at.set(&node, Some(now + HOLDER_SILENT_AFTER));
        }
    }

    fn clear(&mut self, node: &NodeId) {
        self.silent.remove(node);
        self.delayed_since.remove(node);
    }
}

fn is_expected_to_report(record: &NodeRecord) -> bool {
    record.holder.is_some() && !record.has_silent_holder()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_of_a_thousand_overdue_holders_count_as_silent_only_after_a_minute() {
        let mut timers = SilenceTimers::default();
        for number in 0..1_000 {
            timers.reset(&format!("n{number}").parse().unwrap(), LeaseTime::default());
        }

        let silent = [10, 20, 30, 40, 50, 60].map(|seconds| {
            let now = LeaseTime::default() + Millis::secs(seconds);
            for node in timers.due_at.take_due(now) {
                timers.note_overdue(node, now);
            }
            timers.silent.len()
        });
        assert_eq!(silent, [50, 100, 150, 200, 250, 1_000]);
    }
}
