//! Compares the incremental passes, which process only what changed, with full passes over the cluster.
//!
//! A difference is a bug. It is counted (`ha_audit_differences_total`), and the node is processed again.

use super::*;
use crate::planner::plan_all;

/// The pause between two audits, in ms, as (pause per node, minimum, maximum). An audit takes about 10 µs per node.
const PAUSE: (u64, u64, u64) = (60, 1_000, 60_000);

#[derive(Clone, Debug, Default)]
pub(super) struct Audit {
    always: bool,
    due: Mono,
    differences: u64,
}

impl Engine {
    #[must_use]
    pub fn always_audited(mut self) -> Self {
        self.audit.always = true;
        self
    }

    /// The number of nodes and plans for which an incremental pass has differed from the full pass. Must stay 0.
    pub fn differences(&self) -> u64 {
        self.audit.differences
    }

    /// Runs an audit if one is due. Call this right after a pass.
    pub(super) fn audit(&mut self, now: Now, outputs: &mut Vec<Output>) {
        if now.mono < self.audit.due && !self.audit.always {
            return;
        }
        self.audit.due = now.mono + Millis((self.state.nodes.len() as u64 * PAUSE.0).clamp(PAUSE.1, PAUSE.2));
        let leader = self.acting_as();
        let own = self.leader_state.reports.get(&self.me);
        let differs = |(node, record): &(&NodeId, &NodeRecord)| {
            self.liveness.get(node) != self.liveness_of(node)
                || self.watched.get(*node) != self.watch_of(node).as_ref()
                || own.and_then(|(own, _)| own.observations.get(*node))
                    != self.observations.of(node, now.mono).as_ref()
                || leader.is_some() && self.is_neglected(record, now.mono)
        };
        let nodes: BTreeSet<NodeId> =
            self.state.nodes.iter().filter(differs).map(|(node, _)| node.clone()).collect();
        let plans_differ = leader.is_some_and(|leader| {
            let context = || self.plan_context(leader, BTreeSet::new(), now);
            plan(&context()) != plan_all(&context())
        });
        self.audit.differences += nodes.len() as u64 + u64::from(plans_differ);
        self.sync_nodes(&nodes, now.mono, outputs);
    }

    /// Whether the node needs work that the leader has not scheduled.
    fn is_neglected(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        let has_news = |it: Judgement| it.verdict.is_some() || it.waiting.is_some() || it.is_degraded;
        is_polled(record) && !self.polls.contains(node)
            || !self.leader_state.unjudged.contains(node) && self.judgement(record, now).is_some_and(has_news)
    }
}
