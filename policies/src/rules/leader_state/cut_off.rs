//! Whether the members may be the reason why a node or its holder is not heard. The node must not be fenced for that.

use super::LeaderState;
use crate::detect::abstention::prevents_verdicts;
use crate::model::{Verdict, Waiting};
use crate::rules::holder_contacts::is_recent;
use crate::state::{ClusterState, NodeRecord};
use crate::util::records::Tag;
use vocabulary::{Millis, Mono};

impl LeaderState {
    /// The part of a wait that counts against a node: the time under the lease, since too many members last abstained.
    pub(crate) fn time_for_deadline(&self, waited: Millis, now: Mono) -> Millis {
        let while_judging = self.abstained_at.map_or(waited, |at| waited.min(now.since(at)));
        self.lease.counted(while_judging, now)
    }

    /// The reason why no deadline runs, while too many members abstain.
    pub(crate) fn deadlines_suspended(&self, now: Mono) -> Option<Waiting> {
        self.do_too_many_abstain(now).then(|| Waiting::MembersAbstain {
            abstaining: u32::try_from(self.abstaining(now)).unwrap_or(u32::MAX),
            needed: self.majority(),
            why: "no deadline runs meanwhile; put nodes that are really dead into maintenance".to_owned(),
        })
    }

    /// True if no poll arrives, and one dead holder does not explain that. The likely fault is then at the members.
    pub(crate) fn are_holders_cut_off(&self, state: &ClusterState, now: Mono) -> bool {
        let lease_time = self.lease.read(now);
        if self.holders.polled_since(lease_time).is_some() {
            return false;
        }

        // No holder counts as silent while its node is not heard.
        if self.do_too_many_abstain(now) {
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

    fn do_too_many_abstain(&self, now: Mono) -> bool {
        prevents_verdicts(self.abstaining(now), self.voters.len())
    }

    /// The number of voters that suspect their own network.
    fn abstaining(&self, now: Mono) -> usize {
        let votes = self.fresh_reports(now).filter(|it| self.voters.contains(&it.member));
        votes.filter(|it| it.abstention.is_some()).count()
    }

    /// A holder whose polls fail sends hellos. One of release 0.3 does not, so only its node's heartbeats speak for it.
    fn may_try_to_poll(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        self.holders.any_boot_sends_hellos(node, self.lease.read(now))
            || (record.may_have_old_holder() && self.is_seen(node, now))
    }

    /// Records the time if the members or the holders are cut off. Call it before anything is decided.
    pub(crate) fn note_cut_off(&mut self, state: &ClusterState, now: Mono) {
        if self.do_too_many_abstain(now) {
            self.abstained_at = Some(now);
        }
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
