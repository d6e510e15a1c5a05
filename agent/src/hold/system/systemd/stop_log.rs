//! Remembers from systemd's signals which units a stop job has ended, unless the holder asked for that job. It sends no request.
//!
//! A unit's properties cannot show this. systemd unloads an inactive unit and forgets them, and a daemon that announces its own exit with
//! `STOPPING=1` leaves the same timestamps as one that was stopped. `JobRemoved` does not name the job's type either. But if the unit has
//! changed, systemd sends its properties right before that signal (`bus_job_send_removed_signal` in its src/core/dbus-job.c).
//!
//! A stop that ends while the holder has no connection is missed, and so counts as an exit.

use super::wire::{Body, unit_path};
use super::{JobResult, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Instant;
use vocabulary::UnitName;
use zbus::OwnedVariant;

/// Stops that are remembered, of all units of the system. The oldest is dropped first.
const STOPS_MAX: usize = 1024;
/// The holder's own jobs that are remembered. The oldest is dropped first.
const OWN_JOBS_MAX: usize = 1024;

static LOG: Mutex<StopLog> = Mutex::new(StopLog {
    last_change: None,
    own_requests: 0,
    own_jobs: BTreeSet::new(),
    stops: BTreeMap::new(),
});

struct StopLog {
    /// The newest `PropertiesChanged` since the last signal about a job, with its object's path. It is decoded only if a job ends with it.
    last_change: Option<(String, Body)>,
    /// The holder's requests for a stop that are under way.
    own_requests: usize,
    own_jobs: BTreeSet<u32>,
    /// Each unit's newest stop.
    stops: BTreeMap<String, Stop>,
}

struct Stop {
    cause: StopCause,
    ended_at: Instant,
    /// When the unit was started again.
    expired_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopCause {
    /// Not looked into yet. `started_at` is when the unit had begun to start, in microseconds of the monotonic clock.
    Unknown {
        started_at: u64,
    },
    Request,
    /// A unit that it is bound to has gone down.
    Binding,
}

pub(super) struct EndedJob<'a> {
    pub(super) id: u32,
    pub(super) unit: &'a str,
    pub(super) result: &'a JobResult,
    /// The unit's previous job was cancelled, as a start is by a stop.
    pub(super) follows_cancellation: bool,
}

/// A unit's properties at the end of a job. Times are microseconds of the monotonic clock.
struct UnitChange {
    is_down: bool,
    /// When a start last tested the unit's conditions, or else when it last left the inactive state.
    started_at: u64,
    active_at: u64,
}

pub(super) fn note_change(path: String, body: Body) {
    lock(&LOG).last_change = Some((path, body));
}

pub(super) fn note_new_job(id: u32) {
    let mut log = lock(&LOG);
    log.last_change = None;

    if log.own_requests > 0 {
        log.own_jobs.insert(id);
    }
    if log.own_jobs.len() > OWN_JOBS_MAX {
        log.own_jobs.pop_first();
    }
}

pub(super) fn note_ended_job(job: &EndedJob<'_>) {
    let last_change = lock(&LOG).last_change.take();
    // A job that has changed nothing, such as a second stop, leaves the unit's last stop in force.
    let Some((_, body)) = last_change.filter(|(path, _)| *path == unit_path(job.unit)) else { return };
    let is_watchable = job.unit.parse::<UnitName>().is_ok();

    match UnitChange::decode(&body) {
        Some(change) if is_watchable && !is_own_job(job.id) && change.shows_stop(job) => {
            lock(&LOG).add(job.unit, StopCause::Unknown { started_at: change.started_at });
        }
        Some(_) | None => expire(job.unit, Instant::now()),
    }
}

/// The jobs that systemd announces during `request` count as the holder's own.
pub(super) fn with_own_jobs<T>(request: impl FnOnce() -> T) -> T {
    lock(&LOG).own_requests += 1;
    let result = request();
    lock(&LOG).own_requests -= 1;
    result
}

pub(super) fn is_own_job(id: u32) -> bool {
    lock(&LOG).own_jobs.contains(&id)
}

/// The unit's last stop, unless it was started again before `as_of`.
pub(super) fn find(unit: &str, as_of: Instant) -> Option<StopCause> {
    let log = lock(&LOG);
    let stop = log.stops.get(unit)?;
    stop.expired_at.is_none_or(|at| at > as_of).then_some(stop.cause)
}

pub(super) fn set_cause(unit: &str, cause: StopCause) {
    if let Some(stop) = lock(&LOG).stops.get_mut(unit) {
        stop.cause = cause;
    }
}

/// Records that the unit ran, or was being started, at this time.
pub(super) fn expire(unit: &str, at: Instant) {
    if let Some(stop) = lock(&LOG).stops.get_mut(unit).filter(|it| it.ended_at < at) {
        stop.expired_at.get_or_insert(at);
    }
}

impl StopLog {
    fn add(&mut self, unit: &str, cause: StopCause) {
        self.stops.insert(unit.to_owned(), Stop { cause, ended_at: Instant::now(), expired_at: None });

        if self.stops.len() > STOPS_MAX {
            let oldest = self.stops.values().map(|it| it.ended_at).min();
            self.stops.retain(|_, it| Some(it.ended_at) != oldest);
        }
    }
}

impl UnitChange {
    /// `None` if the signal is not about the interface `Unit`.
    fn decode(body: &Body) -> Option<UnitChange> {
        type Signal = (String, BTreeMap<String, OwnedVariant>, Vec<String>);
        let (_interface, properties, _invalidated): Signal = body.decode("PropertiesChanged").ok()?;
        let time = |name: &str| u64::try_from(properties.get(name)?).ok();

        Some(UnitChange {
            is_down: ["inactive", "failed"].contains(&<&str>::try_from(properties.get("ActiveState")?).ok()?),
            started_at: time("ConditionTimestampMonotonic")?.max(time("InactiveExitTimestampMonotonic")?),
            active_at: time("ActiveEnterTimestampMonotonic")?,
        })
    }

    /// A start can also be `done` and leave its unit down: if a condition is false, or the program ends at once.
    fn shows_stop(&self, job: &EndedJob<'_>) -> bool {
        let had_become_active = self.active_at >= self.started_at;
        *job.result == JobResult::Done && self.is_down && (had_become_active || job.follows_cancellation)
    }
}
