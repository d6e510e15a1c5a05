//! Delivers members' watermarks to the nodes, where the real agent code stores them. Only the small modes send any.

use super::world::{Datagram, WorldState};
use agent_protocol::heartbeat::{NodeTag, peek_tag};
use agent_protocol::watermark::WatermarkStore;
use checkers::Fact;
use policies::{MemberId, NodeId};

/// State that is lost when an agent's process ends.
#[derive(Debug)]
pub(super) struct AgentProcess {
    /// The start of its machine.
    start: u64,
    witness: WatermarkStore,
    /// Marks in its socket: from which process, and since when that has had it.
    unread: Vec<(MemberId, u64, Datagram)>,
}

impl WorldState {
    /// A member replies to `heartbeat` with the mark that it has had since `made`.
    pub(super) fn send_mark(&mut self, host: MemberId, heartbeat: &Datagram, made: u64, mark: Datagram) {
        let mut nodes = self.machines.keys();
        let sender = nodes.find(|node| peek_tag(heartbeat) == Ok(NodeTag::of(node.as_str()))).cloned();
        let Some(node) = sender.filter(|_| self.process(host).is_up()) else { return };
        if self.is_node_cut(&node, host) || self.dice.chance(self.net.loss) {
            return;
        }
        let late = if self.dice.chance(5) { self.dice.between(0, 800_000) } else { 0 };
        let delay = self.dice.between(100, 2_000) + late;
        self.after(delay, move |inner| {
            let machine = inner.machine(&node);
            if machine.agent_runs() {
                let new = AgentProcess {
                    start: machine.starts,
                    witness: WatermarkStore::default(),
                    unread: vec![],
                };
                machine.agent.get_or_insert(new).unread.push((host, made, mark));
            }
        });
    }

    /// As in the product, an agent reads its socket once for each heartbeat.
    pub(super) fn bear_witness(&mut self, node: &NodeId) {
        let machine = self.machine(node);
        let Some(mut agent) = machine.agent.take() else { return };
        if !machine.agent_runs() || machine.starts != agent.start {
            return self.fact(Fact::AgentGone { node: node.clone() });
        }
        let key = machine.key.clone();
        for (host, made, mark) in std::mem::take(&mut agent.unread) {
            let kept = agent.witness.receive(&mark, &key);
            if kept.is_some() {
                self.fact(Fact::Holds { node: node.clone(), host, made });
            }
            let to = self.at_address(self.member_of(host));
            for echo in kept.or_else(|| agent.witness.reply_to_query(&mark)).unwrap_or_default() {
                self.send_beat(node, to, echo);
            }
        }
        self.machine(node).agent = Some(agent);
    }
}
