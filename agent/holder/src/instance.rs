//! One instance in one epoch on this node: compares the node with its service, and picks the next step.
//!
//! Every step looks before it acts, so taking over, adopting, repairing and changing share the same code. Releasing is reconciling with an
//! empty service. Each round starts from the top and ends at the first thing that is not in place.

mod addresses;
mod fencing;
mod outcomes;
mod supervision;
mod units;
mod volumes;

use crate::action::{Action, ActionError};
use crate::error::{HoldError, Loss};
use crate::inspection::Unknown;
use crate::lifecycle::Lifecycle;
use crate::record::{HoldRecord, HoldStage, units_and_check, without_parts};
use crate::round::Round;
use crate::tasks::Tasks;
use crate::time::{TICK, after, has_lasted};
use core::net::IpAddr;
use fencing::VolumeWatch;
use std::collections::{BTreeMap, BTreeSet};
use supervision::Supervisor;
use vocabulary::{
    Holding, Milestone, Millis, MountPath, Obstacle, Service, ServiceState, Supervision, UnitName,
};
use volumes::VolumeStage;

/// The pause after an attempt has failed; it doubles each time. Higher: a take-over waits longer after a short fault.
const RETRY_MIN: Millis = Millis(200);
const RETRY_MAX: Millis = Millis::secs(5);
/// The same limit after a volume's fault. Lower: the holder's own checks keep the device from the person who wants to repair it.
const VOLUME_RETRY_MAX: Millis = Millis::secs(10);
/// The same while another machine has an address. A fenced node gives it up within seconds, and the service is down until the next probe.
const PROBE_RETRY_MAX: Millis = Millis(500);
/// A fault is reported as an obstacle once it has lasted this long. Lower: a spare is given up for a path that was about to come up.
const OBSTACLE_AFTER: Millis = Millis::secs(3);
/// A file system check is reported once it has run for this long. Lower: every take-over adds two log entries.
const SLOW_CHECK: Millis = Millis::secs(1);

#[derive(Clone, Debug)]
pub(crate) struct HeldInstance<Target> {
    pub(crate) record: HoldRecord<Target>,
    attempt: Attempt,
    failure: Option<Failure>,
    /// No attempt begins before this time.
    retry_at: Millis,
    /// True once this process has given the service's units and mounts their start permits.
    is_permitted: bool,
    /// The units whose permits this process has taken away since.
    revoked: BTreeSet<UnitName>,
    /// The file system failure that requires unmounting the volumes before the units restart.
    failed_mount: Option<String>,
    supervisor: Supervisor,
    volume_watches: BTreeMap<MountPath, VolumeWatch>,
}

/// The steps that are done in the current attempt. None is repeated before the next, so a step without effect becomes an error.
#[derive(Clone, Debug, Default)]
struct Attempt {
    volumes: BTreeMap<MountPath, VolumeStage>,
    has_loaded_unit_files: bool,
    has_probed_mounts: bool,
    stopped: BTreeSet<UnitName>,
    unmounted: BTreeSet<MountPath>,
    added: BTreeSet<IpAddr>,
    /// Why an address of a running service was not put back. That must not keep the others from it.
    address_error: Option<HoldError>,
}

/// A series of failed attempts.
#[derive(Clone, Copy, Debug)]
struct Failure {
    count: u32,
    obstacle: Option<Obstacle>,
    /// When `obstacle` first occurred.
    since: Millis,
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
            failure: None,
            retry_at: Millis(0),
            is_permitted: false,
            revoked: BTreeSet::new(),
            failed_mount: None,
            supervisor: Supervisor::default(),
            volume_watches: BTreeMap::new(),
        }
    }

    pub(crate) fn holding(&self, round: &Round<'_>, tasks: &Tasks<Target>) -> Holding {
        let mut holding = self.record.holding();
        holding.warnings.extend(round.instructions.forbidden.map(str::to_owned));
        holding.warnings.extend(self.volume_watches.values().flat_map(VolumeWatch::warnings).cloned());
        holding.unreserved = self.unreserved_volumes();
        holding.obstacle = self.obstacle(round, tasks);
        holding
    }

    fn obstacle(&self, round: &Round<'_>, tasks: &Tasks<Target>) -> Option<Obstacle> {
        let now = round.now;
        let is_taking =
            matches!(self.record.stage, HoldStage::Refused | HoldStage::Taking) && !self.record.has_run();
        let lasting = self.failure.filter(|it| is_taking && has_lasted(it.since, OBSTACLE_AFTER, now));
        let in_use = self.record.is_part_in_use.then_some(Obstacle::InUse);
        let fault = in_use.or(lasting.and_then(|it| it.obstacle));

        // A check that repeats a failed one is no news, unless a release has to wait for it.
        let is_news = fault != Some(Obstacle::Volume) || round.instructions.handover().is_some();
        let check = tasks.find(|it| matches!(it, Action::CheckFileSystem { .. }));
        let is_checking = check.is_some_and(|it| has_lasted(it.started_at, SLOW_CHECK, now));
        if is_checking && is_news { Some(Obstacle::FileSystemCheck) } else { fault }
    }

    /// When the next round is needed, unless a task ends earlier.
    pub(crate) fn next_round(&self, now: Millis) -> Millis {
        let watches = self.volume_watches.values().map(VolumeWatch::due);
        let times = watches.chain([self.retry_at, self.supervisor.due()]);
        times.filter(|at| *at > now).fold(after(now, TICK), Millis::min)
    }

    /// Makes the admitted service the one to reconcile with.
    pub(crate) fn change_to(&mut self, service: Service, now: Millis, tasks: &mut Tasks<Target>) {
        let record = &mut self.record;
        match record.stage {
            HoldStage::Releasing => record.lifecycle = Lifecycle::new(now),
            HoldStage::Fenced { .. } => (record.lifecycle, record.reached) = (Lifecycle::new(now), None),
            HoldStage::Refused | HoldStage::Taking | HoldStage::Holding => {}
        }
        if service.check != record.service.check {
            record.lifecycle.forget_check();
        }

        // Put units that are no longer wanted last, so that they are stopped first.
        let wanted = Vec::from_iter(units_and_check(&service).cloned());
        record.units.retain(|it| !wanted.contains(it));
        record.units.splice(0..0, wanted);

        record.ordered = service.clone();
        record.service = service;
        record.refusal = None;
        self.enter(HoldStage::Taking, tasks);
        self.record.trouble = Some(ServiceState::Starting { trouble: None });
    }

    /// Records that the node cannot run the ordered service. It goes on with the one that it has.
    pub(crate) fn refuse(&mut self, service: Service, refusal: &ActionError, now: Millis) {
        self.record.ordered = service;
        self.record.refusal = Some(refusal.to_string());
        if self.record.stage == HoldStage::Refused {
            self.failure.get_or_insert(Failure { count: 1, obstacle: Some(Obstacle::Node), since: now });
        }
    }

    fn enter(&mut self, stage: HoldStage, tasks: &mut Tasks<Target>) {
        self.record.stage = stage;
        self.attempt = Attempt::default();
        self.forget_failure();
        self.retry_at = Millis(0);
        self.is_permitted = false;
        self.supervisor.forget_service(tasks);
        tasks.abandon(|it| matches!(it, Action::ProbeAddresses(_)));
    }

    fn forget_failure(&mut self) {
        self.failure = None;
        self.record.trouble = None;
        self.record.is_part_in_use = false;
    }

    /// The restart limits. `None` means observe only.
    fn limits(&self, round: &Round<'_>) -> Option<Supervision> {
        if round.instructions.forbidden.is_some() { None } else { self.record.supervision }
    }

    fn is_ordered(&self, round: &Round<'_>) -> bool {
        round.instructions.assignment().is_some_and(|it| self.record.is_of(it)) && round.is_confirmed()
    }

    fn is_repairing(&self) -> bool {
        self.record.stage == HoldStage::Holding
    }

    /// Checks that the holder may acquire a resource. Called before each step that does so.
    fn may_take(&self, round: &Round<'_>) -> Result<(), HoldError> {
        match round.instructions.forbidden {
            Some(reason) => Err(HoldError::Forbidden(reason.to_owned())),
            None if self.is_repairing() || self.is_ordered(round) => Ok(()),
            None => Err(HoldError::AwaitsOrder),
        }
    }

    fn may_repair(&self, round: &Round<'_>, lost: Loss) -> Result<(), HoldError> {
        match (round.instructions.forbidden, self.record.supervision) {
            (Some(forbidden), _) => Err(HoldError::RepairForbidden { lost, forbidden: forbidden.to_owned() }),
            (None, None) => Err(HoldError::InMaintenance(lost)),
            (None, Some(_)) => Ok(()),
        }
    }

    /// One round of taking, keeping or repairing the instance.
    pub(crate) fn hold(&mut self, round: &Round<'_>, tasks: &mut Tasks<Target>) {
        // The shutdown stops the units and unmounts. That is no failure, and must not be undone.
        if round.inspection.is_shutting_down {
            return;
        }

        self.watch_volumes(round, tasks);
        if self.may_step(round, tasks) {
            let progress = match self.record.stage {
                HoldStage::Refused | HoldStage::Releasing => return,
                HoldStage::Taking | HoldStage::Holding => self.take(round, tasks),
                HoldStage::Fenced { .. } => self.give_up_fenced(round),
            };
            self.conclude(progress, round, tasks);
        }

        if self.may_run(round) && !tasks.has_step() {
            self.supervise(round, tasks);
        }
    }

    /// One round of giving everything up. `verify` has the last word. Returns true once nothing is left.
    pub(crate) fn release(
        &mut self,
        round: &Round<'_>,
        tasks: &mut Tasks<Target>,
        verify: impl FnOnce() -> Progress<Target>,
    ) -> bool {
        // A check is not interrupted, and the leader's deadline for the release begins after it.
        if tasks.has(|it| matches!(it, Action::CheckFileSystem { .. })) {
            return false;
        }

        if self.record.stage != HoldStage::Releasing {
            self.record.service = without_parts(&self.record.service);
            self.enter(HoldStage::Releasing, tasks);
            self.forget_volume_watches(tasks);
        }
        if !self.may_step(round, tasks) {
            return false;
        }

        let progress =
            self.drop_surplus(round).and_then(|()| self.expect_no_failed_stop()).and_then(|()| verify());
        let is_released = progress.is_ok();
        self.conclude(progress, round, tasks);
        is_released
    }

    fn may_step(&self, round: &Round<'_>, tasks: &Tasks<Target>) -> bool {
        round.now >= self.retry_at && !tasks.has_step()
    }

    /// Sets up everything except starting the units.
    fn take(&mut self, round: &Round<'_>, tasks: &mut Tasks<Target>) -> Progress<Target> {
        self.drop_surplus(round)?;

        if self.record.has_run() {
            self.mount_volumes(round, tasks)?;
            // A changed service gets its addresses before its units start. After that first attempt, no trouble with an address may keep
            // it from being supervised.
            if self.is_repairing() || self.failure.is_some() {
                self.permit()?;
            }
            self.add_addresses(round)?;
            self.start_probe(round, tasks)?;
            self.await_probe()?;
            self.permit()?;
        } else {
            self.start_probe(round, tasks)?;
            self.mount_volumes(round, tasks)?;
            if self.record.reached.is_none() {
                // What kept the volumes from being mounted is over.
                self.forget_failure();
                self.record.reach(Milestone::Mounted);
            }
            self.await_probe()?;
            self.add_addresses(round)?;
            self.may_take(round)?;
            self.record.reach(Milestone::AddressesAdded);
            self.permit()?;
        }

        if let Some(error) = self.attempt.address_error.take() {
            return Err(error.into());
        }
        self.record.stage = HoldStage::Holding;
        Ok(())
    }

    fn drop_surplus(&mut self, round: &Round<'_>) -> Progress<Target> {
        self.drop_surplus_units(round)?;
        self.drop_surplus_addresses()?;
        self.drop_surplus_volumes(round)
    }

    fn conclude(&mut self, progress: Progress<Target>, round: &Round<'_>, tasks: &mut Tasks<Target>) {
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

    /// Ends the attempt, and sets the time of the next.
    fn fail(
        &mut self,
        error: &HoldError,
        now: Millis,
        limits: Option<Supervision>,
        tasks: &mut Tasks<Target>,
    ) {
        let obstacle = error.obstacle();
        let earlier_count = self.failure.map_or(0, |it| it.count);
        let since = self.failure.filter(|it| it.obstacle == obstacle).map_or(now, |it| it.since);
        let count = earlier_count.saturating_add(1);
        self.failure = Some(Failure { count, obstacle, since });

        let is_address_taken = matches!(error, HoldError::Action(ActionError::AddressTaken(_)));
        self.record.is_address_taken = is_address_taken && !self.record.has_run();
        self.record.is_part_in_use = obstacle == Some(Obstacle::InUse);
        let pause_max = match obstacle {
            Some(Obstacle::Volume) => VOLUME_RETRY_MAX,
            None if self.record.is_address_taken || *error == HoldError::AwaitsOrder => PROBE_RETRY_MAX,
            Some(Obstacle::Node | Obstacle::FileSystemCheck | Obstacle::InUse) | None => RETRY_MAX,
        };
        self.retry_at = after(now, Millis(RETRY_MIN.0 << earlier_count.min(16)).min(pause_max));
        self.attempt = Attempt::default();
        self.forget_probe(tasks);

        let why = error.to_string();
        let was_failed = matches!(self.record.trouble, Some(ServiceState::Failed { .. }));
        let is_within_budget = !was_failed && limits.is_some_and(|it| count <= it.restarts_max);
        self.record.trouble = Some(match self.record.stage {
            HoldStage::Holding if is_within_budget => ServiceState::Restarting { why },
            HoldStage::Holding => ServiceState::Failed { why },
            HoldStage::Refused | HoldStage::Taking => ServiceState::Starting { trouble: Some(why) },
            HoldStage::Releasing | HoldStage::Fenced { .. } => ServiceState::Stopping { trouble: Some(why) },
        });
    }
}
