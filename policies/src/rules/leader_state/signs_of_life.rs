//! A holder's message shows that its node lives, like a heartbeat. Only the leader hears it.

use super::LeaderState;
use crate::model::Verdict;
use crate::rules::holder_contacts::REPORT_GAP_MAX;
use crate::state::NodeRecord;
use vocabulary::{DownReport, Millis, Mono, NodeId, Observation};

impl LeaderState {
    /// True if a member hears the node, or if the node has lost its heartbeats and its holder is still heard.
    pub(crate) fn shows_life(&self, record: &NodeRecord, now: Mono) -> bool {
        self.is_seen(&record.node.name, now) || self.is_only_holder_heard(record, now)
    }

    pub(crate) fn is_only_holder_heard(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        let Some(heard_at) = self.holder_heard_at(record) else { return false };
        if self.is_seen(node, now) || self.listened_since(heard_at, now) > REPORT_GAP_MAX {
            return false;
        }

        // The verdict of a fenced node, or of a spare that starts, says nothing about the present.
        record.verdict == Verdict::Degraded || self.is_after_heartbeats(node, heard_at, now)
    }

    /// False if the message may be the last one of a machine that has died with its heartbeats. One member's observation is enough, because
    /// a mistake only delays a failover, by at most [`REPORT_GAP_MAX`].
    fn is_after_heartbeats(&self, node: &NodeId, heard_at: Mono, now: Mono) -> bool {
        self.fresh_observations(node, now).any(|observation| match observation {
            // Half of any silence that is reported is longer than the pause between two heartbeats.
            Observation::Silent { lasting, .. } => now.since(heard_at).0 < lasting.0 / 2,
            Observation::ReportedDown(report) => *report == DownReport::Shutdown,
            Observation::Alive { .. } => false,
        })
    }

    /// When the node's holder was last heard. An earlier leader may have heard that of a degraded node until the end.
    pub(crate) fn holder_heard_at(&self, record: &NodeRecord) -> Option<Mono> {
        let may_have_been_heard = record.is_degraded() && record.has_current_report();
        self.holders.alive_at(&record.node.name).or(may_have_been_heard.then_some(self.took_over))
    }

    /// For how long since `at` this leader could have heard a holder.
    pub(crate) fn listened_since(&self, at: Mono, now: Mono) -> Millis {
        self.lease.read(now).since(self.lease.read(at))
    }
}
