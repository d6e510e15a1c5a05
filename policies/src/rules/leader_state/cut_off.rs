//! Whether the members may be the reason why a node or its holder is not heard. The table of excuses asks this (`rules/leader_state/deadlines`).

use super::LeaderState;
use crate::model::Verdict;
use crate::rules::holder_contacts::ARRIVING_FOR;
use crate::state::{ClusterState, NodeRecord};
use crate::util::count;
use crate::util::records::Tag;
use vocabulary::{Millis, Mono, NodeId};

/// After a holder's last poll, this is the time for its hellos to begin, or for other holders to end their rests and count as silent.
const CUT_OFF_SHOWS_WITHIN: Millis = Millis(2 * ARRIVING_FOR.0);

/// How many voters take part in a verdict.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turnout {
    voting: u32,
    pub(crate) abstaining: u32,
    /// Those without a fresh report.
    pub(crate) silent: u32,
    /// The votes that a verdict needs.
    pub(crate) needed: u32,
}

impl Turnout {
    /// True if voters abstain, and the rest are too few for a verdict. A minority is too few whatever the policy says.
    pub(crate) fn is_too_low(self) -> bool {
        let is_majority = self.voting > self.abstaining + self.silent;
        self.abstaining > 0 && (self.voting < self.needed || !is_majority)
    }
}

impl LeaderState {
    /// The turnout for a verdict on this node.
    pub(crate) fn turnout(&self, state: &ClusterState, node: &NodeId, now: Mono) -> Turnout {
        let members_min = state.policy_of_node(node).and_then(|(_, it)| it.policy.detection.members_min);
        self.count_voters(members_min.unwrap_or(self.majority()), now)
    }

    fn count_voters(&self, needed: u32, now: Mono) -> Turnout {
        let (mut voting, mut abstaining) = (0, 0);
        for report in self.fresh_reports(now).filter(|it| self.voters.contains(&it.member)) {
            match report.abstention {
                Some(_) => abstaining += 1,
                None => voting += 1,
            }
        }

        let silent = count(self.voters.len()) - voting - abstaining;
        Turnout { voting, abstaining, silent, needed }
    }

    /// True if no poll arrives, and one dead holder does not explain that. The likely fault is then at the members.
    pub(crate) fn are_holders_cut_off(&self, state: &ClusterState, now: Mono) -> bool {
        let lease_time = self.lease.read(now);
        if self.holders.do_polls_arrive(lease_time) {
            return false;
        }

        // No holder counts as silent while its node is not heard.
        if self.count_voters(self.majority(), now).is_too_low() {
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

    /// Records the time if the holders are cut off.
    pub(crate) fn note_cut_off(&mut self, state: &ClusterState, now: Mono) {
        if self.are_holders_cut_off(state, now) {
            self.holders.cut_off_at = Some(now);
        }
    }

    /// A holder whose polls fail sends hellos. One of release 0.3 does not, so only its node's heartbeats speak for it.
    pub(crate) fn may_try_to_poll(&self, record: &NodeRecord, now: Mono) -> bool {
        let node = &record.node.name;
        self.holders.any_boot_sends_hellos(node, self.lease.read(now))
            || (record.may_have_old_holder() && self.is_seen(node, now))
    }

    /// The time since the holder's last report. It is zero again once it would have shown if the holders were cut off.
    pub(crate) fn report_awaited_for(&self, node: &NodeId, now: Mono) -> Millis {
        let since = self.holders.reported_at(node).unwrap_or_else(|| self.lease.read(self.took_over));
        let gap = self.lease.read(now).since(since);
        if gap < CUT_OFF_SHOWS_WITHIN { gap } else { Millis(0) }
    }
}
