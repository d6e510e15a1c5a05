//! Limits how often one node's reports enter the log, so that it cannot fill the log and the history that all share.
//!
//! A report that comes too soon is delayed, and a newer one replaces it. No report is lost for good.

use std::collections::BTreeMap;
use vocabulary::{Millis, Mono, NodeId};

/// The interval between the entries of a node that has used up its burst.
const INTERVAL: Millis = Millis(500);
/// A node that was quiet gets this many entries at once. A take-over needs about ten.
const BURST: u64 = 60;

/// For each node, when its entries so far would have ended at one per [`INTERVAL`].
#[derive(Clone, Debug, Default)]
pub struct ReportPace(BTreeMap<NodeId, Mono>);

impl ReportPace {
    /// Counts one more entry of the node. Returns when it may be proposed.
    pub fn next_turn(&mut self, node: &NodeId, now: Mono) -> Mono {
        let ends_at = self.0.entry(node.clone()).or_insert(now);
        *ends_at = (*ends_at).max(now) + INTERVAL;

        let ahead = ends_at.since(now);
        now + Millis(ahead.0.saturating_sub(BURST * INTERVAL.0))
    }

    pub(in crate::engine) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_floods_waits_and_only_until_it_has_been_quiet() {
        let (mut pace, start) = (ReportPace::default(), Mono(1_000));
        let [noisy, quiet] = ["n1", "n2"].map(|it| it.parse().unwrap());

        assert!((0..BURST).all(|_| pace.next_turn(&noisy, start) == start));
        assert_eq!(pace.next_turn(&noisy, start), start + INTERVAL);
        assert_eq!(pace.next_turn(&quiet, start), start);

        let later = start + Millis::secs(5);
        assert_eq!(pace.next_turn(&noisy, later), later);
    }
}
