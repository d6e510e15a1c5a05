//! The holder's requests to systemd, over one D-Bus connection to its private socket. Any thread may call these functions.
//!
//! A unit that a service names is started, read and stopped together with its *members*: the units that it starts ([`group`]).

mod bus;
mod cgroup;
mod description;
mod ending;
mod group;
mod jobs;
mod kill;
mod last_stop;
mod properties;
mod reading;
mod restarts;
mod results;
mod state;
mod stop_log;
mod stop_request;
mod wire;

pub(crate) use bus::{expect_responsive, generation, on_shutdown};
pub(crate) use description::{Condition, Description, describe};
pub(crate) use group::{Group, LeftOut, group, is_node_unit_name};
pub(crate) use jobs::{MountProgress, run_once, set_instances, start, start_mount, stop, stop_mount};
pub(crate) use kill::{kill, kill_processes, stop_and_watch};
pub(crate) use reading::{read, read_failure, unstarted_helpers};
pub(crate) use results::{JobResult, UnitResult};

use std::path::PathBuf;
use std::time::Duration;

/// Timeout for a question. Higher: a stalled systemd is noticed later. Lower: a reload counts as a stall.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Timeout for a request that changes something. A reload on a large, busy system takes seconds.
const REQUEST_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SystemdError {
    #[error("cannot connect to systemd: {reason}; run this as root, and check that systemd runs")]
    Unreachable { reason: String },
    #[error("systemd has not answered for {} s; see `journalctl _PID=1`", .waited.as_secs())]
    NoAnswer { waited: Duration },
    #[error("systemd refuses {request}: {reason}; see `journalctl _PID=1`")]
    Refused { request: &'static str, reason: String },
    #[error("cannot exchange {what} with systemd: {reason}; report this with `systemctl --version`")]
    Malformed { what: &'static str, reason: String },
    #[error("cannot read {}: {reason}; check that the control groups are mounted", .path.display())]
    ControlGroup { path: PathBuf, reason: String },
    #[error("{unit} did not start ({}); see `journalctl -u '{unit}'`", .result.as_str())]
    StartFailed { unit: String, result: JobResult },
    #[error("{unit} has not finished starting in {waited:?}; see `journalctl -u '{unit}'`")]
    StillStarting { unit: String, waited: Duration },
    #[error("{unit} has not stopped yet; see `systemctl status '{unit}'`")]
    StillRunning { unit: String },
    #[error("{unit} has not stopped yet, and its processes are idle; see `systemctl status '{unit}'`")]
    Stalled { unit: String },
    #[error(
        "{unit} has stopped and left processes behind; end them (`systemctl status '{unit}'`), and check its KillMode="
    )]
    ProcessesLeft { unit: String },
    #[error("cannot kill process {process} of {unit}: {reason}; see `systemctl status '{unit}'`")]
    NotKilled { unit: String, process: u32, reason: String },
}

impl SystemdError {
    fn malformed(what: &'static str, reason: &impl ToString) -> SystemdError {
        SystemdError::Malformed { what, reason: reason.to_string() }
    }
}

impl From<SystemdError> for String {
    fn from(error: SystemdError) -> String {
        error.to_string()
    }
}

pub(crate) fn reload() -> Result<(), SystemdError> {
    bus::call_manager("Reload", &(), REQUEST_MAX).map(drop)
}

pub(crate) fn is_shutting_down() -> Result<bool, SystemdError> {
    Ok(properties::of_manager::<String>("SystemState")? == "stopping")
}

/// `None` if the unit is no service, or has no main process.
pub(crate) fn main_pid(unit: &Description) -> Result<Option<u32>, SystemdError> {
    if !unit.id.ends_with(".service") {
        return Ok(None);
    }
    let pid = properties::of_unit(&unit.id, "Service", "MainPID")?;
    Ok((pid != 0).then_some(pid))
}

/// Up to `count_max` processes of the unit's control group.
pub(crate) fn processes(unit: &Description, count_max: usize) -> Result<Vec<u32>, SystemdError> {
    cgroup::processes(&unit.id, &unit.slice, count_max)
}

/// True for a socket that listens, or that will after the next boot.
pub(crate) fn is_enabled_or_active(unit: &str) -> Result<bool, SystemdError> {
    let file_state: String = properties::of_unit(unit, "Unit", "UnitFileState")?;
    Ok(file_state == "enabled" || state::listed(unit)?.is_active())
}

/// A panic ends the holder, so no thread ever meets a poisoned lock.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
