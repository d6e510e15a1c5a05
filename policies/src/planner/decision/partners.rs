//! Holds the failover of a pair back while both of its servers may be in the same outage (`detect/partners.rs`).

use crate::model::{Cause, RETURN_TIME, Waiting};
use crate::planner::PlanContext;
use vocabulary::{NodeId, Observation};

impl PlanContext<'_> {
    /// Passes for a node that is in no pair, and for one that has reported its failure.
    pub(super) fn check_failed_alone(
        &self,
        node: &NodeId,
        cause: &Cause,
        spare: &NodeId,
    ) -> Result<(), Waiting> {
        let is_unreachable = matches!(cause, Cause::Silent | Cause::PowerOff | Cause::DegradedTooLong);
        if !is_unreachable || self.state.pair_of(node).is_none() {
            return Ok(());
        }

        if self.has_just_returned(node, spare) || self.may_have_just_booted(node, spare) {
            return Err(Waiting::PartnerReturned { node: node.clone(), partner: spare.clone() });
        }
        if *cause == Cause::Silent && self.may_have_fallen_silent(node, spare) {
            return Err(Waiting::PartnerUnconfirmed { partner: spare.clone() });
        }
        Ok(())
    }

    /// True if the spare has just come back from a silence that it shared with the node, and the node is not yet known to be back.
    fn has_just_returned(&self, node: &NodeId, spare: &NodeId) -> bool {
        let (leader_state, now) = (self.leader_state, self.now);
        let is_expected_back = leader_state.fresh_reports(now).any(|it| it.expected_back.contains(node));

        // The spare's own member never lost it, and the others may not have heard it again yet.
        let (mut hearing, mut missing) = (0, 0);
        for observation in leader_state.fresh_observations(spare, now) {
            match observation {
                Observation::Alive { .. } => hearing += 1,
                Observation::Silent { .. } => missing += 1,
                Observation::ReportedDown(_) => {}
            }
        }
        let is_coming_back = missing > 0 && (1..leader_state.majority()).contains(&hearing);
        let has_just_failed = leader_state.failed_within(node, RETURN_TIME, now);

        is_expected_back || (is_coming_back && has_just_failed)
    }

    /// True if all members have just started, as after a power cut. None of them then knows since when the spare runs.
    fn may_have_just_booted(&self, node: &NodeId, spare: &NodeId) -> bool {
        let (leader_state, now) = (self.leader_state, self.now);

        // One member may hear the node before the others do, so those that hear it are left out.
        let (mut new, mut old) = (0, 0);
        for observation in leader_state.fresh_observations(node, now) {
            match observation {
                Observation::Silent { never: true, lasting, .. } if *lasting < RETURN_TIME => new += 1,
                Observation::Silent { .. } | Observation::ReportedDown(_) => old += 1,
                Observation::Alive { .. } => {}
            }
        }
        let are_all_new = new > 0 && old == 0;

        are_all_new && leader_state.is_seen(spare, now) && leader_state.failed_within(node, RETURN_TIME, now)
    }

    /// True if the spare may have fallen silent just after the node, so that nobody suspects it yet. Without an answer to a probe, only time
    /// tells.
    fn may_have_fallen_silent(&self, node: &NodeId, spare: &NodeId) -> bool {
        let is_running = self.leader_state.is_seen(spare, self.now);
        if !is_running || self.silent_partners.has_answered(spare, node) {
            return false;
        }

        let Some((_, record)) = self.state.policy_for(spare) else { return false };
        self.leader_state.failed_within(node, record.policy.detection.suspect_after, self.now)
    }
}
