//! Decides whether this member stands for election, and tracks which other members could lead.
//!
//! The supervisor reports whether the member could do a leader's job ([`Store::set_capable`]). An incapable member still votes, but
//! stands only as a last resort, when a majority has had no leader for a while. Safety never depends on this.

use crate::base::clock::boottime;
use crate::safety::rollback::RollbackDetector;
use crate::storage::machine::Raft;
use crate::store::Store;
use policies::{MemberId, Millis};
use std::time::Duration;
use tokio::time::Instant;

/// An incapable member stands for election after this long without a leader; that is time for several elections. With a lower value, the
/// member competes with capable members. With a higher one, the cluster is leaderless for longer when only an incapable member can win.
const LAST_RESORT_AFTER: Duration = Duration::from_secs(3);
/// Maximum age of a peer's status for the last-resort decision. An incapable member exchanges statuses every second.
const STATUS_AGE_MAX: Duration = Duration::from_secs(2);
/// How long entries may wait for a majority, while nothing of them arrives anywhere, before the leader counts as unable to commit. With a
/// lower value, a link has no time to try smaller packets (`net/pace.rs`). With a higher one, a failover waits longer.
const COMMIT_MAX: Millis = Millis(3000);

/// Enables or disables openraft's election timer.
pub(crate) fn update(raft: &Raft, detector: &RollbackDetector) {
    let is_wanted = detector.lock().is_capable || is_last_resort(detector);
    let stands = Instant::now() >= detector.stands_from && detector.may_lead().is_ok() && is_wanted;
    raft.runtime_config().elect(stands);
}

fn is_last_resort(detector: &RollbackDetector) -> bool {
    let voters = detector.voters();
    let has_no_leader = |silence_ms: u64| Duration::from_millis(silence_ms) >= LAST_RESORT_AFTER;
    // Earlier releases do not report `leader_silence_ms`; such members count as having no leader.
    let others = voters.iter().filter_map(|id| detector.status_of(*id, STATUS_AGE_MAX));
    let others = others.filter(|status| status.leader_silence_ms.is_none_or(has_no_leader)).count();
    voters.len() == 1 || has_no_leader(detector.leader_silence_ms()) && (others + 1) * 2 > voters.len()
}

impl Store {
    /// Sets whether this member could do a leader's job. Initially true.
    pub fn set_capable(&self, is_capable: bool) {
        self.detector().lock().is_capable = is_capable;
        update(&self.inner.raft, self.detector());
        self.detector().handshake_now.notify_one();
    }

    /// The other voters that this member can connect to and that report being able to lead.
    pub fn capable_voters(&self) -> Vec<MemberId> {
        self.voters().into_iter().filter(|id| self.detector().is_capable(id.0)).collect()
    }

    /// Whether this member leads and a majority acknowledges its heartbeats but not its entries, as on a path that drops large packets.
    /// Call it several times a second.
    pub fn cannot_commit(&self) -> bool {
        let (progress, voters) = (self.progress(), self.voters());
        let has = |id: &MemberId| progress.replicated.get(id).copied();
        let mut reached =
            Vec::from_iter(voters.iter().map(|id| if *id == self.me() { progress.last } else { has(id) }));
        reached.sort_unstable();
        let committed = reached.get(voters.len().saturating_sub(1) / 2).copied().flatten();
        let waits = committed < progress.last && self.is_leader();
        let mut waiting = self.inner.uncommitted.lock();
        *waiting = waiting.filter(|(index, _)| waits && *index == committed);
        let since = waits.then(|| waiting.get_or_insert((committed, boottime())).1);
        // Require a majority of recent heartbeat acknowledgements. This excludes followers with slow disks, which acknowledge neither
        // entries nor heartbeats.
        let recently = |id: &&MemberId| {
            self.inner
                .gate
                .acknowledged(id.0)
                .is_some_and(|at| boottime() < at + self.inner.timing.election_max)
        };
        let has_quorum = (voters.iter().filter(recently).count() + 1) * 2 > voters.len();
        if !has_quorum {
            *waiting = None;
        }
        let stuck_since = since.map(|since| since.max(self.last_progress().unwrap_or(since)));
        has_quorum && stuck_since.is_some_and(|since| boottime().since(since) >= COMMIT_MAX)
    }
}
