//! The holder's side of its exchange with the members: what to send when, and which response counts.
//!
//! A holder with work to do keeps a poll open at every member, so a dead leader delays nothing. One that is idle rests (`rest.rs`).
//! An executor sends what [`Link::take_due`] returns, after every other call and again at [`Link::next_due`].

mod rest;

use crate::record::NodeRecord;
use crate::time::after;
use rest::{Rest, is_idle};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::{
    BootId, ComparisonTask, HOLDER_POLL, Hello, HelloReply, HelloReplyKind, HolderOrder, HolderPoll,
    HolderReport, HolderResponse, HolderStatus, INSPECTION_AGE_MAX, LogIndex, MachineId, Millis,
    ReplicaWatch, RestOffer, WatchList, WatchdogOrder,
};

/// After this long, the executor gives a poll up. Lower: a busy leader never responds in time. Higher: a dead connection is noticed later.
pub const RESPONSE_MAX: Millis = Millis(HOLDER_POLL.0 + 2_000);
/// Minimum time between the starts of two polls that return no change. Without a leader, it doubles with each consecutive error.
const RETRY_MIN: Millis = Millis(50);
/// Upper limit of that doubling. Higher: a member that has just started and become leader is reached later.
const RETRY_MAX: Millis = Millis::secs(1);
/// The longest [`HolderResponse::retry_after`] that a holder accepts.
const RETRY_AFTER_MAX: Millis = Millis::secs(60);

#[derive(Debug, PartialEq, Eq)]
pub struct TaggedOrder {
    pub tag: String,
    pub content: HolderOrder,
    pub watch: Option<WatchList>,
    pub replicas: Vec<ReplicaWatch>,
    pub comparisons: Vec<ComparisonTask>,
    pub watchdog: Option<WatchdogOrder>,
}

/// A poll for the executor to send, and to return to [`Link::finish`].
#[derive(Clone, Debug)]
pub struct SentPoll<Member> {
    pub to: Member,
    pub poll: HolderPoll,
    order: Option<Arc<TaggedOrder>>,
    status_number: u64,
    sent_at: Millis,
}

#[derive(Debug)]
pub struct Outgoing<Member> {
    pub polls: Vec<SentPoll<Member>>,
    /// For every member, so that the next leader knows where to wake the holder.
    pub hello: Option<Hello>,
}

/// What a finished poll has brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollResult {
    Failed,
    /// A newer response had already arrived.
    Overtaken,
    SameOrder,
    NewOrder,
}

/// `Member` is one address of a member.
#[derive(Debug)]
pub struct Link<Member> {
    boot: BootId,
    machine: MachineId,
    sequence: u64,
    members: BTreeMap<Member, MemberPolls>,

    order: Option<Arc<TaggedOrder>>,
    seen: LogIndex,
    /// The last sequence that was used before the response with the index `seen` arrived.
    seen_after: u64,
    /// The same for the last response before the log index went backwards, as it does when the members are restored from a backup.
    restored_after: u64,
    confirmed_at: Option<Millis>,
    /// When the first poll was sent since the last response. After a wake-up, when the last hello was sent.
    unanswered_since: Option<Millis>,

    /// `None` until the holder has inspected its node.
    status: Option<HolderStatus>,
    /// Counts the changes of the status.
    status_number: u64,
    published_at: Millis,
    is_idle: bool,

    /// The newest rest under this order and status. It may be over.
    rest: Option<Rest>,
    /// Until then, a leader has asked for no poll.
    deferred_until: Millis,
}

/// A member has at most two requests open: a long poll, and a report of a status that has changed since.
#[derive(Debug, Default)]
struct MemberPolls {
    /// The sequences of the open requests.
    long_poll: Option<u64>,
    report: Option<u64>,
    sent_status_number: u64,
    /// Its last request was answered, so it probably leads.
    has_answered: bool,
    backoff: Millis,
    not_before: Millis,
}

/// A sequence that is higher than those of all earlier processes in this boot.
pub fn sequence_at(now: Millis) -> u64 {
    now.0 * 1000
}

impl<Member: Copy + Ord> Link<Member> {
    pub fn new(boot: BootId, machine: MachineId) -> Link<Member> {
        Link {
            boot,
            machine,
            sequence: 0,
            members: BTreeMap::new(),
            order: None,
            seen: LogIndex(0),
            seen_after: 0,
            restored_after: 0,
            confirmed_at: None,
            unanswered_since: None,
            status: None,
            status_number: 0,
            published_at: Millis(0),
            is_idle: false,
            rest: None,
            deferred_until: Millis(0),
        }
    }

    pub fn set_members(&mut self, members: &BTreeSet<Member>) {
        self.members.retain(|member, _| members.contains(member));
        for member in members {
            self.members.entry(*member).or_default();
        }
    }

    pub fn order(&self) -> Option<&Arc<TaggedOrder>> {
        self.order.as_ref()
    }

    /// When the newest poll was sent that a leader has answered.
    pub fn confirmed_at(&self) -> Option<Millis> {
        self.confirmed_at
    }

    pub fn status(&self) -> Option<&HolderStatus> {
        self.status.as_ref()
    }

    /// Until this time the holder sends no poll, unless it is woken or its status changes.
    pub fn quiet_until(&self) -> Millis {
        self.rest.as_ref().map_or(Millis(0), Rest::quiet_until).max(self.deferred_until)
    }

    pub fn next_sequence(&mut self, now: Millis) -> u64 {
        self.sequence = (self.sequence + 1).max(sequence_at(now));
        self.sequence
    }

    /// Takes the result of a round under the current order.
    pub fn publish<Target>(&mut self, status: HolderStatus, record: &NodeRecord<Target>, now: Millis) {
        self.published_at = now;
        self.is_idle = self.order.as_ref().is_some_and(|order| is_idle(&order.content, record, &status));
        if !self.is_idle && self.rest.as_ref().is_some_and(|rest| !rest.is_over(now)) {
            self.poll_at_once();
        }

        if self.status.as_ref() != Some(&status) {
            self.status = Some(status);
            self.status_number += 1;
            self.poll_at_once();
        }
    }

    pub fn take_due(&mut self, now: Millis) -> Outgoing<Member> {
        self.mark_if_stale(now);

        let is_hello_due = self.next_hello().is_some_and(|at| now >= at);
        let hello = is_hello_due.then(|| self.hello(now));

        let members = if now < self.quiet_until() { vec![] } else { self.members.keys().copied().collect() };
        let polls = members.into_iter().filter_map(|member| self.due_poll(member, now)).collect();
        Outgoing { polls, hello }
    }

    /// When something is next to be sent, unless another call comes first.
    pub fn next_due(&self) -> Option<Millis> {
        self.status.as_ref()?;

        let unpolled = self.members.values().filter(|it| it.long_poll.is_none());
        let polls = unpolled.map(|it| it.not_before.max(self.quiet_until()));
        polls.chain(self.next_hello()).min()
    }

    /// Ends a poll. `response` is `None` if the member has refused it, or has not answered within [`RESPONSE_MAX`].
    pub fn finish(
        &mut self,
        sent: &SentPoll<Member>,
        response: Option<HolderResponse>,
        now: Millis,
    ) -> PollResult {
        let had_leader = self.has_leader();
        self.close(sent, response.as_ref());
        if had_leader && !self.has_leader() {
            self.look_for_next_leader(sent.to);
        }

        let Some(HolderResponse {
            index,
            tag,
            order,
            retry_after,
            rest,
            watch,
            replicas,
            comparisons,
            watchdog,
        }) = response
        else {
            return PollResult::Failed;
        };
        let known = sent.order.clone().filter(|known| known.tag == tag);
        let received = order
            .map(|content| Arc::new(TaggedOrder { tag, content, watch, replicas, comparisons, watchdog }));
        let Some(order) = received.or(known) else { return PollResult::Failed };

        let (sequence, is_older) = (sent.poll.report.sequence, index < self.seen);
        if sequence <= self.restored_after || (is_older && sequence <= self.seen_after) {
            return PollResult::Overtaken;
        }
        if is_older {
            self.restored_after = self.seen_after;
        }
        self.unanswered_since = None;
        (self.seen, self.seen_after) = (index, self.sequence);
        self.confirmed_at = self.confirmed_at.max(Some(sent.sent_at));

        if self.order.as_ref() != Some(&order) {
            self.change_order(order);
            return PollResult::NewOrder;
        }

        if self.rest.as_ref().is_some_and(|rest| rest.is_over(now)) {
            self.poll_at_once();
        }

        // The leader has granted these for the poll's status. A newer one may not have reached it.
        if sent.status_number == self.status_number {
            self.deferred_until = after(now, retry_after.min(RETRY_AFTER_MAX));
            self.consider(rest, now);
        }
        PollResult::SameOrder
    }

    /// Takes an authentic reply to a hello.
    pub fn hear(&mut self, reply: HelloReply) {
        let Some(rest) = &mut self.rest else { return };
        if reply.boot != self.boot || !rest.has_sent(reply.sequence) {
            return;
        }

        match reply.kind {
            HelloReplyKind::Acknowledgement => rest.acknowledge(reply.sequence),
            HelloReplyKind::WakeUp => {
                // If the polls fail, the hellos must resume before another boot could take this one's place.
                self.unanswered_since = rest.last_hello_at();
                self.poll_at_once();
            }
        }
    }

    fn next_hello(&self) -> Option<Millis> {
        match &self.rest {
            Some(rest) => Some(rest.next_hello()),
            None => self.unanswered_since.map(|at| after(at, RESPONSE_MAX)),
        }
    }

    fn hello(&mut self, now: Millis) -> Hello {
        let last_sequence = self.sequence;
        let sequence = self.next_sequence(now);

        let rest = self.rest.get_or_insert_with(|| Rest::already_over(last_sequence));
        rest.hello(self.boot, sequence, now)
    }

    /// A busy follower keeps no poll open, and is not asked again at each change. After a rest, any member may lead.
    fn poll_at_once(&mut self) {
        let knows_leader = self.rest.is_none() && self.has_leader();
        self.rest = None;
        self.deferred_until = Millis(0);

        for member in self.members.values_mut().filter(|it| it.has_answered || !knows_leader) {
            member.not_before = Millis(0);
        }
    }

    fn look_for_next_leader(&mut self, last: Member) {
        for (_, member) in self.members.iter_mut().filter(|(member, _)| **member != last) {
            (member.not_before, member.backoff) = (Millis(0), Millis(0));
        }
    }

    fn has_leader(&self) -> bool {
        self.members.values().any(|it| it.has_answered)
    }

    /// Polls and hellos go on while the holder's rounds hang, so they must not vouch for its last status.
    fn mark_if_stale(&mut self, now: Millis) {
        let is_too_old = now > after(self.published_at, INSPECTION_AGE_MAX);
        if let Some(status) = &mut self.status
            && is_too_old
            && status.stale.is_none()
        {
            status.stale = Some("its inspection does not end; see `journalctl -u ha-agent-hold`".to_owned());
            self.status_number += 1;
            self.is_idle = false;
            self.poll_at_once();
        }
    }

    fn wants_rest(&self, now: Millis) -> bool {
        self.is_idle && self.rest.as_ref().is_none_or(|rest| rest.is_over(now))
    }

    fn consider(&mut self, offer: Option<RestOffer>, now: Millis) {
        if let Some(offer) = offer
            && self.wants_rest(now)
        {
            self.rest = Some(Rest::begin(offer, self.sequence, now));
        }
    }

    fn due_poll(&mut self, to: Member, now: Millis) -> Option<SentPoll<Member>> {
        let member = self.members.get(&to)?;
        let is_long = member.long_poll.is_none() && now >= member.not_before;

        // A follower has no use for a report. Once it leads, it ends the long poll, and gets the status with the next one.
        let may_lead = member.has_answered || !self.has_leader();
        let needs_report =
            may_lead && member.report.is_none() && member.sent_status_number != self.status_number;
        if !is_long && !needs_report {
            return None;
        }

        let status = self.status.clone()?;
        let sequence = self.next_sequence(now);
        let tag = self.order.as_ref().map(|it| it.tag.clone());
        self.unanswered_since.get_or_insert(now);

        let member = self.members.get_mut(&to)?;
        member.sent_status_number = self.status_number;
        let (known, cached) = if is_long {
            member.long_poll = Some(sequence);
            (tag, None)
        } else {
            member.report = Some(sequence);
            (None, tag)
        };

        let report = HolderReport {
            boot: self.boot,
            machine: self.machine.clone(),
            sequence,
            seen: self.seen,
            status,
        };
        let poll = HolderPoll { report, known, cached, wants_rest: self.wants_rest(now) };
        Some(SentPoll {
            to,
            poll,
            order: self.order.clone(),
            status_number: self.status_number,
            sent_at: now,
        })
    }

    /// Frees the request's place, and sets the time of the member's next long poll.
    fn close(&mut self, sent: &SentPoll<Member>, response: Option<&HolderResponse>) {
        let has_leader = self.has_leader();
        let Some(member) = self.members.get_mut(&sent.to) else { return };
        let report = &sent.poll.report;

        let had_answered = std::mem::replace(&mut member.has_answered, response.is_some());
        member.report.take_if(|open| *open == report.sequence);
        if member.long_poll.take_if(|open| *open == report.sequence).is_none() {
            return;
        }

        member.backoff = match response {
            Some(response) if response.index != report.seen => Millis(0),
            Some(_) => RETRY_MIN,
            None if had_answered => RETRY_MIN,
            None => {
                let least = if has_leader { RETRY_MAX } else { RETRY_MIN };
                let doubled = Millis(2 * member.backoff.0).clamp(least, RETRY_MAX);
                doubled.max(self.rest.as_ref().map_or(Millis(0), Rest::retry_min))
            }
        };
        member.not_before = after(sent.sent_at, member.backoff);
    }

    fn change_order(&mut self, order: Arc<TaggedOrder>) {
        // A holder that has just started has not looked for strays, and its status would tell the leader that they are gone.
        if self.order.is_none() && order.watch.is_some() {
            self.status = None;
        }

        let is_asked_for = |token: &LogIndex| order.content.handovers().any(|it| it.token == *token);
        if let Some(status) = &mut self.status
            && !status.releases().all(|it| is_asked_for(&it))
        {
            let current = Vec::from_iter(status.releases().filter(is_asked_for));
            status.set_releases(current);
            self.status_number += 1;
        }

        self.order = Some(order);
        self.is_idle = false;
        self.poll_at_once();
    }
}

#[cfg(test)]
mod tests;
