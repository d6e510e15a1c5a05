//! Membership changes and leadership transfer.
//!
//! Why it exists: members join and leave while the cluster runs. A new member starts as a learner and votes later, and a leader hands
//! over before a planned restart.
//! What it never does: make two changes at once, or propose a set of voters without a responding majority. Raft counts the new voters as
//! soon as the change is in the log, so such a change could be neither committed nor undone.

use crate::base::clock::boottime;
use crate::base::frame::Purpose;
use crate::base::types::{Member, MemberAddress, Metrics, RaftLogId, RaftVote, StoredMembers, Types, Vote};
use crate::net::link::{self, PeerCallError};
use crate::store::proposals::lacks_quorum;
use crate::store::{ProposeError, Store};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, EntryPayload, Membership, Precondition};
use policies::{MemberId, Millis};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum number of entries that a learner may lack when it is promoted. With more, the new quorum could stall until the learner catches
/// up.
const BEHIND_MAX: u64 = 100;
/// A transfer waits this many times `election_max` for the election. A distant member needs two tries, because the first one only opens
/// its connections.
const ELECTION_WAITS: u64 = 4;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// We are not the leader; nothing was proposed.
    #[error(transparent)]
    NotLeader(ProposeError),
    #[error("{0} is not a member")]
    NotAMember(MemberId),
    /// A member with another address already has this id. Ids are never reused.
    #[error("{0} is already a member, with different addresses")]
    Taken(MemberId),
    #[error("{0} is a learner; make it a voter with `hactl member add` first")]
    NotAVoter(MemberId),
    #[error("{id} does not answer at {address}: {reason}")]
    Unreachable { id: MemberId, address: String, reason: String },
    #[error("{0} is not receiving the log")]
    Silent(MemberId),
    #[error(
        "the cluster would lose its quorum: only {answering} of the {voters} resulting voters would be up"
    )]
    LosesQuorum { answering: usize, voters: usize },
    #[error("{id} is still {behind} log entries behind")]
    Behind { id: MemberId, behind: u64 },
    #[error("{0} is the only voter and cannot be removed; add another member first")]
    LastVoter(MemberId),
    #[error("another membership change or leadership transfer is still in progress")]
    Busy,
    /// Leadership did not move in time; a normal election decides.
    #[error("{to} did not become leader within {waited}")]
    NotElected { to: MemberId, waited: Millis },
    /// The change may have been committed, or may still be. Check the member list.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown { reason: String },
    #[error("this member's store has failed: {0}")]
    Fatal(String),
}

impl Store {
    fn must_lead(&self) -> Result<(), MemberError> {
        match (self.fatal_error(), self.is_leader()) {
            (Some(reason), _) => Err(MemberError::Fatal(reason)),
            (None, true) => Ok(()),
            (None, false) => Err(MemberError::NotLeader(ProposeError::NotLeader { leader: self.leader() })),
        }
    }

    fn must_be_member(&self, id: MemberId) -> Result<Member, MemberError> {
        self.member(id).ok_or(MemberError::NotAMember(id))
    }

    async fn change(
        &self,
        change: ChangeMembers<u64, MemberAddress>,
        retain: bool,
    ) -> Result<(), MemberError> {
        self.write_membership(|| self.inner.raft.change_membership(change.clone(), retain)).await
    }

    /// Commits the first of the two entries that change the voters: the joint membership of the present ones and `goal`.
    ///
    /// openraft would add or remove one voter in a single entry, which a new leader can still truncate. But a member refuses whoever its
    /// newest entry lacks, and the recovery from a rollback does not wait for it (`safety/rollback.rs`).
    async fn begin_change(
        &self,
        goal: impl FnOnce(&BTreeSet<u64>) -> BTreeSet<u64>,
    ) -> Result<(), MemberError> {
        let known = Arc::clone(&self.inner.raft.metrics().borrow_watched().membership_config);
        let present = known.membership().get_joint_config().last().cloned().unwrap_or_default();
        let wanted = goal(&present);
        if wanted == present {
            return Ok(());
        }

        let addresses = known.nodes().map(|(id, address)| (*id, address.clone())).collect();
        let joint = Membership::from(StoredMembers { voters: vec![present, wanted], addresses });
        let append = || {
            let is_unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *known.log_id() };
            self.inner.raft.append_membership(joint.clone(), EntryPayload::Blank, [is_unchanged])
        };
        self.write_membership(append).await
    }

    /// Calls `offer` until openraft takes the change, and waits for its commit.
    async fn write_membership<F>(&self, offer: impl Fn() -> F) -> Result<(), MemberError>
    where
        F: Future<Output = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>>,
    {
        let timing = self.inner.timing;
        let changed = async {
            loop {
                if self.inner.transferring.load(Ordering::SeqCst) {
                    return Err(MemberError::Busy);
                }
                match offer().await {
                    Ok(written) => return self.await_membership(written.log_id).await,
                    Err(RaftError::Fatal(fatal)) => return Err(MemberError::Fatal(fatal.to_string())),
                    Err(RaftError::APIError(error)) if is_too_early(&error) => {
                        tokio::time::sleep(Duration::from_millis(timing.heartbeat.0.div_ceil(4))).await;
                    }
                    Err(RaftError::APIError(error)) => return Err(member_error(error, self.inner.me)),
                }
            }
        };
        let limit = timing.propose_limit;
        let late =
            |_elapsed| MemberError::OutcomeUnknown { reason: format!("it was not committed within {limit}") };
        tokio::time::timeout(Duration::from_millis(limit.0), changed).await.map_err(late)?
    }

    /// Waits until [`Store::members`] shows the membership in entry `id`. openraft may report a change before it publishes it.
    async fn await_membership(&self, id: RaftLogId) -> Result<(), MemberError> {
        let mut metrics = self.inner.raft.metrics();
        let shown = metrics.wait_until(|now| *now.membership_config.log_id() >= Some(id)).await;
        shown.map(drop).map_err(|_closed| MemberError::Fatal(self.why_stopped()))
    }

    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.inner.raft.metrics().borrow_watched().membership_config.voter_ids().map(MemberId).collect()
    }

    /// The highest cluster level that every member, voter or not, is known to support.
    pub fn supported(&self) -> policies::Level {
        let membership = Arc::clone(&self.inner.raft.metrics().borrow_watched().membership_config);
        membership.nodes().map(|(id, _)| self.supports(MemberId(*id))).min().flatten().unwrap_or_default()
    }

    /// Checks that `member` completes a handshake at its address, under its id and as part of this cluster. Proposes nothing.
    ///
    /// # Errors
    /// [`MemberError::Unreachable`].
    pub async fn reach(&self, member: &Member) -> Result<(), MemberError> {
        let wait = Duration::from_millis(self.inner.timing.election_max.0);
        let route = self.inner.network.peers.route(member.id.0, &member.address, Purpose::Heartbeat, wait);
        let Err(error) = link::connect(&route).await else { return Ok(()) };
        Err(MemberError::Unreachable {
            id: member.id,
            address: member.address.clone(),
            reason: error.to_string(),
        })
    }

    /// Waits briefly until a majority of `voters`, including the newcomer, acknowledge a heartbeat sent after this call. Older
    /// acknowledgements could come from a member that has just died.
    async fn await_live_majority(
        &self,
        voters: &BTreeSet<MemberId>,
        newcomer: Option<MemberId>,
    ) -> Result<(), MemberError> {
        let (began, timing) = (boottime(), self.inner.timing);
        let responds = |id: MemberId| id == self.inner.me || self.inner.gate.acknowledged(id.0) > Some(began);
        loop {
            self.must_lead()?;
            if self.inner.transferring.load(Ordering::SeqCst) {
                return Err(MemberError::Busy);
            }
            let answering = voters.iter().filter(|id| responds(**id)).count();
            let missing =
                match newcomer.map(|id| (id, behind(&self.inner.raft.metrics().borrow_watched(), id))) {
                    Some((id, _)) if !responds(id) => MemberError::Silent(id),
                    Some((id, behind)) if behind > BEHIND_MAX => MemberError::Behind { id, behind },
                    _ if answering * 2 > voters.len() => return Ok(()),
                    _ => MemberError::LosesQuorum { answering, voters: voters.len() },
                };
            if boottime() >= began + timing.election_max + timing.election_max {
                return Err(missing);
            }
            tokio::time::sleep(Duration::from_millis(timing.heartbeat.0.div_ceil(2))).await;
        }
    }

    /// Adds a member that receives the log and does not vote. Adding it again with the same addresses also succeeds.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn add_learner(&self, member: Member) -> Result<(), MemberError> {
        self.must_lead()?;
        if let Some(known) = self.member(member.id) {
            let same = known.to_address() == member.to_address();
            return if same { Ok(()) } else { Err(MemberError::Taken(member.id)) };
        }
        let nodes = BTreeMap::from([(member.id.0, member.to_address())]);
        self.change(ChangeMembers::AddNodes(nodes), true).await
    }

    /// Lets a learner vote once it answers and has caught up. Also succeeds if the member is already a voter.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn promote(&self, id: MemberId) -> Result<(), MemberError> {
        self.must_lead()?;
        if self.must_be_member(id)?.voter {
            return self.finish_change().await;
        }
        let _lock = self.inner.changing_voters.try_lock().map_err(|_held| MemberError::Busy)?;
        let mut voters = self.voters();
        voters.insert(id);
        self.await_live_majority(&voters, Some(id)).await?;

        let ids = BTreeSet::from([id.0]);
        self.begin_change(|present| present | &ids).await?;
        self.change(ChangeMembers::AddVoterIds(ids), true).await
    }

    /// Finishes a pending change of the voters, if any. A change takes two log entries, and a timeout or a new leader can interrupt it
    /// between them. Until it is finished, every commit also needs a majority of the old voters.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn finish_change(&self) -> Result<(), MemberError> {
        if self.inner.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().len()
            < 2
        {
            return Ok(());
        }
        let _lock = self.inner.changing_voters.try_lock().map_err(|_held| MemberError::Busy)?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await
    }

    /// Removes a member. Its id is never reused. A leader that removes itself steps down afterwards, so it is better to transfer leadership
    /// first.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn remove(&self, id: MemberId) -> Result<(), MemberError> {
        self.must_lead()?;
        let ids = BTreeSet::from([id.0]);
        if !self.must_be_member(id)?.voter {
            return self.change(ChangeMembers::RemoveNodes(ids), true).await;
        }
        let _lock = self.inner.changing_voters.try_lock().map_err(|_held| MemberError::Busy)?;
        let mut voters = self.voters();
        voters.remove(&id);
        if voters.is_empty() {
            return Err(MemberError::LastVoter(id));
        }
        self.await_live_majority(&voters, None).await?;

        self.begin_change(|present| present - &ids).await?;
        self.change(ChangeMembers::RemoveVoters(ids), false).await
    }

    /// Hands leadership over to `to`. Takes slightly longer than `election_max`; nothing can be proposed meanwhile.
    ///
    /// openraft's own transfer ends the followers' promises early, and older releases lack it. So this function stops proposals, lets `to`
    /// catch up, and sends nothing until our lease has expired and every follower may vote again. Only then does it ask `to` to campaign,
    /// which is before any other follower would. If `to` is not elected in time and we still lead, we resume leading.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn transfer(&self, to: MemberId) -> Result<(), MemberError> {
        self.must_lead()?;
        if to == self.inner.me {
            return Ok(());
        }
        let target = self.must_be_member(to)?;
        if !target.voter {
            return Err(MemberError::NotAVoter(to));
        }
        let _guard = TransferGuard::begin(self)?;
        let vote = self.inner.raft.metrics().borrow_watched().vote;
        self.await_catch_up(to).await?;
        self.inner.network.sender.set_muted(true);
        self.wait_for_promises().await;

        let limit = Millis(self.inner.timing.election_max.0.saturating_mul(ELECTION_WAITS));
        let not_elected = MemberError::NotElected { to, waited: limit };
        if let Err(error) = self.request_campaign(&target, vote).await {
            tracing::warn!(%to, error = &error as &dyn std::error::Error, "cannot transfer leadership");
            return Err(not_elected);
        }
        self.wait(limit, |metrics| metrics.vote != vote && metrics.current_leader.is_some()).await;
        let is_elected = self.inner.raft.metrics().borrow_watched().current_leader == Some(to.0);
        if is_elected { Ok(()) } else { Err(not_elected) }
    }

    /// Waits until `to` has the whole log, as long as it makes progress. With one entry less it would not get our vote.
    async fn await_catch_up(&self, to: MemberId) -> Result<(), MemberError> {
        // Proposals that began before the transfer reach the Raft core before our question does.
        drop(self.inner.appending.write().await);
        self.inner
            .raft
            .with_raft_state(|_| ())
            .await
            .map_err(|fatal| MemberError::Fatal(fatal.to_string()))?;
        // The metrics may not show the newest entry yet.
        let last = self.inner.network.tail.last_index();

        let (timing, began) = (self.inner.timing, boottime());
        let limit = Millis(timing.election_max.0.saturating_mul(2));
        let lacks = || behind(&self.inner.raft.metrics().borrow_watched(), to);
        loop {
            let (round_began, lacked) = (boottime(), lacks());
            if self.wait(limit, |metrics| metrics.last_log_index >= last && behind(metrics, to) == 0).await {
                return self.must_lead();
            }
            let has_advanced =
                lacks() < lacked || self.inner.network.peers.last_progress(to.0) > Some(round_began);
            if !has_advanced || boottime().since(began) >= timing.propose_limit {
                return Err(MemberError::Behind { id: to, behind: lacks() });
            }
        }
    }

    /// Asks `target` to campaign, unless an election has begun. A busy or distant member got our last call late and refuses at first, so
    /// it is asked again.
    async fn request_campaign(&self, target: &Member, vote: RaftVote) -> Result<(), PeerCallError> {
        let (timing, address) = (self.inner.timing, target.to_address());
        let (until, limit) = (boottime() + timing.election_max, Duration::from_millis(timing.election_max.0));
        while self.inner.raft.metrics().borrow_watched().vote == vote {
            match self.inner.network.campaign(target.id.0, &address, Vote::from(vote), limit).await {
                Err(PeerCallError::Failed { .. }) if boottime() < until => {
                    tokio::time::sleep(Duration::from_millis(timing.heartbeat.0.div_ceil(4))).await;
                }
                // The member may still have heard the request, and its election is awaited.
                Err(PeerCallError::TimedOut { .. }) => break,
                result => return result,
            }
        }
        Ok(())
    }

    /// Stops heartbeats until the other members have elected a leader, or have had time to do so. Use it when no successor can catch up.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn resign(&self) -> Result<(), MemberError> {
        self.must_lead()?;
        let _guard = TransferGuard::begin(self)?;
        self.inner.network.sender.set_muted(true);
        let limit = Millis(self.inner.timing.election_max.0.saturating_mul(6));
        match self.wait(limit, |metrics| !metrics.state.is_leader()).await {
            true => Ok(()),
            false => {
                Err(MemberError::OutcomeUnknown { reason: format!("nobody was elected within {limit}") })
            }
        }
    }

    async fn wait(&self, limit: Millis, until: impl Fn(&Metrics) -> bool + Send) -> bool {
        let limit = Some(Duration::from_millis(limit.0));
        self.inner.raft.wait(limit).metrics(until, "leadership is handed over").await.is_ok()
    }

    /// Returns when our longest lease has expired and every follower may vote again: `election_max` after our last call, plus one
    /// heartbeat for delivery and processing.
    async fn wait_for_promises(&self) {
        let timing = self.inner.timing;
        loop {
            let sent = self.inner.network.sender.last_sent();
            let end = self.inner.gate.promised().max(sent + timing.election_max + timing.heartbeat);
            let now = boottime();
            if now >= end {
                return;
            }
            tokio::time::sleep(Duration::from_millis(end.since(now).0)).await;
        }
    }
}

/// Whether openraft refused a change only because no majority has answered lately, or none has stored this leader's first entry yet.
fn is_too_early(error: &ClientWriteError<Types>) -> bool {
    lacks_quorum(error)
        || matches!(
            error,
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_))
        )
}

fn member_error(error: ClientWriteError<Types>, me: MemberId) -> MemberError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
            MemberError::OutcomeUnknown { reason: "this member lost leadership during the change".to_owned() }
        }
        ClientWriteError::PreconditionFailed(_) => MemberError::Busy,
        ClientWriteError::ChangeMembershipError(error) => match error {
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
                MemberError::Busy
            }
            ChangeMembershipError::EmptyMembership(_) => MemberError::LastVoter(me),
            ChangeMembershipError::LearnerNotFound(missing) => {
                MemberError::NotAMember(MemberId(missing.node_id))
            }
            // None of our changes causes these.
            ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::NodeMetadataChanged(_)
            | ChangeMembershipError::UnprovenReadWriteIntersection(_)
            | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
            | ChangeMembershipError::UserDefined(_) => {
                MemberError::OutcomeUnknown { reason: error.to_string() }
            }
        },
    }
}

/// How many entries `id` lacks, as far as the leader knows.
fn behind(metrics: &Metrics, id: MemberId) -> u64 {
    let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
    let replicated = metrics.replication.as_ref().and_then(|members| members.get(&id.0).copied().flatten());
    next(metrics.last_log_index).saturating_sub(next(replicated.map(|last| last.index)))
}

/// While this guard lives, the member proposes nothing and issues no lease. Dropping it also re-enables heartbeats.
struct TransferGuard<'a> {
    store: &'a Store,
}

impl<'a> TransferGuard<'a> {
    fn begin(store: &'a Store) -> Result<TransferGuard<'a>, MemberError> {
        match store.inner.transferring.swap(true, Ordering::SeqCst) {
            true => Err(MemberError::Busy),
            false => Ok(TransferGuard { store }),
        }
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.store.inner.network.sender.set_muted(false);
        self.store.inner.transferring.store(false, Ordering::SeqCst);
    }
}
