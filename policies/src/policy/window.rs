//! When a policy may act by itself: hours on days of the week, in UTC, as `Mon..Fri 08:00-18:00`.
//!
//! Some failovers should only run while staff is present, others only at night. This module never reads the clock. Days are written as
//! in systemd.time(7).
//!
//! UTC needs no zone database and has no repeated hour.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use vocabulary::{Millis, Wall, schema_as};

/// The days of a week, in the order of ISO 8601.
const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
/// The days' full names, which are also accepted.
const DAYS_FULL: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// 1970-01-01 was a Thursday.
const FIRST_DAY: u64 = 3;
const DAY: u64 = 24 * 60;
const WEEK: u64 = 7 * DAY;
const MINUTE: u64 = 60_000;
/// Longest text of a window in bytes: all days, one by one, with room to spare.
const TEXT_MAX: usize = 100;

/// Hours on some days of the week, in UTC. A window whose end time is before its start time lasts into the next day.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Window {
    /// The days on which the window begins, Monday first.
    days: [bool; 7],
    /// Minute of the day at which it begins.
    from: u64,
    /// Minute of the day at which it ends, 1 to 1440.
    to: u64,
}

schema_as!(Window, String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a window: {why}")]
pub struct BadWindow {
    text: String,
    why: String,
}

impl Window {
    /// How long the window has been open at this time; `None` if it is closed.
    pub fn open_for(&self, at: Wall) -> Option<Millis> {
        let past = self.begins().map(|begin| since(begin, at));
        past.min().filter(|past| past.0 < self.length() * MINUTE)
    }

    /// How long the window has been closed. Only meaningful while it is closed.
    fn closed_for(&self, at: Wall) -> Millis {
        let ends = self.begins().map(|begin| since((begin + self.length()) % WEEK, at));
        ends.min().unwrap_or_default()
    }

    /// The window's next start after `at`.
    fn next(&self, at: Wall) -> Wall {
        let ahead = self.begins().map(|begin| WEEK * MINUTE - since(begin, at).0).min();
        Wall(at.0.saturating_add(ahead.unwrap_or_default()))
    }

    /// The minutes of the week at which the window begins.
    fn begins(&self) -> impl Iterator<Item = u64> {
        (0..).zip(self.days).filter(|(_, on)| *on).map(|(day, _)| day * DAY + self.from)
    }

    /// The window's length in minutes, at most a day.
    fn length(&self) -> u64 {
        if self.to > self.from { self.to - self.from } else { self.to + DAY - self.from }
    }
}

/// The time since this minute of the week last occurred.
fn since(minute: u64, at: Wall) -> Millis {
    let now = (at.0 % (WEEK * MINUTE) + FIRST_DAY * DAY * MINUTE) % (WEEK * MINUTE);
    Millis((now + WEEK * MINUTE - minute * MINUTE) % (WEEK * MINUTE))
}

/// Whether a point in time is inside a set of windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowPosition {
    /// There are no windows.
    Any,
    Inside {
        /// The window that has been open longest.
        window: Window,
        since: Millis,
    },
    Outside {
        since: Millis,
        begins: Wall,
    },
}

impl WindowPosition {
    pub fn of(windows: &[Window], at: Wall) -> WindowPosition {
        let open = windows.iter().filter_map(|window| Some((window.open_for(at)?, *window)));
        if let Some((since, window)) = open.max_by_key(|(since, _)| *since) {
            return WindowPosition::Inside { window, since };
        }
        let since = windows.iter().map(|window| window.closed_for(at)).min();
        let begins = windows.iter().map(|window| window.next(at)).min();
        since
            .zip(begins)
            .map_or(WindowPosition::Any, |(since, begins)| WindowPosition::Outside { since, begins })
    }

    /// How long the current time has been inside, or outside, the windows; `None` if there are no windows.
    pub(crate) fn since(&self) -> Option<Millis> {
        match self {
            WindowPosition::Any => None,
            WindowPosition::Inside { since, .. } | WindowPosition::Outside { since, .. } => Some(*since),
        }
    }

    /// The text for a decision's gate; `None` if there are no windows.
    pub(crate) fn description(&self) -> Option<String> {
        match self {
            WindowPosition::Any => None,
            WindowPosition::Inside { window, .. } => Some(format!("inside {window} UTC")),
            WindowPosition::Outside { begins, .. } => {
                Some(format!("outside; the next window starts {}", minute(*begins)))
            }
        }
    }
}

/// A point in time to the second: `Mon 2026-11-30 08:00:07 UTC`.
pub(crate) fn second(at: Wall) -> String {
    minute(at).replace(" UTC", &format!(":{:02} UTC", at.0 % MINUTE / 1000))
}

/// RFC 3339, to the nearest second: `2026-11-30T08:00:05Z`.
pub(crate) fn utc(at: Wall) -> String {
    let text = second(Wall(at.0.saturating_add(500)));
    format!("{}Z", Vec::from_iter(text.split(' ').skip(1).take(2)).join("T"))
}

/// A point in time to the minute: `Mon 2026-11-30 08:00 UTC`.
pub(crate) fn minute(at: Wall) -> String {
    let (days, minutes) = (at.0 / (DAY * MINUTE), at.0 / MINUTE % DAY);
    let name = usize::try_from((days + FIRST_DAY) % 7).ok().and_then(|day| DAYS.get(day)).unwrap_or(&"?");
    // The civil calendar by whole days, as in https://howardhinnant.github.io/date_algorithms.html#civil_from_days
    let shifted = days + 719_468;
    let (era, day) = (shifted / 146_097, shifted % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, march) = (day - (153 * month + 2) / 5 + 1, month < 10);
    let (month, year) = (if march { month + 3 } else { month - 9 }, year + era * 400 + u64::from(!march));
    format!("{name} {year:04}-{month:02}-{day:02} {} UTC", clock(minutes))
}

fn clock(minutes: u64) -> String {
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

impl FromStr for Window {
    type Err = BadWindow;
    fn from_str(text: &str) -> Result<Self, BadWindow> {
        let bad = |why: String| BadWindow { text: text.chars().take(TEXT_MAX).collect(), why };
        if text.len() > TEXT_MAX {
            return Err(bad(format!("it is longer than {TEXT_MAX} bytes")));
        }
        let (days, hours) = match text.split_whitespace().collect::<Vec<_>>().as_slice() {
            [hours] => (None, *hours),
            [days, hours] => (Some(*days), *hours),
            _ => return Err(bad(EXAMPLE.to_owned())),
        };
        let (from, to) = hours.split_once('-').ok_or_else(|| bad(EXAMPLE.to_owned()))?;
        let (from, to) = (time(from).map_err(bad)?, time(to).map_err(bad)?);
        if from == to {
            return Err(bad("it begins and ends at the same time; whole days are 00:00-24:00".to_owned()));
        }
        if from == DAY {
            return Err(bad("it begins at 24:00; write 00:00 and the next day".to_owned()));
        }
        let days = days.map_or(Ok([true; 7]), days_of).map_err(bad)?;
        // An end at 00:00 means 24:00.
        Ok(Window { days, from, to: if to == 0 { DAY } else { to } })
    }
}

const EXAMPLE: &str = "write days and hours, as in \"Mon..Fri 08:00-18:00\", or hours alone";

fn time(text: &str) -> Result<u64, String> {
    let bad = || format!("{text:?} is not a time of day; write hours and minutes, as in 08:30");
    let (hours, minutes) = text.split_once(':').ok_or_else(bad)?;
    let number = |text: &str| -> Option<u64> {
        (text.len() == 2 && text.bytes().all(|b| b.is_ascii_digit())).then(|| text.parse().ok())?
    };
    match (number(hours), number(minutes)) {
        (Some(hours @ 0..24), Some(minutes @ 0..60)) => Ok(hours * 60 + minutes),
        (Some(24), Some(0)) => Ok(DAY),
        (_, _) => Err(bad()),
    }
}

fn days_of(text: &str) -> Result<[bool; 7], String> {
    let mut days = [false; 7];
    for part in text.split(',') {
        let (first, last) = part.split_once("..").unwrap_or((part, part));
        let (first, last) = (day(first)?, day(last)?);
        if first > last {
            return Err(format!(
                "{part} runs backwards (weeks start on Monday); split it, as in Mon,Sat..Sun"
            ));
        }
        days.iter_mut().take(last + 1).skip(first).for_each(|on| *on = true);
    }
    Ok(days)
}

fn day(text: &str) -> Result<usize, String> {
    let name = text.to_ascii_lowercase();
    let is_it = |(short, whole): (&&str, &&str)| short.eq_ignore_ascii_case(&name) || **whole == name;
    DAYS.iter().zip(&DAYS_FULL).position(is_it).ok_or_else(|| {
        let nearest = crate::util::text::most_like(text, DAYS).unwrap_or("Mon");
        format!("{text:?} is not a day; did you mean {nearest:?}? Valid days: {}", DAYS.join(", "))
    })
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on: Vec<(usize, &str)> =
            DAYS.iter().copied().enumerate().filter(|(day, _)| self.days.get(*day) == Some(&true)).collect();
        // Group consecutive days; three or more are written as a range.
        let runs = on.chunk_by(|(one, _), (next, _)| one + 1 == *next);
        let run = |run: &[(usize, &str)]| match run {
            [(_, first), _, .., (_, last)] => format!("{first}..{last}"),
            few => few.iter().map(|(_, day)| *day).collect::<Vec<_>>().join(","),
        };
        if on.len() < DAYS.len() {
            write!(f, "{} ", runs.map(run).collect::<Vec<_>>().join(","))?;
        }
        write!(f, "{}-{}", clock(self.from), clock(self.to))
    }
}
impl fmt::Debug for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
impl TryFrom<String> for Window {
    type Error = BadWindow;
    fn try_from(text: String) -> Result<Self, BadWindow> {
        text.parse()
    }
}
impl From<Window> for String {
    fn from(window: Window) -> String {
        window.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Command;
    use crate::query::preview::tests::{LATER, commit, gates, with_failed_node};
    use proptest::prelude::*;
    use vocabulary::Now;

    fn window(text: &str) -> Window {
        text.parse().unwrap()
    }

    /// Minutes since Monday, 2026-11-23 00:00 UTC.
    fn at(minutes: u64) -> Wall {
        Wall(1_795_392_000_000 + minutes * MINUTE)
    }

    #[test]
    fn windows_have_one_form() {
        for (text, form) in [
            ("Mon..Fri 08:00-18:00", "Mon..Fri 08:00-18:00"),
            ("monday,Tue,WED,Fri 08:00-18:00", "Mon..Wed,Fri 08:00-18:00"),
            ("Sat,Sun 22:00-02:00", "Sat,Sun 22:00-02:00"),
            ("Mon..Sun 00:00-24:00", "00:00-24:00"),
            ("22:00-00:00", "22:00-24:00"),
        ] {
            assert_eq!(window(text).to_string(), form);
            assert_eq!(window(form), window(text));
        }
    }

    #[test]
    fn what_is_no_window_is_refused_with_what_would_be_one() {
        let why = |text: &str| text.parse::<Window>().unwrap_err().to_string();
        let example = "write days and hours, as in \"Mon..Fri 08:00-18:00\", or hours alone";
        assert_eq!(why(""), format!("\"\" is not a window: {example}"));
        assert_eq!(why("Mon"), format!("\"Mon\" is not a window: {example}"));
        assert_eq!(
            why("Mon 08:00-12:00 13:00-14:00"),
            format!("\"Mon 08:00-12:00 13:00-14:00\" is not a window: {example}")
        );
        let day = "\"Mno 08:00-18:00\" is not a window: \"Mno\" is not a day; did you mean \"Mon\"? Valid days: Mon, Tue, Wed, Thu, Fri, Sat, Sun";
        assert_eq!(why("Mno 08:00-18:00"), day);
        assert!(why("Fri..Mon 08:00-18:00").contains("Fri..Mon runs backwards"));
        for time in ["8:00-18:00", "08:60-18:00", "24:01-18:00", "25:00-18:00", "0800-1800", "+8:00-18:00"] {
            assert!(
                why(time).contains("is not a time of day; write hours and minutes, as in 08:30"),
                "{time}"
            );
        }
        assert!(why("08:00-08:00").contains("whole days are 00:00-24:00"));
        assert!(why("24:00-02:00").contains("write 00:00 and the next day"));
        assert!(why(&"Mon,".repeat(100)).contains("longer than 100 bytes"));
    }

    #[test]
    fn inside_and_outside_to_the_millisecond() {
        let windows = [window("Mon..Fri 08:00-18:00"), window("Sat 22:00-02:00")];
        let hour = |wall: Wall| WindowPosition::of(&windows, wall);
        let eight = at(8 * 60);
        assert_eq!(minute(eight), "Mon 2026-11-23 08:00 UTC");
        let before = Wall(eight.0 - 1);
        // The last window closed on Sunday at 02:00.
        let since = Millis(30 * 60 * MINUTE - 1);
        assert_eq!(hour(before), WindowPosition::Outside { since, begins: eight });
        assert_eq!(hour(eight), WindowPosition::Inside { window: windows[0], since: Millis(0) });
        let last = Wall(at(18 * 60).0 - 1);
        assert_eq!(
            hour(last),
            WindowPosition::Inside { window: windows[0], since: Millis(10 * 60 * MINUTE - 1) }
        );
        let tuesday = at(DAY + 8 * 60);
        assert_eq!(hour(at(18 * 60)), WindowPosition::Outside { since: Millis(0), begins: tuesday });
        let sunday = at(6 * DAY + 60);
        assert_eq!(
            hour(sunday),
            WindowPosition::Inside { window: windows[1], since: Millis(3 * 60 * MINUTE) }
        );
        let next = at(WEEK + 8 * 60);
        assert_eq!(hour(at(6 * DAY + 120)), WindowPosition::Outside { since: Millis(0), begins: next });
        assert_eq!(WindowPosition::of(&[], eight), WindowPosition::Any);
        assert_eq!(minute(Wall(0)), "Thu 1970-01-01 00:00 UTC");
        assert_eq!(minute(Wall(1_709_164_800_000)), "Thu 2024-02-29 00:00 UTC");
        assert!(!minute(Wall(u64::MAX)).is_empty());
    }

    #[test]
    fn a_decision_names_the_window_in_which_it_was_made_or_outside_of_which_it_was_allowed() {
        let mut engine = with_failed_node(&[("acting.windows", "Mon..Fri 08:00-18:00")]);
        let noon = Now { wall: at(12 * 60), ..LATER };
        assert_eq!(gates(&engine, noon), ["window: inside Mon..Fri 08:00-18:00 UTC"]);
        let evening = Now { wall: at(20 * 60), ..LATER };
        let expected = "outside the policy's windows until Tue 2026-11-24 08:00 UTC; the failover of web to s1 needs approval: \
                    run `hactl failover approve web`";
        assert_eq!(gates(&engine, evening), [expected]);
        let approve = Command::Approve { instance: "web".parse().unwrap(), reason: "at once".to_owned() };
        commit(&mut engine, approve);
        let outside = "window: outside; the next window starts Tue 2026-11-24 08:00 UTC";
        assert_eq!(gates(&engine, evening), [outside, "approval: test: at once"]);
    }

    prop_compose! {
        fn any_window()(days in 1..128u8, from in 0..DAY, to in 1..=DAY) -> Window {
            let days = std::array::from_fn(|day| days >> day & 1 == 1);
            Window { days, from, to: if to == from { to % DAY + 1 } else { to } }
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[MonTueSat.,: 0-9-]{0,30}|\\PC{0,30}") {
            if let Ok(window) = text.parse::<Window>() {
                prop_assert_eq!(window.to_string().parse::<Window>(), Ok(window));
            }
        }

        /// Compares with a naive model that steps through the week minute by minute.
        #[test]
        fn a_moment_is_where_the_days_and_hours_say(window in any_window(), moment in 0..3 * WEEK) {
            prop_assert_eq!(window.to_string().parse::<Window>(), Ok(window));
            let is_open = |moment: u64| {
                let (day, minute) = ((moment / DAY) as usize, moment % DAY);
                let (today, yesterday) = (window.days[day % 7], window.days[(day + 6) % 7]);
                match window.from < window.to {
                    true => today && (window.from..window.to).contains(&minute),
                    false => today && minute >= window.from || yesterday && minute < window.to,
                }
            };
            let hour = WindowPosition::of(&[window], at(moment));
            prop_assert_eq!(matches!(hour, WindowPosition::Inside { .. }), is_open(moment));
            if let WindowPosition::Outside { begins, since } = hour {
                let next = (moment..).find(|moment| is_open(*moment)).unwrap();
                prop_assert_eq!(begins, at(next));
                let last = (0..moment + WEEK).rev().find(|moment| is_open(*moment)).unwrap() + 1;
                prop_assert_eq!(since, Millis((moment + WEEK - last) * MINUTE));
            }
        }
    }
}
