//! **A watchdog resets a machine only if that hangs, or has something that keeps it from letting go.** A lost network or quorum is not enough.

use super::{Defect, Evidence};

/// What has kept a machine from letting go may have ended this long before its reset, in ms.
const CAUSE_AGE_MAX: u64 = 15_000;
const OF_RESET: [Defect; 5] =
    [Defect::Hung, Defect::HolderDown, Defect::SystemdStalled, Defect::FailingStop, Defect::FailedStop];

pub(super) fn check(Evidence { now, history, .. }: Evidence<'_>) -> Result<(), String> {
    let since = now.at.saturating_sub(CAUSE_AGE_MAX);
    let recent = Vec::from_iter(history.since(since));
    let has_cause = |number: usize| {
        let has_defect = recent.iter().any(|(it, defect, _)| *it == number && OF_RESET.contains(defect));
        // A holder waits for the operator to remove that mount.
        let keeps_volume = history.mounted_by_operator.get(&number).is_some_and(|at| *at >= since);
        has_defect || keeps_volume
    };

    match now.machines.iter().enumerate().find(|(number, it)| it.was_reset && !has_cause(*number)) {
        Some((number, _)) => {
            Err(format!("the watchdog of machine {number} resets it, although it could let go"))
        }
        None => Ok(()),
    }
}
