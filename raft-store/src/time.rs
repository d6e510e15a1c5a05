//! The cluster's time of day, which no single wall clock can move.
//!
//! Each member keeps a *steady* clock: its wall clock as it was at start-up, carried on by CLOCK_BOOTTIME. The cluster's time is
//! the median of the voters' steady clocks. All values are offsets from this member's CLOCK_BOOTTIME in milliseconds.

use crate::clock::boottime;
use std::time::{SystemTime, UNIX_EPOCH};

/// Clocks that differ by less agree. Lower: a slow handshake looks like a wrong clock. Higher: a deadline can pass that much early.
const AGREE_MS: u64 = 5_000;

pub(crate) fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) < AGREE_MS
}

pub(crate) fn uptime() -> i64 {
    i64::try_from(boottime().0).unwrap_or(i64::MAX)
}

/// What the wall clock shows now.
pub(crate) fn system() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX).saturating_sub(uptime())
}

/// The cluster's time. Of two clocks the earlier counts, as it ends nothing too soon; ours counts if it agrees, as it is read
/// without a network's delay.
pub(crate) fn agreed(steady: i64, others: &[i64]) -> i64 {
    let mut all = [others, &[steady]].concat();
    all.sort_unstable();
    all.get(others.len() / 2).copied().filter(|median| !agree(*median, steady)).unwrap_or(steady)
}

/// The steady clock follows small corrections, and a jump only if that leads to the cluster's time.
pub(crate) fn follow(steady: i64, system: i64, others: &[i64]) -> i64 {
    // Two readings of clocks in milliseconds differ by rounding; following that would make time go back and forth.
    let has_moved = system.abs_diff(steady) > 10;
    if has_moved && (agree(system, steady) || agree(system, agreed(steady, others))) {
        system
    } else {
        steady
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_minority_moves_no_time() {
        assert_eq!(agreed(HOUR, &[0, 40]), 40);
        assert_eq!(agreed(-HOUR, &[0, 40]), 0);
        assert_eq!(agreed(7, &[HOUR, 40]), 7);
        assert_eq!(agreed(HOUR, &[0]), 0);
        assert_eq!(agreed(0, &[HOUR]), 0);
        assert_eq!(agreed(HOUR, &[]), HOUR);
    }

    #[test]
    fn a_jump_is_followed_only_towards_the_others() {
        assert_eq!(follow(0, HOUR, &[]), 0);
        assert_eq!(follow(0, -HOUR, &[0, 0]), 0);
        assert_eq!(follow(0, 900, &[]), 900);
        assert_eq!(follow(0, HOUR, &[HOUR, HOUR + 40]), HOUR);
    }
}
