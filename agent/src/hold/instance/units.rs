//! Starts, watches and stops an instance's units, as [`Lifecycle`](super::lifecycle::Lifecycle) decides.

use super::HeldInstance;
use super::lifecycle::{CheckError, ServiceObservation, UnitAction, UnitState};
use crate::hold::check::Checker;
use crate::hold::reconciler::{NodeContext, TICK};
use crate::hold::system::owners;
use crate::hold::system::systemd;
use crate::hold::task::Task;
use crate::hold::{log_line, now, units_and_check};
use holder::{Activity, UnitReading};
use std::time::{Duration, Instant};
use vocabulary::{Milestone, Owners, ServiceState, UnitName};

/// Poll interval for a service that is changing state, unless the reconciler is woken earlier.
const CHANGING_TICK: Duration = Duration::from_millis(200);
/// Check intervals: in the first seconds of a start, later in a start, and once the check has passed.
const CHECK_PAUSE_QUICK: Duration = Duration::from_millis(50);
const CHECK_PAUSE_SLOW: Duration = Duration::from_millis(500);
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// Interval between lookups of the mounts' owners, which an administrator may change at any time.
const OWNERS_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct BackgroundTasks {
    start: Option<Task<Result<(), String>>>,
    starting: String,
    pub(crate) check: Option<Task<Result<(), CheckError>>>,
    /// The invocation ids of the units when `check` was started.
    checking: Vec<String>,
    checked_at: Option<Instant>,
    owners: Option<Task<Owners>>,
    owners_at: Option<Instant>,
}

impl HeldInstance {
    /// Runs one supervision step. Returns the time until the next.
    pub(crate) fn supervise(&mut self, node: &NodeContext) -> Result<Duration, String> {
        // Collect the results of the start and check tasks first: the units' state must not be older than those results.
        if let Some(Err(error)) = Task::finished(&mut self.watch.start) {
            log_line(format_args!("{error}"));
        }
        let checked = Task::finished(&mut self.watch.check);
        let units = self.record.service.units.clone();
        let readings = systemd::read(&units)?;
        let states =
            Vec::from_iter(units.iter().filter_map(|it| Some(self.watch.state_of(it, readings.get(it)?))));
        let are_active = states.iter().all(|it| it.activity == Activity::Active);
        let has_started = self.record.reached >= Some(Milestone::UnitsStarted);
        if has_started && !are_active && systemd::is_shutting_down()? {
            return Ok(TICK);
        }
        if !are_active || !states.iter().map(|it| &it.invocation).eq(&self.watch.checking) {
            self.watch.check = None;
        } else if let Some(result) = checked {
            self.watch.checked_at = Some(Instant::now());
            self.record.lifecycle.record_check(result);
        }
        let action = self.record.lifecycle.step(&ServiceObservation {
            now: now(),
            units: &states,
            has_check: self.record.service.check.is_some(),
            limits: self.limits(node),
            may_start: self.forbidden(node).is_none() && (has_started || self.is_ordered(node)),
        });
        if are_active {
            self.record.reach(Milestone::UnitsStarted);
            if self.record.lifecycle.has_check_passed() {
                self.record.reach(Milestone::CheckPassed);
            }
        }
        if let Some(action) = action {
            self.commit(node)?;
            return self.act(node, action, &units);
        }
        let state = self.record.lifecycle.state();
        let is_restarting = matches!(state, ServiceState::Restarting { .. });
        if are_active && !is_restarting {
            self.keep_checking(node, &states);
            self.keep_finding_owners(node);
        }
        let is_unwatched =
            self.watch.start.is_none() && !are_active && matches!(state, ServiceState::Starting { .. });
        Ok(if is_restarting || is_unwatched { CHANGING_TICK } else { TICK })
    }

    fn act(
        &mut self,
        node: &NodeContext,
        action: UnitAction,
        units: &[UnitName],
    ) -> Result<Duration, String> {
        match action {
            UnitAction::Start(at) => {
                let Some(unit) = units.get(at) else { return Ok(TICK) };
                let name = unit.clone();
                self.watch.starting = name.to_string();
                self.watch.start =
                    Some(Task::start(&node.exchange, "start", move || Ok(systemd::start(&name)?)));
                Ok(TICK)
            }
            UnitAction::Stop(at) => {
                units.get(at).map_or(Ok(TICK), |it| Ok(systemd::stop(it).map(|()| Duration::ZERO)?))
            }
            UnitAction::ProbeMounts => {
                self.probe_mounts(node);
                Ok(Duration::ZERO)
            }
        }
    }

    fn keep_checking(&mut self, node: &NodeContext, states: &[UnitState]) {
        let lifecycle = &self.record.lifecycle;
        let every = if lifecycle.has_check_passed() { CHECK_EVERY } else { TICK };
        let is_pending = lifecycle.is_check_pending();
        let is_due = is_pending || self.watch.checked_at.is_none_or(|at| at.elapsed() >= every);
        let Some(checker) = Checker::of(&self.record.service) else { return };
        if self.watch.check.is_some() || !is_due || self.forbidden(node).is_some() {
            return;
        }
        let pause = if lifecycle.is_starting_quickly(now()) { CHECK_PAUSE_QUICK } else { CHECK_PAUSE_SLOW };
        let check = move || if is_pending { checker.run_until_passed(pause) } else { checker.run() };
        self.watch.checking = states.iter().map(|it| it.invocation.clone()).collect();
        self.watch.check = Some(Task::start(&node.exchange, "check", check));
    }

    /// Refreshes the owners in a task, because reading a mount whose storage is gone may hang.
    fn keep_finding_owners(&mut self, node: &NodeContext) {
        if let Some(owners) = Task::finished(&mut self.watch.owners) {
            self.record.owners = owners;
        }
        if self.watch.owners.is_none() && self.watch.owners_at.is_none_or(|at| at.elapsed() >= OWNERS_EVERY) {
            let service = self.record.service.clone();
            self.watch.owners = Some(Task::start(&node.exchange, "owners", move || owners::find(&service)));
            self.watch.owners_at = Some(Instant::now());
        }
    }

    pub(crate) fn drop_surplus_units(&mut self, node: &NodeContext) -> Result<(), String> {
        let wanted = Vec::from_iter(units_and_check(&self.record.service));
        let surplus = Vec::from_iter(self.record.units.iter().filter(|it| !wanted.contains(it)).cloned());
        if !surplus.is_empty() {
            self.stop_units(node, &surplus)?;
            self.record.units.retain(|it| !surplus.contains(it));
        }
        Ok(())
    }

    /// Called before a mount is added or removed.
    pub(crate) fn stop_all_units(&mut self, node: &NodeContext) -> Result<(), String> {
        self.stop_units(node, &self.record.units.clone())
    }

    /// Revokes the units' start permits, then stops the units in reverse. A start request that is still in flight then has no effect.
    fn stop_units(&mut self, node: &NodeContext, names: &[UnitName]) -> Result<(), String> {
        self.watch = BackgroundTasks::default();
        names.iter().try_for_each(|name| node.run_dir.revoke(name.as_str()))?;
        for name in names.iter().rev() {
            // A lost mount counts against the restart limit; a change of the service does not.
            if !self.is_repairing() {
                self.record.lifecycle.forget_unit(name.as_str(), now());
            }
            self.commit(node)?;
            systemd::stop(name)?;
        }
        Ok(())
    }
}

impl BackgroundTasks {
    fn state_of(&self, name: &UnitName, unit: &UnitReading) -> UnitState {
        let activity = match unit.activity.clone() {
            // Count the unit as starting: systemd may not have received the start request yet.
            Activity::Down(_) if self.start.is_some() && self.starting == name.as_str() => {
                Activity::Activating
            }
            activity => activity,
        };
        UnitState { name: name.to_string(), activity, invocation: unit.invocation.clone() }
    }
}
