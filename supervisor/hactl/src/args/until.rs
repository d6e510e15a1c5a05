//! Parses points in time given on the command line.

use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ToSpan, ZonedDateTime};
use policies::{Millis, Wall};

/// Parses a point in time relative to now, in the local time zone.
pub(crate) fn from_now(text: &str) -> Result<Wall, String> {
    parse(text, &ZonedDateTime::now())
}

/// Accepts `2h` (from now), `06:00` (the next occurrence), `2026-11-26T06:00` (local time), or a time with an offset.
fn parse(text: &str, now: &ZonedDateTime) -> Result<Wall, String> {
    let at = if let Ok(length) = text.parse::<Millis>() {
        now.timestamp().checked_add(i64::try_from(length.0).unwrap_or(i64::MAX).milliseconds()).ok()
    } else if let Ok(at) = text.parse::<Timestamp>() {
        Some(at)
    } else if text.contains('[') {
        text.parse::<ZonedDateTime>().ok().map(|at| at.timestamp())
    } else if let Ok(here) = text.parse::<DateTime>() {
        let moments = moments(here, now.time_zone());
        moments.iter().find(|at| **at > now.timestamp()).or(moments.last()).copied()
    } else if text.contains(['+', '-']) {
        // The parser of a time of day would ignore this offset.
        None
    } else {
        text.parse::<Time>().ok().and_then(|time| next(time, now))
    };
    let at = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    at.map(Wall).ok_or_else(|| {
        format!("{text:?} is not a time; use 2h, 06:00, 2026-11-26T06:00 or 2026-11-26T06:00Z")
    })
}

/// Returns the next occurrence of this local time of day.
fn next(time: Time, now: &ZonedDateTime) -> Option<Timestamp> {
    let days = [now.date(), now.date().tomorrow().ok()?];
    let mut coming = days.into_iter().flat_map(|day| moments(day.to_datetime(time), now.time_zone()));
    coming.find(|at| *at > now.timestamp())
}

/// The moments at which the clock reaches this local time: two in a repeated hour, and the moment of the jump for a skipped one.
fn moments(local: DateTime, zone: &TimeZone) -> Vec<Timestamp> {
    let moments = match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => vec![offset.to_timestamp(local).ok()],
        AmbiguousOffset::Fold { before, after } => {
            vec![before.to_timestamp(local).ok(), after.to_timestamp(local).ok()]
        }
        AmbiguousOffset::Gap { after, .. } => {
            let before_jump = after.to_timestamp(local).ok();
            vec![before_jump.and_then(|at| zone.following(at).next()).map(|jump| jump.timestamp())]
        }
    };
    moments.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_mean_them() {
        let now: ZonedDateTime = "2026-11-25T17:30:00+01:00[Europe/Berlin]".parse().unwrap();
        let read = |text: &str| {
            let at =
                parse(text, &now).map(|at| Timestamp::from_millisecond(at.0 as i64).unwrap().to_string());
            at.unwrap_or_else(|error| error)
        };
        assert_eq!(read("2h"), "2026-11-25T18:30:00Z");
        assert_eq!(read("18:00"), "2026-11-25T17:00:00Z");
        assert_eq!(read("06:00"), "2026-11-26T05:00:00Z");
        assert_eq!(read("2026-12-01T06:00"), "2026-12-01T05:00:00Z");
        assert_eq!(read("2026-12-01 06:00"), "2026-12-01T05:00:00Z");
        assert_eq!(read("2026-12-01T06:00:00Z"), "2026-12-01T06:00:00Z");
        assert_eq!(read("2026-12-01T06:00[Asia/Tokyo]"), "2026-11-30T21:00:00Z");
        for wrong in ["soon", "", "25:00", "-2h", "1969-01-01T00:00", "06:00+09:00"] {
            assert!(read(wrong).contains("is not a time"), "{wrong}: {}", read(wrong));
        }
    }

    #[test]
    fn a_repeated_or_skipped_time_is_when_the_clock_next_reaches_it() {
        for (now, text, expected) in [
            ("2026-10-25T02:10+02:00", "02:30", "2026-10-25T02:30+02:00"),
            ("2026-10-25T02:40+02:00", "02:30", "2026-10-25T02:30+01:00"),
            ("2026-10-25T02:10+01:00", "02:30", "2026-10-25T02:30+01:00"),
            ("2026-10-25T02:10+01:00", "2026-10-25T02:30", "2026-10-25T02:30+01:00"),
            ("2026-10-25T02:40+01:00", "02:30", "2026-10-26T02:30+01:00"),
            ("2026-03-29T01:50+01:00", "02:30", "2026-03-29T03:00+02:00"),
            ("2026-03-28T12:00+01:00", "2026-03-29T02:00", "2026-03-29T03:00+02:00"),
            ("2026-03-29T03:10+02:00", "02:30", "2026-03-30T02:30+02:00"),
        ] {
            let found = parse(text, &format!("{now}[Europe/Berlin]").parse().unwrap()).unwrap();
            let expected: Timestamp = expected.parse().unwrap();
            assert_eq!(found.0 as i64, expected.as_millisecond(), "{text} at {now}");
        }
    }
}
