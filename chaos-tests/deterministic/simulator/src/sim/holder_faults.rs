//! The faults of a node with a holder, what an administrator does on it by hand, and what the checkers are told of both.

use super::holder::SimHolder;
use super::outages::OUTAGES;
use super::setup::name;
use super::world::WorldState;
use checkers::{Fact, Impairment, StrayStage};
use emulated_node::{Fault as MachineFault, UnitState};
use policies::{MountPath, NodeId, Volume};
use std::collections::{BTreeMap, BTreeSet};

/// Where an administrator mounts a volume.
pub(super) const STRAY_PATH: &str = "/mnt/inspect";

/// When each fault ends, in µs.
#[derive(Debug, Default)]
pub(super) struct HolderFaults {
    /// It is paused, or dead.
    pub(super) stopped: u64,
    pub(super) requests_lost: u64,
    pub(super) answers_lost: u64,
    pub(super) hellos_lost: u64,
    pub(super) hello_replies_lost: u64,
    pub(super) tcp_lost: u64,
    /// Requests and answers are late, duplicated or lost.
    pub(super) erratic: u64,
    pub(super) machine: BTreeMap<MachineFault, u64>,
    /// It ends only with the node's repair.
    pub(super) lasting: Option<MachineFault>,
    pub(super) stray: Option<StrayMount>,
    /// It never ends.
    pub(super) is_lying: bool,
}

impl HolderFaults {
    pub(super) fn datagrams_lost(&self) -> u64 {
        self.hellos_lost.max(self.hello_replies_lost)
    }

    fn of_machine(&self, now: u64) -> BTreeSet<MachineFault> {
        let passing = self.machine.iter().filter(|(_, until)| now < **until).map(|(fault, _)| *fault);
        passing.chain(self.lasting).collect()
    }
}

/// A volume that an administrator has mounted. Times are in µs.
#[derive(Debug)]
pub(super) struct StrayMount {
    pub(super) volume: Volume,
    pub(super) since: u64,
    pub(super) stage: StrayStage,
    until: u64,
}

impl WorldState {
    /// An administrator mounts the volume, if the node runs and the storage admits it.
    pub(super) fn mount_by_hand(&mut self, node: &NodeId, volume: Volume, until: u64) {
        let is_admitted = !self.array.manages(&volume.volume) || self.array.has_session(&volume.volume, node);
        if !is_admitted || !self.machine(node).kernel_answers() || self.holder(node).faults.stray.is_some() {
            return;
        }

        let (since, stage) = (self.now, StrayStage::Mounted);
        self.fact(Fact::Stray { node: node.clone(), volume: volume.volume.clone(), stage });
        let holder = self.holder(node);
        holder.node.machine.mounts.insert(name(STRAY_PATH), volume.clone());
        holder.faults.stray = Some(StrayMount { volume, since, stage, until });
    }

    /// Gives a running machine the faults that it has now.
    pub(super) fn apply_faults(&mut self, node: &NodeId, holder: &mut SimHolder) {
        let now = self.now;
        let mut faults = holder.faults.of_machine(now);

        let breakage = holder.holdings().find_map(|it| self.holders.broken.get(&it.instance));
        let is_broken =
            breakage.is_some_and(|(on, until)| now < *until && on.as_ref().is_none_or(|it| it == node));
        faults.extend(is_broken.then_some(MachineFault::BrokenService));

        let machine = &mut holder.node.machine;
        if machine.faults != faults {
            machine.faults = faults;
            holder.next_round = 0;
        }

        if let Some(stray) = holder.faults.stray.take_if(|it| now >= it.until) {
            machine.mounts.remove(&name::<MountPath>(STRAY_PATH));
            self.fact(Fact::Stray {
                node: node.clone(),
                volume: stray.volume.volume,
                stage: StrayStage::Unmounted,
            });
        }
    }

    /// Tells the checkers what is really wrong with the node.
    pub(super) fn note_impairments(&mut self, node: &NodeId, holder: &SimHolder) {
        let (now, faults, machine) = (self.now, &holder.faults, &holder.node.machine);
        let has = |fault| machine.faults.contains(&fault);
        let has_stray = faults.stray.is_some();

        let link_faults =
            [faults.stopped, faults.requests_lost, faults.answers_lost, faults.tcp_lost, faults.erratic];
        // Lost datagrams excuse only the rest that has begun before. After it, the holder must get by with polls.
        let is_cut_off_at_rest = now < faults.datagrams_lost() && holder.link.is_resting(now);
        let is_unheard = !self.machines[node].is_well(now)
            || link_faults.iter().any(|until| now < *until)
            || is_cut_off_at_rest
            || has(MachineFault::StalledSystemd);
        let cannot_start = has(MachineFault::CannotConnect) || has(MachineFault::RunIsFull) || has_stray;
        let is_busy = (has(MachineFault::BusyMount) && !machine.mounts.is_empty())
            || machine.units.values().any(|it| *it == UnitState::Abandoned)
            || has_stray;
        let has_failed_stop = machine.units.values().any(|it| matches!(it, UnitState::StopFailed { .. }));

        let impairments = [
            (Impairment::Unheard, is_unheard),
            (Impairment::CannotStart, cannot_start),
            (Impairment::Busy, is_busy),
            (Impairment::FailedStop, has_failed_stop),
            (Impairment::BrokenService, has(MachineFault::BrokenService)),
            (Impairment::AbortedFileSystem, !machine.aborted.is_empty()),
        ];
        for (impairment, _) in impairments.into_iter().filter(|(_, is_present)| *is_present) {
            self.checkers.scene.truth.impair(node, impairment, now);
        }
    }

    /// Tells the checkers of the node's outages that have begun or ended.
    pub(super) fn note_outages(&mut self, node: &NodeId, holder: &SimHolder) {
        let faults = holder.faults.of_machine(self.now);
        for (fault, outage) in OUTAGES {
            let has = faults.contains(&fault);
            let had = self.checkers.scene.truth.outages.of(node).any(|it| it == outage);
            if has != had {
                self.fact(Fact::Outage { node: node.clone(), outage, has });
            }
        }
    }
}

impl SimHolder {
    pub(super) fn abort_file_systems(&mut self) {
        let machine = &mut self.node.machine;
        machine.aborted.extend(machine.mounts.keys().filter(|it| it.to_string() != STRAY_PATH).cloned());
        self.next_round = 0;
    }

    /// The faults end, except a lasting one. An administrator unmounts what they have mounted, and clears up after a failed stop.
    pub(super) fn heal(&mut self) {
        let stray = self.faults.stray.take().map(|it| StrayMount { until: 0, ..it });
        let HolderFaults { lasting, is_lying, .. } = self.faults;
        self.faults = HolderFaults { stray, lasting, is_lying, ..HolderFaults::default() };
        self.node.machine.units.retain(|_, state| !matches!(state, UnitState::StopFailed { .. }));
    }
}
