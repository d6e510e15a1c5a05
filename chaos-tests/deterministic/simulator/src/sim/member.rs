//! One incarnation of a member: the product, assembled as in the daemon, on its own runtime.
//!
//! Why it exists: a runtime of its own is what makes a member a process: dropping it is `kill -9` at whatever its tasks
//! were waiting for, not running it is SIGSTOP, and its clock is its own.
//! What it never does: anything that `supervisor::daemon` would not do, but for the HTTPS API, whose place is taken
//! by [`ClientCall`].

use super::disk::SimDisk;
use super::drivers::SimDrivers;
use super::holder_link::{SimPoll, hello_source};
use super::libc::{self, Clock};
use super::net::SimWire;
use super::setup::SimSetup;
use super::world::{ExitCause, World};
use checkers::{ClientResponse, Fact};
use policies::{DiskReport, DiskResponse, HolderResponse, Level, MemberId, NodeId, Proposal};
use raft_store::base::environment::Environment;
use raft_store::{FlightWriter, Member, ProposeError, Store, StoreEvent, StoreSettings};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use supervisor::base::clock;
use supervisor::detect::ingest::{Batch, Command, Counters, IngestError, IngestHandle, IngestTable};
use supervisor::execute::assignments::AssignmentKey;
use supervisor::execute::executor::Executor;
use supervisor::execute::holders::Holders;
use supervisor::metrics::Metrics;
use supervisor::runtime::{Runtime, RuntimeQuery};
use supervisor::security::seal::Seal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// How often silence is looked for: twice the product's step, which costs 20 ms of detection and halves the work.
const INGEST_TICK: Duration = Duration::from_millis(20);

/// How often the checkers read a member's view. Nobody else does here.
const VIEW_EVERY: Duration = Duration::from_secs(1);

/// Holders' reports that wait for the engine.
const REPORTS_MAX: usize = 512;
/// As with the default `api.connections_max`.
const OPEN_POLLS_MAX: usize = 256;

/// A client's request to a member.
#[derive(Debug)]
pub enum ClientCall {
    /// Put this into the log.
    Propose { request: u64, proposal: Arc<Proposal> },
    /// Read the newest state.
    Read { request: u64 },
    /// A question of a disk's guard, which left it at `asked`.
    Disk { node: NodeId, asked: u64, report: Option<DiskReport> },
    /// A poll of a node's holder.
    Hold(Box<SimPoll>),
    /// Let this member learn, then vote.
    Admit(MemberId),
    /// Remove a member, once its successor votes.
    Remove { old: MemberId, new: MemberId },
    /// Hand leadership over.
    Transfer(MemberId),
}

/// A running incarnation of a member.
pub struct Incarnation {
    runtime: tokio::runtime::Runtime,
    origin: Instant,
    clock: Clock,
    /// How far its clock is, in ns since the origin.
    passed: u64,
    /// Its store, once it is open: for judging what it knows at the end.
    pub store: watch::Receiver<Option<Store>>,
}

impl Incarnation {
    pub fn begin(
        world: &World,
        member: MemberId,
        setup: &Arc<SimSetup>,
        supports: Level,
    ) -> std::io::Result<Incarnation> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let (calls, called) = mpsc::unbounded_channel();
        let (clock, life) = world.with(|inner| {
            let now = inner.now;
            let process = inner.process(member);
            process.life += 1;
            (process.running, process.doomed) = (true, None);
            process.inbox.clear();
            process.time_offset = 0;
            process.calls = Some(calls);
            let life = process.life;
            let boottime = process.local;
            let wall = process.wall();
            inner.forget_knocking(member);
            inner.mix(&[now, member.0, life]);
            inner.fact(Fact::Started { member, life });
            ((boottime, wall), life)
        });
        let origin = {
            let _inside = runtime.enter();
            Instant::now()
        };
        let clock = Clock { origin, boottime: clock.0, wall: clock.1 };
        let (opened, store) = watch::channel(None);
        let member_task = MemberTask { world: world.clone(), member, life, setup: Arc::clone(setup), opened };
        let world = world.clone();
        runtime.spawn(async move {
            let why = member_task.run(called, supports).await;
            world.with(|inner| {
                if inner.process(member).is(life) {
                    inner.fact(Fact::Trouble { what: format!("{member} stops: {why}") });
                    inner.process(member).excused |= super::copies::steps_down(&why);
                    inner.doom(member, Some(ExitCause::Stopped));
                }
            });
        });
        Ok(Incarnation { runtime, origin, clock, passed: 0, store })
    }

    /// Lets it run for `length` ns of its own clock. `jump`: the clock moves first, and everything is late.
    pub fn run(&mut self, length: u64, jump: bool) {
        self.passed += length;
        let end = self.origin + Duration::from_nanos(self.passed);
        libc::set_clock(Some(self.clock));
        self.runtime.block_on(async move {
            if jump {
                tokio::time::advance(end.saturating_duration_since(Instant::now())).await;
            }
            tokio::time::sleep_until(end).await;
        });
        libc::set_clock(None);
    }

    /// The wall clock jumps.
    pub fn step_wall(&mut self, by: u64) {
        self.clock.wall += by;
    }

    /// The machine was suspended: CLOCK_BOOTTIME has gone on, nothing else has.
    pub fn suspend(&mut self, by: u64) {
        self.clock.boottime += by;
        self.clock.wall += by;
    }
}

struct MemberTask {
    world: World,
    member: MemberId,
    life: u64,
    setup: Arc<SimSetup>,
    opened: watch::Sender<Option<Store>>,
}

fn address(member: MemberId) -> Member {
    Member { id: member, address: member.to_string(), api: member.to_string(), voter: true }
}

impl MemberTask {
    /// Runs until it cannot go on; says why.
    async fn run(self, calls: mpsc::UnboundedReceiver<ClientCall>, supports: Level) -> String {
        let (world, member, life) = (self.world.clone(), self.member, self.life);
        let block_store = Arc::new(SimDisk { world: world.clone(), member, life });
        let wire = SimWire { world: world.clone(), member, life };
        let me = world.with(|inner| inner.member_of(member));
        let settings = StoreSettings {
            provider_kinds: provisioning::kind_names().map(str::to_owned).collect(),
            me,
            cluster: "sim".to_owned(),
            timing: self.setup.timing,
            snapshots: self.setup.snapshots,
            supports,
        };
        let ground = Environment { block_store, dialer: Arc::new(wire.clone()), listener: Box::new(wire) };
        let (store, events) = match Store::open_on(ground, settings).await {
            Ok(opened) => opened,
            Err(error) => return policies::causes(&error),
        };
        self.opened.send_replace(Some(store.clone()));
        tokio::spawn(follow_time(world.clone(), member, store.clone()));
        if self.setup.founder == member
            && world.with(|inner| !std::mem::replace(&mut inner.process(member).founded, true))
            && let Err(error) = store.bootstrap(&address(member)).await
        {
            return policies::causes(&error);
        }
        let (reporter, reports) = mpsc::channel(REPORTS_MAX);
        let holders = Arc::new(Holders::new(store.clone(), &self.setup.seal, reporter, OPEN_POLLS_MAX));
        let for_holders = HolderPort { holders: holders.clone(), seal: self.setup.seal.clone() };
        tokio::spawn(self.answer(store.clone(), for_holders, calls));
        if self.setup.reconciles_issues {
            tokio::spawn(supervisor::tasks::member_issues::run(store.clone()));
            tokio::spawn(super::copies::report_warnings(world.clone(), store.clone()));
        }
        let drivers = Arc::new(SimDrivers {
            world: world.clone(),
            member,
            life,
            power_effect_max: self.setup.policy.fencing.power_effect_max,
            provider_effect_max: self.setup.policy.fencing.provider_effect_max,
        });
        let ingest_counters = Arc::new(Counters::default());
        let mut table = IngestTable::new(clock::mono(), Arc::clone(&ingest_counters)).replying_as(me);
        let echoes = self.setup.reconciles_issues.then(|| table.enable_watermarks(self.setup.seal.clone()));
        let hellos = table.enable_hellos();
        table.grant_leases_by(store.clone());
        let ingest =
            IngestHandle::spawn(|commands, batches| listen(world.clone(), member, commands, batches, table));
        let commands = ingest.commands.clone();
        let served = holders.clone();
        tokio::spawn(async move { served.run(hellos, commands).await });
        if let Some(echoes) = echoes {
            tokio::spawn(supervisor::detect::witnesses::run(store.clone(), ingest.commands.clone(), echoes));
        }
        let Ok(metrics) = Metrics::new("sim", member) else { return "no metrics".to_owned() };
        let (_stop, stop) = watch::channel(false);
        let (to_runtime, queries) = mpsc::channel(1);
        tokio::spawn(show(world.clone(), to_runtime));
        let runtime = Runtime {
            queries,
            reports,
            holders,
            store: store.clone(),
            events: self.overhear(events),
            ingest,
            ingest_counters,
            executor: Executor::new(store, Arc::clone(&drivers)),
            drivers,
            seal: self.setup.seal.clone(),
            metrics,
            me,
            domain: format!("room-{member}"),
            flight_writer: FlightWriter::none(),
            devices: tokio::runtime::Handle::current(),
        };
        match runtime.run(stop).await {
            Ok(()) => "it was told to".to_owned(),
            Err(error) => policies::causes(&error),
        }
    }

    /// Tells what the store tells.
    fn overhear(
        &self,
        mut events: mpsc::UnboundedReceiver<StoreEvent>,
    ) -> mpsc::UnboundedReceiver<StoreEvent> {
        let (to, overheard) = mpsc::unbounded_channel();
        let (world, member, life) = (self.world.clone(), self.member, self.life);
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                let fact = match &event {
                    StoreEvent::Applied { index, proposal } => {
                        Some(Fact::Applied { member, index: *index, proposal: Arc::clone(proposal) })
                    }
                    StoreEvent::Installed(state) => {
                        Some(Fact::Installed { member, state: Arc::clone(state) })
                    }
                    StoreEvent::Leader { .. } | StoreEvent::Message { .. } | StoreEvent::Fatal(_) => None,
                };
                world.with(|inner| {
                    if let Some(fact) = fact.filter(|_| inner.process(member).is(life)) {
                        inner.fact(fact);
                    }
                });
                if to.send(event).is_err() {
                    return;
                }
            }
        });
        overheard
    }

    /// Serves clients, in place of the HTTPS API.
    fn answer(
        &self,
        store: Store,
        for_holders: HolderPort,
        mut calls: mpsc::UnboundedReceiver<ClientCall>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (world, member, life) = (self.world.clone(), self.member, self.life);
        async move {
            while let Some(call) = calls.recv().await {
                let (world, store, for_holders) = (world.clone(), store.clone(), for_holders.clone());
                tokio::spawn(async move {
                    let served = serve(&store, &for_holders, call).await;
                    world.with(|inner| match served {
                        Some(CallResult::Answer { request, answer }) if inner.process(member).is(life) => {
                            inner.fact(Fact::Answered { request, answer });
                        }
                        Some(CallResult::Removed(old)) if inner.process(member).is(life) => inner.retire(old),
                        Some(CallResult::Disk { node, asked, answer }) if inner.process(member).is(life) => {
                            inner.reply_to_guard(node, asked, answer);
                        }
                        Some(CallResult::Hold(poll, answer)) if inner.process(member).is(life) => {
                            inner.answer_holder(&poll, answer.as_deref());
                        }
                        Some(_) | None => {}
                    });
                });
            }
        }
    }
}

/// As `clock::follow`. The members share one process here, so each gets its own offset back before it runs.
async fn follow_time(world: World, member: MemberId, store: Store) {
    let mut news = store.status_changes();
    loop {
        let offset = store.time_offset();
        clock::set_offset(offset);
        world.with(|inner| inner.process(member).time_offset = offset);
        if news.changed().await.is_err() {
            return;
        }
    }
}

/// Shows the checkers a leader's view, until the runtime ends.
async fn show(world: World, queries: mpsc::Sender<RuntimeQuery>) {
    loop {
        tokio::time::sleep(VIEW_EVERY).await;
        let (reply, view) = oneshot::channel();
        let Ok(()) = queries.send(RuntimeQuery::View(reply)).await else { return };
        let Ok(view) = view.await.map(Arc::new) else { return };

        if view.differences > 0 {
            let what = format!("a short pass of {} differs from the full one", view.member);
            world.with(|inner| inner.checkers.accuse(inner.now, "audit", what));
        }
        if view.leads.is_some() {
            world.with(|inner| {
                super::colocated::note_reasons(inner, &view);
                inner.fact(Fact::Viewed { view });
            });
        }
    }
}

#[derive(Clone)]
struct HolderPort {
    holders: Arc<Holders>,
    seal: Seal,
}

enum CallResult {
    Hold(Box<SimPoll>, Option<Box<HolderResponse>>),
    Answer { request: u64, answer: ClientResponse },
    Removed(MemberId),
    Disk { node: NodeId, asked: u64, answer: Option<DiskResponse> },
}

async fn serve(store: &Store, for_holders: &HolderPort, call: ClientCall) -> Option<CallResult> {
    match call {
        ClientCall::Propose { request, proposal } => {
            let answer = match store.propose((*proposal).clone()).await {
                Ok((index, _)) => ClientResponse::Committed(index),
                Err(ProposeError::OutcomeUnknown { .. }) => ClientResponse::Unknown,
                Err(
                    ProposeError::NotLeader { .. }
                    | ProposeError::TooLarge { .. }
                    | ProposeError::AboveLevel { .. },
                ) => ClientResponse::Failed,
                Err(ProposeError::Fatal(_)) => ClientResponse::Unknown,
            };
            Some(CallResult::Answer { request, answer })
        }
        ClientCall::Read { request } => {
            let answer = match store.barrier().await {
                Ok(()) => ClientResponse::State(store.read(|state| state.applied)),
                Err(_) => ClientResponse::Failed,
            };
            Some(CallResult::Answer { request, answer })
        }
        ClientCall::Disk { node, asked, report } => {
            let answer = supervisor::execute::disks::handle_report(store, &node, report, async {}).await.ok();
            Some(CallResult::Disk { node, asked, answer })
        }
        ClientCall::Hold(poll) => {
            let sealed = store.read(|state| state.nodes.get(&poll.node)?.node.agent_key.clone());
            let Some(key) = sealed.and_then(|it| AssignmentKey::of(&for_holders.seal, &poll.node, &it))
            else {
                return Some(CallResult::Hold(poll, None));
            };

            let answer = for_holders.holders.poll(&poll.node, &key, poll.sent.poll.clone()).await;
            Some(CallResult::Hold(poll, answer.map(Box::new)))
        }
        ClientCall::Admit(member) => {
            drop(store.add_learner(address(member)).await);
            drop(store.promote(member).await);
            None
        }
        ClientCall::Remove { old, new } => {
            let votes = store.members().iter().any(|member| member.id == new && member.voter);
            let removed = votes && store.remove(old).await.is_ok();
            removed.then_some(CallResult::Removed(old))
        }
        ClientCall::Transfer(member) => {
            drop(store.transfer(member).await);
            None
        }
    }
}

/// The ingest, fed by the world instead of a socket.
async fn listen(
    world: World,
    member: MemberId,
    mut commands: mpsc::Receiver<Command>,
    batches: mpsc::Sender<Batch>,
    mut table: IngestTable,
) -> Result<(), IngestError> {
    let mut marked_at = 0;
    let mut ticks = tokio::time::interval(INGEST_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let arrived = std::future::poll_fn(|context| {
            world.with(|inner| {
                let process = inner.process(member);
                process.ingest_waker = process.inbox.is_empty().then(|| context.waker().clone());
                if process.ingest_waker.is_some() { Poll::Pending } else { Poll::Ready(()) }
            })
        });
        let ticked = tokio::select! {
            command = commands.recv() => match command {
                Some(command) => {
                    if let Command::Watermark(_) = command {
                        marked_at = world.with(|inner| inner.now);
                    }
                    table.apply_command(command, clock::mono());
                    false
                }
                None => return Ok(()),
            },
            () = arrived => false,
            _ = ticks.tick() => true,
        };
        // As in the product: what has arrived comes before silence.
        for datagram in world.with(|inner| std::mem::take(&mut inner.process(member).inbox)) {
            if table.divert_hello(&datagram, || hello_source(&datagram)) {
                continue;
            }
            table.datagram(&datagram, clock::mono());
            if let Some(reply) = table.take_reply() {
                world.with(|inner| inner.return_grant(member, &datagram, reply));
            }
            for mark in table.take_watermarks() {
                world.with(|inner| inner.send_mark(member, &datagram, marked_at, mark));
            }
        }
        table.pass_hellos_on();
        for (to, reply) in table.take_hello_replies() {
            world.with(|inner| inner.reply_to_hello(member, to, reply));
        }
        if ticked {
            table.tick(clock::mono());
        }
        if let Some(batch) = table.take_batch()
            && batches.send(batch).await.is_err()
        {
            return Ok(());
        }
    }
}
