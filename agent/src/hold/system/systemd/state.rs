//! Reads the present state of units, at the cost of one request if all of them are idle.
//!
//! A unit is *idle* if it is inactive and has no job and no process. Only a job can end that, and each job is either in systemd's list
//! or has been signalled as finished. So an idle unit is not asked for again until it has had a job. All other units are always asked for.
//! `PropertiesChanged` would not do: systemd holds that signal back while any of its clients is slow.

use super::bus::{self, Progress};
use super::group::Group;
use super::last_stop::{self, Failure};
use super::{ANSWER_MAX, SystemdError, cgroup, kill, lock, properties};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use zbus::OwnedObjectPath;

/// Failures that are remembered. Each failed connection of a socket with `Accept=yes` is a unit of its own.
const FAILURES_MAX: usize = 4096;

static IDLE: Mutex<Idle> =
    Mutex::new(Idle { as_of: Progress { generation: 0, jobs_finished: 0 }, units: BTreeSet::new() });
/// By unit, invocation and state. A reload erases these facts in systemd.
static FAILURES: Mutex<BTreeMap<[String; 3], Failure>> = Mutex::new(BTreeMap::new());

/// An entry of `ListUnits`: name, description, load state, active state, sub-state, followed unit, path, job id, job type, job path.
type ListedUnit =
    (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);
/// An entry of `ListJobs`: id, unit, type, state, path, the unit's path.
type ListedJob = (u32, String, String, String, OwnedObjectPath, OwnedObjectPath);

struct Idle {
    as_of: Progress,
    /// A template stands for all its instances.
    units: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) id: String,
    pub(super) active_state: String,
    pub(super) sub_state: String,
    pub(super) job: Option<UnitJob>,
    /// Empty for an inactive unit.
    pub(super) invocation: String,
    pub(super) has_processes_left: bool,
    /// Set if the unit is failed, or waits for its automatic restart.
    pub(super) failure: Option<Failure>,
}

#[derive(Clone, Debug)]
pub(super) struct UnitJob {
    pub(super) id: u32,
    /// Such as `start`. A `restart` turns into a `start` once the unit has stopped.
    pub(super) kind: String,
}

/// The units that are not idle, by name. A template's instances are listed under the template.
pub(super) struct States(BTreeMap<String, Vec<State>>);

pub(super) struct PendingJob {
    id: u32,
    pub(super) path: OwnedObjectPath,
    pub(super) unit: String,
    /// As in [`UnitJob::kind`].
    pub(super) kind: String,
    /// It has not begun.
    pub(super) is_waiting: bool,
}

impl PendingJob {
    fn listed((id, unit, kind, state, path, _): ListedJob) -> PendingJob {
        PendingJob { id, path, unit, kind, is_waiting: state == "waiting" }
    }
}

impl UnitJob {
    pub(super) fn stops_unit(&self) -> bool {
        self.kind == "stop" || self.kind == "restart"
    }
}

impl State {
    pub(super) fn is_active(&self) -> bool {
        ["active", "reloading", "refreshing"].contains(&self.active_state.as_str())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.active_state == "inactive" || self.is_failed()
    }

    pub(super) fn is_about_to_start(&self) -> bool {
        self.has_ended() && self.job.as_ref().is_some_and(|job| job.kind != "stop")
    }

    /// Neither running nor about to start, as far as systemd is concerned.
    pub(super) fn is_down(&self) -> bool {
        self.has_ended() && self.job.is_none()
    }

    pub(super) fn is_failed(&self) -> bool {
        self.active_state == "failed"
    }

    pub(super) fn waits_for_restart(&self) -> bool {
        self.sub_state.starts_with("auto-restart")
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.is_down() || self.has_processes_left
    }

    fn is_idle(&self) -> bool {
        !self.is_in_use() && !self.is_failed()
    }

    fn listed((id, _, _, active_state, sub_state, _, _, job_id, kind, _): ListedUnit) -> State {
        let job = (job_id != 0).then_some(UnitJob { id: job_id, kind });
        State { id, active_state, sub_state, job, ..State::default() }
    }

    /// Adds what the list of units does not show. `slice` is `None` for a connection's unit, which has no description.
    fn complete(mut self, slice: Option<&str>) -> Result<State, SystemdError> {
        if self.is_down() {
            let slice = match slice {
                Some(slice) => slice.to_owned(),
                None => properties::of_unit(&self.id, "Service", "Slice")?,
            };
            self.has_processes_left = cgroup::has_process(&self.id, &slice)?;
        }

        let is_open_connection = slice.is_none() && !self.is_failed();
        if self.active_state != "inactive" && !is_open_connection {
            let bytes: Vec<u8> = properties::of_unit(&self.id, "Unit", "InvocationID")?;
            self.invocation = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        }

        if self.is_failed() || self.waits_for_restart() {
            self.failure = Some(self.find_failure()?);
        }
        Ok(self)
    }

    fn find_failure(&self) -> Result<Failure, SystemdError> {
        let key = [self.id.clone(), self.invocation.clone(), self.active_state.clone()];
        if let Some(failure) = lock(&FAILURES).get(&key) {
            return Ok(failure.clone());
        }

        let failure = last_stop::failure(&self.id, kill::was_killed(&self.id, &self.invocation))?;
        let mut failures = lock(&FAILURES);
        failures.retain(|[unit, ..], _| *unit != self.id);
        if failures.len() < FAILURES_MAX {
            failures.insert(key, failure.clone());
        }
        Ok(failure)
    }
}

impl States {
    /// Reads the groups that `find_groups` returns. It is called once every earlier reload is known.
    pub(super) fn read(
        find_groups: impl FnOnce() -> Result<Vec<Arc<Group>>, SystemdError>,
    ) -> Result<(Vec<Arc<Group>>, States), SystemdError> {
        let pending = pending_jobs()?;
        let groups = find_groups()?;

        let mut idle = lock(&IDLE);
        idle.catch_up(&pending);
        let as_of = idle.as_of;
        let units = groups.iter().flat_map(|it| it.units()).filter(|it| !idle.units.contains(&it.id));
        let slices = BTreeMap::from_iter(units.map(|it| (it.id.as_str(), it.slice.as_str())));
        let templates = groups.iter().flat_map(|it| &it.templates).filter(|it| !idle.units.contains(*it));
        let templates = BTreeSet::from_iter(templates);
        drop(idle);

        let mut states = BTreeMap::new();
        for ((unit, slice), state) in slices.iter().zip(list(&Vec::from_iter(slices.keys().copied()))?) {
            states.insert((*unit).to_owned(), vec![state.complete(Some(slice))?]);
        }
        for template in templates {
            states.insert(template.clone(), instances(template)?);
        }

        let mut idle = lock(&IDLE);
        let is_current = bus::progress() == as_of;
        for (name, states) in &mut states {
            states.retain(|it| !it.is_idle());
            if states.is_empty() && is_current {
                idle.units.insert(name.clone());
            }
        }
        drop(idle);
        Ok((groups, States(states)))
    }

    /// `None` if the unit is idle.
    pub(super) fn of_unit(&self, id: &str) -> Option<&State> {
        self.0.get(id)?.first()
    }

    /// The group's units that are not idle, its own unit first.
    pub(super) fn of_group<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a State> {
        let names = group.units().map(|it| &it.id).chain(&group.templates);
        names.filter_map(|name| self.0.get(name)).flatten()
    }
}

impl Idle {
    fn catch_up(&mut self, pending: &[PendingJob]) {
        let (progress, changed) = bus::units_changed_since(self.as_of);
        self.as_of = progress;
        let Some(changed) = changed else { return self.units.clear() };

        for unit in changed.iter().chain(pending.iter().map(|job| &job.unit)) {
            self.units.remove(unit);
            if let Some((prefix, _)) = unit.split_once('@') {
                self.units.remove(&format!("{prefix}@.service"));
            }
        }
    }
}

pub(super) fn pending_jobs() -> Result<Vec<PendingJob>, SystemdError> {
    let jobs: Vec<ListedJob> = bus::call_manager("ListJobs", &(), ANSWER_MAX)?.decode("ListJobs")?;
    Ok(jobs.into_iter().map(PendingJob::listed).collect())
}

/// The jobs that must finish before this one can begin.
pub(super) fn jobs_before(job: &PendingJob) -> Result<Vec<PendingJob>, SystemdError> {
    let jobs: Vec<ListedJob> =
        bus::call_manager("GetJobBefore", &job.id, ANSWER_MAX)?.decode("GetJobBefore")?;
    Ok(jobs.into_iter().map(PendingJob::listed).collect())
}

/// What systemd's list shows of one unit of any type: no invocation, processes or failure.
pub(super) fn listed(unit: &str) -> Result<State, SystemdError> {
    Ok(list(&[unit])?.pop().unwrap_or_default())
}

/// One state for each unit, in their order.
fn list(units: &[&str]) -> Result<Vec<State>, SystemdError> {
    const METHOD: &str = "ListUnitsByNames";
    if units.is_empty() {
        return Ok(vec![]);
    }
    let listed: Vec<ListedUnit> = bus::call_manager(METHOD, &(units,), ANSWER_MAX)?.decode(METHOD)?;
    if listed.len() != units.len() {
        return Err(SystemdError::malformed(METHOD, &"a unit is missing from the answer"));
    }
    Ok(listed.into_iter().map(State::listed).collect())
}

fn instances(template: &str) -> Result<Vec<State>, SystemdError> {
    const METHOD: &str = "ListUnitsByPatterns";
    let (any_state, patterns) = (Vec::<String>::new(), vec![template.replace("@.", "@*.")]);
    let listed: Vec<ListedUnit> =
        bus::call_manager(METHOD, &(any_state, patterns), ANSWER_MAX)?.decode(METHOD)?;
    listed.into_iter().map(|it| State::listed(it).complete(None)).collect()
}
