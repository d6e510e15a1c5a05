//! The clock for leases.
//!
//! Why it exists: a lease must keep running while the machine is suspended, so it is measured with CLOCK_BOOTTIME (clock_gettime(2)).
//! `std::time::Instant` uses CLOCK_MONOTONIC, which stops during suspend.
//! What it never does: return the time of day.

use nix::time::{ClockId, clock_gettime};
use policies::Mono;

/// Milliseconds since boot, suspended time included.
///
/// Returns the maximum value if the kernel lacks this clock (Linux before 2.6.39). Every lease then counts as expired, so no action that
/// needs a lease is taken.
pub(crate) fn boottime() -> Mono {
    let Ok(time) = clock_gettime(ClockId::CLOCK_BOOTTIME) else { return Mono(u64::MAX) };
    let part = |value: i64| u64::try_from(value).unwrap_or(0);
    Mono(part(time.tv_sec()).saturating_mul(1000).saturating_add(part(time.tv_nsec()) / 1_000_000))
}
