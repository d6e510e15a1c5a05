//! Linearizable reads (ReadIndex, Raft dissertation §6.4).
//!
//! Why it exists: openraft's `ensure_linearizable` trusts the successes of its heartbeats, which for a distant member are reported before
//! the answer (`net/raft_client.rs`).
//! What it never does: rely on the lease or on any clock. Only answers to heartbeats that were sent after the call count.

use crate::base::frame::AppendReply;
use crate::base::types::{LogId, Membership, Types, Vote};
use crate::safety::lease::quorum_time;
use crate::store::{BarrierError, Store, is_stalled};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use policies::{Mono, causes};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// What the Raft core knew when the read began.
struct ReadIndex {
    vote: Vote,
    committed: Option<LogId>,
    membership: Membership,
}

impl ReadIndex {
    /// `None` unless this member leads.
    fn of(state: &RaftState<Types>, me: u64) -> Option<ReadIndex> {
        let vote = Vote::from(*state.vote_ref());
        let leads = state.server_state.is_leader() && vote.committed && vote.member == me;
        leads.then(|| ReadIndex {
            vote,
            committed: state.local_committed().copied().map(LogId::from),
            membership: state.membership_state.effective().membership().clone(),
        })
    }

    /// A new leader knows what its predecessors committed only once an entry of its own is committed.
    fn is_covered_by(&self, applied: LogId) -> bool {
        let has_own_entry = (applied.term, applied.member) >= (self.vote.term, self.vote.member);
        has_own_entry && Some(applied) >= self.committed
    }
}

impl Store {
    /// After this, [`Store::read`] shows everything that was committed anywhere before the call.
    ///
    /// # Errors
    /// [`BarrierError`]; [`Store::read`] may then show an older state.
    pub async fn barrier(&self) -> Result<(), BarrierError> {
        // A round of heartbeats fails at once while links reconnect. Retry until an election could have begun.
        let timing = self.inner.timing;
        let until = Instant::now()
            + Duration::from_millis(timing.election_max.0.saturating_add(timing.election_min.0));
        let limit = timing.propose_limit;
        let late = |_elapsed| BarrierError::NoQuorum { reason: format!("no answer within {limit}") };
        loop {
            match timeout(Duration::from_millis(limit.0), self.confirm_leadership()).await.map_err(late)? {
                Err(BarrierError::NoQuorum { .. }) if Instant::now() < until => {
                    sleep(Duration::from_millis(timing.heartbeat.0 / 2)).await;
                }
                confirmed => return confirmed,
            }
        }
    }

    async fn confirm_leadership(&self) -> Result<(), BarrierError> {
        let is_stalled = is_stalled(&self.inner.raft.metrics().borrow_watched(), &self.inner.disk);
        if is_stalled || self.inner.transferring.load(Ordering::SeqCst) {
            return Err(BarrierError::NotLeader { leader: None });
        }

        let me = self.inner.me.0;
        let read = self.inner.raft.with_raft_state(move |state| ReadIndex::of(state, me)).await;
        let read = read.map_err(|fatal| BarrierError::Fatal(causes(&fatal)))?;
        let Some(read) = read else {
            return Err(BarrierError::NotLeader { leader: self.leader().filter(|it| it.id.0 != me) });
        };
        self.ask_majority(&read).await?;

        let mut metrics = self.inner.raft.metrics();
        let applied =
            metrics.wait_until(|now| now.last_applied.is_some_and(|id| read.is_covered_by(id.into())));
        let has_stopped = applied.await.is_err();
        if has_stopped { Err(BarrierError::Fatal(self.why_stopped())) } else { Ok(()) }
    }

    /// Succeeds once a majority of each set of voters still follows this leadership.
    async fn ask_majority(&self, read: &ReadIndex) -> Result<(), BarrierError> {
        let (me, vote) = (self.inner.me.0, read.vote);
        let voters = BTreeSet::from_iter(read.membership.voter_ids());
        let mut heartbeats = JoinSet::new();
        for (&id, address) in read.membership.nodes().filter(|(id, _)| **id != me && voters.contains(id)) {
            let follower = self.inner.network.follower(id, address);
            heartbeats.spawn(async move { (id, follower.heartbeat(vote).await) });
        }

        let (mut following, mut failures) = (BTreeSet::from([me]), vec![]);
        let is_majority = |following: &BTreeSet<u64>| {
            let answered = |id| following.contains(&id).then_some(Mono(0));
            quorum_time(read.membership.get_joint_config(), answered).is_some()
        };
        while !is_majority(&following) {
            match heartbeats.join_next().await {
                Some(Ok((
                    id,
                    Ok(
                        AppendReply::All
                        | AppendReply::LongLease
                        | AppendReply::Upto(_)
                        | AppendReply::Conflict,
                    ),
                ))) => {
                    following.insert(id);
                }
                Some(Ok((_, Ok(AppendReply::HigherVote(_))))) => {
                    return Err(BarrierError::NotLeader { leader: None });
                }
                Some(Ok((_, Err(error)))) => failures.push(causes(&error)),
                Some(Err(error)) => return Err(BarrierError::Fatal(causes(&error))),
                None => return Err(BarrierError::NoQuorum { reason: failures.join("; ") }),
            }
        }
        Ok(())
    }
}
