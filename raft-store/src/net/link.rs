//! One outgoing connection to one member for one purpose.
//!
//! Why it exists: openraft creates many clients and cancels calls midway. They must share one connection that is opened on demand,
//! detected when dead, and reopened with backoff.
//! What it never does: retry a call (openraft does, and knows when it is safe), or queue without limit.

use crate::base::environment::{Dialer, PeerStream};
use crate::base::frame::{
    self, BadFrame, ErrorReply, Frame, FrameKind, HELLO_BYTES_MAX, Hello, PROTOCOL, Purpose, Welcome,
};
use crate::net::peers::PeerRegistry;
use parking_lot::Mutex;
use policies::{MemberId, Millis};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of calls and messages queued for one connection. openraft has at most a handful in flight, so a full queue means that the
/// peer is not keeping up, and the caller should be told.
const QUEUE_MAX: usize = 64;
/// Maximum number of calls awaiting a reply on one connection, including abandoned ones.
const UNANSWERED_MAX: usize = 1024;
/// The initial and maximum backoff after a failed connection attempt. It doubles each time.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerCallError {
    #[error("{peer} ({address}) cannot be reached: {reason}")]
    Unreachable { peer: MemberId, address: String, reason: String },
    #[error("the connection to {peer} was lost before it answered")]
    Lost { peer: MemberId },
    #[error("{peer} did not answer in {limit}")]
    TimedOut { peer: MemberId, limit: Millis },
    #[error("the request to {peer} failed: {reason}")]
    Failed { peer: MemberId, reason: String },
    #[error("more than {QUEUE_MAX} requests are queued for {peer}")]
    Busy { peer: MemberId },
    #[error("cannot communicate with {peer}")]
    Frame {
        peer: MemberId,
        #[source]
        source: BadFrame,
    },
}

/// A link's destination, and the values for its hello.
#[derive(Clone)]
pub(crate) struct LinkConfig {
    pub(crate) peer: MemberId,
    pub(crate) address: String,
    pub(crate) purpose: Purpose,
    pub(crate) me: MemberId,
    pub(crate) cluster: String,
    pub(crate) store: u64,
    pub(crate) lease: Millis,
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) registry: Arc<PeerRegistry>,
    /// A connection attempt, or one write, may take this long.
    pub(crate) connect_limit: Duration,
    /// A connection on which a call went unanswered for longer than this is given up.
    pub(crate) silence_max: Duration,
}

struct LinkJob {
    frame: Frame,
    /// `None` for messages, which get no reply.
    reply: Option<ReplySender>,
}

/// The handle of a link. The connection closes when it is dropped.
#[derive(Debug, Clone)]
pub(crate) struct PeerLink {
    peer: MemberId,
    jobs: mpsc::Sender<LinkJob>,
}

impl PeerLink {
    /// Makes a link. Nothing is connected before the first call.
    pub(crate) fn new(route: LinkConfig) -> PeerLink {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let peer = route.peer;
        tokio::spawn(run(route, queue));
        PeerLink { peer, jobs }
    }

    /// Sends a request and waits for its reply, at most `limit`.
    pub(crate) async fn call(&self, frame: Frame, limit: Duration) -> Result<Frame, PeerCallError> {
        let peer = self.peer;
        let (reply, response) = oneshot::channel();
        let busy = |_full| PeerCallError::Busy { peer };
        self.jobs.try_send(LinkJob { frame, reply: Some(reply) }).map_err(busy)?;
        let millis = Millis(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
        let response = timeout(limit, response)
            .await
            .map_err(|_late| PeerCallError::TimedOut { peer, limit: millis })?;
        let frame = response.map_err(|_gone| PeerCallError::Lost { peer })??;
        let bad = |source| PeerCallError::Frame { peer, source };
        match frame.kind {
            FrameKind::Reply => Ok(frame),
            FrameKind::Failed => {
                Err(PeerCallError::Failed { peer, reason: frame.parse::<ErrorReply>().map_err(bad)?.why })
            }
            FrameKind::Hello
            | FrameKind::Welcome
            | FrameKind::Refused
            | FrameKind::Append
            | FrameKind::Vote
            | FrameKind::Snapshot
            | FrameKind::Campaign
            | FrameKind::Message => Err(PeerCallError::Failed {
                peer,
                reason: format!("unexpected {:?} frame in response", frame.kind),
            }),
        }
    }

    /// Sends a message, best effort: if the queue is full it is dropped and `false` returned.
    pub(crate) fn send(&self, frame: Frame) -> bool {
        self.jobs.try_send(LinkJob { frame, reply: None }).is_ok()
    }
}

impl LinkJob {
    /// Fails the call, unless the caller has already given up.
    fn fail(self, route: &LinkConfig, reason: &str) {
        if let Some(reply) = self.reply {
            let (peer, address) = (route.peer, route.address.clone());
            drop(reply.send(Err(PeerCallError::Unreachable { peer, address, reason: reason.to_owned() })));
        }
    }
}

/// The task that owns the connection for the lifetime of the link.
async fn run(route: LinkConfig, mut jobs: mpsc::Receiver<LinkJob>) {
    let mut pause = PAUSE.0;
    let mut reachable = true;
    while let Some(first) = jobs.recv().await {
        match connect(&route).await {
            Ok(stream) => {
                if !reachable {
                    tracing::info!(peer = %route.peer, purpose = ?route.purpose, "member can be reached again");
                }
                (pause, reachable) = (PAUSE.0, true);
                serve(&route, stream, first, &mut jobs).await;
            }
            Err(error) => {
                let why = error.to_string();
                if reachable {
                    tracing::warn!(peer = %route.peer, address = route.address, purpose = ?route.purpose, why,
                        "member cannot be reached");
                    reachable = false;
                }
                first.fail(&route, &why);
                refuse_until(Instant::now() + pause, &route, &why, &mut jobs).await;
                pause = (pause * 2).min(PAUSE.1);
            }
        }
    }
}

/// Fails all calls immediately until the backoff ends, instead of reconnecting for each.
async fn refuse_until(end: Instant, route: &LinkConfig, reason: &str, jobs: &mut mpsc::Receiver<LinkJob>) {
    while let Ok(Some(job)) = timeout_at(end, jobs.recv()).await {
        job.fail(route, reason);
    }
}

/// Connects to the member and performs the handshake, within `connect_limit`.
pub(crate) async fn connect(route: &LinkConfig) -> io::Result<Box<dyn PeerStream>> {
    let deadline = Instant::now() + route.connect_limit;
    let slow = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
    let dialed =
        timeout_at(deadline, route.dialer.dial(route.peer.0, &route.address)).await.map_err(slow).flatten();
    route.registry.detector.dialed(route.peer.0, dialed.as_ref().err().map(ToString::to_string));
    timeout_at(deadline, handshake(route, dialed?)).await.map_err(slow)?
}

async fn handshake(route: &LinkConfig, mut stream: Box<dyn PeerStream>) -> io::Result<Box<dyn PeerStream>> {
    let hello = Hello {
        provider_kinds: route.registry.our_kinds.clone(),
        level: route.registry.ours.into(),
        lease_ms: Some(route.lease.0),
        protocol: PROTOCOL,
        cluster: route.cluster.clone(),
        member: route.me.0,
        store: route.store,
        purpose: route.purpose,
        status: Some(route.registry.detector.status_for(route.peer.0)),
    };
    frame::write(&mut stream, &Frame::json(FrameKind::Hello, 0, &hello).map_err(io::Error::other)?).await?;
    let response = frame::read(&mut stream, HELLO_BYTES_MAX).await?;
    if response.kind != FrameKind::Welcome {
        let refusal = response.parse::<ErrorReply>().map_err(io::Error::other)?;
        return Err(io::Error::other(format!("it rejected this member: {}", refusal.why)));
    }
    let welcome = response.parse::<Welcome>().map_err(io::Error::other)?;
    route
        .registry
        .admit(route.peer, welcome.store, welcome.level, welcome.provider_kinds)
        .await
        .map_err(io::Error::other)?;
    route
        .registry
        .detector
        .on_welcome(route.peer.0, welcome.status, route.purpose)
        .await
        .map_err(io::Error::other)?;
    Ok(stream)
}

type ReplySender = oneshot::Sender<Result<Frame, PeerCallError>>;

/// Calls awaiting a reply, by id, with their send times.
#[derive(Default)]
struct PendingCalls(Mutex<BTreeMap<u64, (Instant, ReplySender)>>);

impl PendingCalls {
    fn insert(&self, id: u64, reply: ReplySender) {
        self.0.lock().insert(id, (Instant::now(), reply));
    }

    fn complete(&self, frame: Frame) {
        let waiting = self.0.lock().remove(&frame.id);
        if let Some((_, reply)) = waiting {
            // openraft may have given the call up meanwhile.
            drop(reply.send(Ok(frame)));
        }
    }

    /// Whether the oldest call has waited longer than `silence_max`, or too many calls are unanswered. Ids grow, so the first entry is the
    /// oldest.
    fn is_stalled(&self, silence_max: Duration) -> bool {
        let waiting = self.0.lock();
        let oldest = waiting.first_key_value().map(|(_, (sent, _))| sent.elapsed());
        oldest.is_some_and(|age| age > silence_max) || waiting.len() >= UNANSWERED_MAX
    }
}

/// Uses a connection until it breaks. Calls in flight then fail because their senders are dropped.
async fn serve(
    route: &LinkConfig,
    stream: Box<dyn PeerStream>,
    first: LinkJob,
    jobs: &mut mpsc::Receiver<LinkJob>,
) {
    let (reader, mut writer) = tokio::io::split(stream);
    let pending = Arc::new(PendingCalls::default());
    let mut receiving = tokio::task::JoinSet::new();
    receiving.spawn(receive(reader, Arc::clone(&pending)));
    let mut next = Some(first);
    for id in 1_u64.. {
        let Some(mut job) = next.take() else { return };
        if pending.is_stalled(route.silence_max) {
            return job.fail(route, "it is connected, but does not answer");
        }
        job.frame.id = id;
        if let Some(reply) = job.reply.take() {
            pending.insert(id, reply);
        }
        match timeout(route.connect_limit, frame::write(&mut writer, &job.frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return,
        }
        next = tokio::select! {
            job = jobs.recv() => job,
            _ended = receiving.join_next() => None,
        };
    }
}

/// Reads replies until the connection ends.
async fn receive(mut reader: impl AsyncRead + Unpin, pending: Arc<PendingCalls>) {
    while let Ok(frame) = frame::read(&mut reader, frame::FRAME_BYTES_MAX).await {
        pending.complete(frame);
    }
}
