//! Connects the power readings of fence agents (`rules/outlet_checks.rs`) to the engine's inputs and outputs.

use super::*;

impl Engine {
    /// Handles the end of an effect. If a fence agent reports "off", the effect stays in flight until it is known whether that result can be
    /// trusted.
    pub(super) fn effect_ended(&mut self, now: Mono, token: LogIndex, outcome: Outcome) {
        if let Some(outcome) = self.outlets.hold(&self.state, token, outcome, now) {
            self.ended(now, token, outcome);
        }
    }

    /// Records a power reading of a node's outlets. `outlets` contains only the outlets that could be read.
    pub(super) fn outlets_read(&mut self, now: Now, ticket: u64, outlets: Option<&[Power]>, took: Millis) {
        let Some(node) = self.outlets.read(&self.state, ticket, outlets, now) else { return };
        let Some(record) = self.state.nodes.get(&node) else { return };
        let described = record.node.fencing.first().map_or(0, |device| device.agents().len());
        let is_whole = outlets.is_some_and(|outlets| outlets.len() == described);
        // A reading of only some outlets is no evidence for a verdict, but is enough to start a spare. Discard such a reading if it shows
        // "off" while the node is alive: the node then runs on its other outlets.
        let is_spare = matches!(record.state, NodeState::Spare | NodeState::Reserved { .. });
        let is_enough =
            |power| is_spare && (power == Power::On || !self.leader_state.is_seen(&node, now.mono));
        let power = outlets.map(Power::of_outlets).filter(|power| is_whole || is_enough(*power));
        // One of the node's several fence devices has disappeared or come back, so schedule a fence check to find out why.
        let check = self.leader_state.fences.levels(&node).first();
        if power.is_some() && check.is_some_and(|check| check.power.is_some() != is_whole) {
            self.leader_state.fences.schedule(&node, now.mono);
        }
        self.leader_state.record_power(node, power, took, now.mono);
    }

    /// Records a fence check, and adds a finding that the device itself cannot provide: whether the cluster would trust its power reading
    /// "off".
    pub(super) fn fence_checked(&mut self, now: Now, node: &NodeId, mut levels: Vec<DeviceCheck>) {
        for (level, check) in levels.iter_mut().enumerate() {
            check
                .findings
                .extend(self.state.nodes.get(node).and_then(|it| it.wiring_finding(level, now.wall)));
        }
        self.note_health(node, &levels);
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
