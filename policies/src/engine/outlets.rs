//! Connects the readings of fence agents (`wiring/rounds.rs`) to the engine's inputs and outputs.

use super::*;

impl Engine {
    /// An effect has ended. An agent's "off" stays in flight until it is known what it is worth.
    pub(super) fn gate(&mut self, now: Mono, token: LogIndex, outcome: Outcome) {
        if let Some(outcome) = self.outlets.hold(&self.state, token, outcome, now) {
            self.ended(now, token, outcome);
        }
    }

    pub(super) fn outlets_read(&mut self, now: Now, ticket: u64, outlets: Option<&[Power]>, took: Millis) {
        if let Some(node) = self.outlets.read(&self.state, ticket, outlets, now) {
            self.memory.take_power(node, outlets.map(Power::of_outlets), took, now.mono);
        }
    }

    /// Adds what no device can tell: whether its "off" would count.
    pub(super) fn fence_checked(&mut self, now: Now, node: &NodeId, mut levels: Vec<DeviceCheck>) {
        for (level, check) in levels.iter_mut().enumerate() {
            check
                .findings
                .extend(self.state.nodes.get(node).and_then(|it| it.wiring_finding(level, now.wall)));
        }
        self.memory.fences.answered(node, levels, now.mono);
    }

    pub(super) fn tend_outlets(&mut self, now: Now, outputs: &mut Vec<Output>) {
        let ended = match self.leads.filter(|_| self.leader == Some(self.me)) {
            None => self.outlets.abandon(),
            Some(leader) => {
                for step in self.outlets.follow(&self.state, &self.memory, now.mono) {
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
                self.outlets.release(&self.state, &self.memory, now)
            }
        };
        for (token, outcome) in ended {
            self.ended(now.mono, token, outcome);
        }
    }
}
