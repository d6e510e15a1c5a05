//! Proves a running failover's fence from the committed state. The planner and `apply` ask the same question.

use crate::model::{Fence, FenceProof, Plan, PowerOffAttempt, Waiting, prove};
use crate::policy::Policy;
use crate::state::{ClusterState, NodeRecord};
use vocabulary::Millis;

impl ClusterState {
    /// `from` and `policy` are the plan's. `tried` is how long the power-off has been attempted.
    ///
    /// # Errors
    /// What is missing.
    pub(crate) fn prove_fence(
        &self,
        plan: &Plan,
        from: &NodeRecord,
        policy: &Policy,
        tried: Millis,
    ) -> Result<FenceProof, Waiting> {
        let fence = Fence {
            providers: &self.providers,
            policy,
            node: &from.node,
            instance: self.carried(plan).map(|record| &*record.instance),
            is_released: plan.is_released(),
            goes_back: plan.decision.rollback.is_some() || plan.decision.is_in_place(),
        };
        let confirmation = from.confirmed_off.as_ref().map(|order| (&order.by, order.reason.as_str()));

        prove(&fence, plan, PowerOffAttempt { tried, confirmation })
    }
}
