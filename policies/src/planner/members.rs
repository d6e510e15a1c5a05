//! Checks that precede stopping a node on which a member runs.

use super::{PlanContext, PlanOutput};
use crate::model::{Gate, GateLabel, Waiting};
use crate::rules::quorum::Quorum;
use vocabulary::*;

impl PlanContext<'_> {
    /// Checks that the node may be stopped: the voters on other nodes must form a quorum, and the leader must be one of them. Returns `None`
    /// if no voter runs on the node.
    pub(super) fn may_stop(&self, node: &NodeId) -> Result<Option<Gate>, Waiting> {
        let PlanContext { state, leader_state, leader, now, .. } = *self;
        let Some(left) = (Quorum { state, leader_state, leader, now }).without(node)? else {
            return Ok(None);
        };
        let leader = state.leadership.map(|leadership| leadership.member);
        if let Some(member) = leader.filter(|leader| state.member_on(node) == Some(*leader)) {
            return Err(Waiting::HandsOver { node: node.clone(), member, heirs: left });
        }
        let found = format!("{} of {} voters remain", left.len(), leader_state.voters.len());
        Ok(Some(Gate::new(GateLabel::Quorum, found)))
    }
}

impl PlanOutput {
    pub(super) fn note_successors(&mut self, reason: &Waiting) {
        if let Waiting::HandsOver { heirs, .. } = reason {
            self.successors.clone_from(heirs);
        }
    }

    /// Postpones a handover if this pass begins a failover. Otherwise, if all members must move, each leader would hand over to the next and
    /// no move would begin.
    pub(super) fn begin_before_handing_over(&mut self) {
        if self.begins() > 0 {
            self.successors.clear();
        }
    }
}
