//! Tells the leader what the holder will do next for a service that is down, and when.

use crate::action::Action;
use crate::instance::HeldInstance;
use crate::round::InstanceRound;
use crate::tasks::{Task, Tasks};
use crate::time::{TICK, after, has_lasted};
use vocabulary::{EscalationStep, HolderEscalation, Millis};

#[derive(Clone, Copy, Debug)]
pub(in crate::instance) struct ReportedEscalation {
    due: Millis,
    report: HolderEscalation,
}

impl<Target: Clone> HeldInstance<Target> {
    /// A step that is due before anybody could read of it is not worth a log entry.
    pub(in crate::instance) fn report_escalation(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &Tasks<Target>,
    ) -> Option<HolderEscalation> {
        let earlier = self.escalation.take();
        let (step, due) = self.next_escalation(round, tasks)?;

        let report = HolderEscalation { step, after: Millis(due.0.saturating_sub(round.now.0)) };
        let unchanged = earlier.filter(|it| (it.report.step, it.due) == (step, due));
        self.escalation = unchanged.or((report.after >= TICK).then_some(ReportedEscalation { due, report }));
        self.escalation.map(|it| it.report)
    }

    fn next_escalation(
        &self,
        round: &InstanceRound<'_>,
        tasks: &Tasks<Target>,
    ) -> Option<(EscalationStep, Millis)> {
        let lifecycle = &self.record.lifecycle;

        let stop = tasks.find(|it| matches!(it, Action::Stop(_)));
        if let Some(Task { action: Action::Stop(unit), started_at, .. }) = stop {
            let due = after(*started_at, self.time_until_kill(unit, round)?);
            return has_lasted(*started_at, TICK, round.now).then_some((EscalationStep::Kill, due));
        }

        let has_slow_unit = !self.slow_stops.is_empty();
        match (round.assignment(), lifecycle.stop_overdue_at()) {
            (Some(_), Some(due)) => has_slow_unit.then_some((EscalationStep::Move, due)),
            (Some(_), None) => lifecycle.restart_at().map(|due| (EscalationStep::Restart, due)),
            (None, _) => None,
        }
    }
}
