//! Detects whether this member or a peer is an old copy (its store was rolled back), is a clone, or was removed from the cluster.
//!
//! Raft is safe only if a voter forgets nothing and exists once. The statuses of every handshake (`peer_status.rs`) are checked here,
//! and the result decides what may reach openraft. `handshake.rs` keeps the statuses current and recovers an old copy.

use crate::base::frame::{AppendRequest, Purpose};
use crate::base::peer_status::{IncarnationLog, PeerPosition, PeerStatus, Watermark};
use crate::base::time;
use crate::base::types::{LogId, Metrics, MetricsWatch};
use crate::safety::connectivity::{self, DialState};
use crate::storage::disk::{DiskError, RaftDisk};
use crate::storage::machine::SharedState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, MutexGuard};
use policies::{MemberId, causes};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a member's status stays valid: three handshake intervals.
const STATUS_AGE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of one-way peers reported in a status: all peers in a cluster of seven.
const ONE_WAY_MAX: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberIssue {
    /// The member's store was rolled back, so the member does not vote.
    OldCopy,
    /// The member's store was rolled back, and confirmed changes may be lost. Before the rollback was detected, the member may have helped
    /// to elect a leader that lacks those changes. Or only nodes knew of the lost data, so other members may have been rolled back too.
    FoundLate,
    /// The member has committed entries that the leader lacks.
    Diverged,
    /// A second process connects under the member's id, from this address.
    Clone {
        from: String,
    },
    Removed,
    /// The member's wall clock differs from the cluster's time.
    Clock {
        ahead_ms: i64,
    },
    /// A write to the member's store neither completes nor fails.
    DiskHangs,
    /// The member connects to these peers, but they cannot connect to it.
    NoIncoming {
        from: Vec<MemberId>,
        reason: String,
    },
    /// The peers connect to the member, but it cannot connect to them.
    NoOutgoing {
        reason: String,
    },
}

impl MemberIssue {
    /// Whether the member is excluded from quorums while this lasts.
    pub fn excludes_from_quorum(&self) -> bool {
        match self {
            MemberIssue::OldCopy | MemberIssue::Diverged | MemberIssue::Removed | MemberIssue::DiskHangs => {
                true
            }
            MemberIssue::FoundLate
            | MemberIssue::Clone { .. }
            | MemberIssue::Clock { .. }
            | MemberIssue::NoIncoming { .. }
            | MemberIssue::NoOutgoing { .. } => false,
        }
    }
}

/// Why a call or connection is rejected.
#[derive(Debug, thiserror::Error)]
pub enum Ineligible {
    #[error(
        "this member was rolled back; it takes part again once it has heard every other voter and caught up"
    )]
    OldCopy,
    #[error("this member has just started and first lets the nodes check that its data is current")]
    StartupGrace,
    #[error("this member has confirmed changes that the leader has lost; see `hactl status`")]
    Diverged,
    #[error("{0} was removed from the cluster; stop it and delete its directory")]
    Removed(MemberId),
    #[error("another process already runs as {0} at that member's address; stop this clone")]
    Clone(MemberId),
    #[error("cannot use the store: {0}")]
    Disk(String),
}

impl From<DiskError> for Ineligible {
    fn from(error: DiskError) -> Self {
        Ineligible::Disk(causes(&error))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryStage {
    Current,
    /// This member's store was rolled back. The member is collecting the other voters' log positions, and rejects leaders and candidates.
    CollectingPositions(BTreeMap<u64, PeerPosition>),
    /// This member's store was rolled back, but its term is now above any term that it can have forgotten. The member follows a leader, and
    /// votes only for a candidate whose log reaches this position.
    CatchingUp(Option<LogId>),
}

#[derive(Debug, Default)]
struct PeerState {
    /// The incarnation (process) that responds at the peer's address. Only this incarnation's status is authoritative.
    incarnation: Option<u64>,
    /// The peer's last status, with the clocks as offsets from our CLOCK_BOOTTIME.
    status: Option<(PeerStatus, Instant)>,
    /// A different incarnation that connected under this peer's id, and whether `incarnation` has responded since. If it has, the caller is
    /// a clone and not a restarted peer.
    caller: Option<(u64, bool)>,
    /// Like `caller`, for an incarnation whose hello was refused because it looked like a clone.
    refused: Option<(u64, bool)>,
    clone: Option<(String, Instant)>,
    /// The first of the peer's incarnations that we saw. `echoed` is the first of our watermarks that the peer echoed.
    first_incarnation: Option<u64>,
    echoed: Option<Watermark>,
    heartbeats: Option<SocketAddr>,
    dialing: DialState,
}

#[derive(Debug)]
pub(crate) struct DetectorState {
    pub(crate) incarnations: IncarnationLog,
    pub(crate) stage: RecoveryStage,
    pub(crate) seen: BTreeMap<u64, Watermark>,
    pub(crate) copied: bool,
    pub(crate) suspects_loss: bool,
    pub(crate) heartbeats: Option<SocketAddr>,
    pub(crate) is_capable: bool,
    leader_last_seen: Instant,
    diverged: bool,
    steady: i64,
    peers: BTreeMap<u64, PeerState>,
}

#[derive(Debug)]
pub(crate) struct RollbackDetector {
    pub(crate) me: u64,
    pub(crate) incarnation: u64,
    pub(crate) disk: Arc<RaftDisk>,
    created_at: Option<u64>,
    /// The end of the log when this process started.
    opened_with: Option<LogId>,
    grace_until: Instant,
    /// A restarted member does not stand for election before this time (`store::campaign_later`).
    pub(crate) stands_from: Instant,
    state: SharedState,
    /// Set before the first handshake.
    pub(crate) metrics: OnceLock<MetricsWatch>,
    inner: Mutex<DetectorState>,
    writing: tokio::sync::Mutex<()>,
    /// Triggers an immediate round of handshakes.
    pub(crate) handshake_now: Notify,
    pub(crate) changed: watch::Sender<()>,
}

impl RollbackDetector {
    pub(crate) fn open(
        me: u64,
        disk: Arc<RaftDisk>,
        state: SharedState,
        created_at: Option<u64>,
        startup_grace: Duration,
        stands_after: Duration,
    ) -> Result<Self, DiskError> {
        let (incarnations, opened_with) = (disk.incarnations()?, disk.bounds()?.last);
        let inner = DetectorState {
            stage: if incarnations.old_copy {
                RecoveryStage::CollectingPositions(BTreeMap::new())
            } else {
                RecoveryStage::Current
            },
            seen: incarnations.seen.clone(),
            copied: incarnations.copied
                || incarnations.born.zip(created_at).is_some_and(|(was, is)| was != is),
            suspects_loss: incarnations.suspects_loss,
            is_capable: true,
            leader_last_seen: Instant::now(),
            diverged: false,
            heartbeats: None,
            steady: time::system(),
            peers: BTreeMap::new(),
            incarnations,
        };
        let (metrics, writing, handshake_now) = Default::default();
        let (inner, changed) = (Mutex::new(inner), watch::Sender::new(()));
        Ok(RollbackDetector {
            me,
            incarnation: rand::random(),
            disk,
            created_at,
            opened_with,
            grace_until: Instant::now() + startup_grace,
            stands_from: Instant::now() + stands_after,
            state,
            metrics,
            inner,
            writing,
            handshake_now,
            changed,
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, DetectorState> {
        self.inner.lock()
    }

    /// Whether this member has just restarted, so that nodes may still echo watermarks that its disk lacks.
    pub(crate) fn in_startup_grace(&self) -> bool {
        Instant::now() < self.grace_until
    }

    fn raft<T: Default>(&self, inspect: impl FnOnce(&Metrics) -> T) -> T {
        self.metrics.get().map(|metrics| inspect(&metrics.0.borrow_watched())).unwrap_or_default()
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.raft(|it| it.membership_config.voter_ids().collect())
    }

    fn is_member(&self, id: u64) -> bool {
        self.raft(|it| it.membership_config.membership().get_node(&id).is_some())
    }

    fn applied(&self) -> Option<LogId> {
        self.raft(|it| it.last_applied.map(LogId::from))
    }

    pub(crate) fn is_removed(&self, id: u64) -> bool {
        !self.is_member(id) && self.state.read().retired.contains(&MemberId(id))
    }

    /// Updates the incarnation log. The change becomes visible only once it is on disk.
    pub(crate) async fn record(&self, change: impl FnOnce(&mut IncarnationLog)) -> Result<(), DiskError> {
        let _lock = self.writing.lock().await;
        let verified_time = self.state.read().verified_time.map(|time| time.0);
        let mut incarnations = {
            let inner = self.lock();
            let mut incarnations = inner.incarnations.clone();
            (incarnations.seen, incarnations.copied, incarnations.born) =
                (inner.seen.clone(), inner.copied, self.created_at);
            incarnations.old_copy = inner.stage != RecoveryStage::Current;
            incarnations.suspects_loss = inner.suspects_loss;
            incarnations.verified_upto = incarnations.verified_upto.max(verified_time);
            incarnations.found_late &= incarnations.old_copy || incarnations.suspects_loss;
            incarnations
        };
        change(&mut incarnations);
        if incarnations != self.lock().incarnations {
            self.disk.save_incarnations(&incarnations).await?;
            self.lock().incarnations = incarnations;
        }
        Ok(())
    }

    pub(crate) fn status_for(&self, peer: u64) -> PeerStatus {
        let removed_at = self.applied().filter(|_| self.is_removed(peer)).map(|it| it.index);
        let (leader_silence_ms, one_way) = (Some(self.leader_silence_ms()), self.one_way());
        let (inner, now) = (self.lock(), time::uptime());
        PeerStatus {
            incapable: !inner.is_capable,
            leader_silence_ms,
            disk_hangs: self.disk.hangs(),
            one_way,
            incarnation: self.incarnation,
            watermark: inner.incarnations.watermark(),
            yours: inner.seen.get(&peer).copied(),
            old_copy: inner.stage != RecoveryStage::Current,
            found_late: inner.incarnations.found_late,
            copied: inner.copied,
            diverged: inner.diverged,
            removed_at,
            witness: None,
            heartbeats: inner.heartbeats,
            steady: inner.steady.saturating_add(now),
            system: time::system().saturating_add(now),
        }
    }

    /// Processes the status in a hello, and returns ours for the welcome.
    pub(crate) async fn on_hello(
        &self,
        peer: u64,
        status: &PeerStatus,
        from: &str,
    ) -> Result<PeerStatus, Ineligible> {
        if self.is_removed(peer) {
            return Ok(self.status_for(peer));
        }
        self.admit_caller(peer, status.incarnation)
            .inspect_err(|_| self.note_clone(peer, status.incarnation, from))?;
        self.check(peer, status).await?;
        let mut ours = self.status_for(peer);
        if status.old_copy {
            // The old copy may have acknowledged entries that this leader is still writing (`tail.rs`), so wait for those writes.
            self.disk.append(&[]).await?;
            let (term, last) = (self.disk.vote()?.map_or(0, |vote| vote.term), self.disk.bounds()?.last);
            let first_met = self.lock().peers.get(&peer).and_then(|it| it.first_incarnation);
            ours.witness = Some(PeerPosition { term, last, voters: self.voters(), first_met });
        }
        let mut inner = self.lock();
        let peer_state = inner.peers.entry(peer).or_default();
        peer_state.dialing.record_inbound(Instant::now());
        if peer_state.incarnation != Some(status.incarnation) {
            peer_state.caller = Some((status.incarnation, false));
            self.handshake_now.notify_one();
        }
        self.store_status(&mut inner, peer, status);
        Ok(ours)
    }

    /// Processes a welcome and checks that the connection may be used. A connection for Raft calls is allowed only if we may lead. A
    /// connection for messages, which carry observations of nodes, is always allowed.
    pub(crate) async fn on_welcome(
        &self,
        peer: u64,
        status: Option<PeerStatus>,
        purpose: Purpose,
    ) -> Result<(), Ineligible> {
        if let Some(status) = status {
            self.accept_welcome_status(peer, &status).await?;
        }
        if purpose == Purpose::Message { Ok(()) } else { self.may_lead() }
    }

    /// Processes the status in a welcome, which comes from the member's own address.
    async fn accept_welcome_status(&self, peer: u64, status: &PeerStatus) -> Result<(), Ineligible> {
        self.check(peer, status).await?;
        let mut inner = self.lock();
        let peer_state = inner.peers.entry(peer).or_default();
        peer_state.incarnation = Some(status.incarnation);
        for other in [&mut peer_state.caller, &mut peer_state.refused] {
            *other = other
                .filter(|(incarnation, _)| *incarnation != status.incarnation)
                .map(|(incarnation, _)| (incarnation, true));
        }
        if let (RecoveryStage::CollectingPositions(positions), Some(witness)) =
            (&mut inner.stage, &status.witness)
        {
            positions.insert(peer, witness.clone());
        }
        self.store_status(&mut inner, peer, status);
        Ok(())
    }

    fn store_status(&self, inner: &mut DetectorState, peer: u64, status: &PeerStatus) {
        inner.copied &= status.copied || status.yours.is_none() || status.removed_at.is_some();
        let (peer_state, now) = (inner.peers.entry(peer).or_default(), time::uptime());
        let (steady, system) = (status.steady.saturating_sub(now), status.system.saturating_sub(now));
        (peer_state.first_incarnation, peer_state.echoed) =
            (peer_state.first_incarnation.or(Some(status.incarnation)), peer_state.echoed.or(status.yours));
        peer_state.status = Some((PeerStatus { steady, system, ..status.clone() }, Instant::now()));
        if peer_state.incarnation == Some(status.incarnation) {
            peer_state.heartbeats = status.heartbeats;
            let seen = inner.seen.entry(peer).or_default();
            if status.watermark.sequence > seen.sequence {
                *seen = status.watermark;
            }
        }
        self.changed.send_replace(());
    }

    /// Checks whether the peer's status shows that our store was rolled back.
    async fn check(&self, peer: u64, status: &PeerStatus) -> Result<(), DiskError> {
        let Some(lost) = status.yours.filter(|watermark| !self.lock().incarnations.covers(*watermark)) else {
            return Ok(());
        };
        self.record_rollback(lost, Some(MemberId(peer))).await
    }

    /// Like `check`, for a watermark that a node echoed. Ignores watermarks from a rollback that is already resolved or verified: a
    /// node that was unreachable may still echo them, and a hostile one may have held them back.
    pub(crate) async fn check_echo(&self, watermark: Watermark) -> Result<(), DiskError> {
        let is_known = {
            let inner = self.lock();
            let is_over = watermark.incarnation != self.incarnation
                && !matches!(inner.stage, RecoveryStage::CollectingPositions(_));
            let is_settled = |lost: Watermark| {
                watermark.sequence <= lost.sequence || watermark.incarnation == lost.incarnation && is_over
            };
            let is_verified = Some(watermark.sequence) <= inner.incarnations.verified_upto;
            is_verified
                || inner.incarnations.covers(watermark)
                || inner.incarnations.lost.is_some_and(is_settled)
        };
        if is_known { Ok(()) } else { self.record_rollback(watermark, None).await }
    }

    /// Records that this member was rolled back. `reported_by` is `None` if a node reported the rollback.
    async fn record_rollback(&self, lost: Watermark, reported_by: Option<MemberId>) -> Result<(), DiskError> {
        let is_new =
            std::mem::replace(&mut self.lock().stage, RecoveryStage::CollectingPositions(BTreeMap::new()))
                == RecoveryStage::Current;
        if is_new {
            tracing::warn!(
                "told_by" = %reported_by.map_or_else(|| "a node".to_owned(), |id| id.to_string()),
                "this member's data is older than what it once confirmed: it was rolled back or cloned. It does not vote \
                 until every other voter has answered and it has caught up"
            );
        }
        self.handshake_now.notify_one();
        let leadership = |last: Option<LogId>| last.map(|id| (id.term, id.member));
        let is_late = is_new && leadership(self.disk.bounds()?.last) != leadership(self.opened_with);
        self.record(|incarnations| {
            incarnations.record_rollback(lost, reported_by.is_none(), self.incarnation);
            incarnations.found_late |= is_late;
        })
        .await
    }

    /// If this rolled-back member is the only voter, it has no peer to catch up with, so this ends its recovery and sets `suspects_loss`.
    /// Does nothing if a member that the old store does not list has connected, because the cluster has then grown.
    pub(crate) fn resume_if_sole_voter(&self) {
        let RecoveryStage::CollectingPositions(positions) = self.lock().stage.clone() else { return };
        let (alone, callers) = (BTreeSet::from([self.me]), Vec::from_iter(self.lock().peers.keys().copied()));
        if !self.in_startup_grace()
            && self.voters() == alone
            && positions.values().all(|it| it.voters.is_subset(&alone))
            && callers.into_iter().all(|id| self.is_member(id) || self.is_removed(id))
        {
            let mut inner = self.lock();
            (inner.stage, inner.suspects_loss) = (RecoveryStage::Current, true);
        }
    }

    /// Sets `suspects_loss` if our rollback is unexplained. Call it once every other voter has reported its position.
    pub(crate) async fn assess_rollback(
        &self,
        positions: &BTreeMap<u64, PeerPosition>,
    ) -> Result<(), DiskError> {
        {
            let mut inner = self.lock();
            let echoed = Vec::from_iter(inner.peers.values().filter_map(|it| it.echoed));
            if !inner.incarnations.is_unexplained(&echoed, positions) {
                return Ok(());
            }
            inner.suspects_loss = true;
        }
        self.record(|incarnations| (incarnations.found_late, incarnations.lost_by_node) = (true, false)).await
    }

    /// Rejects a caller that is a clone: a second process besides the one at the member's address.
    pub(crate) fn admit_caller(&self, peer: u64, incarnation: u64) -> Result<(), Ineligible> {
        if self.lock().peers.get(&peer).is_none_or(|it| it.caller != Some((incarnation, true))) {
            return Ok(());
        }
        // Recheck at once who responds at the member's address: the clone may have taken the address over.
        self.handshake_now.notify_one();
        Err(Ineligible::Clone(MemberId(peer)))
    }

    /// Reports a clone only if it keeps connecting, because late packets of a restarted process look like a clone once.
    fn note_clone(&self, peer: u64, incarnation: u64, from: &str) {
        let mut inner = self.lock();
        let peer_state = inner.peers.entry(peer).or_default();
        if peer_state.refused == Some((incarnation, true)) {
            let host = from.rsplit_once(':').map_or(from, |(host, _)| host);
            peer_state.clone = Some((host.to_owned(), Instant::now()));
        } else {
            peer_state.refused = Some((incarnation, false));
        }
    }

    /// Whether we may campaign and lead.
    pub(crate) fn may_lead(&self) -> Result<(), Ineligible> {
        self.may_vote(None)?;
        if self.lock().stage == RecoveryStage::Current { Ok(()) } else { Err(Ineligible::OldCopy) }
    }

    /// Whether we may vote for a candidate whose log ends at `last`.
    pub(crate) fn may_vote(&self, last: Option<LogId>) -> Result<(), Ineligible> {
        self.may_follow()?;
        if self.is_dismissed() {
            return Err(Ineligible::Removed(MemberId(self.me)));
        }
        match self.lock().stage {
            RecoveryStage::CatchingUp(bound) if last < bound => Err(Ineligible::OldCopy),
            RecoveryStage::CatchingUp(_) | RecoveryStage::CollectingPositions(_) | RecoveryStage::Current => {
                Ok(())
            }
        }
    }

    pub(crate) fn may_follow(&self) -> Result<(), Ineligible> {
        let inner = self.lock();
        match inner.stage {
            _ if inner.diverged => Err(Ineligible::Diverged),
            RecoveryStage::CollectingPositions(_) => Err(Ineligible::OldCopy),
            RecoveryStage::CatchingUp(_) | RecoveryStage::Current => Ok(()),
        }
    }

    /// Checks whether we may accept an append, and marks this member as diverged if the append contradicts our last applied entry. A leader
    /// whose leadership is at least as new as that entry must have the entry. It can lack the entry only if a rollback went unnoticed at its
    /// election.
    pub(crate) fn admit_append(&self, append: &AppendRequest) -> Result<(), Ineligible> {
        self.lock().leader_last_seen = Instant::now();
        let is_newer = |it: &LogId| (append.vote.term, append.vote.member) >= (it.term, it.member);
        if let Some(applied) = self.applied().filter(is_newer) {
            let mut ids = append.previous.into_iter().chain(append.entries.iter().map(|entry| entry.id));
            let replaces = |id: LogId| {
                id.index <= applied.index && id > applied || id.index == applied.index && id != applied
            };
            if ids.any(replaces) && !std::mem::replace(&mut self.lock().diverged, true) {
                self.handshake_now.notify_one();
            }
        }
        self.may_follow()
    }

    /// Whether a member with a newer applied state reports that we were removed.
    fn is_dismissed(&self) -> bool {
        let applied = self.applied().map(|it| it.index);
        self.lock()
            .peers
            .values()
            .filter_map(|it| it.status.as_ref())
            .any(|(status, _)| status.removed_at > applied)
    }

    /// Time since the last contact with a leader; 0 on a leader.
    pub(crate) fn leader_silence_ms(&self) -> u64 {
        let leads = self.raft(|it| it.state.is_leader());
        let mut inner = self.lock();
        if leads && !self.disk.hangs() {
            inner.leader_last_seen = Instant::now();
        }
        u64::try_from(inner.leader_last_seen.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn status_of(&self, id: u64, age_max: Duration) -> Option<PeerStatus> {
        let inner = self.lock();
        let (status, at) = inner.peers.get(&id)?.status.as_ref()?;
        (at.elapsed() < age_max).then(|| status.clone())
    }

    /// Whether we can connect to the peer and its status shows that it could lead.
    pub(crate) fn is_capable(&self, id: u64) -> bool {
        let is_sound = |it: PeerStatus| !(it.incapable || it.disk_hangs || it.old_copy || it.diverged);
        self.status_of(id, STATUS_AGE_MAX).is_some_and(is_sound)
            && self.lock().peers.get(&id).is_some_and(|it| !it.dialing.fails())
    }

    /// Records the result of a connection attempt.
    pub(crate) fn dialed(&self, peer: u64, error: Option<String>) {
        self.lock().peers.entry(peer).or_default().dialing.record_attempt(error, Instant::now());
    }

    pub(crate) fn message_from(&self, peer: u64) {
        self.lock().peers.entry(peer).or_default().dialing.record_inbound(Instant::now());
    }

    pub(crate) fn one_way(&self) -> BTreeMap<u64, String> {
        let (inner, now) = (self.lock(), Instant::now());
        let failing =
            inner.peers.iter().filter_map(|(id, it)| Some((*id, it.dialing.one_way(now)?.to_owned())));
        failing.take(ONE_WAY_MAX).collect()
    }

    pub(crate) fn heartbeats_of(&self, id: u64) -> Option<SocketAddr> {
        let inner = self.lock();
        if id == self.me { inner.heartbeats } else { inner.peers.get(&id)?.heartbeats }
    }

    /// Reads the wall clock, and returns the cluster's time as an offset from CLOCK_BOOTTIME.
    pub(crate) fn time(&self) -> i64 {
        let voters = self.voters();
        let mut inner = self.lock();
        let statuses = voters.iter().filter_map(|id| inner.peers.get(id)?.status.as_ref());
        let others: Vec<i64> = statuses.map(|(status, _)| status.steady).collect();
        inner.steady = time::follow(inner.steady, time::system(), &others);
        time::agreed(inner.steady, &others)
    }

    pub(crate) fn issues(&self) -> Vec<(MemberId, MemberIssue)> {
        let (agreed, now, is_dismissed) = (self.time(), time::uptime(), self.is_dismissed());
        let own = self.status_for(self.me);
        let mut statuses = vec![(self.me, PeerStatus { system: own.system.saturating_sub(now), ..own })];
        let mut found = Vec::from_iter(is_dismissed.then_some((self.me, MemberIssue::Removed)));
        for (id, peer) in &self.lock().peers {
            let is_recent = |at: &Instant| at.elapsed() < STATUS_AGE_MAX;
            statuses
                .extend(peer.status.clone().filter(|(_, at)| is_recent(at)).map(|(status, _)| (*id, status)));
            let clone = peer.clone.clone().filter(|(_, at)| is_recent(at));
            found.extend(clone.map(|(from, _)| (*id, MemberIssue::Clone { from })));
        }
        let mut one_way = BTreeMap::new();
        for (id, mut status) in statuses.into_iter().filter(|(id, _)| *id == self.me || self.is_member(*id)) {
            status.one_way.retain(|peer, _| self.is_member(*peer));
            one_way.insert(id, status.one_way);
            found.extend(status.disk_hangs.then_some((id, MemberIssue::DiskHangs)));
            found.extend(status.old_copy.then_some((id, MemberIssue::OldCopy)));
            found.extend(status.found_late.then_some((id, MemberIssue::FoundLate)));
            found.extend(status.diverged.then_some((id, MemberIssue::Diverged)));
            let ahead_ms = status.system.saturating_sub(agreed);
            found.extend(
                (!time::agree(status.system, agreed)).then_some((id, MemberIssue::Clock { ahead_ms })),
            );
        }
        found.extend(connectivity::issues(&one_way, self.raft(|it| it.membership_config.nodes().count())));
        found.into_iter().map(|(id, issue)| (MemberId(id), issue)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::{Cluster, until};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_with_another_time_takes_the_majoritys() {
        let cluster = Cluster::new(3).await;
        let (one, three) = (&cluster.node(1).store, &cluster.node(3).store);
        let right = one.time_offset();
        for id in [1, 2] {
            three.reach(&cluster.node(id).member()).await.unwrap();
        }
        three.detector().lock().steady += 3_600_000;
        assert!(time::agree(three.time_offset(), right));
        until("its steady clock has followed", || time::agree(three.detector().lock().steady, right)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_process_that_calls_after_its_refusal_is_reported_as_a_clone() {
        let cluster = Cluster::new(1).await;
        let detector = cluster.node(1).store.detector();
        let status = |incarnation| PeerStatus { incarnation, ..PeerStatus::default() };
        let mut reported = vec![];
        for _ in 0..3 {
            let is_refused = detector.on_hello(2, &status(7), "elsewhere:1").await.is_err();
            reported.push((
                is_refused,
                detector.issues().iter().any(|(_, it)| matches!(it, MemberIssue::Clone { .. })),
            ));
            detector.accept_welcome_status(2, &status(8)).await.unwrap();
        }
        assert_eq!(reported, [(false, false), (true, false), (true, true)]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_jump_of_the_only_wall_clock_is_reported_and_not_followed() {
        let cluster = Cluster::new(1).await;
        let store = &cluster.node(1).store;
        let before = store.time_offset() - 3_600_000;
        store.detector().lock().steady = before;
        assert_eq!(store.time_offset(), before);
        assert!(matches!(store.issues()[..], [(_, MemberIssue::Clock { ahead_ms: 3_599_000..3_601_000 })]));
    }
}
