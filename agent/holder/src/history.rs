//! For how much of the last minute something has failed. Links, routers, volumes and checks are all judged by that, so one good sample
//! erases nothing.

use crate::time::{after, has_lasted};
use serde::{Deserialize, Serialize};
use vocabulary::{FaultLimits, Millis};

/// How long a failure that has ended counts.
const WINDOW: Millis = Millis::secs(60);
/// Maximum number of ended failures that are kept apart. Older ones are merged.
const ENDED_MAX: usize = 64;
/// A fault comes and goes from this many failures on. Lower: an outage that ends in two steps is reported for longer than it lasts.
const INTERMITTENT_MIN: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureHistory {
    /// The beginning and the end of each, oldest first.
    ended: Vec<(Millis, Millis)>,
    failing_since: Option<Millis>,
}

impl FailureHistory {
    /// `failing_since` is `None` unless the newest sample has failed.
    pub(crate) fn observe(&mut self, failing_since: Option<Millis>, now: Millis) {
        match (self.failing_since, failing_since) {
            (known, Some(since)) => {
                let since = known.map_or(since, |it| it.min(since));
                self.failing_since = Some(since.max(self.last_end().unwrap_or_default()));
            }
            (Some(since), None) => {
                self.ended.push((since, now));
                self.failing_since = None;
            }
            (None, None) => {}
        }

        self.ended.retain(|(_, end)| !has_lasted(*end, WINDOW, now));
        if self.ended.len() > ENDED_MAX
            && let [(start, end), (next_start, _), ..] = self.ended.as_mut_slice()
        {
            next_start.0 = next_start.0.saturating_sub(end.0.saturating_sub(start.0));
            self.ended.remove(0);
        }
    }

    /// The number of failures that count, with the present one.
    pub(crate) fn count(&self) -> usize {
        self.ended.len() + usize::from(self.failing_since.is_some())
    }

    /// The present failure counts in full, however long it is.
    pub(crate) fn failed_time(&self, now: Millis) -> Millis {
        self.failed_time_after(Millis(0), now)
    }

    fn failed_time_after(&self, from: Millis, now: Millis) -> Millis {
        let window_start = Millis(now.0.saturating_sub(WINDOW.0));
        let ended = self.ended.iter().map(|(start, end)| (window_start.max(*start), *end));
        let present = self.failing_since.map(|since| (since, now));

        Millis(ended.chain(present).map(|(start, end)| end.0.saturating_sub(start.max(from).0)).sum())
    }

    fn last_end(&self) -> Option<Millis> {
        self.ended.last().map(|(_, end)| *end)
    }
}

/// Decides when failures amount to a fault, for a `limit` on their time.
///
/// A fault is *reported* at half the limit, and *confirmed* at the limit. Earlier failures bring the report nearer, but half the limit
/// must always pass in failure between the two. So the spares see for themselves a fault that they share.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultClock {
    history: FailureHistory,
    reported_since: Option<Millis>,
    /// The fault stays reported between its failures.
    is_intermittent: bool,
}

fn half(limit: Millis) -> Millis {
    Millis(limit.0 / 2)
}

impl FaultClock {
    pub(crate) fn observe(&mut self, failing_since: Option<Millis>, limit: Millis, now: Millis) {
        self.history.observe(failing_since, now);

        if let Some(since) = self.history.failing_since {
            let excess = self.history.failed_time(now).0.checked_sub(half(limit).0);
            let reached_at = excess.map(|it| since.max(Millis(now.0.saturating_sub(it))));
            self.reported_since = self.reported_since.or(reached_at);
        } else if self.settles_at(limit).is_none_or(|at| now >= at) {
            self.reported_since = None;
        }

        let has_recurred = self.is_intermittent || self.history.count() >= INTERMITTENT_MIN;
        self.is_intermittent = self.is_reported() && has_recurred;
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.history.failing_since.is_some()
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.reported_since.is_some()
    }

    pub(crate) fn is_intermittent(&self) -> bool {
        self.is_intermittent
    }

    pub(crate) fn is_confirmed(&self, limit: Millis, now: Millis) -> bool {
        self.time_to_confirmation(limit, now) == Some(0)
    }

    /// True if nothing counts any longer.
    pub(crate) fn is_clear(&self) -> bool {
        self.history.count() == 0 && !self.is_reported()
    }

    /// When the fault is reported, confirmed or over if the samples stay the same.
    pub(crate) fn due(&self, limit: Millis, now: Millis) -> Option<Millis> {
        if !self.is_failing() {
            return self.settles_at(limit);
        }

        let to_report = half(limit).0.saturating_sub(self.history.failed_time(now).0);
        Some(after(now, Millis(self.time_to_confirmation(limit, now).unwrap_or(to_report))))
    }

    /// In milliseconds of further failure. `None` unless the fault is reported.
    fn time_to_confirmation(&self, limit: Millis, now: Millis) -> Option<u64> {
        let while_reported = self.history.failed_time_after(self.reported_since?, now);
        let in_all = self.history.failed_time(now);

        Some(half(limit).0.saturating_sub(while_reported.0).max(limit.0.saturating_sub(in_all.0)))
    }

    fn settles_at(&self, limit: Millis) -> Option<Millis> {
        let last_end = self.history.last_end().filter(|_| self.is_intermittent)?;
        Some(after(last_end, FaultLimits::settle_time(limit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u64 = 50;

    /// When the fault was first reported, first confirmed and last reported in five minutes, in milliseconds.
    fn play(limit_secs: u64, fails_at: impl Fn(u64) -> bool) -> [Option<u64>; 3] {
        let (mut clock, limit) = (FaultClock::default(), Millis::secs(limit_secs));
        let [mut reported, mut confirmed, mut last] = [None; 3];

        for at in (0..300_000 / STEP).map(|it| it * STEP) {
            clock.observe(fails_at(at).then_some(Millis(at)), limit, Millis(at));
            if clock.is_reported() {
                (reported, last) = (reported.or(Some(at)), Some(at));
            }
            if clock.is_confirmed(limit, Millis(at)) {
                confirmed = confirmed.or(Some(at));
            }
        }
        [reported, confirmed, last]
    }

    #[test]
    fn an_unbroken_fault_is_confirmed_at_its_limit_and_ends_at_once() {
        assert_eq!(play(6, |at| at < 20_000), [Some(3_000), Some(6_000), Some(20_000 - STEP)]);
        assert_eq!(play(200, |_| true)[..2], [Some(100_000), Some(200_000)]);
    }

    #[test]
    fn a_single_flap_and_rare_ones_are_not_confirmed() {
        assert_eq!(play(6, |at| at < 2_500), [None; 3]);
        assert_eq!(play(6, |at| at % 20_000 < 2_000)[1], None);
    }

    #[test]
    fn short_failures_add_up_and_the_fault_outlasts_the_last_one() {
        let flaps = |at| at < 60_000 && at % 6_000 < 2_000;
        assert_eq!(play(6, flaps), [Some(7_000), Some(19_000), Some(66_000 - STEP)]);

        let answers_every_14_s = |at| at % 14_500 < 14_000;
        assert!(play(30, answers_every_14_s)[1].is_some_and(|at| at < 60_000));
        let flaps_ten_times_a_second = |at| at % 100 < 50;
        assert!(play(6, flaps_ten_times_a_second)[1].is_some_and(|at| at < 15_000));
    }

    #[test]
    fn after_an_outage_the_next_failure_still_needs_half_the_limit() {
        let outage_then = |length: u64| move |at| at < 20_000 || (25_000..25_000 + length).contains(&at);
        assert_eq!(play(30, outage_then(14_000))[1], None);
        assert_eq!(play(30, outage_then(16_000))[1], Some(40_000));
    }
}
