//! The ledger of operations: every past or current action on a device. Each is identified by its fencing token, the log index of the entry
//! that recorded it (R8).
//!
//! An operation is stored in the record of its owner (a failover, node or backup), as store format 1 and the API require, and is removed
//! with that record. `records.rs` keeps the index by token.

use crate::model::{Intent, OperationOwner, Plan};
use crate::policy::Policy;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// An operation on a node outside failovers: an operator's, or the cluster's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeOperation {
    pub order: Order,
    /// The intent, which is committed before the action is executed (R1), and its outcome.
    pub intent: Intent,
}

/// One line of the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<'a> {
    pub owner: OperationOwner,
    /// Who ordered the operation and why; `None` for a failover step, whose decision records that.
    pub order: Option<&'a Order>,
    /// The operation's fencing token, leadership, action and outcome.
    pub intent: &'a Intent,
}

impl ClusterState {
    /// The whole ledger, owner by owner.
    pub fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        let steps = self.plans.values().flat_map(of_plan);
        steps
            .chain(self.nodes.values().flat_map(of_node))
            .chain(self.instances.values().flat_map(of_instance))
    }

    pub fn operation(&self, token: LogIndex) -> Option<Operation<'_>> {
        let is_it = |operation: &Operation| operation.intent.token == token;
        let step = self.plans.owner_of(token).and_then(|plan| of_plan(plan).find(is_it));
        step.or_else(|| of_node(self.nodes.owner_of(token)?).find(is_it))
            .or_else(|| of_instance(self.instances.owner_of(token)?).find(is_it))
    }

    /// True for an operation whose end is not recorded.
    pub(crate) fn is_open(&self, token: LogIndex) -> bool {
        self.operation(token).is_some_and(|operation| operation.intent.end.is_none())
    }

    /// True if no leader will send the operation again.
    pub(crate) fn is_never_resent(&self, Operation { intent, .. }: &Operation) -> bool {
        intent.end.is_some() || self.plans.owner_of(intent.token).is_some_and(|plan| plan.phase.is_over())
    }

    /// The policy that limits how late the operation may take effect.
    pub(crate) fn policy_of_operation(&self, Operation { intent, .. }: &Operation) -> Option<&Policy> {
        let record = match self.plans.owner_of(intent.token) {
            Some(plan) => self.policy_even_if_deleted(&plan.decision.policy.0)?,
            None => self.policy_of_node(intent.action.node())?.1,
        };
        Some(&record.policy)
    }

    /// The node operation that a new operation must wait for. A power-off that keeps a fenced node off does not wait for a shutdown, which
    /// can take minutes. No power-off waits for a blocklist, whose storage may be down.
    pub(crate) fn blocking<'a>(&self, record: &'a NodeRecord, is_power_off: bool) -> Option<&'a Intent> {
        let is_urgent = is_power_off && self.level.has(LevelRule::KeepsOff) && record.must_stay_off();
        let blocks = |it: &&Intent| {
            let passes_shutdown = is_urgent && matches!(it.action, Action::ShutDown { .. });
            let passes_block = is_power_off && matches!(it.action, Action::Block { .. });
            !passes_shutdown && !passes_block
        };
        record.operation_intents().filter(|it| it.end.is_none()).find(blocks)
    }
}

impl NodeOperation {
    /// Whether an operator sent this command directly. A cleaning does not count: it follows from releasing the node from quarantine.
    pub fn is_manual(&self) -> bool {
        !self.order.is_own() && !matches!(self.intent.action, Action::Clean { .. })
    }
}

impl NodeRecord {
    /// The intents of the node's operations outside failovers, oldest first.
    pub(crate) fn operation_intents(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.operations.iter().map(|operation| &operation.intent)
    }

    pub(crate) fn power_offs(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.operation_intents().filter(|intent| matches!(intent.action, Action::PowerOff { .. }))
    }

    /// True for a spare that an operator's command has switched off, and that has not been judged since. The outcome of a command is
    /// unknown if the BMC is slow, or the leader changes meanwhile. Such a command counts as long as a shutdown may take.
    pub(crate) fn is_switched_off_spare(&self, shutdown_deadline: Millis, now: Wall) -> bool {
        let is_power =
            |it: &&NodeOperation| it.intent.turns_off() || matches!(it.intent.action, Action::PowerOn { .. });
        let Some(last) = self.operations.iter().rfind(is_power) else { return false };
        let Some((outcome, ended_at)) = &last.intent.end else { return false };

        let may_still_work =
            matches!(outcome, Outcome::Unknown(_)) && now.since(*ended_at) <= shutdown_deadline;
        let is_off = last.is_manual() && last.intent.turns_off() && (last.intent.is_done() || may_still_work);
        self.state == NodeState::Spare && is_off && *ended_at >= self.judged
    }

    /// The oldest node operation in progress. Normally only one runs at a time; [`ClusterState::blocking`] describes the exceptions.
    pub(crate) fn open_operation(&self) -> Option<&NodeOperation> {
        self.operations.iter().find(|operation| operation.intent.end.is_none())
    }

    pub(crate) fn has_open_operation(&self) -> bool {
        self.open_operation().is_some()
    }

    /// The node operation that `block` must wait for. It waits for none that also cuts the node off, because a dead BMC or another storage
    /// would then delay it.
    pub(crate) fn open_before_block(&self, block: &Action) -> Option<&Intent> {
        let comes_first =
            |it: &&Intent| it.action == *block || it.action.access_effect() != AccessEffect::Removes;
        self.operation_intents().filter(|it| it.end.is_none()).find(comes_first)
    }
}

fn of_plan(plan: &Plan) -> impl Iterator<Item = Operation<'_>> {
    plan.intents.iter().map(|intent| Operation {
        owner: OperationOwner::Failover(plan.id),
        order: None,
        intent,
    })
}

fn of_node(record: &NodeRecord) -> impl Iterator<Item = Operation<'_>> {
    let owner = || OperationOwner::Node(record.node.name.clone());
    record.operations.iter().map(move |it| Operation {
        owner: owner(),
        order: Some(&it.order),
        intent: &it.intent,
    })
}

fn of_instance(record: &InstanceRecord) -> impl Iterator<Item = Operation<'_>> {
    let owner = || OperationOwner::Backup(record.instance.name.clone());
    record.backups.iter().flat_map(move |backup| {
        backup.intents.iter().map(move |intent| Operation {
            owner: owner(),
            order: Some(&backup.order),
            intent,
        })
    })
}
