//! Counts a service's restarts, sets the pause before the next, and decides whether the service counts as failed.
//!
//! It never refuses a restart for good. A service that has none left is tried again all the same, and is failed until it has worked for a
//! while.

use super::observation::ServiceObservation;
use crate::time::{after, has_lasted};
use serde::{Deserialize, Serialize};
use vocabulary::{Millis, Supervision, UnitName};

/// The pause before the first restart. Lower: a short fault uses up all restarts.
const PAUSE_MIN: Millis = Millis(500);
/// Each further pause is this many times longer.
const PAUSE_FACTOR: u64 = 3;
/// Lower: a service that cannot run fills the journal. Higher: it stays down longer after the cause has gone.
const PAUSE_MAX: Millis = Millis::secs(30);
/// A failed service must work for at least this long to count as running. Lower: one that answers a single check flaps.
const RECOVERY_MIN: Millis = Millis::secs(10);
/// How long a failure waits for the probes of the volumes. Lower: a volume's fault is charged to the service. Higher: a restart is later
/// while the probes give no result.
const PROBES_WAIT_MAX: Millis = Millis::secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RestartBudget {
    /// The times of the newest restarts, by the holder and by systemd.
    restarts: Vec<Millis>,
    /// How many of the restarts were the holder's. systemd may make several in a second, which must not lengthen the pause.
    pauses: u32,
    uncounted: Option<UncountedFailures>,
    /// When the restart is due for a failure that has been counted.
    restart_at: Option<Millis>,
    /// A volume has failed, and the service has not recovered since. Its next restart is free, and has no pause.
    is_excused: bool,
    works_since: Option<Millis>,
    /// How long the service has worked before its last failure.
    worked_for: Millis,
    exhaustion: Option<Exhaustion>,
}

/// Failures that wait for the probes to show whether a volume has caused them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UncountedFailures {
    since: Millis,
    why: String,
    restarts_by_systemd: u32,
    needs_restart: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Exhaustion {
    why: String,
    /// How long the service must work to count as running.
    recovery: Millis,
}

impl RestartBudget {
    pub(super) fn with_restarts(restarts: Vec<Millis>) -> RestartBudget {
        let pauses = u32::try_from(restarts.len()).unwrap_or(u32::MAX);
        RestartBudget { restarts, pauses, ..RestartBudget::default() }
    }

    /// Why the service counts as failed.
    pub(super) fn exhaustion(&self) -> Option<&str> {
        self.exhaustion.as_ref().map(|it| it.why.as_str())
    }

    pub(super) fn uncounted_since(&self) -> Option<Millis> {
        self.uncounted.as_ref().map(|it| it.since)
    }

    pub(super) fn restart_at(&self) -> Option<Millis> {
        self.restart_at
    }

    /// True if the restart is due. The caller must then begin it.
    pub(super) fn take_restart(&mut self, now: Millis) -> bool {
        self.restart_at.take_if(|at| *at <= now).is_some()
    }

    pub(super) fn end_pause(&mut self, now: Millis) {
        self.restart_at = self.restart_at.map(|at| at.min(now));
    }

    /// Puts the failures that have not been counted down to a volume, and the next one too.
    pub(super) fn excuse(&mut self) {
        self.is_excused = true;
        (self.uncounted, self.restart_at, self.works_since) = (None, None, None);
    }

    pub(super) fn exhaust(&mut self, why: String) {
        let recovery = self.exhaustion.as_ref().map_or(RECOVERY_MIN, |it| it.recovery);
        self.exhaustion = Some(Exhaustion { why, recovery });
    }

    /// Called in each step that finds a failure. It counts once, until its restart has begun.
    pub(super) fn note_failure(&mut self, why: &str, now: Millis) {
        if self.restart_at.is_none() {
            let uncounted = self.uncounted(why, now);
            why.clone_into(&mut uncounted.why);
            uncounted.needs_restart = true;
        }
    }

    pub(super) fn note_restarts_by_systemd(&mut self, unit: &UnitName, count: u32, now: Millis) {
        self.note_not_working(now);

        let why = format!("{unit} has ended, and systemd has restarted it; see `journalctl -u {unit}`");
        let uncounted = self.uncounted(&why, now);
        uncounted.restarts_by_systemd = uncounted.restarts_by_systemd.saturating_add(count);
    }

    fn uncounted(&mut self, why: &str, now: Millis) -> &mut UncountedFailures {
        self.uncounted.get_or_insert_with(|| UncountedFailures {
            since: now,
            why: why.to_owned(),
            restarts_by_systemd: 0,
            needs_restart: false,
        })
    }

    /// Counts the failures that no volume has turned out to have caused, and sets the time of the restart.
    pub(super) fn count_failures(&mut self, seen: &ServiceObservation<'_>) {
        let Some(limits) = seen.limits else {
            self.uncounted = None;
            return;
        };
        let is_probed =
            |since| seen.storage_probed_at > since || has_lasted(since, PROBES_WAIT_MAX, seen.now);
        let Some(failures) = self.uncounted.take_if(|it| is_probed(it.since)) else { return };

        if std::mem::take(&mut self.is_excused) {
            self.restart_at = failures.needs_restart.then_some(seen.now);
            return;
        }

        if failures.needs_restart {
            let pause = PAUSE_MIN.0.saturating_mul(PAUSE_FACTOR.saturating_pow(self.pauses));
            let pause = Millis(pause).min(PAUSE_MAX).min(limits.restarts_within);
            self.restart_at = Some(after(failures.since, pause));
            self.pauses = self.pauses.saturating_add(1);
        }

        // However often a unit crashes on a failed file system, that is one failure.
        let by_systemd = if seen.file_system_failure.is_some() { 0 } else { failures.restarts_by_systemd };
        self.charge(by_systemd.saturating_add(failures.needs_restart.into()), &failures, limits);
    }

    fn charge(&mut self, count: u32, failures: &UncountedFailures, limits: Supervision) {
        let Supervision { restarts_max, restarts_within, .. } = limits;
        let worked_for = std::mem::take(&mut self.worked_for);
        let is_loop = count == 1 && !self.restarts.is_empty();

        let kept_max = restarts_max.saturating_add(1);
        self.restarts.extend((0..count.min(kept_max)).map(|_| failures.since));
        self.keep_newest(kept_max);

        let is_exhausted = count > 0 && self.restarts.len() > restarts_max as usize;
        if is_exhausted && (self.exhaustion.is_none() || failures.needs_restart) {
            let why = &failures.why;
            self.exhaust(format!("no restart left (at most {restarts_max} in {restarts_within}): {why}"));
        }

        // A service in a crash loop must outlast the time between its crashes by far.
        if is_loop && let Some(exhaustion) = &mut self.exhaustion {
            exhaustion.recovery = exhaustion.recovery.max(after(worked_for, worked_for).min(restarts_within));
        }
    }

    fn keep_newest(&mut self, count: u32) {
        self.restarts.drain(..self.restarts.len().saturating_sub(count as usize));
    }

    pub(super) fn note_not_working(&mut self, now: Millis) {
        if let Some(since) = self.works_since.take() {
            self.worked_for = Millis(now.0.saturating_sub(since.0));
        }
    }

    /// Called in each step in which all units are active and all checks pass.
    ///
    /// Only here do restarts stop counting. Otherwise a start that fails slowly would never use them up.
    pub(super) fn note_working(&mut self, seen: &ServiceObservation<'_>) {
        let since = *self.works_since.get_or_insert(seen.now);
        let has_worked_for = |time| has_lasted(since, time, seen.now);
        self.restart_at = None;

        if has_worked_for(RECOVERY_MIN) {
            self.is_excused = false;
        }
        self.exhaustion.take_if(|it| has_worked_for(it.recovery));

        if let (None, Some(Supervision { restarts_max, restarts_within, .. })) =
            (&self.exhaustion, seen.limits)
        {
            self.restarts.retain(|at| !has_lasted(*at, restarts_within, seen.now));
            self.keep_newest(restarts_max.max(1));
            self.pauses = self.pauses.min(u32::try_from(self.restarts.len()).unwrap_or(u32::MAX));
        }
    }
}
