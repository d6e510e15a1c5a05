//! openraft's view of the network: calls to one member.
//!
//! Why it exists: it translates openraft's calls into frames, and keeps a distant member's round trip from holding openraft up.
//! What it never does: serve incoming calls; that is `listen.rs`.

use crate::base::frame::{
    AppendReply, AppendRequest, BadFrame, BallotReply, BallotRequest, CampaignRequest, Frame, FrameKind,
    SNAPSHOT_CHUNK_BYTES, SnapshotChunk, snapshot_frame,
};
use crate::base::types::{
    LogEntry, LogId, MemberAddress, Metrics, RaftLogId, RaftVote, Snapshot, SnapshotData, SnapshotHead,
    Types, Vote,
};
use crate::net::follower::{Follower, Sender};
use crate::net::link::PeerCallError;
use crate::net::peers::{Links, PeerRegistry, Peers};
use crate::storage::tail::Tail;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use policies::MemberId;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

type RpcError = RPCError<Types>;

/// Makes clients that share connections.
#[derive(Clone)]
pub(crate) struct RaftClientFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) sender: Arc<Sender>,
    pub(crate) tail: Tail,
}

/// Calls to one member.
pub(crate) struct Client {
    member: MemberId,
    links: Links,
    follower: Follower,
    tail: Tail,
    heartbeat_interval: Duration,
    registry: Arc<PeerRegistry>,
    /// The heartbeats whose answers are not awaited. They end with the client, which ends with the leadership.
    calls: JoinSet<()>,
    /// Whether this is the client of openraft's heartbeat task, which concludes nothing about the member's log from a success.
    is_for_heartbeats: bool,
    /// The last entry that the member has acknowledged to this client.
    stored: Option<LogId>,
    /// Maximum number of entries in the next append: 1 after a timeout, and doubled by each success.
    batch_max: usize,
}

impl RaftNetworkFactory<Types> for RaftClientFactory {
    type Network = Client;

    async fn new_client(&mut self, member: u64, address: &MemberAddress) -> Client {
        Client {
            member: MemberId(member),
            links: self.peers.links(member, &address.peer),
            follower: self.follower(member, address),
            tail: self.tail.clone(),
            heartbeat_interval: self.sender.heartbeat_interval(),
            registry: Arc::clone(&self.peers.registry),
            calls: JoinSet::new(),
            is_for_heartbeats: false,
            stored: None,
            batch_max: usize::MAX,
        }
    }

    async fn new_heartbeat_client(&mut self, member: u64, address: &MemberAddress) -> Client {
        Client { is_for_heartbeats: true, ..self.new_client(member, address).await }
    }
}

impl RaftClientFactory {
    pub(crate) fn follower(&self, member: u64, address: &MemberAddress) -> Follower {
        Follower::new(MemberId(member), self.peers.links(member, &address.peer), Arc::clone(&self.sender))
    }

    /// Asks a voter to campaign now.
    pub(crate) async fn campaign(
        &self,
        member: u64,
        address: &MemberAddress,
        vote: Vote,
        limit: Duration,
    ) -> Result<(), PeerCallError> {
        let link = self.peers.links(member, &address.peer).heartbeat;
        let bad = |source| PeerCallError::Frame { peer: MemberId(member), source };
        let frame = Frame::json(FrameKind::Campaign, 0, &CampaignRequest { vote }).map_err(bad)?;
        link.call(frame, limit).await.map(|_done| ())
    }
}

impl Client {
    fn bad(&self) -> impl Fn(BadFrame) -> PeerCallError + use<> {
        let peer = self.member;
        move |source| PeerCallError::Frame { peer, source }
    }

    fn parse<T: DeserializeOwned>(&self, frame: &Frame) -> Result<T, PeerCallError> {
        frame.parse().map_err(self.bad())
    }

    /// Sends at most `batch_max` of the request's entries.
    async fn append(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, RpcError> {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.tail.on_disk(committed).await.map_err(|error| Unreachable::new(&error))?;

        let append = AppendRequest {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogId::from),
            entries: request.entries.iter().take(self.batch_max).map(LogEntry::from).collect(),
            committed: request.leader_commit.map(LogId::from),
            long_lease_ms: self.follower.long_lease_ms(),
        };
        let last_sent = append.entries.last().map(|entry| entry.id).or(append.previous);
        let reply = match self.follower.vote_above(append.vote) {
            Some(higher) => Ok(AppendReply::HigherVote(higher)),
            None if append.entries.is_empty() => self.heartbeat(append).await,
            None => self.entries(&append).await,
        };
        let stored = match reply.map_err(|error| unreachable(&error))? {
            AppendReply::All | AppendReply::LongLease => last_sent,
            AppendReply::Upto(last) => last.min(last_sent),
            AppendReply::HigherVote(vote) => return Ok(Err(AppendError::HigherVote(vote.into()))),
            AppendReply::Conflict => {
                self.stored = None;
                let log_id = request
                    .prev_log_id
                    .ok_or_else(|| Unreachable::from_string("a conflict with no entry"))?;
                return Ok(Err(AppendError::Conflict { log_id, hint: None }));
            }
        };
        self.stored = stored;
        Ok(Ok(stored.map(RaftLogId::from)))
    }

    /// Sends an append without entries. If a distant member keeps answering and the answer would say nothing new about its log, success is
    /// reported at once. Otherwise the next entries would wait a round trip, and openraft's own lease, without which it refuses proposals,
    /// would lapse between two answers. Our lease (R5) counts only the real answer.
    async fn heartbeat(&mut self, append: AppendRequest) -> Result<AppendReply, PeerCallError> {
        let says_nothing_new = self.is_for_heartbeats || append.previous <= self.stored;
        if !(says_nothing_new && self.follower.is_distant() && self.follower.is_following()) {
            return self.follower.append(&append).await;
        }

        let follower = self.follower.clone();
        while self.calls.try_join_next().is_some() {}
        // The link logs a member that cannot be reached.
        self.calls.spawn(async move { drop(follower.append(&append).await) });
        Ok(AppendReply::All)
    }

    async fn entries(&mut self, append: &AppendRequest) -> Result<AppendReply, PeerCallError> {
        let answer = self.follower.append(append).await;
        self.batch_max = match &answer {
            Ok(_) => self.batch_max.saturating_mul(2),
            Err(PeerCallError::TimedOut { .. }) => 1,
            Err(_) => self.batch_max,
        };
        answer
    }

    async fn ballot(&self, ballot: &BallotRequest, limit: Duration) -> Result<BallotReply, PeerCallError> {
        let frame = Frame::json(FrameKind::Vote, 0, ballot).map_err(self.bad())?;
        self.parse(&self.links.heartbeat.call(frame, limit).await?)
    }

    /// Sends a snapshot in chunks. Any failure fails the whole transfer, and openraft starts a new one.
    async fn snapshot(&self, vote: Vote, head: SnapshotHead, data: &[u8]) -> Result<Vote, PeerCallError> {
        let slices = data.chunks(usize::try_from(SNAPSHOT_CHUNK_BYTES).unwrap_or(usize::MAX));
        let last = slices.len().saturating_sub(1);
        let mut chunk = SnapshotChunk { vote, head, offset: 0, done: false };
        let mut newest = vote;
        for (number, slice) in slices.enumerate() {
            chunk.done = number == last;
            let frame = snapshot_frame(&chunk, slice).map_err(self.bad())?;
            newest = self.parse(&self.links.snapshot.request(frame).await?)?;
            if newest > vote {
                break;
            }
            chunk.offset += u64::try_from(slice.len()).unwrap_or(u64::MAX);
        }
        Ok(newest)
    }
}

/// Returns once the leadership `vote` is over or the Raft core has stopped.
async fn leadership_ended(registry: &PeerRegistry, vote: Vote) {
    let Some(mut metrics) = registry.detector.metrics.get().map(|it| it.0.clone()) else {
        return std::future::pending().await;
    };
    // The metrics show a vote once it is on disk, so at first they may show an older one.
    let is_over = |now: &Metrics| {
        let shown = Vote::from(now.vote);
        shown > vote || shown == vote && !now.state.is_leader()
    };
    drop(metrics.wait_until(is_over).await);
}

/// Reports a failed call as `Unreachable`, so that openraft waits before it retries. After any other error it would retry at once.
fn unreachable(error: &PeerCallError) -> Unreachable<Types> {
    Unreachable::new(error)
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        // openraft awaits a call even after its leadership. The heartbeats beside a long one would then keep the member from voting.
        let registry = Arc::clone(&self.registry);
        tokio::select! {
            biased;
            () = leadership_ended(&registry, request.vote.into()) => Err(Unreachable::from_string("this leadership is over").into()),
            result = self.append(&request) => result,
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let ballot = BallotRequest { vote: request.vote.into(), last: request.last_log_id.map(LogId::from) };
        let voted = self.ballot(&ballot, option.hard_ttl()).await.map_err(|error| unreachable(&error))?;
        let vote = RaftVote::from(voted.vote);
        Ok(VoteResponse::new(vote, voted.last.map(RaftLogId::from), voted.granted))
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (vote, head) = (Vote::from(vote), SnapshotHead::from(&snapshot.meta));
        let sending = self.snapshot(vote, head, &snapshot.snapshot);
        tokio::select! {
            sent = self.follower.with_heartbeats(vote, true, sending) => match sent {
                Ok(newest) => Ok(SnapshotResponse::new(newest.into())),
                Err(error) => Err(StreamingError::Unreachable(unreachable(&error))),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.heartbeat_interval)))
    }
}
