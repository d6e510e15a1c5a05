//! Makes a spare that an operator has switched off a cold spare, whose silence is no failure.
//!
//! That takes two entries, in either sequence: the command has ended, and the members miss the node. Before they do, its last heartbeats
//! would have it judged healthy again, and then failed.

use crate::apply::events::{Events, about_node};
use crate::event::EventKind;
use crate::model::{Evidence, Rejected, Verdict};
use crate::state::ClusterState;
use vocabulary::{LevelRule, NodeId, Wall};

impl ClusterState {
    pub(super) fn is_off_by_order(&self, node: &NodeId, now: Wall) -> bool {
        let Some((record, (_, policy))) = self.nodes.get(node).zip(self.policy_of_node(node)) else {
            return false;
        };

        self.level.has(LevelRule::SwitchedOffSpares)
            && record.is_switched_off_spare(policy.policy.takeover.shutdown_deadline, now)
    }

    /// Call this when a command that turns the node off has ended.
    pub(in crate::apply) fn note_turned_off(
        &mut self,
        events: &mut Events,
        node: &NodeId,
    ) -> Result<(), Rejected> {
        if self.is_off_by_order(node, events.at) && self.node(node)?.verdict != Verdict::Healthy {
            return self.make_cold(events, node);
        }
        Ok(())
    }

    /// Leaves the time of the last verdict, so that one that is still on its way has no effect either.
    pub(super) fn make_cold(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        let record = self.node_mut(node)?;
        if record.may_be_off() {
            return Ok(());
        }
        (record.verdict, record.evidence) = (Verdict::Unknown, Evidence::default());

        let kind = EventKind::NodeJudged {
            node: node.clone(),
            verdict: Verdict::Unknown,
            evidence: Evidence::default(),
        };
        events.push(
            &[about_node(node)],
            kind,
            format!("{node} was powered off by order, and is a cold spare"),
        );
        Ok(())
    }
}
