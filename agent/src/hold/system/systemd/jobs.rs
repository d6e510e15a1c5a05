//! Starts and stops units, and waits for systemd's signal that the job has finished.

mod ordering;

pub(crate) use ordering::set_instances;

use super::description::{self, Description};
use super::group::{Group, group};
use super::state::{self, State, States};
use super::{JobResult, REQUEST_MAX, SystemdError, bus, stop_log};
use crate::hold::log_line;
use ordering::NeighbourOrder;
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::UnitName;
use zbus::OwnedObjectPath;

/// How long one call waits for a start. The job continues afterwards.
const START_MAX: Duration = Duration::from_secs(600);
/// How long one call waits for a stop. The job continues afterwards.
const STOP_MAX: Duration = Duration::from_millis(holder::STOP_MAX.0);
/// Rounds of stop requests in one call. A socket or a timer may start one more unit while it is being stopped.
const STOP_ROUNDS_MAX: usize = 3;
/// How long a job may wait for a neighbour's. No signal shows that it does. Lower: more questions to systemd during a long job.
const ORDER_CHECKED_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MountProgress {
    Mounted,
    Pending,
}

struct Job {
    unit: String,
    path: OwnedObjectPath,
    /// The generation in which the job was last known to exist.
    generation: u64,
}

enum JobOutcome {
    Finished(JobResult),
    /// The job has finished while there was no connection.
    Missed,
    Pending,
}

/// Starts the unit. First it clears the failed states in its group, and systemd's counts of starts and restarts.
///
/// If the group `has_failed_stop`, its failed states stay: should systemd refuse the start, they are what an operator resets.
pub(crate) fn start(unit: &UnitName, has_failed_stop: bool) -> Result<(), SystemdError> {
    let (groups, states) = read_group(unit)?;
    let in_use = Vec::from_iter(groups.iter().flat_map(|it| states.of_group(it)));

    // The starts of a unit that has always ended cleanly count against its start limit too.
    let described = groups.iter().flat_map(|it| it.units()).map(|it| &it.id);
    let idle = described.filter(|id| states.of_unit(id).is_none());
    let ended = in_use.iter().filter(|it| it.has_ended() || it.waits_for_restart());
    let ended = ended.filter(|it| !(has_failed_stop && it.is_failed())).map(|it| &it.id);
    for id in idle.chain(ended) {
        // systemd refuses if it has unloaded the unit, and then has no counts either.
        ignore_refusal(reset_failed(id))?;
        stop_log::expire(id, Instant::now());
    }

    // A mere start would end in an automatic restart, so that one crash counted twice. Older versions would also wait for `RestartSec=`.
    for waiting in in_use.iter().filter(|it| it.waits_for_restart()) {
        ignore_refusal(Job::enqueue("RestartUnit", &waiting.id, REQUEST_MAX).map(drop))?;
    }
    run("StartUnit", unit.as_str(), START_MAX)
}

/// Runs a one-shot unit, also if it has `RemainAfterExit=`. `limit` begins once systemd has taken the job, which continues after it.
pub(crate) fn run_once(unit: &UnitName, limit: Duration) -> Result<(), SystemdError> {
    run("RestartUnit", unit.as_str(), limit)
}

/// Stops the unit and its members, and cancels their pending starts. A unit whose stop fails stays `failed`, which is no error here.
pub(crate) fn stop(unit: &UnitName) -> Result<(), SystemdError> {
    let deadline = Instant::now() + STOP_MAX;
    group(unit)?.units().try_for_each(|it| description::look_for_new_parts(it))?;

    let mut refusal = None;
    let mut rounds = 0;
    loop {
        let (groups, states) = read_group(unit)?;
        let running = Vec::from_iter(groups.iter().flat_map(|it| stop_order(it, &states)));
        let Some(first) = running.first() else {
            let left = groups.iter().flat_map(|it| states.of_group(it)).find(|it| it.has_processes_left);
            return left.map_or(Ok(()), |it| Err(SystemdError::ProcessesLeft { unit: it.id.clone() }));
        };
        if rounds == STOP_ROUNDS_MAX || Instant::now() >= deadline {
            return Err(refusal.unwrap_or_else(|| SystemdError::StillRunning { unit: first.id.clone() }));
        }
        rounds += 1;

        let mut jobs = vec![];
        for state in running {
            match Job::enqueue_stop(&state.id) {
                Ok(job) => jobs.push(job),
                // It may have ended meanwhile, or have `RefuseManualStop=` and end with another unit.
                Err(error @ SystemdError::Refused { .. }) => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }
        for job in jobs {
            job.wait(deadline)?;
        }
    }
}

/// Starts a mount unit, and waits up to `limit`. After a failure the unit is ready for another attempt.
pub(crate) fn start_mount(name: &str, limit: Duration) -> Result<MountProgress, SystemdError> {
    match run("StartUnit", name, limit) {
        Ok(()) => Ok(MountProgress::Mounted),
        Err(SystemdError::StillStarting { .. }) => Ok(MountProgress::Pending),
        Err(error @ SystemdError::StartFailed { .. }) if state::listed(name)?.is_failed() => {
            reset_failed(name).and(Err(error))
        }
        Err(error) => Err(error),
    }
}

/// Stops a mount unit, and cancels a pending start.
pub(crate) fn stop_mount(name: &str) -> Result<(), SystemdError> {
    if state::listed(name)?.is_down() {
        return Ok(());
    }
    Job::enqueue_stop(name)?.wait(Instant::now() + STOP_MAX)?;
    if state::listed(name)?.is_down() {
        Ok(())
    } else {
        Err(SystemdError::StillRunning { unit: name.to_owned() })
    }
}

pub(super) fn read_group(unit: &UnitName) -> Result<(Vec<Arc<Group>>, States), SystemdError> {
    States::read(|| Ok(vec![group(unit)?]))
}

/// The group's running units: first the triggers, so that they start nothing more, and each unit before those that it is `After=`.
/// systemd orders only the jobs that it already has.
fn stop_order<'a>(group: &'a Group, states: &'a States) -> Vec<&'a State> {
    let described = |state: &State| group.units().find(|it| it.id == state.id);
    let has =
        |state: &State, test: &dyn Fn(&Description) -> bool| described(state).is_some_and(|it| test(it));
    let running = states.of_group(group).filter(|it| !it.is_down());
    let (mut order, mut rest): (Vec<_>, Vec<_>) = running.partition(|it| has(it, &Description::is_trigger));

    while !rest.is_empty() {
        let is_needed = |unit: &State| rest.iter().any(|other| has(other, &|it| it.after.contains(&unit.id)));
        let next = rest.iter().position(|it| !is_needed(it)).unwrap_or(0);
        order.push(rest.remove(next));
    }
    order
}

fn reset_failed(unit: &str) -> Result<(), SystemdError> {
    bus::call_manager("ResetFailedUnit", &unit, REQUEST_MAX).map(drop)
}

fn ignore_refusal(result: Result<(), SystemdError>) -> Result<(), SystemdError> {
    if matches!(result, Err(SystemdError::Refused { .. })) { Ok(()) } else { result }
}

/// Runs a job that starts the unit.
fn run(method: &'static str, unit: &str, limit: Duration) -> Result<(), SystemdError> {
    let failed = |result| Err(SystemdError::StartFailed { unit: unit.to_owned(), result });
    let job = Job::enqueue(method, unit, REQUEST_MAX)?;
    match job.wait(Instant::now() + limit)? {
        JobOutcome::Finished(JobResult::Done | JobResult::Skipped) => Ok(()),
        JobOutcome::Finished(result) => failed(result),
        JobOutcome::Missed => {
            let state = state::listed(unit)?;
            let has_run_once = !state.is_failed() && description::describe(unit)?.is_one_shot;
            if state.active_state == "active" || has_run_once {
                Ok(())
            } else if state.is_failed() {
                failed(JobResult::Failed)
            } else {
                failed(JobResult::Other(state.active_state))
            }
        }
        JobOutcome::Pending => Err(SystemdError::StillStarting { unit: unit.to_owned(), waited: limit }),
    }
}

impl Job {
    fn enqueue(method: &'static str, unit: &str, limit: Duration) -> Result<Job, SystemdError> {
        let generation = bus::generation();
        let path = bus::call_manager(method, &(unit, "replace"), limit)?.decode(method)?;
        Ok(Job { unit: unit.to_owned(), path, generation })
    }

    /// The stop counts as the holder's own, and so do those of the units that systemd stops with this one.
    fn enqueue_stop(unit: &str) -> Result<Job, SystemdError> {
        stop_log::with_own_jobs(|| {
            let job = Job::enqueue("StopUnit", unit, STOP_MAX)?;
            // systemd announces the other units' jobs after its reply, but before it answers again.
            state::pending_jobs().ok();
            Ok(job)
        })
    }

    fn wait(mut self, deadline: Instant) -> Result<JobOutcome, SystemdError> {
        // Most jobs finish before the first check, and cost no question about their order.
        let mut may_be_ordered = ordering::has_neighbours();
        let mut has_logged = false;

        loop {
            let next_check = Instant::now() + ORDER_CHECKED_EVERY;
            let until = if may_be_ordered { deadline.min(next_check) } else { deadline };

            if let Some(result) = bus::job_result(&self.path, self.generation, until) {
                return Ok(JobOutcome::Finished(result));
            }
            if Instant::now() >= deadline {
                return Ok(JobOutcome::Pending);
            }

            // The job goes on whether or not systemd answers these questions.
            match ordering::release_jobs_of(&self.unit) {
                Ok(order) => may_be_ordered = order == NeighbourOrder::Present,
                Err(_) if has_logged => {}
                Err(error) => {
                    log_line(format_args!("{} may have to wait for another instance: {error}", self.unit));
                    has_logged = true;
                }
            }

            // systemd may have reloaded or re-executed. A job keeps its path through both.
            let generation = bus::generation();
            match state::pending_jobs() {
                Ok(jobs) if jobs.iter().any(|it| it.path == self.path) => self.generation = generation,
                Ok(_) => {
                    let result = bus::job_result(&self.path, generation, Instant::now());
                    return Ok(result.map_or(JobOutcome::Missed, JobOutcome::Finished));
                }
                // It is still at it.
                Err(SystemdError::NoAnswer { .. } | SystemdError::Unreachable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
}
