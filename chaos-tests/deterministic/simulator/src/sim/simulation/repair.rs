//! What is repaired after the faults, and what operators do while the cluster recovers.

use crate::sim::fault::{Fault, OperatorAction};
use crate::sim::machine::{BmcFaultMode, SystemState as NodeLife};
use crate::sim::script::{Mode, Script};
use crate::sim::world::WorldState;
use checkers::Fact;
use policies::{ClusterState, Command, InstanceId, InstanceRecord, MemberId, NodeId, NodeState};

/// A core that can work: a majority of members, all providers, spares that boot. Everything else stays as it is.
pub(super) fn heal(inner: &mut WorldState, script: &Script) {
    inner.fact(Fact::Trouble { what: "a core is healed, the rest stays broken".to_owned() });
    inner.net.usual_loss = 0;
    inner.calm_network();
    inner.net.cut.clear();
    inner.net.slow = Default::default();
    inner.cut_nodes.clear();
    inner.array.fault_modes = Default::default();
    inner.trap = None;
    let members: Vec<MemberId> = inner.processes.keys().copied().collect();
    lose_some(inner, script);
    let now = inner.now;
    for member in members {
        let process = inner.process(member);
        process.platter.pace = 0;
        process.paused_until = 0;
        process.down = 0;
        (process.dies_after_syncs, process.dies_after_sends) = (None, None);
        process.excused |= process.platter.failing.is_some();
        process.restart_at = process.restart_at.map(|at| at.min(now));
    }
    let policy = script.policy.clone();
    inner.change_policy(|now| *now = policy);
    for machine in inner.machines.values_mut() {
        machine.boots = true;
        // What is broken now stays broken: a node that hangs goes on hanging.
        if machine.life == NodeLife::Hangs || machine.life == NodeLife::KernelOnly {
            machine.starts += u64::from(machine.power);
        }
        machine.nic_cut_until = if machine.nic_cut_until > inner.now { u64::MAX } else { 0 };
        let spare = machine.name.as_str().starts_with('s');
        machine.fault_mode = if spare { BmcFaultMode::Honest } else { machine.fault_mode };
        machine.bmc_dies_with_power = false;
    }
    if script.mode.has_holders() {
        inner.heal_services();
    }
    if script.mode == Mode::Proofs {
        inner.lag_switch(0);
    }
}

/// Fewer than half of the members never come back; but not while one is being replaced, for then who votes is in flux, and
/// not those that return with their instances or nodes, nor where a leader is still to be struck.
fn lose_some(inner: &mut WorldState, script: &Script) {
    let replaces = |fault: &Fault| matches!(fault, Fault::Order(OperatorAction::Replace { .. }));
    if matches!(script.mode, Mode::Inside | Mode::Proofs)
        || script.site.has_members
        || script.faults.iter().any(|(_, fault)| replaces(fault))
    {
        return;
    }
    let first = inner.dice.between(1, script.members);
    let lost = inner.dice.between(0, (script.members - 1) / 2);
    for number in 0..lost {
        inner.retire(MemberId((first + number) % script.members + 1));
    }
}

/// What operators do while they wait: arm, end maintenance, repair and release what is quarantined.
pub(super) fn operate(inner: &mut WorldState, script: &Script) {
    let state = inner.checkers.scene.state.clone();
    if !state.armed.armed {
        inner.propose("operator", Command::Arm { reason: "sim".to_owned() });
    }
    let has_warm_spares = script.mode.has_holders();
    evacuate_manually(inner, &state, has_warm_spares);
    if !has_warm_spares {
        restock(inner, &state);
    }
    let wanted = script.policy.clone();
    if state.policies.iter().any(|(name, record)| name.as_str() == "sim" && record.policy != wanted) {
        inner.change_policy(|now| *now = wanted);
    }
    for (name, record) in &state.nodes {
        if record.maintenance.is_some() {
            inner.propose("operator", Command::Maintain { node: name.clone(), reason: None, until: None });
        }
        if record.cordoned {
            inner.propose("operator", Command::Cordon { node: name.clone(), on: false, reason: None });
        }
        if let NodeState::Quarantined { .. } = record.state {
            inner.lose_power(name);
            let machine = inner.machine(name);
            (machine.fault_mode, machine.boots, machine.nic_cut_until) = (BmcFaultMode::Honest, true, 0);

            // A release with the instance would hide a failover that never comes.
            if state.any_resident(name).is_none() {
                inner.propose("operator", Command::Release { node: name.clone(), reason: "sim".to_owned() });
            }
        }
        let needs_order = |it: &&policies::InstanceRecord| {
            matches!(
                state.withheld(it),
                Some(policies::Waiting::CalledOff { .. } | policies::Waiting::NotSeenRunning { .. })
            )
        };
        for instance in state.residents(name).filter(needs_order) {
            let instance: InstanceId = instance.instance.name.clone();
            inner.propose("operator", Command::Evacuate { instance, reason: "sim".to_owned() });
        }
        // A spare that somebody switched on does not fit; they switch it off again.
        if record.state == NodeState::Spare && !has_warm_spares {
            inner.lose_power(name);
        }
    }
}

/// A hot spare that was switched off counts as failed. When no other is left, operators send one through quarantine.
fn restock(inner: &mut WorldState, state: &ClusterState) {
    let mut spares = state.nodes.values().filter(|record| record.state == NodeState::Spare);
    let none_left = spares.clone().all(|spare| matches!(spare.verdict, policies::Verdict::Failed(_)));
    if let Some(spare) = spares.next().filter(|_| none_left) {
        inner.propose("operator", Command::Fence { node: spare.node.name.clone(), reason: "sim".to_owned() });
    }
}

/// When most nodes are silent the program holds, by design, for it is probably its own network. That they are really dead
/// only a human can tell, who then orders what is to be moved. `needs_majority`: half of them are not enough.
fn evacuate_manually(inner: &mut WorldState, state: &ClusterState, needs_majority: bool) {
    let now = inner.now;
    let dead = |inner: &mut WorldState, node: &NodeId| !inner.machine(node).is_well(now);
    let records: Vec<&InstanceRecord> = state.instances.values().collect();
    let sick: Vec<&&InstanceRecord> = records.iter().filter(|record| dead(inner, &record.node)).collect();
    if sick.len() * 2 < records.len() + usize::from(needs_majority) {
        return;
    }
    for record in sick {
        let instance = record.instance.name.clone();
        if record.evacuate.is_none() && state.plan_of_instance(&instance).is_none() {
            inner.propose("operator", Command::Evacuate { instance, reason: "sim".to_owned() });
        }
    }
}
