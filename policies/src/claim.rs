//! A cloud's spare that is kept for us: claimed at its cloud, so that nobody else gets it.

use crate::plan::Intent;
use crate::state::{NodeRecord, NodeState};
use vocabulary::Action;
use vocabulary::words::*;

impl NodeRecord {
    /// What claims the node, if it is a spare and belongs to a cloud.
    pub(crate) fn claimer(&self) -> Option<Action> {
        let NodeState::Spare = &self.state else { return None };
        Some(Action::Claim { node: self.node.name.clone(), provider: self.cloud()?.clone() })
    }

    /// The cloud that owns it, if one does.
    pub(crate) fn cloud(&self) -> Option<&ProviderId> {
        self.node.fencing.iter().find_map(|device| device.cloud())
    }

    /// The tries to claim it, oldest first.
    pub(crate) fn claims(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.ordered().filter(|intent| matches!(intent.action, Action::Claim { .. }))
    }
}
