//! The effects of the faults of the mode `proofs`, and how its operators repair the site in the end.

use super::fault::{Fault, ProofFault};
use super::machine::BmcFaultMode;
use super::service_faults::instance_name;
use super::setup::name;
use super::small_modes::FOR_EVER;
use super::world::WorldState;
use policies::{Command, Coverage, InstanceId, NodeId, NodeRecord, NodeState, Verdict};

/// After an abort, an operator starts the instance again at most this much later, in µs.
const RESTART_MAX: u64 = 3_000_000;

fn reason() -> String {
    "sim".to_owned()
}

impl WorldState {
    pub(super) fn happen_to_proof(&mut self, fault: ProofFault) {
        match fault {
            ProofFault::CheckProviders => {
                for provider in ["san", "ceph", "switch"] {
                    self.propose(
                        "operator",
                        Command::CheckProvider { provider: name(provider), reason: reason() },
                    );
                }
            }
            ProofFault::ForgetReservations { instance } => {
                let record = self.checkers.scene.state.instances[&instance_name(instance)].clone();
                record.instance.volumes.iter().for_each(|it| self.forget_reservation(&it.volume));
            }
            ProofFault::SwitchLags { length } => self.lag_switch(length * 1000),
            ProofFault::ConfirmOff => {
                let is_fenced =
                    |it: &NodeState| matches!(it, NodeState::Fencing { .. } | NodeState::Quarantined { .. });
                self.nodes_that(is_fenced).into_iter().for_each(|node| self.confirm_off(node));
            }
            ProofFault::Abort => {
                for plan in Vec::from_iter(self.checkers.scene.state.running().map(|plan| plan.id)) {
                    self.propose("operator", Command::Abort { plan, reason: reason() });
                }
                let pause = self.dice.between(100_000, RESTART_MAX);
                self.after(pause, WorldState::start_stopped);
            }
        }
    }

    /// An operator pulls the plug, and says so.
    fn confirm_off(&mut self, node: NodeId) {
        self.lose_power(&node);
        self.propose("operator", Command::ConfirmOff { node, reason: reason() });
    }

    fn start_stopped(&mut self) {
        let state = &self.checkers.scene.state;
        let stopped = state.instances.values().filter(|it| state.is_stopped(it));
        for instance in Vec::from_iter(stopped.map(|it| it.instance.name.clone())) {
            self.propose("operator", Command::Start { instance, reason: reason() });
        }
    }

    /// Operators start what is stopped, and show that blocked nodes have nothing mapped: by their word, or by booting them.
    pub(super) fn repair_proofs(&mut self) {
        self.start_stopped();
        for node in self.nodes_that(|it| matches!(it, NodeState::Quarantined { .. })) {
            if !self.checkers.scene.state.nodes[&node].may_write_if_unblocked() {
                continue;
            }
            match self.dice.chance(500) {
                true => self.confirm_off(node),
                false => self.gain_power(&node),
            }
        }
    }

    /// The nodes that could not run an instance.
    pub(super) fn unusable_nodes(&self) -> Vec<String> {
        let unusable = |record: &NodeRecord| {
            let node = &record.node.name;
            let is_in_service = matches!(record.state, NodeState::Spare | NodeState::Active { .. });
            let is_well = self.machines[node].is_well(self.now) && record.verdict == Verdict::Healthy;
            if !is_in_service || !is_well || record.cordoned || record.has_silent_holder() {
                Some(format!("{node} is not usable: {}, {}", record.state, record.verdict))
            } else if !self.array.ceph.reads(node, false) {
                Some(format!("{node} is in service, and still on the blocklist"))
            } else {
                record.blocklisted.as_ref().map(|it| format!("the log has {node} as {it:?}"))
            }
        };
        self.checkers.scene.state.nodes.values().filter_map(unusable).collect()
    }

    /// The instance's server dies with its BMC, or runs on where neither can be reached. Returns whether coverage has promised a failover.
    pub(super) fn lose_server(&mut self, instance: &InstanceId) -> bool {
        let state = &self.checkers.scene.state;
        let is_promised =
            self.view.as_ref().is_some_and(|view| Coverage::of(state, view).survives_dead_bmc(instance));
        let node = state.instances[instance].node.clone();
        self.machine(&node).fault_mode = BmcFaultMode::Dead;
        let fault = match self.dice.chance(400) {
            true => Fault::PowerLoss { node, with_bmc: true },
            false => Fault::Nic { node, length: FOR_EVER },
        };
        self.happen(&fault);
        is_promised
    }
}
