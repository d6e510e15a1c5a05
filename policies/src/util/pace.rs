//! Keeps work that grows with the cluster size from saturating the control loop: the larger the work, the less often it runs.

use std::ops::Add;
use vocabulary::{Millis, Mono};

/// Work on up to this many items is not paced. Lower: small failures are handled later. Higher: each input can cost more.
const UNPACED_MAX: usize = 100;
/// Number of items that add one millisecond of pause. An item takes a few microseconds, so paced work takes about a tenth of a core.
const ITEMS_PER_MS: usize = 25;

/// The pause after work on this many nodes.
pub(crate) fn pause_after(items: usize) -> Millis {
    Millis((items.saturating_sub(UNPACED_MAX) / ITEMS_PER_MS) as u64)
}

/// Lets at most `MAX` operations begin in each window of `WINDOW_MS`.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimit<const MAX: usize, const WINDOW_MS: u64, Time = Mono> {
    since: Time,
    begun: usize,
}

impl<const MAX: usize, const WINDOW_MS: u64, Time> RateLimit<MAX, WINDOW_MS, Time>
where
    Time: Copy + Ord + Add<Millis, Output = Time>,
{
    /// How many more may begin now.
    pub(crate) fn available(&mut self, now: Time) -> usize {
        if now >= self.since + Millis(WINDOW_MS) {
            (self.since, self.begun) = (now, 0);
        }
        MAX.saturating_sub(self.begun)
    }

    pub(crate) fn record(&mut self, begun: usize) {
        self.begun += begun;
    }
}
