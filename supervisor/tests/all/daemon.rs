//! A member without its loop, for tests of the API and of `hactl`: real TLS, a real store, nobody who decides.

#![allow(dead_code, reason = "each test uses its own part")]

use ha_api::client::Client;
use policies::detect::flight::{Fact, FlightEntry, NodeFact, NodeProfile, NodeRole};
use policies::{BootId, Engine, Epoch, Input, MemberId, Millis, Refusal, View, Wall};
use raft_store::{FlightReader, FlightWriter, Member, Store, StoreEvent};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use supervisor::api::{self, ApiState};
use supervisor::base::clock;
use supervisor::base::config::{Config, Home};
use supervisor::execute::drivers::Devices;
use supervisor::execute::executor::Executor;
use supervisor::metrics::Metrics;
use supervisor::runtime::RuntimeQuery;
use supervisor::security::auth::Tokens;
use supervisor::security::certificates::Certificates;
use supervisor::security::clouds::Clouds;
use supervisor::security::seal::Seal;
use supervisor::security::tenants::Tenants;
use supervisor::security::tls;
use supervisor::setup::init::{self, Addresses};
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

/// Everything here happens within milliseconds; the limit is for a loaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Daemon {
    pub(crate) home: Home,
    pub(crate) config: Arc<Config>,
    pub(crate) store: Store,
    /// Where its boot service listens: of all loopback addresses, QEMU's user network reaches this one.
    pub(crate) boot: SocketAddr,
    stop: watch::Sender<bool>,
    serving: tokio::task::JoinHandle<()>,
    booting: tokio::task::JoinHandle<()>,
    pub(crate) flight: FlightReader,
    pub(crate) tape: FlightWriter,
    pub(crate) view: watch::Sender<Arc<View>>,
    _events: mpsc::UnboundedReceiver<StoreEvent>,
}

/// Each member of these tests has a loopback address of its own (all of 127.0.0.0/8 is local), so that no port that was
/// free a moment ago can be somebody else's by now.
pub(crate) fn addresses() -> Addresses {
    static MEMBERS: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let own = Ipv4Addr::new(127, 64 + high % 64, low, MEMBERS.fetch_add(1, Ordering::Relaxed));
    let port = |port: u16| format!("{own}:{port}");
    Addresses { member: port(7101), api: port(7201), heartbeat: port(7301), domain: "default".into() }
}

impl Daemon {
    /// Everything of a member but the loop, in whose place a task answers questions from the committed state.
    pub(crate) async fn start(home: Home) -> Daemon {
        let config = Arc::new(Config::load(&home).unwrap());
        let credentials = tls::Credentials::of_member(&home).unwrap();
        let (store, events) = Store::open(raft_store::Config {
            provider_kinds: [].into(),
            dir: home.store(),
            me: config.me(),
            cluster: config.cluster.id.clone(),
            listen: config.member.member_socket().unwrap(),
            tls: raft_store::MemberTls {
                server: credentials.member_server().unwrap(),
                client: credentials.member_client().unwrap(),
            },
            timing: raft_store::Timing::default(),
            snapshots: raft_store::SnapshotConfig::default(),
            history_keep: Millis(86_400_000),
        })
        .await
        .unwrap();
        if home.bootstrap_marker().exists() {
            let (address, api) = (config.member.member_addr.clone(), config.member.api_addr.clone());
            store.bootstrap(&Member { id: config.me(), address, api, voter: true }).await.unwrap();
        }
        let first = View { member: config.me(), at: clock::wall(), ..View::default() };
        let (view_sender, view) = watch::channel(Arc::new(first));
        let (queries, mut questions) = mpsc::channel::<RuntimeQuery>(1);
        let asked = store.clone();
        let seal = Seal::load(&home.seal_key(), &config.cluster.id).unwrap();
        let outside = Arc::new(Devices::new(seal.clone(), home.dir().join("programs")));
        let executor = Executor::new(store.clone(), outside);
        tokio::spawn(async move {
            while let Some(question) = questions.recv().await {
                let mut engine = Engine::new(MemberId(1), BootId(1), "default");
                let state = Box::new(asked.read(Clone::clone));
                engine.handle(clock::now(), Input::Installed(state));
                match question {
                    // Without the sender, the engine hangs.
                    RuntimeQuery::View(_answer) if view.has_changed().is_err() => {
                        std::future::pending::<()>().await;
                    }
                    RuntimeQuery::View(answer) => drop(answer.send(View::clone(&view.borrow()))),
                    RuntimeQuery::Engine(answer) => drop(answer.send(engine)),
                    RuntimeQuery::Console(node, answer) => {
                        let console = fencing::Console::default();
                        console.opened(jiff::Timestamp::UNIX_EPOCH);
                        console.add(b"Kernel panic - not syncing\r\n");
                        // The BMC under a tenant's instance has stopped answering.
                        if engine.state().any_resident(&node).is_some_and(|it| it.instance.tenant.is_some()) {
                            console
                                .set_occupant(supervisor::execute::consoles::occupant(engine.state(), &node));
                            console.closed(format!(
                                "no answer from {}",
                                engine.state().nodes[&node].node.fencing[0].place()
                            ));
                        }
                        drop(answer.send(Arc::new(console)));
                    }
                    RuntimeQuery::CloudInventory(cloud, deadline, answer) => {
                        let census = executor.cloud_inventory(engine.state().provider(&cloud), deadline);
                        drop(answer.send(census.await));
                    }
                    RuntimeQuery::CheckVolume(at, users, answer) => {
                        let storage = engine.state().provider(&at.provider);
                        drop(answer.send(executor.check_volume(storage, at, users).await));
                    }
                    RuntimeQuery::Login(at, holder, deadline, answer) => {
                        let storage = engine.state().provider(&at.provider);
                        drop(answer.send(executor.login(storage, at.volume, holder, deadline).await));
                    }
                    RuntimeQuery::Restorable(at, backup, deadline, answer) => {
                        let storage = engine.state().provider(&at.provider);
                        drop(answer.send(executor.restorable(storage, at.volume, backup, deadline).await));
                    }
                    RuntimeQuery::CheckFence(..) => {}
                    RuntimeQuery::Power(node, _, answer) => {
                        let levels = engine.state().nodes[&node].node.fencing.len();
                        let mute = || Err(Refusal::Unreachable("no BMC in this test".to_owned()));
                        drop(answer.send((0..levels).map(|_| mute()).collect()));
                    }
                }
            }
        });
        let (stop, stopped) = watch::channel(false);
        let (flight, tape) = FlightReader::open(home.flight(), Millis(86_400_000), 1 << 30);
        let state = ApiState {
            store: store.clone(),
            flight: flight.clone(),
            queries,
            seal: seal.clone(),
            metrics: Metrics::new(&config.cluster.name, config.me()).unwrap(),
            tokens: Arc::new(Tokens::open(home.tokens()).unwrap()),
            certificates: Arc::new(Certificates::new(&home, config.me(), credentials.clone()).unwrap()),
            tenants: Arc::new(Tenants::new(Clouds::new(seal.clone()))),
            config: Arc::clone(&config),
            cache: Arc::default(),
        };
        let listen: SocketAddr = config.member.api_socket().unwrap();
        let listener = tokio::net::TcpListener::bind(listen).await.unwrap();
        let router = api::router(state.clone());
        let serving = tokio::spawn(api::serve(
            listener,
            Some(credentials.api_server(store.clone()).unwrap()),
            config.api,
            router,
            stopped.clone(),
        ));
        let boot_listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let boot = boot_listener.local_addr().unwrap();
        let booting = tokio::spawn(api::serve_boot(boot_listener, state, stopped));
        Daemon {
            home,
            config,
            store,
            boot,
            stop,
            serving,
            booting,
            flight,
            tape,
            view: view_sender,
            _events: events,
        }
    }

    pub(crate) fn client(&self) -> Client {
        Client::open(&self.home.hactl(), PATIENCE).unwrap()
    }

    pub(crate) async fn leads(&self) {
        until("it leads", || self.store.is_leader()).await;
    }

    /// It has observed that n1, which `cautious` protects, was silent for 1.5 s: four records.
    pub(crate) async fn observed_a_gap(&self) {
        let now = clock::wall().0;
        let sign = |sign| Fact::Node("n1".parse().unwrap(), sign);
        let role = NodeRole::Protected("cautious".parse().unwrap());
        let standing = NodeProfile { role, has_probe: false, has_agent: true, domains: [].into() };
        let facts = [
            (9000, Fact::Began { boot: BootId(1), lost: 0, domain: "room".into() }),
            (8999, sign(NodeFact::Profile(standing))),
            (8998, sign(NodeFact::Alive { epoch: Epoch(1) })),
            (1000, sign(NodeFact::Gap { lasting: Millis(1500) })),
        ];
        self.tape.append(facts.map(|(ago, fact)| FlightEntry { at: Wall(now - ago), fact }).into());
        until("it is kept", || self.tape.state().unwrap().stored.load(Ordering::Relaxed) == 4).await;
    }

    pub(crate) async fn end(self) {
        self.stop.send_replace(true);
        self.serving.await.unwrap();
        self.booting.await.unwrap();
        self.flight.close();
        self.store.shutdown().await;
    }
}

pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
        tokio::task::yield_now().await;
    }
}

pub(crate) async fn one_member() -> (TempDir, Daemon) {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::new(dir.path().join("m1"));
    init::init(&home, MemberId(1), "test", addresses(), jiff::Timestamp::now()).unwrap();
    let daemon = Daemon::start(home).await;
    daemon.leads().await;
    (dir, daemon)
}

/// A context with a token in place of the certificate.
pub(crate) fn token_context(daemon: &Daemon, token: &str) -> PathBuf {
    let dir = daemon.home.dir();
    std::fs::write(dir.join("token"), token).unwrap();
    let path = dir.join("token.toml");
    let api = &daemon.config.member.api_addr;
    std::fs::write(
        &path,
        format!("endpoints = [\"https://{api}\"]\nca = \"ca.pem\"\ntoken_file = \"token\"\n"),
    )
    .unwrap();
    path
}
