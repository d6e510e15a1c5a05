//! A member's side of its exchange with the holder processes: it answers their polls, and wakes those that rest.
//!
//! Only a leader with a lease answers, so an order sent to a holder reflects every committed change. A holder polls all members at once;
//! followers keep its request open, so that the next leader can answer as soon as it has taken over.

mod order;
mod resting;

use super::assignments::AssignmentKey;
use super::comparisons::ComparisonSecret;
use super::open_polls::OpenPolls;
use crate::base::clock;
use crate::detect::ingest::{self, ReceivedHello};
use crate::security::seal::Seal;
use order::{rest_digest, tagged_order};
use parking_lot::Mutex;
use policies::{
    ClusterState, HOLDER_POLL, HolderPoll, HolderReport, HolderResponse, Input, LeaderEpoch, Millis, NodeId,
    RestOffer, StateChange,
};
use raft_store::Store;
use resting::{RestingHolders, SCAN_EVERY};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio::time::{Instant, sleep, timeout_at};

/// How often a member without a lease checks for one; a lease can begin without a new log entry.
const LEASE_POLL: Duration = Duration::from_millis(200);
/// A spare's order lists the services that it may get. A longer list than this is built only at the end of a poll, not after each change.
const PROMPT_LIST_MAX: usize = 20;
/// Maximum number of hellos judged in one reading of the state. Higher: a log entry waits longer to be applied.
const HELLOS_AT_ONCE_MAX: usize = 256;

/// Returns the leadership epoch if this member holds the lease now.
pub(crate) fn leadership(store: &Store) -> Option<LeaderEpoch> {
    let leader = store.read(|state| state.leadership)?.epoch;
    store.lease_end_of(leader).filter(|end| clock::mono() < *end).map(|_| leader)
}

pub struct Holders {
    store: Store,
    comparison_secret: ComparisonSecret,
    to_engine: mpsc::Sender<Input>,
    /// The last poll found no room in that queue.
    is_dropping: AtomicBool,
    open_polls: OpenPolls,
    /// One permit for each poll that may be kept open. Those that a failover may need are kept open without one.
    places: Semaphore,
    /// Locked inside a reading of the state, never around one.
    resting: Mutex<RestingHolders>,
}

impl Holders {
    pub fn new(store: Store, seal: &Seal, to_engine: mpsc::Sender<Input>, open_polls_max: usize) -> Holders {
        let places = Semaphore::new(open_polls_max);
        Holders {
            store,
            comparison_secret: ComparisonSecret::of(seal),
            to_engine,
            is_dropping: AtomicBool::new(false),
            open_polls: OpenPolls::default(),
            places,
            resting: Mutex::default(),
        }
    }

    /// Follows the log and the hellos, until the ingest or the store ends.
    pub async fn run(&self, hellos: mpsc::Receiver<ReceivedHello>, ingest: mpsc::Sender<ingest::Command>) {
        tokio::select! {
            () = self.open_polls.follow(self.store.changes()) => {}
            () = self.serve_resting(hellos, ingest) => {}
        }
    }

    /// Wakes the holder of a node whose heartbeats have stopped. If the node lives, its poll shows that before the probes end.
    pub fn ask_for_sign_of_life(&self, node: &NodeId) {
        self.resting.lock().ask_to_poll(node);
    }

    /// Forwards the holder's report to the engine, and waits until the holder has a new order or may rest. Returns `None` if this member
    /// does not lead.
    pub async fn poll(
        &self,
        node: &NodeId,
        key: &AssignmentKey,
        mut poll: HolderPoll,
    ) -> Option<HolderResponse> {
        key.drop_unsigned(&mut poll.report.status);
        self.resting.lock().note_poll(node, &poll.report);

        let place = self.places.try_acquire();
        let is_crowded_out = place.is_err() && !self.store.read(|state| state.may_need_holder_soon(node));
        let may_wait = poll.known.is_some() && !is_crowded_out;
        let until = Instant::now() + Duration::from_millis(if may_wait { HOLDER_POLL.0 } else { 0 });

        let mut changes = self.open_polls.subscribe(Some(node));
        let mut is_forwarded = false;
        loop {
            let is_over = Instant::now() >= until;
            let Some(leader) = leadership(&self.store) else {
                if is_over {
                    // The engine needs to hear of only one of the many polls, so this input may be dropped.
                    self.forward_poll(node, Input::HolderPolled(node.clone()));
                    return None;
                }
                next_change(&mut changes, until.min(Instant::now() + LEASE_POLL)).await;
                continue;
            };
            if !std::mem::replace(&mut is_forwarded, true) {
                // A holder that rests would not repeat its report.
                poll.wants_rest &= self.forward_poll(
                    node,
                    Input::Holder { node: node.clone(), report: poll.report.clone().into() },
                );
            }

            // The engine ignores a report from before this leadership.
            let must_repeat = poll.report.seen.0 < leader.0;
            let must_answer = is_over || must_repeat;
            let mut response = self.store.read(|state| self.response(state, node, &poll, must_answer));
            let has_news = response.order.is_some() || response.rest.is_some();
            if !has_news && !must_answer {
                next_change(&mut changes, until).await;
                continue;
            }

            if is_crowded_out && !has_news && !must_repeat {
                response.retry_after = HOLDER_POLL;
            }
            if let Some(order) = &mut response.order {
                key.sign_order(order);
            }
            return Some(response);
        }
    }

    /// False if the input is dropped; the holder's next poll repeats it. This does not wait for room in the queue, because the state must be
    /// read right after the lease check.
    ///
    /// Half of the queue is kept for hellos and failovers. Otherwise many polls would make the resting holders count as silent, and those
    /// would poll too.
    fn forward_poll(&self, node: &NodeId, input: Input) -> bool {
        let has_room = 2 * self.to_engine.capacity() > self.to_engine.max_capacity();
        let has_deadline = || self.store.read(|state| state.plan_of_node(node).is_some());
        let is_sent = (has_room || has_deadline()) && self.to_engine.try_send(input).is_ok();

        let was_dropping = self.is_dropping.swap(!is_sent, Relaxed);
        if !is_sent && !was_dropping && !self.to_engine.is_closed() {
            tracing::warn!(
                "holders' reports arrive faster than they are handled; the holders will repeat them"
            );
        }
        is_sent
    }

    fn response(
        &self,
        state: &ClusterState,
        node: &NodeId,
        poll: &HolderPoll,
        must_answer: bool,
    ) -> HolderResponse {
        let report = &poll.report;
        let known = poll.known.as_deref().or(poll.cached.as_deref());
        let at_rest = if poll.wants_rest {
            state.report_at_rest(node).filter(|it| says_the_same(state, it, report))
        } else {
            None
        };

        let postpones_list = !must_answer && report.status.prepared.len() > PROMPT_LIST_MAX;
        let skips_list = at_rest.is_none() && (postpones_list || state.applied == report.seen);
        let (order, tag) = tagged_order(state, node, report, if skips_list { known } else { None });

        let mut response = HolderResponse {
            index: state.applied,
            tag,
            order: None,
            retry_after: Millis(0),
            rest: None,
            watch: None,
            replicas: vec![],
            comparisons: vec![],
            watchdog: None,
        };
        if known != Some(response.tag.as_str()) {
            response.order = Some(order);
            if state.check_holder_bound(node, report).is_ok() {
                (response.watch, response.replicas) = (state.holder_watch(node), state.replica_watches(node));
                response.watchdog = state.watchdog_order(node);
                response.comparisons = state.comparison_tasks(node);
                response.comparisons.iter_mut().for_each(|it| self.comparison_secret.add_key(state, it));
            }
        } else if let Some(digest) = at_rest.and_then(|it| rest_digest(state, &it, &order, &response.tag)) {
            response.rest =
                Some(RestOffer { digest, length: state.rest_length(node, self.resting.lock().count()) });
        }
        response
    }

    async fn serve_resting(
        &self,
        mut hellos: mpsc::Receiver<ReceivedHello>,
        ingest: mpsc::Sender<ingest::Command>,
    ) {
        let (mut changes, mut received) = (self.store.changes(), vec![]);
        let mut was_dropping = false;
        loop {
            let has_timers = self.store.is_leader() && !self.resting.lock().is_empty();
            tokio::select! {
                count = hellos.recv_many(&mut received, HELLOS_AT_ONCE_MAX) => {
                    if count == 0 {
                        return;
                    }
                }
                change = changes.recv() => {
                    let change = match change {
                        Ok(change) => change,
                        Err(RecvError::Lagged(_)) => StateChange::everything().into(),
                        Err(RecvError::Closed) => return,
                    };
                    self.resting.lock().note_change(&change);
                }
                () = sleep(Duration::from_millis(SCAN_EVERY.0)), if has_timers => {}
            }

            let (leads, now) = (leadership(&self.store).is_some(), clock::mono());
            let output =
                self.store.read(|state| self.resting.lock().step(state, leads, received.drain(..), now));

            if !output.replies.is_empty()
                && ingest.send(ingest::Command::ReplyToHellos(output.replies)).await.is_err()
            {
                return;
            }

            // Wake-ups must go on while the engine is stuck, so this does not wait either.
            if !output.heard.is_empty() {
                let sent = self.to_engine.try_send(Input::HoldersHeard(output.heard));
                if !was_dropping && let Err(error) = &sent {
                    tracing::warn!(%error, "holders' hellos are dropped");
                }
                was_dropping = sent.is_err();
            }
        }
    }
}

fn says_the_same(state: &ClusterState, committed: &HolderReport, report: &HolderReport) -> bool {
    let is_same_sender = committed.boot == report.boot && committed.machine == report.machine;
    is_same_sender && committed.status == state.status_for_log(report.status.clone())
}

/// Waits for a change or until `until`, and skips the changes that are queued behind it.
async fn next_change(changes: &mut broadcast::Receiver<()>, until: Instant) {
    // Ignore the result: a change, a lagged receiver and a timeout all lead to another check.
    timeout_at(until, changes.recv()).await.ok();
    *changes = changes.resubscribe();
}
