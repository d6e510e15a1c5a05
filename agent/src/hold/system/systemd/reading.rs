//! Sums up the states of a unit and its members in one [`UnitReading`].

use super::group::{Group, group};
use super::state::{State, States};
use super::{SystemdError, properties};
use holder::{Activity, LastStop, UnitReading};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::UnitName;

/// Reads these units. It always asks systemd, and reflects every job that has finished before the call.
///
/// A member that several of these units share counts for those that run, or for all if none does.
pub(crate) fn read(units: &[UnitName]) -> Result<BTreeMap<UnitName, UnitReading>, SystemdError> {
    let (groups, states) = States::read(|| units.iter().map(group).collect())?;

    let runs = |group: &Group| states.of_unit(&group.unit.id).is_some_and(|it| !it.is_down());
    let running = groups.iter().filter(|it| runs(it));
    let accounted_for = BTreeSet::from_iter(running.flat_map(|it| states.of_group(it)).map(|it| &it.id));

    let mut readings = BTreeMap::new();
    for (name, group) in units.iter().zip(&groups) {
        let counts = |it: &&State| runs(group) || it.id == group.unit.id || !accounted_for.contains(&it.id);
        let counted = Vec::from_iter(states.of_group(group).filter(counts));
        let name_of = |state: &State| match state.id.parse() {
            Ok(member) if state.id != group.unit.id => member,
            Ok(_) | Err(_) => name.clone(),
        };

        let mut failed = counted.iter().filter(|it| it.is_failed()).peekable();
        let has_failed = failed.peek().is_some();
        let last_stop = match failed.find(|it| it.failure.as_ref().is_some_and(|it| it.is_failed_stop)) {
            Some(state) => LastStop::Failed(name_of(state)),
            None if has_failed => LastStop::NotShown,
            None => LastStop::Clean,
        };

        let reading = UnitReading {
            activity: activity_of_group(name, group, &states)?,
            invocation: states.of_unit(&group.unit.id).map(|it| it.invocation.clone()).unwrap_or_default(),
            in_use: counted.iter().find(|it| it.is_in_use()).map(|it| name_of(it)),
            last_stop,
        };
        readings.insert(name.clone(), reading);
    }
    Ok(readings)
}

fn activity_of_group(name: &UnitName, group: &Group, states: &States) -> Result<Activity, SystemdError> {
    let mut whole = activity(name.as_str(), states.of_unit(&group.unit.id));
    if whole != Activity::Active {
        return Ok(whole);
    }

    for member in group.members.iter().filter(|it| it.should_keep_running) {
        let (id, state) = (&member.unit.id, states.of_unit(&member.unit.id));
        match activity(id, state) {
            Activity::Active => {}
            Activity::Down(_) if state.is_none() && was_skipped(id)? => {}
            down @ Activity::Down(_) => return Ok(down),
            changing @ (Activity::Activating | Activity::Deactivating) => whole = changing,
        }
    }
    Ok(whole)
}

/// True if a `Condition…=` has kept the unit from starting.
fn was_skipped(unit: &str) -> Result<bool, SystemdError> {
    let tested_at: u64 = properties::of_unit(unit, "Unit", "ConditionTimestampMonotonic")?;
    Ok(tested_at != 0 && !properties::of_unit::<bool>(unit, "Unit", "ConditionResult")?)
}

fn activity(name: &str, state: Option<&State>) -> Activity {
    let not_running = || Activity::Down(format!("{name} is not running; see `systemctl status {name}`"));
    let Some(state) = state else { return not_running() };
    let failed = || {
        let result = state.failure.as_ref().map_or("", |it| &it.result);
        Activity::Down(format!("{name} has failed ({result}); see `journalctl -u {name}`"))
    };

    match state.active_state.as_str() {
        "active" | "reloading" | "refreshing" => Activity::Active,
        // Count an automatic restart as down. Otherwise a unit with Restart= that can never start would be starting for ever.
        "activating" if state.waits_for_restart() => failed(),
        "activating" => Activity::Activating,
        "deactivating" => Activity::Deactivating,
        _ if state.has_job => Activity::Activating,
        "failed" => failed(),
        _ => not_running(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queued_start_is_activating_and_a_wait_for_a_restart_is_down() {
        let activity = |active_state: &str, sub_state: &str, has_job| {
            let (active_state, sub_state) = (active_state.to_owned(), sub_state.to_owned());
            activity("a.service", Some(&State { active_state, sub_state, has_job, ..State::default() }))
        };
        assert_eq!(activity("inactive", "dead", true), Activity::Activating);
        assert_eq!(activity("activating", "start", true), Activity::Activating);
        assert!(matches!(activity("activating", "auto-restart", false), Activity::Down(_)));
    }
}
