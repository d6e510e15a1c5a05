//! The cluster's time of day, which no single wall clock can move.
//!
//! Each member keeps a *steady* clock: its wall clock at start-up, advanced by CLOCK_BOOTTIME. The cluster's time is the median of the
//! voters' steady clocks. All values are offsets from this member's CLOCK_BOOTTIME in milliseconds.

use crate::base::clock::boottime;
use std::time::{SystemTime, UNIX_EPOCH};

/// Clocks agree if they differ by less than this. With a lower value, a slow handshake looks like a wrong clock. With a higher one,
/// deadlines can expire earlier, by up to this value.
const AGREE_MS: u64 = 5_000;

pub(crate) fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) < AGREE_MS
}

pub(crate) fn uptime() -> i64 {
    i64::try_from(boottime().0).unwrap_or(i64::MAX)
}

/// The current wall clock, as an offset from CLOCK_BOOTTIME.
pub(crate) fn system() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX).saturating_sub(uptime())
}

/// Returns the cluster's time: the median of the steady clocks. If two clocks are in the middle, the earlier wins, so that nothing expires
/// too soon. If our own clock agrees with the median, returns our clock, because it is read without network delay.
pub(crate) fn agreed(steady: i64, others: &[i64]) -> i64 {
    let mut all = [others, &[steady]].concat();
    all.sort_unstable();
    all.get(others.len() / 2).copied().filter(|median| !agree(*median, steady)).unwrap_or(steady)
}

/// Returns the new steady clock. It always follows small corrections of the wall clock. It follows a jump only if the wall clock then agrees
/// with the cluster's time.
pub(crate) fn follow(steady: i64, system: i64, others: &[i64]) -> i64 {
    // Ignore rounding differences between two millisecond readings, which would make time go back and forth.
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
