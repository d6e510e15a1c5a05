//! Starts and watches an instance's units, as [`Lifecycle`](crate::lifecycle::Lifecycle) decides.

pub(super) mod escalation;

use super::checks::CheckRuns;
use super::probes::storage_probed_at;
use super::{HeldInstance, Purpose};
use crate::action::Action;
use crate::inspection::Unknown;
use crate::lifecycle::{ObservedUnit, ServiceObservation, UnitAction};
use crate::record::HoldStage;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::{after, has_lasted};
use crate::unit::{Activity, UnitReading};
use std::collections::BTreeSet;
use vocabulary::{LogIndex, Milestone, Millis, MountPath, Restart, Service, ServiceState, UnitName};

/// Interval between rounds while a service is changing state and no task would end with that.
const CHANGING_TICK: Millis = Millis(200);
/// Interval between lookups of what an administrator may change at any time: the mounts' owners, and harmful settings.
const SETTINGS_EVERY: Millis = Millis::secs(15);

#[derive(Clone, Debug, Default)]
pub(super) struct Supervisor {
    pub(super) checks: CheckRuns,
    /// The invocation id that a unit had when it was last told to start.
    invocation_before_start: String,
    settings_read_at: Option<Millis>,
    described: BTreeSet<MountPath>,
    due: Option<Millis>,
}

impl Supervisor {
    pub(super) fn due(&self) -> Option<Millis> {
        self.due
    }

    /// Drops what is known of the running service, which is changing or stopping.
    pub(super) fn forget_service<Target: Clone>(&mut self, tasks: &mut Tasks<Target>) {
        *self = Supervisor::default();
        tasks.abandon(|it| {
            matches!(it, Action::Start(_) | Action::CheckService { .. } | Action::FindOwners(_))
        });
    }

    /// The unit's reading, in which a start that systemd may not have received yet counts as activating.
    pub(super) fn read_unit<'a, Target: Clone>(
        &self,
        unit: &UnitName,
        round: &InstanceRound<'a>,
        tasks: &Tasks<Target>,
    ) -> Result<UnitReading, Unknown<'a>> {
        let mut reading =
            round.inspection.unit(unit)?.cloned().unwrap_or_else(|| UnitReading::inactive(unit));

        let is_requested = tasks.has(|it| is_start_of(it, unit));
        let is_untouched = reading.in_use.is_none() || reading.invocation == self.invocation_before_start;
        if is_requested && is_untouched && matches!(reading.activity, Activity::Down(_)) {
            reading.activity = Activity::Activating;
        }
        Ok(reading)
    }
}

pub(super) fn is_start_of<Target>(action: &Action<Target>, unit: &UnitName) -> bool {
    matches!(action, Action::Start(starting) if starting == unit)
}

/// The units, taken for active. Only the checks of those that were last seen active are run.
fn presumed_units(service: &Service) -> Vec<ObservedUnit<'_>> {
    let presume = |name| {
        let reading = UnitReading { activity: Activity::Active, ..UnitReading::inactive(name) };
        ObservedUnit { name, reading, check: service.checks.of_units.get(name) }
    };
    service.units.iter().map(presume).collect()
}

impl<Target: Clone> HeldInstance<Target> {
    /// Begins a restart that an operator has ordered, unless that was done before.
    pub(super) fn follow_restart(&mut self, restart: Option<&Restart>, round: &InstanceRound<'_>) {
        let token = restart.map_or_else(LogIndex::default, |it| it.token);
        let done = *self.record.restarted.get_or_insert(token);
        let Some(restart) = restart else { return };

        let is_new = token > done;
        let is_forbidden = round.forbidden.is_some();
        if !is_new || is_forbidden {
            return;
        }

        self.record.restarted = Some(token);
        self.reset_failed_repair();

        // Otherwise the units are still to be started.
        let has_tried_early_units = self.record.early_units().is_some() && self.record.reached.is_some();
        let has_tried_units = self.record.has_run() || has_tried_early_units;
        if has_tried_units && matches!(self.record.stage, HoldStage::Taking | HoldStage::Holding) {
            let units = restart.unit.clone().map_or_else(|| self.record.service.units.clone(), |it| vec![it]);
            self.record.lifecycle.begin_ordered_restart(units, round.now);
        }
    }

    /// One round for the units and the checks. While the inspection cannot tell, the checks go on and nothing is restarted.
    pub(super) fn supervise(&mut self, round: &InstanceRound<'_>, tasks: &mut Tasks<Target>) {
        // An addition or a new connection may take minutes, and touches nothing that the units use.
        let is_stopping = tasks.has(|it| matches!(it, Action::Stop(_) | Action::Kill(_)));
        if is_stopping || (tasks.has_step() && self.purpose == Purpose::Upkeep) {
            return;
        }

        let service = self.record.established();
        if !self.may_run(&service, round) {
            return;
        }
        let read_units = self.observe_units(&service, round, tasks);
        let are_units_known = read_units.is_some();
        let units = read_units.unwrap_or_else(|| presumed_units(&service));

        let answers = self.supervisor.checks.take_answers();
        let mut paths = service.mounts.iter().map(|it| &it.mount.path);
        let start_blocker = self.start_blocker(&service, round);
        let seen = ServiceObservation {
            now: round.now,
            instance: &service.instance,
            units: &units,
            service_check: service.checks.of_service.as_ref(),
            answers: &answers,
            file_system_failure: paths.find_map(|path| self.file_system_failure(round.probed, path)),
            storage_probed_at: storage_probed_at(&service, round.probed),
            is_changing_packages: round.inspection.is_changing_packages,
            limits: self.limits(round),
            start_blocker: start_blocker.as_deref(),
        };

        if !are_units_known {
            self.record.lifecycle.note_answers(&seen);
            self.supervisor.due = self.keep_checking(&service, &seen, round, tasks);
            return;
        }

        if let Some(action) = self.record.lifecycle.step(&seen) {
            self.start_unit_action(action, &seen, round, tasks);
        }
        let has_all_units = self.record.early_units().is_none();
        if has_all_units && seen.are_active() {
            self.record.reach(Milestone::UnitsStarted);
        }
        if has_all_units && self.record.lifecycle.have_checks_passed(&seen) {
            self.record.reach(Milestone::CheckPassed);
        }

        let check_due = self.keep_checking(&service, &seen, round, tasks);
        let state = self.record.lifecycle.state();
        if (has_all_units && state == ServiceState::Running) || matches!(state, ServiceState::Failed { .. }) {
            self.keep_reading_settings(&service, round.now, tasks);
        }

        let changing_due = self.is_changing(&seen, tasks).then(|| after(round.now, CHANGING_TICK));
        let times = [check_due, changing_due, self.record.lifecycle.restart_at()];
        self.supervisor.due = times.into_iter().flatten().filter(|at| *at > round.now).min();
    }

    /// Why no unit may be started now, as the rest of a sentence that begins with the unit.
    fn start_blocker(&self, service: &Service, round: &InstanceRound<'_>) -> Option<String> {
        if let Err(error) = self.expect_links_unused_elsewhere(service) {
            return Some(format!("is not started: {error}"));
        }

        let has_started = self.record.reached >= Some(Milestone::UnitsStarted);
        let may_start = round.forbidden.is_none() && (has_started || self.is_ordered(round));
        (!may_start).then(|| "waits for an order from the leader".to_owned())
    }

    /// `None` if a unit cannot be read.
    fn observe_units<'a>(
        &self,
        service: &'a Service,
        round: &InstanceRound<'_>,
        tasks: &Tasks<Target>,
    ) -> Option<Vec<ObservedUnit<'a>>> {
        let observe = |name: &'a UnitName| {
            let reading = self.supervisor.read_unit(name, round, tasks).ok()?;
            Some(ObservedUnit { name, reading, check: service.checks.of_units.get(name) })
        };
        service.units.iter().map(observe).collect()
    }

    /// True if the life cycle waits for something that ends no task.
    fn is_changing(&self, seen: &ServiceObservation<'_>, tasks: &Tasks<Target>) -> bool {
        let lifecycle = &self.record.lifecycle;
        let is_starting_by_itself = matches!(lifecycle.state(), ServiceState::Starting { .. })
            && !seen.are_active()
            && !tasks.has(|it| matches!(it, Action::Start(_)));
        is_starting_by_itself || lifecycle.awaits_probes_after().is_some()
    }

    fn start_unit_action(
        &mut self,
        action: UnitAction,
        seen: &ServiceObservation<'_>,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) {
        match action {
            UnitAction::Start(unit) => {
                let invocation =
                    seen.units.iter().find(|it| *it.name == unit).map(|it| &it.reading.invocation);
                self.supervisor.invocation_before_start = invocation.cloned().unwrap_or_default();
                tasks.start(seen.now, Action::Start(unit));
            }
            // A stop that has just failed is not repeated at once.
            UnitAction::Stop(_) if seen.now < self.stop_at => {}
            UnitAction::Stop(unit) => {
                tasks.abandon(|it| is_start_of(it, &unit));
                tasks.start(seen.now, self.stop_of(unit, round));
            }
            UnitAction::Remount => self.needs_round = true,
        }
    }

    /// Returns when the next check is due.
    fn keep_checking(
        &mut self,
        service: &Service,
        seen: &ServiceObservation<'_>,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) -> Option<Millis> {
        let addresses = Vec::from_iter(service.addresses.iter().map(|it| it.address.ip));

        // A check would fail for lack of the address, which no restart brings back.
        let lacks_address = addresses.iter().any(|ip| round.inspection.address(*ip) == Ok(None));
        let is_paused = lacks_address || round.forbidden.is_some();

        let plans = if is_paused { vec![] } else { self.record.lifecycle.check_plans(seen) };
        self.supervisor.checks.follow(&plans, &addresses, round.now, tasks)
    }

    /// Reads what only a later failover needs. That waits until the service runs, so that it delays no take-over, or until it has
    /// failed, as for a full volume.
    fn keep_reading_settings(&mut self, service: &Service, now: Millis, tasks: &mut Tasks<Target>) {
        for wanted in &service.mounts {
            if let Some(connection) = self.connection(wanted).cloned()
                && self.supervisor.described.insert(wanted.mount.path.clone())
            {
                tasks.start(now, Action::DescribeVolume { mount: wanted.mount.clone(), connection });
            }
        }

        let is_due = self.supervisor.settings_read_at.is_none_or(|at| has_lasted(at, SETTINGS_EVERY, now));
        let is_reading = tasks.has(|it| matches!(it, Action::FindOwners(_) | Action::FindWarnings(_)));
        if is_due && !is_reading {
            self.supervisor.settings_read_at = Some(now);
            tasks.start(now, Action::FindOwners(service.clone()));
            tasks.start(now, Action::FindWarnings(service.clone()));
        }
    }
}
