//! Local disks, their copies, and the guards between them. The guards' rules and the leader's responses are the product's code.
//!
//! Data is the number of the last write; `None` is a disk or volume that is half copied.

use super::machine::SystemState;
use super::member::ClientCall;
use super::world::WorldState;
use checkers::Fact;
use ha_agent::disk::rules::{self, DiskContent, DiskLabel, Freshness, MirrorAction, StartMode};
use policies::{
    Bytes, DiskOrders, DiskReport, DiskResponse, Epoch, MemberId, Mirror, NodeId, SnapshotName, VolumeId,
};
use std::collections::BTreeMap;

/// Between two writes, and two looks of a guard, in µs.
const TICK: u64 = 100_000;
/// A guard gives a question up after this, in µs. It may arrive all the same.
const ANSWER_MAX: u64 = 1_500_000;
/// Between two reports that say the same, in µs.
const REPORT_EVERY: u64 = 1_000_000;
/// The longest time for copying a disk, in µs.
const COPYING_MAX: u64 = 2_500_000;

pub(super) type Data = Option<u64>;

#[derive(Debug, Default)]
pub struct SimDisks {
    volumes: BTreeMap<VolumeId, Data>,
    snapshots: BTreeMap<(VolumeId, SnapshotName), Data>,
    local: BTreeMap<NodeId, (DiskLabel, Data)>,
    /// What a disk that has dropped out still holds, until it is in sync again. `local` has what its system sees.
    stale: BTreeMap<NodeId, Data>,
    guards: BTreeMap<NodeId, SimGuard>,
    /// Until when the storage does not answer a node.
    pub(super) stalled: BTreeMap<NodeId, u64>,
}

impl SimDisks {
    /// The kernel drops a half only if the other is complete.
    pub(super) fn drop_out(&mut self, node: &NodeId, now: u64) {
        if let Some(guard) = self.guards.get_mut(node).filter(|it| it.in_sync_at.is_some_and(|at| now >= at))
            && let Some((_, data)) =
                self.local.get(node).filter(|(it, _)| it.content == DiskContent::Mirrored)
        {
            self.stale.entry(node.clone()).or_insert(*data);
            guard.in_sync_at = Some(u64::MAX);
        }
    }

    pub(super) fn keep(&mut self, volume: &VolumeId, name: SnapshotName) {
        let data = self.volumes.get(volume).copied().flatten();
        self.snapshots.entry((volume.clone(), name)).or_insert(data);
    }

    pub(super) fn restore(&mut self, volume: &VolumeId, name: SnapshotName) {
        let data = self.snapshots.get(&(volume.clone(), name)).copied().flatten();
        self.volumes.insert(volume.clone(), data);
    }
}

#[derive(Clone, Debug, Default)]
struct SimGuard {
    /// The start of its machine.
    life: u64,
    orders: Option<DiskOrders>,
    is_mounted: bool,
    /// Since when the two halves are, or will be, in sync; `None`: the volume is detached.
    in_sync_at: Option<u64>,
    member: u64,
    /// When the last question left, and its report.
    asked: (u64, Option<DiskReport>),
    is_waiting: bool,
}

impl WorldState {
    /// `is_enabled`: it has an instance on its own disk.
    pub(super) fn guard_for_ever(&mut self, node: NodeId, is_enabled: bool) {
        if is_enabled {
            let label =
                DiskLabel { node: node.clone(), placed: None, content: DiskContent::Own, is_detached: true };
            self.disks.local.insert(node.clone(), (label, Some(0)));
        }
        let pause = self.dice.between(TICK / 2, TICK * 3 / 2);
        self.after(pause, move |inner| {
            inner.guard(&node);
            inner.guard_for_ever(node, false);
        });
    }

    fn guard(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        if !machine.kernel_answers() || machine.epoch == Epoch::STANDBY {
            return;
        }
        let (life, runs, is_spare) =
            (machine.starts, machine.life == SystemState::Works, machine.epoch.0 > 1);
        let known = self.disks.guards.remove(node).filter(|guard| guard.life == life);
        let mut guard = known.unwrap_or(SimGuard { life, ..SimGuard::default() });
        let mirror = match guard.orders.clone() {
            None => None,
            Some(orders) if guard.is_mounted => Some(self.serve(node, &mut guard, &orders, runs)),
            Some(orders) => self.assemble(node, &mut guard, &orders, is_spare),
        };
        let obeyed = |orders: &DiskOrders, mirror| {
            rules::next_action(orders.stage, mirror).is_none() || !guard.is_mounted
        };
        let report = guard.orders.as_ref().zip(mirror).filter(|(orders, mirror)| obeyed(orders, *mirror));
        let report = report.map(|(DiskOrders { epoch, version, .. }, mirror)| DiskReport {
            epoch: *epoch,
            version: *version,
            size: Bytes(1 << 30),
            mirror,
            trouble: None,
            checks: None,
        });
        let since = self.now - guard.asked.0;
        let is_urgent = report != guard.asked.1 || matches!(mirror, None | Some(Mirror::Stalled));
        if runs && if guard.is_waiting { since >= ANSWER_MAX } else { is_urgent || since >= REPORT_EVERY } {
            guard.member += u64::from(guard.is_waiting);
            (guard.asked, guard.is_waiting) = ((self.now, report.clone()), true);
            let member = MemberId(guard.member % self.processes.len() as u64 + 1);
            let (asker, asked, delay) = (node.clone(), self.now, self.lag());
            if !self.is_node_cut(node, member) {
                self.after(delay, move |inner| {
                    inner.call(member, ClientCall::Disk { node: asker, asked, report });
                });
            }
        }
        self.disks.guards.insert(node.clone(), guard);
    }

    fn lag(&mut self) -> u64 {
        let late = if self.dice.chance(40) { self.dice.between(0, 2 * ANSWER_MAX) } else { 0 };
        self.dice.between(200, 3_000) + late
    }

    /// `answer`: `None` from a member that does not lead.
    pub(super) fn reply_to_guard(&mut self, node: NodeId, asked: u64, answer: Option<DiskResponse>) {
        let delay = self.lag();
        self.after(delay, move |inner| {
            let Some(guard) = inner.disks.guards.get_mut(&node).filter(|it| it.asked.0 == asked) else {
                return;
            };
            guard.is_waiting = false;
            match answer {
                Some(DiskResponse::Runs(orders)) => {
                    if !guard.is_mounted || guard.orders.as_ref().is_some_and(|it| it.epoch == orders.epoch) {
                        guard.orders = Some(orders);
                    }
                }
                Some(DiskResponse::Waits(_) | DiskResponse::Halts(_) | DiskResponse::Offers(_)) => {
                    guard.orders.take_if(|_| !guard.is_mounted);
                }
                None => (guard.member, guard.asked.1) = (guard.member + 1, None),
            }
        });
    }

    /// The volume, if it answers the node.
    fn reach(&mut self, node: &NodeId, orders: &DiskOrders) -> Option<VolumeId> {
        let stalled =
            self.disks.stalled.get(node).copied().unwrap_or(0).max(self.machine(node).nic_cut_until);
        orders.volume.clone().filter(|volume| self.now >= stalled && self.array.has_session(volume, node))
    }

    fn assemble(
        &mut self,
        node: &NodeId,
        guard: &mut SimGuard,
        orders: &DiskOrders,
        is_spare: bool,
    ) -> Option<Mirror> {
        let (label, local) = self.disks.local.get(node).cloned().unzip();
        let copy = self.reach(node, orders).map(|volume| self.disks.volumes.get(&volume).copied().flatten());
        let stale = self.disks.stale.get(node).copied();
        let freshness = match (copy, stale) {
            (None, _) => Freshness::Unknown,
            (Some(_), Some(_)) => Freshness::Stale,
            (Some(_), None) => Freshness::Current,
        };
        let (content, number) = match (rules::start(orders, label.as_ref(), freshness, is_spare), copy) {
            (StartMode::Refuse(_) | StartMode::AwaitVolume, _) | (StartMode::Fill, None) => return None,
            (StartMode::Report(mirror), _) => return Some(mirror),
            (StartMode::Mirrored, None) => return Some(Mirror::Stalled),
            (StartMode::Alone(content), _) => (content, self.disks.stale.remove(node).or(local).flatten()),
            (StartMode::Mirrored, Some(copy)) if stale.is_some() => {
                guard.in_sync_at = Some(self.now + self.dice.between(0, COPYING_MAX));
                (DiskContent::Mirrored, copy)
            }
            (StartMode::Mirrored, Some(_)) => {
                guard.in_sync_at = Some(self.now);
                (DiskContent::Mirrored, local.flatten())
            }
            (StartMode::Fill, Some(copy)) => {
                guard.in_sync_at = Some(self.now + self.dice.between(0, COPYING_MAX));
                (DiskContent::Filling, copy)
            }
        };
        let (instance, epoch) = (orders.instance.clone(), orders.epoch);
        let label = DiskLabel {
            node: node.clone(),
            placed: Some((instance.clone(), epoch)),
            content,
            is_detached: guard.in_sync_at.is_none(),
        };
        self.disks.local.insert(node.clone(), (label, number));
        guard.is_mounted = true;
        self.fact(Fact::Mounted { node: node.clone(), instance, epoch, number });
        None
    }

    /// One write, and one look of the guard if it `runs`.
    fn serve(&mut self, node: &NodeId, guard: &mut SimGuard, orders: &DiskOrders, runs: bool) -> Mirror {
        let (reached, now) = (self.reach(node, orders), self.now);
        let Some((label, data)) = self.disks.local.get_mut(node) else { return Mirror::Detached };
        let is_in_sync = guard.in_sync_at.is_some_and(|at| now >= at) && reached.is_some();
        if is_in_sync && runs {
            label.content = DiskContent::Mirrored;
            self.disks.stale.remove(node);
        }
        let is_filling = label.content == DiskContent::Filling || self.disks.stale.contains_key(node);
        let mirror = match (guard.in_sync_at, &reached) {
            (None, None) => Mirror::Detached,
            (None, Some(_)) => Mirror::Ready,
            (Some(_), _) if is_filling => Mirror::Filling { percent: 0 },
            (Some(_), None) => Mirror::Stalled,
            (Some(_), Some(_)) if is_in_sync => Mirror::InSync,
            (Some(_), Some(_)) => Mirror::Copying { percent: 0 },
        };
        if guard.in_sync_at.is_none() || reached.is_some() {
            let number = data.unwrap_or(0) + 1;
            *data = Some(number);
            let copy = reached.filter(|_| guard.in_sync_at.is_some());
            let is_alone = copy.is_none();
            self.disks
                .volumes
                .extend(copy.map(|volume| (volume, (is_in_sync || is_filling).then_some(number))));
            self.fact(Fact::Wrote {
                node: node.clone(),
                instance: orders.instance.clone(),
                number,
                is_alone,
            });
        }
        match rules::next_action(orders.stage, mirror).filter(|_| runs) {
            Some(MirrorAction::Attach) => guard.in_sync_at = Some(now + self.dice.between(0, COPYING_MAX)),
            Some(MirrorAction::Detach) => guard.in_sync_at = None,
            None => {}
        }
        if let Some((label, _)) = self.disks.local.get_mut(node) {
            label.is_detached = guard.in_sync_at.is_none();
        }
        mirror
    }
}
