//! Whose fault an outage really is, and what a leader can know of that. `dependencies`, `failed` and `power` judge by it. Times are in µs.

use super::ground_truth::AFTERMATH;
use super::outages::Period;
use super::{CheckContext, Impairment, Outage};
use policies::NodeId;

/// The leader must know of an outage of all nodes that has lasted this long, or must assume one. Under the simulator's policies a holder
/// reports it within 1.5 s, and a spare's first result counts as late after another 5 s.
const SHARED_KNOWN_AFTER: u64 = 8_000_000;
/// The time that a node gets to recover: 2 minutes, less what an earlier outage of the same script may have used up.
const RECOVERY_MIN: u64 = 90_000_000;
/// The longest time for which a report is delayed.
const DELAY_MAX: u64 = 8_000_000;

impl CheckContext {
    /// When the leader decided what the entry says.
    pub(super) fn decided_at(&self) -> u64 {
        self.now.saturating_sub(self.on_its_way)
    }

    /// The earliest time that the node's report may describe at `at`.
    pub(super) fn reported_since(&self, node: &NodeId, at: u64) -> u64 {
        let may_be_delayed = self.truth.may_seem_impaired(node, Impairment::Unheard, at);
        at.saturating_sub(AFTERMATH + if may_be_delayed { DELAY_MAX } else { 0 })
    }

    /// True if the node has had one of the outages at `at`, or so shortly before that a leader could not know of its end.
    pub(super) fn may_seem_to_have(&self, node: &NodeId, outages: &[Outage], at: u64) -> bool {
        self.truth.outages.between(self.reported_since(node, at), at).any(|it| it.has(node, outages))
    }

    /// Like `may_seem_to_have`, at a time when some other node had none of the outages.
    pub(super) fn may_seem_at_fault(&self, node: &NodeId, outages: &[Outage], at: u64) -> bool {
        let mut periods = self.truth.outages.between(self.reported_since(node, at), at);
        periods.any(|it| it.has(node, outages) && !self.is_shared(it, outages))
    }

    /// True if the node's outage at `at` is the rest of one that all nodes have had, and the leader must give it time to recover.
    pub(super) fn is_recovering(&self, node: &NodeId, outages: &[Outage], at: u64) -> bool {
        let Some(span) = self.truth.outages.last_span(node, outages, at) else { return false };
        let from = span.start.max(self.truth.reports_since(node));

        let (mut length, mut end) = (0, 0);
        for period in self.truth.outages.between(from, span.end).filter(|it| self.is_shared(it, outages)) {
            end = period.time.end.min(at);
            length += end.saturating_sub(period.time.start.max(from));
        }
        length >= SHARED_KNOWN_AFTER && at < end + RECOVERY_MIN
    }

    fn is_shared(&self, period: &Period, outages: &[Outage]) -> bool {
        self.state.nodes.keys().all(|node| period.has(node, outages))
    }
}
