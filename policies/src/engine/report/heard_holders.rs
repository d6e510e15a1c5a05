//! Lets every member count a heard holder as a sign of life. Only the leader hears holders, so the others take the log's word for it.
//!
//! Without this, a node whose agent is down would have been silent for too long to belong to a later outage, and get no time to return.

use crate::engine::Engine;
use crate::state::NodeRecord;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, Mono, NodeId};

#[derive(Clone, Debug, Default)]
pub(in crate::engine) struct HeardHolders {
    /// The degraded nodes whose holder process does not count as silent.
    nodes: BTreeSet<NodeId>,
    /// The time of the last sign of life that they were given.
    noted_at: Mono,
    /// Since when this member knows that a node's holder is silent.
    silent_since: BTreeMap<NodeId, Mono>,
}

impl HeardHolders {
    pub(super) fn sync(&mut self, node: &NodeId, record: Option<&NodeRecord>) {
        if record.is_some_and(|it| it.is_degraded() && it.has_heard_holder()) {
            self.nodes.insert(node.clone());
        } else {
            self.nodes.remove(node);
        }
    }

    /// If the node's holder has just been heard again, returns when it had fallen silent.
    pub(super) fn take_return(
        &mut self,
        node: &NodeId,
        record: Option<&NodeRecord>,
        now: Mono,
    ) -> Option<Mono> {
        if record.is_some_and(NodeRecord::has_silent_holder) {
            self.silent_since.entry(node.clone()).or_insert(now);
            return None;
        }

        let has_holder = record.is_some_and(|it| it.holder.is_some());
        self.silent_since.remove(node).filter(|_| has_holder)
    }
}

impl Engine {
    /// Gives those nodes a sign of life as of this member's last report, once for each report.
    pub(in crate::engine) fn note_heard_holders(&mut self, now: Mono) {
        let Some(&(_, reported_at)) = self.leader_state.reports.get(&self.me) else { return };
        if reported_at == self.heard_holders.noted_at {
            return;
        }
        self.heard_holders.noted_at = reported_at;

        for node in self.heard_holders.nodes.clone() {
            self.expire_shutdown_notice(&node, now);
            self.observations.record_sign_of_life(&node, reported_at);
            self.update_liveness(&node, now);
        }
    }

    /// Treats a node that has announced its shutdown like any silent one, if waiting is of no use. Returns true if it must be probed now.
    ///
    /// A node that still runs after `gray_after` has only stopped its agent. A service need not wait for its node's reboot at all.
    pub(in crate::engine) fn expire_shutdown_notice(&mut self, node: &NodeId, now: Mono) -> bool {
        let Some((record, (_, policy))) = self.state.nodes.get(node).zip(self.state.policy_of_node(node))
        else {
            return false;
        };

        let has_service = self.state.any_resident(node).is_some_and(|it| it.instance.is_held());
        let after = if has_service { Millis(0) } else { policy.policy.detection.gray_after };
        self.observations.expire_shutdown_notice(node, after, !record.node.probe.is_empty(), now)
    }
}
