//! The table of steps: which operation may begin when, what it needs, what it contradicts, and how long it may still be sent.
//!
//! The planner picks steps from the table, `apply` rejects steps that the table does not admit, and the lease consults the table before each
//! write to a device. The table has one part for failovers and one for node operations. It reads only the committed state.

mod actions;
pub(crate) mod confirmation;
pub(crate) mod failover;
mod fence;
mod levels;
pub(crate) mod node_operation;

use crate::model::{OperationOwner, Phase, Rejected};
use crate::state::{ClusterState, Order, not_found};
use vocabulary::*;

/// Permission to begin an operation, with the data that the ledger records.
pub(crate) enum OperationPermit {
    Failover {
        plan: PlanId,
        enters: Phase,
    },
    /// A step that an operator has done manually.
    Confirmed {
        plan: PlanId,
    },
    Node {
        order: Order,
        event: String,
    },
    Backup {
        instance: InstanceId,
        id: BackupId,
    },
}

impl ClusterState {
    /// Whether a leader may begin this operation.
    pub(crate) fn admit(
        &self,
        owner: &OperationOwner,
        action: &Action,
        at: Wall,
    ) -> Result<OperationPermit, Rejected> {
        match owner {
            OperationOwner::Failover(id) => {
                let plan = self.plans.get(id).ok_or_else(|| not_found("failover", id))?;
                Ok(OperationPermit::Failover { plan: *id, enters: failover::admit(self, plan, action)? })
            }
            OperationOwner::Node(node) => node_operation::admit(self, self.node(node)?, action, at),
            OperationOwner::Backup(instance) => node_operation::admit_snapshot(self, instance, action),
        }
    }

    /// True if an effect that is about to be sent is still needed. While a slow device or a paused process delayed the effect, its failover
    /// may have advanced, or a new failover may have begun.
    pub fn wants(&self, effect: &Effect) -> bool {
        match effect.plan {
            Some(plan) => self.plans.get(&plan).is_some_and(|plan| failover::wants(self, plan, effect)),
            None => self.operation(effect.token).is_some_and(|it| {
                it.intent.action == effect.action
                    && it.intent.end.is_none()
                    && node_operation::wants(self, &it.owner, &effect.action)
            }),
        }
    }
}

/// True if `action` must wait until the command `older` can no longer take effect (R5). A grant waits for commands that could give the
/// instance to another node or cut this node off. A revocation waits for commands that could grant the same access again.
pub(crate) fn contradicts(action: &Action, older: &Action, same_instance: bool) -> bool {
    let same_node = older.node() == action.node();
    match (action.access_effect(), older.access_effect()) {
        (AccessEffect::Reads, _)
        | (_, AccessEffect::Reads)
        | (AccessEffect::Removes, AccessEffect::Removes) => false,
        (AccessEffect::Removes, AccessEffect::Grants) => same_node && action.is_undone_by(older),
        // A holder stops and starts each instance by itself, and a preemption concerns one volume.
        (AccessEffect::Grants, AccessEffect::Removes)
            if matches!(older, Action::StopService { .. } | Action::Preempt { .. }) =>
        {
            same_node && same_instance
        }
        (AccessEffect::Grants, AccessEffect::Removes) => same_node,
        (AccessEffect::Grants, AccessEffect::Grants) => same_instance && !same_node,
    }
}
