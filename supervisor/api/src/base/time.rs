//! Reads this machine's wall clock, and formats timestamps and durations for people.

use jiff::tz::TimeZone;
use jiff::{Timestamp, Unit};
use policies::{Millis, Wall};
use std::time::{SystemTime, UNIX_EPOCH};

/// UTC date and time, for files: `2026-11-23T05:20:07Z`.
pub fn utc(at: Wall) -> String {
    timestamp(at).map_or_else(|| "?".to_owned(), |at| at.round(Unit::Second).unwrap_or(at).to_string())
}

/// Local date and time, followed by the relative time: `2026-11-23 06:20:07 (3m ago)`.
pub fn at(at: Wall, now: Wall, zone: &TimeZone) -> String {
    format!("{} ({})", local(at, zone), ago(at, now))
}

/// Local date and time: `2026-11-23 06:20:07`.
pub fn local(at: Wall, zone: &TimeZone) -> String {
    let Some(at) = timestamp(at) else {
        return "?".to_owned();
    };
    at.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// A deadline, with its zone: `2026-11-23 06:20:07 CET (in 2h)`.
pub fn deadline(at: Wall, now: Wall, zone: &TimeZone) -> String {
    let name = timestamp(at).map(|at| at.to_zoned_datetime(zone.clone()).strftime("%Z").to_string());
    format!("{} {} ({})", local(at, zone), name.unwrap_or_default(), ago(at, now))
}

/// Local time of day with milliseconds, for time lines: `06:20:07.123`.
pub fn clock(at: Wall, zone: &TimeZone) -> String {
    let Some(at) = timestamp(at) else {
        return "?".to_owned();
    };
    at.to_zoned_datetime(zone.clone()).strftime("%H:%M:%S.%3f").to_string()
}

/// `3m ago`, `now`, or `in 2s` when two machines' clocks differ.
pub fn ago(at: Wall, now: Wall) -> String {
    match now.0.checked_sub(at.0) {
        Some(past) if past < 1000 => "now".to_owned(),
        Some(past) => format!("{} ago", length(Millis(past))),
        None => format!("in {}", length(at.since(now))),
    }
}

/// The two largest units of a length of time: `850ms`, `12s`, `3m 5s`, `2h 10m`, `9d 4h`.
pub fn length(length: Millis) -> String {
    let whole = if length.0 < 1000 { length } else { Millis::secs(length.0 / 1000) };
    whole.rounded()
}

pub fn timestamp(at: Wall) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()
}

/// This machine's wall clock, which TLS uses to validate certificates; 0 if it is set to a time before 1970.
pub fn system_now() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_local_and_relative() {
        let zone = TimeZone::fixed(jiff::tz::offset(1));
        let then = Wall(1_795_411_207_123);
        assert_eq!(at(then, Wall(then.0 + 185_000), &zone), "2026-11-23 06:20:07 (3m 5s ago)");
        assert_eq!(clock(then, &zone), "06:20:07.123");
        assert_eq!(utc(then), "2026-11-23T05:20:07Z");
        assert_eq!(ago(then, then), "now");
        assert_eq!(ago(Wall(then.0 + 2000), then), "in 2s");
        assert_eq!(local(Wall(u64::MAX), &zone), "?");
    }

    #[test]
    fn lengths_have_two_units_at_most() {
        for (ms, text) in
            [(0, "0ms"), (850, "850ms"), (60_000, "1m"), (3_900_000, "1h 5m"), (9 * 86_400_000 + 1, "9d")]
        {
            assert_eq!(length(Millis(ms)), text);
        }
    }
}
