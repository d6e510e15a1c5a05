//! The links to other members, and the record of their store ids and supported cluster levels.
//!
//! Why it exists: openraft requests a new client for every vote and snapshot, and these must share connections. Also, a member whose
//! directory was wiped must not return under its old id: its certificate is valid, but its vote is lost.
//! What it never does: decide who is a member.

use crate::base::config::{StoreSettings, Timing};
use crate::base::environment::Dialer;
use crate::base::frame::{Frame, FrameKind, Purpose};
use crate::net::link::{LinkConfig, PeerLink};
use crate::safety::rollback::RollbackDetector;
use crate::storage::disk::{DiskError, RaftDisk};
use crate::storage::identity::StoreIdentity;
use crate::storage::machine::SharedState;
use parking_lot::Mutex;
use policies::{Level, MemberId, Mono};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of one call of a snapshot transfer. The last call returns only when the state is on disk.
const SNAPSHOT_CALL_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerRejected {
    #[error(
        "{member} has a different store ({found:016x}, expected {known:016x}): it lost its data and \
         could vote twice; run `hactl member remove {member}` and join it again under a new id"
    )]
    OtherStore { member: MemberId, known: u64, found: u64 },
    #[error(
        "{member} supports cluster level {supports}, but the cluster is at level {level}; upgrade ha-supervisord on {member}"
    )]
    TooOld { member: MemberId, supports: Level, level: Level },
    #[error("cannot record the store id of {member}")]
    Disk {
        member: MemberId,
        #[source]
        source: DiskError,
    },
}

/// The store id that each member had at first contact. Persisted forever, because ids are never reused.
#[derive(Debug)]
pub(crate) struct PeerRegistry {
    disk: Arc<RaftDisk>,
    /// Stays locked while the map is written to disk, so that an older version never overwrites a newer one.
    known: tokio::sync::Mutex<BTreeMap<u64, u64>>,
    /// The cluster level and the kinds of provider that each member supported at its last handshake. Not persisted, because a member's software version may change
    /// before our next start.
    announced: Mutex<BTreeMap<MemberId, (Level, BTreeSet<String>)>>,
    /// The highest cluster level that we announce.
    pub(crate) ours: Level,
    pub(crate) our_kinds: BTreeSet<String>,
    pub(crate) detector: RollbackDetector,
    state: SharedState,
}

impl PeerRegistry {
    pub(crate) fn open(
        disk: Arc<RaftDisk>,
        state: SharedState,
        settings: &StoreSettings,
        detector: RollbackDetector,
    ) -> Result<PeerRegistry, DiskError> {
        let known = tokio::sync::Mutex::new(disk.peer_stores()?);
        let (ours, our_kinds) = (settings.supports, settings.provider_kinds.clone());
        Ok(PeerRegistry { disk, known, announced: Mutex::default(), ours, our_kinds, detector, state })
    }

    pub(crate) fn cluster_level(&self) -> Level {
        self.state.read().level
    }

    pub(crate) fn supports(&self, member: MemberId) -> Option<Level> {
        self.announced.lock().get(&member).map(|(level, _)| *level)
    }

    pub(crate) fn knows_kind(&self, member: MemberId, kind: &str) -> bool {
        self.announced.lock().get(&member).is_some_and(|(_, kinds)| kinds.contains(kind))
    }

    /// Checks `store` against the recorded store id of `member`, or records it on first contact. Rejects a peer that does not support
    /// the cluster level.
    pub(crate) async fn admit(
        &self,
        member: MemberId,
        store: u64,
        level: u32,
        kinds: BTreeSet<String>,
    ) -> Result<(), PeerRejected> {
        let supports = Level::shared_with(level).min(self.ours);
        self.announced.lock().insert(member, (supports, kinds));
        let level = self.cluster_level();
        if supports < level {
            return Err(PeerRejected::TooOld { member, supports, level });
        }
        let mut known = self.known.lock().await;
        match known.get(&member.0) {
            Some(&same) if same == store => Ok(()),
            Some(&known) => Err(PeerRejected::OtherStore { member, known, found: store }),
            None => {
                known.insert(member.0, store);
                let failed = |source| PeerRejected::Disk { member, source };
                self.disk.save_peer_stores(&known).await.map_err(failed)
            }
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Links {
    pub(crate) heartbeat: PeerLink,
    pub(crate) append: PeerLink,
    pub(crate) snapshot: PeerLink,
    message: PeerLink,
}

pub(crate) struct Peers {
    identity: StoreIdentity,
    dialer: Arc<dyn Dialer>,
    timing: Timing,
    pub(crate) registry: Arc<PeerRegistry>,
    /// Each member's links are stored with its address, so that a member that moved gets new links.
    links: Mutex<BTreeMap<u64, (String, Links)>>,
}

impl Peers {
    pub(crate) fn new(
        identity: StoreIdentity,
        dialer: Arc<dyn Dialer>,
        timing: Timing,
        registry: Arc<PeerRegistry>,
    ) -> Peers {
        Peers { identity, dialer, timing, registry, links: Mutex::default() }
    }

    pub(crate) fn links(&self, member: u64, address: &str) -> Links {
        let mut links = self.links.lock();
        match links.get(&member) {
            Some((known, same)) if known == address => same.clone(),
            Some(_) | None => {
                let made = self.connect(member, address);
                links.insert(member, (address.to_owned(), made.clone()));
                made
            }
        }
    }

    pub(crate) fn route(
        &self,
        member: u64,
        address: &str,
        purpose: Purpose,
        silence_max: Duration,
    ) -> LinkConfig {
        LinkConfig {
            peer: MemberId(member),
            address: address.to_owned(),
            purpose,
            me: self.identity.member,
            cluster: self.identity.cluster.clone(),
            store: self.identity.store,
            lease: self.timing.election_min,
            dialer: Arc::clone(&self.dialer),
            registry: Arc::clone(&self.registry),
            step_limit: 2 * Duration::from_millis(self.timing.election_max.0),
            silence_max,
        }
    }

    fn connect(&self, member: u64, address: &str) -> Links {
        let election_max = Duration::from_millis(self.timing.election_max.0);
        let link = |purpose, silence_max| PeerLink::new(self.route(member, address, purpose, silence_max));
        Links {
            heartbeat: link(Purpose::Heartbeat, election_max),
            append: link(Purpose::Append, 2 * election_max),
            snapshot: link(Purpose::Snapshot, SNAPSHOT_CALL_LIMIT),
            message: link(Purpose::Message, election_max),
        }
    }

    /// When `member` last answered a part of a large append or of a snapshot.
    pub(crate) fn last_progress(&self, member: u64) -> Option<Mono> {
        let links = self.links.lock();
        let (_, links) = links.get(&member)?;
        links.append.last_progress().max(links.snapshot.last_progress())
    }

    /// Sends `bytes` to each of `members`, best effort.
    pub(crate) fn broadcast(&self, members: impl Iterator<Item = (u64, String)>, bytes: &[u8]) {
        for (member, address) in members {
            let frame = Frame { kind: FrameKind::Message, id: 0, body: bytes.to_vec() };
            if !self.links(member, &address).message.send(frame) {
                tracing::debug!(peer = %MemberId(member), "a message was dropped: too many wait already");
            }
        }
    }

    /// Closes the links to all members for which `keep` returns false.
    pub(crate) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.links.lock().retain(|&member, _| keep(member));
    }
}
