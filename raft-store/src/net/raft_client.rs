//! openraft's view of the network: calls to one member.
//!
//! Why it exists: openraft gives an append one heartbeat interval, whatever its size, then cancels it and tries again (0.9.25
//! `replication/mod.rs`, `send_log_entries`). So the append runs in a task of its own, and each further try waits for that same task.
//! What it never does: serve incoming calls; that is `listen.rs`.

use crate::base::frame::{
    AppendReply, AppendRequest, BadFrame, BallotReply, BallotRequest, CampaignRequest, Frame, FrameKind,
    SNAPSHOT_CHUNK_BYTES, SnapshotChunk, snapshot_frame,
};
use crate::base::types::{LogEntry, LogId, MemberAddress, SnapshotHead, Types, Vote};
use crate::net::follower::{Follower, Sender};
use crate::net::link::PeerCallError;
use crate::net::peers::{Links, Peers};
use crate::storage::tail::Tail;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot};
use policies::MemberId;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

type RpcError = RPCError<u64, MemberAddress, RaftError<u64>>;
type Answer = oneshot::Receiver<Result<AppendReply, PeerCallError>>;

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
    /// The appends and heartbeats that are under way. They end with the client, which ends with the leadership.
    calls: JoinSet<()>,
    delivery: Option<Delivery>,
    /// Maximum number of entries in the next append: 1 after a timeout, and doubled by each success.
    batch_max: usize,
}

/// An append with entries whose answer openraft has not got yet.
struct Delivery {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    answer: Answer,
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
            calls: JoinSet::new(),
            delivery: None,
            batch_max: usize::MAX,
        }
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

    /// Begins an append with at most `batch_max` of the request's entries.
    async fn begin(&mut self, request: &AppendEntriesRequest<Types>) -> Result<Delivery, Unreachable> {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.tail.on_disk(committed).await.map_err(|error| Unreachable::new(&error))?;

        let append = AppendRequest {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogId::from),
            entries: request.entries.iter().take(self.batch_max).map(LogEntry::from).collect(),
            committed: request.leader_commit.map(LogId::from),
            long_lease_ms: self.follower.long_lease_ms(),
        };
        let (reply, answer) = oneshot::channel();
        let last = append.entries.last().map(|entry| entry.id);
        let delivery = Delivery { vote: append.vote, previous: append.previous, last, answer };

        let follower = self.follower.clone();
        while self.calls.try_join_next().is_some() {}
        // Nobody may await the answer any more.
        self.calls.spawn(async move { drop(reply.send(follower.append(&append).await)) });
        Ok(delivery)
    }

    async fn heartbeat(&mut self, request: &AppendEntriesRequest<Types>) -> Result<AppendReply, RpcError> {
        let (heartbeat, peer) = (self.begin(request).await?, self.member);
        // The answer would come too late for openraft, and the next entries would wait for nothing. It still counts for the lease.
        if self.follower.is_distant() {
            return Err(NetworkError::new(&PeerCallError::NotAwaited { peer }).into());
        }
        let answer = heartbeat.answer.await.unwrap_or(Err(PeerCallError::Lost { peer }));
        answer.map_err(|error| unreachable(&error).into())
    }

    /// Sends the request's entries, or waits for the append that already carries the first of them. Cancel safe.
    async fn entries(&mut self, request: &AppendEntriesRequest<Types>) -> Result<AppendReply, RpcError> {
        // A leadership never changes its own log, so appends with the same vote and start differ only in their length.
        let start = (Vote::from(request.vote), request.prev_log_id.map(LogId::from));
        let delivery = match self.delivery.take().filter(|it| (it.vote, it.previous) == start) {
            Some(under_way) => under_way,
            None => self.begin(request).await?,
        };
        let delivery = self.delivery.insert(delivery);
        let answer = (&mut delivery.answer).await.unwrap_or(Err(PeerCallError::Lost { peer: self.member }));
        let last_sent = delivery.last;
        self.delivery = None;

        self.batch_max = match &answer {
            Ok(_) => self.batch_max.saturating_mul(2),
            Err(PeerCallError::TimedOut { .. }) => 1,
            Err(_) => self.batch_max,
        };
        let stored = match answer.map_err(|error| unreachable(&error))? {
            AppendReply::All | AppendReply::LongLease => last_sent,
            AppendReply::Upto(last) => last,
            refusal @ (AppendReply::Conflict | AppendReply::HigherVote(_)) => return Ok(refusal),
        };
        let wanted = request.entries.last().map(|entry| LogId::from(entry.log_id));
        Ok(if stored >= wanted { AppendReply::All } else { AppendReply::Upto(stored) })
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

/// Reports a failed call as `Unreachable`, so that openraft waits before it retries. After any other error it would retry at once.
fn unreachable(error: &PeerCallError) -> Unreachable {
    Unreachable::new(error)
}

impl RaftNetwork<Types> for Client {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError> {
        let reply = match self.follower.vote_above(request.vote.into()) {
            Some(higher) => AppendReply::HigherVote(higher),
            None if request.entries.is_empty() => self.heartbeat(&request).await?,
            None => self.entries(&request).await?,
        };
        Ok(match reply {
            AppendReply::All | AppendReply::LongLease => AppendEntriesResponse::Success,
            AppendReply::Upto(last) => AppendEntriesResponse::PartialSuccess(last.map(openraft::LogId::from)),
            AppendReply::Conflict => AppendEntriesResponse::Conflict,
            AppendReply::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcError> {
        let ballot = BallotRequest { vote: request.vote.into(), last: request.last_log_id.map(LogId::from) };
        let voted = self.ballot(&ballot, option.hard_ttl()).await.map_err(|error| unreachable(&error))?;
        let vote = openraft::Vote::from(voted.vote);
        Ok(VoteResponse::new(vote, voted.last.map(openraft::LogId::from), voted.granted))
    }

    async fn full_snapshot(
        &mut self,
        vote: openraft::Vote<u64>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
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

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.heartbeat_interval))
    }
}
