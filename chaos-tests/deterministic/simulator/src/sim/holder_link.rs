//! Polls between a holder and the members: open requests, network faults, and which response counts (as `agent/src/hold/exchange.rs`).

use super::holder::{SimHolder, millis};
use super::member::ClientCall;
use super::world::WorldState;
use checkers::{Fact, Impairment, StrayStage};
use emulated_node::Heard;
use policies::{
    HOLDER_POLL, HolderOrder, HolderReport, HolderResponse, HolderStatus, LogIndex, MemberId, NodeId,
    WatchList,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A holder gives a poll up after this, in µs. Unlike the agent, it still takes the answer.
const ANSWER_MAX: u64 = (HOLDER_POLL.0 + 2_000) * 1000;
/// After a poll without an answer, in µs.
const PAUSE: u64 = 400_000;
/// The shortest and the longest way of a message that is not delayed, in µs.
const LATENCY: (u64, u64) = (200, 3_000);

#[derive(Debug, Default)]
pub(super) struct HolderLink {
    /// Counts the holder's processes.
    life: u64,
    order: Option<Arc<TaggedOrder>>,
    seen: LogIndex,
    /// When the answer with the index `seen` was read.
    seen_at: Option<u64>,
    /// When the last answer was read before the index went backwards.
    restored_at: Option<u64>,
    /// When the newest request was sent that a leader has answered.
    confirmed: Option<u64>,
    /// `None` until the holder has looked at its node.
    status: Option<HolderStatus>,
    is_reported: bool,
    polls: BTreeMap<MemberId, OpenPoll>,
    /// Answers in its sockets; `None` from a member that does not lead.
    unread: Vec<(SentPoll, Option<HolderResponse>)>,
}

#[derive(Debug, PartialEq, Eq)]
struct TaggedOrder {
    tag: String,
    content: HolderOrder,
    watch: Option<WatchList>,
}

/// The long poll at one member.
#[derive(Debug)]
struct OpenPoll {
    sequence: u64,
    /// The connection ends with this life of the member.
    member_life: u64,
    next_due: u64,
}

/// A request, as it was sent.
#[derive(Clone, Debug)]
pub struct SentPoll {
    pub(super) node: NodeId,
    pub(super) report: HolderReport,
    pub(super) known: Option<String>,
    order: Option<Arc<TaggedOrder>>,
    member: MemberId,
    life: u64,
    sent: u64,
    /// When the holder had last looked for strays.
    watched_at: u64,
}

impl HolderLink {
    /// The process ends.
    pub(super) fn reset(&mut self) {
        *self = HolderLink { life: self.life + 1, ..HolderLink::default() };
    }

    pub(super) fn order(&self) -> Option<&HolderOrder> {
        self.order.as_ref().map(|it| &it.content)
    }

    pub(super) fn heard(&self) -> Heard<'_> {
        let watch = self.order.as_ref().and_then(|it| it.watch.as_ref());
        Heard { order: self.order(), watch, confirmed_at: self.confirmed.map(millis) }
    }

    pub(super) fn status(&self) -> Option<&HolderStatus> {
        self.status.as_ref()
    }

    pub(super) fn publish(&mut self, status: HolderStatus) {
        if self.status.as_ref() != Some(&status) {
            (self.status, self.is_reported) = (Some(status), false);
        }
    }

    /// True if a newer answer has been read since the poll was sent.
    fn is_overtaken(&self, poll: &SentPoll, index: LogIndex) -> bool {
        let was_sent_before = |read: Option<u64>| read.is_some_and(|at| poll.sent <= at);
        was_sent_before(self.restored_at) || (index < self.seen && was_sent_before(self.seen_at))
    }

    /// Returns true if the order has changed.
    fn accept(&mut self, poll: &SentPoll, answer: HolderResponse, now: u64) -> bool {
        let HolderResponse { index, tag, order, watch, .. } = answer;
        let known = poll.order.clone().filter(|known| known.tag == tag);
        let Some(order) = order.map(|content| Arc::new(TaggedOrder { tag, content, watch })).or(known) else {
            return false;
        };

        if index < self.seen {
            self.restored_at = self.seen_at;
        }
        (self.seen, self.seen_at) = (index, Some(now));
        self.confirmed = self.confirmed.max(Some(poll.sent));

        let is_new = self.order.as_ref() != Some(&order);
        self.order = Some(order);
        is_new
    }
}

impl WorldState {
    /// Keeps a long poll open at every member, and sends each new status at once.
    pub(super) fn send_polls(&mut self, node: &NodeId, holder: &mut SimHolder) {
        let link = &mut holder.link;
        let Some(status) = &link.status else { return };
        let is_news = !std::mem::replace(&mut link.is_reported, true);

        for member in Vec::from_iter(self.processes.keys().copied()) {
            let (now, member_life) = (self.now, self.process(member).life);
            let is_due =
                link.polls.get(&member).is_none_or(|it| now >= it.next_due || it.member_life != member_life);
            if !is_due && !is_news {
                continue;
            }

            holder.sequence += 1;
            let sequence = holder.sequence;
            if is_due {
                link.polls.insert(member, OpenPoll { sequence, member_life, next_due: now + ANSWER_MAX });
            }
            let mut status = status.clone();
            if holder.faults.is_lying {
                self.falsify(&mut status);
            }
            let poll = SentPoll {
                node: node.clone(),
                report: HolderReport {
                    boot: holder.node.boot(),
                    machine: holder.machine_id.clone(),
                    sequence,
                    seen: link.seen,
                    status,
                },
                known: link.order.as_ref().filter(|_| is_due).map(|it| it.tag.clone()),
                order: link.order.clone(),
                member,
                life: link.life,
                sent: now,
                watched_at: holder.watched_at,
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
        if let Some(answer) = answer {
            self.tell_of_start(poll, answer);
            self.tell_of_stray(poll, answer);
        }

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

    /// Tells the checkers if the answer orders an instance that the holder has not begun to take.
    fn tell_of_start(&mut self, poll: &SentPoll, answer: &HolderResponse) {
        let Some(HolderOrder::Hold(assignment)) = &answer.order else { return };
        let instance = assignment.service.instance.clone();

        // A late poll does not show what the node has by now.
        let holdings = [poll.report.status.holding.as_ref(), self.holders.nodes[&poll.node].holding()];
        let has_begun =
            holdings.iter().flatten().any(|it| it.instance == instance && it.epoch == assignment.epoch);
        if !has_begun {
            self.fact(Fact::ToldToStart { node: poll.node.clone(), instance });
        }
    }

    /// A leader can know of a stray once it has kept a poll open for the whole time, whose report rests on a later inspection.
    fn tell_of_stray(&mut self, poll: &SentPoll, answer: &HolderResponse) {
        let leadership = self.checkers.scene.state.leadership;
        let is_current =
            leadership.is_some_and(|it| it.member == poll.member && poll.report.seen.0 >= it.epoch.0);
        let was_kept_open = answer.order.is_none() && self.now - poll.sent >= HOLDER_POLL.0 * 980;

        let Some(stray) = &mut self.holder(&poll.node).faults.stray else { return };
        // A node does not look for strays of the instance that it holds.
        let is_own = poll.report.status.holding.iter().any(|it| it.volumes.contains(&stray.volume));
        let stage = if is_own {
            StrayStage::Mounted
        } else if is_current && was_kept_open && poll.watched_at > stray.since {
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
    fn delays(&mut self, poll: &SentPoll, lost_until: u64, erratic_until: u64) -> Vec<u64> {
        if self.now < lost_until || self.is_node_cut(&poll.node, poll.member) {
            return vec![];
        }
        let is_erratic = self.now < erratic_until;
        let copies = if is_erratic { *self.dice.one_of(&[0, 1, 1, 1, 2, 2]) } else { 1 };
        let mut delay = |_| match self.dice.chance(if is_erratic { 500 } else { 10 }) {
            true => self.dice.between(0, 2 * ANSWER_MAX),
            false => self.dice.between(LATENCY.0, LATENCY.1),
        };
        let delays = Vec::from_iter((0..copies).map(&mut delay));

        let scene = &mut self.checkers.scene;
        let is_with_leader = scene.state.leadership.is_some_and(|it| it.member == poll.member);
        if let Some(late) = delays.iter().min().filter(|it| is_with_leader && **it > LATENCY.1) {
            scene.truth.impair(&poll.node, Impairment::Unheard, self.now + ANSWER_MAX.min(*late));
        }
        delays
    }

    pub(super) fn read_answers(&self, holder: &mut SimHolder) {
        let link = &mut holder.link;
        for (poll, answer) in std::mem::take(&mut link.unread) {
            if let Some(open) =
                link.polls.get_mut(&poll.member).filter(|it| it.sequence == poll.report.sequence)
            {
                open.next_due = self.now + if answer.is_some() { 0 } else { PAUSE };
            }

            let Some(answer) = answer else { continue };
            if link.is_overtaken(&poll, answer.index) {
                self.checkers.scene.sometimes("a holder ignores an overtaken answer");
            } else if link.accept(&poll, answer, self.now) {
                holder.next_round = 0;
            }
        }
    }
}
