//! What a node's cloud does for it. A spare is claimed there so that nobody else gets it, and a released node is cleaned there.

use crate::model::Intent;
use crate::state::{NodeRecord, NodeState};
use vocabulary::*;

impl NodeRecord {
    /// The action that claims the node, if it is a spare and belongs to a cloud.
    pub(crate) fn claim_action(&self) -> Option<Action> {
        let NodeState::Spare = &self.state else { return None };
        Some(Action::Claim { node: self.node.name.clone(), provider: self.cloud()?.clone() })
    }

    pub(crate) fn cloud(&self) -> Option<&ProviderId> {
        self.node.fencing.iter().find_map(|device| device.cloud())
    }

    /// The attempts to claim the node, oldest first.
    pub(crate) fn claims(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.operation_intents().filter(|intent| matches!(intent.action, Action::Claim { .. }))
    }

    /// The action that cleans the node, if it was released from quarantine and belongs to a cloud.
    pub(crate) fn clean_action(&self) -> Option<Action> {
        let NodeState::Cleaning { plan: Some(_), proof: Some(_), .. } = &self.state else { return None };
        Some(Action::Clean { node: self.node.name.clone(), provider: self.cloud()?.clone() })
    }

    /// The attempts to clean the node since its release from quarantine.
    pub(crate) fn cleans(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        let release = match &self.state {
            NodeState::Cleaning { order, .. } => Some(order),
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. } => None,
        };
        let tries = self.operations.iter().filter(move |operation| Some(&operation.order) == release);
        tries
            .map(|operation| &operation.intent)
            .filter(|intent| matches!(intent.action, Action::Clean { .. }))
    }
}
