//! What the machines of a script have had and served. It never reads the cluster's state.

use super::machine::Machine;
use super::{SETTLED, World};
use engine_world::System;
use policies::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct History {
    /// The machines after each change, with the script's time in ms.
    moments: Vec<(u64, BTreeMap<NodeId, MachineState>)>,
    /// The scenario's output.
    pub(crate) lines: String,
}

#[derive(Default, PartialEq)]
struct MachineState {
    has_power: bool,
    /// A machine that hangs keeps them, and may write again.
    mounted: BTreeSet<VolumeId>,
    /// The units that answer.
    serving: BTreeSet<UnitName>,
}

impl MachineState {
    fn of(machine: &Machine) -> MachineState {
        let has_power = machine.server.system != System::Off;
        let holder = machine.holder.as_ref().filter(|_| has_power);
        let Some(parts) = holder.and_then(|it| it.machine_in(machine.server.starts)) else {
            return MachineState { has_power, ..MachineState::default() };
        };

        let serves = |unit: &&UnitName| machine.server.system == System::Up && parts.runs(unit);
        MachineState {
            has_power,
            mounted: parts.mounts.values().map(|it| it.volume.clone()).collect(),
            serving: parts.units.keys().filter(serves).cloned().collect(),
        }
    }

    fn serves(&self, instance: &str) -> bool {
        self.serving.iter().any(|it| it.as_str().strip_suffix(".service") == Some(instance))
    }
}

impl World {
    pub(super) fn note_machines(&mut self) {
        let (Some(history), Some(time)) = (&mut self.history, self.cluster.now.checked_sub(SETTLED)) else {
            return;
        };

        let machines = self.machines.iter().map(|(node, it)| (node.clone(), MachineState::of(it))).collect();
        if history.moments.last().is_none_or(|(_, last)| *last != machines) {
            history.moments.push((time, machines));
        }
    }
}

impl History {
    /// The first volume that two machines have had mounted at once.
    pub(crate) fn doubled_volume(&self) -> Option<&VolumeId> {
        self.moments.iter().find_map(|(_, machines)| {
            let mut seen = BTreeSet::new();
            machines.values().flat_map(|it| &it.mounted).find(|it| !seen.insert(*it))
        })
    }

    pub(crate) fn has_lost_power(&self, node: &str) -> bool {
        let mut states = self.moments.iter().flat_map(|(_, machines)| machines);
        states.any(|(name, it)| name.as_str() == node && !it.has_power)
    }

    /// The nodes that have served the instance, one after the other. An outage is `-`.
    pub(crate) fn servers(&self, instance: &str) -> Vec<&str> {
        self.changes(instance).into_iter().map(|(_, node)| node).collect()
    }

    /// How long the instance's last outage has lasted, in ms. `None` unless it was down and is back.
    pub(crate) fn last_outage(&self, instance: &str) -> Option<u64> {
        let [.., (down, "-"), (back, _)] = self.changes(instance)[..] else { return None };
        Some(back - down)
    }

    fn changes(&self, instance: &str) -> Vec<(u64, &str)> {
        let mut changes = Vec::from_iter(self.moments.iter().map(|(time, machines)| {
            let server = machines.iter().find(|(_, it)| it.serves(instance));
            (*time, server.map_or("-", |(node, _)| node.as_str()))
        }));
        changes.dedup_by_key(|(_, node)| *node);
        changes
    }
}
