//! Webhooks with the real daemon, and with a real Alertmanager.

use super::command_line::{member_aged, sh};
use super::recovery::{post, start};
use crate::daemon::{Daemon, PATIENCE, addresses, one_member};
use ha_api::client::Client;
use policies::model::access::{AccessChange, Credential, Role};
use policies::model::webhook::{Alert, WebhookChange};
use policies::query::problems::Severity;
use policies::{Command, LeaderEpoch, Level, MemberId, Proposal, Step, Wall};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use supervisor::base::clock;
use supervisor::base::config::Home;
use supervisor::security::seal::Seal;
use supervisor::setup::backup::Backup;
use supervisor::setup::init;
use test_support::wait::until_every;
use tokio::process::Child;

/// Waits for what a member does every 15 s.
async fn until<T: PartialEq + std::fmt::Debug>(expected: T, found: impl AsyncFn() -> T) {
    let look = async || {
        let found = found().await;
        if found == expected { Ok(()) } else { Err(format!("expected {expected:?}, found {found:?}")) }
    };
    until_every(Duration::from_millis(50), 3 * PATIENCE, look).await.unwrap();
}

async fn set(client: &Client, webhook: Value) {
    client.order::<Value>(Method::PUT, "/v1/webhook", &webhook).await.unwrap();
}

/// Dated 1970.
async fn propose(daemon: &Daemon, command: Command) {
    daemon.store.propose(Proposal { at: Wall(1), by: "test".into(), command }).await.unwrap().1.unwrap();
}

async fn join(dir: &Path, first: &Home, client: &Client) -> (Child, Client) {
    let (bundle, addrs, home) = (dir.join("bundle"), addresses(), Home::new(dir.join("m2")));
    init::invite(first, MemberId(2), addrs.clone(), &bundle, jiff::Timestamp::now()).unwrap();
    init::join(&home, &bundle).unwrap();
    let (child, _) = start(&home);
    let own = client.at(&addrs.api, PATIENCE).unwrap();
    own.get::<Value>("/v1/members").await.unwrap();
    post(client, "/v1/members", json!({"id": 2, "member_addr": addrs.member, "api_addr": addrs.api})).await;
    post(client, "/v1/members/2/promote", json!(null)).await;
    (child, own)
}

struct Alertmanager {
    address: String,
    process: Child,
}

impl Alertmanager {
    async fn start(dir: &Path, address: String) -> Alertmanager {
        let config = "{ route: { receiver: nobody }, receivers: [{ name: nobody }] }";
        std::fs::write(dir.join("alertmanager.yml"), config).unwrap();
        let mut command = tokio::process::Command::new("prometheus-alertmanager");
        command.args([
            "--config.file=alertmanager.yml",
            "--storage.path=alertmanager",
            "--cluster.listen-address=",
        ]);
        command.arg(format!("--web.listen-address={address}")).current_dir(dir).arg("--log.level=error");
        let process = command.kill_on_drop(true).spawn().expect("run .ci/tools");
        let alertmanager = Alertmanager { address, process };
        until(true, async || alertmanager.firing().await.is_some()).await;
        alertmanager
    }

    /// `None` while it does not answer.
    async fn firing(&self) -> Option<String> {
        drop(Arc::unwrap_or_clone(transport::tls::provider()).install_default());
        let client =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(PATIENCE).build().unwrap();
        let answer = client.get(format!("http://{}/api/v2/alerts", self.address)).send().await.ok()?;
        let labels = |alert: &Value| {
            ["cluster", "alertname", "about", "severity"]
                .map(|it| alert["labels"][it].as_str().unwrap())
                .join(" ")
        };
        let mut alerts = Vec::from_iter(answer.json::<Vec<Value>>().await.unwrap().iter().map(labels));
        alerts.sort();
        Some(alerts.join(", "))
    }

    async fn has(&self, alerts: &[&str]) {
        until(Some(alerts.join(", ")), async || self.firing().await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alertmanager_has_an_alert_until_it_is_resolved_whoever_leads() {
    let (dir, earlier) = one_member().await;
    let mut alertmanager = Alertmanager::start(dir.path(), addresses().api).await;
    let raise = Step::Raise { level: Level::NEWEST };
    propose(&earlier, Command::Lead { leader: LeaderEpoch(0), step: raise }).await;
    set(
        &earlier.client(),
        json!({ "url": format!("http://{}", alertmanager.address), "format": "alertmanager" }),
    )
    .await;
    // Nobody would wait for the hour after which this one fires.
    let (name, about, text) = ("HaDisarmed".into(), "cluster".into(), "cluster is disarmed".into());
    let firing = vec![Alert { name, about, severity: Severity::Warning, text }];
    propose(&earlier, Command::Webhook(WebhookChange::Alerts { firing, resolved: vec![] })).await;
    let (name, credential) = ("ci".parse().unwrap(), Credential::Token("ci".into()));
    let until_tomorrow = Some(Wall(clock::wall().0 + 86_400_000));
    let add =
        AccessChange::Add { name, role: Role::Reader, project: None, credential, until: until_tomorrow };
    propose(&earlier, Command::Access(add)).await;
    let (home, config) = (earlier.home.clone(), earlier.config.clone());
    earlier.end().await;

    let (disarmed, expiring) = ("test HaDisarmed cluster warning", "test HaUserExpiring user/ci warning");
    let (_first, client) = start(&home);
    alertmanager.has(&[disarmed, expiring]).await;
    let seal = Seal::load(&home.seal_key(), &config.cluster.id).unwrap();
    let recorded = async || {
        let backup = client.stream("/v1/backup").await.unwrap().bytes().await.unwrap();
        let webhook = Backup::open(&backup, &seal).unwrap().state.webhook.unwrap();
        Vec::from_iter(webhook.firing.values().map(|it| it.name.clone())).join(" ")
    };
    until("HaDisarmed HaUserExpiring".to_owned(), recorded).await;

    let (_second, second) = join(dir.path(), &home, &client).await;
    client.order_no_content(Method::POST, "/v1/leader", &json!({ "to": 2 })).await.unwrap();
    // A restart empties it, so what it has afterwards comes from the new leader.
    alertmanager.process.kill().await.unwrap();
    let alertmanager = Alertmanager::start(dir.path(), alertmanager.address).await;
    alertmanager.has(&[disarmed, expiring]).await;

    post(&client, "/v1/arm", json!({ "reason": "go" })).await;
    alertmanager.has(&[expiring]).await;
    until("HaUserExpiring".to_owned(), recorded).await;
    assert_eq!(post(&second, "/v1/webhook/test", json!({})).await, json!({ "member": 2, "error": null }));
    alertmanager.has(&["test HaTest member/m2 info", expiring]).await;
}

/// The URL of a receiver, and the names of the notices that it gets.
async fn receiver() -> (String, tokio::sync::watch::Receiver<Vec<String>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let (got, names) = tokio::sync::watch::channel(vec![]);
    let hook = move |axum::Json(body): axum::Json<Value>| async move {
        let name =
            |it: &Value| format!("{} {}", it["name"].as_str().unwrap(), it["status"].as_str().unwrap());
        got.send_modify(|all| all.extend(body["notices"].as_array().unwrap().iter().map(name)));
    };
    tokio::spawn(
        axum::serve(listener, axum::Router::new().route("/", axum::routing::post(hook))).into_future(),
    );
    (url, names)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_webhook_is_named_until_the_cluster_has_one() {
    let (dir, other) = (member_aged(0), tempfile::tempdir().unwrap());
    let (home, (url, _names)) = (Home::new(dir.path()), receiver().await);
    sh(dir.path(), &format!("echo {url} | ha webhook set --dir .")).await.unwrap();
    let (_first, client) = start(&home);
    client.get::<Value>("/v1/status").await.unwrap();
    let (_second, _) = join(other.path(), &home, &client).await;
    let is_named =
        async || client.get_text("/v1/status").await.unwrap().contains("has no webhook, unlike m1");
    until(true, is_named).await;
    assert_eq!(client.get::<Value>("/v1/webhook").await.unwrap()["members"], json!([1]));
    set(&client, json!({ "url": url })).await;
    assert!(!is_named().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_that_cannot_be_used_is_a_problem_in_the_status_the_console_and_the_metrics() {
    let dir = member_aged(0);
    let file = dir.path().join("webhook.url");
    std::fs::write(&file, "no URL").unwrap();
    let (_member, client) = start(&Home::new(dir.path()));
    client.get::<Value>("/v1/status").await.unwrap();

    let paths = ["/v1/status", "/v1/overview", "/metrics"];
    let is_listed = async |path: &str| client.get_text(path).await.unwrap().contains("webhook_failing");
    for path in paths {
        until(true, async || is_listed(path).await).await;
    }

    std::fs::remove_file(&file).unwrap();
    for path in paths {
        until(false, async || is_listed(path).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_posts_to_its_webhook_and_to_the_member_s_own() {
    let (dir, earlier) = one_member().await;
    let ((url, cluster), (own_url, own)) = (receiver().await, receiver().await);
    propose(&earlier, Command::Lead { leader: LeaderEpoch(0), step: Step::Raise { level: Level::NEWEST } })
        .await;
    set(&earlier.client(), json!({ "url": url })).await;
    let (name, credential, end) =
        ("ci".parse().unwrap(), Credential::Token("ci".into()), Some(clock::wall()));
    let add = AccessChange::Add { name, role: Role::Reader, project: None, credential, until: end };
    propose(&earlier, Command::Access(add)).await;
    let backup = earlier.client().stream("/v1/backup").await.unwrap().bytes().await.unwrap();
    std::fs::write(dir.path().join("backup"), backup).unwrap();
    let host = earlier.config.member.api_addr.split(':').next().unwrap().to_owned();
    earlier.end().await;
    let restore = format!("ha restore backup --key m1/seal.key --dir new --host {host} --gone 1");
    sh(dir.path(), &format!("{restore}; echo {own_url} | ha webhook set --dir new")).await.unwrap();
    let (_member, client) = start(&Home::new(dir.path().join("new")));
    let both = async || [&cluster, &own].map(|it| it.borrow().join(", "));
    until(["HaUserExpiring firing"; 2].map(String::from), both).await;
    client.order::<Value>(Method::DELETE, "/v1/users/ci", &()).await.unwrap();
    until(["HaUserExpiring firing, HaUserExpiring resolved"; 2].map(String::from), both).await;
}
