//! Handles the long poll of a node's holder process.
//!
//! Only a leader with a lease replies, so an order sent to a holder reflects every committed change. A holder polls all members at once;
//! followers keep its request open, so that the next leader can reply as soon as it has taken over.

use crate::base::clock;
use policies::{
    ClusterState, HOLDER_POLL, HolderOrder, HolderReport, HolderResponse, Input, LeaderEpoch, Millis, NodeId,
    ServiceState,
};
use raft_store::Store;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, timeout_at};

/// How often a member without a lease checks for one; a lease can begin without a new log entry.
const LEASE_POLL: Duration = Duration::from_millis(200);
/// A spare's order lists the services that it may get. A list of more than this many is not worked out again after each event.
const SERVICES_REREAD_MAX: usize = 20;
/// A holder that has work to do takes this fraction of its pause: 6 s at most, and it acts for 10 s on a confirmed order.
const BUSY_PAUSE_PARTS: u64 = 5;

/// Returns the leadership epoch if this member holds the lease now.
pub(crate) fn leadership(store: &Store) -> Option<LeaderEpoch> {
    let leader = store.read(|state| state.leadership)?.epoch;
    store.lease_end_of(leader).filter(|end| clock::mono() < *end).map(|_| leader)
}

/// Forwards the holder process's report to the engine, and waits until its order has a tag other than `known`. `events` signals state
/// changes. Returns `None` if this member does not lead. A holder that may pause is answered at once.
pub async fn poll(
    store: &Store,
    reports: &mpsc::Sender<Input>,
    mut events: broadcast::Receiver<impl Clone>,
    node: &NodeId,
    report: &HolderReport,
    known: Option<String>,
) -> Option<HolderResponse> {
    let until = Instant::now() + Duration::from_millis(HOLDER_POLL.0);
    let (mut is_forwarded, mut unchanged) = (None, None::<HolderResponse>);
    loop {
        let pause = store.read(|state| state.holder_pause(node));
        let is_over = pause.is_some() || Instant::now() >= until;
        let Some(leader) = leadership(store) else {
            if is_over || known.is_none() {
                // The engine needs to hear of only one of the many polls, so this input may be dropped if the queue is full.
                reports.try_send(Input::HolderPolled).ok();
                return None;
            }
            next_change(&mut events, until.min(Instant::now() + LEASE_POLL)).await;
            continue;
        };
        // Do not wait for room in the queue: the state must be read right after the lease check. The next poll repeats a dropped report.
        let is_forwarded = *is_forwarded.get_or_insert_with(|| {
            let sent =
                reports.try_send(Input::Holder { node: node.clone(), report: Box::new(report.clone()) });
            sent.inspect_err(|error| tracing::warn!(%node, %error, "a holder's report is dropped")).is_ok()
        });
        // Apart from its list of services, a spare's order depends only on these.
        let essentials = |state: &ClusterState| {
            state.nodes.get(node).map(|record| (record.state.clone(), state.reservation_tasks(record)))
        };
        // The same state gives the same order.
        if let Some(response) =
            unchanged.take().filter(|it| is_over && it.index == store.read(|state| state.applied))
        {
            return Some(response);
        }
        let (index, order, before) = store.read(|state| {
            let order = state.holder_order(node, &report.status);
            let is_long =
                matches!(&order, HolderOrder::Release { prepare, .. } if prepare.len() > SERVICES_REREAD_MAX);
            (state.applied, order, is_long.then(|| essentials(state)))
        });
        let tag = tag_of(&order);
        let (is_new, must_repeat) = (known.as_ref() != Some(&tag), report.seen.0 < leader.0);
        if is_new || is_over || must_repeat {
            let pause = match pause.filter(|_| !must_repeat) {
                Some(pause) if !is_new && is_forwarded && is_settled(&order, report) => pause,
                Some(pause) => Millis(pause.0 / BUSY_PAUSE_PARTS),
                None => Millis(0),
            };
            return Some(HolderResponse { index, tag, order: is_new.then_some(order), pause });
        }
        drop(order);
        unchanged = Some(HolderResponse { index, tag, order: None, pause: Millis(0) });
        next_change(&mut events, until).await;
        while Instant::now() < until && before.as_ref().is_some_and(|it| *it == store.read(essentials)) {
            next_change(&mut events, until).await;
        }
    }
}

/// Whether the holder has carried its order out. Until then it needs the order confirmed every few seconds.
fn is_settled(order: &HolderOrder, report: &HolderReport) -> bool {
    match (order, &report.status.holding) {
        (HolderOrder::Hold(assignment), Some(holding)) => {
            holding.epoch == assignment.epoch && holding.state == ServiceState::Running
        }
        (HolderOrder::Release { .. }, None) => true,
        (HolderOrder::Hold(_), None)
        | (HolderOrder::Release { .. }, Some(_))
        | (HolderOrder::Wait { .. }, _) => false,
    }
}

fn tag_of(order: &HolderOrder) -> String {
    // JSON is several times faster to write than the debug form, which cannot fail.
    let bytes = serde_json::to_vec(order).unwrap_or_else(|_| format!("{order:?}").into_bytes());
    blake3::hash(&bytes).to_hex().to_string()
}

/// Waits for an event or until `until`, and skips the events that are queued behind it.
async fn next_change(events: &mut broadcast::Receiver<impl Clone>, until: Instant) {
    // Ignore the result: an event, a lagged receiver and a timeout all lead to another check.
    timeout_at(until, events.recv()).await.ok();
    *events = events.resubscribe();
}
