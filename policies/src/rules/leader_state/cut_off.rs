//! Whether the members may be the reason why a holder is not heard. Its node must not be fenced for that.

use super::LeaderState;
use crate::model::Verdict;
use crate::rules::holder_contacts::is_recent;
use crate::state::{ClusterState, NodeRecord};
use crate::util::records::Tag;
use vocabulary::Mono;

impl LeaderState {
    /// True if no poll arrives, and one dead holder does not explain that. The likely fault is then at the members.
    pub(crate) fn are_holders_cut_off(&self, state: &ClusterState, now: Mono) -> bool {
        let lease_time = self.lease.read(now);
        if self.holders.polled_since(lease_time).is_some() {
            return false;
        }

        // No holder counts as silent while its node is not heard.
        if self.is_majority_abstaining(now) {
            return true;
        }

        // The verdict does not follow a node in maintenance, or a cold spare that has yet to report.
        let should_report = |record: &&NodeRecord| {
            let is_judged_healthy = record.verdict == Verdict::Healthy && record.maintenance.is_none();
            !record.is_down() && (is_judged_healthy || self.may_try_to_poll(record, now))
        };
        let mut silent = state.nodes.tagged(Tag::SilentHolder).filter(should_report);
        let Some(first) = silent.next() else { return false };

        silent.next().is_some() || self.holders.any_boot_sends_hellos(&first.node.name, lease_time)
    }

    /// True if most members suspect their own network.
    pub(crate) fn is_majority_abstaining(&self, now: Mono) -> bool {
        self.fresh_reports(now).filter(|it| it.abstention.is_some()).count() >= self.majority() as usize
    }

    /// A holder whose polls fail sends hellos. One of release 0.3 does not, so only its node's heartbeats speak for it.
    fn may_try_to_poll(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        self.holders.any_boot_sends_hellos(node, self.lease.read(now))
            || (record.may_have_old_holder() && self.is_seen(node, now))
    }

    /// Records the time if they are cut off. Call it before anything is decided.
    pub(crate) fn note_holders_cut_off(&mut self, state: &ClusterState, now: Mono) {
        if self.are_holders_cut_off(state, now) {
            self.holders.cut_off_at = Some(now);
        }
    }

    /// True if this leader may be the reason why the node's holder gets no order: it has just had no polls at all, or keeps that holder
    /// waiting for its turn.
    pub(crate) fn may_keep_from_polling(&self, record: &NodeRecord, now: Mono) -> bool {
        let is_queued = is_recent(self.holders.wakeable_at(&record.node.name), self.lease.read(now));
        let is_cut_off = is_recent(self.holders.cut_off_at, now) && self.may_try_to_poll(record, now);
        is_queued || is_cut_off
    }
}
