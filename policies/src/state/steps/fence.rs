//! Proves a running failover's fence from the committed state. The planner and `apply` ask the same question.
//!
//! The failovers of one node share its power-off. Each may cite one whose intent is newer than itself, whichever plan has sent it (R2).

use crate::model::{Fence, FenceProof, Intent, Plan, PowerOffAttempt, Waiting, prove};
use crate::policy::Policy;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::{Action, Millis, NodeId};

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
        self.check_all_resume(plan)?;

        let fence = Fence {
            providers: &self.providers,
            policy,
            node: &from.node,
            instances: &self.isolated_by(plan),
            is_released: plan.is_released(),
            goes_back: plan.decision.rollback.is_some() || plan.decision.is_in_place(),
        };

        // Below cluster level 5 a confirmation has no index, and ends with its only plan.
        let confirmed_off = from.confirmed_off.as_ref().filter(|it| it.id.is_none_or(|at| at.0 > plan.id.0));
        let confirmation = confirmed_off.map(|order| (&order.by, order.reason.as_str()));

        prove(&fence, plan, PowerOffAttempt { tried, confirmation, power_offs: &self.power_offs_for(plan) })
    }

    /// A released node gets all its instances back together. One that came later would need another power-off.
    fn check_all_resume(&self, plan: &Plan) -> Result<(), Waiting> {
        if plan.decision.is_resumption()
            && let Some(record) = self.not_yet_resuming(&plan.decision.from).next()
        {
            return Err(record.delays_release());
        }
        Ok(())
    }

    /// The residents of the node for which no resumption has begun.
    pub(crate) fn not_yet_resuming(&self, node: &NodeId) -> impl Iterator<Item = &InstanceRecord> {
        let resumes = |it: &InstanceRecord| {
            self.plan_of_instance(&it.instance.name).is_some_and(|it| it.decision.is_resumption())
        };
        self.residents(node).filter(move |it| !resumes(it))
    }

    /// The attempts to power off the plan's old node that count for the plan, oldest first.
    pub(crate) fn power_offs_for<'a>(&'a self, plan: &'a Plan) -> Vec<&'a Intent> {
        let from = &plan.decision.from;
        let counts = |it: &&Intent| {
            matches!(&it.action, Action::PowerOff { node, .. } if node == from) && it.token.0 > plan.id.0
        };

        let mut power_offs =
            Vec::from_iter(self.siblings(plan).chain([plan]).flat_map(|it| &it.intents).filter(counts));
        power_offs.sort_by_key(|it| it.token);
        power_offs
    }

    /// The other plans on record that leave the same node. Only a shared node has two at a time.
    pub(crate) fn siblings<'a>(&'a self, plan: &'a Plan) -> impl Iterator<Item = &'a Plan> {
        let is_shared = self.nodes.get(&plan.decision.from).is_some_and(NodeRecord::is_shared);
        let all = is_shared.then(|| self.plans.values()).into_iter().flatten();
        all.filter(|it| it.id != plan.id && it.decision.from == plan.decision.from)
    }
}
