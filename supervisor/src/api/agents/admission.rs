//! Keeps the agents' ports open for every node, whatever a stranger or one node sends.
//!
//! A stranger can send bodies, and requests that it has recorded. A node can also send any number of new ones.

use super::replays::SeenRequests;
use crate::base::clock;
use agent_protocol::sealed::{HOLDER, RequestNumber};
use axum::body::{Body, HttpBody};
use futures::StreamExt;
use ha_api::Problem;
use parking_lot::Mutex;
use policies::{HolderRequest, NodeId, ReportPace};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Every connection may buffer a body of this size. Only a spare that lacks much for many instances sends a larger one.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;
/// Larger bodies are read through this many queues, one body at a time in each. All of one address share a queue.
const LARGE_BODY_QUEUES: usize = 16;
/// Polls that one node may have open, and the same number of logins. A holder has two polls open for each address of the member.
const OPEN_MAX: usize = 8;
/// Bytes of one node's requests that may wait for a turn. Each is kept decoded, which can take ten times its size.
const WAITING_BYTES_MAX: usize = 2 * HOLDER.bytes_max;

#[derive(Default)]
pub(super) struct Admission {
    large_bodies: [tokio::sync::Mutex<()>; LARGE_BODY_QUEUES],
    /// Only nodes that have authenticated.
    nodes: Mutex<BTreeMap<NodeId, NodeRequests>>,
    disk_reports: Mutex<ReportPace>,
    /// Keyed at random, so that nobody can choose a queue or a collision.
    hasher: RandomState,
}

struct NodeRequests {
    seen: SeenRequests,
    open_polls: Arc<Semaphore>,
    open_logins: Arc<Semaphore>,
    waiting_bytes: Arc<Semaphore>,
}

impl Admission {
    /// `None` if the body is too large, or breaks off.
    pub(super) async fn read_body(&self, body: Body, from: IpAddr) -> Option<Vec<u8>> {
        let length = body.size_hint().exact().and_then(|it| usize::try_from(it).ok());
        let is_small = length.is_some_and(|it| it <= SMALL_BODY_BYTES_MAX);
        let _turn = match is_small {
            true => None,
            false => Some(self.queue_of(from)?.lock().await),
        };

        let (mut bytes, mut chunks) = (Vec::new(), body.into_data_stream());
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.ok().filter(|it| bytes.len() + it.len() <= HOLDER.bytes_max)?;
            bytes.extend_from_slice(&chunk);
        }
        Some(bytes)
    }

    fn queue_of(&self, address: IpAddr) -> Option<&tokio::sync::Mutex<()>> {
        let number = self.hasher.hash_one(address) % LARGE_BODY_QUEUES as u64;
        self.large_bodies.get(usize::try_from(number).ok()?)
    }

    /// Waits until the node may have one more request open. `None` for a replay, or if too much waits already. `body` is the
    /// authentic request as it was sent.
    pub(super) async fn admit(
        &self,
        node: &NodeId,
        request: &HolderRequest,
        number: RequestNumber,
        body: &[u8],
    ) -> Option<OwnedSemaphorePermit> {
        let (open, _waiting) = {
            let mut nodes = self.nodes.lock();
            let known = nodes.entry(node.clone()).or_insert_with(NodeRequests::new);
            let size = u32::try_from(body.len()).ok()?;
            let waiting = known.waiting_bytes.clone().try_acquire_many_owned(size).ok()?;
            let open = match request {
                HolderRequest::Poll(poll) => {
                    known.seen.note_poll(&poll.report, number).then(|| known.open_polls.clone())
                }
                HolderRequest::Login(_) | HolderRequest::Connect(_) | HolderRequest::WriteAlone(_) => known
                    .seen
                    .note_login(number, self.hasher.hash_one(body))
                    .then(|| known.open_logins.clone()),
            };
            (open, waiting)
        };
        open?.acquire_owned().await.ok()
    }

    /// Waits until the node's disk guard may have one more request open. A replay of its requests is harmless.
    pub(super) async fn admit_guard(&self, node: &NodeId, is_login: bool) -> Option<OwnedSemaphorePermit> {
        let open = {
            let mut nodes = self.nodes.lock();
            let known = nodes.entry(node.clone()).or_insert_with(NodeRequests::new);
            if is_login { known.open_logins.clone() } else { known.open_polls.clone() }
        };
        open.acquire_owned().await.ok()
    }

    /// Waits until one more entry of the node's disk guard or DRBD handler may enter the log.
    pub(super) async fn wait_for_log_turn(&self, node: &NodeId) {
        let now = clock::mono();
        let due_at = self.disk_reports.lock().next_turn(node, now);
        if due_at > now {
            tokio::time::sleep(Duration::from_millis(due_at.since(now).0)).await;
        }
    }
}

/// Keeps the turn until the work ends, even if the client hangs up: a call to the storage or a proposal would go on without it.
pub(super) async fn during_turn<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    let task = tokio::spawn(async move {
        let _turn = turn;
        work.await
    });
    task.await.map_err(|error| Problem::internal(error.to_string()))?
}

impl NodeRequests {
    fn new() -> NodeRequests {
        NodeRequests {
            seen: SeenRequests::default(),
            open_polls: Arc::new(Semaphore::new(OPEN_MAX)),
            open_logins: Arc::new(Semaphore::new(OPEN_MAX)),
            waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Bytes;
    use futures::FutureExt;
    use policies::{BootId, HolderReport, HolderStatus, LogIndex, MachineId, Volume};

    /// What a random nonce reads as.
    const UNNUMBERED: RequestNumber = RequestNumber { boot: BootId(77), sequence: 77 };

    fn poll(boot: u64, sequence: u64) -> HolderRequest {
        let (machine, status) = (MachineId::default(), HolderStatus::default());
        let report = HolderReport { boot: BootId(boot), machine, sequence, seen: LogIndex(0), status };
        HolderRequest::Poll(policies::HolderPoll::first(report))
    }

    fn login() -> HolderRequest {
        HolderRequest::Login(Volume { provider: "nas".parse().unwrap(), volume: "a".parse().unwrap() })
    }

    #[tokio::test]
    async fn a_node_with_many_open_polls_delays_only_its_own_polls() {
        let admission = Admission::default();
        let [busy, other] = ["n1", "n2"].map(|it| it.parse().unwrap());
        let admit_now = |node, request| admission.admit(node, &request, UNNUMBERED, b"").now_or_never();

        let open = Vec::from_iter((0..OPEN_MAX as u64).map(|it| admit_now(&busy, poll(1, it))));
        assert!(open.iter().all(|it| matches!(it, Some(Some(_)))));
        assert!(admit_now(&busy, poll(1, 100)).is_none());
        assert!(matches!(admit_now(&busy, login()), Some(Some(_))));
        assert!(matches!(admit_now(&other, poll(1, 1)), Some(Some(_))));
    }

    #[tokio::test]
    async fn only_so_much_of_one_node_waits_for_a_turn() {
        let (admission, node) = (Admission::default(), "n1".parse().unwrap());
        let (polls, body) = (Vec::from_iter((0..20).map(|it| poll(1, it))), vec![0; HOLDER.bytes_max]);
        let mut calls =
            Vec::from_iter(polls.iter().map(|it| Box::pin(admission.admit(&node, it, UNNUMBERED, &body))));

        let outcomes = Vec::from_iter(calls.iter_mut().map(|it| it.as_mut().now_or_never()));
        assert_eq!(outcomes.iter().filter(|it| matches!(it, Some(Some(_)))).count(), OPEN_MAX);
        assert_eq!(outcomes.iter().filter(|it| it.is_none()).count(), 2);
    }

    #[tokio::test]
    async fn a_client_that_hangs_up_keeps_its_turn_until_its_work_ends() {
        let turns = Arc::new(Semaphore::new(1));
        let (finish, work) = tokio::sync::oneshot::channel::<()>();
        let turn = turns.clone().acquire_owned().await.unwrap();

        assert!(during_turn(turn, work.map(Ok)).now_or_never().is_none());
        assert_eq!(turns.available_permits(), 0);

        finish.send(()).unwrap();
        drop(turns.acquire().await.unwrap());
    }

    #[tokio::test]
    async fn an_address_has_one_large_body_buffered_and_none_above_the_limit() {
        let (admission, from) = (Admission::default(), IpAddr::from([192, 0, 2, 1]));
        let read = |size| admission.read_body(Body::from(vec![0; size]), from);
        assert_eq!(read(HOLDER.bytes_max).await.map(|it| it.len()), Some(HOLDER.bytes_max));
        assert_eq!(read(HOLDER.bytes_max + 1).await, None);

        let endless = Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>());
        let mut unfinished = Box::pin(admission.read_body(endless, from));
        assert!(unfinished.as_mut().now_or_never().is_none());
        assert!(read(SMALL_BODY_BYTES_MAX + 1).now_or_never().is_none());
        assert!(read(SMALL_BODY_BYTES_MAX).now_or_never().is_some());
    }
}
