//! A leader's appends and heartbeats to one member.
//!
//! Why it exists: it records the send time of each request that the member acknowledged, for the lease. And it sends heartbeats while
//! another call is under way. openraft sends the next one only after the last one's answer, so a slow link would cost the lease.
//! What it never does: count an acknowledgement from any later time than when its request was queued.

use crate::base::clock::boottime;
use crate::base::config::Timing;
use crate::base::frame::{AppendReply, AppendRequest, Frame, FrameKind};
use crate::base::types::Vote;
use crate::net::link::PeerCallError;
use crate::net::pace::ONE_PACKET_BYTES;
use crate::net::peers::Links;
use crate::safety::lease::lease_end;
use crate::safety::renewals::{Renewal, Renewals};
use crate::safety::vote_gate::VoteGate;
use crate::storage::disk::RaftDisk;
use parking_lot::Mutex;
use policies::{MemberId, Millis, Mono};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// What the calls to all followers share.
pub(crate) struct Sender {
    timing: Timing,
    gate: Arc<VoteGate>,
    disk: Arc<RaftDisk>,
    is_muted: AtomicBool,
    /// When we last sent an append or heartbeat to anybody, in [`boottime`] milliseconds.
    last_sent: AtomicU64,
    pub(crate) renewals: Mutex<Renewals>,
}

impl Sender {
    pub(crate) fn new(timing: Timing, gate: Arc<VoteGate>, disk: Arc<RaftDisk>) -> Sender {
        let renewals = Mutex::new(Renewals::new(timing.heartbeat));
        Sender {
            timing,
            gate,
            disk,
            is_muted: AtomicBool::new(false),
            last_sent: AtomicU64::new(0),
            renewals,
        }
    }

    /// While muted, no append or heartbeat is begun, so that the followers may vote again. openraft's own switch stops only its timer, and
    /// not its retries.
    pub(crate) fn set_muted(&self, is_muted: bool) {
        self.is_muted.store(is_muted, Ordering::SeqCst);
    }

    pub(crate) fn last_sent(&self) -> Mono {
        Mono(self.last_sent.load(Ordering::SeqCst))
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.timing.heartbeat.0)
    }
}

/// Cheap to clone; all clones share what they have seen.
#[derive(Clone)]
pub(crate) struct Follower {
    member: MemberId,
    links: Links,
    sender: Arc<Sender>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    heartbeat_sent: Option<Instant>,
    round_trip: Duration,
    acknowledged: Option<Instant>,
    higher_vote: Option<Vote>,
}

impl Follower {
    pub(crate) fn new(member: MemberId, links: Links, sender: Arc<Sender>) -> Follower {
        Follower { member, links, sender, seen: Arc::default() }
    }

    /// Sends entries, or one of openraft's heartbeats.
    pub(crate) async fn append(&self, request: &AppendRequest) -> Result<AppendReply, PeerCallError> {
        let frame = self.encode(request)?;
        let is_large = frame.body.len() > ONE_PACKET_BYTES;
        self.with_heartbeats(request.vote, is_large, self.call(request, frame)).await
    }

    /// Sends a heartbeat that says nothing about the log. Every member that follows `vote` acknowledges it.
    pub(crate) async fn heartbeat(&self, vote: Vote) -> Result<AppendReply, PeerCallError> {
        let long_lease_ms = self.long_lease_ms();
        let request = AppendRequest { vote, previous: None, entries: vec![], committed: None, long_lease_ms };
        self.call(&request, self.encode(&request)?).await
    }

    /// Awaits `work`, and meanwhile sends two heartbeats per interval; the first at once if the work `is_long`. They overlap, because a
    /// distant member's acknowledgement leaves little of the lease.
    pub(crate) async fn with_heartbeats<T>(
        &self,
        vote: Vote,
        is_long: bool,
        work: impl Future<Output = T>,
    ) -> T {
        let pause = self.sender.heartbeat_interval() / 2;
        let (mut work, mut heartbeats) = (pin!(work), JoinSet::new());
        let mut wait = if is_long { Duration::ZERO } else { pause };
        loop {
            tokio::select! {
                biased;
                done = &mut work => {
                    // Their acknowledgements still count, and each has a time limit.
                    heartbeats.detach_all();
                    return done;
                }
                () = sleep(wait) => wait = pause,
            }

            while heartbeats.try_join_next().is_some() {}
            // Several calls may be under way, and they share their heartbeats.
            let is_due = self.seen.lock().heartbeat_sent.is_none_or(|sent| sent.elapsed() >= pause * 3 / 4);
            // A leader whose disk hangs must let the others elect a new one.
            if is_due && !self.sender.disk.hangs() {
                let follower = self.clone();
                // The link logs a member that cannot be reached.
                heartbeats.spawn(async move { drop(follower.heartbeat(vote).await) });
            }
        }
    }

    /// A vote above `vote` that the member has answered with, even to a call that nobody awaited any more.
    pub(crate) fn vote_above(&self, vote: Vote) -> Option<Vote> {
        self.seen.lock().higher_vote.filter(|higher| *higher > vote)
    }

    /// Whether the last answered heartbeat took a heartbeat interval or more.
    pub(crate) fn is_distant(&self) -> bool {
        self.seen.lock().round_trip >= self.sender.heartbeat_interval()
    }

    /// Whether the member has acknowledged a call within the last heartbeat interval, and we are not muted.
    pub(crate) fn is_following(&self) -> bool {
        let is_recent = |at: Instant| at.elapsed() < self.sender.heartbeat_interval();
        self.seen.lock().acknowledged.is_some_and(is_recent) && !self.sender.is_muted.load(Ordering::SeqCst)
    }

    /// The lease to ask for. A near member is not asked, so that it can succeed a dead leader sooner.
    pub(crate) fn long_lease_ms(&self) -> Option<u64> {
        self.is_distant().then_some(self.sender.timing.long_lease().0)
    }

    fn encode(&self, request: &AppendRequest) -> Result<Frame, PeerCallError> {
        Frame::json(FrameKind::Append, 0, request)
            .map_err(|source| PeerCallError::Frame { peer: self.member, source })
    }

    async fn call(&self, request: &AppendRequest, frame: Frame) -> Result<AppendReply, PeerCallError> {
        let peer = self.member;
        if self.sender.is_muted.load(Ordering::SeqCst) {
            return Err(PeerCallError::Muted { peer });
        }

        // Read the send time before the frame is even queued. The lease counts from this time, so an early value is safe and a late one is
        // not.
        let sent = boottime();
        self.sender.last_sent.fetch_max(sent.0, Ordering::SeqCst);
        let reply = match request.entries.is_empty() {
            true => self.call_timed(frame).await?,
            false => self.links.append.request(frame).await?,
        };

        let reply = reply.parse().map_err(|source| PeerCallError::Frame { peer, source })?;
        match reply {
            AppendReply::All | AppendReply::Upto(_) => self.renew_lease(request, sent, None),
            AppendReply::LongLease => self.renew_lease(request, sent, request.long_lease_ms.map(Millis)),
            AppendReply::HigherVote(vote) => {
                let mut seen = self.seen.lock();
                seen.higher_vote = seen.higher_vote.max(Some(vote));
            }
            AppendReply::Conflict => {}
        }
        Ok(reply)
    }

    fn renew_lease(&self, request: &AppendRequest, sent: Mono, long_lease: Option<Millis>) {
        let (sender, member) = (&self.sender, self.member.0);
        let end = lease_end(sent, long_lease.unwrap_or(sender.timing.election_min));
        self.seen.lock().acknowledged = Some(Instant::now());
        sender.gate.acknowledge(request.vote, member, sent);
        if long_lease.is_some() {
            sender.gate.extend_lease(request.vote, member, end);
        }

        // The time of an append also depends on its size and on the member's disk.
        if request.entries.is_empty() {
            sender.renewals.lock().record(member, Renewal { sent, answered: boottime(), lease_end: end });
        }
    }

    /// Sends a heartbeat's frame. Its answer is awaited until an election could have begun.
    async fn call_timed(&self, frame: Frame) -> Result<Frame, PeerCallError> {
        let (began, timing) = (Instant::now(), self.sender.timing);
        self.seen.lock().heartbeat_sent = Some(began);
        let limit = Duration::from_millis(timing.election_max.0.saturating_add(timing.election_min.0));
        let reply = self.links.heartbeat.call(frame, limit).await?;
        self.seen.lock().round_trip = began.elapsed();
        Ok(reply)
    }
}
