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

/// Stops the unit. If that takes too long, the error tells whether the processes that a kill would end have done anything meanwhile.
pub(crate) fn stop_and_watch(unit: &UnitName) -> Result<(), SystemdError> {
    // A stop must not fail for a reading that only a kill would need.
    let work_before = work_of(unit).ok().flatten();

    match jobs::stop(unit) {
        Err(SystemdError::StillRunning { unit: id })
            if work_before.is_some() && work_of(unit)? == work_before =>
        {
            Err(SystemdError::Stalled { unit: id })
        }
        result => result,
    }
}

/// `None` if there is nothing to kill, or a process waits for a disk.
fn work_of(unit: &UnitName) -> Result<Option<BTreeMap<Process, Work>>, SystemdError> {
    let mut processes = vec![];
    for (service, _) in services_in_use(unit)? {
        processes.extend(processes_to_kill(&service)?);
    }

    let work = processes.into_iter().map(|it| Some((it, it.work()?))).collect::<Option<BTreeMap<_, _>>>();
    Ok(work.filter(|it| !it.is_empty()))
}

/// Kills the processes of the unit and its members, and then stops them as usual.
pub(crate) fn kill(unit: &UnitName) -> Result<(), SystemdError> {
    for (service, invocation) in services_in_use(unit)? {
        kill_service(&service, invocation)?;
    }
    jobs::stop(unit)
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

    processes_to_kill(id)?.into_iter().try_for_each(|process| {
        process.kill().map_err(|error| SystemdError::NotKilled {
            unit: id.to_owned(),
            process: process.0,
            reason: error.to_string(),
        })
    })
}

/// All but a stop command and its children. They are sorted out before the first signal, which may give a process another parent.
fn processes_to_kill(id: &str) -> Result<Vec<Process>, SystemdError> {
    // Listed first: a stop command that begins afterwards is not among them, and one that has begun is named below.
    let slice: String = properties::of_unit(id, "Service", "Slice")?;
    let processes = cgroup::processes(id, &slice, PROCESSES_MAX)?.into_iter().map(Process);
    let stop_command = stop_command(id)?;

    Ok(processes.filter(|it| !stop_command.is_some_and(|root| it.descends_from(root))).collect())
}

/// The running `ExecStop=` or `ExecStopPost=`.
fn stop_command(unit: &str) -> Result<Option<Process>, SystemdError> {
    let sub_state: String = properties::of_unit(unit, "Unit", "SubState")?;
    let process: u32 = properties::of_unit(unit, "Service", "ControlPID")?;

    let is_stop_command = ["stop", "stop-post"].contains(&sub_state.as_str()) && process != 0;
    Ok(is_stop_command.then_some(Process(process)))
}
