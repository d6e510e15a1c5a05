//! One instance in one epoch on this node: compares the node with its service, and picks the next step.
//!
//! Every step looks before it acts, so taking over, adopting, repairing and changing share the same code. Releasing is reconciling with an
//! empty service. Each round starts from the top and ends at the first thing that is not in place.

mod additions;
mod addresses;
mod checks;
mod dependencies;
mod failed_stops;
mod failures;
mod fencing;
mod gate;
mod housekeeping;
mod outcomes;
mod parts;
mod probes;
mod reconnection;
mod supervision;
mod units;
mod volumes;

use crate::action::{Action, ActionError};
use crate::error::HoldError;
use crate::inspection::Unknown;
use crate::lifecycle::Lifecycle;
use crate::reachability::WitnessWatch;
use crate::record::{Additions, HoldRecord, HoldStage, units_and_check, without_parts};
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::{TICK, after};
use core::net::IpAddr;
use dependencies::DependencyWatch;
use failures::{Failure, MinorFailure};
use fencing::VolumeWatch;
use parts::PartsReport;
use reconnection::Reconnection;
use std::collections::{BTreeMap, BTreeSet};
use supervision::Supervisor;
use supervision::escalation::ReportedEscalation;
use units::force::SlowStops;
use vocabulary::{
    Holding, Milestone, Millis, MountPath, Service, ServiceAssignment, ServiceState, Supervision, UnitName,
};
use volumes::other_users::OtherUsers;
use volumes::{AwaitedClaim, VolumeStage};

#[derive(Clone, Debug)]
pub(crate) struct HeldInstance<Target> {
    pub(crate) record: HoldRecord<Target>,
    attempt: Attempt,
    /// What the running step is for, or else the last one.
    purpose: Purpose,
    failure: Option<Failure>,
    /// No attempt begins before this time.
    retry_at: Millis,
    /// No stop of a restart begins before this time.
    stop_at: Millis,
    aborted_at: Option<Millis>,
    /// This round has prepared a step that the next one can start at once.
    needs_round: bool,
    /// True once this process has given the service's units and mounts their start permits.
    is_permitted: bool,
    /// The units whose permits this process has taken away since.
    revoked: BTreeSet<UnitName>,
    slow_stops: SlowStops,
    other_users: OtherUsers,
    escalation: Option<ReportedEscalation>,
    /// Since when each unit of [`HoldRecord::failed_stops`] has been active again.
    active_since: BTreeMap<UnitName, Millis>,
    /// When this process last mounted a volume. An older observation of a file system may be of the mount before.
    mounted_at: Millis,
    /// Since when a repair has found a mount missing.
    lacks_mount_since: Option<Millis>,
    addition_failure: Option<MinorFailure>,
    housekeeping_failure: Option<MinorFailure>,
    reconnection: Reconnection,
    supervisor: Supervisor,
    dependencies: DependencyWatch,
    witnesses: BTreeMap<IpAddr, WitnessWatch>,
    volume_watches: BTreeMap<MountPath, VolumeWatch>,
    parts: PartsReport,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Taking, repairing or releasing what the service needs. The units are not supervised during such a step.
    Upkeep,
    Addition,
    Reconnection,
}

/// The steps that are done in the current attempt. None is repeated before the next, so a step without effect becomes an error.
#[derive(Clone, Debug, Default)]
struct Attempt {
    volumes: BTreeMap<MountPath, VolumeStage>,
    awaited_claim: Option<AwaitedClaim>,
    /// Units run that the holder has not started, and it has mounted nothing yet.
    is_adopting: bool,
    has_loaded_unit_files: bool,
    /// The unit files that were loaded last bind the units to the additions too.
    has_bound_all_mounts: bool,
    stopped: BTreeSet<UnitName>,
    /// The mounts that are no longer probed, because they are about to be unmounted.
    unmounting: BTreeSet<MountPath>,
    unmounted: BTreeSet<MountPath>,
    /// The addresses on which no other machine has answered.
    probed: BTreeSet<IpAddr>,
    /// The addresses that were added, or whose `address_error` is deferred.
    added: BTreeSet<IpAddr>,
    /// Why an address of a running service was not put back. That must not keep the others from it.
    address_error: Option<HoldError>,
}

/// Why a round ends before everything is in place.
#[derive(Debug)]
pub(crate) enum Halt<Target> {
    Act(Box<Action<Target>>),
    /// A task is running, or the inspection cannot tell.
    Wait,
    Fail(HoldError),
}

/// `Ok` if there is nothing to do.
pub(crate) type Progress<Target> = Result<(), Halt<Target>>;

fn act<Target>(action: Action<Target>) -> Progress<Target> {
    Err(Halt::Act(Box::new(action)))
}

impl<Target> From<HoldError> for Halt<Target> {
    fn from(error: HoldError) -> Self {
        Halt::Fail(error)
    }
}

impl<Target> From<Unknown<'_>> for Halt<Target> {
    fn from(_: Unknown<'_>) -> Self {
        Halt::Wait
    }
}

impl<Target: Clone> HeldInstance<Target> {
    pub(crate) fn new(record: HoldRecord<Target>) -> Self {
        HeldInstance {
            record,
            attempt: Attempt::default(),
            purpose: Purpose::Upkeep,
            failure: None,
            retry_at: Millis(0),
            stop_at: Millis(0),
            aborted_at: None,
            needs_round: false,
            is_permitted: false,
            revoked: BTreeSet::new(),
            slow_stops: SlowStops::default(),
            other_users: OtherUsers::default(),
            escalation: None,
            active_since: BTreeMap::new(),
            mounted_at: Millis(0),
            lacks_mount_since: None,
            addition_failure: None,
            housekeeping_failure: None,
            reconnection: Reconnection::default(),
            supervisor: Supervisor::default(),
            dependencies: DependencyWatch::default(),
            witnesses: BTreeMap::new(),
            volume_watches: BTreeMap::new(),
            parts: PartsReport::default(),
        }
    }

    /// Takes the probes' readings. Called in every round, whatever the order is and whichever step is running.
    pub(crate) fn begin_round(&mut self, round: &InstanceRound<'_>) {
        self.needs_round = false;
        self.slow_stops.forget_ended(round);

        let has_recovered = self.dependencies.observe(&self.probes(), round.probed, round.now);
        self.dependencies.count_failures(self.record.fault_limits, round.now);
        if has_recovered {
            self.retry_at_once();
            self.record.lifecycle.end_pause(round.now);
        }
        self.record.lifecycle.note_outage(self.dependencies.has_failing_volume(), round.now);
    }

    pub(crate) fn holding(&mut self, round: &InstanceRound<'_>, tasks: &Tasks<Target>) -> Holding {
        let mut holding = self.record.holding();
        if let ServiceState::Starting { trouble: trouble @ None } = &mut holding.state {
            *trouble = self.attempt.awaited_claim.as_ref().map(AwaitedClaim::to_string);
        }

        holding.warnings.extend(self.warnings(round));
        holding.unreserved = self.unreserved_volumes();
        holding.obstacle = self.obstacle(round, tasks);
        holding.faults = self.dependencies.faults(self.record.fault_limits, round.now);
        holding.other_users.clone_from(&self.other_users.found);
        holding.is_shutting_down = round.inspection.is_shutting_down;
        holding.escalation = self.report_escalation(round, tasks);

        holding.parts = self.report_parts(&holding, round, tasks);
        holding
    }

    fn warnings(&self, round: &InstanceRound<'_>) -> Vec<String> {
        let mut warnings = Vec::from_iter(round.forbidden.map(str::to_owned));
        warnings
            .extend(self.addition_error().map(|why| format!("a new mount or address is not added: {why}")));
        warnings.extend(self.housekeeping_warning());
        warnings.extend(self.volume_watches.values().flat_map(VolumeWatch::warnings).cloned());
        warnings.extend(self.dependencies.warnings(round.now));
        warnings.extend(self.supervisor.checks.warnings(round.now));
        warnings
    }

    /// When the next round is needed, unless a task ends earlier.
    pub(crate) fn next_round(&self, now: Millis) -> Millis {
        if self.needs_round {
            return now;
        }

        let watches = self.volume_watches.values().map(VolumeWatch::due);
        let faults = self.dependencies.due(self.record.fault_limits, now);
        let minor_failures = self.addition_failure.iter().chain(&self.housekeeping_failure);
        let retries = minor_failures.map(|it| it.retry_at).chain([self.retry_at]);
        let times = watches.chain(faults).chain(retries).chain(self.supervisor.due());
        times.filter(|at| *at > now).fold(after(now, TICK), Millis::min)
    }

    /// Follows all of an assignment but its service, which must be admitted first.
    pub(crate) fn follow_assignment(&mut self, assignment: &ServiceAssignment, round: &InstanceRound<'_>) {
        self.record.follow_settings(assignment);
        self.follow_restart(assignment.restart.as_ref(), round);
    }

    /// Makes the admitted service the one to reconcile with.
    pub(crate) fn change_to(&mut self, service: Service, now: Millis, tasks: &mut Tasks<Target>) {
        let record = &mut self.record;
        match record.stage {
            // Whatever is left of the service, its start is a take-over, with each step in its place.
            HoldStage::Releasing | HoldStage::Fenced { .. } => {
                (record.lifecycle, record.reached) = (Lifecycle::default(), None);
            }
            HoldStage::Refused | HoldStage::Taking | HoldStage::Holding => {}
        }
        record.lifecycle.note_change(&record.service.checks, &service.checks, now);

        let only_adds = record.is_extended_by(&service);
        record.additions = record.additions_of(&service);
        self.addition_failure = None;

        // Put units that are no longer wanted last, so that they are stopped first.
        let wanted = Vec::from_iter(units_and_check(&service).cloned());
        record.units.retain(|it| !wanted.contains(it));
        record.units.splice(0..0, wanted);

        record.ordered = service.clone();
        record.service = service;
        record.refusal = None;

        if only_adds {
            self.attempt = Attempt::default();
            self.retry_at_once();
        } else {
            self.enter(HoldStage::Taking, tasks);
            self.record.trouble = Some(ServiceState::Starting { trouble: None });
        }
    }

    /// Records that the node cannot run the ordered service. It goes on with the one that it has.
    pub(crate) fn refuse(&mut self, service: Service, refusal: &ActionError, now: Millis) {
        self.record.ordered = service;
        self.record.refusal = Some(refusal.to_string());
        if self.record.stage == HoldStage::Refused {
            self.failure.get_or_insert(Failure::of_node(now));
        }
    }

    fn enter(&mut self, stage: HoldStage, tasks: &mut Tasks<Target>) {
        self.record.stage = stage;
        self.attempt = Attempt::default();
        self.forget_failure();
        self.retry_at = Millis(0);
        self.is_permitted = false;
        self.other_users = OtherUsers::default();
        self.housekeeping_failure = None;
        self.supervisor.forget_service(tasks);
        tasks.abandon(|it| matches!(it, Action::ProbeAddresses { .. }));
    }

    /// Begins to give everything up.
    fn enter_without_parts(&mut self, stage: HoldStage, tasks: &mut Tasks<Target>) {
        self.record.service = without_parts(&self.record.service);
        self.record.additions = Additions::default();
        self.addition_failure = None;
        self.enter(stage, tasks);
        self.forget_volume_watches(tasks);
    }

    /// The restart limits. `None` means observe only.
    fn limits(&self, round: &InstanceRound<'_>) -> Option<Supervision> {
        if round.forbidden.is_some() { None } else { self.record.supervision }
    }

    /// One round of taking, keeping or repairing the instance.
    pub(crate) fn hold(&mut self, round: &InstanceRound<'_>, tasks: &mut Tasks<Target>) {
        self.follow_use_elsewhere(round);
        self.keep_listing_users(round, tasks);

        // The shutdown stops the units and unmounts. That is no failure, and must not be undone.
        if round.inspection.is_shutting_down {
            return;
        }

        self.watch_volumes(round, tasks);
        if self.may_step(round, tasks) {
            self.purpose = Purpose::Upkeep;
            let progress = match self.record.stage {
                HoldStage::Refused | HoldStage::Releasing => return,
                HoldStage::Taking | HoldStage::Holding => self.take(round, tasks),
                HoldStage::Fenced { .. } => self.give_up_fenced(round),
            };
            self.conclude(progress, round, tasks);
        }
        self.supervise(round, tasks);
    }

    /// One round of giving everything up. `verify` has the last word. Returns true once nothing is left.
    pub(crate) fn release(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
        verify: impl FnOnce() -> Progress<Target>,
    ) -> bool {
        self.abort_if_late(round, tasks);

        // A check is not interrupted, and the leader's deadline for the release begins after it.
        if tasks.has(|it| matches!(it, Action::CheckFileSystem { .. })) {
            return false;
        }

        if self.record.stage != HoldStage::Releasing {
            self.enter_without_parts(HoldStage::Releasing, tasks);
        }
        if !self.may_step(round, tasks) {
            return false;
        }

        self.purpose = Purpose::Upkeep;
        let progress =
            self.drop_surplus(round).and_then(|()| self.expect_no_failed_stop()).and_then(|()| verify());
        let is_released = progress.is_ok() && !tasks.has(Action::is_abort);
        self.conclude(progress, round, tasks);
        is_released
    }

    fn may_step(&self, round: &InstanceRound<'_>, tasks: &Tasks<Target>) -> bool {
        round.now >= self.retry_at && !tasks.has_step()
    }

    /// Sets up everything except starting the units.
    fn take(&mut self, round: &InstanceRound<'_>, tasks: &mut Tasks<Target>) -> Progress<Target> {
        self.drop_surplus(round)?;

        if self.record.has_run() {
            self.mount_volumes(round, tasks)?;
            // A changed service gets its addresses before its units start. After that first attempt, no trouble with an address may keep
            // it from being supervised.
            if self.is_repairing() || self.failure.is_some() {
                self.permit(round)?;
            }
            self.add_addresses(round, tasks)?;
            self.start_probe(round, tasks)?;
            self.await_probe()?;
            self.permit(round)?;
        } else {
            self.start_probe(round, tasks)?;
            self.mount_volumes(round, tasks)?;
            if self.record.reached.is_none() {
                // What kept the volumes from being mounted is over.
                self.forget_failure();
                self.record.reach(Milestone::Mounted);
            }
            self.await_probe()?;
            self.await_early_units(round)?;
            self.add_addresses(round, tasks)?;
            self.may_take(round)?;
            self.record.reach(Milestone::AddressesAdded);
            self.permit(round)?;
        }

        if let Some(error) = self.attempt.address_error.clone() {
            return Err(error.into());
        }
        self.record.stage = HoldStage::Holding;
        self.forget_failure();

        self.reconnect(round)?;
        self.add_parts(round, tasks)
    }

    fn drop_surplus(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        // A fenced node has tried its addresses first, and stops its units even if that has failed.
        let is_fenced = matches!(self.record.stage, HoldStage::Fenced { .. });
        if let Some(late) = self.late_units().filter(|_| !is_fenced) {
            self.drop_surplus_units(round, &late)?;
            self.drop_surplus_addresses()?;
        }
        self.drop_surplus_units(round, &self.record.units.clone())?;
        self.drop_surplus_addresses()?;
        self.end_users_in_the_way(round)?;
        self.drop_surplus_volumes(round)
    }

    fn conclude(&mut self, progress: Progress<Target>, round: &InstanceRound<'_>, tasks: &mut Tasks<Target>) {
        match progress {
            Ok(()) => {
                self.attempt = Attempt::default();
                self.forget_failure();
            }
            Err(Halt::Act(action)) => tasks.start(round.now, *action),
            Err(Halt::Wait) => {}
            Err(Halt::Fail(error)) => self.fail(&error, round.now, self.limits(round), tasks),
        }
    }
}
