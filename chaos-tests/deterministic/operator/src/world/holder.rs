//! A machine's holder process: the real decisions on an emulated node.
//!
//! The clock skips hours, so a holder runs only when its order, its machine or one of its timers asks for that.

use super::SECOND;
use crate::name;
use emulated_node::{Fault, Surroundings};
use engine_world::{HolderLink, LeaderAnswer, MOUNTED_BY_HAND};
use holder::{Action as HolderAction, ActionError, ActionResult, TICK};
use policies::*;

/// For this long after a change, the clock stops for the timers of a holder that is not at rest. It covers the longest pause between two
/// attempts. Later attempts fail alike, and are made whenever the clock stops anyway.
pub(crate) const TIMERS_FOLLOWED: u64 = 15 * SECOND;

#[derive(Clone, Debug)]
pub(crate) struct HolderProcess {
    pub(super) link: HolderLink,
    /// `None` while it is at rest.
    next_round: Option<u64>,
    /// When its order, its machine or its status last changed.
    changed_at: u64,
    /// The instance whose volume a person has mounted, and since when.
    stray: Option<(InstanceId, u64)>,
    /// The instance whose volume the holder has mounted, and whether its unit runs.
    mounted: Option<(InstanceId, bool)>,
}

/// The storage. Every node finds the same damage.
pub(super) struct Storage<'a> {
    pub(super) damaged: Option<&'a VolumeId>,
}

impl Surroundings for Storage<'_> {
    /// The file system check takes a moment, so that orders and faults meet a take-over that is under way.
    fn duration(&mut self, action: &HolderAction<Volume>) -> Millis {
        Millis(if matches!(action, HolderAction::CheckFileSystem { .. }) { 50 } else { 0 })
    }

    fn intercept(&mut self, action: &HolderAction<Volume>) -> Option<ActionResult<Volume>> {
        let HolderAction::CheckFileSystem { mount, .. } = action else { return None };
        let is_damaged = self.damaged == Some(&mount.volume);
        is_damaged.then(|| Err(ActionError::Volume("the volume fails its check".to_owned())))
    }
}

impl HolderProcess {
    pub(super) fn new(machine: usize, boot: BootId, now: u64) -> HolderProcess {
        let machine = u32::try_from(machine).unwrap_or(u32::MAX);
        HolderProcess {
            link: HolderLink::new(machine, boot, Millis(now)),
            next_round: Some(now),
            changed_at: now,
            stray: None,
            mounted: None,
        }
    }

    /// The instance whose volume the holder has mounted.
    pub(crate) fn runs(&self) -> Option<&InstanceId> {
        self.mounted.as_ref().map(|(instance, _)| instance)
    }

    pub(super) fn has_stopped_unit(&self) -> bool {
        self.mounted.as_ref().is_some_and(|(_, is_running)| !is_running)
    }

    /// Since when a person has had the instance's volume mounted.
    pub(crate) fn stray_since(&self, instance: &InstanceId) -> Option<u64> {
        self.stray.as_ref().filter(|(of, _)| of == instance).map(|(_, since)| *since)
    }

    /// False if a stop has failed or will fail, or a person has mounted a volume.
    pub(crate) fn can_release(&self) -> bool {
        let machine = &self.link.node.machine;
        let has_failed_unit = machine.units.keys().any(|unit| !machine.runs(unit));
        self.stray.is_none() && !has_failed_unit && !machine.faults.contains(&Fault::FailingStop)
    }

    /// The epoch that the node's heartbeats carry.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        Some(self.link.node.epoch()).filter(|it| *it != Epoch(0))
    }

    /// When the clock should stop for it.
    pub(super) fn timer(&self) -> Option<u64> {
        self.next_round.filter(|at| *at <= self.changed_at + TIMERS_FOLLOWED)
    }

    /// Makes it run at the next poll, because something around it has changed.
    pub(super) fn wake(&mut self, now: u64) {
        (self.next_round, self.changed_at) = (Some(now), now);
    }

    pub(super) fn add_fault(&mut self, fault: Fault) {
        self.link.node.machine.faults.insert(fault);
    }

    /// Ends its faults, and runs `systemctl reset-failed`. True if that has changed anything.
    pub(super) fn repair(&mut self) -> bool {
        let machine = &mut self.link.node.machine;
        let (had_faults, units) = (!machine.faults.is_empty(), machine.units.len());
        machine.faults.clear();
        machine.reset_failed();
        had_faults || machine.units.len() < units
    }

    pub(super) fn mount_by_hand(&mut self, instance: &InstanceId, now: u64) {
        let volume = Volume { provider: name("nas"), volume: name(instance.as_str()) };
        self.link.mount_by_hand(volume);
        self.stray = Some((instance.clone(), now));
    }

    /// True if something was mounted.
    pub(super) fn unmount_by_hand(&mut self) -> bool {
        self.link.unmount_by_hand();
        self.stray.take().is_some()
    }

    /// Takes a leader's answer, and runs if there is a reason to. True if its status has changed.
    pub(super) fn follow(&mut self, answer: LeaderAnswer, now: u64, storage: &mut Storage<'_>) -> bool {
        if self.link.last_answer() != Some(&answer) {
            self.wake(now);
        }
        self.link.hear(answer, Millis(now));
        if self.next_round.is_none_or(|at| at > now) {
            return false;
        }

        let before = self.link.node.status().cloned();
        let next_round = self.link.run(Millis(now), storage).0;
        self.note_mounted();

        let holding = self.link.node.status().and_then(|it| it.holding.as_ref());
        let is_settled = holding.is_none_or(|it| it.state == ServiceState::Running);
        let is_at_rest = is_settled && !self.link.node.is_busy() && next_round >= now + TICK.0;
        self.next_round = (!is_at_rest).then_some(next_round);

        let has_changed = self.link.node.status() != before.as_ref();
        if has_changed {
            self.changed_at = now;
        }
        has_changed
    }

    /// Each instance has one volume of its own name, and one unit.
    fn note_mounted(&mut self) {
        let machine = &self.link.node.machine;
        let mounted = machine.mounts.iter().find(|(path, _)| path.as_str() != MOUNTED_BY_HAND);
        self.mounted = mounted.map(|(_, Volume { volume, .. })| {
            (name(volume.as_str()), machine.runs(&name(&format!("{volume}.service"))))
        });
    }
}
