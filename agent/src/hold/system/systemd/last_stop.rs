//! Tells a failed stop from the other reasons for which a unit is `failed`.
//!
//! `Result` cannot: it names only the first failure, and is `exit-code` both for a failed `ExecStop=` and for a daemon that exits with 143.
//! The exit statuses of the commands can, until a reload erases them. All times are microseconds of the monotonic clock, and 0 is never.

use super::ending::{CLD_EXITED, RunTimes};
use super::properties::{ExecLine, Properties};
use super::{SystemdError, UnitResult};

/// systemd could not even execute the command: CHDIR, EXEC, GROUP, USER and NAMESPACE in systemd.exec(5), "Process Exit Codes".
const NOT_EXECUTED: [i32; 5] = [200, 203, 216, 217, 226];

/// How a unit has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) result: UnitResult,
    pub(super) is_failed_stop: bool,
    /// It has died while it was up, and not in its start.
    pub(super) had_come_up: bool,
    /// systemd could execute none of its commands, as when the program or the user is missing.
    pub(crate) has_executed_nothing: bool,
}

#[derive(Default)]
struct Run {
    /// `ExecStartPre=` and `ExecStart=`.
    start: Vec<Command>,
    stop: Vec<Command>,
    stop_post: Vec<Command>,
    /// The main process had ended when the stop began, or the holder has killed it. The stop command then finds nothing to stop.
    had_crashed: bool,
    success_statuses: Vec<i32>,
    stop_max: u64,
}

/// A command that has run since the unit's last start.
#[derive(Clone, Copy)]
struct Command {
    may_fail: bool,
    /// `None` if it was killed, or still runs.
    status: Option<i32>,
    took: u64,
}

/// `was_killed`: the holder has killed the processes of this run.
pub(super) fn failure(unit: &str, was_killed: bool) -> Result<Failure, SystemdError> {
    let mut all = Properties::of_unit(unit)?;

    // Older versions of systemd keep the statuses of earlier runs.
    let started_at: u64 = all.take("InactiveExitTimestampMonotonic")?;
    let mut commands = |name| {
        let lines: Vec<ExecLine> = all.take(name)?;
        Ok::<_, SystemdError>(Vec::from_iter(lines.iter().filter_map(|it| Command::since(started_at, it))))
    };
    let start = [commands("ExecStartPre")?, commands("ExecStart")?].concat();
    // A socket has `ExecStopPre=` in place of `ExecStop=`.
    let stop = [commands("ExecStop")?, commands("ExecStopPre")?].concat();
    let stop_post = commands("ExecStopPost")?;

    let main_exited_at: u64 = all.take("ExecMainExitTimestampMonotonic")?;
    let stop_began_at: u64 = all.take("ActiveExitTimestampMonotonic")?;
    let needs_main_process =
        all.take::<String>("Type")? != "oneshot" && !all.take::<bool>("RemainAfterExit")?;
    let (success_statuses, _signals): (Vec<i32>, Vec<i32>) = all.take("SuccessExitStatus")?;

    let run = Run {
        start,
        stop,
        stop_post,
        had_crashed: needs_main_process && (was_killed || (1..=stop_began_at).contains(&main_exited_at)),
        success_statuses,
        stop_max: all.take("TimeoutStopUSec")?,
    };
    let active_at = all.take("ActiveEnterTimestampMonotonic")?;
    let result = UnitResult::parse(all.take("Result")?);
    Ok(Failure {
        had_come_up: RunTimes { started_at, active_at, ended_at: stop_began_at }.had_come_up(&result),
        result,
        is_failed_stop: run.is_failed_stop(),
        has_executed_nothing: run.has_executed_nothing(),
    })
}

impl Command {
    fn since(unit_started_at: u64, line: &ExecLine) -> Option<Command> {
        let &(_, _, may_fail, _, started_at, _, exited_at, _, code, status) = line;
        // A reload while the command runs erases the time of its start.
        let took = if started_at == 0 { 0 } else { exited_at.saturating_sub(started_at) };
        let has_run = started_at.max(exited_at) >= unit_started_at.max(1);
        has_run.then_some(Command { may_fail, status: (code == CLD_EXITED).then_some(status), took })
    }
}

impl Run {
    fn has_executed_nothing(&self) -> bool {
        let was_not_executed = |it: &Command| it.status.is_some_and(|status| NOT_EXECUTED.contains(&status));
        !self.start.is_empty() && self.start.iter().all(was_not_executed)
    }

    fn is_failed_stop(&self) -> bool {
        if self.has_executed_nothing() {
            return false;
        }

        let has_failed = |command: &Command| {
            let has_succeeded =
                command.status.is_some_and(|it| it == 0 || self.success_statuses.contains(&it));
            // A command may answer the SIGTERM at its timeout with status 0.
            let has_timed_out = self.stop_max > 0 && command.took >= self.stop_max;
            !command.may_fail && (!has_succeeded || has_timed_out)
        };
        self.stop_post.iter().any(has_failed) || (!self.had_crashed && self.stop.iter().any(has_failed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exited(status: i32) -> Vec<Command> {
        vec![Command { may_fail: false, status: Some(status), took: 5 }]
    }

    #[test]
    fn a_crash_excuses_the_stop_command_but_not_the_clean_up() {
        assert!(Run { stop: exited(1), ..Run::default() }.is_failed_stop());
        assert!(!Run { stop: exited(1), had_crashed: true, ..Run::default() }.is_failed_stop());
        assert!(Run { stop_post: exited(1), had_crashed: true, ..Run::default() }.is_failed_stop());
    }

    #[test]
    fn a_failed_start_excuses_the_clean_up_only_if_nothing_was_executed() {
        assert!(!Run { start: exited(203), stop_post: exited(1), ..Run::default() }.is_failed_stop());
        assert!(Run { start: exited(1), stop_post: exited(1), ..Run::default() }.is_failed_stop());
    }

    #[test]
    fn a_timeout_counts_whatever_the_status() {
        assert!(Run { stop: exited(0), stop_max: 5, ..Run::default() }.is_failed_stop());
        assert!(!Run { stop: exited(0), stop_max: 6, ..Run::default() }.is_failed_stop());
    }
}
