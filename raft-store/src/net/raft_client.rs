//! openraft's view of the network: calls to one member.
//!
//! Why it exists: it routes each call to the right connection. For the leader's lease, it also records the send time of each request that a
//! voter acknowledged.
//! What it never does: serve incoming calls; that is `listen.rs`.

use crate::base::clock::boottime;
use crate::base::frame::{
    AppendReply, AppendRequest, BadFrame, BallotReply, BallotRequest, CampaignRequest, Frame, FrameKind,
    SNAPSHOT_CHUNK_BYTES, SnapshotChunk, snapshot_frame,
};
use crate::base::types::{LogEntry, LogId, MemberAddress, SnapshotHead, Types, Vote};
use crate::net::link::PeerCallError;
use crate::net::peers::{Links, Peers, SNAPSHOT_CALL_LIMIT};
use crate::safety::vote_gate::VoteGate;
use crate::storage::tail::Tail;
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot};
use policies::MemberId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

type RpcError = RPCError<u64, MemberAddress, RaftError<u64>>;

/// Makes clients that share connections.
#[derive(Clone)]
pub(crate) struct RaftClientFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) gate: Arc<VoteGate>,
    pub(crate) tail: Tail,
    /// When we last sent an append call or heartbeat to anybody, in [`boottime`] milliseconds.
    pub(crate) last_sent: Arc<AtomicU64>,
    /// How long openraft pauses replication after a call that did not reach the member.
    pub(crate) pause: Duration,
}

/// Calls to one member.
pub(crate) struct Client {
    member: u64,
    links: Links,
    tail: Tail,
    gate: Arc<VoteGate>,
    last_sent: Arc<AtomicU64>,
    pause: Duration,
}

impl RaftNetworkFactory<Types> for RaftClientFactory {
    type Network = Client;

    async fn new_client(&mut self, member: u64, address: &MemberAddress) -> Client {
        let links = self.peers.links(member, &address.peer);
        let (gate, last_sent) = (Arc::clone(&self.gate), Arc::clone(&self.last_sent));
        Client { member, links, tail: self.tail.clone(), gate, last_sent, pause: self.pause }
    }
}

impl RaftClientFactory {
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
    fn bad(&self) -> impl Fn(BadFrame) -> PeerCallError {
        let peer = MemberId(self.member);
        move |source| PeerCallError::Frame { peer, source }
    }

    fn json<T: Serialize>(&self, kind: FrameKind, body: &T) -> Result<Frame, PeerCallError> {
        Frame::json(kind, 0, body).map_err(self.bad())
    }

    fn parse<T: DeserializeOwned>(&self, frame: &Frame) -> Result<T, PeerCallError> {
        frame.parse().map_err(self.bad())
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        limit: Duration,
    ) -> Result<AppendReply, PeerCallError> {
        let link = if request.entries.is_empty() { &self.links.heartbeat } else { &self.links.append };
        let append = AppendRequest {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogId::from),
            entries: request.entries.iter().map(LogEntry::from).collect(),
            committed: request.leader_commit.map(LogId::from),
        };
        let frame = self.json(FrameKind::Append, &append)?;
        // Read the send time before the frame is even queued. The lease counts from this time, so an early value is safe and a late one is
        // not.
        let sent = boottime();
        self.last_sent.fetch_max(sent.0, Ordering::SeqCst);
        let appended = self.parse(&link.call(frame, limit).await?)?;
        match appended {
            AppendReply::All | AppendReply::Upto(_) => self.gate.acknowledge(append.vote, self.member, sent),
            AppendReply::Conflict | AppendReply::HigherVote(_) => {}
        }
        Ok(appended)
    }

    async fn ballot(&self, ballot: &BallotRequest, limit: Duration) -> Result<BallotReply, PeerCallError> {
        let frame = self.json(FrameKind::Vote, ballot)?;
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
            newest = self.parse(&self.links.snapshot.call(frame, SNAPSHOT_CALL_LIMIT).await?)?;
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
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError> {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.tail.on_disk(committed).await.map_err(|error| Unreachable::new(&error))?;
        let appended = self.append(request, option.hard_ttl()).await.map_err(|error| unreachable(&error))?;
        Ok(match appended {
            AppendReply::All => AppendEntriesResponse::Success,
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
        let head = SnapshotHead::from(&snapshot.meta);
        tokio::select! {
            sent = self.snapshot(vote.into(), head, &snapshot.snapshot) => match sent {
                Ok(newest) => Ok(SnapshotResponse::new(newest.into())),
                Err(error) => Err(StreamingError::Unreachable(unreachable(&error))),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.pause))
    }
}
