//! Fenced machines that switch themselves on.
//!
//! Keeping such a machine off is a race against its boot, which the cluster is known to lose without a leader or a BMC. So the
//! machine stays in its firmware until the cluster has had a fair chance. Then it uses whatever access it still has.

use super::machine::{BmcFaultMode, password};
use super::world::WorldState;
use policies::{NodeId, NodeState};

/// In µs: a reading every 10 s, and a power-off that is late.
const FAIR_CHANCE: u64 = 15_000_000;
/// In µs: shorter than any fault.
const LOOK_EVERY: u64 = 20_000;

impl WorldState {
    pub(super) fn boot_fenced(&mut self) {
        let records = self.checkers.scene.state.nodes.values();
        let fenced = records
            .filter(|it| matches!(it.state, NodeState::Fencing { .. } | NodeState::Quarantined { .. }));
        for node in Vec::from_iter(fenced.map(|it| self.names.machine(&it.node.name))) {
            if !self.machine(&node).power {
                self.machine(&node).is_in_firmware = true;
                self.gain_power(&node);
                let start = self.machine(&node).starts;
                self.stay_in_firmware(node, start, 0);
            }
        }
    }

    /// `chance`: for how long nothing has hindered the cluster.
    fn stay_in_firmware(&mut self, node: NodeId, start: u64, chance: u64) {
        self.after(LOOK_EVERY, move |inner| {
            let record = inner.checkers.scene.state.nodes.get(inner.names.described(&node));
            let machine = &inner.machines[&node];
            if !machine.power || machine.starts != start {
                if record.is_some_and(policies::NodeRecord::must_stay_off) {
                    inner.checkers.scene.sometimes("a node that must stay off boots and is powered off");
                }
            } else if chance < FAIR_CHANCE {
                let chance = if inner.is_hindered(&node) { 0 } else { chance + LOOK_EVERY };
                inner.stay_in_firmware(node, start, chance);
            } else {
                inner.machine(&node).is_in_firmware = false;
                inner.start_booting(&node);
            }
        });
    }

    /// True if the cluster cannot power the machine off, or need not yet.
    fn is_hindered(&self, node: &NodeId) -> bool {
        let (state, machine) = (&self.checkers.scene.state, &self.machines[node]);
        let Some(record) = state.nodes.get(self.names.described(node)) else { return false };
        self.processes.values().any(|it| !it.is_up() || self.now < it.paused_until)
            || self.net.cut.values().any(|until| self.now < *until)
            || machine.fault_mode != BmcFaultMode::Honest
            || machine.password.as_ref() != password(&record.node)
            || record.maintenance.is_some()
            || state.unverified().is_some()
            || matches!(record.state, NodeState::Fencing { earlier: None, .. })
    }
}
