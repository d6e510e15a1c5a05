//! A clock that runs only while this member holds the leader's lease. Every deadline against a node is measured with it.
//!
//! Without the lease a member sends no command, answers no holder and takes no holder's report, so a node cannot be blamed for that time.
//! A member that is stalled does not renew the lease, so its own stall stops the clock too.

use std::collections::VecDeque;
use vocabulary::{HOLDER_POLL, Millis, Mono};

/// After an interruption the clock stands still for as long again, but at most this long, so that the holders can poll and report. Lower:
/// a node that has done its part is blamed before its report arrives. Higher: a dead spare is replaced later.
const CATCH_UP_MAX: Millis = Millis(HOLDER_POLL.0 + 1_000);
/// Maximum number of interruptions that are remembered one by one. An older one counts against a deadline that still runs.
const STOPS_MAX: usize = 256;

/// A reading of the [`LeaseClock`]. It falls behind [`Mono`] whenever that clock stands still.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaseTime(u64);

impl LeaseTime {
    pub(crate) fn since(self, earlier: LeaseTime) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Millis> for LeaseTime {
    type Output = LeaseTime;

    fn add(self, length: Millis) -> LeaseTime {
        LeaseTime(self.0.saturating_add(length.0))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseClock {
    /// When the lease ends or has ended. `None` if the runtime has never said: the clock then always runs.
    lease_end: Option<Mono>,
    /// From when to when the clock stood still, oldest first. The intervals do not overlap, and the last may end in the future.
    stops: VecDeque<(Mono, Mono)>,
    /// The total length of the intervals that were dropped from `stops`.
    forgotten: Millis,
}

impl LeaseClock {
    /// Records that the lease lasts `until` then, or that this member has none.
    pub(crate) fn record(&mut self, until: Option<Mono>, now: Mono) {
        let known_end = self.lease_end.unwrap_or(now);
        let Some(until) = until.filter(|until| *until > now) else {
            self.lease_end = Some(known_end.min(now));
            return;
        };

        if known_end < now {
            let catch_up = now.since(known_end).min(CATCH_UP_MAX);
            self.add_stop(known_end, now + catch_up);
        }
        self.lease_end = Some(until);
    }

    fn add_stop(&mut self, from: Mono, to: Mono) {
        match self.stops.back_mut() {
            Some((_, last_to)) if *last_to >= from => *last_to = to.max(*last_to),
            Some(_) | None => self.stops.push_back((from, to)),
        }

        if self.stops.len() > STOPS_MAX
            && let Some((from, to)) = self.stops.pop_front()
        {
            self.forgotten = Millis(self.forgotten.0 + to.since(from).0);
        }
    }

    pub(crate) fn has_lease(&self, now: Mono) -> bool {
        self.lease_end.is_none_or(|end| now < end)
    }

    /// False without the lease, and while the holders catch up afterwards.
    pub(crate) fn is_running(&self, now: Mono) -> bool {
        self.has_lease(now) && self.stops.back().is_none_or(|(_, to)| *to <= now)
    }

    /// What this clock shows at `moment`.
    pub(crate) fn read(&self, moment: Mono) -> LeaseTime {
        let moment = self.lease_end.map_or(moment, |end| end.min(moment));
        let stopped: u64 = self.stops.iter().map(|(from, to)| moment.min(*to).since(*from).0).sum();
        LeaseTime(moment.0.saturating_sub(stopped + self.forgotten.0))
    }

    /// The part of the last `length` before `now` in which the clock ran.
    pub(crate) fn counted(&self, length: Millis, now: Mono) -> Millis {
        let began = Mono(now.0.saturating_sub(length.0));
        self.read(now).since(self.read(began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renews a lease of one second every 100 ms.
    fn renew(clock: &mut LeaseClock, from: u64, to: u64) {
        for now in (from..=to).step_by(100) {
            clock.record(Some(Mono(now + 1_000)), Mono(now));
        }
    }

    fn counted_until(clock: &LeaseClock, now: u64) -> u64 {
        clock.counted(Millis(now), Mono(now)).0
    }

    #[test]
    fn all_time_counts_if_nothing_is_said_about_the_lease() {
        let clock = LeaseClock::default();
        assert!(clock.has_lease(Mono(60_000)));
        assert_eq!(counted_until(&clock, 60_000), 60_000);
    }

    #[test]
    fn a_stall_of_this_member_stops_the_clock_until_the_holders_can_have_reported() {
        let mut clock = LeaseClock::default();
        renew(&mut clock, 0, 5_000);
        assert!(!clock.has_lease(Mono(30_000)));
        assert_eq!(counted_until(&clock, 30_000), 6_000);

        renew(&mut clock, 30_000, 32_900);
        assert!(!clock.is_running(Mono(32_900)));
        renew(&mut clock, 33_000, 33_000);
        assert!(clock.is_running(Mono(33_000)));
        assert_eq!(counted_until(&clock, 33_000), 6_000);
        renew(&mut clock, 33_000, 35_000);
        assert_eq!(counted_until(&clock, 35_000), 8_000);
    }

    #[test]
    fn a_lease_that_is_often_lost_for_a_moment_still_lets_a_deadline_pass() {
        let mut clock = LeaseClock::default();
        let seconds = 2 * STOPS_MAX as u64;
        for start in (0..seconds).map(|second| second * 1_000) {
            renew(&mut clock, start, start + 800);
            clock.record(None, Mono(start + 900));
        }
        // Each second loses 100 ms without the lease and, except for the first, 100 ms to catch up.
        assert_eq!(clock.read(Mono(seconds * 1_000)), LeaseTime(seconds * 800 + 100));
        assert_eq!(clock.counted(Millis(10_000), Mono(seconds * 1_000)), Millis(8_000));
    }
}
