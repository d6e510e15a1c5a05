//! The clocks of this process, read in one place.
//!
//! Leases and deadlines use CLOCK_BOOTTIME, which keeps running during suspend and is never set: a leader may act only within its lease
//! (R5). The wall clock is for people. Newtypes keep the two apart. Clocks of two machines are never compared here.

use ha_api::base::time::system_now;
use nix::time::{ClockId, clock_gettime};
use policies::{Mono, Now, Wall};
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

/// CLOCK_BOOTTIME in milliseconds.
///
/// # Panics
/// If the kernel has no such clock (Linux before 2.6.39): a supervisor without a clock must not go on.
#[expect(clippy::panic, reason = "without this clock no lease can be kept; ending is the only safe answer")]
pub fn mono() -> Mono {
    match clock_gettime(ClockId::CLOCK_BOOTTIME) {
        Ok(time) => {
            let (seconds, nanos) = (u64::try_from(time.tv_sec()), u64::try_from(time.tv_nsec()));
            Mono(seconds.unwrap_or(0).saturating_mul(1000).saturating_add(nanos.unwrap_or(0) / 1_000_000))
        }
        Err(error) => panic!("cannot read CLOCK_BOOTTIME: {error}"),
    }
}

/// Cluster time minus [`mono`]; 0 in a process that is not a member.
static OFFSET: AtomicI64 = AtomicI64::new(0);

/// Makes [`wall`] follow the cluster's time instead of this machine's wall clock. Runs until the store shuts down.
pub(crate) async fn follow(store: raft_store::Store) {
    let mut news = store.status_changes();
    loop {
        set_offset(store.time_offset());
        if news.changed().await.is_err() {
            return;
        }
    }
}

/// Sets the offset from [`raft_store::Store::time_offset`].
pub fn set_offset(offset: i64) {
    OFFSET.store(offset, Relaxed);
}

/// The time of day in milliseconds since 1970: the cluster's in a member, otherwise this machine's.
pub fn wall() -> Wall {
    match OFFSET.load(Relaxed) {
        0 => system_now(),
        offset => Wall(mono().0.saturating_add_signed(offset)),
    }
}

/// Both clocks, read together.
pub fn now() -> Now {
    Now { mono: mono(), wall: wall() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_counts_from_the_boot_and_the_wall_clock_from_1970() {
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let seconds: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let (first, second) = (now(), now());
        assert!((first.mono.0 as f64 / 1000.0 - seconds).abs() < 5.0, "{first:?}, uptime {seconds}");
        assert!(second.mono >= first.mono);
        assert!(first.wall > Wall(1_700_000_000_000));
    }
}
