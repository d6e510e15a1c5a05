//! Follows the leader's order, and reports what the node shows.

use crate::action::{Action, ActionError, ActionResult, Outcome};
use crate::error::HoldError;
use crate::inspection::{Device, MountReading, Presence, Scope, Unknown};
use crate::instance::{Halt, HeldInstance, Progress};
use crate::reachability::{ClientWatch, client_probes};
use crate::record::{HoldRecord, HoldStage, PlacedAddress, units_and_check, without_reservation_keys};
use crate::round::{Instructions, Round};
use crate::strays::{Finding, Part, find_parts, strays_of};
use crate::tasks::{TaskId, Tasks};
use crate::time::{TICK, after, has_lasted};
use node_lease::{FeederTask, Requester};
use std::collections::BTreeMap;
use vocabulary::{
    AddressReport, BootId, Handover, HolderOrder, HolderStatus, HolderVersion, Holding, INSPECTION_AGE_MAX,
    InstanceId, LogIndex, Millis, Owners, Service, ServiceAssignment, ServiceMount, SpareReadiness, Strays,
    UnitName,
};

/// Interval between the rounds of a node that holds nothing. Higher: a stray is noticed later. Lower: more processor time on every spare.
const IDLE_TICK: Millis = Millis::secs(2);
/// Interval between rounds while the holder waits for a new observation of the devices.
const DEVICES_TICK: Millis = Millis(5);

/// Interval between rounds in the first [`TICK`] of the wait for a lease. Higher: each take-over begins later.
const LEASE_TICK: Millis = Millis(20);
/// How long a node with a lease waits for the order to move in a shutdown, before it lets go by itself. Otherwise its watchdog would reset
/// it once its programs have stopped. The shutdown waits a little longer than this (`agent/src/hold/reconciler/shutdown.rs`).
const SHUTDOWN_ORDER_MAX: Millis = Millis::secs(4);

/// The state of a node's holder process. Only the record outlives the process.
#[derive(Clone, Debug)]
pub struct Holder<Target> {
    boot: BootId,
    instance: Option<HeldInstance<Target>>,
    tasks: Tasks<Target>,
    admission: Option<Admission>,
    /// True once the permits of an instance that is being released are removed.
    is_cleared: bool,
    /// Older observations of the devices say nothing: the holder has since freed a device, or has been asked for a new inspection.
    devices_after: Millis,
    /// The handover's token and the watch list's revision that `devices_after` allows for.
    asked_for: (Option<LogIndex>, Option<LogIndex>),
    strays: BTreeMap<InstanceId, Strays>,
    clients: ClientWatch,
    inspected: LogIndex,
    /// The last round in which every unit, address and mount point could be read.
    complete_at: Millis,
    lease: Requester,
    shutting_down_since: Option<Millis>,
    /// Lines for the journal.
    lines: Vec<String>,
}

/// The result of [`Action::Admit`].
#[derive(Clone, Debug)]
struct Admission {
    service: Service,
    result: Result<(), ActionError>,
    at: Millis,
}

#[derive(Clone, Debug)]
pub struct Decision<Target> {
    /// Without `reservations` and `tested`, which are the executor's.
    pub status: HolderStatus,
    /// To be started after the record is saved and the status is published, and only if the order is still the round's.
    pub actions: Vec<(TaskId, Action<Target>)>,
    /// The addresses to announce to the neighbours.
    pub announced: Vec<PlacedAddress>,
    /// For the process that feeds the watchdog. `None` if its last task stands.
    pub feeder_task: Option<FeederTask>,
    /// The node lets go in a shutdown, which must wait for that.
    pub delays_shutdown: bool,
    /// When the next round is due, unless an action ends or the order changes.
    pub next_round: Millis,
    /// Lines for the journal.
    pub lines: Vec<String>,
}

impl<Target: Clone> Holder<Target> {
    /// `record` is what an earlier process of this boot has saved.
    pub fn new(boot: BootId, record: Option<HoldRecord<Target>>, now: Millis) -> Self {
        Holder {
            boot,
            instance: record.map(HeldInstance::new),
            tasks: Tasks::new(),
            admission: None,
            is_cleared: false,
            devices_after: Millis(0),
            asked_for: (None, None),
            strays: BTreeMap::new(),
            clients: ClientWatch::default(),
            inspected: LogIndex::default(),
            complete_at: now,
            lease: Requester::default(),
            shutting_down_since: None,
            lines: Vec::new(),
        }
    }

    /// `None` if the node holds nothing.
    pub fn record(&self) -> Option<&HoldRecord<Target>> {
        self.instance.as_ref().map(|it| &it.record)
    }

    /// False once the task has ended, or its result is no longer wanted.
    pub fn awaits(&self, task: TaskId) -> bool {
        self.tasks.contains(task)
    }

    pub fn note_progress(&mut self, task: TaskId) {
        self.tasks.note_progress(task);
    }

    /// Takes the result of an action. Must be called once for each action of a [`Decision`].
    pub fn finish(&mut self, task: TaskId, result: ActionResult<Target>, now: Millis) {
        let Some(action) = self.tasks.finish(task) else { return };
        let was_started = !matches!(result, Ok(Outcome::NotStarted));

        if let Action::Admit(service) = action {
            self.admission = was_started.then(|| Admission { service, result: result.map(drop), at: now });
            return;
        }
        if matches!(action, Action::Disconnect { .. }) {
            self.devices_after = now;
        }
        if matches!(action, Action::Clear) {
            self.is_cleared = was_started && result.is_ok();
        }
        if let Some(instance) = &mut self.instance {
            self.lines.extend(instance.finish(action, result, now, &mut self.tasks));
        }
    }

    /// What the next round's inspection must cover.
    pub fn scope(&self, instructions: &Instructions<'_>) -> Scope {
        let mut scope = Scope { devices_after: self.devices_after, ..Scope::default() };

        let handed_over = instructions.handover().map(|it| &it.service);
        scope.units.extend(handed_over.iter().flat_map(|it| &it.units).cloned());
        for service in instructions.watched().chain(handed_over) {
            let allowed = service.units.iter().filter(|it| instructions.allowed_units.contains(it));
            scope.units.extend(allowed.cloned());
            scope.addresses.extend(service.addresses.iter().map(|it| it.address.ip));
            for mount in &service.mounts {
                scope.paths.insert(mount.mount.path.clone(), None);
                scope.devices.insert(Device::of(mount), mount.clone());
            }
        }

        // The round that accepts a service goes on to its first step.
        let admitted = self.admission.iter().map(|it| &it.service);
        for service in admitted.chain(self.record().map(|it| &it.service)) {
            scope.units.extend(units_and_check(service).cloned());
            scope.addresses.extend(service.addresses.iter().map(|it| it.address.ip));
            scope.paths.extend(service.mounts.iter().map(|it| (it.mount.path.clone(), None)));
        }

        let assigned = instructions.assignment().into_iter().flat_map(|it| &it.service.mounts);
        let held = self.record().into_iter().flat_map(HoldRecord::mounts);
        scope.own_mounts = assigned.chain(held).cloned().collect();
        for volume in scope.own_mounts.iter().map(ServiceMount::volume) {
            scope.devices.retain(|device, _| device.volume != volume);
        }

        if let Some(instance) = &self.instance {
            let record = &instance.record;
            scope.has_instance = true;
            scope.probes = instance.probes();
            scope.units.extend(record.units.iter().chain(record.failed_stops.keys()).cloned());
            scope.addresses.extend(record.all_addresses().map(|it| it.address.ip));
            scope.placed.extend(record.addresses.iter().map(|it| it.placed.clone()));
            scope.paths.extend(record.volumes.iter().map(|it| (it.path().clone(), it.connection.clone())));
        } else {
            scope.clients = client_probes(instructions);
        }
        scope
    }

    /// Runs one round.
    pub fn decide(&mut self, round: &Round<'_>) -> Decision<Target> {
        let Round { now, instructions, .. } = *round;
        let asked_for =
            (instructions.handover().map(|it| it.token), instructions.watch.map(|it| it.revision));
        if std::mem::replace(&mut self.asked_for, asked_for) != asked_for {
            self.devices_after = now;
        }
        if let Some(instance) = &mut self.instance {
            instance.note_failed_stops(round, &self.tasks);
            instance.begin_round(round);
        }

        if round.inspection.is_shutting_down {
            self.shutting_down_since.get_or_insert(now);
        }

        let released = self.follow_order(round);
        let (lease, holds) = (round.lease(), self.instance.is_some());
        let is_to_take =
            instructions.assignment().is_some() && round.is_confirmed() && !self.leaves_for_shutdown(round);
        let feeder_task = self.lease.task(&lease, holds, is_to_take);

        let awaits_devices = self.watch_for_strays(round);
        let status = HolderStatus {
            version: Some(HolderVersion::CURRENT),
            holding: self.holding(round),
            released,
            prepared: self.readiness(round),
            reservations: vec![],
            tested: vec![],
            addresses: self.address_reports(round),
            replicas: vec![],
            compared: BTreeMap::new(),
            strays: self.strays.clone(),
            inspected: Some(self.inspected),
            stale: self.staleness(round),
            config_fault: None,
            watchdog: self.lease.report(&lease, holds).map(Box::new),
            signed: self.record().and_then(|it| it.signed.clone()),
        };

        Decision {
            status,
            actions: self.tasks.take_new(),
            announced: self.instance.as_ref().map(|it| it.announced(round.inspection)).unwrap_or_default(),
            feeder_task,
            delays_shutdown: holds && self.leaves_for_shutdown(round),
            next_round: self.next_round(round, awaits_devices),
            lines: std::mem::take(&mut self.lines),
        }
    }

    fn next_round(&self, round: &Round<'_>, awaits_devices: bool) -> Millis {
        let (now, lease) = (round.now, round.lease());
        let usual = self.instance.as_ref().map_or(after(now, IDLE_TICK), |it| it.next_round(now));

        let has_just_begun = |since: &Millis| !has_lasted(*since, TICK, now);
        let for_devices =
            (awaits_devices && has_just_begun(&self.devices_after)).then(|| after(now, DEVICES_TICK));
        let for_lease = self.lease.waits_since(&lease).filter(has_just_begun).map(|_| after(now, LEASE_TICK));
        let lease_end = lease.lease().map(|it| it.until);
        let abort = self.instance.as_ref().and_then(|it| it.abort_at(round));
        let shutdown = self.shutting_down_since.map(|it| after(it, SHUTDOWN_ORDER_MAX));

        let sooner = [for_devices, for_lease, lease_end, abort, shutdown].into_iter().flatten();
        sooner.filter(|at| *at > now).fold(usual, Millis::min)
    }

    fn leaves_for_shutdown(&self, round: &Round<'_>) -> bool {
        let lease = round.lease();
        let needs_lease = lease.lease().is_some() || lease.order.is_some_and(|it| it.terms.is_some());
        needs_lease
            && self.shutting_down_since.is_some_and(|it| has_lasted(it, SHUTDOWN_ORDER_MAX, round.now))
    }

    fn holding(&mut self, round: &Round<'_>) -> Option<Holding> {
        let mut holding = self.instance.as_mut()?.holding(round, &self.tasks);

        // A spare says this in its readiness.
        let mut devices = round.inspection.devices.iter();
        holding.warnings.extend(devices.find_map(|(device, observation)| match &observation.presence {
            Presence::Unreadable(why) => Some(unread_device(device, why)),
            Presence::Present(_) | Presence::Absent => None,
        }));
        Some(holding)
    }

    fn address_reports(&mut self, round: &Round<'_>) -> Vec<AddressReport> {
        match &mut self.instance {
            Some(instance) => {
                self.clients = ClientWatch::default();
                instance.address_reports(round)
            }
            None => self.clients.observe(&client_probes(&round.instructions), round.inspection, round.now),
        }
    }

    /// Returns the token of a handover that is complete.
    fn follow_order(&mut self, round: &Round<'_>) -> Option<LogIndex> {
        if round.instructions.assignment().is_none() {
            self.admission = None;
        }

        let has_aborted = self.instance.as_ref().is_some_and(HeldInstance::has_aborted);
        let must_let_go = round.lease().has_ended() || has_aborted || self.leaves_for_shutdown(round);
        if must_let_go && round.instructions.handover().is_none() {
            if self.record().is_some_and(|it| it.stage != HoldStage::Releasing) && round.lease().has_ended() {
                self.lines.push("no majority of the members has renewed the lease; letting go".to_owned());
            }
            self.release(round, None);
            return None;
        }

        match round.instructions.order {
            Some(HolderOrder::Hold(assignment)) => {
                let has_other = self.record().is_some_and(|it| !it.is_of(assignment));
                if has_other && !self.release(round, None) {
                    return None;
                }

                // A service that runs goes on until its first lease begins. The node confirms the terms only then.
                let is_kept = self
                    .record()
                    .is_some_and(|it| matches!(it.stage, HoldStage::Taking | HoldStage::Holding));
                if round.is_confirmed() && (is_kept || self.lease.may_take(&round.lease())) {
                    self.accept(round, assignment);
                }
            }
            Some(HolderOrder::Release { handover, .. }) => {
                let is_released = self.release(round, handover.as_deref());
                return handover.as_ref().filter(|_| is_released).map(|it| it.token);
            }
            Some(HolderOrder::Wait { .. }) | None => {}
        }

        // Keep what the node has. If it has begun to release that, finish.
        match &mut self.instance {
            Some(instance) if instance.record.stage == HoldStage::Releasing => {
                self.release(round, None);
            }
            Some(instance) => instance.hold(round, &mut self.tasks),
            None => {}
        }
        None
    }

    /// Makes the assigned service the one to hold, once the node has admitted it.
    fn accept(&mut self, round: &Round<'_>, assignment: &ServiceAssignment) {
        let ordered = Service { owners: Owners::default(), ..assignment.service.clone() };

        if let Some(instance) = &mut self.instance {
            instance.follow_assignment(assignment, round);

            let record = &mut instance.record;
            match record.stage {
                HoldStage::Taking | HoldStage::Holding
                    if without_reservation_keys(&ordered) == without_reservation_keys(&record.service) =>
                {
                    record.refusal = None;
                    record.ordered = ordered.clone();
                    record.service = ordered;
                    return;
                }
                HoldStage::Fenced { at } if !record.has_nothing() || !round.is_confirmed_since(at) => return,
                HoldStage::Refused
                | HoldStage::Taking
                | HoldStage::Holding
                | HoldStage::Releasing
                | HoldStage::Fenced { .. } => {}
            }
        }

        let Some(result) = self.admit(&ordered, round.now) else { return };
        let instance = self.instance.get_or_insert_with(|| {
            let mut instance = HeldInstance::new(HoldRecord::new(self.boot, assignment.epoch, &ordered));
            instance.follow_assignment(assignment, round);
            instance
        });
        match result {
            Ok(()) => {
                self.is_cleared = false;
                instance.change_to(ordered, round.now, &mut self.tasks);
            }
            Err(refusal) => instance.refuse(ordered, &refusal, round.now),
        }
    }

    /// Whether the node admits the service. `None` while that is being found out. A refusal is tried again in every [`TICK`].
    fn admit(&mut self, service: &Service, now: Millis) -> Option<Result<(), ActionError>> {
        // A running step is part of the current service.
        if self.tasks.has_step() || self.tasks.has(|it| matches!(it, Action::Admit(_))) {
            return None;
        }

        match self.admission.take().filter(|it| it.service == *service) {
            Some(Admission { result: Ok(()), .. }) => Some(Ok(())),
            Some(refused) if !has_lasted(refused.at, TICK, now) => {
                Some(self.admission.insert(refused).result.clone())
            }
            Some(_) | None => {
                self.tasks.start(now, Action::Admit(service.clone()));
                None
            }
        }
    }

    /// One round of giving everything up. Returns true once the node holds nothing, and shows no part of a service that it hands over.
    fn release(&mut self, round: &Round<'_>, handover: Option<&Handover>) -> bool {
        let since = self.devices_after;
        let verify = || handover.map_or(Ok(()), |it| expect_gone(&it.service, round, since));

        if self.instance.is_none() {
            match (verify(), handover) {
                // The holder has no record of what is left. Make one, so that its reports show it.
                (Err(Halt::Fail(_)), Some(Handover { epoch, service, .. })) => {
                    let record = HoldRecord::new(self.boot, *epoch, service);
                    let instance = self.instance.insert(HeldInstance::new(record));
                    instance.note_failed_stops(round, &self.tasks);
                }
                (progress, _) => return progress.is_ok(),
            }
        }
        let Some(instance) = &mut self.instance else { return true };

        let clear = || if self.is_cleared { Ok(()) } else { Err(Halt::Act(Box::new(Action::Clear))) };
        if !instance.release(round, &mut self.tasks, || verify().and_then(|()| clear())) {
            return false;
        }

        let HoldRecord { service, epoch, .. } = &instance.record;
        self.lines
            .push(format!("{} in epoch {}: stopped, volumes and addresses freed", service.instance, epoch.0));
        self.instance = None;
        self.is_cleared = false;
        self.tasks.abandon(|it| !matches!(it, Action::Admit(_)));
        true
    }

    /// The parts of another instance that are in use here, or of which nothing is known.
    fn foreign_parts<'a>(&self, service: &Service, round: &Round<'a>) -> Vec<Finding<'a>> {
        let record = self.record();
        let is_own = |part: &Part| match part {
            Part::Unit(unit) => {
                let includes_unit = |held: &UnitName| {
                    let reading = round.inspection.unit(held);
                    held == unit || matches!(reading, Ok(Some(it)) if it.members.contains(unit))
                };
                let is_held = record.is_some_and(|it| {
                    it.units.iter().any(includes_unit) || it.failed_stops.contains_key(unit)
                });
                is_held || !round.instructions.allowed_units.contains(unit)
            }
            Part::MountPoint(path) => record.is_some_and(|it| it.mounts().any(|it| it.mount.path == *path)),
            Part::Device(device) => {
                record.is_some_and(|it| it.mounts().any(|it| it.volume() == device.volume))
            }
            Part::Address(ip) => record.is_some_and(|it| it.all_addresses().any(|it| it.address.ip == *ip)),
        };

        let mut findings = find_parts(service, round.inspection, self.devices_after);
        findings.retain(|it| !is_own(&it.part));
        findings
    }

    /// Updates the strays. Returns true while a device has not been inspected since that was asked for.
    fn watch_for_strays(&mut self, round: &Round<'_>) -> bool {
        let mut strays = BTreeMap::new();
        let mut awaits_devices = false;
        let mut knows_all_parts = true;

        // The parts of the node's own instance are its to adopt.
        let held = self.record().filter(|it| matches!(it.stage, HoldStage::Taking | HoldStage::Holding));
        let held = held.map(|it| &it.service.instance);
        let assigned = round.instructions.assignment().map(|it| &it.service.instance);

        let handed_over = round.instructions.handover().map(|it| &it.service);
        for service in round.instructions.watched().chain(handed_over) {
            if [held, assigned].contains(&Some(&service.instance)) {
                continue;
            }
            let findings = self.foreign_parts(service, round);
            awaits_devices |= findings.iter().any(|it| it.usage == Err(Unknown::NotInspected));
            knows_all_parts &= findings.iter().all(|it| it.usage.is_ok());
            if let Some(found) = strays_of(&findings, self.strays.get(&service.instance)) {
                strays.insert(service.instance.clone(), found);
            }
        }
        self.strays = strays;

        // A part that cannot be read must not hold back every start for ever.
        let has_waited_enough = has_lasted(self.devices_after, INSPECTION_AGE_MAX, round.now);
        if let Some(watch) = round.instructions.watch
            && (knows_all_parts || has_waited_enough)
        {
            self.inspected = watch.revision;
        }
        awaits_devices
    }

    /// What a node that holds nothing lacks for each instance that it was checked for.
    fn readiness(&self, round: &Round<'_>) -> BTreeMap<InstanceId, SpareReadiness> {
        if self.instance.is_some() {
            return BTreeMap::new();
        }

        let mut lacks = round.lacks.clone();
        for service in round.instructions.watched() {
            let Some(lacks) = lacks.get_mut(&service.instance) else { continue };
            // The strays include those that the newest inspection has not reached.
            let mut in_use =
                self.strays.get(&service.instance).map(|it| it.findings.clone()).unwrap_or_default();
            for Finding { part, usage } in self.foreign_parts(service, round) {
                match (part, usage) {
                    (Part::MountPoint(_), Ok(sentence)) => in_use.push(sentence),
                    (Part::Device(device), Err(Unknown::Unreadable(why))) => {
                        in_use.push(unread_device(&device, why));
                    }
                    (_, _) => {}
                }
            }
            lacks.splice(0..0, in_use);
        }
        lacks
            .into_iter()
            .map(|(instance, lacks)| (instance, SpareReadiness { lacks, warnings: vec![] }))
            .collect()
    }

    fn staleness(&mut self, round: &Round<'_>) -> Option<String> {
        let Some(failure) = round.inspection.first_failure() else {
            self.complete_at = round.now;
            return None;
        };
        has_lasted(self.complete_at, INSPECTION_AGE_MAX, round.now).then(|| failure.to_owned())
    }
}

fn unread_device(device: &Device, why: &str) -> String {
    format!("cannot tell whether volume {} is in use here: {why}", device.volume.volume)
}

/// `Ok` only if the inspection shows every part of the service absent.
fn expect_gone<Target>(service: &Service, round: &Round<'_>, since: Millis) -> Progress<Target> {
    let mut findings = find_parts(service, round.inspection, since);
    // If no volume is in use, what is mounted at the service's paths is another disk.
    if !findings.iter().any(|it| matches!(it.part, Part::Device(_))) {
        let is_other_disk =
            |path| matches!(round.inspection.mount(path), Ok(Some(MountReading::Other { .. })));
        let mounts = service.mounts.iter().map(|it| &it.mount.path).filter(|it| is_other_disk(*it));
        let other_disks = Vec::from_iter(mounts.cloned().map(Part::MountPoint));
        findings.retain(|it| !other_disks.contains(&it.part));
    }

    let error = |finding: &Finding<'_>| match &finding.usage {
        Ok(sentence) => Some(HoldError::LeftOver(sentence.clone())),
        Err(Unknown::Unreadable(why)) => Some(HoldError::Unreadable((*why).to_owned())),
        Err(Unknown::NotInspected) => None,
    };

    match findings.iter().find_map(error) {
        Some(error) => Err(Halt::Fail(error)),
        None if findings.is_empty() => Ok(()),
        None => Err(Halt::Wait),
    }
}
