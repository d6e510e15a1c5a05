//! Ends a unit by force, however long its file would let it take, and tells whether a stop makes progress without that.
//!
//! `KillUnit` would also kill a running stop command, and leave undone what that cleans up. So the holder sends the signals itself.

use super::{SystemdError, cgroup, jobs, lock, properties};
use crate::node::process::{Process, Work};
use std::collections::BTreeMap;
use std::sync::Mutex;
use vocabulary::UnitName;

/// Processes of one unit that one call kills. The holder calls again while any are left.
const PROCESSES_MAX: usize = 1 << 16;

/// By unit: the invocation whose processes were killed last.
static KILLED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// What shows that a stop makes progress.
#[derive(Default, PartialEq, Eq)]
struct StopWork {
    of_service: BTreeMap<Process, Work>,
    /// Only its writes count, because a stop command that waits for a deadlocked service polls it.
    written_by_stop_command: u64,
}

/// A service's processes. They are sorted before the first signal, which may give a process another parent.
struct ServiceProcesses {
    /// A running `ExecStop=` or `ExecStopPost=`, and its children.
    of_stop_command: Vec<Process>,
    others: Vec<Process>,
}

/// Stops the unit. If that takes too long, the error tells whether its processes have done anything meanwhile.
pub(crate) fn stop_and_watch(unit: &UnitName) -> Result<(), SystemdError> {
    // A stop must not fail for a reading that only a kill would need.
    let work_before = work_of(unit).ok().flatten();

    match jobs::stop(unit) {
        Err(SystemdError::StillRunning { unit: id })
            if work_before.is_some() && work_of(unit)? == work_before && has_begun_to_stop(unit)? =>
        {
            Err(SystemdError::Stalled { unit: id })
        }
        result => result,
    }
}

/// A unit whose stop job still waits for another has not been asked to end, so its being idle means nothing.
fn has_begun_to_stop(unit: &UnitName) -> Result<bool, SystemdError> {
    let (groups, states) = jobs::read_group(unit)?;
    Ok(groups.iter().flat_map(|it| states.of_group(it)).any(|it| it.active_state == "deactivating"))
}

/// `None` if there is nothing to kill, or a process waits for a disk.
fn work_of(unit: &UnitName) -> Result<Option<StopWork>, SystemdError> {
    let mut work = StopWork::default();
    for (service, _) in services_in_use(unit)? {
        let ServiceProcesses { of_stop_command, others } = processes_of(&service)?;
        if of_stop_command.iter().chain(&others).any(|it| it.waits_for_disk()) {
            return Ok(None);
        }

        work.of_service.extend(others.into_iter().filter_map(|it| Some((it, it.work()?))));
        let written = of_stop_command.into_iter().map(Process::written);
        work.written_by_stop_command = written.fold(work.written_by_stop_command, u64::wrapping_add);
    }

    Ok((!work.of_service.is_empty()).then_some(work))
}

/// Kills the processes of the unit and its members, and then stops them as usual.
pub(crate) fn kill(unit: &UnitName) -> Result<(), SystemdError> {
    kill_processes(unit)?;
    jobs::stop(unit)
}

/// Waits for nothing.
pub(crate) fn kill_processes(unit: &UnitName) -> Result<(), SystemdError> {
    services_in_use(unit)?
        .into_iter()
        .try_for_each(|(service, invocation)| kill_service(&service, invocation))
}

/// The id and the invocation of each.
fn services_in_use(unit: &UnitName) -> Result<Vec<(String, String)>, SystemdError> {
    let (groups, states) = jobs::read_group(unit)?;
    let all = groups.iter().flat_map(|it| states.of_group(it));

    let in_use = all.filter(|it| it.is_in_use() && it.id.ends_with(".service"));
    Ok(in_use.map(|it| (it.id.clone(), it.invocation.clone())).collect())
}

pub(super) fn was_killed(unit: &str, invocation: &str) -> bool {
    lock(&KILLED).get(unit).is_some_and(|it| it == invocation)
}

fn kill_service(id: &str, invocation: String) -> Result<(), SystemdError> {
    // The unit of a connection has no invocation here, and a new name each time.
    if !invocation.is_empty() {
        lock(&KILLED).insert(id.to_owned(), invocation);
    }

    processes_of(id)?.others.into_iter().try_for_each(|process| {
        process.kill().map_err(|error| SystemdError::NotKilled {
            unit: id.to_owned(),
            process: process.0,
            reason: error.to_string(),
        })
    })
}

fn processes_of(id: &str) -> Result<ServiceProcesses, SystemdError> {
    // Listed first: a stop command that begins afterwards is not among them, and one that has begun is named below.
    let slice: String = properties::of_unit(id, "Service", "Slice")?;
    let processes = cgroup::processes(id, &slice, PROCESSES_MAX)?.into_iter().map(Process);
    let stop_command = stop_command(id)?;

    let (of_stop_command, others) =
        processes.partition(|it| stop_command.is_some_and(|root| it.descends_from(root)));
    Ok(ServiceProcesses { of_stop_command, others })
}

/// The running `ExecStop=` or `ExecStopPost=`.
fn stop_command(unit: &str) -> Result<Option<Process>, SystemdError> {
    let sub_state: String = properties::of_unit(unit, "Unit", "SubState")?;
    let process: u32 = properties::of_unit(unit, "Service", "ControlPID")?;

    let is_stop_command = ["stop", "stop-post"].contains(&sub_state.as_str()) && process != 0;
    Ok(is_stop_command.then_some(Process(process)))
}
