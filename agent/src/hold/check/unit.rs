//! Runs a one-shot unit as a check.

use super::failure::Failure;
use crate::hold::system::systemd::{self, JobResult, SystemdError, UnitResult};
use std::time::Duration;
use vocabulary::UnitName;

pub(super) fn run(name: &UnitName, timeout: Duration) -> Result<(), Failure> {
    match systemd::run_once(name, timeout) {
        Ok(()) => Ok(()),
        Err(SystemdError::StillStarting { .. }) => Err(stop_overdue(name, timeout)),
        Err(SystemdError::StartFailed { result, .. }) => Err(judge_result(name, &result)),
        Err(error) => Err(Failure::NotAsked(error.to_string())),
    }
}

fn stop_overdue(name: &UnitName, timeout: Duration) -> Failure {
    match systemd::stop(name) {
        // A program that waits for a hung service may not even end.
        Ok(()) | Err(SystemdError::StillRunning { .. } | SystemdError::ProcessesLeft { .. }) => {
            Failure::BadAnswer(format!("no result in {timeout:?}; see `journalctl -u {name}`"))
        }
        // It may be systemd that is overdue.
        Err(error) => Failure::NotAsked(error.to_string()),
    }
}

fn judge_result(name: &UnitName, job_result: &JobResult) -> Failure {
    let ended = format!("its result is \"{}\"; see `journalctl -u {name}`", job_result.as_str());
    match job_result {
        JobResult::Canceled => return Failure::NotAsked(ended),
        JobResult::Done | JobResult::Skipped | JobResult::Other(_) => return Failure::BadAnswer(ended),
        JobResult::Failed => {}
    }

    // Only the unit's own result shows why its job has failed.
    match systemd::read_failure(name) {
        Ok(Some(failure)) if failure.has_executed_nothing => Failure::NotAsked(format!(
            "systemd cannot execute the program of {name}; see `journalctl -u {name}`"
        )),
        Ok(Some(failure)) if is_fault_of_node(&failure.result) => {
            Failure::NotAsked(failure.result.describe(name.as_str()))
        }
        Ok(Some(_) | None) => Failure::BadAnswer(ended),
        Err(error) => Failure::NotAsked(error.to_string()),
    }
}

/// True if systemd could not start the unit's program, or the kernel has killed it for lack of memory.
fn is_fault_of_node(result: &UnitResult) -> bool {
    match result {
        UnitResult::Resources | UnitResult::StartLimitHit | UnitResult::OomKill => true,
        UnitResult::Success | UnitResult::ExitCode | UnitResult::Other(_) => false,
    }
}
