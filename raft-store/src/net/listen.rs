//! Accepts other members' connections and serves their calls.
//!
//! Why it exists: nothing may reach openraft until the peer is authenticated by mutual TLS and has sent its hello. The hello carries the
//! peer's cluster, protocol version, store id and member id, which must match its certificate.
//! What it never does: accept a leader's or candidate's request under another member's id.

use crate::base::clock::boottime;
use crate::base::config::PRE_VOTE;
use crate::base::config::Timing;
use crate::base::connection_limiter::{ConnectionLimiter, Slot};
use crate::base::environment::{Dialer, IdentityCheck, Incoming, Listener, PeerStream};
use crate::base::event::StoreEvent;
use crate::base::frame::{
    self, AppendReply, AppendRequest, BallotReply, BallotRequest, CampaignRequest, ErrorReply,
    FRAME_BYTES_MAX, Frame, FrameKind, HELLO_BYTES_MAX, Hello, PROTOCOL, Parts, Purpose, SNAPSHOT_BYTES_MAX,
    SnapshotChunk, Welcome,
};
use crate::base::inbox::Inbox;
use crate::base::types::{Entry, LogId, RaftLogId, Snapshot, Types, Vote};
use crate::net::peers::PeerRegistry;
use crate::safety::rollback::Ineligible;
use crate::safety::succession;
use crate::safety::vote_gate::VoteGate;
use crate::storage::identity::StoreIdentity;
use crate::storage::machine::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use openraft::{Instant as _, RaftState};
use parking_lot::Mutex;
use policies::{LevelRule, MemberId, Millis, causes};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{RwLock, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Maximum number of connections: four for each of seven members, and as many again that are half-open.
const CONNECTIONS_MAX: usize = 64;
/// Time limit for the TLS handshake and the hello together.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);
/// A connection is closed after being idle for this long. The peer reconnects when needed.
const IDLE_LIMIT: Duration = Duration::from_secs(300);
/// Minimum time between two warnings about rejected connections. Anybody can trigger such a warning, and journald drops all lines of a
/// service that logs too many.
const WARN_EVERY: Duration = Duration::from_secs(1);
/// Pause after a failed accept (out of file descriptors), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The state shared by all incoming calls.
pub(crate) struct PeerService {
    pub(crate) identity: StoreIdentity,
    pub(crate) raft: Raft,
    pub(crate) gate: Arc<VoteGate>,
    pub(crate) registry: Arc<PeerRegistry>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) events: mpsc::UnboundedSender<StoreEvent>,
    pub(crate) timing: Timing,
    pub(crate) dialer: Arc<dyn Dialer>,
    /// Read-locked while openraft processes a leader's request, and write-locked while deciding whether to campaign.
    pub(crate) campaign_lock: RwLock<()>,
    /// The end of the latest long lease that we granted (`safety/lease.rs`). Changed only under `campaign_lock`.
    pub(crate) long_lease_end: Mutex<Instant>,
}

impl PeerService {
    /// openraft and the vote gate refuse votes for `election_max`, so only our own campaign has to wait for the lease.
    fn grant_long_lease(&self, received: Instant, length: Millis) -> bool {
        if length > self.timing.long_lease() {
            return false;
        }
        let mut end = self.long_lease_end.lock();
        *end = (*end).max(received + Duration::from_millis(length.0));
        true
    }

    /// `None` if every long lease that we granted has ended.
    fn long_lease_left(&self) -> Option<Duration> {
        let end = *self.long_lease_end.lock();
        Some(end.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero())
    }
}

/// Why a connection or call is refused. The text goes to the peer and, for connections, into our log.
#[derive(Debug, thiserror::Error)]
enum PeerRequestError {
    #[error("the first frame must be a hello, not a {0:?}")]
    NoHello(FrameKind),
    #[error("this member uses protocol {PROTOCOL}, but the peer uses {0}")]
    Protocol(u32),
    #[error("this member belongs to cluster {ours:?}, the peer to {theirs:?}")]
    Cluster { ours: String, theirs: String },
    #[error("the peer's certificate is not valid for {0}: it lacks the name member-{n}", n = .0.0)]
    Certificate(MemberId),
    #[error(
        "raft.election_min of {peer} is {lease}, above raft.election_max of {me}, which is {promise}; two leaders could act at \
         once, so use the same [raft] values on every member"
    )]
    LeaseTooLong { peer: MemberId, lease: Millis, me: MemberId, promise: Millis },
    #[error(transparent)]
    Peer(#[from] crate::net::peers::PeerRejected),
    #[error(transparent)]
    Ineligible(#[from] Ineligible),
    #[error("a {0:?} is not a request")]
    NotARequest(FrameKind),
    #[error("{0} sent a request under another member's id")]
    NotItself(MemberId),
    #[error(transparent)]
    Frame(#[from] crate::base::frame::BadFrame),
    #[error("vote refused: {0}")]
    Closed(#[from] crate::safety::vote_gate::VoteBlocked),
    #[error("vote refused: the candidate called as the leader only {0:?} ago")]
    StillLeader(Duration),
    #[error("the entries do not follow each other without a gap")]
    Gap,
    #[error("received a snapshot chunk at offset {found}, expected {expected}")]
    ChunkOffset { expected: u64, found: u64 },
    #[error("the snapshot is larger than {SNAPSHOT_BYTES_MAX} bytes")]
    Snapshot,
    #[error("the leadership transfer comes from a former leader")]
    OldLeader,
    #[error("this member cannot start an election yet: its last contact with the leader was only {0:?} ago")]
    Promised(Duration),
    #[error("this member cannot start an election yet: the leader's lease lasts another {0:?}")]
    LongLease(Duration),
    #[error("Raft core error: {0}")]
    Core(String),
}

fn core(error: impl std::error::Error) -> PeerRequestError {
    PeerRequestError::Core(causes(&error))
}

/// Accepts connections until this future is dropped, which closes them all.
pub(crate) async fn accept(listener: Box<dyn Listener>, service: Arc<PeerService>) {
    let mut limiter =
        ConnectionLimiter::new(CONNECTIONS_MAX, Duration::from_millis(service.timing.election_max.0));
    let mut connections = JoinSet::new();
    let warnings = Arc::new(Throttle::default());
    loop {
        while connections.try_join_next().is_some() {}
        let Some(vacancy) = limiter.acquire().await else { return };
        match listener.accept().await {
            Err(error) => {
                tracing::warn!(%error, "cannot accept a member's connection; retrying");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            Ok(incoming) => {
                let (service, warnings) = (Arc::clone(&service), Arc::clone(&warnings));
                connections.spawn(limiter.admit(vacancy, |slot| async move {
                    let address = incoming.from.clone();
                    match connection(&service, incoming, &slot).await {
                        Ok(()) => {}
                        Err(error) if is_disconnect(&error) || !warnings.allows(Instant::now()) => {
                            tracing::debug!(address, %error, "connection ended");
                        }
                        Err(error) => {
                            tracing::warn!(address, why = causes(&error), "rejected an incoming connection");
                        }
                    }
                }));
            }
        }
    }
}

/// When the last warning was logged.
#[derive(Default)]
struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    fn allows(&self, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| now.duration_since(last) >= WARN_EVERY);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

/// Whether the error is an ordinary disconnect, as when a peer restarts or drops the connection.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe | ConnectionAborted)
}

async fn connection(service: &PeerService, incoming: Incoming, slot: &Slot) -> io::Result<()> {
    let late = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "the handshake timed out");
    let welcomed = timeout(HANDSHAKE_LIMIT, handshake(service, incoming)).await.map_err(late)??;
    let (stream, hello) = welcomed;
    // The welcome has already informed the peer of its removal.
    if service.registry.detector.is_removed(hello.member) {
        return Ok(());
    }
    slot.set_authenticated();
    let mut session = PeerSession { service, peer: hello.member, led: None, receiving: Vec::new() };
    let ended = serve(&mut session, stream, &hello).await;
    if let (Purpose::Heartbeat, Some(leader), Some(lease)) = (hello.purpose, session.led, hello.lease_ms)
        && service.registry.cluster_level().has(LevelRule::Succession)
        && let Err(why) = session.succeed(leader, Millis(lease)).await
    {
        tracing::debug!(%why, "no early election after a leader's connection closed");
    }
    ended
}

async fn serve(
    session: &mut PeerSession<'_>,
    mut stream: Box<dyn PeerStream>,
    hello: &Hello,
) -> io::Result<()> {
    let idle = |_elapsed| io::Error::new(io::ErrorKind::UnexpectedEof, "idle");
    let mut parts = Parts::default();
    loop {
        let mut frame =
            timeout(IDLE_LIMIT, frame::read(&mut stream, FRAME_BYTES_MAX)).await.map_err(idle)??;
        let standing = &session.service.registry.detector;
        // The peer reconnects and learns of its removal from the welcome.
        if standing.is_removed(hello.member) {
            return Ok(());
        }
        if let Some(status) = &hello.status {
            standing.admit_caller(hello.member, status.incarnation).map_err(io::Error::other)?;
        }
        if frame.kind == FrameKind::Part {
            let received = Frame { kind: FrameKind::Reply, id: frame.id, body: vec![] };
            timeout(HANDSHAKE_LIMIT, frame::write(&mut stream, &received)).await.map_err(idle)??;
            let Some(whole) = parts.add(&frame.body).map_err(io::Error::other)? else { continue };
            frame = whole;
        }
        if hello.purpose == Purpose::Message && frame.kind == FrameKind::Message {
            session.message(frame.body);
            continue;
        }
        let id = frame.id;
        let reply = match session.call(&frame).await {
            Ok(reply) => Frame { id, ..reply },
            Err(refused) => refusal(FrameKind::Failed, id, &refused)?,
        };
        timeout(HANDSHAKE_LIMIT, frame::write(&mut stream, &reply)).await.map_err(idle)??;
    }
}

fn refusal(kind: FrameKind, id: u64, refused: &PeerRequestError) -> io::Result<Frame> {
    Frame::json(kind, id, &ErrorReply { why: causes(refused) }).map_err(io::Error::other)
}

async fn handshake(service: &PeerService, incoming: Incoming) -> io::Result<(Box<dyn PeerStream>, Hello)> {
    let (mut stream, is_member) = incoming.authenticated.await?;
    let first = frame::read(&mut stream, HELLO_BYTES_MAX).await?;
    match check_hello(service, &is_member, &first, &incoming.from).await {
        Ok((hello, welcome)) => {
            let frame = Frame::json(FrameKind::Welcome, 0, &welcome).map_err(io::Error::other)?;
            frame::write(&mut stream, &frame).await?;
            Ok((stream, hello))
        }
        Err(refused) => {
            frame::write(&mut stream, &refusal(FrameKind::Refused, 0, &refused)?).await?;
            Err(io::Error::other(refused))
        }
    }
}

async fn check_hello(
    service: &PeerService,
    is_member: &IdentityCheck,
    first: &Frame,
    from: &str,
) -> Result<(Hello, Welcome), PeerRequestError> {
    if first.kind != FrameKind::Hello {
        return Err(PeerRequestError::NoHello(first.kind));
    }
    let hello: Hello = first.parse()?;
    if hello.protocol != PROTOCOL {
        return Err(PeerRequestError::Protocol(hello.protocol));
    }
    let ours = &service.identity.cluster;
    if hello.cluster != *ours {
        return Err(PeerRequestError::Cluster { ours: ours.clone(), theirs: hello.cluster });
    }
    let member = MemberId(hello.member);
    if !is_member(hello.member) {
        return Err(PeerRequestError::Certificate(member));
    }
    // We refuse other votes for `election_max` only, so we must acknowledge nothing that gives a longer lease (R5). Reports give none.
    let (lease, promise) = (Millis(hello.lease_ms.unwrap_or(0)), service.timing.election_max);
    if lease > promise && hello.purpose != Purpose::Message {
        let me = service.identity.member;
        return Err(PeerRequestError::LeaseTooLong { peer: member, lease, me, promise });
    }
    service.registry.admit(member, hello.store, hello.level, hello.provider_kinds.clone()).await?;
    let mut welcome = Welcome {
        provider_kinds: service.registry.our_kinds.clone(),
        level: service.registry.ours.into(),
        store: service.identity.store,
        reads_parts: true,
        status: None,
    };
    if let Some(status) = &hello.status {
        welcome.status = Some(service.registry.detector.on_hello(hello.member, status, from).await?);
    }
    Ok((hello, welcome))
}

/// A connection from an authenticated peer.
struct PeerSession<'a> {
    service: &'a PeerService,
    peer: u64,
    /// The leadership under which the peer last called on this connection.
    led: Option<Vote>,
    /// The snapshot chunks received so far.
    receiving: Vec<u8>,
}

impl PeerSession<'_> {
    fn message(&self, bytes: Vec<u8>) {
        let from = MemberId(self.peer);
        self.service.registry.detector.message_from(self.peer);
        let metrics = self.service.raft.server_metrics();
        if metrics.borrow_watched().membership_config.membership().get_node(&self.peer).is_none() {
            tracing::debug!(peer = %from, "dropped a message from a non-member");
            return;
        }
        if self.service.inbox.put(from, bytes) {
            // Fails only when the supervisor has dropped its end, at shutdown.
            drop(self.service.events.send(StoreEvent::Message { from }));
        }
    }

    async fn call(&mut self, frame: &Frame) -> Result<Frame, PeerRequestError> {
        match frame.kind {
            FrameKind::Append => Ok(Frame::json(FrameKind::Reply, 0, &self.append(frame.parse()?).await?)?),
            FrameKind::Vote => Ok(Frame::json(FrameKind::Reply, 0, &self.vote(frame.parse()?).await?)?),
            FrameKind::Snapshot => {
                let (chunk, data) = frame::parse_snapshot(frame)?;
                Ok(Frame::json(FrameKind::Reply, 0, &self.snapshot(chunk, &data).await?)?)
            }
            FrameKind::Campaign => {
                Ok(Frame::json(FrameKind::Reply, 0, &self.campaign(frame.parse()?).await?)?)
            }
            FrameKind::Hello
            | FrameKind::Welcome
            | FrameKind::Refused
            | FrameKind::Reply
            | FrameKind::Failed
            | FrameKind::Message
            | FrameKind::Part => Err(PeerRequestError::NotARequest(frame.kind)),
        }
    }

    /// Checks that a leader's or candidate's vote names the peer that sent it.
    fn must_be_of_peer(&self, vote: Vote) -> Result<(), PeerRequestError> {
        if vote.member == self.peer { Ok(()) } else { Err(PeerRequestError::NotItself(MemberId(self.peer))) }
    }

    async fn append(&mut self, mut append: AppendRequest) -> Result<AppendReply, PeerRequestError> {
        self.must_be_of_peer(append.vote)?;
        let (received, long_lease) = (Instant::now(), append.long_lease_ms.map(Millis));
        // Reject entries with a gap. A leader on openraft 0.9 can purge entries that a replication task is about to read. It then sends the
        // remaining entries, and the follower would store them after a hole in its log.
        let first = append.previous.map_or(0, |id| id.index.saturating_add(1));
        if !append.entries.iter().zip(first..=u64::MAX).all(|(entry, index)| entry.id.index == index) {
            return Err(PeerRequestError::Gap);
        }
        self.service.registry.detector.admit_append(&append)?;
        self.led = Some(append.vote);
        // During the startup grace, acknowledge nothing: this store may have been rolled back, and could give a deposed leader its quorum
        // back. Still pass an empty append to the Raft core, which would campaign if it heard from no leader.
        let is_early = self.service.registry.detector.in_startup_grace();
        if is_early {
            (append.previous, append.entries, append.committed) = (None, vec![], None);
        }
        let request = AppendEntriesRequest {
            vote: append.vote.into(),
            prev_log_id: append.previous.map(RaftLogId::from),
            entries: append.entries.into_iter().map(Entry::from).collect(),
            leader_commit: append.committed.map(RaftLogId::from),
        };
        let _guard = self.service.campaign_lock.read().await;
        Ok(match self.service.raft.append_entries(request).await.map_err(core)? {
            _ if is_early => return Err(Ineligible::StartupGrace.into()),
            Ok(_last) => {
                let is_granted = long_lease.is_some_and(|it| self.service.grant_long_lease(received, it));
                if is_granted { AppendReply::LongLease } else { AppendReply::All }
            }
            Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote.into()),
        })
    }

    async fn vote(&self, ballot: BallotRequest) -> Result<BallotReply, PeerRequestError> {
        self.must_be_of_peer(ballot.vote)?;
        self.service.registry.detector.may_vote(ballot.last)?;
        self.must_not_be_our_leader().await?;
        let pending = self.service.gate.admit(boottime(), ballot.vote)?;
        let request = VoteRequest::new(ballot.vote.into(), ballot.last.map(RaftLogId::from));
        let response = self.service.raft.vote(request).await.map_err(core)?;
        if !response.vote_granted {
            pending.refused();
        }
        let last = response.last_log_id.map(LogId::from);
        Ok(BallotReply { vote: response.vote.into(), granted: response.vote_granted, last })
    }

    /// Within `election_max` of a leader's last call, openraft refuses every candidate but that leader itself. Voting for it would leave us
    /// free to vote for anybody, while a lease of its last leadership may still be active (R5).
    async fn must_not_be_our_leader(&self) -> Result<(), PeerRequestError> {
        let (newest, last_contact) = self.vote_and_age().await?;
        let promise = Duration::from_millis(self.service.timing.election_max.0);
        match last_contact {
            Some(ago) if newest.committed && newest.member == self.peer && ago <= promise => {
                Err(PeerRequestError::StillLeader(ago))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn snapshot(&mut self, chunk: SnapshotChunk, data: &[u8]) -> Result<Vote, PeerRequestError> {
        self.must_be_of_peer(chunk.vote)?;
        self.service.registry.detector.may_follow()?;
        if chunk.offset == 0 {
            self.receiving.clear();
        }
        let expected = u64::try_from(self.receiving.len()).unwrap_or(u64::MAX);
        if chunk.offset != expected {
            return Err(PeerRequestError::ChunkOffset { expected, found: chunk.offset });
        }
        if expected.saturating_add(u64::try_from(data.len()).unwrap_or(u64::MAX)) > SNAPSHOT_BYTES_MAX {
            return Err(PeerRequestError::Snapshot);
        }
        self.receiving.extend_from_slice(data);
        if !chunk.done {
            return Ok(self.vote_and_age().await?.0);
        }
        let _guard = self.service.campaign_lock.read().await;
        let snapshot = Arc::new(std::mem::take(&mut self.receiving));
        let snapshot = Snapshot { meta: chunk.head.into(), snapshot };
        let response = self.service.raft.install_full_snapshot(chunk.vote.into(), snapshot).await;
        Ok(response.map_err(core)?.vote.into())
    }

    /// Our newest vote, and how long ago it was cast or its leader last called.
    async fn vote_and_age(&self) -> Result<(Vote, Option<Duration>), PeerRequestError> {
        let inspect = |state: &RaftState<Types>| {
            (Vote::from(*state.vote_ref()), state.vote_last_modified().map(|at| at.elapsed()))
        };
        self.service.raft.with_raft_state(inspect).await.map_err(core)
    }

    /// Handles a leadership transfer to this member. Refuses if we had contact with the leader within `election_max`. The request may then
    /// have arrived late, after the leader resumed leading, and campaigning would break the leader's lease.
    async fn campaign(&self, campaign: CampaignRequest) -> Result<(), PeerRequestError> {
        self.must_be_of_peer(campaign.vote)?;
        self.campaign_after(campaign.vote, Duration::from_millis(self.service.timing.election_max.0)).await
    }

    /// Campaigns to succeed a leader whose process has ended. Waits for our turn, and gives up if a leader makes contact first.
    async fn succeed(&self, leader: Vote, lease: Millis) -> Result<(), PeerRequestError> {
        let timing = self.service.timing;
        let turn = succession::turn(&self.service.raft, leader, lease, timing.heartbeat);
        let is_capable = self.service.registry.detector.lock().is_capable;
        let Some(turn) = turn.filter(|_| is_capable && lease <= timing.election_max) else { return Ok(()) };
        if !succession::is_gone(&self.service.raft, &*self.service.dialer, leader.member, timing.heartbeat)
            .await
        {
            return Ok(());
        }
        if let Some(left) = self.service.long_lease_left() {
            tokio::time::sleep(left).await;
        }
        match self.campaign_after(leader, turn).await {
            Err(PeerRequestError::Promised(ago)) => tokio::time::sleep(turn.saturating_sub(ago)).await,
            done => return done,
        }
        self.campaign_after(leader, turn).await
    }

    /// Campaigns if we follow `leader` and have had no contact with it for the duration `promise`. The lock blocks leaders' requests
    /// meanwhile, and openraft's queue is ordered, so we cannot renew a leader's lease between the check and the campaign.
    async fn campaign_after(&self, leader: Vote, promise: Duration) -> Result<(), PeerRequestError> {
        self.service.registry.detector.may_lead()?;
        let _guard = self.service.campaign_lock.write().await;
        let (newest, last_contact) = self.vote_and_age().await?;
        if newest != leader {
            return Err(PeerRequestError::OldLeader);
        }
        if let Some(left) = self.service.long_lease_left() {
            return Err(PeerRequestError::LongLease(left));
        }
        match last_contact {
            Some(ago) if ago < promise => Err(PeerRequestError::Promised(ago)),
            Some(_) | None => self.service.raft.trigger().elect(PRE_VOTE).await.map_err(core),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_rejected_connections_gets_one_warning_a_second() {
        let (warnings, start) = (Throttle::default(), Instant::now());
        let allowed = [0, 1, 999, 1000, 1001].map(|ms| warnings.allows(start + Duration::from_millis(ms)));
        assert_eq!(allowed, [true, false, false, true, false]);
    }
}
