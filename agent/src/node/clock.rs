//! The clock that the agent's processes share.

use nix::time::{ClockId, clock_gettime};
use std::time::Duration;
use vocabulary::Millis;

/// The time since boot, which stays comparable across restarts of a process.
#[expect(clippy::expect_used, reason = "Linux has had this clock since 2.6.39")]
pub(crate) fn now() -> Millis {
    let time = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).expect("CLOCK_BOOTTIME is readable"));
    Millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}
