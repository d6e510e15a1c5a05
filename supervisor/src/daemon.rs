//! Assembles a member and runs it until it is stopped or fails.
//!
//! Start-up order matters: the ports are bound first, then the store opens, and systemd is notified once the API is served. A failed part
//! is never restarted; the process exits and its service manager restarts it.

mod stop;

use crate::api::{self, ApiState};
use crate::base::config::{Config, Home};
use crate::base::pool::Pool;
use crate::base::{clock, notify, resolver};
use crate::detect::ingest::join::Joins;
use crate::detect::ingest::{Counters, Echoes, Ingest, IngestError, IngestHandle};
use crate::detect::{roster, witnesses};
use crate::execute::drivers::Devices;
use crate::execute::executor::Executor;
use crate::execute::holders::Holders;
use crate::metrics::{Metrics, MetricsError};
use crate::runtime::{Runtime, RuntimeError, RuntimeQuery};
use crate::security::auth::{AuthError, Tokens};
use crate::security::certificates::Certificates;
use crate::security::clouds::Clouds;
use crate::security::seal::{Seal, SealError};
use crate::security::tenants::Tenants;
use crate::security::tls::Credentials;
use crate::tasks::{instance_backups, member_issues, notices, renewal};
use crate::webhook;
use futures::future::{FutureExt, OptionFuture};
use ha_api::security::client_tls::TlsError;
use policies::{Input, MemberId, Millis};
use raft_store::{
    BootstrapError, FlightReader, FlightWriter, MemberTls, OpenError, Store, StoreEvent, Timing,
};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};

#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("{key}: {reason}")]
    Address { key: &'static str, reason: String },
    #[error("cannot read this member's certificates")]
    Tls(#[source] TlsError),
    #[error("cannot read the sealing key")]
    Seal(#[source] SealError),
    #[error("cannot read the API tokens")]
    Tokens(#[source] AuthError),
    #[error("cannot set up the web console")]
    Console(#[source] api::WebError),
    #[error("cannot set up metrics")]
    Metrics(#[source] MetricsError),
    #[error("cannot start threads")]
    Threads(#[source] std::io::Error),
    #[error("cannot open the store")]
    Open(#[source] OpenError),
    #[error("cannot initialise a new cluster")]
    Bootstrap(#[source] BootstrapError),
    #[error("cannot remove {path}")]
    RemoveMarker { path: String, source: std::io::Error },
    #[error("cannot listen for heartbeats")]
    Ingest(#[source] IngestError),
    #[error("cannot listen on {address} for {what}")]
    Listen { address: SocketAddr, what: &'static str, source: std::io::Error },
    #[error(
        "{key} is {configured}, but the cluster knows {me} at {known}, where it cannot be reached. Put {known} back (behind NAT, \
         set the matching `_listen` key too). To move a member, run `hactl member remove {n}` and join it under a new id",
        n = me.0
    )]
    Moved { me: MemberId, key: &'static str, configured: String, known: String },
    /// The member started, and failed later.
    #[error("this member stopped after a fatal error")]
    Stopped(#[source] RuntimeError),
}

/// Maximum number of queued queries to the loop; further callers wait.
const ENGINE_QUERIES_MAX: usize = 4;
/// Maximum number of reports from the nodes' holder processes that are queued for the next tick.
const REPORTS_MAX: usize = 4096;
/// On an overloaded member, requests get a third of the processor time that a thread of Raft, the engine or a fence gets.
const REQUESTS_NICE: i32 = 5;

/// Runs the member until `stop` becomes true.
///
/// # Errors
/// [`DaemonError`] names the step that failed.
pub async fn run(home: &Home, config: Config, stop: watch::Receiver<bool>) -> Result<(), DaemonError> {
    let secrets = Secrets::read(home, &config)?;
    let metrics = Metrics::new(&config.cluster.name, config.me()).map_err(DaemonError::Metrics)?;
    let certificates =
        Certificates::new(home, config.me(), secrets.credentials.clone()).map_err(DaemonError::Tls)?;
    metrics.health.certificates(&certificates.of(config.me()));

    let pools = Pools::start().map_err(DaemonError::Threads)?;

    let heartbeat_addr = config.member.heartbeat_socket().map_err(bad_address)?;
    let (flight, flight_writer) =
        FlightReader::open(home.flight(), config.flight.keep, config.flight.bytes_max);
    let (heartbeats, joins) = Heartbeats::bind(heartbeat_addr, config.me(), &secrets.seal, flight_writer)?;
    let api_addr = config.member.api_socket().map_err(bad_address)?;
    let ports = Ports::bind(api_addr, heartbeat_addr, &config, &pools.requests)?;

    // Before the store, because the other members may have host names too.
    resolver::restore(home);
    let (store, events) = open_store(home, &config, &secrets.credentials).await?;
    if let Err(moved) = check_addresses(&store, &config).await {
        store.shutdown().await;
        return Err(moved);
    }
    let metrics = metrics.counting_after(store.read(|state| state.applied));
    tracing::info!(member = %config.me(), api = %api_addr, heartbeats = %heartbeat_addr, "member started");

    let (api_ends, runtime_ends) = channels();
    let state = ApiState {
        store: store.clone(),
        flight: flight.clone(),
        queries: api_ends.queries,
        seal: secrets.seal.clone(),
        metrics,
        tokens: Arc::new(secrets.tokens),
        certificates: Arc::new(certificates),
        tenants: Arc::new(Tenants::new(Clouds::new(secrets.seal))),
        config: Arc::new(config),
        cache: Arc::default(),
    };
    let tls = secrets.credentials.api_server(store.clone()).map_err(DaemonError::Tls)?;
    // The other half of the connections is for reports and logins.
    let holders = Arc::new(Holders::new(
        store.clone(),
        &state.seal,
        api_ends.reports,
        state.config.api.connections_max / 2,
    ));
    let mut member = Member { home, state, holders, pools: &pools, tasks: JoinSet::new() };

    member.spawn_tasks();
    let stop = stop::after_handover(store.clone(), stop);
    let servers = member.serve(ports, tls, joins, &stop)?;
    if let Err(error) = notify::ready() {
        tracing::warn!(%error, "cannot notify systemd of start-up");
    }

    let runtime = member.assemble_runtime(heartbeats, events, runtime_ends);
    let ended = member.run_until_end(runtime, stop).await;
    shut_down(ended, servers, flight, store).await.map_err(DaemonError::Stopped)
}

struct Pools {
    requests: Pool,
    devices: Pool,
    /// Not shared with requests: a holder whose hellos wait behind polls begins to poll too.
    hellos: Pool,
}

impl Pools {
    fn start() -> std::io::Result<Pools> {
        Ok(Pools {
            requests: Pool::new("requests", REQUESTS_NICE)?,
            devices: Pool::new("devices", 0)?,
            hellos: Pool::new("hellos", 0)?,
        })
    }
}

/// The keys and tokens in a member's directory.
struct Secrets {
    credentials: Credentials,
    seal: Seal,
    tokens: Tokens,
}

impl Secrets {
    fn read(home: &Home, config: &Config) -> Result<Secrets, DaemonError> {
        Ok(Secrets {
            credentials: Credentials::of_member(home).map_err(DaemonError::Tls)?,
            seal: Seal::load(&home.seal_key(), &config.cluster.id).map_err(DaemonError::Seal)?,
            tokens: Tokens::open(home.tokens()).map_err(DaemonError::Tokens)?,
        })
    }
}

/// The heartbeat receiver, bound but not yet reading.
struct Heartbeats {
    ingest: Ingest,
    counters: Arc<Counters>,
    echoes: Echoes,
    flight_writer: FlightWriter,
}

impl Heartbeats {
    /// Also returns the agents' join requests, which arrive on the same socket.
    fn bind(
        address: SocketAddr,
        me: MemberId,
        seal: &Seal,
        flight_writer: FlightWriter,
    ) -> Result<(Heartbeats, Joins), DaemonError> {
        let counters = Arc::new(Counters::default());
        let ingest = Ingest::bind(address, counters.clone()).map_err(DaemonError::Ingest)?;
        let mut ingest = ingest.recording(flight_writer.clone()).replying_as(me);

        let joins = ingest.joins(seal.clone()).map_err(DaemonError::Ingest)?;
        let echoes = ingest.enable_watermarks(seal.clone());
        Ok((Heartbeats { ingest, counters, echoes, flight_writer }, joins))
    }
}

/// The TCP ports on which a member serves requests.
struct Ports {
    api: TcpListener,
    boot: Option<TcpListener>,
    console: Option<TcpListener>,
    /// Bound later, because the member starts even if this port is in use.
    holders: SocketAddr,
}

impl Ports {
    fn bind(
        api: SocketAddr,
        holders: SocketAddr,
        config: &Config,
        pool: &Pool,
    ) -> Result<Ports, DaemonError> {
        // A listener belongs to the runtime in which it is made.
        let _entered = pool.handle.enter();
        let bind = |address, what| {
            api::listen(address).map_err(|source| DaemonError::Listen { address, what, source })
        };

        Ok(Ports {
            api: bind(api, "the API")?,
            boot: config.member.boot_listen.map(|at| bind(at, "boot requests")).transpose()?,
            console: config.console.listen.map(|at| bind(at, "the web console")).transpose()?,
            holders,
        })
    }
}

/// The API's ends of its channels to the runtime.
struct ApiEnds {
    queries: mpsc::Sender<RuntimeQuery>,
    reports: mpsc::Sender<Input>,
}

struct RuntimeEnds {
    queries: mpsc::Receiver<RuntimeQuery>,
    reports: mpsc::Receiver<Input>,
}

fn channels() -> (ApiEnds, RuntimeEnds) {
    let (query_tx, query_rx) = mpsc::channel(ENGINE_QUERIES_MAX);
    let (report_tx, report_rx) = mpsc::channel(REPORTS_MAX);

    (ApiEnds { queries: query_tx, reports: report_tx }, RuntimeEnds { queries: query_rx, reports: report_rx })
}

/// A member whose store is open.
struct Member<'a> {
    home: &'a Home,
    state: ApiState,
    holders: Arc<Holders>,
    pools: &'a Pools,
    /// The member stops as soon as one of these ends.
    tasks: JoinSet<Result<(), JoinError>>,
}

impl Member<'_> {
    fn spawn_tasks(&mut self) {
        let Member { home, state, pools, tasks, .. } = self;
        let (home, store) = (*home, &state.store);

        tasks.spawn(clock::follow(store.clone()).map(Ok));
        tasks.spawn(resolver::prefetch(store.clone()).map(Ok));
        tasks.spawn(resolver::save(home.clone()));
        tasks.spawn(webhook::prefetch(home.clone(), store.clone(), state.seal.clone()).map(Ok));
        tasks.spawn(member_issues::run(store.clone()).map(Ok));
        tasks.spawn_on(notices::run(home.clone(), state.clone()), &pools.requests.handle);
        tasks.spawn(instance_backups::run(store.clone()).map(Ok));
        // It reads and syncs files, and a hung disk must not take a thread from Raft and the heartbeats.
        tasks.spawn_on(renewal::run(state.clone()).map(Ok), &pools.requests.handle);
        tasks.spawn(api::reconcile_invitations(home.clone(), state.clone()).map(Ok));
    }

    /// Begins to answer joins and requests. The returned task ends once `stop` is true and the open requests are answered.
    fn serve(
        &mut self,
        ports: Ports,
        tls: Arc<rustls::ServerConfig>,
        joins: Joins,
        stop: &watch::Receiver<bool>,
    ) -> Result<JoinHandle<()>, DaemonError> {
        let (state, limits) = (&self.state, self.state.config.api);

        let lock = api::WriteLock::default();
        let joins = api::reply_to_joins(state.clone(), lock.clone(), joins);
        self.tasks.spawn_on(without_end(joins), &self.pools.requests.handle);

        let boot = ports.boot.map(|listener| api::serve_boot(listener, state.clone(), stop.clone()));
        let holders = api::serve_holders(ports.holders, state.clone(), self.holders.clone(), stop.clone());
        let router = api::router_with(state.clone(), lock);
        let console = match ports.console {
            Some(listener) => {
                let credentials = &state.certificates.credentials;
                let (tls, router) = api::web_console(self.home, credentials, state.clone(), router.clone())
                    .map_err(DaemonError::Console)?;
                Some(api::serve(listener, Some(tls), limits, router, stop.clone()))
            }
            None => None,
        };
        let api = api::serve(ports.api, Some(tls), limits, router, stop.clone());

        Ok(self.pools.requests.handle.spawn(async move {
            tokio::join!(api, holders, OptionFuture::from(boot), OptionFuture::from(console));
        }))
    }

    /// Begins to read heartbeats, and connects them, the store, the API and the devices to the engine's loop.
    fn assemble_runtime(
        &mut self,
        heartbeats: Heartbeats,
        events: mpsc::UnboundedReceiver<StoreEvent>,
        ends: RuntimeEnds,
    ) -> Runtime<Devices> {
        let ApiState { store, seal, metrics, config, .. } = &self.state;
        let Heartbeats { mut ingest, counters, echoes, flight_writer } = heartbeats;

        let drivers = Arc::new(Devices::new(seal.clone(), self.home.providers()));
        let executor = Executor::new(store.clone(), Arc::clone(&drivers));

        let hellos = ingest.enable_hellos();
        ingest.grant_leases_by(store.clone());
        let ingest = IngestHandle::spawn(|commands, batches| ingest.run(commands, batches));
        let own_address = config.member.heartbeat_addr.clone();
        self.tasks.spawn(without_end(roster::run(store.clone(), own_address, ingest.commands.clone())));
        self.tasks.spawn(without_end(witnesses::run(store.clone(), ingest.commands.clone(), echoes)));

        let (holders, commands) = (self.holders.clone(), ingest.commands.clone());
        self.tasks.spawn_on(
            without_end(async move { holders.run(hellos, commands).await }),
            &self.pools.hellos.handle,
        );

        Runtime {
            store: store.clone(),
            events,
            ingest,
            ingest_counters: counters,
            executor,
            drivers,
            seal: seal.clone(),
            metrics: metrics.clone(),
            queries: ends.queries,
            reports: ends.reports,
            holders: self.holders.clone(),
            me: config.me(),
            domain: config.member.domain.clone(),
            flight_writer,
            devices: self.pools.devices.handle.clone(),
        }
    }

    /// Runs until the loop or one of the tasks ends, and then ends the other tasks.
    async fn run_until_end(
        mut self,
        runtime: Runtime<Devices>,
        stop: watch::Receiver<bool>,
    ) -> Result<(), RuntimeError> {
        let ended = tokio::select! {
            ended = runtime.run(stop) => ended,
            Some(ended) = self.tasks.join_next() => ended.flatten().map_err(RuntimeError::Task),
        };
        self.tasks.shutdown().await;
        ended
    }
}

/// Wraps a task that ends only when the store or the heartbeat receiver does. It stays pending then, because the runtime reports that
/// failure.
async fn without_end(task: impl Future<Output = ()>) -> Result<(), JoinError> {
    task.await;
    std::future::pending().await
}

/// Closes the files and waits for the servers. Returns the first failure, beginning with `ended`.
async fn shut_down(
    ended: Result<(), RuntimeError>,
    servers: JoinHandle<()>,
    flight: FlightReader,
    store: Store,
) -> Result<(), RuntimeError> {
    if let Err(error) = notify::stopping() {
        tracing::warn!(%error, "cannot notify systemd of shutdown");
    }
    // After a failure, nobody has told the servers to stop.
    if ended.is_err() {
        servers.abort();
    }

    close_flight(flight).await;
    store.shutdown().await;

    match servers.await {
        Ok(()) => ended,
        Err(error) if error.is_cancelled() => ended,
        Err(error) => ended.and(Err(RuntimeError::Task(error))),
    }
}

fn bad_address((key, reason): (&'static str, String)) -> DaemonError {
    DaemonError::Address { key, reason }
}

/// Refuses to start if this member's configured address has changed and the address that the cluster knows is unreachable. Such a member
/// could still be elected, and would send every client to its old address.
async fn check_addresses(store: &Store, config: &Config) -> Result<(), DaemonError> {
    let (me, members) = (config.me(), store.members());
    let Some(own) = members.iter().find(|it| it.id == me && members.len() > 1) else { return Ok(()) };
    for (key, configured, known) in [
        ("member.member_addr", &config.member.member_addr, &own.address),
        ("member.api_addr", &config.member.api_addr, &own.api),
    ] {
        if configured != known && crate::setup::recovery::is_reachable(known).await == Some(false) {
            return Err(DaemonError::Moved { me, key, configured: configured.clone(), known: known.clone() });
        }
    }
    Ok(())
}

/// Closes the flight record. Must run before the store releases its lock, or the next process could mistake files that are still open for
/// damaged ones.
async fn close_flight(flight: FlightReader) {
    if let Err(error) = tokio::task::spawn_blocking(move || flight.close()).await {
        tracing::warn!(%error, "the flight record did not close cleanly");
    }
}

/// Opens the store, and bootstraps the cluster on the first start of its first member.
async fn open_store(
    home: &Home,
    config: &Config,
    credentials: &Credentials,
) -> Result<(Store, mpsc::UnboundedReceiver<StoreEvent>), DaemonError> {
    let times = config.raft;
    let timing = Timing {
        heartbeat: times.heartbeat,
        election_min: times.election_min,
        election_max: times.election_max,
        // A proposal's time limit must outlast an election.
        propose_limit: Timing::default().propose_limit.max(Millis(2 * times.election_max.0)),
        startup_grace: witnesses::WITNESS_WAIT,
    };
    let tls = MemberTls {
        server: credentials.member_server().map_err(DaemonError::Tls)?,
        client: credentials.member_client().map_err(DaemonError::Tls)?,
    };
    let listen = config.member.member_socket().map_err(bad_address)?;

    let (store, events) = Store::open(raft_store::Config {
        provider_kinds: provisioning::kind_names().map(str::to_owned).collect(),
        dir: home.store(),
        me: config.me(),
        cluster: config.cluster.id.clone(),
        listen,
        tls,
        timing,
        snapshots: raft_store::SnapshotConfig::default(),
        history_keep: config.history.keep,
    })
    .await
    .map_err(DaemonError::Open)?;

    if home.bootstrap_marker().exists() {
        bootstrap(&store, home, config).await?;
    }
    Ok((store, events))
}

async fn bootstrap(store: &Store, home: &Home, config: &Config) -> Result<(), DaemonError> {
    let me = raft_store::Member {
        id: config.me(),
        address: config.member.member_addr.clone(),
        api: config.member.api_addr.clone(),
        voter: true,
    };
    match store.bootstrap(&me).await {
        // `NotEmpty` is harmless: an earlier run bootstrapped, but exited before it removed the marker.
        Ok(()) | Err(BootstrapError::NotEmpty) => {}
        Err(error) => return Err(DaemonError::Bootstrap(error)),
    }

    let marker = home.bootstrap_marker();
    std::fs::remove_file(&marker)
        .map_err(|source| DaemonError::RemoveMarker { path: marker.display().to_string(), source })
}
