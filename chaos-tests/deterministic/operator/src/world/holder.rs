//! A machine's holder process: the real decisions on an emulated node.
//!
//! The clock skips hours, so a holder runs only when its order, its machine or one of its timers asks for that.

use super::SECOND;
use crate::name;
use emulated_node::{Fault, Surroundings};
use engine_world::{HolderLink, LeaderAnswer, MOUNTED_BY_HAND};
use holder::{Action as HolderAction, ActionError, ActionResult, TICK};
use policies::*;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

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
    /// The instances whose volumes the holder has mounted, and whether the unit of each runs.
    mounted: BTreeMap<InstanceId, bool>,
}

/// The storage. Every node finds the same damage.
pub(super) struct Storage<'a> {
    pub(super) damaged: Option<&'a VolumeId>,
    /// The volumes to which it admits this node. `None`: all.
    pub(super) admitted: Option<&'a BTreeSet<VolumeId>>,
}

impl Surroundings for Storage<'_> {
    /// The file system check takes a moment, so that orders and faults meet a take-over that is under way.
    fn duration(&mut self, action: &HolderAction<Volume>) -> Millis {
        Millis(if matches!(action, HolderAction::CheckFileSystem { .. }) { 50 } else { 0 })
    }

    fn intercept(&mut self, action: &HolderAction<Volume>) -> Option<ActionResult<Volume>> {
        if let HolderAction::Connect { target, .. } = action
            && self.admitted.is_some_and(|it| !it.contains(&target.volume))
        {
            return Some(Err(ActionError::Unreachable("the storage refuses the login".to_owned())));
        }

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
            mounted: BTreeMap::new(),
        }
    }

    /// The instances whose volumes the holder has mounted.
    pub(crate) fn mounted(&self) -> impl Iterator<Item = &InstanceId> {
        self.mounted.keys()
    }

    pub(crate) fn addresses(&self) -> &BTreeSet<IpAddr> {
        &self.link.node.machine.addresses
    }

    pub(super) fn has_stopped_unit(&self, instance: &InstanceId) -> bool {
        self.mounted.get(instance) == Some(&false)
    }

    /// What its last order means for the instance.
    pub(crate) fn duty(&self, instance: &InstanceId) -> Option<Duty<'_>> {
        self.link.order().map(|it| it.duty(instance))
    }

    /// True if it has confirmed this handover for longer than the log needs to learn of that.
    pub(crate) fn has_long_released(&self, token: LogIndex, now: u64) -> bool {
        let has_released = self.link.node.status().is_some_and(|it| it.releases().any(|it| it == token));
        has_released && !self.has_just_changed(now)
    }

    /// True if something is wrong with this instance alone.
    pub(crate) fn has_fault_of(&self, instance: &InstanceId) -> bool {
        self.link.node.machine.instance_faults.iter().any(|(it, _)| it == instance)
    }

    /// Since when a person has had the instance's volume mounted.
    pub(crate) fn stray_since(&self, instance: &InstanceId) -> Option<u64> {
        self.stray.as_ref().filter(|(of, _)| of == instance).map(|(_, since)| *since)
    }

    /// False if a stop has failed or will fail, or a person has mounted a volume.
    pub(crate) fn can_release(&self) -> bool {
        let machine = &self.link.node.machine;
        let has_failed_unit = machine.units.keys().any(|unit| !machine.runs(unit));
        let mut faults = machine.faults.iter().chain(machine.instance_faults.iter().map(|(_, fault)| fault));
        self.stray.is_none() && !has_failed_unit && !faults.any(|it| *it == Fault::FailingStop)
    }

    /// The epoch that the node's heartbeats carry.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        Some(self.link.node.epoch()).filter(|it| *it != Epoch(0))
    }

    /// True if the log may not have its newest status yet.
    pub(crate) fn has_just_changed(&self, now: u64) -> bool {
        now <= self.changed_at + SECOND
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

    pub(super) fn add_fault_of(&mut self, instance: InstanceId, fault: Fault) {
        self.link.node.machine.instance_faults.insert((instance, fault));
    }

    /// Ends its faults, and runs `systemctl reset-failed`. True if that has changed anything.
    pub(super) fn repair(&mut self) -> bool {
        let machine = &mut self.link.node.machine;
        let had_faults = !machine.faults.is_empty() || !machine.instance_faults.is_empty();
        let units = machine.units.len();

        machine.faults.clear();
        machine.instance_faults.clear();
        machine.reset_failed();
        had_faults || machine.units.len() < units
    }

    pub(super) fn mount_by_hand(&mut self, instance: &InstanceId, volume: Volume, now: u64) {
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

        let status = self.link.node.status();
        let is_settled = status.is_none_or(|it| it.holdings().all(|it| it.state == ServiceState::Running));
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
        let mounted = machine.mounts.iter().filter(|(path, _)| path.as_str() != MOUNTED_BY_HAND);
        self.mounted = BTreeMap::from_iter(mounted.map(|(_, Volume { volume, .. })| {
            (name(volume.as_str()), machine.runs(&name(&format!("{volume}.service"))))
        }));
    }
}
