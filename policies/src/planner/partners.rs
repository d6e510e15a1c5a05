//! Holds the failover of a pair back while both of its servers may be in the same outage (`detect/partners.rs`).

use super::PlanContext;
use crate::model::{Cause, PARTNER_WAIT, Waiting};
use vocabulary::{NodeId, Observation};

impl PlanContext<'_> {
    /// Passes for a node that is in no pair.
    pub(super) fn check_failed_alone(
        &self,
        node: &NodeId,
        cause: &Cause,
        spare: &NodeId,
    ) -> Result<(), Waiting> {
        if self.state.pair_of(node).is_none() {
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

    /// True if the spare has just come back from a silence that the node still has.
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
        let has_just_failed = leader_state.failed_within(node, PARTNER_WAIT, now);

        is_expected_back || (is_coming_back && has_just_failed)
    }

    /// True if all members have just started, as after a power cut. None of them then knows since when the spare runs.
    fn may_have_just_booted(&self, node: &NodeId, spare: &NodeId) -> bool {
        let is_new_member = |observation: &Observation| match observation {
            Observation::Silent { never, lasting, .. } => *never && *lasting < PARTNER_WAIT,
            Observation::Alive { .. } | Observation::ReportedDown(_) => false,
        };
        let are_all_new = self.leader_state.fresh_observations(node, self.now).all(is_new_member);

        are_all_new
            && self.leader_state.is_seen(spare, self.now)
            && self.leader_state.failed_within(node, PARTNER_WAIT, self.now)
    }

    /// True if the spare may have fallen silent just after the node, so that nobody suspects it yet. Without an answer to a probe, only time
    /// tells.
    fn may_have_fallen_silent(&self, node: &NodeId, spare: &NodeId) -> bool {
        let is_running = self.leader_state.is_seen(spare, self.now);
        if !is_running || self.silent_partners.has_partner_answered(node) {
            return false;
        }

        let Some((_, record)) = self.state.policy_of_node(spare) else { return false };
        self.leader_state.failed_within(node, record.policy.detection.suspect_after, self.now)
    }
}
