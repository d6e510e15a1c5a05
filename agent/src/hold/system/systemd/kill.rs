//! Ends a unit by force, however long its file would let it take.
//!
//! `KillUnit` would also kill a running stop command, and leave undone what that cleans up. So the holder sends the signals itself.

use super::state::State;
use super::{SystemdError, cgroup, jobs, lock, properties};
use crate::node::process::Process;
use std::collections::BTreeMap;
use std::sync::Mutex;
use vocabulary::UnitName;

/// Processes of one unit that one call kills. The holder calls again while any are left.
const PROCESSES_MAX: usize = 1 << 16;

/// By unit: the invocation whose processes were killed last.
static KILLED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Kills the processes of the unit and its members, and then stops them as usual.
pub(crate) fn kill(unit: &UnitName) -> Result<(), SystemdError> {
    let (groups, states) = jobs::read_group(unit)?;
    let in_use = groups.iter().flat_map(|it| states.of_group(it));

    for service in in_use.filter(|it| it.is_in_use() && it.id.ends_with(".service")) {
        kill_service(service)?;
    }
    jobs::stop(unit)
}

pub(super) fn was_killed(unit: &str, invocation: &str) -> bool {
    lock(&KILLED).get(unit).is_some_and(|it| it == invocation)
}

fn kill_service(State { id, invocation, .. }: &State) -> Result<(), SystemdError> {
    // The unit of a connection has no invocation here, and a new name each time.
    if !invocation.is_empty() {
        lock(&KILLED).insert(id.clone(), invocation.clone());
    }

    // Listed first: a stop command that begins afterwards is not among them, and one that has begun is named below.
    let slice: String = properties::of_unit(id, "Service", "Slice")?;
    let processes = cgroup::processes(id, &slice, PROCESSES_MAX)?.into_iter().map(Process);
    let stop_command = stop_command(id)?;

    // Sorted out before the first signal, which may give a process another parent.
    let to_kill =
        Vec::from_iter(processes.filter(|it| !stop_command.is_some_and(|root| it.descends_from(root))));
    to_kill.into_iter().try_for_each(|process| {
        process.kill().map_err(|error| SystemdError::NotKilled {
            unit: id.clone(),
            process: process.0,
            reason: error.to_string(),
        })
    })
}

/// The running `ExecStop=` or `ExecStopPost=`.
fn stop_command(unit: &str) -> Result<Option<Process>, SystemdError> {
    let sub_state: String = properties::of_unit(unit, "Unit", "SubState")?;
    let process: u32 = properties::of_unit(unit, "Service", "ControlPID")?;

    let is_stop_command = ["stop", "stop-post"].contains(&sub_state.as_str()) && process != 0;
    Ok(is_stop_command.then_some(Process(process)))
}
