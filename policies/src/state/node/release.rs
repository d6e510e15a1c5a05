//! When a policy releases a fenced node without an operator.
//!
//! That is only for the node of a service. After a boot its holder sets nothing up without an order, so it needs no cleaning to be harmless.

use crate::model::{Cause, Phase};
use crate::state::{ClusterState, NodeRecord, NodeState};
use vocabulary::{PolicyId, Wall};

/// For a policy without `spares.strikes_max`, under which a broken server would otherwise return for ever.
const STRIKES_MAX_DEFAULT: u32 = 3;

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
        let fenced_at = *record.strikes.last()?;
        let has_order = record.cordoned
            || record.maintenance.is_some()
            || record.fence_order.is_some()
            || record.operations.iter().any(|it| it.is_manual() && it.intent.at >= fenced_at);
        let is_left_to_cluster = self.armed.armed && !has_order;

        let is_free = self.any_resident(node).is_none() && self.plan_of_node(node).is_none();
        // A cloud's cleaning would erase the server's disks.
        let needs_cleaning = record.cloud().is_some() || record.may_write_if_unblocked();

        let is_due = now.since(fenced_at) >= policy.services.release_after?;
        let strikes_max = policy.spares.strikes_max.unwrap_or(STRIKES_MAX_DEFAULT);
        let has_failed_too_often = record.recent_strikes(&policy.spares, now) > strikes_max as usize;

        let may_release = is_for_failure && was_seen_off && is_left_to_cluster && is_free && !needs_cleaning;
        (may_release && is_due && !has_failed_too_often).then_some(&instance.policy)
    }
}
