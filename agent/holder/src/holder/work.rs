//! Follows the order for one instance, from its admission to the confirmation of its release.
//!
//! Each instance has a queue of steps of its own, so none waits for another's file system check or stop.

use super::neighbours::Neighbours;
use crate::action::{Action, ActionError, ActionResult, Outcome};
use crate::error::HoldError;
use crate::inspection::{MountReading, Unknown};
use crate::instance::{Halt, HeldInstance, Progress};
use crate::record::{HoldRecord, HoldStage, without_reservation_keys};
use crate::round::InstanceRound;
use crate::strays::{Finding, Part, find_parts};
use crate::tasks::{TaskId, Tasks};
use crate::time::{TICK, has_lasted};
use vocabulary::{BootId, Duty, Handover, LogIndex, Millis, Owners, Service, ServiceAssignment};

#[derive(Clone, Debug)]
pub(super) struct InstanceWork<Target> {
    boot: BootId,
    /// `None` until the node has admitted or refused the service, and after its release.
    pub(super) held: Option<HeldInstance<Target>>,
    has_had_record: bool,
    pub(super) tasks: Tasks<Target>,
    admission: Option<Admission>,
    /// True once the permits are removed at the end of a release.
    is_cleared: bool,
    /// Older observations of the devices confirm no handover. A neighbour that disconnects again and again does not move this.
    devices_after: Millis,
    /// The handover's token and the watch list's revision that `devices_after` allows for.
    asked_for: (Option<LogIndex>, Option<LogIndex>),
    /// The last round in which its units, addresses and mount points could be read.
    pub(super) complete_at: Millis,
    /// Lines for the journal.
    pub(super) lines: Vec<String>,
}

/// The result of [`Action::Admit`].
#[derive(Clone, Debug)]
struct Admission {
    service: Service,
    result: Result<(), ActionError>,
    at: Millis,
}

/// What the node as a whole allows in a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeTerms {
    /// It needs no lease, or has one.
    pub(super) may_take: bool,
    pub(super) leaves_for_shutdown: bool,
}

impl<Target: Clone> InstanceWork<Target> {
    pub(super) fn new(
        boot: BootId,
        record: Option<HoldRecord<Target>>,
        tasks: Tasks<Target>,
        now: Millis,
    ) -> Self {
        InstanceWork {
            boot,
            held: record.map(HeldInstance::new),
            has_had_record: false,
            tasks,
            admission: None,
            is_cleared: false,
            devices_after: Millis(0),
            asked_for: (None, None),
            complete_at: now,
            lines: Vec::new(),
        }
    }

    pub(super) fn record(&self) -> Option<&HoldRecord<Target>> {
        self.held.as_ref().map(|it| &it.record)
    }

    /// The service of the last admission that is still to be followed.
    pub(super) fn admitted(&self) -> Option<&Service> {
        self.admission.as_ref().map(|it| &it.service)
    }

    /// True if nothing is left to do or to remember.
    pub(super) fn is_over(&self) -> bool {
        let awaits_confirmation = self.asked_for.0.is_some();
        self.held.is_none() && self.admission.is_none() && self.tasks.is_empty() && !awaits_confirmation
    }

    /// Takes the result of an action. Returns true if that may have freed a device.
    pub(super) fn finish(&mut self, task: TaskId, result: ActionResult<Target>, now: Millis) -> bool {
        let Some(action) = self.tasks.finish(task) else { return false };
        let was_started = !matches!(result, Ok(Outcome::NotStarted));

        if let Action::Admit(service) = action {
            self.admission = was_started.then(|| Admission { service, result: result.map(drop), at: now });
            return false;
        }

        let frees_device = matches!(action, Action::Disconnect { .. });
        if frees_device {
            self.devices_after = now;
        }
        if matches!(action, Action::Clear) {
            self.is_cleared = was_started && result.is_ok();
        }
        if let Some(instance) = &mut self.held {
            self.lines.extend(instance.finish(action, result, now, &mut self.tasks));
        }
        frees_device
    }

    /// Runs one round. Returns the token of a handover that is complete.
    pub(super) fn follow_order(
        &mut self,
        round: &InstanceRound<'_>,
        terms: NodeTerms,
        neighbours: &Neighbours<'_, Target>,
    ) -> Option<LogIndex> {
        self.begin_round(round);

        let has_aborted = self.held.as_ref().is_some_and(HeldInstance::has_aborted);
        let must_let_go = round.lease().has_ended() || has_aborted || terms.leaves_for_shutdown;
        if must_let_go && round.handover().is_none() {
            if self.record().is_some_and(|it| it.stage != HoldStage::Releasing) && round.lease().has_ended() {
                self.lines.push("no majority of the members has renewed the lease; letting go".to_owned());
            }
            self.release(round, None);
            return None;
        }

        match round.duty {
            Some(Duty::Hold(assignment)) => {
                let has_other_epoch = self.record().is_some_and(|it| !it.is_of(assignment));
                if has_other_epoch && !self.release(round, None) {
                    return None;
                }

                // A service that runs goes on until its first lease begins. The node confirms the terms only then.
                let is_kept = self.record().is_some_and(HoldRecord::is_kept);
                if round.is_confirmed() && (is_kept || terms.may_take) {
                    self.accept(round, assignment, neighbours);
                }
            }
            Some(Duty::Release(handover)) => {
                // The search for what is left of it would find a neighbour's parts, or would need a record of its own.
                let lacks_room = |it: &Handover| !neighbours.leave_room_for_record(&it.service);
                if !self.has_had_record && handover.is_some_and(lacks_room) {
                    return None;
                }

                let is_released = self.release(round, handover);
                return handover.filter(|_| is_released).map(|it| it.token);
            }
            Some(Duty::Wait { .. }) | None => {}
        }

        // Keep what the node has. If it has begun to release that, finish.
        match &mut self.held {
            Some(instance) if instance.record.stage == HoldStage::Releasing => {
                self.release(round, None);
            }
            Some(instance) => instance.hold(round, &mut self.tasks),
            None => {}
        }
        None
    }

    fn begin_round(&mut self, round: &InstanceRound<'_>) {
        let asked_for = (round.handover().map(|it| it.token), round.watch_revision());
        if std::mem::replace(&mut self.asked_for, asked_for) != asked_for {
            self.devices_after = round.now;
        }
        if round.assignment().is_none() {
            self.admission = None;
        }

        match &mut self.held {
            Some(instance) => {
                self.has_had_record = true;
                instance.note_failed_stops(round, &self.tasks);
                instance.begin_round(round);
            }
            None => self.complete_at = round.now,
        }
    }

    /// Makes the assigned service the one to hold, once the node has admitted it.
    fn accept(
        &mut self,
        round: &InstanceRound<'_>,
        assignment: &ServiceAssignment,
        neighbours: &Neighbours<'_, Target>,
    ) {
        let ordered = Service { owners: Owners::default(), ..assignment.service.clone() };

        if let Some(instance) = &mut self.held {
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

        if self.held.is_none() && !neighbours.leave_room_for(assignment) {
            self.admission = None;
            return;
        }

        let result = match neighbours.overlap(&ordered) {
            Some(overlap) => Some(Err(ActionError::Node(overlap))),
            None => self.admit(&ordered, round.now),
        };
        let Some(result) = result else { return };

        let instance = self.held.get_or_insert_with(|| {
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

    /// One round of giving the instance up. Returns true once the node has nothing of it, and shows no part of what it hands over.
    fn release(&mut self, round: &InstanceRound<'_>, handover: Option<&Handover>) -> bool {
        let since = self.devices_after;
        let verify = || handover.map_or(Ok(()), |it| expect_gone(&it.service, round, since));

        if self.held.is_none() {
            match (verify(), handover) {
                // The holder has no record of what is left. Make one, so that its reports show it.
                (Err(Halt::Fail(_)), Some(Handover { epoch, service, .. })) => {
                    let record = HoldRecord::new(self.boot, *epoch, service);
                    let instance = self.held.insert(HeldInstance::new(record));
                    instance.note_failed_stops(round, &self.tasks);
                }
                (progress, _) => return progress.is_ok(),
            }
        }
        let Some(instance) = &mut self.held else { return true };

        let clear = || if self.is_cleared { Ok(()) } else { Err(Halt::Act(Box::new(Action::Clear))) };
        if !instance.release(round, &mut self.tasks, || verify().and_then(|()| clear())) {
            return false;
        }

        let HoldRecord { service, epoch, .. } = &instance.record;
        self.lines
            .push(format!("{} in epoch {}: stopped, volumes and addresses freed", service.instance, epoch.0));
        self.held = None;
        self.is_cleared = false;
        self.tasks.abandon(|it| !matches!(it, Action::Admit(_)));
        true
    }
}

/// `Ok` only if the inspection shows every part of the service absent.
fn expect_gone<Target>(service: &Service, round: &InstanceRound<'_>, since: Millis) -> Progress<Target> {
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
