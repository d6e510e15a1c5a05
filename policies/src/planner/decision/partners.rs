//! Holds a failover back while the node's silence may be that of an outage (`detect/outages.rs`), or may be over.

use crate::model::{Cause, RETURN_TIME, Waiting};
use crate::planner::PlanContext;
use crate::rules::judge::check_still_failed;
use vocabulary::{NodeId, Observation};

impl PlanContext<'_> {
    /// Passes for a node that has reported its failure.
    pub(in crate::planner) fn check_failed_alone(
        &self,
        node: &NodeId,
        cause: &Cause,
        spare: &NodeId,
    ) -> Result<(), Waiting> {
        // A node that is fenced for another instance may be heard again, and gets nothing back for that.
        if self.state.nodes.get(node).is_some_and(|it| it.is_shared() && !it.is_in_service()) {
            return Ok(());
        }

        let is_unreachable = cause.may_be_outage() || *cause == Cause::PowerOff;
        if is_unreachable {
            check_still_failed(self.state, node, self.leader_state, self.now)?;
        }

        let is_running = self.leader_state.is_seen(spare, self.now);
        let may_share_outage = self.awaits_answer(node, spare) || self.is_missed_by_most(node, spare);
        if cause.may_be_outage() && is_running && may_share_outage {
            return Err(Waiting::PartnerUnconfirmed { partner: spare.clone() });
        }
        Ok(())
    }

    /// True if the spare may have fallen silent just after the node, so that nobody suspects it yet. Without an answer to a probe, only time
    /// tells.
    fn awaits_answer(&self, node: &NodeId, spare: &NodeId) -> bool {
        let Some((_, record)) = self.state.policy_for(spare) else { return false };

        self.observations.unconfirmed.contains(spare)
            && self.leader_state.failed_within(node, record.policy.detection.suspect_after, self.now)
    }

    /// True if a member has lost the spare too, and no majority hears it. The verdict may then rest on that member's own outage.
    fn is_missed_by_most(&self, node: &NodeId, spare: &NodeId) -> bool {
        let (mut hearing, mut missing) = (0, 0);
        for observation in self.leader_state.fresh_observations(spare, self.now) {
            match observation {
                Observation::Alive { .. } => hearing += 1,
                Observation::Silent { .. } => missing += 1,
                Observation::ReportedDown(_) => {}
            }
        }

        let lacks_majority = missing > 0 && hearing < self.leader_state.majority();
        lacks_majority && self.leader_state.failed_within(node, RETURN_TIME, self.now)
    }
}
