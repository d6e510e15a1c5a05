//! The laws of a world with shared nodes. What runs and what has power is asked of the machines.

use super::machine::Stage;
use super::world::World;
use crate::cluster::{node, number};
use policies::*;

/// No two machines may write to one volume.
pub(super) const ONE_WRITER: &str = "one writer";
/// A sound machine loses no power while it serves an instance, and is not fenced while another node is fenced for it.
pub(super) const R11: &str = "R11";
/// A holder is told to stop a service only for a reason of that service.
const LEFT_ALONE: &str = "neighbours are left alone";
/// If an instance is down and the cluster does nothing, it names what only an operator can mend.
pub(super) const NO_VAIN_WAIT: &str = "no wait in vain";
/// From every state, the cluster and the operator's repairs bring all instances back.
pub(super) const WAY_BACK: &str = "way back";

impl World {
    pub(super) fn break_law(&mut self, law: &'static str, what: String) {
        self.broken.get_or_insert((law, what));
    }

    fn is_served(&self, record: &InstanceRecord) -> bool {
        self.machines[number(&record.node)].serves(&record.instance.name)
    }

    pub(super) fn is_well(&self) -> bool {
        self.state().running().next().is_none()
            && self.state().instances.values().all(|it| self.is_served(it))
    }

    pub(super) fn check_writers(&mut self) {
        let writers =
            |name: &InstanceId| self.machines.iter().filter(|it| it.services.contains_key(name)).count();
        let doubled = self.state().instances.keys().find(|it| writers(it) > 1).cloned();
        if let Some(name) = doubled {
            self.break_law(ONE_WRITER, format!("two machines have {name}"));
        }
    }

    pub(super) fn check_power_cut(&mut self, place: usize) {
        let machine = &self.machines[place];
        let mut served = machine.services.keys().filter(|it| machine.serves(it) && !machine.may_be_cut);

        if let Some(name) = served.find(|it| !self.evacuated.contains(*it)) {
            self.break_law(R11, format!("{} loses power while it serves {name}", node(place)));
        }
    }

    pub(super) fn nodes_in_service(&self) -> Vec<usize> {
        let is_out =
            |it: &NodeRecord| matches!(it.state, NodeState::Fencing { .. } | NodeState::Quarantined { .. });
        self.state().nodes.values().filter(|it| !is_out(it)).map(|it| number(&it.node.name)).collect()
    }

    /// These nodes were in service before the last entry.
    pub(super) fn check_new_fences(&mut self, before: &[usize]) {
        let in_service = self.nodes_in_service();
        let is_newly_out = |place: usize| before.contains(&place) && !in_service.contains(&place);
        let loses_target = |plan: &&Plan| {
            let target = plan.decision.spare.as_ref().filter(|it| **it != plan.decision.from).map(number);
            plan.phase == Phase::Fencing
                && target.is_some_and(|it| is_newly_out(it) && !self.machines[it].may_be_cut)
        };

        let found = self.state().running().find(loses_target).map(|it| it.id);
        if let Some(plan) = found {
            self.break_law(
                R11,
                format!("the target of {plan} is fenced, after the fence of its old node has begun"),
            );
        }
    }

    pub(super) fn check_stop(&mut self, place: usize, name: &InstanceId) {
        let (state, service) = (self.state(), &self.machines[place].services[name]);
        let record = &state.instances[name];

        let is_current = record.node == node(place) && record.epoch == service.epoch;
        let has_reason = state.plan_of_instance(name).is_some() || state.is_stopped(record);
        if service.stage == Stage::Running
            && is_current
            && !has_reason
            && self.nodes_in_service().contains(&place)
        {
            self.break_law(LEFT_ALONE, format!("{} is told to stop {name}", node(place)));
        }
    }

    /// True if an operator has stopped it or ended its failover, or if the cluster waits for a deadline: after an order to start it, or
    /// when its failover has lost its target.
    fn is_left_to_operator(&self, record: &InstanceRecord) -> bool {
        let (name, machine) = (&record.instance.name, &self.machines[number(&record.node)]);
        let Some(plan) = self.state().plan_of_instance(name) else {
            let is_broken = machine.is_up() && machine.stage(name).is_some_and(|it| it != Stage::Running);
            let is_called_off = matches!(self.state().withheld(record), Some(Waiting::CalledOff { .. }));
            return is_broken || is_called_off || record.pause.is_some();
        };

        let has_lost_target =
            plan.decision.spare.as_ref().is_some_and(|it| !self.machines[number(it)].is_up());
        (has_lost_target && matches!(plan.phase, Phase::Stopping | Phase::Starting))
            || machine.stage(name) == Some(Stage::Blocked)
    }

    /// The cluster has nothing left to do, however long it waits.
    pub(super) fn check_at_rest(&self) -> Option<(&'static str, String)> {
        let down = self
            .state()
            .instances
            .values()
            .find(|it| !self.is_served(it) && !self.is_left_to_operator(it))?;

        if self.reasons().any(|it| matches!(it, Waiting::NoFittingSpare { .. })) {
            return None;
        }
        Some((NO_VAIN_WAIT, format!("{} is down: {:?}", down.instance.name, self.engine.waiting())))
    }
}
