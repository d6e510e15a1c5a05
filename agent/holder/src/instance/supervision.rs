//! Starts and watches an instance's units, as [`Lifecycle`](crate::lifecycle::Lifecycle) decides.

use super::HeldInstance;
use crate::action::{Action, CheckPace};
use crate::inspection::Unknown;
use crate::lifecycle::{CheckError, ServiceObservation, UnitAction, UnitState};
use crate::round::Round;
use crate::tasks::Tasks;
use crate::time::{TICK, after, has_lasted};
use crate::unit::{Activity, UnitReading};
use std::collections::BTreeSet;
use vocabulary::{Milestone, Millis, MountPath, ServiceState, UnitName};

/// Interval between rounds while a service is changing state and no task would end with that.
const CHANGING_TICK: Millis = Millis(200);
/// Pauses between checks: in the first seconds of a start, later in a start, and once the check has passed.
const CHECK_PAUSE_QUICK: Millis = Millis(20);
const CHECK_PAUSE_SLOW: Millis = Millis(500);
const CHECK_EVERY: Millis = Millis::secs(3);
/// Interval between lookups of what an administrator may change at any time: the mounts' owners, and harmful settings.
const SETTINGS_EVERY: Millis = Millis::secs(15);

#[derive(Clone, Debug, Default)]
pub(super) struct Supervisor {
    /// The invocation id that a unit had when it was last told to start.
    invocation_before_start: String,
    /// The invocation ids of the units when the check was started.
    checked_invocations: Vec<String>,
    check_result: Option<Result<(), CheckError>>,
    checked_at: Option<Millis>,
    settings_read_at: Option<Millis>,
    described: BTreeSet<MountPath>,
    due: Millis,
}

impl Supervisor {
    pub(super) fn due(&self) -> Millis {
        self.due
    }

    pub(super) fn note_check(&mut self, result: Result<(), CheckError>) {
        self.check_result = Some(result);
    }

    /// Drops what is known of the running service, which is changing or stopping.
    pub(super) fn forget_service<Target: Clone>(&mut self, tasks: &mut Tasks<Target>) {
        *self = Supervisor::default();
        tasks.abandon(|it| {
            matches!(it, Action::Start(_) | Action::CheckService { .. } | Action::FindOwners(_))
        });
    }

    fn state_of<'a, Target: Clone>(
        &self,
        unit: &UnitName,
        round: &Round<'a>,
        tasks: &Tasks<Target>,
    ) -> Result<UnitState, Unknown<'a>> {
        let reading = round.inspection.unit(unit)?.cloned().unwrap_or_else(|| UnitReading::inactive(unit));

        // systemd may not have received the request yet.
        let is_requested = tasks.has(|it| matches!(it, Action::Start(starting) if starting == unit));
        let is_untouched = reading.in_use.is_none() || reading.invocation == self.invocation_before_start;
        let is_about_to_start = is_requested && is_untouched && matches!(reading.activity, Activity::Down(_));

        let activity = if is_about_to_start { Activity::Activating } else { reading.activity };
        Ok(UnitState { name: unit.to_string(), activity, invocation: reading.invocation })
    }
}

fn is_check<Target>(action: &Action<Target>) -> bool {
    matches!(action, Action::CheckService { .. })
}

impl<Target: Clone> HeldInstance<Target> {
    /// One round for the units and the check. Nothing is restarted while the inspection cannot tell.
    pub(super) fn supervise(&mut self, round: &Round<'_>, tasks: &mut Tasks<Target>) {
        let units = self.record.service.units.iter().map(|unit| self.supervisor.state_of(unit, round, tasks));
        let Ok(units) = units.collect::<Result<Vec<_>, _>>() else { return };
        let are_active = units.iter().all(|it| it.activity == Activity::Active);
        self.collect_check(round.now, &units, are_active, tasks);

        let has_started = self.record.reached >= Some(Milestone::UnitsStarted);
        let action = self.record.lifecycle.step(&ServiceObservation {
            now: round.now,
            units: &units,
            has_check: self.record.service.check.is_some(),
            limits: self.limits(round),
            may_start: round.instructions.forbidden.is_none() && (has_started || self.is_ordered(round)),
        });
        if are_active {
            self.record.reach(Milestone::UnitsStarted);
            if self.record.lifecycle.has_check_passed() {
                self.record.reach(Milestone::CheckPassed);
            }
        }
        if let Some(action) = action {
            return self.start_unit_action(action, &units, round.now, tasks);
        }

        let state = self.record.lifecycle.state();
        let is_restarting = matches!(state, ServiceState::Restarting { .. });
        if are_active && !is_restarting {
            self.keep_checking(round, &units, tasks);
        }
        if state == ServiceState::Running {
            self.keep_reading_settings(round.now, tasks);
        }

        let is_starting_by_itself = matches!(state, ServiceState::Starting { .. })
            && !are_active
            && !tasks.has(|it| matches!(it, Action::Start(_)));
        if is_restarting || is_starting_by_itself {
            self.supervisor.due = after(round.now, CHANGING_TICK);
        }
    }

    fn start_unit_action(
        &mut self,
        action: UnitAction,
        units: &[UnitState],
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) {
        let name = |at: usize| self.record.service.units.get(at).cloned();
        let action = match action {
            UnitAction::Start(at) => {
                let invocation = units.get(at).map(|it| it.invocation.clone());
                self.supervisor.invocation_before_start = invocation.unwrap_or_default();
                name(at).map(Action::Start)
            }
            // A stop that has just failed is not repeated at once.
            UnitAction::Stop(_) if now < self.retry_at => None,
            UnitAction::Stop(at) => name(at).map(Action::Stop),
            UnitAction::ProbeMounts => Some(self.probe_mounts()),
        };
        if let Some(action) = action {
            tasks.start(now, action);
        }
    }

    /// Counts a check's result only if the units that it has asked still run.
    fn collect_check(
        &mut self,
        now: Millis,
        units: &[UnitState],
        are_active: bool,
        tasks: &mut Tasks<Target>,
    ) {
        let result = self.supervisor.check_result.take();
        let are_the_same = units.iter().map(|it| &it.invocation).eq(&self.supervisor.checked_invocations);

        if !are_active || !are_the_same {
            tasks.abandon(is_check);
        } else if let Some(result) = result {
            self.supervisor.checked_at = Some(now);
            self.record.lifecycle.record_check(result);
        }
    }

    fn keep_checking(&mut self, round: &Round<'_>, units: &[UnitState], tasks: &mut Tasks<Target>) {
        let (service, lifecycle) = (&self.record.service, &self.record.lifecycle);
        if service.check.is_none() || round.instructions.forbidden.is_some() || tasks.has(is_check) {
            return;
        }

        let pace = if !lifecycle.is_check_pending() {
            let every = if lifecycle.has_check_passed() { CHECK_EVERY } else { TICK };
            if self.supervisor.checked_at.is_some_and(|at| !has_lasted(at, every, round.now)) {
                return;
            }
            CheckPace::Once
        } else if lifecycle.is_starting_quickly(round.now) {
            CheckPace::UntilPassed(CHECK_PAUSE_QUICK)
        } else {
            CheckPace::UntilPassed(CHECK_PAUSE_SLOW)
        };

        self.supervisor.checked_invocations = units.iter().map(|it| it.invocation.clone()).collect();
        tasks.start(round.now, Action::CheckService { service: service.clone(), pace });
    }

    /// Reads what only a later failover needs. That waits until the service runs, so that it delays no take-over.
    fn keep_reading_settings(&mut self, now: Millis, tasks: &mut Tasks<Target>) {
        for taken in &self.record.volumes {
            if let Some(connection) = taken.connection.clone()
                && self.supervisor.described.insert(taken.path().clone())
            {
                tasks.start(now, Action::DescribeVolume { mount: taken.wanted.mount.clone(), connection });
            }
        }

        let is_due = self.supervisor.settings_read_at.is_none_or(|at| has_lasted(at, SETTINGS_EVERY, now));
        let is_reading = tasks.has(|it| matches!(it, Action::FindOwners(_) | Action::FindWarnings(_)));
        if is_due && !is_reading {
            self.supervisor.settings_read_at = Some(now);
            tasks.start(now, Action::FindOwners(self.record.service.clone()));
            tasks.start(now, Action::FindWarnings(self.record.service.clone()));
        }
    }
}
