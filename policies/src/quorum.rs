//! Whether the cluster can do without the member that runs on a node.
//!
//! Asked before a failover begins, before each step of its fence, and before an operator's power command is sent. It rests on
//! reports, so `apply` cannot check it again.

use crate::memory::{Memory, effect_max};
use crate::plan::{Intent, Phase, Plan};
use crate::state::ClusterState;
use crate::waiting::Waiting;
use vocabulary::Bearing;
use vocabulary::words::*;

pub(crate) struct Quorum<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) memory: &'a Memory,
    pub(crate) leader: LeaderEpoch,
    pub(crate) now: Mono,
}

impl Quorum<'_> {
    /// The voters that remain without the node, if it carries one.
    ///
    /// # Errors
    /// They are no majority.
    pub(crate) fn without(&self, node: &NodeId) -> Result<Option<Vec<MemberId>>, Waiting> {
        let voters = &self.memory.voters;
        let Some(member) = self.state.member_on(node).filter(|member| voters.contains(member)) else {
            return Ok(None);
        };
        let (homes, own) = (self.state.member_nodes(), self.state.plan_of_node(node));
        // Of two members that are to be stopped, the older failover goes first. One that is down already waits for no turn.
        let is_up = self.memory.takes_part(member, self.now);
        let goes_first = |plan: &Plan| is_up && own.is_none_or(|own| plan.id < own.id);
        let is_leaving = |home: &&NodeId| {
            let plan = self.state.plan_of_node(home).filter(|plan| self.may_stop_member(plan, home));
            plan.is_some_and(goes_first) || self.is_struck(home)
        };
        let stays = |voter: &MemberId| {
            self.memory.takes_part(*voter, self.now) && !homes.get(voter).is_some_and(is_leaving)
        };
        let (left, missing): (Vec<_>, Vec<_>) =
            voters.iter().copied().filter(|voter| *voter != member).partition(stays);
        match left.len() * 2 > voters.len() {
            true => Ok(Some(left)),
            false => Err(Waiting::QuorumNeeds { node: node.clone(), member, missing }),
        }
    }

    /// A member on a node's own system goes on if the node is the spare, or has released its instance.
    fn may_stop_member(&self, plan: &Plan, home: &NodeId) -> bool {
        let is_inside = self.state.nodes.get(home).is_none_or(|record| record.node.member.is_none());
        is_inside || plan.decision.from == *home && plan.phase <= Phase::Fencing && !plan.is_released()
    }

    /// True while a command that stops the node may still take effect (R5).
    fn is_struck(&self, node: &NodeId) -> bool {
        let (Some(record), Some((_, policy))) = (self.state.nodes.get(node), self.state.policy_of_node(node))
        else {
            return false;
        };
        let planned = self.state.plan_of_node(node).into_iter().filter(|plan| !plan.is_released());
        let planned = planned.flat_map(|plan| &plan.intents).filter(|intent| !intent.action.is_for_holder());
        planned.chain(record.ordered()).any(|intent: &Intent| {
            // A new leader drains even the oldest commands again. They must not hold up the failover of the leader before it.
            let lingers = effect_max(&intent.action, &policy.policy);
            intent.action.node() == node
                && (intent.end.is_none() || self.memory.ended_within(intent.token, lingers, self.now))
                && intent.action.bearing() == Bearing::Takes
                && !self.memory.is_drained(intent, self.leader, &policy.policy, self.now)
        })
    }
}
