//! Connects the readings of fence agents (`rules/outlet_checks.rs`) to the engine's inputs and outputs.

use super::*;

impl Engine {
    /// Handles the end of an effect. An "off" from a fence agent stays in flight until it is known whether it can be trusted.
    pub(super) fn effect_ended(&mut self, now: Mono, token: LogIndex, outcome: Outcome) {
        if let Some(outcome) = self.outlets.hold(&self.state, token, outcome, now) {
            self.ended(now, token, outcome);
        }
    }

    /// `outlets` has only those that could be read.
    pub(super) fn outlets_read(&mut self, now: Now, ticket: u64, outlets: Option<&[Power]>, took: Millis) {
        let Some(node) = self.outlets.read(&self.state, ticket, outlets, now) else { return };
        let Some(record) = self.state.nodes.get(&node) else { return };
        let described = record.node.fencing.first().map_or(0, |device| device.agents().len());
        let is_whole = outlets.is_some_and(|outlets| outlets.len() == described);
        // A reading of only some outlets is no evidence about a node, but is enough to start a spare. A node that is alive while they
        // read off runs on the other outlets.
        let is_spare = matches!(record.state, NodeState::Spare | NodeState::Reserved { .. });
        let is_enough =
            |power| is_spare && (power == Power::On || !self.leader_state.is_seen(&node, now.mono));
        let power = outlets.map(Power::of_outlets).filter(|power| is_whole || is_enough(*power));
        // One of several devices has disappeared or come back: check why.
        let check = self.leader_state.fences.levels(&node).first();
        if power.is_some() && check.is_some_and(|check| check.power.is_some() != is_whole) {
            self.leader_state.fences.schedule(&node, now.mono);
        }
        self.leader_state.record_power(node, power, took, now.mono);
    }

    /// Records a fence check, and adds a finding that the device cannot provide: whether its "off" would count.
    pub(super) fn fence_checked(&mut self, now: Now, node: &NodeId, mut levels: Vec<DeviceCheck>) {
        for (level, check) in levels.iter_mut().enumerate() {
            check
                .findings
                .extend(self.state.nodes.get(node).and_then(|it| it.wiring_finding(level, now.wall)));
        }
        self.leader_state.fences.record_result(node, levels, now.mono);
    }

    pub(super) fn reconcile_outlets(&mut self, now: Now, outputs: &mut Vec<Output>) {
        let ended = match self.leads.filter(|_| self.leader == Some(self.me)) {
            None => self.outlets.abandon(),
            Some(leader) => {
                for step in self.outlets.update(&self.state, &self.leader_state, now.mono) {
                    self.propose(Command::Lead { leader, step }, outputs);
                }
                if let Some((node, level, ticket)) = self.outlets.due(now.mono)
                    && let Some(record) = self.state.nodes.get(&node)
                {
                    outputs.push(Output::ReadOutlets {
                        at: self.state.fence_level(&record.node, level),
                        ticket,
                    });
                }
                self.outlets.release(&self.state, &self.leader_state, now)
            }
        };
        for (token, outcome) in ended {
            self.ended(now.mono, token, outcome);
        }
    }
}
