//! Each node's holder process: the real decisions on an emulated machine, whose mounts, addresses and units are the world's truth.
//!
//! `holder_link.rs` fetches its orders, `holder_actions.rs` answers for the storage and the network, and `holder_faults.rs` troubles it.

use super::holder_actions::NodeSurroundings;
use super::holder_faults::{HolderFaults, STRAY_PATH};
use super::holder_link::{HolderLink, hello_address};
use super::machine::SystemState;
use super::services::vlan_of;
use super::world::WorldState;
use agent_protocol::heartbeat::NodeTag;
use checkers::{Fact, HeldResource};
use emulated_node::EmulatedNode;
use policies::{
    BootId, HolderOrder, HolderStatus, Holding, InstanceId, LogIndex, MachineId, Millis, NodeId,
    ReservationReport, ServiceState, VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The interval at which the world looks whether a holder has something to do, in µs.
const TICK: u64 = 20_000;
/// The shortest and the longest time that a step takes, in µs.
pub(super) const STEP: (u64, u64) = (20_000, 200_000);

#[derive(Debug, Default)]
pub struct Holders {
    pub(super) nodes: BTreeMap<NodeId, SimHolder>,
    pub(super) by_address: BTreeMap<core::net::SocketAddr, NodeId>,
    /// Services that fail: on which node, or on all, and until when.
    pub(super) broken: BTreeMap<InstanceId, (Option<NodeId>, u64)>,
    /// Until when each volume fails its file system check.
    pub(super) damaged: BTreeMap<VolumeId, u64>,
    /// Without this, no machine answers a probe, so that only the leader keeps an address from two nodes.
    pub(super) probe_addresses: bool,
    /// Replaces [`TICK`].
    pub(super) tick: Option<u64>,
}

#[derive(Debug)]
pub(super) struct SimHolder {
    pub(super) node: EmulatedNode,
    pub(super) machine_id: MachineId,
    /// Lost with the process.
    pub(super) link: HolderLink,
    pub(super) faults: HolderFaults,
    /// When the next round is due, in µs. A new order or fault sets it to 0.
    pub(super) next_round: u64,
    /// When a round last looked for strays, in µs.
    pub(super) watched_at: u64,
    reservations: Vec<ReservationReport>,
    next_reservation_step: u64,
}

impl Default for SimHolder {
    fn default() -> Self {
        SimHolder {
            node: EmulatedNode::new(BootId(0), Millis(0)),
            machine_id: MachineId::default(),
            link: HolderLink::default(),
            faults: HolderFaults::default(),
            next_round: 0,
            watched_at: 0,
            reservations: vec![],
            next_reservation_step: 0,
        }
    }
}

/// The holder's time at a time of the world.
pub(super) fn millis(micros: u64) -> Millis {
    Millis(micros / 1000)
}

pub(super) fn address_part(ip: core::net::IpAddr) -> HeldResource {
    HeldResource::Address { ip, vlan: vlan_of(ip) }
}

impl SimHolder {
    pub(super) fn lose_power(&mut self, now: u64) {
        self.node.reboot(BootId(self.node.boot().0 + 1), millis(now));
        self.faults.stray = None;
        self.end_process(now);
    }

    /// The next process starts from the saved record, and has no order.
    pub(super) fn end_process(&mut self, now: u64) {
        self.node.restart_holder(millis(now));
        self.link.reset(self.node.boot(), &self.machine_id);
        self.reservations.clear();
        (self.next_round, self.watched_at) = (0, 0);
    }

    pub(super) fn holdings(&self) -> impl Iterator<Item = &Holding> {
        self.node.status().into_iter().flat_map(HolderStatus::holdings)
    }

    /// True if it has the volume, or an order that lets it take the volume or its reservation.
    pub(super) fn may_use(&self, volume: &VolumeId) -> bool {
        let is_ordered = self.link.order().is_some_and(|order| {
            let mut mounts = order.assignments().flat_map(|it| &it.service.mounts);
            mounts.any(|it| it.mount.volume == *volume)
                || order.reservations().iter().any(|it| it.volume.volume == *volume)
        });
        let claimed = self.holdings().flat_map(|it| &it.volumes);
        is_ordered || claimed.chain(&self.node.machine.connected).any(|it| it.volume == *volume)
    }

    /// What the holder has set up on its machine. Units that run on stay those of the instance and epoch that they were `before`.
    fn parts(&self, before: &BTreeSet<HeldResource>) -> BTreeSet<HeldResource> {
        let machine = &self.node.machine;
        let mounts = machine.mounts.iter().filter(|(path, _)| path.to_string() != STRAY_PATH);
        let mut parts = BTreeSet::from_iter(mounts.map(|(_, it)| HeldResource::Mount(it.volume.clone())));
        parts.extend(machine.addresses.iter().copied().map(address_part));

        // Only drawn sites share nodes. Their judge looks at the units itself.
        if self.holdings().count() > 1 {
            let running = self.holdings().filter(|it| it.state == ServiceState::Running);
            parts.extend(running.map(|it| HeldResource::Units(it.instance.clone(), it.epoch)));
        } else if machine.units.keys().any(|unit| machine.runs(unit)) {
            let running = before.iter().find(|it| matches!(it, HeldResource::Units(..))).cloned();
            let started =
                || self.holdings().next().map(|it| HeldResource::Units(it.instance.clone(), it.epoch));
            parts.extend(running.or_else(started));
        }
        parts
    }
}

impl WorldState {
    pub(super) fn holder(&mut self, node: &NodeId) -> &mut SimHolder {
        self.holders.nodes.entry(node.clone()).or_default()
    }

    pub(super) fn start_holder(&mut self, node: NodeId) {
        let number = self.holders.nodes.len() as u32;
        let holder = self.holder(&node);
        holder.machine_id = MachineId([number].into());
        holder.link.reset(holder.node.boot(), &holder.machine_id);

        self.holders.by_address.insert(hello_address(NodeTag::of(node.as_str())), node.clone());
        self.hold_for_ever(node);
    }

    fn hold_for_ever(&mut self, node: NodeId) {
        self.after(self.holders.tick.unwrap_or(TICK), move |inner| {
            inner.run_holder(&node);
            inner.hold_for_ever(node);
        });
    }

    fn run_holder(&mut self, node: &NodeId) {
        self.reset_if_not_fed(node);

        let now = self.now;
        let machine = self.machine(node);
        if machine.life == SystemState::Works {
            // The node's own system writes, whatever the service does.
            machine.last_write = now;
        }
        let kernel_runs = machine.kernel_answers();

        let mut holder = std::mem::take(self.holder(node));
        if kernel_runs {
            self.apply_faults(node, &mut holder);
            self.run_feeder(node, &mut holder);
        }
        self.note_impairments(node, &holder);
        self.note_outages(node, &holder);

        if kernel_runs && now >= holder.faults.stopped {
            self.read_answers(&mut holder);
            let is_round_due = now >= holder.next_round;
            if is_round_due {
                self.run_rounds(node, &mut holder);
            }
            let has_new_results = self.work_on_reservations(node, &mut holder);
            if is_round_due || has_new_results {
                self.publish_status(node, &mut holder);
            }
            self.send_due(node, &mut holder);
        }
        *self.holder(node) = holder;
    }

    fn run_rounds(&mut self, node: &NodeId, holder: &mut SimHolder) {
        let (now, heard) = (self.now, holder.link.heard());
        if heard.watch.is_some() {
            holder.watched_at = now;
        }

        let mut surroundings = NodeSurroundings { world: self, node, confirmed_at: heard.confirmed_at };
        holder.next_round = holder.node.run(millis(now), heard, &mut surroundings).0 * 1000;

        self.machine(node).epoch = holder.node.epoch();
        self.tell_parts(node, holder);
    }

    /// Tells the checkers and the storage what has changed on the machine.
    fn tell_parts(&mut self, node: &NodeId, holder: &SimHolder) {
        let known = self.checkers.scene.truth.parts.iter().filter(|(owner, _)| owner == node);
        let before = BTreeSet::from_iter(known.map(|(_, part)| part.clone()));
        let parts = holder.parts(&before);

        for part in before.symmetric_difference(&parts) {
            self.fact(Fact::Has { node: node.clone(), part: part.clone(), has: parts.contains(part) });
            self.update_ceph_sessions();
            self.update_lun_sessions();
        }
    }

    /// One step of a spare's reservation tasks. True if their results have changed.
    fn work_on_reservations(&mut self, node: &NodeId, holder: &mut SimHolder) -> bool {
        let order = holder.link.order().filter(|_| holder.holdings().next().is_none());
        let tasks = order.map_or(&[][..], HolderOrder::reservations);
        let is_idle = tasks.is_empty() && holder.reservations.is_empty();
        if is_idle || self.now < holder.next_reservation_step {
            return false;
        }

        let results = self.do_reservation_tasks(node, tasks, &holder.reservations);
        let has_changed = results != holder.reservations;
        holder.reservations = results;
        holder.next_reservation_step = self.now + self.dice.between(STEP.0, STEP.1);
        has_changed
    }

    fn publish_status(&mut self, node: &NodeId, holder: &mut SimHolder) {
        let Some(decided) = holder.node.status() else { return };
        let status = HolderStatus { reservations: holder.reservations.clone(), ..decided.clone() };
        let before = holder.link.core.status();

        let is_new = |token: &LogIndex| before.is_none_or(|old| old.releases().all(|it| it != *token));
        for token in status.releases().filter(is_new) {
            self.fact(Fact::Released { node: node.clone(), token });
        }
        if let Some(instance) = failed_instance(&status)
            && before.and_then(failed_instance).is_none()
        {
            self.fact(Fact::GaveUp { node: node.clone(), instance: instance.clone() });
        }
        holder.link.core.publish(status, holder.node.saved_record(), millis(self.now));
    }
}

/// The instance that has used up its restarts.
fn failed_instance(status: &HolderStatus) -> Option<&InstanceId> {
    status.holdings().find(|it| matches!(it.state, ServiceState::Failed { .. })).map(|it| &it.instance)
}
