//! One outgoing connection to one member for one purpose.
//!
//! Why it exists: openraft creates many clients and cancels calls midway. They must share one connection that is opened on demand,
//! detected when dead, and reopened with backoff.
//! What it never does: retry a call (openraft does, and knows when it is safe), or queue without limit.

mod bulk;

use crate::base::clock::boottime;
use crate::base::environment::{Dialer, PeerStream};
use crate::base::frame::{
    self, BadFrame, ErrorReply, Frame, FrameKind, HELLO_BYTES_MAX, Hello, PROTOCOL, Purpose, Welcome,
};
use crate::net::pace::Pace;
use crate::net::peers::PeerRegistry;
use bulk::BulkSender;
use parking_lot::Mutex;
use policies::{MemberId, Millis, Mono};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of calls and messages queued for one connection. openraft has at most a handful in flight, so a full queue means that the
/// peer is not keeping up, and the caller should be told.
const QUEUE_MAX: usize = 64;
/// Maximum number of calls awaiting a reply on one connection, including abandoned ones.
const UNANSWERED_MAX: usize = 1024;
/// The initial and maximum backoff after a failed connection attempt. It doubles each time.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));
/// A message that has waited this long for a slow link is dropped. Members report every second, so a newer one is queued behind it.
const MESSAGE_WAIT_MAX: Duration = Duration::from_secs(2);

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
    #[error("nothing is sent to {peer} while this member gives up the leadership")]
    Muted { peer: MemberId },
    #[error("the answer of {peer} was not awaited")]
    NotAwaited { peer: MemberId },
    #[error("cannot communicate with {peer}")]
    Frame {
        peer: MemberId,
        #[source]
        source: BadFrame,
    },
}

impl PeerCallError {
    fn timed_out(peer: MemberId, limit: Duration) -> PeerCallError {
        PeerCallError::TimedOut { peer, limit: Millis(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX)) }
    }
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
    /// Time limit for each step: dialling, the hello, a write, or the answer to a part.
    pub(crate) step_limit: Duration,
    /// A connection on which a call went unanswered for longer than this is given up. Large frames get longer (`pace.rs`).
    pub(crate) silence_max: Duration,
}

struct LinkJob {
    frame: Frame,
    /// `None` for messages, which get no reply.
    reply: Option<ReplySender>,
    queued: Instant,
}

/// When the peer last answered a part of a large frame.
#[derive(Debug, Default)]
struct Progress(Mutex<Option<Mono>>);

impl Progress {
    fn record(&self) {
        *self.0.lock() = Some(boottime());
    }
}

/// The handle of a link. The connection closes when it is dropped.
#[derive(Debug, Clone)]
pub(crate) struct PeerLink {
    peer: MemberId,
    jobs: mpsc::Sender<LinkJob>,
    progress: Arc<Progress>,
}

impl PeerLink {
    /// Makes a link. Nothing is connected before the first call.
    pub(crate) fn new(route: LinkConfig) -> PeerLink {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let (peer, progress) = (route.peer, Arc::<Progress>::default());
        tokio::spawn(run(route, queue, Arc::clone(&progress)));
        PeerLink { peer, jobs, progress }
    }

    /// When the peer last answered a part of a large frame.
    pub(crate) fn last_progress(&self) -> Option<Mono> {
        *self.progress.0.lock()
    }

    /// Sends a request and waits for its reply, at most `limit`.
    pub(crate) async fn call(&self, frame: Frame, limit: Duration) -> Result<Frame, PeerCallError> {
        let late = |_elapsed| PeerCallError::timed_out(self.peer, limit);
        timeout(limit, self.request(frame)).await.map_err(late)?
    }

    /// Sends a request and waits for its reply, as long as it makes progress. Only links for appends and snapshots notice when it does not.
    pub(crate) async fn request(&self, frame: Frame) -> Result<Frame, PeerCallError> {
        let peer = self.peer;
        let (reply, response) = oneshot::channel();
        let job = LinkJob { frame, reply: Some(reply), queued: Instant::now() };
        self.jobs.try_send(job).map_err(|_full| PeerCallError::Busy { peer })?;
        let frame = response.await.map_err(|_gone| PeerCallError::Lost { peer })??;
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
            | FrameKind::Message
            | FrameKind::Part => Err(PeerCallError::Failed {
                peer,
                reason: format!("unexpected {:?} frame in response", frame.kind),
            }),
        }
    }

    /// Sends a message, best effort: if the queue is full it is dropped and `false` returned.
    pub(crate) fn send(&self, frame: Frame) -> bool {
        self.jobs.try_send(LinkJob { frame, reply: None, queued: Instant::now() }).is_ok()
    }
}

impl LinkJob {
    fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_some_and(ReplySender::is_closed)
    }

    fn is_wanted(&self) -> bool {
        let is_old_message = self.reply.is_none() && self.queued.elapsed() > MESSAGE_WAIT_MAX;
        !self.is_abandoned() && !is_old_message
    }

    /// Ends the call, unless the caller has already given up.
    fn answer(self, result: Result<Frame, PeerCallError>) {
        if let Some(reply) = self.reply {
            drop(reply.send(result));
        }
    }

    fn fail(self, route: &LinkConfig, reason: &str) {
        let (peer, address) = (route.peer, route.address.clone());
        self.answer(Err(PeerCallError::Unreachable { peer, address, reason: reason.to_owned() }));
    }
}

/// The task that owns the connection for the lifetime of the link.
async fn run(route: LinkConfig, mut jobs: mpsc::Receiver<LinkJob>, progress: Arc<Progress>) {
    let mut pause = PAUSE.0;
    let mut reachable = true;
    let mut pace = Pace::new(Instant::now());
    while let Some(first) = jobs.recv().await {
        // The first attempt is short, so that a lost packet does not cost an election. The next ones allow for a slow member.
        let dial_limit = if reachable { route.step_limit / 2 } else { route.step_limit };
        match open(&route, dial_limit).await {
            Ok((stream, reads_parts)) => {
                if !reachable {
                    tracing::info!(peer = %route.peer, purpose = ?route.purpose, "member can be reached again");
                }
                (pause, reachable) = (PAUSE.0, true);
                let connection = Connection::new(stream, reads_parts);
                match route.purpose {
                    Purpose::Heartbeat => serve(&route, connection, first, &mut jobs).await,
                    Purpose::Append | Purpose::Snapshot | Purpose::Message => {
                        let sender =
                            BulkSender { route: &route, connection, pace: &mut pace, progress: &progress };
                        sender.serve(first, &mut jobs).await;
                    }
                }
            }
            Err(error) => {
                let why = error.to_string();
                if reachable {
                    tracing::warn!(peer = %route.peer, address = route.address, purpose = ?route.purpose, why,
                        "member cannot be reached");
                    reachable = false;
                }
                // The member was away, so its stalls say nothing about the link.
                pace = Pace::new(Instant::now());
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

/// Connects to the member, performs the handshake, and closes the connection.
pub(crate) async fn connect(route: &LinkConfig) -> io::Result<()> {
    open(route, route.step_limit).await.map(drop)
}

/// Returns the stream, and whether the member reads parts.
async fn open(route: &LinkConfig, dial_limit: Duration) -> io::Result<(Box<dyn PeerStream>, bool)> {
    let slow = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
    let dialed = timeout(dial_limit, route.dialer.dial(route.peer.0, &route.address)).await;
    let dialed = dialed.map_err(slow).flatten();
    route.registry.detector.dialed(route.peer.0, dialed.as_ref().err().map(ToString::to_string));
    let mut stream = dialed?;
    let reads_parts = timeout(route.step_limit, handshake(route, &mut stream)).await.map_err(slow)??;
    Ok((stream, reads_parts))
}

/// Returns whether the member reads parts.
async fn handshake(route: &LinkConfig, stream: &mut Box<dyn PeerStream>) -> io::Result<bool> {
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
    frame::write(stream, &Frame::json(FrameKind::Hello, 0, &hello).map_err(io::Error::other)?).await?;
    let response = frame::read(stream, HELLO_BYTES_MAX).await?;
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
    Ok(welcome.reads_parts)
}

type ReplySender = oneshot::Sender<Result<Frame, PeerCallError>>;

#[derive(Default)]
struct PendingCalls {
    /// Calls awaiting a reply, by id, with their send times.
    waiting: Mutex<BTreeMap<u64, (Instant, ReplySender)>>,
    /// Of the last answered call.
    round_trip: Mutex<Duration>,
}

impl PendingCalls {
    fn insert(&self, id: u64, reply: ReplySender) {
        self.waiting.lock().insert(id, (Instant::now(), reply));
    }

    fn complete(&self, frame: Frame) {
        let waiting = self.waiting.lock().remove(&frame.id);
        if let Some((sent, reply)) = waiting {
            *self.round_trip.lock() = sent.elapsed();
            // openraft may have given the call up meanwhile.
            drop(reply.send(Ok(frame)));
        }
    }

    /// Whether the oldest call has waited longer than `silence_max`, or too many calls are unanswered. Ids grow, so the first entry is the
    /// oldest. A distant member gets two round trips more, because connecting to it again takes long enough to cause an election.
    fn is_stalled(&self, silence_max: Duration) -> bool {
        let round_trip = *self.round_trip.lock();
        let limit = silence_max + 2 * round_trip.min(silence_max);
        let waiting = self.waiting.lock();
        let oldest = waiting.first_key_value().map(|(_, (sent, _))| sent.elapsed());
        oldest.is_some_and(|age| age > limit) || waiting.len() >= UNANSWERED_MAX
    }
}

/// An open connection. Calls in flight fail when it is dropped, because their senders are.
struct Connection {
    writer: WriteHalf<Box<dyn PeerStream>>,
    reads_parts: bool,
    pending: Arc<PendingCalls>,
    /// The task that reads the replies. It ends with the connection.
    receiving: JoinSet<()>,
    last_id: u64,
}

impl Connection {
    fn new(stream: Box<dyn PeerStream>, reads_parts: bool) -> Connection {
        let (reader, writer) = tokio::io::split(stream);
        let (pending, mut receiving) = (Arc::<PendingCalls>::default(), JoinSet::new());
        receiving.spawn(receive(reader, Arc::clone(&pending)));
        Connection { writer, reads_parts, pending, receiving, last_id: 0 }
    }

    /// Returns the id for the next frame, whose reply will go to `reply`.
    fn register(&mut self, reply: Option<ReplySender>) -> u64 {
        self.last_id += 1;
        if let Some(reply) = reply {
            self.pending.insert(self.last_id, reply);
        }
        self.last_id
    }

    async fn write(&mut self, frame: &Frame) -> io::Result<()> {
        frame::write(&mut self.writer, frame).await
    }

    /// `None` if the link was dropped or the connection has ended.
    async fn next_job(&mut self, jobs: &mut mpsc::Receiver<LinkJob>) -> Option<LinkJob> {
        tokio::select! {
            job = jobs.recv() => job,
            _ended = self.receiving.join_next() => None,
        }
    }
}

/// Sends small calls without waiting for earlier replies, until the connection breaks.
async fn serve(
    route: &LinkConfig,
    mut connection: Connection,
    first: LinkJob,
    jobs: &mut mpsc::Receiver<LinkJob>,
) {
    let mut next = Some(first);
    while let Some(mut job) = next {
        if connection.pending.is_stalled(route.silence_max) {
            return job.fail(route, "it is connected, but does not answer");
        }
        if job.is_wanted() {
            job.frame.id = connection.register(job.reply.take());
            match timeout(route.step_limit, connection.write(&job.frame)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
        next = connection.next_job(jobs).await;
    }
}

/// Reads replies until the connection ends.
async fn receive(mut reader: impl AsyncRead + Unpin, pending: Arc<PendingCalls>) {
    while let Ok(frame) = frame::read(&mut reader, frame::FRAME_BYTES_MAX).await {
        pending.complete(frame);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_member_may_be_silent_for_two_round_trips_longer() {
        let (pending, second) = (PendingCalls::default(), Duration::from_secs(1));
        let call = |id: u64, age: Duration| {
            drop(pending.waiting.lock().insert(id, (Instant::now() - age, oneshot::channel().0)));
        };
        call(1, 3 * second);
        call(2, 6 * second);
        pending.complete(Frame { kind: FrameKind::Reply, id: 1, body: vec![] });
        assert!(!pending.is_stalled(4 * second));
        assert!(pending.is_stalled(second));

        *pending.round_trip.lock() = Duration::ZERO;
        assert!(pending.is_stalled(4 * second));
    }
}
