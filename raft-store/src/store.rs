//! The store's interface: propose, read, watch, change members.
//!
//! Why it exists: this is all that the rest of the program sees of Raft. No type of openraft, redb or sled leaves
//! this crate.
//! What it never does: keep running after a failure. When the Raft core or the disk fails, [`StoreEvent::Fatal`] is sent, every call
//! fails, and the process should exit and be restarted.

pub(crate) mod backlog;
mod barrier;
pub(crate) mod candidacy;
mod distance;
pub(crate) mod handshake;
pub(crate) mod members;
mod proposals;

use crate::base::clock::boottime;
use crate::base::config::{Config, PRE_VOTE, StoreSettings, Timing};
use crate::base::environment::{Dialer, Environment, Listener};
use crate::base::event::StoreEvent;
use crate::base::inbox::Inbox;
use crate::base::types::{Member, MemberAddress, Metrics, MetricsWatch, RaftLogId, Vote};
use crate::net::follower::Sender;
use crate::net::listen::{self, PeerService};
use crate::net::peers::{PeerRegistry, Peers};
use crate::net::raft_client::RaftClientFactory;
use crate::net::tls_wire::{TlsDialer, TlsListener};
use crate::safety::rollback::RollbackDetector;
use crate::safety::vote_gate::VoteGate;
use crate::storage::disk::RaftDisk;
use crate::storage::history::{self, EventHistory, HistoryWriter};
use crate::storage::identity::{self, DirLock, OpenError, StoreDir};
use crate::storage::log::RaftLog;
use crate::storage::machine::{LatestLeadership, Raft, SharedState, StateMachine};
use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use policies::{ClusterState, LeaderEpoch, Level, LogIndex, MemberId, Mono, StateChange, causes};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{RwLock, broadcast, mpsc};
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;

/// Maximum size of a proposal, as JSON. It is far above the size of any command, and far below the frame limit.
pub const PROPOSAL_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a message between members. It fits the largest report: the maximum number of nodes, all silent, with the longest names.
pub const MESSAGE_BYTES_MAX: usize = 5 << 20;

/// Log positions, for display and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// The last entry in our log.
    pub last: Option<LogIndex>,
    /// The last entry applied here.
    pub applied: Option<LogIndex>,
    /// The last entry in the snapshot.
    pub snapshot: Option<LogIndex>,
    /// The last entry that is gone from the log.
    pub purged: Option<LogIndex>,
    /// The last entry that each member has; empty unless we lead.
    pub replicated: BTreeMap<MemberId, LogIndex>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// We are not the leader; nothing was proposed.
    #[error("this member is not the leader{}", leader_hint(leader.as_ref()))]
    NotLeader { leader: Option<Member> },
    /// The proposal may have been committed, or may still be.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown { reason: String },
    /// The proposal is too large; nothing was proposed.
    #[error("the proposal has {found} bytes, more than {PROPOSAL_BYTES_MAX}")]
    TooLarge { found: usize },
    /// The command needs a higher cluster level, so not every member could read it; nothing was proposed.
    #[error("this needs cluster level {needs}, and the cluster is at level {level}")]
    AboveLevel {
        needs: Level,
        level: Level,
        /// Members that are not known to support the required cluster level. Empty if the level is about to be raised.
        behind: Vec<MemberId>,
    },
    #[error("this member's store has failed: {0}")]
    Fatal(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    #[error("this member is not the leader{}", leader_hint(leader.as_ref()))]
    NotLeader { leader: Option<Member> },
    #[error("no quorum confirms this member as leader: {reason}")]
    NoQuorum { reason: String },
    #[error("this member's store has failed: {0}")]
    Fatal(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    #[error("this is {me}, so it cannot create a cluster as {given}")]
    NotMe { me: MemberId, given: MemberId },
    #[error("this member is already part of a cluster")]
    NotEmpty,
    #[error("this member's store has failed: {0}")]
    Fatal(String),
}

fn leader_hint(leader: Option<&Member>) -> String {
    leader.map_or_else(String::new, |leader| format!("; the leader is {}, at {}", leader.id, leader.api))
}

/// A member's store. Cheap to clone; all clones share the same state.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<StoreInner>,
}

pub(crate) struct StoreInner {
    pub(crate) me: MemberId,
    pub(crate) timing: Timing,
    pub(crate) raft: Raft,
    pub(crate) gate: Arc<VoteGate>,
    pub(crate) network: RaftClientFactory,
    /// Set during a leadership transfer, when nothing is proposed and no lease is issued.
    pub(crate) transferring: AtomicBool,
    /// Serializes changes of the voters, because two changes that each keep the quorum could together lose it.
    pub(crate) changing_voters: tokio::sync::Mutex<()>,
    /// While this leader has uncommitted entries: the last index that a majority has stored, and when that index last advanced.
    pub(crate) uncommitted: Mutex<Option<(Option<LogIndex>, Mono)>>,
    /// Read-locked from a proposal's check of `transferring` until it is queued for the Raft core.
    pub(crate) appending: RwLock<()>,
    abandoned: proposals::Abandoned,
    inbox: Arc<Inbox>,
    disk: Arc<RaftDisk>,
    state: SharedState,
    changes: broadcast::Sender<Arc<StateChange>>,
    took_over: LatestLeadership,
    history: EventHistory,
    local: SocketAddr,
    tasks: Mutex<JoinSet<()>>,
    closing: Arc<AtomicBool>,
    lock: Mutex<Option<DirLock>>,
}

struct StoreParts {
    started: Mono,
    store_dir: StoreDir,
    dialer: Arc<dyn Dialer>,
    listener: Box<dyn Listener>,
    history: (EventHistory, HistoryWriter),
    local: SocketAddr,
    dir: PathBuf,
}

/// The store with the receiver of its events, or why it cannot be opened.
type Opened = Result<(Store, mpsc::UnboundedReceiver<StoreEvent>), OpenError>;

impl Store {
    /// Opens the store in `config.dir`, or creates an empty one if there never was one, and starts serving other members.
    ///
    /// The first event is [`StoreEvent::Installed`] with the state of the last snapshot; the committed entries after
    /// it follow as [`StoreEvent::Applied`].
    ///
    /// # Errors
    /// [`OpenError`], which says what to do. A store that is missing or damaged is never replaced by an empty one.
    pub async fn open(config: Config) -> Opened {
        config.validate()?;
        let started = boottime();
        let (dir, me, cluster) = (config.dir.clone(), config.me, config.cluster.clone());
        let store_dir = tokio::task::spawn_blocking(move || identity::open(&dir, me, &cluster)).await;
        let store_dir = store_dir.map_err(|error| OpenError::Core(causes(&error)))??;
        let listen = |source| OpenError::Listen { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(listen)?;
        let local = listener.local_addr().map_err(listen)?;
        let dialer = Arc::new(TlsDialer::new(&config.tls));
        let acceptor = Box::new(TlsListener::new(listener, &config.tls));
        let history = history::open(config.dir.join("history"), config.history_keep);
        Self::assemble(
            config.settings(),
            StoreParts { started, store_dir, dialer, listener: acceptor, history, local, dir: config.dir },
        )
        .await
    }

    /// Opens the store in an injected environment, without a searchable history.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub async fn open_on(environment: Environment, settings: StoreSettings) -> Opened {
        settings.validate()?;
        let started = boottime();
        let store_dir = identity::open_on(&environment.block_store, settings.me, &settings.cluster)?;
        let (history, local, dir) = (history::none(), SocketAddr::from(([0; 4], 0)), PathBuf::new());
        Self::assemble(
            settings,
            StoreParts {
                started,
                store_dir,
                dialer: environment.dialer,
                listener: environment.listener,
                history,
                local,
                dir,
            },
        )
        .await
    }

    /// The body of an `async fn` is compiled in each crate that awaits it. This one has all of openraft and the formats of the log, so it is
    /// boxed, and compiled once, here.
    #[inline(never)]
    fn assemble(settings: StoreSettings, parts: StoreParts) -> Pin<Box<dyn Future<Output = Opened> + Send>> {
        Box::pin(Self::start(settings, parts))
    }

    async fn start(settings: StoreSettings, base: StoreParts) -> Opened {
        let StoreParts { started, store_dir, dialer, listener, history: (history, recorder), local, dir } =
            base;
        let (me, timing) = (settings.me, settings.timing);
        let (events, receiver) = mpsc::unbounded_channel();
        let disk = Arc::new(store_dir.disk);
        let damaged = |error| identity::damaged(&dir, me, &error);
        let machine = StateMachine::open(Arc::clone(&disk), events.clone(), recorder).map_err(damaged)?;
        let (state, changes, took_over) = (machine.shared(), machine.changes(), machine.took_over());
        let gate =
            Arc::new(VoteGate::new(store_dir.fresh, started, timing.election_max.max(timing.startup_grace)));
        let startup_grace = Duration::from_millis(if store_dir.fresh { 0 } else { timing.startup_grace.0 });
        let stands_after =
            startup_grace.max(Duration::from_millis(if store_dir.fresh { 0 } else { timing.election_min.0 }));
        let detector = RollbackDetector::open(
            me.0,
            Arc::clone(&disk),
            Arc::clone(&state),
            store_dir.created_at,
            startup_grace,
            stands_after,
        )
        .map_err(damaged)?;
        let registry = Arc::new(
            PeerRegistry::open(Arc::clone(&disk), Arc::clone(&state), &settings, detector)
                .map_err(damaged)?,
        );
        let log = RaftLog::new(me.0, Arc::clone(&disk));
        let network = RaftClientFactory {
            tail: log.tail.clone(),
            peers: Arc::new(Peers::new(
                store_dir.identity.clone(),
                Arc::clone(&dialer),
                timing,
                Arc::clone(&registry),
            )),
            sender: Arc::new(Sender::new(timing, Arc::clone(&gate), Arc::clone(&disk))),
        };
        let core = core_config(&settings, store_dir.fresh)?;
        let raft = Raft::new(me.0, Arc::new(core), network.clone(), log, machine).await;
        let raft = raft.map_err(|error| OpenError::Core(causes(&error)))?;
        // Wait for the membership: the Raft core publishes it before it serves its first request.
        raft.with_raft_state(|_| ()).await.map_err(|error| OpenError::Core(causes(&error)))?;
        registry.detector.metrics.get_or_init(|| MetricsWatch(raft.metrics()));

        let inbox = Arc::<Inbox>::default();
        let service = PeerService {
            inbox: Arc::clone(&inbox),
            identity: store_dir.identity,
            raft: raft.clone(),
            gate: Arc::clone(&gate),
            registry,
            events: events.clone(),
            timing,
            dialer,
            campaign_lock: RwLock::default(),
            // The process before this one may have granted a long lease.
            long_lease_end: Mutex::new(
                tokio::time::Instant::now() + Duration::from_millis(timing.long_lease().0),
            ),
        };
        let closing = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        tasks.spawn(listen::accept(listener, Arc::new(service)));
        tasks.spawn(handshake::run(raft.clone(), Arc::clone(&network.peers), events.clone()));
        let (probed, fatal) = (Arc::clone(&disk), events.clone());
        // The supervisor may have dropped its end, at shutdown.
        tasks.spawn(async move { drop(fatal.send(StoreEvent::Fatal(causes(&probed.probe().await)))) });
        tasks.spawn(watch(raft.clone(), Arc::clone(&network.peers), me, events, Arc::clone(&closing)));
        if !store_dir.fresh {
            tasks.spawn(campaign_later(raft.clone(), Arc::clone(&network.peers)));
        }
        let inner = StoreInner {
            me,
            timing,
            raft,
            gate,
            network,
            inbox,
            disk,
            state,
            changes,
            took_over,
            history,
            local,
            closing,
            transferring: AtomicBool::new(false),
            changing_voters: tokio::sync::Mutex::default(),
            uncommitted: Mutex::default(),
            appending: RwLock::default(),
            abandoned: proposals::Abandoned::default(),
            tasks: Mutex::new(tasks),
            lock: Mutex::new(store_dir.lock),
        };
        Ok((Store { inner: Arc::new(inner) }, receiver))
    }

    /// Begins a new cluster with ourselves as its only member.
    ///
    /// # Errors
    /// [`BootstrapError`]; nothing has changed then.
    pub async fn bootstrap(&self, member: &Member) -> Result<(), BootstrapError> {
        let me = self.inner.me;
        if member.id != me {
            return Err(BootstrapError::NotMe { me, given: member.id });
        }
        let first = BTreeMap::from([(me.0, member.to_address())]);
        self.inner.raft.initialize(first).await.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => BootstrapError::NotEmpty,
            RaftError::APIError(
                error @ (InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_)),
            ) => BootstrapError::Fatal(causes(&error)),
            RaftError::Fatal(fatal) => BootstrapError::Fatal(causes(&fatal)),
        })
    }

    /// Reads the state as of the last entry applied here. Keep `inspect` short, because it blocks applying.
    pub fn read<T>(&self, inspect: impl FnOnce(&ClusterState) -> T) -> T {
        inspect(&self.inner.state.read())
    }

    /// Whose orders each applied entry may have changed. It is sent once the state can be read, and waits for no disk.
    pub fn changes(&self) -> broadcast::Receiver<Arc<StateChange>> {
        self.inner.changes.subscribe()
    }

    /// The end of this leader's lease: the time, on CLOCK_BOOTTIME, until which no other member can be leader, so that we may act (R5). It
    /// may be in the past. `None` if we do not lead.
    ///
    /// Calling this makes a promise: until the returned time, this member votes for nobody.
    pub fn lease_end(&self) -> Option<Mono> {
        self.lease(|_| true)
    }

    /// Like [`Store::lease_end`], but `None` unless `leadership` is this member's current leadership epoch (R10). A member that was deposed
    /// and re-elected may not have noticed, and would otherwise act on decisions that other leaders have since superseded.
    pub fn lease_end_of(&self, leadership: LeaderEpoch) -> Option<Mono> {
        let took_over = *self.inner.took_over.lock();
        let (newest, term, member) = took_over?;
        self.lease(|vote| newest == leadership && (vote.term, vote.member) == (term, member))
    }

    fn lease(&self, fits: impl Fn(Vote) -> bool) -> Option<Mono> {
        if self.inner.transferring.load(Ordering::SeqCst) || self.fatal_error().is_some() {
            return None;
        }
        if self.is_copy() || self.suspects_loss() || self.detector().may_lead().is_err() {
            return None;
        }
        let metrics = self.inner.raft.metrics();
        let (vote, membership) = {
            let metrics = metrics.borrow_watched();
            leading(&metrics, self.inner.me)?;
            (Vote::from(metrics.vote), Arc::clone(&metrics.membership_config))
        };
        if !fits(vote) {
            return None;
        }
        let voters = membership.membership().get_joint_config();
        self.inner.gate.issue_lease(vote, self.inner.me.0, voters, boottime(), self.inner.timing.election_min)
    }

    /// The members, by id, as of the newest membership that we know.
    pub fn members(&self) -> Vec<Member> {
        members_of(&self.inner.raft.metrics().borrow_watched())
    }

    pub(crate) fn member(&self, id: MemberId) -> Option<Member> {
        self.members().into_iter().find(|member| member.id == id)
    }

    /// The highest cluster level that both this member and `id` support; `None` if they have had no handshake since our start.
    pub fn supports(&self, id: MemberId) -> Option<Level> {
        if id == self.inner.me {
            Some(self.inner.network.peers.registry.ours)
        } else {
            self.inner.network.peers.registry.supports(id)
        }
    }

    /// The other members that have not announced this kind of provider since our start.
    pub fn members_without_kind(&self, kind: &str) -> Vec<MemberId> {
        let others = self.members().into_iter().map(|member| member.id).filter(|id| *id != self.inner.me);
        others.filter(|id| !self.inner.network.peers.registry.knows_kind(*id, kind)).collect()
    }

    /// Who leads, as far as we can see.
    pub fn leader(&self) -> Option<Member> {
        let leader = known_leader(&self.inner.raft.metrics().borrow_watched(), &self.inner.disk);
        leader.and_then(|id| self.member(id))
    }

    /// Whether we lead, as far as we can see. Not enough to act on: see [`Store::lease_end`].
    pub fn is_leader(&self) -> bool {
        let leads = |now: &Metrics| {
            leading(now, self.inner.me).is_some() && known_leader(now, &self.inner.disk).is_some()
        };
        self.fatal_error().is_none() && leads(&self.inner.raft.metrics().borrow_watched())
    }

    pub fn progress(&self) -> LogProgress {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<RaftLogId>| id.map(|id| LogIndex(id.index));
        let replicated = metrics.replication.iter().flatten();
        LogProgress {
            last: metrics.last_log_index.map(LogIndex),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            replicated: replicated.filter_map(|(&id, &upto)| Some((MemberId(id), index(upto)?))).collect(),
        }
    }

    pub fn me(&self) -> MemberId {
        self.inner.me
    }

    /// Where we accept other members' connections.
    pub fn local_address(&self) -> SocketAddr {
        self.inner.local
    }

    /// Sends `bytes` to all other members, best effort: a slow or absent member may miss the message. Returns `false`, and sends nothing, if
    /// the message is larger than [`MESSAGE_BYTES_MAX`].
    pub fn broadcast(&self, bytes: &[u8]) -> bool {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return false;
        }
        let metrics = self.inner.raft.metrics();
        let membership = Arc::clone(&metrics.borrow_watched().membership_config);
        let others = membership.nodes().filter(|(id, _)| **id != self.inner.me.0);
        let addresses = others.map(|(&id, address)| (id, address.peer.clone()));
        self.inner.network.peers.broadcast(addresses, bytes);
        true
    }

    /// Takes the unread messages from this member, oldest first.
    pub fn take_messages(&self, from: MemberId) -> Vec<Vec<u8>> {
        self.inner.inbox.take(from).into()
    }

    pub fn history(&self) -> &EventHistory {
        &self.inner.history
    }

    /// Stops and closes everything. Queued writes are finished; every later call fails.
    pub async fn shutdown(&self) {
        if !self.inner.closing.swap(true, Ordering::SeqCst) && self.fatal_error().is_none() {
            self.save_watermark().await;
        }
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock());
        // Wait for the tasks to end, so that the port is free for the next start.
        tasks.shutdown().await;
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "the Raft core did not stop cleanly");
        }
        self.inner.network.peers.retain(|_| false);
        let inner = Arc::clone(&self.inner);
        let close = move || {
            inner.disk.close();
            inner.history.close();
            drop(inner.lock.lock().take());
        };
        if let Err(error) = tokio::task::spawn_blocking(close).await {
            tracing::warn!(%error, "the store did not close cleanly");
        }
    }

    /// When another voter last answered a part of a large append or of a snapshot.
    fn last_progress(&self) -> Option<Mono> {
        self.voters().into_iter().filter_map(|id| self.inner.network.peers.last_progress(id.0)).max()
    }

    /// Why the Raft core no longer answers.
    fn why_stopped(&self) -> String {
        self.fatal_error().unwrap_or_else(|| "the Raft core stopped".to_owned())
    }

    pub(crate) fn fatal_error(&self) -> Option<String> {
        let mut metrics = self.inner.raft.metrics();
        let stopped = metrics.borrow_and_update().running_state.as_ref().err().map(|fatal| causes(fatal));
        // A core that panics only closes the channel.
        let is_closed = matches!(unconstrained(metrics.changed()).now_or_never(), Some(Err(_)));
        stopped.or_else(|| is_closed.then(|| "the Raft core stopped".to_owned()))
    }
}

/// `Some` if `me` is an established leader.
pub(crate) fn leading(metrics: &Metrics, me: MemberId) -> Option<()> {
    let leads = metrics.state == ServerState::Leader
        && metrics.vote.committed
        && metrics.vote.leader_id.node_id == me.0
        && metrics.current_leader == Some(me.0);
    leads.then_some(())
}

/// Whether this member leads, its disk hangs, and there are other voters. The member's Raft core then waits for the disk, and would not
/// notice that another member was elected.
fn is_stalled(metrics: &Metrics, disk: &RaftDisk) -> bool {
    metrics.current_leader == Some(metrics.id)
        && disk.hangs()
        && metrics.membership_config.voter_ids().count() > 1
}

fn known_leader(metrics: &Metrics, disk: &RaftDisk) -> Option<MemberId> {
    // `current_leader` changes first, and `vote` once it is on disk. Wait for both, as `leading` does.
    let is_on_disk = |id: &u64| metrics.vote.committed && metrics.vote.leader_id.node_id == *id;
    metrics.current_leader.filter(|id| is_on_disk(id) && !is_stalled(metrics, disk)).map(MemberId)
}

fn members_of(metrics: &Metrics) -> Vec<Member> {
    let membership = metrics.membership_config.membership();
    let voter = |id: u64| membership.get_joint_config().iter().any(|voters| voters.contains(&id));
    let member = |(&id, address): (&u64, &MemberAddress)| Member {
        id: MemberId(id),
        address: address.peer.clone(),
        api: address.api.clone(),
        voter: voter(id),
    };
    membership.nodes().map(member).collect()
}

fn core_config(config: &StoreSettings, fresh: bool) -> Result<openraft::Config, OpenError> {
    let timing = config.timing;
    let core = openraft::Config {
        cluster_name: config.cluster.clone(),
        heartbeat_interval: timing.heartbeat.0,
        election_timeout_min: timing.election_min.0,
        election_timeout_max: timing.election_max.0,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshots.after_entries.max(1)),
        max_in_snapshot_log_to_keep: config.snapshots.keep_entries,
        enable_elect: fresh,
        enable_pre_vote: Some(PRE_VOTE),
        // It would campaign at once, whatever `enable_elect` says (see `campaign_later`).
        enable_leader_restore: Some(false),
        // A member that is rolled back to after its last watermark is not detected. Without this it would never get the lost entries again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    core.validate().map_err(|error| OpenError::Core(causes(&error)))
}

/// Delays a restarted member's first campaign by at least `election_min`. With several voters openraft already ensures that, because it
/// counts the age of the stored vote from the process start (0.10.2 `StorageHelper::get_initial_state`). But a single voter elects
/// itself at once (`Engine::election_deadline`), while its own lease from before the restart may still be active.
async fn campaign_later(raft: Raft, peers: Arc<Peers>) {
    tokio::time::sleep_until(peers.registry.detector.stands_from).await;
    candidacy::update(&raft, &peers.registry.detector);
}

/// A hung disk raises no event, so it is polled.
const DISK_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Notifies the supervisor of leader changes and core failures, and closes the links to former members.
async fn watch(
    raft: Raft,
    peers: Arc<Peers>,
    me: MemberId,
    events: mpsc::UnboundedSender<StoreEvent>,
    closing: Arc<AtomicBool>,
) {
    let mut metrics = raft.metrics();
    let (mut reported, mut was_stalled) = (None, false);
    loop {
        let (leader, term, stopped, membership) = {
            let now = metrics.borrow_and_update();
            let known = known_leader(&now, &peers.registry.detector.disk);
            let leader = (known, known.is_some() && leading(&now, me).is_some());
            let term = leader.1.then_some(now.vote.leader_id.term);
            // openraft's message already includes the causes, so `causes` would repeat them.
            let stopped = now.running_state.as_ref().err().map(ToString::to_string);
            (leader, term, stopped, Arc::clone(&now.membership_config))
        };
        // Stop the heartbeats while the disk hangs. An idle Raft core does not touch the disk, so it would keep sending them and prevent an
        // election.
        let is_stalled = is_stalled(&metrics.borrow_watched(), &peers.registry.detector.disk);
        let is_ours_to_switch = std::mem::replace(&mut was_stalled, is_stalled) || is_stalled;
        // Switch only for a change. Each call wakes the core, whose metrics wake this loop.
        if is_ours_to_switch && raft.runtime_config().is_heartbeat_enabled() == is_stalled {
            raft.runtime_config().heartbeat(!is_stalled);
        }
        // A send fails only at shutdown, when the supervisor has dropped its receiver.
        if reported != Some((leader, term)) {
            // We lead in a new term, but missed the loss of leadership in between. Report that loss, or the supervisor would not take over
            // again.
            if leader.1 && reported.is_some_and(|(before, _): ((_, bool), _)| before.1) {
                drop(events.send(StoreEvent::Leader { term_leader: None, me: false }));
            }
            reported = Some((leader, term));
            drop(events.send(StoreEvent::Leader { term_leader: leader.0, me: leader.1 }));
        }
        peers.retain(|id| membership.membership().get_node(&id).is_some());
        let changed = tokio::time::timeout(DISK_CHECK_EVERY, metrics.changed()).await;
        let ended = matches!(changed, Ok(Err(_))).then(|| "the Raft core stopped".to_owned());
        if let Some(reason) = stopped.or(ended) {
            if !closing.load(Ordering::SeqCst) {
                drop(events.send(StoreEvent::Fatal(reason)));
            }
            return;
        }
    }
}
