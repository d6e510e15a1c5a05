//! Compares the short passes, which look only at what changed, with passes over the whole cluster.
//!
//! A difference is a bug of ours. It is counted (`ha_audit_differences_total`), and the node is looked at again.

use super::*;
use crate::planner::plan_all;

/// The pause between two audits grows with the cluster by the first, from the second up to the third. One takes about 10 µs a node.
const PAUSE: (u64, u64, u64) = (60, 1_000, 60_000);

#[derive(Clone, Debug, Default)]
pub(super) struct Audit {
    always: bool,
    due: Mono,
    differences: u64,
}

impl Engine {
    /// The same engine, comparing after every pass.
    #[must_use]
    pub fn always_audited(mut self) -> Self {
        self.audit.always = true;
        self
    }

    /// Nodes and plans in which a short pass has differed from the full one. Must stay 0.
    pub fn differences(&self) -> u64 {
        self.audit.differences
    }

    /// Call it right after a pass.
    pub(super) fn audit(&mut self, now: Now, outputs: &mut Vec<Output>) {
        if now.mono < self.audit.due && !self.audit.always {
            return;
        }
        self.audit.due = now.mono + Millis((self.state.nodes.len() as u64 * PAUSE.0).clamp(PAUSE.1, PAUSE.2));
        let leader = self.acting_as();
        let own = self.memory.reports.get(&self.me);
        let differs = |(node, record): &(&NodeId, &NodeRecord)| {
            self.witnesses.of(node) != self.witness(node)
                || self.watched.get(*node) != self.watch_of(node).as_ref()
                || own.and_then(|(own, _)| own.sights.get(*node)) != self.sights.of(node, now.mono).as_ref()
                || leader.is_some() && self.is_neglected(record, now.mono)
        };
        let nodes: BTreeSet<NodeId> =
            self.state.nodes.iter().filter(differs).map(|(node, _)| node.clone()).collect();
        let plans_differ = leader.is_some_and(|leader| {
            let desk = || self.desk(leader, BTreeSet::new(), now);
            plan(&desk()) != plan_all(&desk())
        });
        self.audit.differences += nodes.len() as u64 + u64::from(plans_differ);
        self.follow(&nodes, now.mono, outputs);
    }

    /// True if the leader has something to do about the node, and does not know.
    fn is_neglected(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        let has_news = |it: Judgement| it.verdict.is_some() || it.waiting.is_some() || it.is_gray;
        is_polled(record) && !self.polls.contains(node)
            || !self.memory.unjudged.contains(node) && self.judgement(record, now).is_some_and(has_news)
    }
}
