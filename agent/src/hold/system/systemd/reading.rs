//! Sums up the states of a unit and its members in one [`UnitReading`].

use super::description::Description;
use super::group::{Group, Need, group};
use super::last_stop::Failure;
use super::state::{State, States};
use super::{SystemdError, ending, restarts, stop_request};
use holder::{Activity, LastStop, UnitReading};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;
use vocabulary::UnitName;

/// Reads these units. It always asks systemd, and reflects every job that has finished before the call.
///
/// A member that several of these units share counts for those that run, or for all if none does.
pub(crate) fn read(units: &[UnitName]) -> Result<BTreeMap<UnitName, UnitReading>, SystemdError> {
    let as_of = Instant::now();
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

        let (activity, was_stopped) = activity_of_group(name, group, &states, as_of)?;
        let reading = UnitReading {
            // An inventory cannot name a unit whose name is not valid.
            members: group.members.iter().filter_map(|it| it.unit.id.parse().ok()).collect(),
            activity,
            invocation: states.of_unit(&group.unit.id).map(|it| it.invocation.clone()).unwrap_or_default(),
            in_use: counted.iter().find(|it| it.is_in_use()).map(|it| name_of(it)),
            restarts: restarts_of_group(group, &states, &counted)?,
            was_stopped: was_stopped && !matches!(last_stop, LastStop::Failed(_)),
            last_stop,
        };
        readings.insert(name.clone(), reading);
    }
    Ok(readings)
}

/// How the unit itself has failed. `None` unless it is failed, or waits for its automatic restart.
pub(crate) fn read_failure(unit: &UnitName) -> Result<Option<Failure>, SystemdError> {
    let (groups, states) = States::read(|| Ok(vec![group(unit)?]))?;
    let state = groups.first().and_then(|it| states.of_unit(&it.unit.id));
    Ok(state.and_then(|it| it.failure.clone()))
}

/// A warning for each optional helper that has failed in its start. The service runs without it, and another start would end the same way.
pub(crate) fn unstarted_helpers(name: &UnitName) -> Result<Vec<String>, SystemdError> {
    if group(name)?.members_with(Need::Optional).next().is_none() {
        return Ok(vec![]);
    }
    let (groups, states) = States::read(|| Ok(vec![group(name)?]))?;

    let warning = |helper: &Arc<Description>| {
        let failure = failure_of(states.of_unit(&helper.id)).filter(|it| !it.had_come_up)?;
        let how = failure.result.describe(&helper.id);
        Some(format!("{name} runs without a helper: {how}, then repair and start it, or mask it"))
    };
    Ok(groups.iter().flat_map(|it| it.members_with(Need::Optional)).filter_map(warning).collect())
}

/// `None` also while systemd is about to start the unit again.
fn failure_of(state: Option<&State>) -> Option<&Failure> {
    state.filter(|it| it.is_failed() && it.is_down())?.failure.as_ref()
}

/// Also returns whether the group is down or stopping only because somebody asked for that.
fn activity_of_group(
    name: &UnitName,
    group: &Group,
    states: &States,
    as_of: Instant,
) -> Result<(Activity, bool), SystemdError> {
    let state = states.of_unit(&group.unit.id);
    let own = (activity(name.as_str(), state), stop_request::was_stopped(&group.unit, state, as_of)?);
    if own.0 != Activity::Active {
        let is_idle = state.is_none();
        let cause = failed_requirement(name, group, states).filter(|_| is_idle);
        return Ok((cause.map_or(own.0, Activity::Down), own.1));
    }

    let mut members = vec![];
    for member in group.members_with(Need::Essential) {
        let state = states.of_unit(&member.id);
        let was_stopped = stop_request::was_stopped(member, state, as_of)?;
        if state.is_some() || was_stopped || !is_idle_by_design(group, member)? {
            members.push((activity(&member.id, state), was_stopped));
        }
    }
    for member in group.members_with(Need::Optional) {
        let state = states.of_unit(&member.id);
        // Many programs fail when they are stopped, with the status 143.
        let was_stopped = stop_request::was_stopped(member, state, as_of)?;
        if failure_of(state).is_some_and(|it| it.had_come_up) && !was_stopped {
            members.push((activity(&member.id, state), false));
        }
    }
    Ok(members.into_iter().min_by_key(|(activity, was_stopped)| rank(activity, *was_stopped)).unwrap_or(own))
}

/// Names the member whose failure has stopped the group's unit, or has kept it from starting. The unit's own log does not show the cause.
fn failed_requirement(name: &UnitName, group: &Group, states: &States) -> Option<String> {
    let mut required =
        group.members.iter().map(|it| &it.unit.id).filter(|id| group.unit.requires.contains(id));
    required.find_map(|id| {
        let how = failure_of(states.of_unit(id))?.result.describe(id);
        Some(format!("{name} is not running, and {how}"))
    })
}

/// A target has only its members to show that the service runs, so none of its daemons may end.
fn is_idle_by_design(group: &Group, member: &Description) -> Result<bool, SystemdError> {
    let is_helper = group.unit.kind() != "target";
    Ok(ending::was_skipped(member)? || (is_helper && ending::has_run_once(member)?))
}

/// The member with the lowest rank speaks for the group, so that no member's stop hides another's crash.
fn rank(activity: &Activity, was_stopped: bool) -> (u8, bool) {
    let rank = match activity {
        Activity::Down(_) => 0,
        Activity::Deactivating => 1,
        Activity::Activating => 2,
        Activity::Active => 3,
    };
    (rank, was_stopped)
}

fn restarts_of_group(group: &Group, states: &States, counted: &[&State]) -> Result<u32, SystemdError> {
    let mut sum = 0_u32;
    for unit in group.units() {
        let restarts = restarts::count(unit, states.of_unit(&unit.id))?;
        if counted.iter().any(|it| it.id == unit.id) {
            sum = sum.saturating_add(restarts);
        }
    }
    Ok(sum)
}

fn activity(name: &str, state: Option<&State>) -> Activity {
    let not_running = || Activity::Down(format!("{name} is not running; see `systemctl status {name}`"));
    let Some(state) = state else { return not_running() };
    let failed =
        || state.failure.as_ref().map_or_else(not_running, |it| Activity::Down(it.result.describe(name)));

    match state.active_state.as_str() {
        _ if state.is_active() => Activity::Active,
        // Count an automatic restart as down. Otherwise a unit with Restart= that can never start would be starting for ever.
        "activating" if state.waits_for_restart() => failed(),
        "activating" => Activity::Activating,
        "deactivating" => Activity::Deactivating,
        _ if state.is_about_to_start() => Activity::Activating,
        "failed" => failed(),
        _ => not_running(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::UnitJob;
    use super::*;

    #[test]
    fn a_queued_start_is_activating_and_a_wait_for_a_restart_is_down() {
        let activity = |active_state: &str, sub_state: &str, job: Option<&str>| {
            let (active_state, sub_state) = (active_state.to_owned(), sub_state.to_owned());
            let job = job.map(|kind| UnitJob { id: 1, kind: kind.to_owned() });
            activity("a.service", Some(&State { active_state, sub_state, job, ..State::default() }))
        };
        assert_eq!(activity("inactive", "dead", Some("start")), Activity::Activating);
        assert_eq!(activity("activating", "start", Some("start")), Activity::Activating);
        assert!(matches!(activity("inactive", "dead", Some("stop")), Activity::Down(_)));
        assert!(matches!(activity("activating", "auto-restart", None), Activity::Down(_)));
    }
}
