//! Invitations and join codes end when they should, with the real daemon.

use super::command_line::{member_aged, sh};
use super::recovery::{post, start};
use crate::daemon::{PATIENCE, addresses};
use agent_protocol::join::{Code, DATAGRAM_BYTES, JoinMessageKind, JoinOutcome, JoinReply, JoinRequest};
use ha_api::client::Client;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Instant;
use supervisor::base::config::{Config, Home};
use supervisor::setup::init::Addresses;

pub(super) struct Invitee {
    pub(super) home: Home,
    pub(super) addrs: Addresses,
    /// With its own certificate.
    client: Client,
    /// The body that adds it.
    pub(super) itself: Value,
}

pub(super) async fn invite(dir: &Path, id: u64, ttl: &str) -> Result<Invitee, String> {
    let addrs = addresses();
    let Addresses { member, api, heartbeat, .. } = &addrs;
    let at = format!("--member-addr {member} --api-addr {api} --heartbeat-addr {heartbeat}");
    sh(dir, &format!("ha invite --dir . --id {id} {at} --ttl {ttl} --out {id}.bundle; ha join --dir m{id} --bundle {id}.bundle; rm {id}.bundle"))
        .await?;
    let home = Home::new(dir.join(format!("m{id}")));
    let itself = json!({"id": id, "member_addr": member, "api_addr": api});
    Ok(Invitee { client: Client::open(&home.hactl(), PATIENCE).unwrap(), home, addrs, itself })
}

async fn until_answer(client: &Client, path: &str, holds: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let answer = client.get::<Value>(path).await.unwrap();
        if holds(&answer) {
            return;
        }
        assert!(Instant::now() < deadline, "{path}: {answer}");
    }
}

pub(super) async fn until_event(client: &Client, text: &str) {
    until_answer(client, "/v1/events", |events| events.to_string().contains(text)).await;
}

async fn refused(client: &Client, method: Method, path: &str, body: &Value, why: &str) {
    let error = client.order::<Value>(method, path, body).await.unwrap_err().to_string();
    assert!(error.contains(why), "{path}: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_is_listed_and_lets_its_holder_only_add_itself_until_it_ends() {
    let dir = member_aged(0);
    let two = invite(dir.path(), 2, "1h").await.unwrap();
    let (_first, admin) = start(&Home::new(dir.path()));
    until_answer(&admin, "/v1/members", |it| it["invitations"][0]["by"] == "member-1").await;
    let (_second, _) = start(&two.home);
    post(&two.client, "/v1/members", two.itself.clone()).await;
    assert_eq!(two.client.get::<Value>("/v1/members").await.unwrap().get("invitations"), None);
    assert!(invite(dir.path(), 2, "1h").await.err().unwrap().contains("already a member"));

    let three = invite(dir.path(), 3, "1h").await.unwrap();
    until_answer(&admin, "/v1/members", |it| it["invitations"][0]["id"] == 3).await;
    let follower = three.client.at(&two.addrs.api, PATIENCE).unwrap();
    for client in [&three.client, &follower] {
        assert_eq!(client.get::<Value>("/v1/members").await.unwrap()["members"], json!([]));
        for path in ["/v1/backup?local=true", "/v1/export?sealed=true&local=true", "/v1/events", "/metrics"] {
            let error = client.get_text(path).await.unwrap_err().to_string();
            assert!(error.contains("m3 is not a member"), "{path}: {error}");
        }
        refused(client, Method::POST, "/v1/certificates", &Value::Null, "m3 is not a member").await;
    }
    let other = json!({"id": 9, "member_addr": three.addrs.member, "api_addr": three.addrs.api});
    refused(&three.client, Method::POST, "/v1/members", &other, "m3 is not a member").await;
    admin.order::<Value>(Method::DELETE, "/v1/members/3", &()).await.unwrap();
    for client in [&three.client, &admin] {
        refused(client, Method::POST, "/v1/members", &three.itself, "was withdrawn").await;
    }
    assert!(invite(dir.path(), 3, "1h").await.err().unwrap().contains("never used twice"));

    let four = invite(dir.path(), 4, "1ms").await.unwrap();
    refused(&four.client, Method::POST, "/v1/members", &four.itself, "expired").await;
    until_event(&admin, "withdrew the invitation of m4: it has expired").await;
    assert_eq!(admin.get::<Value>("/v1/members").await.unwrap().get("invitations"), None);

    // As for a bundle of an earlier release.
    refused(&admin, Method::DELETE, "/v1/members/5", &Value::Null, "there is no member").await;
    admin.order::<Value>(Method::DELETE, "/v1/members/5?force=true", &()).await.unwrap();
    post(&admin, "/v1/revocations", json!({"name": "member-6"})).await;
    for id in [5, 6] {
        assert!(invite(dir.path(), id, "1h").await.err().unwrap().contains("never used twice"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_depend_on_more_than_the_sealing_key_once_there_is_an_invitation() {
    let (_dir, daemon) = crate::daemon::one_member().await;
    let raise = policies::Step::Raise { level: policies::Level::NEWEST };
    let command = policies::Command::Lead { leader: policies::LeaderEpoch(0), step: raise };
    let proposal = policies::Proposal { at: policies::Wall(1), by: "test".into(), command };
    daemon.store.propose(proposal).await.unwrap().1.unwrap();
    post(&daemon.client(), "/v1/invitations", json!({"id": 2, "member_addr": "127.0.0.1:1", "until": 9}))
        .await;
    assert!(daemon.store.read(|it| !it.access.session_salt.is_empty()));
    daemon.end().await;
}

/// What the member replies to an agent with this code.
async fn redeem(home: &Home, code: &Value) -> JoinOutcome {
    let (node, to) =
        ("n1".parse().unwrap(), Config::load(home).unwrap().member.heartbeat_addr.parse().unwrap());
    let code = Code::parse(&node, code["code"].as_str().unwrap()).unwrap();
    let request =
        code.encode(JoinMessageKind::Request, &JoinRequest { node, nonce: [1; 16], uuid: None, to }).unwrap();
    let (socket, mut reply) =
        (tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap(), [0; DATAGRAM_BYTES]);
    socket.send_to(&request, to).await.unwrap();
    tokio::time::timeout(PATIENCE, socket.recv(&mut reply)).await.unwrap().unwrap();
    code.decode::<JoinReply>(JoinMessageKind::Reply, &reply).unwrap().outcome
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_code_ends_with_the_user_who_created_it_and_when_a_member_is_removed() {
    let dir = member_aged(0);
    let home = Home::new(dir.path());
    let (_member, admin) = start(&home);
    until_event(&admin, "level_raised").await;
    post(&admin, "/v1/apply", json!({"node": [{"name": "n1"}]})).await;
    let added = post(&admin, "/v1/users", json!({"name": "ann", "role": "operator"})).await;
    std::fs::write(dir.path().join("token"), added["token"].as_str().unwrap()).unwrap();
    let api = Config::load(&home).unwrap().member.api_addr;
    let context = format!("endpoints = ['https://{api}']\nca = 'ca.pem'\ntoken_file = 'token'");
    std::fs::write(dir.path().join("ann.toml"), context).unwrap();
    let ann = Client::open(&dir.path().join("ann.toml"), PATIENCE).unwrap();
    let anns = post(&ann, "/v1/nodes/n1/join-code", json!({"ttl": "1h"})).await;
    let admins = post(&admin, "/v1/nodes/n1/join-code", json!({"ttl": "1h"})).await;
    admin.order::<Value>(Method::DELETE, "/v1/users/ann", &()).await.unwrap();
    let outcome = redeem(&home, &anns).await;
    assert!(matches!(&outcome, JoinOutcome::Refused(why) if why.contains("has ended")), "{outcome:?}");
    assert!(matches!(redeem(&home, &admins).await, JoinOutcome::Joined { .. }));

    post(&admin, "/v1/members", invite(dir.path(), 2, "1h").await.unwrap().itself).await;
    let known_to_member = post(&admin, "/v1/nodes/n1/join-code", json!({"ttl": "2h"})).await;
    admin.order::<Value>(Method::DELETE, "/v1/members/2", &()).await.unwrap();
    let outcome = redeem(&home, &known_to_member).await;
    assert!(matches!(&outcome, JoinOutcome::Refused(why) if why.contains("has ended")), "{outcome:?}");
}

/// Turns the console on at a port beside the API, and returns its address.
fn with_console(home: &Home, name: &str) -> String {
    let listen = Config::load(home).unwrap().member.api_addr.replace(":7201", ":7443");
    let text = std::fs::read_to_string(home.config()).unwrap();
    std::fs::write(
        home.config(),
        format!("{text}\n[console]\nlisten = '{listen}'\nurl = 'https://{name}'\n"),
    )
    .unwrap();
    listen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_members_console_has_a_certificate_within_apples_rules() {
    let dir = member_aged(1000);
    let (one, two) = (Home::new(dir.path()), invite(dir.path(), 2, "1h").await.unwrap());
    let consoles = [(&one, "ha1.example"), (&two.home, "ha2.example")]
        .map(|(home, name)| (home, name, with_console(home, name)));
    let ((_first, admin), _second) = (start(&one), start(&two.home));
    post(&admin, "/v1/members", two.itself.clone()).await;
    for (home, name, listen) in consoles {
        let member = admin.at(&Config::load(home).unwrap().member.api_addr, PATIENCE).unwrap();
        until_answer(&member, "/v1/certificates", |it| it.to_string().contains("console-issued")).await;
        let script = format!(
            "openssl s_client -connect {listen} -CAfile ca.pem -verify_hostname {name} -purpose sslserver -verify_return_error \\
             < /dev/null > shown.pem; openssl x509 -in shown.pem -noout -ext extendedKeyUsage"
        );
        assert!(sh(home.dir(), &script).await.unwrap().contains("TLS Web Server Authentication"));
        let shown = supervisor::security::expiry::Validity::read(home, "shown").unwrap();
        assert!(shown.until.since(shown.from).0 <= 825 * 86_400_000, "{shown:?}");
    }
    for host in
        ["member-1", Config::load(&one).unwrap().member.api_addr.trim_end_matches(":7201"), "*.example"]
    {
        refused(&two.client, Method::POST, "/v1/certificates/console", &json!({"host": host}), "key host")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sites_own_console_certificate_is_watched() {
    let (dir, old) = (member_aged(0), member_aged(super::command_line::TEN_YEARS + 10));
    let script = format!(
        "cp {0}/member.pem console.pem; cp {0}/member.key console.key; ha check --dir .",
        old.path().display()
    );
    let said = sh(dir.path(), &script).await.unwrap();
    assert!(said.contains("console.pem expired on") && said.contains("more than 825 days"), "{said}");
    assert!(!said.contains("good"), "{said}");
    let (_member, admin) = start(&Home::new(dir.path()));
    let attention = admin.get::<Value>("/v1/status").await.unwrap()["attention"].to_string();
    assert!(attention.contains("console.pem expired on"), "{attention}");
    assert!(admin.get_text("/metrics").await.unwrap().contains(r#"certificate="console""#));
}
