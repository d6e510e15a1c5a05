//! How large the next part of a frame is, and how long its answer may take. No I/O.
//!
//! Why it exists: TCP fills the queue of a slow link, and heartbeats then wait behind the entries or are dropped. So only one part is under
//! way at a time, and its size follows the delay that it causes, as in LEDBAT (RFC 6817).
//! What it never does: matter for safety. A wrong size or limit only costs time.

use std::time::Duration;
use tokio::time::Instant;

/// A part of this size fits into one packet of 1,280 bytes, so it passes a path that drops jumbo frames. A frame that is no larger is sent
/// whole.
pub(crate) const ONE_PACKET_BYTES: usize = 1 << 10;
/// The first and smallest part; 8 ms at 2 Mbit/s. Lower: more round trips. Higher: heartbeats wait longer on a slow link.
const PART_BYTES_MIN: usize = 2 << 10;
/// Lower: less than 10 Mbit/s reach a member that is 100 ms away. Higher: a longer gap in the heartbeats when a link suddenly slows.
const PART_BYTES_MAX: usize = 128 << 10;
/// How much longer than the fastest part a part should take. Lower: jitter keeps the parts small. Higher: less is left of each lease.
const QUEUE_DELAY: Duration = Duration::from_millis(15);
/// Links and routes change, so the pace is measured anew after this long.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// After a stall, parts are one packet and limits are longer for this long. Lower: a path that drops jumbo frames stalls more often.
/// Higher: a distant member is served slowly for longer.
const CAUTIOUS_FOR: Duration = Duration::from_secs(10);
/// Each stall doubles the time limits, at most this many times.
const DOUBLINGS_MAX: u32 = 3;
/// Time limits grow with the size, as if the link carried this many bytes a millisecond (256 kbit/s).
const BYTES_PER_MS_MIN: usize = 32;

#[derive(Debug)]
pub(crate) struct Pace {
    part_bytes: usize,
    fastest: Duration,
    measured_since: Instant,
    stalls: Option<Stalls>,
}

#[derive(Clone, Copy, Debug)]
struct Stalls {
    count: u32,
    last: Instant,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Pace {
        Pace { part_bytes: PART_BYTES_MIN, fastest: Duration::MAX, measured_since: now, stalls: None }
    }

    /// Forgets old stalls. Not done within a frame, because a long one would then stall again before its end, each time.
    pub(crate) fn begin_frame(&mut self, now: Instant) {
        self.stalls = self.stalls.filter(|stalls| now.duration_since(stalls.last) < CAUTIOUS_FOR);
    }

    pub(crate) fn next_part_bytes(&mut self, now: Instant) -> usize {
        if now.duration_since(self.measured_since) >= MEASURE_EVERY {
            *self = Pace { stalls: self.stalls, ..Pace::new(now) };
        }
        if self.stalls.is_some() { ONE_PACKET_BYTES } else { self.part_bytes }
    }

    /// The time limit for `bytes`, if a small frame on a sound link may take `base`.
    pub(crate) fn limit(&self, base: Duration, bytes: usize) -> Duration {
        let doublings = self.stalls.map_or(0, |stalls| stalls.count.min(DOUBLINGS_MAX));
        let transit = Duration::from_millis(u64::try_from(bytes / BYTES_PER_MS_MIN).unwrap_or(u64::MAX));
        base.saturating_mul(1 << doublings).saturating_add(transit)
    }

    pub(crate) fn record_answer(&mut self, bytes: usize, took: Duration) {
        self.fastest = self.fastest.min(took);
        let queued = took.saturating_sub(self.fastest);
        // A short part, such as a frame's last, does not show that a larger one would be quick.
        let was_full = bytes >= self.part_bytes;

        if queued > QUEUE_DELAY {
            self.part_bytes = (self.part_bytes / 2).max(PART_BYTES_MIN);
        } else if was_full && queued <= QUEUE_DELAY / 2 {
            self.part_bytes = (self.part_bytes * 2).min(PART_BYTES_MAX);
        }
    }

    pub(crate) fn record_stall(&mut self, now: Instant) {
        let count = self.stalls.map_or(0, |stalls| stalls.count).saturating_add(1);
        *self = Pace { stalls: Some(Stalls { count, last: now }), ..Pace::new(now) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest part of a megabyte on a link with this round trip and rate.
    fn largest_part(round_trip_ms: u64, bytes_per_ms: u64) -> usize {
        let (mut now, mut sent, mut largest) = (Instant::now(), 0, 0);
        let mut pace = Pace::new(now);
        while sent < 1 << 20 {
            let bytes = pace.next_part_bytes(now);
            let took = Duration::from_millis(round_trip_ms + bytes as u64 / bytes_per_ms);
            pace.record_answer(bytes, took);
            (now, sent, largest) = (now + took, sent + bytes, largest.max(bytes));
        }
        largest
    }

    #[test]
    fn parts_stay_small_on_a_slow_link_and_grow_on_a_long_one() {
        assert_eq!(largest_part(0, 250), 4 << 10);
        assert_eq!(largest_part(100, 250), 4 << 10);
        assert_eq!(largest_part(100, 125_000), PART_BYTES_MAX);
    }

    #[test]
    fn after_a_stall_parts_are_one_packet_until_a_frame_begins_much_later() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut pace = Pace::new(start);
        pace.record_stall(start);
        pace.begin_frame(start + second);
        assert_eq!(pace.limit(second, 32_000), 3 * second);

        let later = start + 2 * CAUTIOUS_FOR;
        assert_eq!(pace.next_part_bytes(later), ONE_PACKET_BYTES);
        pace.begin_frame(later);
        assert_eq!((pace.next_part_bytes(later), pace.limit(second, 0)), (PART_BYTES_MIN, second));
    }
}
