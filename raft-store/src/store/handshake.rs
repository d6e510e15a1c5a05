//! Keeps the members' statuses current, and brings an old copy (a member whose store was rolled back) back into the cluster.
//!
//! Statuses are exchanged on connections that only perform a handshake. An idle member opens such connections every 10 s.

use crate::base::event::StoreEvent;
use crate::base::frame::Purpose;
use crate::base::peer_status::{Watermark, bound};
use crate::base::types::Vote;
use crate::net::link;
use crate::net::peers::Peers;
use crate::safety::rollback::{Ineligible, MemberIssue, RecoveryStage, RollbackDetector};
use crate::storage::machine::Raft;
use crate::store::{Store, candidacy};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use policies::{LogIndex, MemberId};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How often a watermark is recorded for the other members. If lower, there are more fsyncs and handshakes.
const WATERMARK_EVERY: Duration = Duration::from_secs(1);
/// Minimum interval between two watermarks published to the nodes. A rollback can go unnoticed if it goes back less than this interval plus
/// one heartbeat. A lower value causes more fsyncs while the log grows, and sequence numbers could overtake the range that `survivor.rs`
/// skips.
const PROMPT_WATERMARK_PAUSE: Duration = Duration::from_millis(200);
/// The handshake interval when nothing changes. Bounds the age of other members' clock readings.
const HANDSHAKE_EVERY: Duration = Duration::from_secs(10);
/// Minimum interval between two rounds of handshakes, whatever triggers them.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs until it is dropped, or until it reports a fatal error.
pub(crate) async fn run(raft: Raft, peers: Arc<Peers>, events: mpsc::UnboundedSender<StoreEvent>) {
    if let Err(reason) = exchange_loop(&raft, &peers).await {
        // Fails only when the supervisor has dropped its end, at shutdown.
        drop(events.send(StoreEvent::Fatal(reason.to_string())));
    }
}

async fn exchange_loop(raft: &Raft, peers: &Peers) -> Result<(), Ineligible> {
    let detector = &peers.registry.detector;
    let (mut marked, mut announced, mut last_round) = (None, Default::default(), Instant::now());
    let (mut is_requested, mut abstains) = (true, false);
    let mut handshakes = JoinSet::new();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        detector.resume_if_sole_voter();
        let fit = detector.may_lead();
        if fit.is_err() != abstains {
            peers.retain(|_| abstains);
        }
        abstains = fit.is_err();
        candidacy::update(raft, detector);
        // A leader that may no longer lead exits, because openraft cannot be made to step down. After the restart this member is a follower.
        if metrics.state == ServerState::Leader {
            fit?;
        }
        advance_recovery(raft, detector).await?;
        // Ignore uncommitted votes: a candidate without a quorum raises its term forever, and nothing relies on that.
        let position = Some((metrics.last_log_index, metrics.vote.committed.then_some(metrics.vote)));
        let has_moved = std::mem::replace(&mut marked, position) != position;
        detector
            .record(|log| {
                if has_moved {
                    log.advance(detector.incarnation);
                }
            })
            .await?;
        let own = detector.issues().into_iter().filter(|(id, _)| id.0 == detector.me);
        let own: Vec<_> = own.map(|(_, issue)| discriminant(&issue)).collect();
        let own = (own, Vec::from_iter(detector.one_way().into_keys()));
        let is_old = detector.lock().stage != RecoveryStage::Current;
        // Other members may be unable to reach an incapable member, so it connects to them itself to learn who leads and who could lead.
        let must_connect = is_requested || !detector.lock().is_capable;
        if must_connect || has_moved || is_old || own != announced || last_round.elapsed() >= HANDSHAKE_EVERY
        {
            (announced, last_round) = (own, Instant::now());
            for (id, address) in metrics.membership_config.nodes().filter(|(id, _)| **id != detector.me) {
                let route = peers.route(*id, &address.peer, Purpose::Message, Duration::ZERO);
                // Ignore errors here: the regular links report a member that cannot be reached.
                handshakes.spawn(async move { drop(link::connect(&route).await) });
            }
        }
        detector.changed.send_replace(());
        sleep(PAUSE).await;
        while handshakes.try_join_next().is_some() {}
        let rest = if is_old { Duration::ZERO } else { WATERMARK_EVERY - PAUSE };
        // Persist the results of the handshakes now, not a second later.
        detector.record(|_| {}).await?;
        is_requested = timeout(rest, detector.handshake_now.notified()).await.is_ok();
    }
}

/// Advances a rolled-back member to its next recovery stage, if possible.
async fn advance_recovery(raft: &Raft, detector: &RollbackDetector) -> Result<(), Ineligible> {
    let stage = detector.lock().stage.clone();
    let next = match &stage {
        RecoveryStage::Current => return Ok(()),
        RecoveryStage::CollectingPositions(_) if detector.in_startup_grace() => return Ok(()),
        RecoveryStage::CollectingPositions(positions) => {
            let Some((term, last)) = bound(detector.me, positions) else { return Ok(()) };
            detector.assess_rollback(positions).await?;
            // Vote for nobody in a new term. This prevents a second vote in an old term, and deposes a leader that still counts on entries
            // that we lost.
            let vote = Vote { term: term.saturating_add(1), member: 0, committed: false };
            let request = VoteRequest::new(vote.into(), detector.disk.bounds()?.last.map(Into::into));
            // A dead core is reported by `store::watch`.
            if !raft.vote(request).await.is_ok_and(|response| Vote::from(response.vote) >= vote) {
                return Ok(());
            }
            RecoveryStage::CatchingUp(last)
        }
        RecoveryStage::CatchingUp(last) if detector.disk.bounds()?.last >= *last => RecoveryStage::Current,
        RecoveryStage::CatchingUp(_) => return Ok(()),
    };
    let mut inner = detector.lock();
    if inner.stage == stage {
        if next == RecoveryStage::Current {
            tracing::info!("this member has caught up and votes again");
        }
        inner.stage = next;
    }
    Ok(())
}

impl Store {
    pub(crate) fn detector(&self) -> &RollbackDetector {
        &self.inner.network.peers.registry.detector
    }

    /// Persists a new watermark now, together with any unsaved watermarks of other members.
    pub async fn save_watermark(&self) {
        let detector = self.detector();
        if let Err(error) = detector.record(|log| log.advance(detector.incarnation)).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot record this member's progress");
        }
    }

    /// Persists a watermark after each change of the log, at once or after a short pause. Runs until the store is dropped.
    pub async fn save_watermarks_promptly(&self) {
        let mut metrics = self.inner.raft.metrics();
        let mut marked = None;
        loop {
            let position = {
                let now = metrics.borrow_and_update();
                Some((now.last_log_index, now.last_applied))
            };
            if std::mem::replace(&mut marked, position) != position {
                self.save_watermark().await;
                self.detector().changed.send_replace(());
                sleep(PROMPT_WATERMARK_PAUSE).await;
            } else if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// The newest persisted watermark of this process. [`Store::status_changes`] signals a new one.
    pub fn own_watermark(&self) -> Option<Watermark> {
        Some(self.detector().lock().incarnations.watermark())
            .filter(|watermark| watermark.incarnation == self.detector().incarnation)
    }

    /// Checks a watermark that a node echoed. The caller must have verified that this member created it.
    pub async fn check_echoed_watermark(&self, watermark: Watermark) {
        if let Err(error) = self.detector().check_echo(watermark).await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot record that this member was rolled back"
            );
        }
    }

    /// Sets the flag that means: confirmed changes may be lost, and the Raft log does not record that yet. While the flag is set, no lease
    /// is issued. The flag survives a restart.
    pub fn set_suspects_loss(&self, suspects_loss: bool) {
        self.detector().lock().suspects_loss = suspects_loss;
        self.detector().handshake_now.notify_one();
    }

    /// See [`Store::set_suspects_loss`]. The store can also set the flag by itself.
    pub fn suspects_loss(&self) -> bool {
        self.detector().lock().suspects_loss
    }

    /// The current issues of this member and of the members that it is in contact with.
    pub fn issues(&self) -> Vec<(MemberId, MemberIssue)> {
        self.detector().issues()
    }

    /// Signals whenever [`Store::issues`] or [`Store::time_offset`] may have changed, and once a second.
    pub fn status_changes(&self) -> watch::Receiver<()> {
        self.detector().changed.subscribe()
    }

    /// The cluster's time of day minus CLOCK_BOOTTIME, in milliseconds (`time.rs`).
    pub fn time_offset(&self) -> i64 {
        self.detector().time()
    }

    /// Whether the store files of this member and of all members seen so far are copies. The whole cluster may then be out of date, so no
    /// lease is issued until [`Store::accept_copy`] is called.
    pub fn is_copy(&self) -> bool {
        self.detector().lock().copied
    }

    /// Clears [`Store::is_copy`]. Call it once the log records that the state may be out of date.
    pub fn accept_copy(&self) {
        self.detector().lock().copied = false;
        self.detector().handshake_now.notify_one();
    }

    /// Announces this member's heartbeat address to the other members.
    pub fn announce(&self, heartbeats: Option<SocketAddr>) {
        self.detector().lock().heartbeats = heartbeats;
        self.detector().handshake_now.notify_one();
    }

    /// Returns the index of the membership entry, and the address that each member has announced since this process started.
    pub fn heartbeat_addresses(&self) -> (LogIndex, BTreeMap<MemberId, Option<SocketAddr>>) {
        let members = Arc::clone(&self.inner.raft.metrics().borrow_watched().membership_config);
        let addresses = members.nodes().map(|(id, _)| (MemberId(*id), self.detector().heartbeats_of(*id)));
        (LogIndex(members.log_id().map_or(0, |id| id.index)), addresses.collect())
    }

    /// True for a member that an operator has removed.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.detector().is_removed(id.0)
    }
}
