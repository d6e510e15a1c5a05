//! Polls between a model holder and the members: open requests, which response counts, and network faults.

use super::holder::Holder;
use super::member::ClientCall;
use super::world::WorldState;
use policies::{
    HOLDER_POLL, HolderOrder, HolderReport, HolderResponse, HolderStatus, LogIndex, MemberId, NodeId,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A holder gives a poll up after this, in µs. Unlike the agent, it still takes the answer.
const ANSWER_MAX: u64 = (HOLDER_POLL.0 + 2_000) * 1000;
/// After a poll without an answer, in µs.
const PAUSE: u64 = 400_000;
/// As in the agent, nothing new is taken under an order that no leader has confirmed for this long, in µs.
const CONFIRMED_FOR: u64 = 10_000_000;

#[derive(Debug, Default)]
pub(super) struct HolderLink {
    /// Counts the holder's processes.
    life: u64,
    pub(super) order: Option<Arc<HolderOrder>>,
    tag: Option<String>,
    seen: LogIndex,
    /// When the answer with the index `seen` was read.
    seen_at: u64,
    /// When the newest request was sent that a leader has answered.
    confirmed: u64,
    /// `None` until the holder has looked at its node.
    pub(super) status: Option<HolderStatus>,
    reported: Option<HolderStatus>,
    /// The sequence of the long poll at each member, and when the next is due.
    polls: BTreeMap<MemberId, (u64, u64)>,
    /// Answers in its sockets; `None` from a member that does not lead.
    unread: Vec<(SentPoll, Option<HolderResponse>)>,
}

/// A request, as it was sent.
#[derive(Clone, Debug)]
pub struct SentPoll {
    pub(super) node: NodeId,
    pub(super) report: HolderReport,
    pub(super) known: Option<String>,
    order: Option<Arc<HolderOrder>>,
    member: MemberId,
    life: u64,
    sent: u64,
}

impl HolderLink {
    /// The process ends.
    pub(super) fn reset(&mut self) {
        *self = HolderLink { life: self.life + 1, ..HolderLink::default() };
    }

    pub(super) fn is_confirmed(&self, now: u64) -> bool {
        now - self.confirmed <= CONFIRMED_FOR
    }
}

impl WorldState {
    /// Keeps a long poll open at every member, and sends each new status at once.
    pub(super) fn send_polls(&mut self, node: &NodeId, holder: &mut Holder) {
        let link = &mut holder.link;
        let Some(status) = &link.status else { return };
        let is_news = link.reported.as_ref() != Some(status);
        if is_news {
            link.reported = Some(status.clone());
        }
        for member in Vec::from_iter(self.processes.keys().copied()) {
            let is_due = link.polls.get(&member).is_none_or(|(_, due)| self.now >= *due);
            if !is_due && !is_news {
                continue;
            }
            holder.sequence += 1;
            let (boot, sequence) = (holder.boot, holder.sequence);
            if is_due {
                link.polls.insert(member, (sequence, self.now + ANSWER_MAX));
            }
            let poll = SentPoll {
                node: node.clone(),
                report: HolderReport {
                    boot,
                    machine: Default::default(),
                    sequence,
                    seen: link.seen,
                    status: status.clone(),
                },
                known: link.tag.clone().filter(|_| is_due),
                order: link.order.clone(),
                member,
                life: link.life,
                sent: self.now,
            };
            if !self.process(member).is_up() {
                // The connection is refused.
                link.unread.push((poll, None));
                continue;
            }
            for delay in self.delays(&poll, holder.faults.requests_lost, holder.faults.erratic) {
                let poll = Box::new(poll.clone());
                self.after(delay, move |inner| inner.call(member, ClientCall::Hold(poll)));
            }
        }
    }

    pub(super) fn answer_holder(&mut self, poll: &SentPoll, answer: Option<&HolderResponse>) {
        let faults = &self.holder(&poll.node).faults;
        let (lost, erratic) = (faults.answers_lost, faults.erratic);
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

    /// After how many µs each copy of a message arrives.
    fn delays(&mut self, poll: &SentPoll, lost_until: u64, erratic_until: u64) -> Vec<u64> {
        if self.now < lost_until || self.is_node_cut(&poll.node, poll.member) {
            return vec![];
        }
        let is_erratic = self.now < erratic_until;
        let copies = if is_erratic { *self.dice.one_of(&[0, 1, 1, 1, 2, 2]) } else { 1 };
        let mut delay = |_| match self.dice.chance(if is_erratic { 500 } else { 10 }) {
            true => self.dice.between(0, 2 * ANSWER_MAX),
            false => self.dice.between(200, 3_000),
        };
        (0..copies).map(&mut delay).collect()
    }

    pub(super) fn read_answers(&self, holder: &mut Holder) {
        let link = &mut holder.link;
        for (poll, answer) in std::mem::take(&mut link.unread) {
            if let Some((_, due)) = link.polls.get_mut(&poll.member).filter(|it| it.0 == poll.report.sequence)
            {
                *due = self.now + if answer.is_some() { 0 } else { PAUSE };
            }
            let Some(HolderResponse { index, tag, order, .. }) = answer else { continue };
            if index < link.seen && poll.sent <= link.seen_at {
                self.checkers.scene.sometimes("a holder ignores an overtaken answer");
                continue;
            }
            if link.tag.as_ref() != Some(&tag) {
                link.status.iter_mut().for_each(|status| status.released = None);
            }
            (link.order, link.tag) = (order.map(Arc::new).or(poll.order), Some(tag));
            (link.seen, link.seen_at) = (index, self.now);
            link.confirmed = link.confirmed.max(poll.sent);
        }
    }
}
