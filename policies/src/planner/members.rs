//! What comes before a node is stopped on which a member runs.

use super::{Desk, Wishes};
use crate::command::{Command, Step};
use crate::plan::Gate;
use crate::quorum::Quorum;
use crate::waiting::Waiting;
use vocabulary::words::*;

impl Desk<'_> {
    /// The others must be a quorum, and one of them must lead. `None`: no voter runs on the node.
    pub(super) fn may_stop(&self, node: &NodeId) -> Result<Option<Gate>, Waiting> {
        let Desk { state, memory, leader, now, .. } = *self;
        let Some(left) = (Quorum { state, memory, leader, now }).without(node)? else { return Ok(None) };
        let leader = state.leadership.map(|leadership| leadership.member);
        if let Some(member) = leader.filter(|leader| state.member_on(node) == Some(*leader)) {
            return Err(Waiting::HandsOver { node: node.clone(), member, heirs: left });
        }
        let found = format!("{} of {} voters remain", left.len(), memory.voters.len());
        Ok(Some(Gate { name: "quorum".to_owned(), found }))
    }
}

impl Wishes {
    pub(super) fn note_heirs(&mut self, why: &Waiting) {
        if let Waiting::HandsOver { heirs, .. } = why {
            self.heirs.clone_from(heirs);
        }
    }

    /// If all members are to be moved, each leader would hand over to the next, and none would begin.
    pub(super) fn begin_before_handing_over(&mut self) {
        if self.commands.iter().any(|command| matches!(command, Command::Lead { step: Step::Begin(_), .. })) {
            self.heirs.clear();
        }
    }
}
