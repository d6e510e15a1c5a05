//! Handles the long poll of a node's holder process.
//!
//! Only a leader with a lease replies, so an order sent to a holder reflects every committed change. A holder polls all members at once;
//! followers keep its request open, so that the next leader can reply as soon as it has taken over.

use crate::base::clock;
use policies::{HOLDER_POLL, HolderReport, HolderResponse, Input, LeaderEpoch, NodeId};
use raft_store::Store;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, timeout_at};

/// How often a member without a lease checks for one; a lease can begin without a new log entry.
const LEASE_POLL: Duration = Duration::from_millis(200);

/// Returns the leadership epoch if this member holds the lease now.
pub(crate) fn leadership(store: &Store) -> Option<LeaderEpoch> {
    let leader = store.read(|state| state.leadership)?.epoch;
    store.lease_end_of(leader).filter(|end| clock::mono() < *end).map(|_| leader)
}

/// Forwards the holder process's report to the engine, and waits until its order has a tag other than `known`. `events` signals state
/// changes. Returns `None` if this member does not lead.
pub async fn poll(
    store: &Store,
    reports: &mpsc::Sender<Input>,
    mut events: broadcast::Receiver<impl Clone>,
    node: &NodeId,
    report: &HolderReport,
    known: Option<String>,
) -> Option<HolderResponse> {
    let until = Instant::now() + Duration::from_millis(HOLDER_POLL.0);
    let mut unsent = Some(Input::Holder { node: node.clone(), report: Box::new(report.clone()) });
    loop {
        let is_over = Instant::now() >= until;
        let wake = match leadership(store) {
            None if is_over || known.is_none() => {
                // The engine needs to hear of only one of the many polls, so this input may be dropped if the queue is full.
                reports.try_send(Input::HolderPolled).ok();
                return None;
            }
            None => until.min(Instant::now() + LEASE_POLL),
            Some(leader) => {
                // Do not wait for room in the queue: the state must be read right after the lease check. The next poll repeats a dropped
                // report.
                if let Some(input) = unsent.take()
                    && let Err(error) = reports.try_send(input)
                {
                    tracing::warn!(%node, %error, "a holder's report is dropped");
                }
                let (index, order) =
                    store.read(|state| (state.applied, state.holder_order(node, &report.status)));
                let tag = blake3::hash(format!("{order:?}").as_bytes()).to_hex().to_string();
                let is_new = known.as_ref() != Some(&tag);
                if is_new || is_over || report.seen.0 < leader.0 {
                    return Some(HolderResponse { index, tag, order: is_new.then_some(order) });
                }
                until
            }
        };
        // Ignore the result: an event, a lagged receiver and a timeout all lead to another check.
        timeout_at(wake, events.recv()).await.ok();
    }
}
