//! Tells the leader what the holder will do next for a service that is down, and when.

use crate::action::{Action, STOP_MAX};
use crate::instance::HeldInstance;
use crate::round::Round;
use crate::tasks::Tasks;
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
        round: &Round<'_>,
        tasks: &Tasks<Target>,
    ) -> Option<HolderEscalation> {
        let earlier = self.escalation.take();
        let (step, due) = self.next_escalation(round, tasks)?;

        let report = HolderEscalation { step, after: Millis(due.0.saturating_sub(round.now.0)) };
        let unchanged = earlier.filter(|it| (it.report.step, it.due) == (step, due));
        self.escalation = unchanged.or((report.after >= TICK).then_some(ReportedEscalation { due, report }));
        self.escalation.map(|it| it.report)
    }

    fn next_escalation(&self, round: &Round<'_>, tasks: &Tasks<Target>) -> Option<(EscalationStep, Millis)> {
        let lifecycle = &self.record.lifecycle;

        if let Some(stop) = tasks.find(|it| matches!(it, Action::Stop(_))) {
            let may_kill = lifecycle.restarts_failed_service() || self.may_kill_dropped_units(round);
            let is_slow = has_lasted(stop.started_at, TICK, round.now);
            return (may_kill && is_slow).then(|| (EscalationStep::Kill, after(stop.started_at, STOP_MAX)));
        }

        let has_slow_unit = !self.slow_to_stop.is_empty();
        match (round.instructions.assignment(), lifecycle.stop_overdue_at()) {
            (Some(_), Some(due)) => has_slow_unit.then_some((EscalationStep::Move, due)),
            (Some(_), None) => lifecycle.restart_at().map(|due| (EscalationStep::Restart, due)),
            (None, _) => None,
        }
    }
}
