//! A cluster on loopback, in one process, with real TLS and real disks.

#![allow(dead_code, reason = "the tests inside the crate use a part of it")]

use policies::{Command, LogIndex, MemberId, Millis, Mono, Proposal, Wall};
use raft_store::{Config, Member, MemberTls, SnapshotConfig, Store, StoreEvent, Timing};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::sync::mpsc::UnboundedReceiver;

/// Longer than any healthy step on a machine that is busy with six other builds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Short enough for quick tests, long enough for a busy machine.
pub(crate) const TIMING: Timing = Timing {
    heartbeat: Millis(60),
    election_min: Millis(300),
    election_max: Millis(600),
    propose_limit: Millis(3000),
    startup_grace: Millis(0),
};

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().der().clone();
        Authority { issuer: Issuer::new(params, key), certificate }
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        Arc::new(roots)
    }

    /// A client that trusts this authority and shows no certificate.
    pub(crate) fn anonymous(&self) -> Arc<ClientConfig> {
        let provider = transport::tls::provider();
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        Arc::new(client.unwrap().with_root_certificates(self.roots()).with_no_client_auth())
    }

    /// Mutual TLS for whoever is called `name`.
    pub(crate) fn tls(&self, name: &str) -> MemberTls {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let chain = vec![params.signed_by(&key, &self.issuer).unwrap().der().clone()];
        let key = || PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = transport::tls::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots(), Arc::clone(&provider));
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(chain.clone(), key())
            .unwrap();
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(self.roots())
            .with_client_auth_cert(chain, key())
            .unwrap();
        MemberTls { server: Arc::new(server), client: Arc::new(client) }
    }
}

/// One member that can be stopped and started again.
pub(crate) struct Node {
    pub(crate) id: MemberId,
    pub(crate) dir: PathBuf,
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) events: UnboundedReceiver<StoreEvent>,
}

impl Node {
    pub(crate) fn member(&self) -> Member {
        let address = self.config.listen.to_string();
        Member { id: self.id, address, api: format!("api-of-{}", self.id), voter: true }
    }

    /// Stops it, as a process that ends.
    pub(crate) async fn stop(&self) {
        self.store.shutdown().await;
    }

    /// Starts it again on the same disk and address.
    pub(crate) async fn start(&mut self) {
        let config = self.config.clone();
        let opened = Store::open(config).await;
        (self.store, self.events) = opened.unwrap();
    }

    /// The text of each remark that was applied since the last call, in order.
    pub(crate) fn applied(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        while let Ok(event) = self.events.try_recv() {
            if let StoreEvent::Applied { proposal, .. } = event {
                texts.extend(text_of(&proposal));
            }
        }
        texts
    }
}

pub(crate) fn text_of(proposal: &Proposal) -> Option<String> {
    if let Command::Note { text } = &proposal.command { Some(text.clone()) } else { None }
}

pub(crate) fn note(text: impl Into<String>) -> Proposal {
    Proposal { at: Wall(1_790_000_000_000), by: "test".into(), command: Command::Note { text: text.into() } }
}

/// An address of the loopback that is nobody else's: no other test takes the port of a member that is stopped.
fn own_address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn config(dir: &Path, id: MemberId, tls: MemberTls) -> Config {
    Config {
        // As if each release had added a kind, and member N ran release N.
        provider_kinds: (1..=id.0.min(9)).map(|release| format!("kind-{release}")).collect(),
        dir: dir.to_owned(),
        me: id,
        cluster: "rack-7".into(),
        listen: SocketAddr::from((own_address(), 0)),
        tls,
        timing: TIMING,
        snapshots: SnapshotConfig { after_entries: 40, keep_entries: 10 },
        history_keep: Millis::secs(7 * 86_400),
    }
}

/// Several members and the authority that vouches for them.
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    pub(crate) home: TempDir,
    pub(crate) nodes: Vec<Node>,
    timing: Timing,
}

impl Cluster {
    /// A cluster with `voters` voters, one of which leads.
    pub(crate) async fn new(voters: u64) -> Cluster {
        Cluster::with_timing(voters, TIMING).await
    }

    pub(crate) async fn with_timing(voters: u64, timing: Timing) -> Cluster {
        let home = tempfile::tempdir().unwrap();
        let mut cluster = Cluster { authority: Authority::new(), home, nodes: Vec::new(), timing };
        cluster.spawn(1).await;
        let first = &cluster.nodes[0];
        first.store.bootstrap(&first.member()).await.unwrap();
        until("the first member leads", || first.store.is_leader()).await;
        for id in 2..=voters {
            cluster.spawn(id).await;
            cluster.join(id).await;
        }
        cluster
    }

    /// Starts a member that belongs to nothing yet.
    pub(crate) async fn spawn(&mut self, id: u64) {
        let (id, dir) = (MemberId(id), self.home.path().join(format!("m{id}")));
        let mut config = config(&dir, id, self.authority.tls(&format!("member-{}", id.0)));
        config.timing = self.timing;
        let (store, events) = Store::open(config.clone()).await.unwrap();
        config.listen = store.local_address();
        self.nodes.push(Node { id, dir, config, store, events });
    }

    /// Makes it a voter.
    pub(crate) async fn join(&self, id: u64) {
        let member = self.node(id).member();
        let leader = self.leader().await;
        leader.store.add_learner(member).await.unwrap();
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = leader.store.promote(MemberId(id)).await {
            assert!(Instant::now() < deadline, "promote m{id}: {error}");
            look_again().await;
        }
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == MemberId(id)).unwrap()
    }

    pub(crate) fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == MemberId(id)).unwrap()
    }

    /// The member that leads and can prove it.
    pub(crate) async fn leader(&self) -> &Node {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for node in self.nodes.iter().filter(|node| node.store.is_leader()) {
                if node.store.barrier().await.is_ok() {
                    return node;
                }
            }
            assert!(Instant::now() < deadline, "there is no leader");
            look_again().await;
        }
    }

    /// Proposes at whoever leads, until it is surely committed.
    pub(crate) async fn propose(&self, text: &str) -> LogIndex {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.leader().await.store.propose(note(text)).await {
                Ok((index, result)) => {
                    result.unwrap();
                    return index;
                }
                Err(error) => assert!(Instant::now() < deadline, "propose {text}: {error}"),
            }
        }
    }
}

pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        look_again().await;
    }
}

/// Lets others run before a condition is looked at again.
async fn look_again() {
    tokio::time::interval_at(tokio::time::Instant::now() + LOOK_EVERY, LOOK_EVERY).tick().await;
}

/// The clock of the lease.
pub(crate) fn boot_time() -> Mono {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).unwrap();
    Mono(u64::try_from(now.tv_sec() * 1000 + now.tv_nsec() / 1_000_000).unwrap())
}
