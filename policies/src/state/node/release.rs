//! When a policy releases a fenced node without an operator.
//!
//! That is only for the node of a service. After a boot its holder sets nothing up without an order, so it needs no cleaning to be harmless.

use crate::model::{Cause, Phase};
use crate::state::{ClusterState, NodeRecord, NodeState};
use vocabulary::{PolicyId, Wall};

impl ClusterState {
    /// The policy by which the node is to be released now.
    pub(crate) fn releasing_policy(&self, record: &NodeRecord, now: Wall) -> Option<&PolicyId> {
        let NodeState::Quarantined { plan, proof, unclean: None } = &record.state else { return None };
        let (node, plan) = (&record.node.name, self.plans.get(plan)?);
        let instance = self.carried(plan).filter(|it| it.instance.is_held())?;
        let policy = &self.policy_of(instance)?.policy;

        // An operator who has fenced the node, or has had to confirm its power, has plans for it.
        let is_for_failure = plan.decision.cause != Cause::Ordered && plan.phase != Phase::Aborted;
        let was_seen_off = proof.leaves_nothing_held() && !proof.rests_on_operator();
        let is_left_to_cluster =
            self.armed.armed && record.maintenance.is_none() && record.fence_order.is_none();

        let is_free = self.instance_on(node).is_none() && self.plan_of_node(node).is_none();
        // A cloud's cleaning would erase the server's disks.
        let needs_cleaning = record.cloud().is_some() || record.may_write_if_unblocked();

        let is_due = now.since(*record.strikes.last()?) >= policy.services.release_after?;
        let has_failed_too_often = record.excess_strikes(&policy.spares, now).is_some();

        let may_release = is_for_failure && was_seen_off && is_left_to_cluster && is_free && !needs_cleaning;
        (may_release && is_due && !has_failed_too_often).then_some(&instance.policy)
    }
}
