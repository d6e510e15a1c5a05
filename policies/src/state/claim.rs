//! Claims of cloud-owned spares. A spare is claimed at its cloud so that nobody else gets it.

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
}
