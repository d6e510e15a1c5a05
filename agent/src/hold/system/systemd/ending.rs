//! Tells a member that has died from one that has ended by design, or has never come up.

use super::description::Description;
use super::{SystemdError, UnitResult, properties};
use std::time::Duration;

/// A program that exits by itself within this time was no running daemon. Lower: a helper that gives up on its configuration is started
/// again and again. Higher: a helper that dies early is not repaired.
const START_UP_MAX: Duration = Duration::from_secs(5);
/// The `si_code` of a process that has exited, and was not killed.
pub(super) const CLD_EXITED: i32 = 1;

/// True if a `Condition…=` or `ExecCondition=` has kept the unit from starting.
pub(super) fn was_skipped(unit: &Description) -> Result<bool, SystemdError> {
    let tested_at: u64 = properties::of_unit(&unit.id, "Unit", "ConditionTimestampMonotonic")?;
    if tested_at != 0 && !properties::of_unit::<bool>(&unit.id, "Unit", "ConditionResult")? {
        return Ok(true);
    }
    Ok(unit.kind() == "service"
        && properties::of_unit::<String>(&unit.id, "Service", "Result")? == "exec-condition")
}

/// True for a script that has done its work at once, although its unit lacks `Type=oneshot`.
pub(super) fn has_run_once(unit: &Description) -> Result<bool, SystemdError> {
    if unit.kind() != "service" {
        return Ok(false);
    }
    let number = |name| properties::of_unit::<i32>(&unit.id, "Service", name);
    let time = |name| properties::of_unit::<u64>(&unit.id, "Service", name);

    let has_succeeded = number("ExecMainCode")? == CLD_EXITED && number("ExecMainStatus")? == 0;
    Ok(has_succeeded
        && is_brief(time("ExecMainStartTimestampMonotonic")?, time("ExecMainExitTimestampMonotonic")?))
}

/// When a unit last left the inactive state, became active, and ceased to be so. In microseconds of the monotonic clock.
pub(super) struct RunTimes {
    pub(super) started_at: u64,
    pub(super) active_at: u64,
    pub(super) ended_at: u64,
}

impl RunTimes {
    /// Whether a unit that has failed with this `result` had been up. With `Type=simple` it is active before its program has even run.
    pub(super) fn had_come_up(&self, result: &UnitResult) -> bool {
        let was_active = self.active_at >= self.started_at.max(1);
        let has_given_up = *result == UnitResult::ExitCode && is_brief(self.active_at, self.ended_at);
        was_active && !has_given_up
    }
}

fn is_brief(from: u64, to: u64) -> bool {
    Duration::from_micros(to.saturating_sub(from)) < START_UP_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_has_come_up_if_it_was_active_and_did_not_exit_at_once() {
        let had_come_up = |active_at: u64, ended_at: u64, result: &str| {
            let [started_at, active_at, ended_at] = [100, active_at, ended_at].map(|it| it * 1_000_000);
            RunTimes { started_at, active_at, ended_at }.had_come_up(&UnitResult::parse(result.to_owned()))
        };

        assert!(had_come_up(100, 200, "exit-code") && had_come_up(100, 101, "signal"));
        assert!(!had_come_up(100, 101, "exit-code"));
        assert!(!had_come_up(10, 90, "timeout"), "these times are of the run before");
    }
}
