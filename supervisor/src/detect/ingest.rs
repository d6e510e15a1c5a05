//! The ingest: one UDP socket and one task for the heartbeats of all nodes.
//!
//! Heartbeats never enter the log or the engine. They are read in batches, authenticated and folded into the watch table here, at less than
//! 1 µs of CPU time each, and only changes are passed on. The ingest makes no verdicts and has no per-node tasks. It replies only to a valid
//! heartbeat that requests a reply (`reply.rs`), and occasionally sends the member list (`roster.rs`) or a watermark
//! (`detect/ingest/watermarks.rs`). An invalid datagram only increments a counter, except that the first few may get a watermark query.
//! The hellos of resting holders, and their replies, use the same socket (`hellos.rs`), as do leases (`leases.rs`).
//!
//! Replay protection: a heartbeat counts only if its sequence number is above the newest one from the same boot. All network paths share one
//! sequence, so the copy on a second path has the *same* number (an expected duplicate, which only shows that this path works). Anything
//! older was replayed or reordered, and adds nothing to a newer heartbeat. One case cannot be detected here: a member that has just started
//! knows no sequence numbers, so recorded datagrams can fake a live node, or the clean shutdown of a node that the member has not seen yet.
//! However, a verdict needs a majority of the members.

mod hellos;
pub(crate) mod join;
mod leases;
mod lookup;
mod reply;
mod roster;
pub mod second_sender;
mod socket;
mod watermarks;

use crate::base::clock;
use crate::detect::flight;
use crate::security::seal::Seal;
use agent_protocol::heartbeat::{BEAT_BYTES, NodeTag, WireError, peek_tag, verify};
use agent_protocol::inventory::{self, BadInventory};
use agent_protocol::key::Key;
use agent_protocol::lease::LeaseRequest;
use agent_protocol::watermark::MemberWatermark;
pub use hellos::{AddressedReply, ReceivedHello};
use policies::detect::watch::{ReceivedHeartbeat, Watch, WatchChange, WatchLimits, WatchSlot};
use policies::{Capabilities, MemberId, Millis, Mono, NodeId};
use raft_store::{FlightWriter, Store};
use reply::Replier;
pub use reply::ReplyCounters;
use socket::Socket;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::error;
pub use watermarks::Echoes;

/// Capacity of the command queue: two commands for each node of the largest cluster.
const COMMANDS_MAX: usize = 2 * policies::OBJECTS_MAX;
/// Capacity of the batch queue to the loop; the ingest buffers further batches.
const BATCHES_MAX: usize = 64;
/// Maximum number of batches buffered for a slow receiver. At this limit the ingest stops reading and ticking, so that nothing is lost
/// and no false silence is reported; commands are still served.
const WAITING_MAX: usize = 1024;

#[derive(Debug)]
pub enum Command {
    /// Watch a node. Repeating it updates the key and limits, and keeps the heartbeat state.
    Enroll {
        node: NodeId,
        /// The old name of a renamed node, which its agent still uses.
        agent_name: Option<NodeId>,
        key: Key,
        /// Thresholds for reporting a change.
        limits: WatchLimits,
    },
    Forget {
        node: NodeId,
    },
    /// Send this member list to agents from now on.
    Roster(agent_protocol::roster::Roster),
    /// Send this watermark to agents from now on.
    Watermark(MemberWatermark),
    ReplyToHellos(Vec<AddressedReply>),
    /// Return each node's last heartbeat; `None` for a node that was never seen.
    Snapshot(oneshot::Sender<BTreeMap<NodeId, Option<ReceivedHeartbeat>>>),
}

/// Changes that were noticed together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub at: Mono,
    /// In the order in which they happened.
    pub changes: Vec<(NodeId, WatchChange)>,
    /// The hardware that nodes reported, in the order of the reports.
    pub found: Vec<(NodeId, Box<Capabilities>)>,
    pub second_senders: Vec<second_sender::SecondSenderFinding>,
}

/// Datagram counts by result, for the metrics. Each datagram except an authentic join request increments exactly one.
#[derive(Debug, Default)]
pub struct Counters {
    /// Accepted heartbeats.
    pub accepted: AtomicU64,
    /// A repeat of the newest heartbeat: over another path, or replayed.
    pub duplicate: AtomicU64,
    /// Older than the newest heartbeat of its boot: replayed or reordered.
    pub replayed: AtomicU64,
    /// Authentic, but not from the node's current boot, or from a superseded boot: a cloned node, or a replay.
    pub other_boot: AtomicU64,
    /// Not authenticated with the node's key.
    pub bad_mac: AtomicU64,
    /// From a node that is not enrolled.
    pub unknown_node: AtomicU64,
    /// Not a heartbeat of a supported version.
    pub malformed: AtomicU64,
    /// Accepted inventories.
    pub inventories: AtomicU64,
    /// Watermarks of this member that agents echoed.
    pub watermarks: AtomicU64,
    /// Authentic hellos of resting holders.
    pub hellos: AtomicU64,
    /// Authentic requests for a lease.
    pub lease_requests: AtomicU64,
    /// Counts of replies, which are separate from the counts above.
    pub replies: ReplyCounters,
}

impl Counters {
    /// Returns each counter's name and value.
    pub fn totals(&self) -> [(&'static str, u64); 11] {
        [
            ("accepted", &self.accepted),
            ("duplicate", &self.duplicate),
            ("replayed", &self.replayed),
            ("other_life", &self.other_boot),
            ("bad_mac", &self.bad_mac),
            ("unknown_node", &self.unknown_node),
            ("malformed", &self.malformed),
            ("inventory", &self.inventories),
            ("mark", &self.watermarks),
            ("hello", &self.hellos),
            ("lease", &self.lease_requests),
        ]
        .map(|(name, counter)| (name, counter.load(Relaxed)))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IngestError {
    #[error("cannot open the heartbeat socket at {at}")]
    Open { at: SocketAddr, source: io::Error },
    #[error("cannot read heartbeats")]
    Receive { source: io::Error },
}

/// The loop's handle to a running ingest.
pub struct IngestHandle {
    pub commands: mpsc::Sender<Command>,
    pub batches: mpsc::Receiver<Batch>,
    /// The ingest task. If it ends, the member stops: without heartbeats every node would seem dead.
    pub task: JoinHandle<Result<(), IngestError>>,
}

impl IngestHandle {
    /// Creates the channels and spawns `run` with their other ends.
    pub fn spawn<R>(run: impl FnOnce(mpsc::Receiver<Command>, mpsc::Sender<Batch>) -> R) -> Self
    where
        R: Future<Output = Result<(), IngestError>> + Send + 'static,
    {
        let (commands, command_rx) = mpsc::channel(COMMANDS_MAX);
        let (batches, batch_rx) = mpsc::channel(BATCHES_MAX);
        IngestHandle { commands, batches: batch_rx, task: tokio::spawn(run(command_rx, batches)) }
    }
}

pub struct Ingest {
    socket: Socket,
    local: SocketAddr,
    table: IngestTable,
    flight_writer: FlightWriter,
}

impl Ingest {
    /// Opens the socket. From now on the kernel buffers incoming datagrams.
    ///
    /// # Errors
    /// [`IngestError::Open`] if the address cannot be bound.
    pub fn bind(at: SocketAddr, counters: Arc<Counters>) -> Result<Self, IngestError> {
        let (socket, local) = Socket::bind(at).map_err(|source| IngestError::Open { at, source })?;
        Ok(Ingest {
            socket,
            local,
            table: IngestTable::new(clock::mono(), counters),
            flight_writer: FlightWriter::none(),
        })
    }

    /// Makes the flight record include heartbeat gaps that are too short to report as a change.
    pub fn recording(mut self, flight_writer: FlightWriter) -> Self {
        self.table.gaps = flight_writer.is_enabled().then(Vec::new);
        self.flight_writer = flight_writer;
        self
    }

    /// Enables replies to heartbeats, sent as member `me`.
    pub fn replying_as(mut self, me: MemberId) -> Self {
        self.table = self.table.replying_as(me);
        self
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Runs until all senders of `commands` or the receiver of `batches` are gone.
    ///
    /// # Errors
    /// [`IngestError::Receive`] if the socket fails; a member that receives no heartbeats must stop.
    pub async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        batches: mpsc::Sender<Batch>,
    ) -> Result<(), IngestError> {
        let mut tick = pin!(sleep(Duration::ZERO));
        let mut waiting: VecDeque<Batch> = VecDeque::new();
        let read = |source| IngestError::Receive { source };
        loop {
            let has_room = waiting.len() < WAITING_MAX;
            tokio::select! {
                command = commands.recv() => match command {
                    Some(command) => self.table.apply_command(command, clock::mono()),
                    None => return Ok(()),
                },
                permit = batches.reserve(), if !waiting.is_empty() => match (permit, waiting.pop_front()) {
                    (Ok(permit), Some(batch)) => permit.send(batch),
                    (Ok(_), None) => {}
                    (Err(_), _) => return Ok(()),
                },
                () = &mut tick, if has_room => {
                    // Read pending datagrams before checking for silence: a stall of this task must not look like dead nodes.
                    let pause = self.socket.read_on_time(&mut self.table).map_err(read)?;
                    self.table.tick(clock::mono());
                    tick.as_mut().reset(Instant::now() + pause);
                }
                ready = self.socket.read_when_ready(&mut self.table), if has_room => ready.map_err(read)?,
            }
            self.table.pass_hellos_on();
            self.socket.send_hello_replies(&mut self.table);
            if let Some(batch) = self.table.take_batch() {
                waiting.push_back(batch);
            }
            let gaps = self.table.take_gaps();
            if !gaps.is_empty() {
                let now = clock::now();
                self.flight_writer
                    .append(gaps.into_iter().map(|(node, gap)| flight::gap(now, node, gap)).collect());
            }
        }
    }
}

/// The state needed to authenticate a node's heartbeats.
struct EnrolledNode {
    node: NodeId,
    /// The node name that its agent uses.
    agent_name: NodeId,
    key: Key,
    /// Boot id and sequence of the newest accepted heartbeat.
    newest: Option<(policies::BootId, u64)>,
    /// Boot id and sequence of the newest accepted inventory.
    newest_inventory: Option<(policies::BootId, u64)>,
    /// Boot id and sequence of the newest heartbeat that got a reply.
    replied: Option<(policies::BootId, u64)>,
    /// Number of heartbeats since the node booted or the member list changed.
    beats: u64,
    /// Sequence of the last watermark sent to it.
    watermark_sent: Option<u64>,
    paths_min: u8,
    others: Option<Box<second_sender::OtherBoots>>,
}

/// The enrolled nodes and the watch table. No I/O: time and datagrams are arguments.
pub struct IngestTable {
    watch: Watch,
    /// The enrolled nodes, indexed by watch slot; `None` is a free slot.
    peers: Vec<Option<EnrolledNode>>,
    free: Vec<WatchSlot>,
    slots: lookup::SlotsByTag,
    /// The tags of renamed nodes.
    old_tags: BTreeMap<NodeId, NodeTag>,
    counters: Arc<Counters>,
    replies: Replier,
    hellos: hellos::HelloQueues,
    /// The state by which leases are granted. `None` grants none.
    leases: Option<Store>,
    rosters: roster::Rosters,
    watermarks: Option<watermarks::WatermarkExchange>,
    /// The key of join codes, and the queue for join requests.
    joins: Option<(Seal, mpsc::Sender<join::PendingJoin>)>,
    changes: Vec<(NodeId, WatchChange)>,
    found: Vec<(NodeId, Box<Capabilities>)>,
    second_senders: Vec<second_sender::SecondSenderFinding>,
    /// Gaps too short to report, for the flight recorder; `None` if it is off.
    gaps: Option<Vec<(NodeId, Millis)>>,
    noticed_at: Mono,
    passed: Vec<(WatchSlot, WatchChange)>,
}

impl IngestTable {
    /// An empty table whose time begins at `now`.
    pub fn new(now: Mono, counters: Arc<Counters>) -> Self {
        IngestTable {
            watch: Watch::new(now),
            peers: vec![],
            free: vec![],
            slots: lookup::SlotsByTag::default(),
            old_tags: BTreeMap::new(),
            counters,
            replies: Replier::default(),
            hellos: hellos::HelloQueues::default(),
            leases: None,
            rosters: roster::Rosters::default(),
            watermarks: None,
            joins: None,
            changes: vec![],
            found: vec![],
            second_senders: vec![],
            gaps: None,
            noticed_at: now,
            passed: vec![],
        }
    }

    /// Enables replies to heartbeats, sent as member `me`.
    pub fn replying_as(mut self, me: MemberId) -> Self {
        self.replies.me = Some(me);
        self
    }

    pub fn apply_command(&mut self, command: Command, now: Mono) {
        match command {
            Command::Enroll { node, agent_name, key, limits } => {
                let agent_name = agent_name.unwrap_or_else(|| node.clone());
                self.enroll(node, agent_name, key, limits, now);
            }
            Command::Forget { node } => self.forget(&node),
            Command::Roster(roster) => self.set_roster(roster),
            Command::Watermark(watermark) => {
                self.watermarks.iter_mut().for_each(|marks| marks.set(watermark));
            }
            Command::ReplyToHellos(replies) => self.sign_hello_replies(replies),
            Command::Snapshot(reply) => {
                let peers = (0..).map(WatchSlot).zip(&self.peers);
                let seen = peers
                    .filter_map(|(slot, peer)| Some((peer.as_ref()?.node.clone(), self.watch.last(slot))))
                    .collect();
                // The requester may be gone; then the reply is not needed.
                reply.send(seen).ok();
            }
        }
    }

    fn enrolled(&self, tag: NodeTag) -> Option<&EnrolledNode> {
        self.peers.get(self.slots.get(&tag)?.0 as usize)?.as_ref()
    }

    fn tag_of(&self, node: &NodeId) -> NodeTag {
        self.old_tags.get(node).copied().unwrap_or_else(|| NodeTag::of(node.as_str()))
    }

    fn enroll(&mut self, node: NodeId, agent_name: NodeId, key: Key, limits: WatchLimits, now: Mono) {
        let tag = NodeTag::of(agent_name.as_str());
        if self.tag_of(&node) != tag {
            self.forget(&node);
        }
        // A renamed node may be enrolled before its old name is forgotten.
        let holder = self.enrolled(tag);
        if let Some(old) =
            holder.filter(|it| it.agent_name == agent_name && it.node != node).map(|it| it.node.clone())
        {
            self.forget(&old);
        }
        if agent_name != node {
            self.old_tags.insert(node.clone(), tag);
        }
        let known = self.slots.get(&tag).copied();
        let slot = match known.or_else(|| self.free.pop()) {
            Some(slot) => slot,
            None => {
                let Ok(slot) = u32::try_from(self.peers.len()) else { return };
                self.peers.push(None);
                WatchSlot(slot)
            }
        };
        let Some(place) = self.peers.get_mut(slot.0 as usize) else { return };
        match place {
            Some(peer) if peer.node != node => {
                // Report the tag collision. Its chance is 2^-64 per pair of names, and renaming a node fixes it.
                error!(%node, other = %peer.node, %tag, "cannot monitor node: two node names have the same tag; rename one");
                return;
            }
            Some(peer) => (peer.key, peer.paths_min) = (key, limits.paths_min),
            None => {
                *place = Some(EnrolledNode {
                    node,
                    agent_name,
                    key,
                    newest: None,
                    newest_inventory: None,
                    replied: None,
                    beats: 0,
                    watermark_sent: None,
                    paths_min: limits.paths_min,
                    others: None,
                });
            }
        }
        self.slots.insert(tag, slot);
        self.watch.enroll(slot, limits, now);
    }

    fn forget(&mut self, node: &NodeId) {
        let tag = self.tag_of(node);
        self.old_tags.remove(node);
        let Some(slot) = self.slots.get(&tag).copied() else { return };
        let Some(place) = self.peers.get_mut(slot.0 as usize) else { return };
        if place.take_if(|peer| peer.node == *node).is_none() {
            return;
        }
        self.slots.remove(&tag);
        self.watch.forget(slot);
        self.free.push(slot);
    }

    /// Authenticates and processes a datagram.
    pub fn datagram(&mut self, datagram: &[u8], now: Mono) {
        let count = |counter: &AtomicU64| {
            counter.fetch_add(1, Relaxed);
        };
        if inventory::is_inventory(datagram) {
            return self.inventory(datagram, now);
        }
        if MemberWatermark::peek(datagram).is_some() {
            return self.echo(datagram);
        }
        if let Some(tag) = LeaseRequest::peek_tag(datagram) {
            return self.lease_request(tag, datagram);
        }
        let counters = &self.counters;
        let Ok(tag) = peek_tag(datagram) else { return count(&counters.malformed) };
        let slot = self.slots.get(&tag).copied();
        let Some((slot, Some(Some(peer)))) = slot.map(|slot| (slot, self.peers.get_mut(slot.0 as usize)))
        else {
            self.watermarks.iter_mut().for_each(watermarks::WatermarkExchange::query_unauthenticated);
            return count(&counters.unknown_node);
        };
        let beat = match verify(datagram, &peer.key) {
            Ok(beat) => beat,
            Err(WireError::WrongMac) => {
                self.watermarks.iter_mut().for_each(watermarks::WatermarkExchange::query_unauthenticated);
                return count(&counters.bad_mac);
            }
            Err(
                WireError::Length { .. } | WireError::Magic | WireError::Version { .. } | WireError::Fields,
            ) => return count(&counters.malformed),
        };
        if !self.watch.admits(slot, beat.heartbeat.boot) {
            count(&counters.other_boot);
            return self.other_boot(slot, &beat, now);
        }
        if let Some((_, newest)) = peer.newest.filter(|(boot, _)| *boot == beat.heartbeat.boot)
            && beat.sequence <= newest
        {
            if beat.sequence < newest {
                return count(&counters.replayed);
            }
            self.replies.consider(&beat, &peer.key, &mut peer.replied);
            self.watch.record_path(slot, beat.path);
            return count(&counters.duplicate);
        }
        self.rosters.consider(&beat, peer);
        if let Some(marks) = &mut self.watermarks {
            marks.consider(&beat, peer);
        }
        peer.newest = Some((beat.heartbeat.boot, beat.sequence));
        self.replies.consider(&beat, &peer.key, &mut peer.replied);
        count(&counters.accepted);
        if let Some(lasting) = self.watch.gap(slot, now)
            && let Some(gaps) = &mut self.gaps
        {
            gaps.push((peer.node.clone(), lasting));
        }
        if let Some(change) = self.watch.beat(slot, now, &beat.heartbeat) {
            self.noticed_at = now;
            self.changes.push((peer.node.clone(), change));
        }
        self.watch.record_path(slot, beat.path);
    }

    /// Takes the reply to the last datagram, if one is due.
    pub fn take_reply(&mut self) -> Option<[u8; BEAT_BYTES]> {
        self.replies.take()
    }

    /// Authenticates a node's hardware inventory and accepts it once, if it is from the current boot. Ignores replays from an older boot.
    /// Also ignores an inventory that arrives before the first heartbeat: the agent repeats it within minutes, which is soon enough.
    fn inventory(&mut self, datagram: &[u8], now: Mono) {
        let count = |counter: &AtomicU64| {
            counter.fetch_add(1, Relaxed);
        };
        let counters = &self.counters;
        let Ok(tag) = inventory::peek_tag(datagram) else { return count(&counters.malformed) };
        let slot = self.slots.get(&tag).copied();
        let peer = slot.and_then(|slot| self.peers.get_mut(slot.0 as usize)).and_then(Option::as_mut);
        let Some(peer) = peer else { return count(&counters.unknown_node) };
        let report = match inventory::verify(datagram, &peer.key) {
            Ok(report) => report,
            Err(BadInventory::WrongMac) => return count(&counters.bad_mac),
            Err(BadInventory::Other | BadInventory::Content) => return count(&counters.malformed),
        };
        if peer.newest.is_none_or(|(boot, _)| boot != report.boot) {
            return count(&counters.other_boot);
        }
        if let Some((_, newest)) = peer.newest_inventory.filter(|(boot, _)| *boot == report.boot)
            && report.sequence <= newest
        {
            return count(if report.sequence == newest { &counters.duplicate } else { &counters.replayed });
        }
        peer.newest_inventory = Some((report.boot, report.sequence));
        count(&counters.inventories);
        self.noticed_at = now;
        self.found.push((peer.node.clone(), Box::new(report.found)));
    }

    /// Detects nodes that have been silent for too long.
    pub fn tick(&mut self, now: Mono) {
        self.watch.tick(now, &mut self.passed);
        for (slot, change) in self.passed.drain(..) {
            if let Some(Some(peer)) = self.peers.get(slot.0 as usize) {
                self.noticed_at = now;
                self.changes.push((peer.node.clone(), change));
            }
        }
    }

    /// Takes the gaps that ended since the last call and were too short to report.
    fn take_gaps(&mut self) -> Vec<(NodeId, Millis)> {
        self.gaps.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Takes the changes since the last call.
    pub fn take_batch(&mut self) -> Option<Batch> {
        let (changes, found) = (std::mem::take(&mut self.changes), std::mem::take(&mut self.found));
        let second_senders = std::mem::take(&mut self.second_senders);
        let has_changes = !changes.is_empty() || !found.is_empty() || !second_senders.is_empty();
        has_changes.then_some(Batch { at: self.noticed_at, changes, found, second_senders })
    }
}

#[cfg(test)]
mod tests;
