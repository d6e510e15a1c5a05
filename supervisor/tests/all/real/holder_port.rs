//! The holders' port of a whole member, as a stranger and as root on a tenant's node meet it.

use crate::daemon::{PATIENCE, addresses};
use agent_protocol::key::Key;
use agent_protocol::sealed::{HOLDER, PendingCall, RequestNumber};
use ha_api::client::Client;
use ha_api::types::ApplyRequest;
use policies::{
    BootId, Epoch, HolderOrder, HolderReport, HolderRequest, HolderResponse, HolderStatus, LogIndex,
    LoginResponse, MachineId, MemberId, Millis, SignedAssignment, Volume,
};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use supervisor::base::config::{Config, Home};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};

const RETRY: std::time::Duration = std::time::Duration::from_millis(20);

fn key_of(number: u8) -> Key {
    Key::new([number; 32])
}

/// `db` of the project `shop` on n1, and `blog` of the project `other` on n2.
fn inventory() -> ApplyRequest {
    let service = |number: u8, name: &str, tenant: &str| {
        format!(
            "[[node]]\nname = 'n{number}'\nagent_key = '{}'\n\
             [[instance]]\nname = '{name}'\nnode = 'n{number}'\ntenant = '{tenant}'\n\
             volumes = [{{ provider = 'nas', volume = '{name}' }}]\n\
             mounts = [{{ volume = '{name}', path = '/srv/data' }}]\n",
            *key_of(number).to_hex()
        )
    };
    let provider = "[[provider]]\nname = 'nas'\nkind = 'shared'\n\
                    volumes = { db.url = 'nfs://127.0.0.1/db', blog.url = 'nfs://127.0.0.1/blog' }\n";
    let text = [provider, &service(1, "db", "shop"), &service(2, "blog", "other")].concat();
    ApplyRequest { documents: toml::from_str(&text).unwrap() }
}

/// Sends the bytes, and returns all that comes back until the member closes the connection.
async fn exchange(port: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(port).await.unwrap();
    stream.write_all(bytes).await.unwrap();

    let mut answer = Vec::new();
    timeout(PATIENCE, stream.read_to_end(&mut answer)).await.expect("the connection stays open").unwrap();
    answer
}

fn post(body: &[u8], length: usize) -> Vec<u8> {
    let head = format!("POST /hold/n2 HTTP/1.1\r\nhost: member\r\ncontent-length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

/// Root on n2.
struct Tenant {
    port: String,
    sequence: u64,
    seen: LogIndex,
}

impl Tenant {
    fn seal(request: &HolderRequest) -> (Vec<u8>, PendingCall) {
        Tenant::seal_numbered(request, None)
    }

    fn seal_numbered(request: &HolderRequest, sequence: Option<u64>) -> (Vec<u8>, PendingCall) {
        let number = sequence.map(|sequence| RequestNumber { boot: BootId(1), sequence });
        let (body, call) = HOLDER.write_request(request, number, key_of(2)).unwrap();
        (post(&body, body.len()), call)
    }

    async fn call<T: DeserializeOwned>(&self, request: &HolderRequest) -> T {
        let (bytes, call) = Tenant::seal(request);
        let answer = exchange(&self.port, &bytes).await;
        let body_at = answer.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4;
        call.read_response(&answer[body_at..])
            .unwrap_or_else(|| panic!("{}", String::from_utf8_lossy(&answer)))
    }

    fn next_poll(&mut self, status: &HolderStatus) -> HolderRequest {
        self.sequence += 1;
        let report = HolderReport {
            boot: BootId(1),
            machine: MachineId::default(),
            sequence: self.sequence,
            seen: self.seen,
            status: status.clone(),
        };
        HolderRequest::Poll(policies::HolderPoll::first(report))
    }

    async fn poll(&mut self, status: &HolderStatus) -> HolderResponse {
        let request = self.next_poll(status);
        let response: HolderResponse = self.call(&request).await;
        self.seen = response.index;
        response
    }
}

async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let mut turns = interval(RETRY);
    let attempts = async {
        loop {
            turns.tick().await;
            if let Some(found) = attempt().await {
                return found;
            }
        }
    };
    timeout(PATIENCE, attempts).await.expect("it did not happen")
}

async fn shows(client: &Client, path: &str, words: &str) -> Option<()> {
    client.get_text(path).await.is_ok_and(|text| text.contains(words)).then_some(())
}

fn holding(signed: &SignedAssignment) -> HolderStatus {
    let holding = json!({
        "instance": signed.instance, "epoch": signed.epoch, "volumes": signed.volumes, "addresses": [],
        "state": { "state": "running" },
    });
    serde_json::from_value(json!({ "holding": holding, "signed": signed })).unwrap()
}

async fn a_node_speaks_only_for_itself(client: &Client, tenant: &mut Tenant) {
    let (assignment, watch) = until(async || match tenant.poll(&HolderStatus::default()).await {
        HolderResponse { order: Some(HolderOrder::Hold(assignment)), watch, .. } => Some((assignment, watch)),
        _ => None,
    })
    .await;
    let watched = Vec::from_iter(watch.unwrap().services.into_iter().map(|it| it.instance.to_string()));
    assert_eq!(watched, ["blog"]);

    let foreign = Volume { provider: "nas".parse().unwrap(), volume: "db".parse().unwrap() };
    let login: LoginResponse = tenant.call(&HolderRequest::Login(foreign)).await;
    assert_eq!(login.unwrap_err(), "n2 neither holds volume db nor may take it over");

    let forged = holding(&SignedAssignment { epoch: Epoch(999), ..assignment.signed.unwrap() });
    until(async || {
        let order = tenant.poll(&forged).await.order;
        assert!(matches!(order, Some(HolderOrder::Hold(_))), "{order:?}");
        shows(client, "/v1/nodes/n2", "was not given").await
    })
    .await;
}

async fn a_stranger_keeps_no_connection(tenant: &mut Tenant) {
    let (recorded, _) = Tenant::seal(&tenant.next_poll(&HolderStatus::default()));
    assert!(exchange(&tenant.port, &recorded).await.starts_with(b"HTTP/1.1 200"));
    assert!(exchange(&tenant.port, &recorded).await.starts_with(b"HTTP/1.1 409"));

    assert!(exchange(&tenant.port, &post(b"the beginning", 1_000_000)).await.starts_with(b"HTTP/1.1 503"));
    assert_eq!(exchange(&tenant.port, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await, b"");
}

async fn no_recorded_login_is_answered_again(tenant: &mut Tenant) {
    let volume = Volume { provider: "nas".parse().unwrap(), volume: "db".parse().unwrap() };
    let login = |sequence| Tenant::seal_numbered(&HolderRequest::Login(volume.clone()), sequence).0;
    let before_upgrade = login(None);
    let poll = tenant.next_poll(&HolderStatus::default());
    let (poll, _) = Tenant::seal_numbered(&poll, Some(tenant.sequence));
    assert!(exchange(&tenant.port, &poll).await.starts_with(b"HTTP/1.1 200"));

    let recorded = Vec::from_iter((1..=1_100).map(|sequence| login(Some(sequence))));
    for request in &recorded {
        assert!(exchange(&tenant.port, request).await.starts_with(b"HTTP/1.1 200"));
    }
    for request in recorded.iter().step_by(50).chain([&before_upgrade]) {
        assert!(exchange(&tenant.port, request).await.starts_with(b"HTTP/1.1 409"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_tenant_nor_a_stranger_gets_more_than_its_due() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), addresses());
    let mut tenant = Tenant { port: addresses.heartbeat.clone(), sequence: 0, seen: LogIndex(0) };
    let home = Home::new(directory.path().join("m1"));
    supervisor::setup::init::init(&home, MemberId(1), "test", addresses, jiff::Timestamp::now()).unwrap();
    let mut config = Config::load(&home).unwrap();
    config.api.header_time_max = Millis::secs(2);

    let (stop, stopped) = tokio::sync::watch::channel(false);
    let member = async { supervisor::daemon::run(&home, config, stopped).await.unwrap() };
    tokio::join!(member, async {
        let client = Client::open(&home.hactl(), PATIENCE).unwrap();
        until(async || shows(&client, "/v1/events", "level").await).await;
        client.order::<Value>(Method::POST, "/v1/apply", &inventory()).await.unwrap();

        a_node_speaks_only_for_itself(&client, &mut tenant).await;
        a_stranger_keeps_no_connection(&mut tenant).await;
        no_recorded_login_is_answered_again(&mut tenant).await;
        stop.send_replace(true);
    });
}
