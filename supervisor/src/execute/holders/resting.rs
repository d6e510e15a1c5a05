//! Decides which resting holders to wake. No I/O: the state, the time and the hellos are arguments.
//!
//! A hello has the digest of the holder's order and status. The leader compares it with the state when an entry names the node, and at the
//! next hello after any other entry that could matter. It wakes the holder if they differ, or if a hello is overdue. Followers only keep
//! the hellos, so that the next leader can go on without a poll from anybody.
//!
//! Holders whose polls are not answered send hellos too, which match nothing. So an overloaded leader calls them in turn.

use super::order::{rest_digest, tagged_order};
use crate::detect::ingest::{AddressedReply, ReceivedHello};
use indexmap::IndexMap;
use policies::{
    ClusterState, HELLO_EVERY, HeardHolder, Hello, HelloEvidence, HelloReplyKind, HolderReport, LevelRule,
    Millis, Mono, NodeId, NodeRecord, RestDigest, StateChange,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// How often the leader looks for wake-ups to send or to repeat.
pub(super) const SCAN_EVERY: Millis = Millis(50);
/// A scan wakes the holders of a queue until this many have yet to poll, so a busy leader wakes fewer. Higher: a new policy for thousands of them
/// fills the leader with polls.
const WAKE_UPS_OPEN_MAX: usize = 25;
/// How often a wake-up is sent, at doubling intervals. After that, the holder's next hello causes another.
const ATTEMPTS_MAX: u32 = 4;
/// A holder is woken if it has sent no hello for this long. Its poll then arrives before any rule misses it, which takes 3 s.
const OVERDUE_AFTER: Millis = Millis(HELLO_EVERY.0 + 400);
/// A boot that is not bound loses its place in the queue after three lost hellos.
const UNBOUND_KEPT_FOR: Millis = Millis(4 * HELLO_EVERY.0);
/// In a cluster of up to this many nodes, all holders are compared after each entry. Comparing a spare takes longer with each instance.
const UNPACED_MAX: usize = 16;
/// If an entry names more nodes than this, as a new inventory does, each is compared at its next hello.
const NAMED_MAX: usize = 200;

#[derive(Default)]
pub(super) struct RestingHolders {
    /// Each hello looks one up, and each scan visits all. The order must not be random, or a simulation could not be repeated.
    holders: IndexMap<NodeId, Holder>,
    /// The boots that are not bound, and wait to be woken. They are kept apart, so that a recorded hello cannot displace a bound boot.
    unbound: IndexMap<NodeId, Holder>,
    /// To be compared as soon as this member leads.
    named: BTreeSet<NodeId>,
    changes: ChangeCounts,
    next_scan: Mono,
    /// The size of the cluster at the last step.
    node_count: usize,
}

#[derive(Default)]
pub(super) struct StepOutput {
    pub(super) replies: Vec<AddressedReply>,
    pub(super) heard: Vec<HeardHolder>,
}

#[derive(Clone, Copy, Default)]
struct ChangeCounts {
    all: u64,
    general: u64,
}

/// One boot of a node.
struct Holder {
    newest: Hello,
    address: SocketAddr,
    heard_at: Mono,
    /// The sequence of its newest hello or poll.
    sequence: u64,
    /// Set if the digest has been found to match the state.
    matched: Option<Match>,
    stage: Stage,
    /// It has been woken, and has sent another hello instead of a poll.
    has_missed_turn: bool,
}

/// Each has its own turns, so that holders which will probably not poll do not delay those that will.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QueueKind {
    Heard,
    MissedTurn,
    Overdue,
}

/// One queue, as a scan finds it.
#[derive(Default)]
struct Queue<'a> {
    waiting: Vec<(&'a NodeId, &'a mut Holder)>,
    /// The number of holders that have just been woken, and have yet to poll.
    open: usize,
}

/// For how long a match holds, with the count of such changes at the time.
#[derive(Clone, Copy)]
enum Match {
    /// The order to hold an instance depends on no other node.
    UntilGeneralChange(u64),
    UntilAnyChange(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Resting,
    /// It waits for its turn to be woken.
    Queued,
    Woken {
        attempts: u32,
        again_at: Mono,
    },
    Polling,
}

impl RestingHolders {
    /// The number of nodes whose holder has rested.
    pub(super) fn count(&self) -> usize {
        self.holders.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.unbound.is_empty()
    }

    pub(super) fn note_poll(&mut self, node: &NodeId, report: &HolderReport) {
        if self.unbound.get(node).is_some_and(|it| it.newest.boot == report.boot) {
            self.unbound.swap_remove(node);
        }

        if let Some(holder) = self.holders.get_mut(node)
            && holder.newest.boot == report.boot
            && holder.sequence < report.sequence
        {
            (holder.sequence, holder.stage) = (report.sequence, Stage::Polling);
            holder.has_missed_turn = false;
        }
    }

    /// Has the node's holder woken in its turn, if it rests.
    pub(super) fn ask_to_poll(&mut self, node: &NodeId) {
        if let Some(holder) = self.holders.get_mut(node).filter(|it| it.stage == Stage::Resting) {
            holder.stage = Stage::Queued;
        }
    }

    pub(super) fn note_change(&mut self, change: &StateChange) {
        self.changes.all += 1;
        self.changes.general += u64::from(change.is_general);

        for node in &change.nodes {
            let Some(holder) = self.holders.get_mut(node) else { continue };
            holder.matched = None;
            if change.nodes.len() <= NAMED_MAX {
                self.named.insert(node.clone());
            }
        }
        if self.node_count <= UNPACED_MAX {
            self.named.extend(self.holders.keys().cloned());
        }
    }

    /// `leads`: this member has the lease.
    pub(super) fn step(
        &mut self,
        state: &ClusterState,
        leads: bool,
        hellos: impl Iterator<Item = ReceivedHello>,
        now: Mono,
    ) -> StepOutput {
        let mut step = Step { state, leads, changes: self.changes, now, output: StepOutput::default() };
        self.node_count = state.nodes.len();

        if leads {
            for node in std::mem::take(&mut self.named) {
                if let Some(holder) = self.holders.get_mut(&node) {
                    step.judge_named(&node, holder);
                }
            }
        }
        for received in hellos {
            self.take_hello(received, &mut step);
        }

        if now >= self.next_scan {
            self.next_scan = now + SCAN_EVERY;
            self.drop_deleted(state);
            self.unbound.retain(|_, it| now.since(it.heard_at) < UNBOUND_KEPT_FOR);
            if leads {
                self.scan(&mut step);
            }
        }
        step.output
    }

    fn take_hello(&mut self, ReceivedHello { node, from, hello }: ReceivedHello, step: &mut Step<'_>) {
        let holder = match self.holders.get_mut(&node).filter(|it| it.newest.boot == hello.boot) {
            // A replay, or the copy from another path.
            Some(known) if hello.sequence <= known.sequence => return,
            Some(known) => {
                known.renew(hello, from, step.now);
                known
            }
            None if step.is_bound(&node, &hello) => {
                self.holders.entry(node.clone()).insert_entry(Holder::new(hello, from, step.now)).into_mut()
            }
            None => {
                // Only a poll can bind a boot, or show that a second one runs.
                if step.leads {
                    self.take_unbound_hello(ReceivedHello { node, from, hello }, step);
                }
                return;
            }
        };

        if step.leads {
            step.judge_hello(node, holder);
        } else {
            // The leader judges this hello.
            holder.stage = Stage::Resting;
            self.named.remove(&node);
        }
    }

    fn take_unbound_hello(
        &mut self,
        ReceivedHello { node, from, hello }: ReceivedHello,
        step: &mut Step<'_>,
    ) {
        let holder = self.unbound.entry(node.clone()).or_insert(Holder::new(hello, from, step.now));

        // Nothing shows that the hello is new. Two replays between two scans must not look like a long queue.
        let has_waited = step.now.since(holder.heard_at) >= Millis(HELLO_EVERY.0 / 2);
        holder.renew(hello, from, step.now);
        let evidence = if has_waited { holder.evidence_without_match() } else { HelloEvidence::Runs };

        step.queue(&node, holder);
        step.output.heard.push(HeardHolder { node, evidence, is_bound: false });
    }

    fn drop_deleted(&mut self, state: &ClusterState) {
        let may_have_deleted = self.holders.len() > state.nodes.len();
        if may_have_deleted {
            self.holders.retain(|node, _| state.nodes.contains_key(node));
            self.named.retain(|node| state.nodes.contains_key(node));
        }
    }

    fn scan(&mut self, step: &mut Step<'_>) {
        let mut queues = BTreeMap::<QueueKind, Queue>::new();

        for (node, holder) in self.holders.iter_mut().chain(&mut self.unbound) {
            let kind = holder.queue_kind(step.now);
            if holder.stage == Stage::Resting && kind == QueueKind::Overdue {
                step.wake_in_turn(node, holder);
            }

            match holder.stage {
                Stage::Queued => queues.entry(kind).or_default().waiting.push((node, holder)),
                Stage::Woken { attempts, again_at } if attempts < ATTEMPTS_MAX || step.now < again_at => {
                    queues.entry(kind).or_default().open += 1;
                    if step.now >= again_at {
                        step.wake(node, holder, attempts);
                    }
                }
                Stage::Resting | Stage::Woken { .. } | Stage::Polling => {}
            }
        }

        for Queue { waiting, open } in queues.into_values() {
            for (node, holder) in waiting.into_iter().take(WAKE_UPS_OPEN_MAX.saturating_sub(open)) {
                step.wake(node, holder, 0);
            }
        }
    }
}

impl Holder {
    fn new(hello: Hello, address: SocketAddr, now: Mono) -> Holder {
        Holder {
            newest: hello,
            address,
            heard_at: now,
            sequence: hello.sequence,
            matched: None,
            stage: Stage::Resting,
            has_missed_turn: false,
        }
    }

    fn queue_kind(&self, now: Mono) -> QueueKind {
        if now.since(self.heard_at) >= OVERDUE_AFTER {
            QueueKind::Overdue
        } else if self.has_missed_turn {
            QueueKind::MissedTurn
        } else {
            QueueKind::Heard
        }
    }

    /// A holder that has been woken and does not poll can get no order, and must come to count as silent.
    fn evidence_without_match(&self) -> HelloEvidence {
        let is_kept_waiting = self.stage == Stage::Queued && !self.has_missed_turn;
        if is_kept_waiting { HelloEvidence::Wakeable } else { HelloEvidence::Runs }
    }

    fn renew(&mut self, hello: Hello, address: SocketAddr, now: Mono) {
        let matched = if hello.digest == self.newest.digest { self.matched } else { None };
        let has_missed_turn = self.has_missed_turn || matches!(self.stage, Stage::Woken { .. });
        *self = Holder { matched, stage: self.stage, has_missed_turn, ..Holder::new(hello, address, now) };
    }
}

/// One call of [`RestingHolders::step`].
struct Step<'a> {
    state: &'a ClusterState,
    leads: bool,
    changes: ChangeCounts,
    now: Mono,
    output: StepOutput,
}

impl Step<'_> {
    fn judge_named(&mut self, node: &NodeId, holder: &mut Holder) {
        let is_unaware = matches!(holder.stage, Stage::Resting | Stage::Queued);
        if is_unaware && !self.matches(node, holder) {
            self.wake(node, holder, 0);
        }
    }

    fn judge_hello(&mut self, node: NodeId, holder: &mut Holder) {
        if self.matches(&node, holder) {
            (holder.stage, holder.has_missed_turn) = (Stage::Resting, false);
            if holder.newest.wants_acknowledgement {
                self.reply(&node, holder, HelloReplyKind::Acknowledgement);
            }
            self.output.heard.push(HeardHolder { node, evidence: HelloEvidence::RepeatsLog, is_bound: true });
            return;
        }

        if !self.is_bound(&node, &holder.newest) {
            return self.wake(&node, holder, 0);
        }

        let evidence = holder.evidence_without_match();
        self.queue(&node, holder);
        self.output.heard.push(HeardHolder { node, evidence, is_bound: true });
    }

    /// Answers a hello that matches nothing. If the queue is so long that the holder is still in it, an acknowledgement keeps it from polling.
    fn queue(&mut self, node: &NodeId, holder: &mut Holder) {
        let any_leader_would_wake = self.state.level.has(LevelRule::BoundHolders);
        if holder.stage == Stage::Queued && holder.newest.wants_acknowledgement && any_leader_would_wake {
            self.reply(node, holder, HelloReplyKind::Acknowledgement);
        }
        self.wake_in_turn(node, holder);
    }

    fn is_bound(&self, node: &NodeId, hello: &Hello) -> bool {
        self.state
            .nodes
            .get(node)
            .and_then(NodeRecord::binding)
            .is_some_and(|it| it.identity.boot == hello.boot)
    }

    fn matches(&self, node: &NodeId, holder: &mut Holder) -> bool {
        let still_holds = match holder.matched {
            Some(Match::UntilGeneralChange(count)) => count == self.changes.general,
            Some(Match::UntilAnyChange(count)) => count == self.changes.all,
            None => false,
        };
        if !still_holds {
            holder.matched = self.compare(node, &holder.newest);
        }
        holder.matched.is_some()
    }

    fn compare(&self, node: &NodeId, hello: &Hello) -> Option<Match> {
        if hello.digest == RestDigest::EXPIRED {
            return None;
        }

        let report = self.state.report_at_rest(node).filter(|it| it.boot == hello.boot)?;
        let (order, tag) = tagged_order(self.state, node, &report, None);
        if rest_digest(self.state, &report, &order, &tag)? != hello.digest {
            return None;
        }

        // A watch list names other nodes' instances. An entry names this node when a use elsewhere begins, but not when it ends.
        // A shared node is also a spare, and a spare's order follows the instances of other nodes.
        let only_holds = order.assignments().any(|it| it.used_elsewhere.is_empty());
        let is_shared = self.state.nodes.get(node).is_some_and(NodeRecord::is_shared);
        let is_independent = only_holds && !is_shared && self.state.holder_watch_revision(node).is_none();
        Some(if is_independent {
            Match::UntilGeneralChange(self.changes.general)
        } else {
            Match::UntilAnyChange(self.changes.all)
        })
    }

    fn wake_in_turn(&mut self, node: &NodeId, holder: &mut Holder) {
        if self.state.may_need_holder_soon(node) {
            self.wake(node, holder, 0);
        } else {
            holder.stage = Stage::Queued;
        }
    }

    fn wake(&mut self, node: &NodeId, holder: &mut Holder, earlier_attempts: u32) {
        let again_at = self.now + Millis(SCAN_EVERY.0 << earlier_attempts);
        holder.stage = Stage::Woken { attempts: earlier_attempts + 1, again_at };
        self.reply(node, holder, HelloReplyKind::WakeUp);
    }

    fn reply(&mut self, node: &NodeId, holder: &Holder, kind: HelloReplyKind) {
        let reply = holder.newest.reply(kind);
        self.output.replies.push(AddressedReply { node: node.clone(), to: holder.address, reply });
    }
}

#[cfg(test)]
mod tests;
