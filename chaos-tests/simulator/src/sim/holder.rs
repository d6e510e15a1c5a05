//! A model of `ha-agent hold`: takes and releases an instance step by step, as the order in force says.
//!
//! It follows the protocol of `vocabulary::message::holder`, and shares no code with the agent. `holder_link.rs` fetches its orders.

use super::holder_link::HolderLink;
use super::machine::SystemState;
use super::services::vlan_of;
use super::world::WorldState;
use checkers::{Fact, HeldResource};
use policies::{
    BootId, Epoch, HolderOrder, HolderStatus, Holding, InstanceId, Milestone, NodeId, Owners,
    ServiceAssignment, ServiceMount, ServiceState, SpareReadiness, VolumeId, VolumeSource,
};
use std::collections::BTreeMap;

/// Between two looks of a holder, in µs.
const TICK: u64 = 20_000;
/// The shortest and the longest step, in µs.
const STEP: (u64, u64) = (20_000, 200_000);

#[derive(Debug, Default)]
pub struct Holders {
    pub(super) nodes: BTreeMap<NodeId, Holder>,
    /// Services that fail: on which node, or on all, and until when.
    pub(super) broken: BTreeMap<InstanceId, (Option<NodeId>, u64)>,
    /// A holder adds no address on which another machine answers.
    pub(super) probe_addresses: bool,
}

#[derive(Debug, Default)]
pub(super) struct Holder {
    pub(super) boot: BootId,
    /// Survives a restart of the holder, but not a reboot.
    pub(super) record: Option<SimHolderRecord>,
    pub(super) sequence: u64,
    /// Lost with the process.
    pub(super) link: HolderLink,
    pub(super) faults: HolderFaults,
    next_step: u64,
}

/// When each fault ends, in µs.
#[derive(Debug, Default)]
pub(super) struct HolderFaults {
    /// It is paused, or dead.
    pub(super) stopped: u64,
    pub(super) cannot_mount: u64,
    pub(super) cannot_unmount: u64,
    pub(super) slow_start: u64,
    pub(super) requests_lost: u64,
    pub(super) answers_lost: u64,
    /// Requests and answers are late, duplicated or lost.
    pub(super) erratic: u64,
}

#[derive(Debug)]
pub(super) struct SimHolderRecord {
    assignment: ServiceAssignment,
    pub(super) holding: Holding,
    restarts: u32,
}

impl Holder {
    pub(super) fn lose_power(&mut self) {
        (self.record, self.sequence) = (None, 0);
        self.boot.0 += 1;
        self.link.reset();
    }

    /// True if it has the volume, or an order that lets it take the volume or its reservation.
    pub(super) fn may_use(&self, volume: &VolumeId) -> bool {
        let is_ordered = match self.link.order.as_deref() {
            Some(HolderOrder::Hold(it)) => it.service.mounts.iter().any(|it| it.mount.volume == *volume),
            Some(HolderOrder::Release { reservations, .. }) => {
                reservations.iter().any(|it| it.volume.volume == *volume)
            }
            Some(HolderOrder::Wait { .. }) | None => false,
        };
        is_ordered || self.record.iter().flat_map(|it| &it.holding.volumes).any(|it| it.volume == *volume)
    }
}

impl SimHolderRecord {
    fn new(assignment: &ServiceAssignment) -> SimHolderRecord {
        let holding = Holding {
            instance: assignment.service.instance.clone(),
            epoch: assignment.epoch,
            volumes: [].into(),
            addresses: [].into(),
            reached: None,
            state: ServiceState::Starting { trouble: None },
            owners: Owners::default(),
            unreserved: Default::default(),
            warnings: vec![],
            is_address_taken: false,
            obstacle: None,
            failed_stops: Default::default(),
            wwids: Default::default(),
        };
        SimHolderRecord { assignment: assignment.clone(), holding, restarts: 0 }
    }

    /// False if it must be released first.
    fn can_follow(&self, assignment: &ServiceAssignment) -> bool {
        (&self.holding.instance, self.holding.epoch) == (&assignment.service.instance, assignment.epoch)
            && !self.is_releasing()
    }

    fn is_releasing(&self) -> bool {
        matches!(self.holding.state, ServiceState::Stopping { .. })
    }

    fn units(&self) -> HeldResource {
        HeldResource::Units(self.holding.instance.clone(), self.holding.epoch)
    }

    fn reach(&mut self, milestone: Milestone) {
        self.holding.reached = self.holding.reached.max(Some(milestone));
    }

    /// Lists the parts that it is about to take. True if any is new.
    fn claim(&mut self, assignment: &ServiceAssignment) -> bool {
        let (before, service) = (self.holding.clone(), &assignment.service);
        self.holding.volumes.extend(service.mounts.iter().map(ServiceMount::volume));
        self.holding.addresses.extend(service.addresses.iter().map(|it| it.address.ip));
        self.assignment = assignment.clone();
        self.holding != before
    }
}

pub(super) fn address_part(ip: core::net::IpAddr) -> HeldResource {
    HeldResource::Address { ip, vlan: vlan_of(ip) }
}

impl WorldState {
    pub(super) fn holder(&mut self, node: &NodeId) -> &mut Holder {
        self.holders.nodes.entry(node.clone()).or_default()
    }

    pub(super) fn hold_for_ever(&mut self, node: NodeId) {
        self.after(TICK, move |inner| {
            inner.run_holder(&node);
            inner.hold_for_ever(node);
        });
    }

    fn run_holder(&mut self, node: &NodeId) {
        let now = self.now;
        let machine = self.machine(node);
        if machine.life == SystemState::Works {
            // The node's own system writes, whatever the service does.
            machine.last_write = now;
        }
        if !machine.kernel_answers() || now < self.holder(node).faults.stopped {
            return;
        }
        let mut holder = std::mem::take(self.holder(node));
        self.read_answers(&mut holder);
        if now >= holder.next_step {
            holder.next_step = now + self.dice.between(STEP.0, STEP.1);
            self.follow_order(node, &mut holder);
        }
        self.machine(node).epoch = holder.record.as_ref().map_or(Epoch(0), |record| record.holding.epoch);
        self.send_polls(node, &mut holder);
        *self.holder(node) = holder;
    }

    /// One step, and the status after it.
    fn follow_order(&mut self, node: &NodeId, holder: &mut Holder) {
        let order = holder.link.order.clone();
        let must_release = holder.record.as_ref().is_some_and(|record| match order.as_deref() {
            Some(HolderOrder::Hold(assignment)) => !record.can_follow(assignment),
            Some(HolderOrder::Release { .. }) => true,
            Some(HolderOrder::Wait { .. }) | None => record.is_releasing(),
        });
        if must_release {
            holder.record.take_if(|record| self.release_step(node, record, &holder.faults));
        } else if let Some(HolderOrder::Hold(assignment)) = order.as_deref()
            && holder.link.is_confirmed(self.now)
        {
            let record = holder.record.get_or_insert_with(|| SimHolderRecord::new(assignment));
            if !record.claim(assignment) {
                self.take_step(node, record, &holder.faults);
            }
        }
        let holding = holder.record.as_ref().map(|record| record.holding.clone());
        let mut status = HolderStatus { holding, ..HolderStatus::default() };
        if let (None, Some(HolderOrder::Release { handover, prepare, reservations })) =
            (&status.holding, order.as_deref())
        {
            status.released = handover.as_ref().map(|it| it.token);
            status.prepared =
                prepare.iter().map(|it| (it.instance.clone(), SpareReadiness::default())).collect();
            let known = holder.link.status.as_ref().map_or(&[][..], |old| &old.reservations);
            status.reservations = self.do_reservation_tasks(node, reservations, known);
        }
        if let Some(token) = status.released
            && holder.link.status.as_ref().is_none_or(|old| old.released != Some(token))
        {
            self.fact(Fact::Released { node: node.clone(), token });
        }
        holder.link.status = Some(status);
    }

    /// True if that changes anything.
    fn set_part(&mut self, node: &NodeId, part: HeldResource, has: bool) -> bool {
        let changes = self.checkers.scene.truth.has(node, part.clone()) != has;
        if changes {
            self.fact(Fact::Has { node: node.clone(), part, has });
            self.update_ceph_sessions();
            self.update_lun_sessions();
        }
        changes
    }

    /// Units, then addresses, then mounts. True once nothing is left.
    fn release_step(&mut self, node: &NodeId, record: &mut SimHolderRecord, faults: &HolderFaults) -> bool {
        if !record.is_releasing() {
            record.holding.state = ServiceState::Stopping { trouble: None };
            return false;
        }
        if self.set_part(node, record.units(), false) {
            return false;
        }
        if let Some(ip) = record.holding.addresses.pop_last() {
            self.set_part(node, address_part(ip), false);
            return false;
        }
        let Some(volume) = record.holding.volumes.last() else { return true };
        let mount = HeldResource::Mount(volume.volume.clone());
        if self.now < faults.cannot_unmount && self.checkers.scene.truth.has(node, mount.clone()) {
            record.holding.state = ServiceState::Stopping { trouble: Some("target is busy".to_owned()) };
        } else {
            self.set_part(node, mount, false);
            record.holding.volumes.pop_last();
        }
        false
    }

    /// Addresses that the instance has lost, then mounts, addresses and units.
    fn take_step(&mut self, node: &NodeId, record: &mut SimHolderRecord, faults: &HolderFaults) {
        let service = record.assignment.service.clone();
        let wanted = Vec::from_iter(service.addresses.iter().map(|it| it.address.ip));
        if let Some(ip) = record.holding.addresses.iter().copied().find(|ip| !wanted.contains(ip)) {
            self.set_part(node, address_part(ip), false);
            record.holding.addresses.remove(&ip);
            return;
        }
        for ServiceMount { mount, source, reservation_key, .. } in &service.mounts {
            let part = HeldResource::Mount(mount.volume.clone());
            // This also renews a reservation that the array has forgotten.
            let reserved = reservation_key.map_or(Ok(true), |key| self.reserve(node, &mount.volume, key));
            if self.checkers.scene.truth.has(node, part.clone()) {
                continue;
            }
            if reserved != Ok(true) {
                record.holding.state = ServiceState::Starting { trouble: reserved.err() };
                return;
            }
            let is_refused = match self.array.ceph.volumes.contains(&mount.volume) {
                true => self.array.ceph.refuses(node, &mount.volume),
                false => *source == VolumeSource::Provider && !self.array.has_session(&mount.volume, node),
            };
            let trouble = (is_refused || self.now < faults.cannot_mount).then(|| "cannot mount".to_owned());
            self.set_part(node, part, trouble.is_none());
            record.holding.state = ServiceState::Starting { trouble };
            return;
        }
        record.reach(Milestone::Mounted);
        record.holding.is_address_taken = wanted.iter().any(|ip| self.is_taken(node, &address_part(*ip)));
        if record.holding.is_address_taken {
            self.checkers.scene.sometimes("a holder waits for an address on which the old node answers");
            return;
        }
        if !wanted.into_iter().any(|ip| self.set_part(node, address_part(ip), true)) {
            record.reach(Milestone::AddressesAdded);
            self.supervise(node, record, faults);
        }
    }

    /// True if the node has yet to add the address, and another machine answers its probe.
    fn is_taken(&self, node: &NodeId, address: &HeldResource) -> bool {
        let answers = |other: &NodeId| {
            let machine = &self.machines[other];
            machine.kernel_answers()
                && self.now >= machine.nic_cut_until
                && self.checkers.scene.truth.reaches(other, address)
        };
        let holders = if self.holders.probe_addresses { self.nodes_with(address) } else { return false };
        !holders.contains(node) && holders.iter().any(answers)
    }

    /// Starts the units, and restarts them as often as it may. A service that was given up runs again once it is repaired.
    fn supervise(&mut self, node: &NodeId, record: &mut SimHolderRecord, faults: &HolderFaults) {
        let instance = record.holding.instance.clone();
        let is_broken =
            self.holders.broken.get(&instance).is_some_and(|(on, until)| {
                self.now < *until && on.as_ref().is_none_or(|broken| broken == node)
            });
        if !is_broken {
            if self.now < faults.slow_start && record.holding.reached < Some(Milestone::UnitsStarted) {
                return;
            }
            if self.set_part(node, record.units(), true) {
                return record.reach(Milestone::UnitsStarted);
            }
            record.reach(Milestone::CheckPassed);
            record.holding.state = ServiceState::Running;
            return;
        }
        self.set_part(node, record.units(), false);
        let why = "its unit has failed".to_owned();
        if record.assignment.supervision.is_some_and(|it| record.restarts < it.restarts_max) {
            record.restarts += 1;
            record.holding.state = ServiceState::Restarting { why };
        } else if !matches!(record.holding.state, ServiceState::Failed { .. }) {
            record.holding.state = ServiceState::Failed { why };
            self.fact(Fact::GaveUp { node: node.clone(), instance });
        }
    }
}
