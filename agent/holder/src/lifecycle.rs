//! Decides the state of a service, and which unit to start or stop.
//!
//! Each step notes what is seen of the [`units`] and the [`checks`], and looks for a [`failure`]. The [`budget`] says when a failure is
//! answered by a restart, and whether the service counts as failed. This file has the phases between those moments.

mod budget;
mod checks;
mod failure;
mod observation;
mod release_0_3;
mod units;

pub(crate) use checks::CheckPlan;
pub(crate) use observation::{CheckAnswer, ObservedUnit, ServiceObservation};
pub(crate) use release_0_3::read_any_release;

use crate::time::{after, has_lasted};
use crate::unit::Activity;
use budget::RestartBudget;
use checks::Checks;
use failure::{Failure, Remedy, find_failure};
use serde::{Deserialize, Serialize};
use units::{UnitPhase, Units};
use vocabulary::{Millis, PartCondition, ServiceChecks, ServiceState, UnitName};

/// If a start takes longer than this, the status says what it waits for. Lower: every start adds a log entry.
const SLOW_START: Millis = Millis::secs(10);
/// A unit that a person has stopped is started again after this time. Lower: the holder interferes with a script that stops the unit,
/// works on its files and starts it. Higher: a stop by mistake lasts longer.
const LEFT_STOPPED_FOR: Millis = Millis::secs(60);
/// A service counts as failed if the stop in its restart takes longer, although its processes are killed. Lower: it moves for a stop command
/// that was about to finish. Higher: a process that cannot be killed keeps it down for longer.
const FAILED_STOP_MAX: Millis = Millis::secs(30);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnitAction {
    Start(UnitName),
    Stop(UnitName),
    /// Stop all units, and check and mount the volumes again. [`Lifecycle::remount_reason`] is set until they are unmounted.
    Remount,
}

/// Part of the record, so a new field needs a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lifecycle {
    phase: Phase,
    units: Units,
    checks: Checks,
    budget: RestartBudget,
    /// Since when one of the service's volumes fails or hangs.
    outage_since: Option<Millis>,
    /// Since when a unit is stopped or a check fails while packages are being changed.
    packages_since: Option<Millis>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    /// The units wait for their mounts and addresses. That time is no part of their start.
    Preparing {
        trouble: Option<String>,
    },
    Starting {
        since: Millis,
        trouble: Option<String>,
    },
    Running,
    /// The service is down, and its restart is not due yet. The units that still run are left running.
    Waiting {
        why: String,
    },
    /// The first half of a restart. `units` are those that are still to be stopped.
    Stopping {
        since: Millis,
        why: String,
        units: Vec<UnitName>,
        is_ordered: bool,
        /// An operator has ordered the restart of a service that was running, so its units keep their time while they make progress.
        #[serde(default)]
        was_running: bool,
    },
    Remounting {
        why: String,
    },
    /// The service is down, and the holder may not restart it, or a restart would lose the progress of its start.
    Failed {
        why: String,
    },
}

impl Default for Phase {
    fn default() -> Self {
        Phase::Preparing { trouble: None }
    }
}

/// What the life cycle knows.
impl Lifecycle {
    pub(crate) fn state(&self) -> ServiceState {
        if let Some(why) = self.budget.exhaustion() {
            return ServiceState::Failed { why: why.to_owned() };
        }

        match self.phase.clone() {
            Phase::Preparing { trouble } | Phase::Starting { trouble, .. } => {
                ServiceState::Starting { trouble }
            }
            Phase::Running => ServiceState::Running,
            // Nothing has failed, and a trouble would raise an alarm.
            Phase::Stopping { is_ordered: true, .. } => ServiceState::Starting { trouble: None },
            Phase::Waiting { why } | Phase::Stopping { why, .. } | Phase::Remounting { why } => {
                ServiceState::Restarting { why }
            }
            Phase::Failed { why } => ServiceState::Failed { why },
        }
    }

    pub(crate) fn has_no_restart_left(&self) -> bool {
        self.budget.exhaustion().is_some()
    }

    /// Why the volumes must be unmounted before the units start again.
    pub(crate) fn remount_reason(&self) -> Option<&str> {
        if let Phase::Remounting { why } = &self.phase { Some(why) } else { None }
    }

    fn is_stopping_units(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. })
    }

    pub(crate) fn restarts_failed_service(&self) -> bool {
        matches!(self.phase, Phase::Stopping { was_running: false, .. })
    }

    /// True if the service is down by its own failure, and nobody's stop or slow start.
    pub(crate) fn has_found_failure(&self) -> bool {
        self.restarts_failed_service() || self.restart_at().is_some() || self.has_no_restart_left()
    }

    /// When a restart whose units do not stop is given up. `None` while that time stands still, and once the service has failed.
    pub(crate) fn stop_overdue_at(&self) -> Option<Millis> {
        let Phase::Stopping { since, was_running: false, .. } = self.phase else { return None };
        (self.outage_since.is_none() && !self.has_no_restart_left()).then(|| after(since, FAILED_STOP_MAX))
    }

    /// A failure that was seen at this time counts only once the volumes have been probed after it.
    pub(crate) fn awaits_probes_after(&self) -> Option<Millis> {
        self.budget.uncounted_since()
    }

    pub(crate) fn restart_at(&self) -> Option<Millis> {
        self.budget.restart_at()
    }

    pub(crate) fn have_checks_passed(&self, seen: &ServiceObservation<'_>) -> bool {
        let has_checks = seen.checks().next().is_some();
        has_checks && seen.are_active() && !self.is_stopping_units() && self.checks.all_pass()
    }

    /// The checks that are to be run now and then.
    pub(crate) fn check_plans<'a>(&self, seen: &ServiceObservation<'a>) -> Vec<CheckPlan<'a>> {
        if self.is_stopping_units() { vec![] } else { self.checks.plans(seen) }
    }

    pub(crate) fn check_condition(&self, unit: Option<&UnitName>) -> (PartCondition, Option<&str>) {
        self.checks.condition(unit)
    }

    /// The condition of a unit that is down or stopping.
    pub(crate) fn condition_of_down_unit(&self, unit: &UnitName) -> PartCondition {
        match self.units.phase(unit) {
            UnitPhase::Unstarted => PartCondition::Starting,
            UnitPhase::Requested | UnitPhase::Started | UnitPhase::Crashed => PartCondition::Failed,
            UnitPhase::Interrupted { .. } | UnitPhase::StoppedByOther { .. } => PartCondition::Stopped,
        }
    }
}

/// What happens between the steps.
impl Lifecycle {
    /// Called in every round. While a volume fails, the service's failures are not its own, and its deadlines do not run.
    pub(crate) fn note_outage(&mut self, is_failing: bool, now: Millis) {
        if is_failing {
            self.outage_since.get_or_insert(now);
            self.budget.excuse();
            return;
        }
        let Some(began) = self.outage_since.take() else { return };

        let postpone =
            |since: &mut Millis| *since = Millis(now.0 - began.0.saturating_sub(since.0).min(now.0));
        self.units.postpone_deadlines(postpone);
        self.checks.postpone_deadlines(postpone);
        if let Phase::Stopping { since, .. } = &mut self.phase {
            postpone(since);
        }
        self.checks.renew_grace(now);
    }

    /// The service's description has changed, which may have removed the cause of a failure.
    pub(crate) fn note_change(&mut self, old: &ServiceChecks, new: &ServiceChecks, now: Millis) {
        for (unit, check) in new.iter() {
            if !old.iter().any(|it| it == (unit, check)) {
                self.checks.forget(unit);
            }
        }
        self.budget.end_pause(now);
    }

    /// Makes a restart that is waiting due, because the cause of the failure may have gone.
    pub(crate) fn end_pause(&mut self, now: Millis) {
        self.budget.end_pause(now);
    }

    /// The holder stops these units for a change of the service, which costs no restart.
    pub(crate) fn note_planned_stop(&mut self, units: &[UnitName]) {
        units.iter().for_each(|unit| self.note_not_started(unit));
        if matches!(self.phase, Phase::Starting { .. } | Phase::Running) {
            self.phase = Phase::default();
        }
    }

    /// The holder stops all units, because they have lost a mount. That is a failure like a crash.
    pub(crate) fn note_interruption(&mut self, why: &str) {
        self.units.interrupt_all(why);
    }

    pub(crate) fn note_not_started(&mut self, unit: &UnitName) {
        self.units.set_phase(unit, UnitPhase::Unstarted);
    }

    /// A stop has succeeded. It is not repeated, even if a socket or a person has already started the unit again.
    pub(crate) fn note_stopped(&mut self, unit: &UnitName) {
        if let Phase::Stopping { units, .. } = &mut self.phase {
            units.retain(|it| it != unit);
        }
    }

    /// Has the volumes mounted again, at no cost to the budget.
    pub(crate) fn begin_remount(&mut self, why: String) {
        self.phase = Phase::Remounting { why };
    }

    /// The units are stopped and the volumes unmounted, as [`UnitAction::Remount`] asks.
    pub(crate) fn note_unmounted(&mut self) {
        self.phase = Phase::Preparing { trouble: self.remount_reason().map(str::to_owned) };
        self.units = Units::default();
        self.checks = Checks::default();
    }

    /// Restarts these units on an operator's order, and forgets all earlier failures.
    pub(crate) fn begin_ordered_restart(&mut self, units: Vec<UnitName>, now: Millis) {
        self.budget = RestartBudget::default();
        if self.remount_reason().is_none() {
            let why = "an operator has ordered a restart".to_owned();
            let was_running =
                matches!(self.phase, Phase::Running | Phase::Stopping { was_running: true, .. });
            self.phase = Phase::Stopping { since: now, why, units, is_ordered: true, was_running };
        }
    }
}

/// One step.
impl Lifecycle {
    pub(crate) fn step(&mut self, seen: &ServiceObservation<'_>) -> Option<UnitAction> {
        self.observe(seen);
        if let Some(stop) = self.continue_restart(seen) {
            return Some(stop);
        }

        if let Some(failure) = find_failure(seen, &self.units, &self.checks) {
            return self.handle_failure(failure, seen);
        }
        self.budget.count_failures(seen);
        self.advance(seen)
    }

    /// Takes the place of [`Self::step`] while the units cannot be read.
    pub(crate) fn note_answers(&mut self, seen: &ServiceObservation<'_>) {
        self.checks.note_answers(seen);
    }

    fn observe(&mut self, seen: &ServiceObservation<'_>) {
        let changes = self.units.observe(seen, self.is_stopping_units());
        self.checks.observe(seen, &changes.started_anew);
        if self.outage_since.is_none() {
            for (unit, count) in &changes.restarted_by_systemd {
                self.budget.note_restarts_by_systemd(unit, *count, seen.now);
            }
        }

        let is_disturbed = self.units.has_stopped_by_other() || self.checks.has_failures();
        let may_be_upgrade = is_disturbed && seen.is_changing_packages;
        self.packages_since = may_be_upgrade.then(|| self.packages_since.unwrap_or(seen.now));
    }

    fn handle_failure(&mut self, failure: Failure, seen: &ServiceObservation<'_>) -> Option<UnitAction> {
        self.budget.note_not_working(seen.now);
        if let Some(phase) = self.phase_without_restart(&failure, seen) {
            self.budget.count_failures(seen);
            self.phase = phase;
            return None;
        }

        let Failure { why, remedy, .. } = failure;
        self.budget.note_failure(&why, seen.now);
        self.budget.count_failures(seen);
        if !self.budget.take_restart(seen.now) {
            self.phase = Phase::Waiting { why };
            return None;
        }

        match remedy {
            Remedy::Remount => {
                self.begin_remount(why);
                Some(UnitAction::Remount)
            }
            Remedy::Restart(units) => {
                self.phase =
                    Phase::Stopping { since: seen.now, why, units, is_ordered: false, was_running: false };
                self.continue_restart(seen).or_else(|| self.advance(seen))
            }
        }
    }

    /// The phase for a failure that must not be answered by a restart now.
    fn phase_without_restart(&self, failure: &Failure, seen: &ServiceObservation<'_>) -> Option<Phase> {
        let why = &failure.why;
        if seen.limits.is_none() {
            Some(Phase::Failed { why: why.clone() })
        } else if self.outage_since.is_some() {
            Some(Phase::Waiting { why: format!("waiting for a volume that fails: {why}") })
        } else if failure.is_of_check && self.waits_for_packages(seen) {
            Some(Phase::Waiting { why: format!("no restart while packages are being changed: {why}") })
        } else if failure.is_of_check && seen.units.is_empty() {
            Some(Phase::Failed { why: why.clone() })
        } else {
            None
        }
    }

    fn waits_for_packages(&self, seen: &ServiceObservation<'_>) -> bool {
        self.packages_since.is_some_and(|since| self.exceeded_limit(since, seen).is_none())
    }

    /// The time for deadlines. It stands still while a volume fails.
    fn clock(&self, seen: &ServiceObservation<'_>) -> Millis {
        self.outage_since.unwrap_or(seen.now)
    }

    /// `start_max`, if a wait has lasted that long.
    fn exceeded_limit(&self, since: Millis, seen: &ServiceObservation<'_>) -> Option<Millis> {
        seen.limits.map(|it| it.start_max).filter(|start_max| has_lasted(since, *start_max, self.clock(seen)))
    }

    /// The next stop of a restart. `None` if no restart is under way, or all its units are stopped.
    fn continue_restart(&mut self, seen: &ServiceObservation<'_>) -> Option<UnitAction> {
        let Phase::Stopping { since, why, mut units, is_ordered, was_running } = self.phase.clone() else {
            return None;
        };

        let may_continue = if is_ordered { seen.start_blocker.is_none() } else { seen.limits.is_some() };
        if !may_continue {
            self.phase = Phase::Waiting { why };
            return None;
        }

        let is_left = |unit: &&ObservedUnit<'_>| units.contains(unit.name) && !unit.is_gone();
        let Some(last) = seen.units.iter().rfind(is_left) else {
            self.units.prepare_start(seen, is_ordered);
            self.phase = Phase::Starting { since: seen.now, trouble: (!is_ordered).then_some(why) };
            return None;
        };

        let is_overdue = !was_running && has_lasted(since, FAILED_STOP_MAX, self.clock(seen));
        if is_overdue || self.exceeded_limit(since, seen).is_some() {
            self.budget.exhaust(format!("its units do not stop, so it cannot be restarted: {why}"));
        }
        // What is left of a unit that is down gets one stop. A start may succeed even if that fails.
        if last.is_down() {
            units.retain(|it| it != last.name);
        }
        self.budget.note_not_working(seen.now);
        self.units.set_phase(last.name, UnitPhase::Interrupted { why: why.clone() });
        self.checks.forget(Some(last.name));
        self.checks.forget(None);

        self.phase = Phase::Stopping { since, why, units, is_ordered, was_running };
        Some(UnitAction::Stop(last.name.clone()))
    }

    /// Brings a service that has no failure on its way to running.
    fn advance(&mut self, seen: &ServiceObservation<'_>) -> Option<UnitAction> {
        let Some(unit) = seen.units.iter().find(|it| !it.is_active()) else {
            self.await_checks(seen);
            return None;
        };
        self.budget.note_not_working(seen.now);

        if let Some(phase) = self.phase_while_left_stopped(unit, seen) {
            self.phase = phase;
            return None;
        }

        let (reason, is_due) = match unit.reading.activity {
            Activity::Down(_) => seen.start_blocker.map_or(("is starting", true), |why| (why, false)),
            Activity::Deactivating => ("is stopping", false),
            Activity::Activating | Activity::Active => ("is starting", false),
        };
        self.wait(&format!("{} {reason}", unit.name), self.units.changing_since(unit.name), seen);

        if !is_due {
            return None;
        }
        self.units.set_phase(unit.name, UnitPhase::Requested);
        Some(UnitAction::Start(unit.name.clone()))
    }

    /// The phase while the holder leaves alone a unit that someone else has stopped.
    fn phase_while_left_stopped(
        &self,
        unit: &ObservedUnit<'_>,
        seen: &ServiceObservation<'_>,
    ) -> Option<Phase> {
        let UnitPhase::StoppedByOther { since, is_by_package } = self.units.phase(unit.name) else {
            return None;
        };
        let (name, instance) = (unit.name, seen.instance);
        if seen.limits.is_none() {
            return Some(Phase::Failed { why: format!("{name} was stopped; run `systemctl start {name}`") });
        }

        let is_stuck = self.units.changing_since(name).and_then(|it| self.exceeded_limit(it, seen)).is_some();
        let has_waited = has_lasted(since, LEFT_STOPPED_FOR, seen.now) && !self.waits_for_packages(seen);
        // A package's script does not start a unit that is disabled, as those of an instance are.
        let has_upgrade_ended = is_by_package && !seen.is_changing_packages;
        if is_stuck || has_waited || has_upgrade_ended {
            return None;
        }

        let stopping_since = self.units.changing_since(name).filter(|_| !unit.is_down());
        if stopping_since.is_some_and(|it| has_lasted(it, FAILED_STOP_MAX, seen.now)) {
            let why = format!(
                "{name} was stopped on the node, and still runs; to kill it, use `hactl instance restart {instance}`"
            );
            return Some(Phase::Waiting { why });
        }

        let pause = if is_by_package { String::new() } else { format!(" after {LEFT_STOPPED_FOR},") };
        let why = format!(
            "{name} was stopped on the node, and is started again{pause} once no packages are being changed; \
             to keep it stopped, use `hactl instance shutdown {instance}` or maintenance"
        );
        Some(Phase::Waiting { why })
    }

    /// Called when all units are active.
    fn await_checks(&mut self, seen: &ServiceObservation<'_>) {
        match self.checks.first_pending() {
            Some((reason, starting_since)) => self.wait(&reason, starting_since, seen),
            None => self.phase = Phase::Running,
        }

        if self.checks.all_pass() && self.outage_since.is_none() {
            self.budget.note_working(seen);
        } else {
            self.budget.note_not_working(seen.now);
        }
    }

    /// Handles a service that has not failed, but is not ready yet. `starting_since` is set if the service itself says so.
    fn wait(&mut self, reason: &str, starting_since: Option<Millis>, seen: &ServiceObservation<'_>) {
        if let Some(start_max) = starting_since.and_then(|since| self.exceeded_limit(since, seen)) {
            self.phase =
                Phase::Failed { why: format!("not ready after {start_max}, and left running: {reason}") };
            return;
        }

        let now = seen.now;
        self.phase = match std::mem::take(&mut self.phase) {
            Phase::Starting { since, .. } if has_lasted(since, SLOW_START, now) => {
                Phase::Starting { since, trouble: Some(reason.to_owned()) }
            }
            starting @ Phase::Starting { .. } => starting,
            Phase::Preparing { trouble } => Phase::Starting { since: now, trouble },
            Phase::Running
            | Phase::Waiting { .. }
            | Phase::Stopping { .. }
            | Phase::Remounting { .. }
            | Phase::Failed { .. } => Phase::Starting { since: now, trouble: None },
        };
    }
}
