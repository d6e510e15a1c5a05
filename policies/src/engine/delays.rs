//! What would delay a failover that began now, and ends by itself.
//!
//! Only the leader's own clock knows how long these waits last, so the coverage cannot read them from the state.

use super::Engine;
use crate::model::{OperationOwner, Waiting, isolation_steps};
use crate::rules::limits::settles;
use crate::state::steps::contradicts;
use crate::state::{ClusterState, InstanceRecord};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use vocabulary::{Action, InstanceId, LeaderEpoch, LogIndex, NodeId, Now};

/// Empty on a member that does not lead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    commands: Vec<UndrainedCommand>,
    /// Nodes that an operator has powered on, and that still have time to come up.
    starting: BTreeSet<NodeId>,
    /// Whether a hold has just ended.
    pub(crate) hold_settles: bool,
    /// Degraded nodes that have fallen silent. They count towards a hold although they are not judged failed.
    pub(crate) degraded_and_silent: BTreeSet<NodeId>,
}

/// A command that may still take effect (R5).
#[derive(Clone, Debug, PartialEq, Eq)]
struct UndrainedCommand {
    token: LogIndex,
    action: Action,
    /// The instance whose failover has sent it.
    instance: Option<InstanceId>,
}

impl Delays {
    /// What a failover of the instance to this spare would wait for. Of several commands this is the newest, which usually drains last.
    pub(crate) fn of_failover(
        &self,
        state: &ClusterState,
        record: &InstanceRecord,
        spare: &NodeId,
    ) -> Option<Waiting> {
        if self.starting.contains(&record.node) {
            return Some(Waiting::FirstHeartbeat { node: record.node.clone(), epoch: record.epoch });
        }

        // Every failover cuts the old node off and grants something to the spare. A power-on waits for all that any grant does.
        let steps = LazyCell::new(|| {
            let from = state.nodes.get(&record.node).map(|it| &it.node);
            let isolation = from.map(|it| isolation_steps(&state.providers, it, &[&record.instance], false));

            let mut steps = isolation.unwrap_or_default();
            steps.push(Action::PowerOff { node: record.node.clone(), level: 0 });
            steps.push(Action::PowerOn { node: spare.clone() });
            steps
        });
        let is_in_the_way = |older: &&UndrainedCommand| {
            let same_instance = older.instance.as_ref() == Some(&record.instance.name);
            steps.iter().any(|step| contradicts(step, &older.action, same_instance))
        };

        let older = self.commands.iter().rfind(is_in_the_way)?;
        Some(Waiting::Draining { older: older.action.to_string(), token: older.token })
    }
}

impl Engine {
    pub(super) fn delays(&self, now: Now) -> Delays {
        let Some(leader) = self.leads() else { return Delays::default() };
        let (state, leader_state) = (&self.state, &self.leader_state);

        let commands = leader_state.not_final.iter().filter_map(|token| self.undrained(*token, leader, now));
        let starting = state.nodes.values().filter(|record| leader_state.awaits_start(record, now.wall));
        let is_degraded = |node: &&NodeId| state.nodes.get(*node).is_some_and(|it| it.is_degraded());
        Delays {
            commands: commands.collect(),
            starting: starting.map(|record| record.node.name.clone()).collect(),
            hold_settles: settles(state, leader_state, now.mono),
            degraded_and_silent: self
                .observations
                .fallen_silent
                .iter()
                .filter(is_degraded)
                .cloned()
                .collect(),
        }
    }

    fn undrained(&self, token: LogIndex, leader: LeaderEpoch, now: Now) -> Option<UndrainedCommand> {
        let operation = self.state.operation(token)?;
        let policy = self.state.policy_of_operation(&operation)?;
        let is_drained = self.state.is_never_resent(&operation)
            && self.leader_state.is_drained(operation.intent, leader, policy, now.mono);
        if is_drained {
            return None;
        }

        let instance = match &operation.owner {
            OperationOwner::Failover(plan) => self.state.plans.get(plan)?.decision.instance.clone(),
            OperationOwner::Node(_) | OperationOwner::Backup(_) => None,
        };
        Some(UndrainedCommand { token, action: operation.intent.action.clone(), instance })
    }
}
