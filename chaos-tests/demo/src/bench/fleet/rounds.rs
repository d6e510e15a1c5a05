//! When an emulated holder runs a round.
//!
//! Only its holder changes a machine of the fleet. So once the status of an idle holder is steady, each further round would repeat it
//! until the next order. Those rounds are left out: the members cannot tell, and they share the fleet's cores.

use holder::TICK;
use policies::Millis;

/// Interval between the rounds of an idle holder whose status is not yet steady.
const IDLE_ROUND_EVERY: Millis = Millis::secs(5);
/// The longest time for which an idle holder delays a change of its status. Lower: the members miss reports.
const STEADY_AFTER: Millis = Millis::secs(10);

/// The rounds under one order. The first is due at once.
#[derive(Default)]
pub(super) struct RoundSchedule {
    last: Millis,
    /// When the holder wants its next round.
    wanted: Millis,
    /// The first round, or the last one that changed something.
    changed_at: Option<Millis>,
    is_idle: bool,
}

impl RoundSchedule {
    pub(super) fn note_round(&mut self, now: Millis, wanted: Millis) {
        (self.last, self.wanted) = (now, wanted);
        self.changed_at.get_or_insert(now);
    }

    /// The last round has changed the status, or has left an action under way.
    pub(super) fn note_change(&mut self) {
        (self.changed_at, self.is_idle) = (Some(self.last), false);
    }

    /// The holder has asked to rest.
    pub(super) fn note_idle(&mut self) {
        self.is_idle = true;
    }

    /// `None` if the status is steady.
    pub(super) fn due(&self) -> Option<Millis> {
        let unchanged_for = Millis(self.changed_at.map_or(0, |at| self.last.0 - at.0));
        if !self.is_idle || unchanged_for < TICK {
            return Some(self.wanted);
        }
        (unchanged_for < STEADY_AFTER).then_some(Millis(self.last.0 + IDLE_ROUND_EVERY.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the rounds in the first minute, for a holder that wants one each second.
    fn rounds(is_idle: bool, changes_at: Option<Millis>) -> Vec<u64> {
        let (mut schedule, mut seconds) = (RoundSchedule::default(), vec![]);
        while let Some(now) = schedule.due().filter(|at| *at < Millis::secs(60)) {
            schedule.note_round(now, Millis(now.0 + TICK.0));
            if changes_at == Some(now) {
                schedule.note_change();
            }
            if is_idle {
                schedule.note_idle();
            }
            seconds.push(now.0 / 1000);
        }
        seconds
    }

    #[test]
    fn rounds_end_only_when_an_idle_holder_has_a_steady_status() {
        assert_eq!(rounds(false, None), Vec::from_iter(0..60));
        assert_eq!(rounds(true, None), [0, 1, 6, 11]);
        assert_eq!(rounds(true, Some(Millis::secs(6))), [0, 1, 6, 7, 12, 17]);
    }
}
