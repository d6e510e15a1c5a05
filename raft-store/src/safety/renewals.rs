//! The recent renewals of the lease: how long each member took to acknowledge a heartbeat, and how much lease that left. No I/O.
//!
//! Why it exists: a leader can commit and still be too far from its majority to act, and operators must learn that before a node fails.
//! What it never does: matter for safety, or call a member distant that is only busy. One timely answer in the window clears it.

use policies::{Millis, Mono};
use std::collections::{BTreeMap, VecDeque};

/// Renewals count for this long. Lower: a busy member is called distant. Higher: a distant one is reported later.
const WINDOW_MIN: Millis = Millis(5_000);
/// With slow timers the window is this many heartbeat intervals, so that it holds enough renewals.
const WINDOW_HEARTBEATS: u64 = 64;
/// A distant member gets two heartbeats per interval, so this is a quarter of its window. Lower: the late answers after one stall suffice.
const RENEWALS_MIN: usize = 32;
/// For each member. Every linearizable read adds one.
const RENEWALS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    pub(crate) sent: Mono,
    pub(crate) answered: Mono,
    pub(crate) lease_end: Mono,
}

impl Renewal {
    pub(crate) fn round_trip(&self) -> Millis {
        self.answered.since(self.sent)
    }

    pub(crate) fn lease_left(&self) -> Millis {
        self.lease_end.since(self.answered)
    }
}

/// Ordered from near to far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Distance {
    Near,
    /// With the shortest recent round trip.
    Far(Millis),
}

impl Distance {
    pub(crate) fn if_far(self) -> Option<Millis> {
        match self {
            Distance::Near => None,
            Distance::Far(round_trip) => Some(round_trip),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Renewals {
    window: Millis,
    /// Oldest first.
    of_member: BTreeMap<u64, VecDeque<Renewal>>,
}

impl Renewals {
    pub(crate) fn new(heartbeat: Millis) -> Renewals {
        let window = WINDOW_MIN.max(Millis(heartbeat.0.saturating_mul(WINDOW_HEARTBEATS)));
        Renewals { window, of_member: BTreeMap::new() }
    }

    pub(crate) fn record(&mut self, member: u64, renewal: Renewal) {
        let renewals = self.of_member.entry(member).or_default();
        if renewals.len() == RENEWALS_MAX {
            renewals.pop_front();
        }
        renewals.push_back(renewal);
    }

    /// `Far` if every recent renewal `is_late`. `None` if the member has not answered recently.
    pub(crate) fn distance(
        &self,
        member: u64,
        now: Mono,
        is_late: impl Fn(&Renewal) -> bool,
    ) -> Option<Distance> {
        let newest_first = self.of_member.get(&member)?.iter().rev();
        let recent =
            Vec::from_iter(newest_first.take_while(|it| now.since(it.answered) < self.window).copied());
        let shortest = recent.iter().map(Renewal::round_trip).min()?;

        let is_far = recent.len() >= RENEWALS_MIN && recent.iter().all(is_late);
        Some(if is_far { Distance::Far(shortest) } else { Distance::Near })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// An answer every 40 ms, for a lease of 441 ms.
    fn answer(renewals: &mut Renewals, times: Range<u64>, round_trip: u64) {
        for answered in times.step_by(40) {
            let sent = Mono(answered - round_trip);
            renewals.record(2, Renewal { sent, answered: Mono(answered), lease_end: sent + Millis(441) });
        }
    }

    fn distance(renewals: &Renewals, now: u64) -> Option<Distance> {
        renewals.distance(2, Mono(now), |it| it.lease_left() < Millis(90))
    }

    #[test]
    fn a_member_is_far_once_a_whole_window_was_late_and_until_its_next_timely_answer() {
        let mut renewals = Renewals::new(Millis(80));
        assert_eq!(distance(&renewals, 1_000), None);
        answer(&mut renewals, 1_000..2_000, 1);
        answer(&mut renewals, 2_000..6_000, 420);
        assert_eq!(distance(&renewals, 6_000), Some(Distance::Near));

        answer(&mut renewals, 6_000..8_000, 400);
        assert_eq!(distance(&renewals, 8_000), Some(Distance::Far(Millis(400))));
        answer(&mut renewals, 8_000..8_001, 200);
        assert_eq!(distance(&renewals, 8_000), Some(Distance::Near));
    }

    #[test]
    fn the_late_answers_after_a_stall_do_not_make_a_member_far() {
        let mut renewals = Renewals::new(Millis(80));
        answer(&mut renewals, 1_000..2_000, 1);
        assert_eq!(distance(&renewals, 20_000), None);
        answer(&mut renewals, 20_000..20_700, 690);
        assert_eq!(distance(&renewals, 20_700), Some(Distance::Near));
    }
}
