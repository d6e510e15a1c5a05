//! The leader's answers to the gates of a failover that has not begun.

use super::Candidate;
use crate::model::Gate;
use crate::planner::PlanContext;
use crate::rules::gates::checks::FailoverChecks;
use crate::rules::gates::{Passage, closed_by};

pub(super) struct LeaderChecks<'a, 'state> {
    pub(super) context: &'a PlanContext<'state>,
    pub(super) candidate: &'a Candidate<'a>,
}

impl FailoverChecks for LeaderChecks<'_, '_> {
    fn check_has_started(&self) -> Passage {
        closed_by(self.context.check_has_started(self.candidate).err())
    }

    fn check_data(&self) -> Passage {
        self.context.check_data(self.candidate)
    }

    fn check_would_finish(&self) -> Passage {
        closed_by(self.context.check_would_finish(self.candidate).err())
    }

    fn describe_instance(&self) -> Vec<Gate> {
        self.context.describe_instance(self.candidate)
    }

    fn check_spare(&self) -> Passage {
        self.context.check_spare(self.candidate)
    }

    fn check_failed_alone(&self) -> Passage {
        closed_by(self.context.check_partner(self.candidate).err())
    }

    fn check_acting_mode(&self) -> Passage {
        self.context.check_acting_mode(self.candidate)
    }

    fn check_quorum(&self) -> Passage {
        self.context.check_quorum(self.candidate)
    }

    fn check_fault_reports(&self) -> Passage {
        self.context.check_fault(self.candidate)
    }
}
