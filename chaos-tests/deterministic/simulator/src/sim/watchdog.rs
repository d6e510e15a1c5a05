//! A node's watchdog in the world: its requests for a lease travel as datagrams, and its reset is a loss of power without a BMC.

use super::holder::{SimHolder, millis};
use super::world::{Datagram, WorldState};
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::lease::{LeaseGrant, LeaseRequest};
use checkers::Fact;
use policies::{MemberId, NodeId};

/// The shortest and the longest way of a grant, in µs.
const LATENCY: (u64, u64) = (200, 3_000);

impl WorldState {
    /// The node's kernel runs. Its feeder does too, whatever happens to its agent and its holder.
    pub(super) fn run_feeder(&mut self, node: &NodeId, holder: &mut SimHolder) {
        let boot = holder.node.boot();
        let Some(watchdog) = &mut holder.node.watchdog else { return };

        let round = watchdog.run_feeder(millis(self.now));
        if round.wakes_holder {
            holder.next_round = 0;
        }

        let Some(sent) = round.request else { return };
        let datagram =
            LeaseRequest { node: NodeTag::of(node.as_str()), boot, sent }.encode(&self.machine(node).key);
        for member in Vec::from_iter(self.processes.keys().copied()) {
            self.send_beat(node, member, datagram);
        }
    }

    /// `reply` is what a member's ingest has answered to `request`.
    pub(super) fn return_grant(&mut self, member: MemberId, request: &Datagram, reply: Datagram) {
        let Some(tag) = LeaseRequest::peek_tag(request) else { return };
        let asking = self.machines.keys().find(|it| NodeTag::of(it.as_str()) == tag).cloned();
        let Some(node) = asking.filter(|it| !self.is_node_cut(it, member)) else { return };

        let delay = self.dice.between(LATENCY.0, LATENCY.1);
        self.after(delay, move |inner| {
            let (grant, now) = (LeaseGrant::verify(&reply, &inner.machine(&node).key), millis(inner.now));
            let emulated = &mut inner.holder(&node).node;

            let grant = grant.filter(|it| it.request.boot == emulated.boot());
            if let (Some(grant), Some(watchdog)) = (grant, &mut emulated.watchdog) {
                watchdog.note_grant(grant.member, grant.request.sent, now);
            }
        });
    }

    pub(super) fn reset_if_not_fed(&mut self, node: &NodeId) {
        let now = millis(self.now);
        if !self.holder(node).node.watchdog.as_mut().is_some_and(|it| it.fires(now)) {
            return;
        }

        self.fact(Fact::Trouble { what: format!("the watchdog of {node} resets it") });
        self.machine(node).was_reset = true;
        self.lose_power(node);
        self.gain_power(node);
    }
}
