//! Whether the cluster can do without the member that runs on a node.
//!
//! This is checked before a failover begins, before each step of its fence, and before an operator's power command is sent. The check
//! depends on members' reports, so `apply` cannot repeat it.

use crate::model::{Intent, Plan, Waiting};
use crate::rules::leader_state::{LeaderState, effect_max};
use crate::state::ClusterState;
use vocabulary::*;

pub(crate) struct Quorum<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) leader_state: &'a LeaderState,
    pub(crate) leader: LeaderEpoch,
    pub(crate) now: Mono,
}

impl Quorum<'_> {
    /// The voters that remain without the node, if a voter runs on it.
    ///
    /// # Errors
    /// The remaining voters are not a majority.
    pub(crate) fn without(&self, node: &NodeId) -> Result<Option<Vec<MemberId>>, Waiting> {
        let voters = &self.leader_state.voters;
        let Some(member) = self.state.member_on(node).filter(|member| voters.contains(member)) else {
            return Ok(None);
        };
        let homes = self.state.member_nodes();
        let stop_of =
            |host: &NodeId| self.state.plans_of_node(host).find(|plan| self.may_stop_member(plan, host));
        let own = stop_of(node).or_else(|| self.state.plan_of_node(node));
        // If two failovers would each stop a member, the older failover goes first. A failover whose member is already down does not wait.
        let is_up = self.leader_state.takes_part(member, self.now);
        let goes_first = |plan: &Plan| is_up && own.is_none_or(|own| plan.id < own.id);
        let is_leaving =
            |host: &&NodeId| stop_of(host).is_some_and(goes_first) || self.has_pending_stop(host);
        let stays = |voter: &MemberId| {
            self.leader_state.takes_part(*voter, self.now) && !homes.get(voter).is_some_and(is_leaving)
        };
        let (left, missing): (Vec<_>, Vec<_>) =
            voters.iter().copied().filter(|voter| *voter != member).partition(stays);
        match left.len() * 2 > voters.len() {
            true => Ok(Some(left)),
            false => Err(Waiting::QuorumNeeds { node: node.clone(), member, missing }),
        }
    }

    /// Whether the failover may stop the member on `host`. A member on a node's own system keeps running if the node is the failover's
    /// spare, or if its holder process has released the instance.
    fn may_stop_member(&self, plan: &Plan, host: &NodeId) -> bool {
        let is_in_instance = self.state.nodes.get(host).is_none_or(|record| record.node.member.is_none());
        is_in_instance || plan.may_stop(host)
    }

    /// True while an older command that stops the node may still take effect (R5).
    fn has_pending_stop(&self, node: &NodeId) -> bool {
        let (Some(record), Some((_, policy))) = (self.state.nodes.get(node), self.state.policy_of_node(node))
        else {
            return false;
        };
        let planned = self.state.plans_of_node(node).filter(|plan| !plan.is_released());
        let planned = planned.flat_map(|plan| &plan.intents).filter(|intent| !intent.action.is_for_holder());
        planned.chain(record.operation_intents()).any(|intent: &Intent| {
            // A new leader waits again for even the oldest commands to drain. Skip commands that ended long ago, so that they do not delay
            // the failover of the previous leader's node.
            let lingers = effect_max(&intent.action, &policy.policy);
            let is_recent =
                intent.end.is_none() || self.leader_state.ended_within(intent.token, lingers, self.now);
            let stops_node = intent.action.node() == node
                && intent.action.access_effect() == AccessEffect::Removes
                && !matches!(intent.action, Action::Block { .. });

            stops_node
                && is_recent
                && !self.leader_state.is_drained(intent, self.leader, &policy.policy, self.now)
        })
    }
}
