//! Remembers the answers of each check, and says when to ask again.
//!
//! A unit may fail its check only because it needs an earlier one. So a check's failures count only while the units before it are active
//! and pass their own checks.

use super::SLOW_START;
use super::observation::{CheckAnswer, ServiceObservation};
use crate::check::{CheckError, CheckPace};
use crate::history::FailureHistory;
use crate::time::{TICK, has_lasted};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use vocabulary::{Millis, PartCondition, ServiceCheck, UnitName};

/// The pause between tries of a pending check: in the first seconds of a start, when every millisecond counts, and later.
const PAUSE_QUICK: Millis = Millis(20);
const PAUSE_SLOW: Millis = Millis(500);
/// Failures with passes between them count like failures in a row once they fill this much of the last minute. Lower: a few slow answers
/// of a busy service restart it. Higher: one that refuses two requests of three is left alone.
const FAILED_TIME_MAX: Millis = Millis::secs(20);

/// The checks whose units are active, in the order of [`ServiceObservation::checks`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checks(Vec<CheckRecord>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct CheckRecord {
    /// `None` for the check of the whole service.
    unit: Option<UnitName>,
    /// A check that began earlier has asked another start of the unit, and says nothing.
    since: Millis,
    /// When the grace began. `None` once the check has passed.
    pending_since: Option<Millis>,
    /// Since when the service says that it is starting.
    starting_since: Option<Millis>,
    /// The failures in a row that have counted.
    failures: u32,
    /// All failures that have counted lately.
    #[serde(default)]
    history: FailureHistory,
    /// Why the last answer was no pass.
    error: Option<String>,
    /// A later check has begun to fail. This one is asked again first: if its unit hangs, it is the slower one to say so.
    needs_answer: bool,
}

/// How one check is to be run.
pub(crate) struct CheckPlan<'a> {
    pub(crate) unit: Option<&'a UnitName>,
    pub(crate) check: &'a ServiceCheck,
    /// A run that began earlier is of no use.
    pub(crate) since: Millis,
    pub(crate) pace: CheckPace,
    /// From the end of one run to the beginning of the next.
    pub(crate) pause: Millis,
}

impl Checks {
    /// The check of the whole service has passed, and there is no other.
    pub(super) fn passed() -> Checks {
        Checks(vec![CheckRecord::default()])
    }

    pub(super) fn all_pass(&self) -> bool {
        self.0.iter().all(CheckRecord::passes)
    }

    pub(super) fn has_failures(&self) -> bool {
        self.0.iter().any(|it| it.failures > 0)
    }

    /// What the first pending check waits for, and since when the service has said that it is starting.
    pub(super) fn first_pending(&self) -> Option<(String, Option<Millis>)> {
        let record = self.0.iter().find(|it| it.pending_since.is_some())?;
        let reason = record.error.as_deref().unwrap_or("the check has not passed yet");
        Some((reason.to_owned(), record.starting_since))
    }

    /// The error of a check that has failed often enough, while all checks before it pass.
    pub(super) fn failure(&self, unit: Option<&UnitName>, check: &ServiceCheck) -> Option<&str> {
        let record = self.get(unit).filter(|it| it.failures >= check.failures())?;
        let mut earlier = self.0.iter().take_while(|it| it.unit.as_ref() != unit);
        let earlier_pass = earlier.all(|it| it.passes() && !it.needs_answer);
        if earlier_pass { record.error.as_deref() } else { None }
    }

    pub(super) fn condition(&self, unit: Option<&UnitName>) -> (PartCondition, Option<&str>) {
        let Some(record) = self.get(unit) else { return (PartCondition::Starting, None) };
        let condition = if record.passes() {
            PartCondition::Up
        } else if record.pending_since.is_some() && record.failures == 0 {
            PartCondition::Starting
        } else {
            PartCondition::Failed
        };
        (condition, record.error.as_deref())
    }

    pub(super) fn plans<'a>(&self, seen: &ServiceObservation<'a>) -> Vec<CheckPlan<'a>> {
        let plan = |(unit, check): (Option<&'a UnitName>, &'a ServiceCheck)| {
            let record = self.get(unit)?;
            let (pace, pause) = record.pace(check, seen.now);
            Some(CheckPlan { unit, check, since: record.since, pace, pause })
        };
        seen.checks().filter_map(plan).collect()
    }

    fn get(&self, unit: Option<&UnitName>) -> Option<&CheckRecord> {
        self.0.iter().find(|it| it.unit.as_ref() == unit)
    }

    pub(super) fn forget(&mut self, unit: Option<&UnitName>) {
        self.0.retain(|it| it.unit.as_ref() != unit);
    }

    pub(super) fn postpone_deadlines(&mut self, postpone: impl Fn(&mut Millis)) {
        self.0.iter_mut().filter_map(|it| it.starting_since.as_mut()).for_each(postpone);
    }

    /// Gives each check that does not pass the time that it has after a start. A service needs a while to catch up after a stall.
    pub(super) fn renew_grace(&mut self, now: Millis) {
        for record in self.0.iter_mut().filter(|it| !it.passes()) {
            (record.since, record.pending_since, record.failures) = (now, Some(now), 0);
            record.history = FailureHistory::default();
        }
    }

    pub(super) fn observe(&mut self, seen: &ServiceObservation<'_>, started_anew: &BTreeSet<UnitName>) {
        let now = seen.now;
        let current = |unit: Option<&UnitName>| {
            let is_started_anew = unit.map_or(!started_anew.is_empty(), |it| started_anew.contains(it));
            match self.get(unit) {
                Some(record) if !is_started_anew => record.clone(),
                Some(_) | None => CheckRecord {
                    unit: unit.cloned(),
                    since: now,
                    pending_since: Some(now),
                    ..CheckRecord::default()
                },
            }
        };
        self.0 = seen.checks().map(|(unit, _)| unit).filter(|it| seen.can_answer(*it)).map(current).collect();
        self.note_answers(seen);
    }

    pub(super) fn note_answers(&mut self, seen: &ServiceObservation<'_>) {
        // In start order, so that each answer is judged by the newest ones before it.
        for (unit, check) in seen.checks() {
            if let Some(answer) = seen.answers.iter().find(|it| it.unit.as_ref() == unit) {
                self.note_answer(answer, check, seen);
            }
        }
    }

    fn note_answer(&mut self, answer: &CheckAnswer, check: &ServiceCheck, seen: &ServiceObservation<'_>) {
        let Some(at) = self.0.iter().position(|it| it.unit == answer.unit && answer.began >= it.since) else {
            return;
        };
        let (earlier, [record, ..]) = self.0.split_at_mut(at) else { return };
        let now = seen.now;
        record.needs_answer = false;

        let why = match &answer.result {
            Ok(()) => return record.note_pass(now),
            Err(CheckError::Unknown(_)) => return,
            Err(CheckError::Starting(why)) => return record.note_starting(why, now),
            Err(CheckError::NeedsRepair(why)) => return record.note_needs_repair(why, now),
            Err(CheckError::Failed(why)) => why,
        };

        let are_earlier_ready = seen.are_active_before(answer.unit.as_ref())
            && earlier.iter().all(|it| it.pending_since.is_none());
        if !are_earlier_ready {
            (record.pending_since, record.failures) = (Some(now), 0);
            record.history = FailureHistory::default();
        }
        // The text stays from here on, because each change of it is a log entry.
        if record.failures >= check.failures() {
            return;
        }
        record.error = Some(why.clone());

        if !record.is_in_grace(check, now) && earlier.iter().all(CheckRecord::passes) {
            if record.failures == 0 {
                earlier.iter_mut().for_each(|it| it.needs_answer = true);
            }
            record.count_failure(check, answer.began, now);
        }
    }
}

impl CheckRecord {
    fn passes(&self) -> bool {
        self.pending_since.is_none() && self.error.is_none()
    }

    fn is_in_grace(&self, check: &ServiceCheck, now: Millis) -> bool {
        self.pending_since.is_some_and(|since| !has_lasted(since, check.grace(), now))
    }

    fn note_pass(&mut self, now: Millis) {
        let mut history = std::mem::take(&mut self.history);
        history.observe(None, now);
        *self = CheckRecord { unit: self.unit.take(), since: self.since, history, ..CheckRecord::default() };
    }

    fn count_failure(&mut self, check: &ServiceCheck, began: Millis, now: Millis) {
        self.history.observe(Some(began), now);

        let is_frequent = self.history.count() >= check.failures() as usize;
        let has_failed_for_long = self.history.failed_time(now) >= FAILED_TIME_MAX;
        self.failures = if is_frequent && has_failed_for_long { check.failures() } else { self.failures + 1 };
    }

    fn note_starting(&mut self, why: &str, now: Millis) {
        self.pending_since.get_or_insert(now);
        self.starting_since.get_or_insert(now);
        self.failures = 0;
        self.history.observe(None, now);
        self.error = Some(why.to_owned());
    }

    /// Keeps the check pending, with no deadline running.
    fn note_needs_repair(&mut self, why: &str, now: Millis) {
        (self.pending_since, self.starting_since, self.failures) = (Some(now), None, 0);
        self.history.observe(None, now);
        self.error = Some(why.to_owned());
    }

    /// The pace of the next run, and the pause before it.
    fn pace(&self, check: &ServiceCheck, now: Millis) -> (CheckPace, Millis) {
        let is_starting =
            self.is_in_grace(check, now) || (self.starting_since.is_some() && self.failures == 0);
        if is_starting {
            let pause = if has_lasted(self.since, SLOW_START, now) { PAUSE_SLOW } else { PAUSE_QUICK };
            return (CheckPace::UntilPassed(pause), pause);
        }

        let pause = if self.needs_answer {
            Millis(0)
        } else if self.passes() {
            check.interval()
        } else {
            // Whoever sets an interval has chosen `failures` to go with it.
            check.timing.interval.unwrap_or(TICK)
        };
        (CheckPace::Once, pause)
    }
}
