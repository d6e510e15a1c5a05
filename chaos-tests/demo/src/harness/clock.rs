//! The host's clock, shared by all processes on it.

use policies::Wall;
use serde::Serialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Now, as the members stamp what they commit.
pub fn now() -> Wall {
    Wall(WallTime::now().0 / 1000)
}

/// A point on this computer's wall clock, in microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl WallTime {
    /// The stamp of a log entry.
    pub fn of(wall: Wall) -> WallTime {
        WallTime(wall.0.saturating_mul(1000))
    }

    /// A time of the rack, in nanoseconds since its start.
    pub fn of_rack(started: Wall, at: u64) -> WallTime {
        WallTime(WallTime::of(started).0.saturating_add(at / 1000))
    }

    pub fn now() -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// Zero if it was earlier: the stamps of log entries are whole milliseconds.
    pub fn since(self, earlier: WallTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}
