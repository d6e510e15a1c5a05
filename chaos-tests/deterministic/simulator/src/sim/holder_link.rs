//! The network between a holder's real [`Link`] and the members: polls, hellos and their faults.

use super::holder::{SimHolder, millis};
use super::member::ClientCall;
use super::world::{Datagram, WorldState};
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::hello;
use checkers::{Fact, Impairment, StrayStage};
use core::net::{Ipv6Addr, SocketAddr};
use emulated_node::Heard;
use holder::{Link, Outgoing, PollResult, RESPONSE_MAX, SentPoll};
use policies::{
    BootId, HOLDER_POLL, Hello, HelloReply, HolderOrder, HolderResponse, MachineId, MemberId, NodeId,
};

/// A holder gives a poll up after this, in µs. Unlike the agent, it still takes the answer.
const ANSWER_MAX: u64 = RESPONSE_MAX.0 * 1000;
/// Of 1,000 hellos or replies, this many are lost even on a sound network.
const DATAGRAM_LOSS: u64 = 50;
/// The shortest and the longest way of a message that is not delayed, in µs.
const LATENCY: (u64, u64) = (200, 3_000);
/// A holder waits this long for the first acknowledgement of a rest, in µs.
const UNACKNOWLEDGED_MAX: u64 = 250_000;

#[derive(Debug)]
pub(super) struct HolderLink {
    pub(super) core: Link<MemberId>,
    /// Counts the holder's processes.
    life: u64,
    open: Vec<SimPoll>,
    /// Answers in its sockets; `None` from a member that does not lead.
    unread: Vec<(SimPoll, Option<HolderResponse>)>,
    unread_replies: Vec<HelloReply>,
}

/// A request, as it was sent.
#[derive(Clone, Debug)]
pub struct SimPoll {
    pub(super) node: NodeId,
    pub(super) sent: SentPoll<MemberId>,
    life: u64,
    /// The connection ends with this life of the member.
    member_life: u64,
    sent_at: u64,
    /// When the holder had last looked for strays.
    watched_at: u64,
}

impl Default for HolderLink {
    fn default() -> HolderLink {
        let core = Link::new(BootId(0), MachineId::default());
        HolderLink { core, life: 0, open: vec![], unread: vec![], unread_replies: vec![] }
    }
}

impl HolderLink {
    /// A new process begins.
    pub(super) fn reset(&mut self, boot: BootId, machine: &MachineId) {
        *self = HolderLink {
            core: Link::new(boot, machine.clone()),
            life: self.life + 1,
            ..HolderLink::default()
        };
    }

    pub(super) fn order(&self) -> Option<&HolderOrder> {
        self.core.order().map(|it| &it.content)
    }

    /// True in a rest that a leader has acknowledged, except in its last moments.
    pub(super) fn is_resting(&self, now: u64) -> bool {
        self.core.quiet_until() > millis(now + UNACKNOWLEDGED_MAX)
    }

    pub(super) fn heard(&self) -> Heard<'_> {
        Heard::on(&self.core)
    }
}

/// Stands for the address of a node's holder.
pub(super) fn hello_address(node: NodeTag) -> SocketAddr {
    (Ipv6Addr::from_bits(node.0.into()), 1).into()
}

pub(super) fn hello_source(datagram: &Datagram) -> Option<SocketAddr> {
    hello::peek_tag(datagram, hello::Kind::Hello).map(hello_address)
}

impl WorldState {
    pub(super) fn send_due(&mut self, node: &NodeId, holder: &mut SimHolder) {
        holder.link.core.set_members(&self.processes.keys().copied().collect());
        let Outgoing { polls, hello } = holder.link.core.take_due(millis(self.now));

        for sent in polls {
            self.send_poll(node, holder, sent);
        }
        if let Some(hello) = hello
            && self.now >= holder.faults.requests_lost.max(holder.faults.hellos_lost)
        {
            self.send_hello(node, &hello);
        }
    }

    fn send_poll(&mut self, node: &NodeId, holder: &mut SimHolder, mut sent: SentPoll<MemberId>) {
        if holder.faults.is_lying {
            self.falsify(&mut sent.poll.report.status);
        }
        let member = sent.to;
        let poll = SimPoll {
            node: node.clone(),
            sent,
            life: holder.link.life,
            member_life: self.process(member).life,
            sent_at: self.now,
            watched_at: holder.watched_at,
        };

        if !self.process(member).is_up() {
            // The connection is refused.
            return holder.link.unread.push((poll, None));
        }
        let lost = holder.faults.requests_lost.max(holder.faults.tcp_lost);
        for delay in self.delays(&poll, lost, holder.faults.erratic) {
            let poll = Box::new(poll.clone());
            self.after(delay, move |inner| inner.call(member, ClientCall::Hold(poll)));
        }
        holder.link.open.push(poll);
    }

    fn usual_datagram_loss(&self) -> u64 {
        if self.net.is_reliable { 0 } else { DATAGRAM_LOSS }
    }

    fn send_hello(&mut self, node: &NodeId, hello: &Hello) {
        let datagram = hello::encode(NodeTag::of(node.as_str()), hello, &self.machine(node).key);
        for member in Vec::from_iter(self.processes.keys().copied()) {
            if !self.dice.chance(self.usual_datagram_loss()) {
                self.send_beat(node, member, datagram);
            }
        }
    }

    pub(super) fn reply_to_hello(&mut self, member: MemberId, to: SocketAddr, datagram: Datagram) {
        let node = self.holders.by_address[&to].clone();
        let faults = &self.holders.nodes[&node].faults;
        let is_cut =
            self.now < faults.answers_lost.max(faults.hello_replies_lost) || self.is_node_cut(&node, member);
        if is_cut || self.dice.chance(self.usual_datagram_loss() + self.net.loss) {
            return;
        }

        let delay = self.dice.between(LATENCY.0, LATENCY.1);
        self.after(delay, move |inner| {
            let reply = hello::verify_reply(&datagram, &inner.machine(&node).key);
            inner.holder(&node).link.unread_replies.extend(reply);
        });
    }

    pub(super) fn answer_holder(&mut self, poll: &SimPoll, answer: Option<&HolderResponse>) {
        if let Some(answer) = answer {
            self.tell_of_start(poll, answer);
            self.tell_of_stray(poll, answer);
        }

        let faults = &self.holder(&poll.node).faults;
        let (lost, erratic) = (faults.answers_lost.max(faults.tcp_lost), faults.erratic);
        for delay in self.delays(poll, lost, erratic) {
            let (poll, answer) = (poll.clone(), answer.cloned());
            self.after(delay, move |inner| {
                let link = &mut inner.holder(&poll.node).link;
                if link.life == poll.life {
                    link.unread.push((poll, answer));
                }
            });
        }
    }

    /// Tells the checkers if the answer orders an instance that the holder has not begun to take.
    fn tell_of_start(&mut self, poll: &SimPoll, answer: &HolderResponse) {
        for assignment in answer.order.iter().flat_map(HolderOrder::assignments) {
            let instance = assignment.service.instance.clone();

            // A late poll does not show what the node has by now.
            let reported = poll.sent.poll.report.status.holdings();
            let has_begun = reported
                .chain(self.holders.nodes[&poll.node].holdings())
                .any(|it| it.instance == instance && it.epoch == assignment.epoch);
            if !has_begun {
                self.fact(Fact::ToldToStart { node: poll.node.clone(), instance });
            }
        }
    }

    /// A leader can know of a stray from a report of a later inspection, once it has kept that poll open for the whole time or offered a rest.
    fn tell_of_stray(&mut self, poll: &SimPoll, answer: &HolderResponse) {
        let leadership = self.checkers.scene.state.leadership;
        let is_current = leadership
            .is_some_and(|it| it.member == poll.sent.to && poll.sent.poll.report.seen.0 >= it.epoch.0);
        let was_kept_open = answer.order.is_none()
            && poll.sent.poll.known.is_some()
            && self.now - poll.sent_at >= HOLDER_POLL.0 * 980;
        let was_read = was_kept_open || answer.rest.is_some();

        let Some(stray) = &mut self.holder(&poll.node).faults.stray else { return };
        // A node does not look for strays of the instance that it holds.
        let is_own = poll.sent.poll.report.status.holdings().any(|it| it.volumes.contains(&stray.volume));
        let stage = if is_own {
            StrayStage::Mounted
        } else if is_current && was_read && poll.watched_at > stray.since {
            StrayStage::Knowable
        } else {
            return;
        };

        if std::mem::replace(&mut stray.stage, stage) != stage {
            let volume = stray.volume.volume.clone();
            self.fact(Fact::Stray { node: poll.node.clone(), volume, stage });
        }
    }

    /// After how many µs each copy of a message arrives.
    fn delays(&mut self, poll: &SimPoll, lost_until: u64, erratic_until: u64) -> Vec<u64> {
        if self.now < lost_until || self.is_node_cut(&poll.node, poll.sent.to) {
            return vec![];
        }
        let is_erratic = self.now < erratic_until;
        let copies = if is_erratic { *self.dice.one_of(&[0, 1, 1, 1, 2, 2]) } else { 1 };
        let usually_late = if self.net.is_reliable { 0 } else { 10 };
        let mut delay = |_| match self.dice.chance(if is_erratic { 500 } else { usually_late }) {
            true => self.dice.between(0, 2 * ANSWER_MAX),
            false => self.dice.between(LATENCY.0, LATENCY.1),
        };
        let delays = Vec::from_iter((0..copies).map(&mut delay));

        let scene = &mut self.checkers.scene;
        let is_with_leader = scene.state.leadership.is_some_and(|it| it.member == poll.sent.to);
        if let Some(late) = delays.iter().min().filter(|it| is_with_leader && **it > LATENCY.1) {
            scene.truth.impair(&poll.node, Impairment::Unheard, self.now + ANSWER_MAX.min(*late));
        }
        delays
    }

    pub(super) fn read_answers(&self, holder: &mut SimHolder) {
        let (link, now) = (&mut holder.link, millis(self.now));
        for reply in link.unread_replies.drain(..) {
            link.core.hear(reply);
        }

        for (poll, answer) in link.unread.drain(..) {
            link.open.retain(|it| it.sent.poll.report.sequence != poll.sent.poll.report.sequence);
            match link.core.finish(&poll.sent, answer, now) {
                PollResult::Overtaken => {
                    self.checkers.scene.sometimes("a holder ignores an overtaken answer");
                }
                PollResult::NewOrder => holder.next_round = 0,
                PollResult::SameOrder | PollResult::Failed => {}
            }
        }

        let has_failed = |poll: &mut SimPoll| {
            let is_reset = self.processes.get(&poll.sent.to).is_none_or(|it| it.life != poll.member_life);
            is_reset || self.now >= poll.sent_at + ANSWER_MAX
        };
        for poll in link.open.extract_if(.., has_failed) {
            link.core.finish(&poll.sent, None, now);
        }
    }
}
