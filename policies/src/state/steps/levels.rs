//! Converts between the forms in which the cluster levels record a step and its outcome.

use crate::model::{OperationOwner, Rejected, Step};
use crate::state::ClusterState;
use crate::state::steps::node_operation::{CLAIM, CLEAN, OperationRule, POWER_OFF};
use vocabulary::{Action, Confirmation, LevelRule, LogIndex, Millis, NodeId, Outcome, UnknownReason, Wall};

impl ClusterState {
    /// Builds the step that begins an operation, in a form that every member can read. Cluster level 1 has one step per kind of operation.
    pub(crate) fn operation_step(&self, owner: OperationOwner, action: Action) -> Step {
        if self.level.has(LevelRule::CompactEntries) {
            return Step::Operate { owner, action };
        }

        match (owner, action) {
            (OperationOwner::Failover(plan), action) => Step::Intend { plan, action },
            (OperationOwner::Backup(instance), action) => Step::Keep { instance, action },
            (OperationOwner::Node(node), Action::PowerOff { .. }) => Step::CutAgain { node },
            (OperationOwner::Node(node), Action::Claim { .. }) => Step::Claim { node },
            (OperationOwner::Node(node), Action::Clean { .. }) => Step::Clean { node },
            (owner, action) => Step::Operate { owner, action },
        }
    }

    /// The reverse of `operation_step`: converts a level 1 step to a [`Step::Operate`].
    pub(crate) fn normalize_step(&self, step: &Step, at: Wall) -> Result<Step, Rejected> {
        let due = |row: &OperationRule, node: &NodeId| {
            (row.due)(self, self.node(node)?, at).map(|due| (OperationOwner::Node(node.clone()), due.action))
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "level 1 gets no new entries")]
        let (owner, action) = match step {
            Step::Intend { plan, action } => (OperationOwner::Failover(*plan), action.clone()),
            Step::Keep { instance, action } => (OperationOwner::Backup(instance.clone()), action.clone()),
            Step::CutAgain { node } => due(&POWER_OFF, node)?,
            Step::Claim { node } => due(&CLAIM, node)?,
            Step::Clean { node } => due(&CLEAN, node)?,
            other => return Ok(other.clone()),
        };
        Ok(Step::Operate { owner, action })
    }

    /// The outcome in a form that every member can read. Cluster level 1 cannot express an unproven isolation, and would accept the
    /// isolation without a power-off. So at level 1 such an isolation counts as done only once the node is off, and is retried until then.
    pub(crate) fn recordable(&self, token: LogIndex, outcome: Outcome) -> Outcome {
        let Outcome::Done(Confirmation::Asked(message)) = &outcome else { return outcome };
        if self.level.has(LevelRule::UnprovenIsolation) {
            return outcome;
        }

        let is_off = self.plans.owner_of(token).is_some_and(|plan| {
            let from = self.nodes.get(&plan.decision.from);
            plan.powered_off().is_some() || from.is_some_and(|from| from.confirmed_off.is_some())
        });
        let message = format!("{message} (cannot be verified: power must be off)");
        match is_off {
            true => Outcome::Done(Confirmation::ReadBack(message)),
            false => Outcome::Unknown(UnknownReason::NotSeen { waited: Millis(0), last: message }),
        }
    }
}
