//! The loop that feeds the engine and executes its outputs. One member, one loop, one closed set of inputs.
//!
//! The engine is a pure function; this loop does its I/O. The loop makes no decisions and never waits. Slow work runs in a supervised
//! set of tasks: a panic in one ends the process, because a partly working supervisor is worse than none.

mod outputs;

use crate::base::clock;
use crate::detect::flight::Recorder;
use crate::detect::ingest::{self, Counters, IngestError, IngestHandle};
use crate::detect::poll::Poller;
use crate::detect::probe;
use crate::detect::probe::ProbePurpose;
use crate::execute::consoles::Consoles;
use crate::execute::drift::{self, DriftChange, ScanSchedule};
use crate::execute::drivers::Drivers;
use crate::execute::executor::Executor;
use crate::execute::holders::Holders;
use crate::metrics::Metrics;
use crate::security::seal::{Seal, Secret};
use agent_protocol::key::Key;
use fencing::{Console, PowerStatus};
use policies::detect::watch::{WatchChange, WatchLimits};
use policies::{
    Actor, BackupId, BootId, Command, Engine, Finding, Initiators, Input, Level, LogIndex, MemberId, Millis,
    Mono, NodeId, Output, ProbeRequest, Proposal, ProviderId, Refusal, Report, StorageLogin, View, Volume,
};
use provisioning::inventory::CloudInventory;
use raft_store::{FlightWriter, Store, StoreEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Interval of the engine's ticks. Deadlines are detected up to this late; a heartbeat interval is 250 ms.
const TICK: Duration = Duration::from_millis(20);
/// How often the flight record and the heartbeat counters are brought up to date.
const RECORD_EVERY: Duration = Duration::from_millis(100);
/// How often console capturing is reconciled. Each time scans all nodes.
const LISTEN_EVERY: Duration = Duration::from_secs(1);
/// Replaces [`RECORD_EVERY`] in a large cluster, per node (4 s at 10,000 nodes). Consoles are reconciled half as often. Lower: each job
/// takes more than 1 % of a core.
const PAUSE_PER_NODE: Duration = Duration::from_micros(400);
/// Maximum number of log entries queued for the loop. Lower: the metrics counters miss some of the up to 5,000 entries replayed at start-up.
/// Higher: more memory.
const BACKLOG_MAX: usize = 8192;
/// How often the members' state is read from the store.
const MEMBERS_EVERY: Duration = Duration::from_millis(250);
/// Capacity of the queue of task results. A full queue slows the tasks that wait for devices, never the loop.
const TASK_RESULTS_MAX: usize = 4096;
/// Maximum number of queued inputs that share one decision pass. Lower: concurrent failovers take more passes. Higher: ticks come later.
const INPUTS_AT_ONCE_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The store is lost: a failed disk, or a dead Raft core. The member must not keep running without it.
    #[error("the store failed: {0}")]
    Store(String),
    /// Heartbeats are no longer read, so every node would seem dead.
    #[error("the heartbeat receiver stopped")]
    Ingest(#[source] Option<IngestError>),
    #[error("a task failed")]
    Task(#[source] JoinError),
}

/// The result of a background task.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every result is an input, which a box would make slower"
)]
enum TaskResult {
    /// An input for the engine.
    Input(Input),
    /// The result of probing a node's kernel.
    Probed(NodeId, probe::ProbeResponse),
    /// A node without an agent replied to a poll.
    PollReplied(NodeId),
    /// The number of objects that differ between a cloud and the inventory, or why the cloud could not be read.
    DriftScanned(ProviderId, Result<usize, String>),
}

/// The components of a member.
pub struct Runtime<O> {
    pub store: Store,
    pub events: mpsc::UnboundedReceiver<StoreEvent>,
    pub ingest: IngestHandle,
    pub ingest_counters: Arc<Counters>,
    pub executor: Executor<O>,
    pub drivers: Arc<O>,
    pub seal: Seal,
    pub metrics: Metrics,
    pub queries: mpsc::Receiver<RuntimeQuery>,
    /// Reports from the nodes' holder processes.
    pub reports: mpsc::Receiver<Input>,
    pub holders: Arc<Holders>,
    pub me: MemberId,
    pub domain: String,
    /// Writes observations to the flight record.
    pub flight_writer: FlightWriter,
    /// The tokio runtime for device I/O.
    pub devices: Handle,
}

/// A query to the loop, with the channel for its reply.
pub enum RuntimeQuery {
    /// Build the engine's view, which takes a pass over all nodes.
    View(oneshot::Sender<View>),
    /// Get a copy of the engine, to evaluate what it would do.
    Engine(oneshot::Sender<Engine>),
    /// Read a node's power state at each of its fencing levels. No reply if there is no such node.
    Power(NodeId, Instant, oneshot::Sender<Vec<Result<PowerStatus, Refusal>>>),
    /// Check a node's fence devices. Replies once the check is pending.
    CheckFence(NodeId, oneshot::Sender<()>),
    /// Read a cloud's inventory before the deadline.
    CloudInventory(ProviderId, Instant, oneshot::Sender<Result<CloudInventory, String>>),
    /// Ask the storage how a node's holder process logs in to a volume.
    Login(Volume, String, Instant, oneshot::Sender<Result<StorageLogin, String>>),
    /// Check a volume now, against these users.
    CheckVolume(Volume, Initiators, oneshot::Sender<Finding>),
    /// Whether the storage could restore a volume from a backup.
    Restorable(Volume, BackupId, Instant, oneshot::Sender<Result<(), String>>),
    /// Get a node's console output. No reply if this member does not capture it.
    Console(NodeId, oneshot::Sender<Arc<Console>>),
}

struct Loop<O: Drivers> {
    store: Store,
    ingest: mpsc::Sender<ingest::Command>,
    /// Probes of silent nodes, each with the time when it was requested.
    probes: probe::queue::ProbeQueue<(ProbeRequest, Mono)>,
    poll: Poller,
    executor: Executor<O>,
    drivers: Arc<O>,
    seal: Seal,
    metrics: Metrics,
    ingest_counters: Arc<Counters>,
    me: MemberId,
    engine: Engine,
    has_new_inputs: bool,
    /// The engine's log index when it last shared its records with the store.
    shared_at: LogIndex,
    results: mpsc::Sender<TaskResult>,
    tasks: JoinSet<()>,
    devices: Handle,
    voters: Vec<MemberId>,
    unfit: Vec<MemberId>,
    capable: Vec<MemberId>,
    members_checked: Instant,
    supported: Level,
    recorded_at: Instant,
    recorder: Recorder,
    consoles: Consoles<O::Power>,
    /// Nodes whose power is being polled. One poll at a time: more would pile up at a slow BMC, ahead of a fence.
    reading_power: BTreeSet<NodeId>,
    consoles_checked: Instant,
    drift_scans: ScanSchedule,
    /// The nodes that could not be probed, with the reason.
    probe_errors: BTreeMap<NodeId, String>,
}

impl<O: Drivers> Runtime<O> {
    /// Runs the member until `stop` becomes true.
    ///
    /// # Errors
    /// [`RuntimeError`] on a fatal failure; the process must then exit.
    pub async fn run(self, mut stop: watch::Receiver<bool>) -> Result<(), RuntimeError> {
        let Runtime {
            store,
            mut events,
            ingest,
            ingest_counters: heard,
            executor,
            drivers: outside,
            seal,
            metrics,
            ..
        } = self;
        let Runtime { mut queries, mut reports, holders, me, domain, flight_writer: tape, devices, .. } =
            self;
        let IngestHandle { commands, batches: mut news, task: mut listening } = ingest;
        let (results, mut result_rx) = mpsc::channel(TASK_RESULTS_MAX);
        let boot = BootId(rand::random());
        let engine = Engine::new(me, boot, &domain);
        let recorder = Recorder::new(tape, boot, &domain);
        let (poll, tasks, voters) = (Poller::new(clock::mono()), JoinSet::new(), vec![]);
        let started = Instant::now();
        let mut event_loop = Loop {
            store,
            ingest: commands,
            probes: probe::queue::ProbeQueue::new(),
            poll,
            executor,
            drivers: outside,
            seal,
            metrics,
            ingest_counters: heard,
            me,
            engine,
            has_new_inputs: false,
            shared_at: LogIndex(0),
            results,
            tasks,
            voters,
            devices,
            unfit: vec![],
            capable: vec![],
            members_checked: started,
            supported: Level::FIRST,
            recorded_at: started,
            recorder,
            consoles: Consoles::default(),
            reading_power: BTreeSet::new(),
            consoles_checked: started,
            drift_scans: ScanSchedule::default(),
            probe_errors: BTreeMap::new(),
        };
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            for event in event_loop.store.skip_backlog(&mut events, BACKLOG_MAX) {
                event_loop.store_event(event)?;
            }
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => {
                        let queued = std::iter::from_fn(|| events.try_recv().ok()).take(INPUTS_AT_ONCE_MAX);
                        std::iter::once(event).chain(queued).try_for_each(|it| event_loop.store_event(it))?;
                    }
                    None => return Err(RuntimeError::Store("it ended".to_owned())),
                },
                Some(batch) = news.recv() => {
                    for (node, change) in batch.changes {
                        tracing::debug!(%node, ?change, "heard");
                        if let WatchChange::Silent { .. } = change {
                            holders.ask_for_sign_of_life(&node);
                        }
                        event_loop.feed(Input::Changed { node, change });
                    }
                    for (node, found) in batch.found {
                        event_loop.feed(Input::HardwareReported { node, found });
                    }
                    for ingest::second_sender::SecondSenderFinding { node, boot, address } in batch.second_senders {
                        event_loop.feed(Input::SecondSender { node, boot, address });
                    }
                }
                ended = &mut listening => {
                    return Err(RuntimeError::Ingest(ended.map_err(RuntimeError::Task)?.err()));
                }
                Some(result) = result_rx.recv() => {
                    let queued = std::iter::from_fn(|| result_rx.try_recv().ok()).take(INPUTS_AT_ONCE_MAX);
                    std::iter::once(result).chain(queued).for_each(|it| event_loop.handle_result(it));
                }
                Some(report) = reports.recv() => {
                    let queued = std::iter::from_fn(|| reports.try_recv().ok()).take(INPUTS_AT_ONCE_MAX);
                    std::iter::once(report).chain(queued).for_each(|it| event_loop.feed(it));
                }
                Some(query) = queries.recv() => event_loop.handle_query(query),
                _ = tick.tick() => event_loop.tick(),
                _ = stop.wait_for(|stop| *stop) => return Ok(()),
            }
            event_loop.decide();
            // A task's memory is freed only when it is joined.
            while let Some(ended) = event_loop.tasks.try_join_next() {
                ended.map_err(RuntimeError::Task)?;
            }
        }
    }
}

impl<O: Drivers> Loop<O> {
    /// Gives the engine an input. [`Loop::decide`] acts on it.
    fn feed(&mut self, input: Input) {
        let now = clock::now();
        self.recorder.input(now, &input);
        if let Input::PowerRead { node, .. } = &input {
            self.reading_power.remove(node);
        }
        if let Input::Changed { node, change: WatchChange::Alive { .. } } = &input {
            self.probes.cancel(node);
        }
        let led = self.engine.leads().is_some();
        let outputs = self.engine.observe(now, input);
        self.has_new_inputs = true;
        self.executor.set_leadership(self.engine.leads());
        if led && self.engine.leads().is_none() {
            // Release the BMC sessions at once: the next leader is about to log in to every BMC.
            self.reconcile_sessions();
        }
        for output in outputs {
            self.handle_output(output);
        }
    }

    fn decide(&mut self) {
        if !self.has_new_inputs {
            return;
        }
        // Before every pass, so that the engine also notices a stall of this process: the lease that it last heard of has then run out.
        let until = self.engine.leads().and_then(|leader| self.store.lease_end_of(leader));
        self.feed(Input::Lease { until });

        self.has_new_inputs = false;
        for output in self.engine.decide(clock::now()) {
            self.handle_output(output);
        }
    }

    fn handle_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::Input(input) => self.feed(input),
            TaskResult::Probed(node, response) => {
                self.probes.ended();
                let replied = response.replied();
                self.log_probe_error(&node, response);
                self.feed(Input::ProbeDone { node, answers: replied });
            }
            TaskResult::DriftScanned(cloud, seen) => {
                match self.drift_scans.ended(&cloud, seen, Instant::now()) {
                    Some(DriftChange::Drift(text)) => self.note(text),
                    Some(DriftChange::Unreadable(reason)) => {
                        tracing::warn!(%cloud, why = reason, "cannot compare the cloud with the inventory");
                    }
                    None => {}
                }
                self.metrics.drift(self.drift_scans.drifted());
            }
            TaskResult::PollReplied(node) => {
                if let Some(change) = self.poll.record_reply(&node, clock::mono()) {
                    self.feed(Input::Changed { node, change });
                }
            }
        }
    }

    /// Logs why a node could not be probed, only when the reason changes: the probe repeats every second.
    fn log_probe_error(&mut self, node: &NodeId, response: probe::ProbeResponse) {
        match response {
            probe::ProbeResponse::Replied | probe::ProbeResponse::NoReply => {
                drop(self.probe_errors.remove(node));
            }
            probe::ProbeResponse::Inconclusive(_, reason) => {
                if self.probe_errors.get(node) != Some(&reason) {
                    tracing::warn!(%node, why = reason, "cannot probe a silent node; see `hactl explain`");
                    self.probe_errors.insert(node.clone(), reason);
                }
            }
        }
    }

    /// Probes the nodes without agents, and detects those that stay silent.
    fn poll(&mut self) {
        let now = clock::mono();
        for (node, target, limit) in self.poll.due(now) {
            let drivers = Arc::clone(&self.drivers);
            self.spawn_device_task(async move {
                let response = drivers.probe(&target, ProbePurpose::Service, 1, limit).await;
                (response == probe::ProbeResponse::Replied).then_some(TaskResult::PollReplied(node))
            });
        }
        for (node, change) in self.poll.tick(now) {
            self.feed(Input::Changed { node, change });
        }
    }

    fn tick(&mut self) {
        self.poll();
        self.begin_probes();
        let supported = self.store.supported();
        if supported != self.supported {
            self.supported = supported;
            self.feed(Input::Supported(supported));
        }
        let voters = Vec::from_iter(self.store.voters());
        if voters != self.voters {
            self.voters.clone_from(&voters);
            self.feed(Input::Voters(voters));
        }
        self.feed(Input::Tick);
        self.decide();
        let pause = PAUSE_PER_NODE * u32::try_from(self.engine.state().nodes.len()).unwrap_or(u32::MAX);
        if self.consoles_checked.elapsed() >= LISTEN_EVERY.max(2 * pause) {
            self.consoles_checked = Instant::now();
            self.feed(Input::MayPing(self.drivers.may_ping()));
            self.metrics.detection.count_bugs(self.engine.differences());
            self.reconcile_sessions();
            self.scan_clouds();
            self.finish_member_change();
            self.share_records();
        }
        if self.members_checked.elapsed() >= MEMBERS_EVERY {
            self.members_checked = Instant::now();
            self.check_members();
        }
        if self.recorded_at.elapsed() >= RECORD_EVERY.max(pause) {
            self.recorded_at = Instant::now();
            self.metrics.heartbeats(self.ingest_counters.totals());
            self.metrics.replies(self.ingest_counters.replies.totals());
            let now = clock::now();
            self.recorder.poll(now, self.engine.state());
            if let Some(flight_writer) = self.recorder.state() {
                self.metrics.flight(flight_writer);
            }
        }
    }

    fn share_records(&mut self) {
        if std::mem::replace(&mut self.shared_at, self.engine.state().applied) != self.shared_at {
            self.engine.share_records(&self.store.read(Clone::clone));
        }
    }

    fn reconcile_sessions(&mut self) {
        let leads = self.engine.leads().is_some();
        self.drivers.release_sessions(self.engine.state(), leads);
        self.consoles.reconcile(self.engine.state(), leads, |node| {
            self.drivers.power(&self.engine.state().fence_level(node, 0))
        });
    }

    fn finish_member_change(&mut self) {
        let Some(store) = self.engine.leads().map(|_| self.store.clone()) else { return };
        self.spawn_store_task(async move {
            if let Err(error) = store.finish_change().await {
                tracing::info!(%error, "a change of the voters is not finished yet");
            }
            None
        });
    }

    fn check_members(&mut self) {
        let issues = self.store.issues().into_iter();
        let unfit =
            Vec::from_iter(issues.filter(|(_, it)| it.excludes_from_quorum()).map(|(member, _)| member));
        if unfit != self.unfit {
            self.unfit.clone_from(&unfit);
            self.feed(Input::Unfit(unfit));
        }
        let capable = self.store.capable_voters();
        if capable != self.capable {
            self.capable.clone_from(&capable);
            self.feed(Input::Capable(capable));
        }
        if self.store.cannot_commit() {
            self.feed(Input::CannotCommit);
        }
    }

    fn scan_clouds(&mut self) {
        let (now, leads) = (Instant::now(), self.engine.leads().is_some());
        if !leads {
            self.metrics.drift([]);
        }
        for cloud in self.drift_scans.due(self.engine.state(), leads, now) {
            let cloud_inventory =
                self.executor.cloud_inventory(self.engine.state().provider(&cloud), now + drift::SCAN_MAX);
            let store = self.store.clone();
            self.spawn_device_task(async move {
                let seen = drift::compare(&store, &cloud, cloud_inventory).await;
                Some(TaskResult::DriftScanned(cloud, seen))
            });
        }
    }

    /// Writes an informational event to the history. No decision depends on it.
    fn note(&mut self, text: String) {
        let (store, by) = (self.store.clone(), Actor::Member(self.me));
        let proposal = Proposal { at: clock::wall(), by, command: Command::Note { text: text.clone() } };
        self.spawn_store_task(async move {
            if let Err(error) = store.propose(proposal).await {
                tracing::warn!(%error, text, "cannot write the event to the history");
            }
            None
        });
    }

    /// Replies from a background task. The requester may be gone by then.
    fn reply<T: Send + 'static>(
        &mut self,
        to: oneshot::Sender<T>,
        found: impl Future<Output = T> + Send + 'static,
    ) {
        self.spawn_device_task(async move {
            drop(to.send(found.await));
            None
        });
    }

    fn handle_query(&mut self, query: RuntimeQuery) {
        match query {
            RuntimeQuery::View(response) => drop(response.send(self.engine.view(clock::now()))),
            RuntimeQuery::Engine(response) => drop(response.send(self.engine.clone())),
            RuntimeQuery::CheckFence(node, response) => {
                self.feed(Input::FenceCheckOrdered { node });
                self.decide();
                response.send(()).ok();
            }
            RuntimeQuery::Console(node, response) => {
                if let Some(console) = self.consoles.of(&node) {
                    drop(response.send(console));
                }
            }
            RuntimeQuery::CloudInventory(cloud, deadline, response) => {
                let cloud_inventory =
                    self.executor.cloud_inventory(self.engine.state().provider(&cloud), deadline);
                self.reply(response, cloud_inventory);
            }
            RuntimeQuery::CheckVolume(volume, users, response) => {
                let storage = self.engine.state().provider(&volume.provider);
                self.reply(response, self.executor.check_volume(storage, volume, users));
            }
            RuntimeQuery::Login(Volume { provider, volume }, holder, deadline, response) => {
                let storage = self.engine.state().provider(&provider);
                self.reply(response, self.executor.login(storage, volume, holder, deadline));
            }
            RuntimeQuery::Restorable(Volume { provider, volume }, backup, deadline, response) => {
                let storage = self.engine.state().provider(&provider);
                self.reply(response, self.executor.restorable(storage, volume, backup, deadline));
            }
            RuntimeQuery::Power(node, deadline, response) => {
                let Some(record) = self.engine.state().nodes.get(&node) else { return };
                let readings =
                    self.executor.read_levels(&self.engine.state().fence_levels(&record.node), deadline);
                self.reply(response, readings);
            }
        }
    }

    fn store_event(&mut self, event: StoreEvent) -> Result<(), RuntimeError> {
        match event {
            StoreEvent::Applied { index, proposal } => {
                self.feed(Input::Applied { index, proposal: (*proposal).clone() });
                self.metrics.applied(&proposal, self.engine.state());
                if let Command::ApplyInventory(_) | Command::Chunk { last: true, .. } =
                    proposal.command.unforced()
                {
                    self.share_records();
                }
            }
            StoreEvent::Installed(state) => {
                self.feed(Input::Installed(Box::new(Arc::unwrap_or_clone(state))));
            }
            StoreEvent::Leader { term_leader: leader, me: _ } => {
                tracing::info!(?leader, "leadership changed");
                self.feed(Input::Leader { leader });
            }
            StoreEvent::Message { from } => self.read_reports(from),
            StoreEvent::Fatal(reason) => return Err(RuntimeError::Store(reason)),
        }
        Ok(())
    }

    fn read_reports(&mut self, from: MemberId) {
        for bytes in self.store.take_messages(from) {
            match serde_json::from_slice::<Report>(&bytes) {
                Ok(report) if report.member == from => self.feed(Input::Report(report)),
                Ok(report) => {
                    tracing::warn!(%from, claims = %report.member, "ignoring a report that carries another member's id");
                }
                Err(error) => tracing::warn!(%from, %error, "cannot read a member's report"),
            }
        }
    }

    /// Spawns a task for device or node I/O; its results return to the loop.
    fn spawn_device_task(&mut self, work: impl Future<Output: TaskResults> + Send + 'static) {
        // Boxed, because the future is large and each enclosing one would hold a copy.
        self.tasks.spawn_on(deliver(Box::pin(work), self.results.clone()), &self.devices);
    }

    /// Spawns a task for store calls, which must not wait behind device I/O; its result returns to the loop.
    fn spawn_store_task(&mut self, work: impl Future<Output = Option<TaskResult>> + Send + 'static) {
        self.tasks.spawn(deliver(work, self.results.clone()));
    }
}

trait TaskResults: IntoIterator<Item = TaskResult, IntoIter: Send> + Send {}
impl<T: IntoIterator<Item = TaskResult, IntoIter: Send> + Send> TaskResults for T {}

async fn deliver(work: impl Future<Output: TaskResults>, results: mpsc::Sender<TaskResult>) {
    for result in work.await {
        // Sending fails only when the loop has ended, and then nobody needs the result.
        results.send(result).await.ok();
    }
}
