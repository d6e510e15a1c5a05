//! Users come and go, and credentials of other kinds are revoked.

use super::orders::{propose, raise};
use crate::daemon::*;
use crate::program::*;
use ha_api::security::certificate::IssuedCert;
use policies::model::access::AccessChange;
use policies::{Command, MemberId, Wall};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;
use supervisor::security::auth::{Role, create_token};
use supervisor::security::pki;

fn as_user(daemon: &Daemon, context: &Path, line: &str) -> (i32, String) {
    let args = Vec::from_iter(line.split(' '));
    let (code, stdout, stderr) =
        ended(hactl(daemon, &args).env("HACTL_CONFIG", context).current_dir(daemon.home.dir()));
    (code, stdout + &stderr)
}

fn refused((code, stdout): (i32, String), exit: i32, why: &str) {
    assert!(code == exit && stdout.contains(why), "exit code {code}: {stdout}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_has_its_role_until_it_is_changed_or_removed() {
    let (_dir, daemon) = one_member().await;
    let own = daemon.home.dir().join("anna/hactl.toml");
    let (admin, anna) =
        (|line| as_user(&daemon, &daemon.home.hactl(), line), |line| as_user(&daemon, &own, line));
    refused(admin("user add anna --role operator --timeout 1s"), 4, "needs cluster level 2");
    assert!(!own.exists(), "the key of a user that was not added stays behind");
    raise(&daemon).await;
    assert!(admin("user add anna --role operator").1.contains("HACTL_CONFIG=anna/hactl.toml"));
    refused(admin("user add anna --role admin"), 2, "--out");
    refused(admin("user add anna --role admin --out other"), 1, "exists already");
    refused(admin("user add admin --role reader --token"), 2, "another name");
    refused(admin("user add ben --role admin --project shop --token"), 1, "cannot be an admin");
    assert_eq!(anna("disarm --reason mine"), (0, "user/anna disarmed the cluster: mine\n".to_owned()));
    refused(anna("user add eve --role admin --token"), 6, "the role admin");
    refused(anna("user set anna --role admin"), 6, "the role admin");

    assert_eq!(admin("user set anna --until 2099-03-04T05:06Z").0, 0);
    assert_eq!(admin("user set anna --role reader").0, 0);
    refused(anna("disarm --reason mine"), 6, "the role operator");
    let (_, listed) = anna("user list");
    let row = Vec::from_iter(listed.lines().nth(1).unwrap().split_whitespace());
    assert_eq!(row[..5], ["anna", "reader", "-", "certificate", "2099-03-04"], "{listed}");

    // A connection that is already open is no way around it.
    let open = ha_api::client::Client::open(&own, PATIENCE).unwrap();
    open.get::<Value>("/v1/me").await.unwrap();
    assert_eq!(admin("user remove anna").0, 0);
    assert!(open.get::<Value>("/v1/me").await.unwrap_err().to_string().contains("authenticate"));
    refused(anna("node list"), 6, "cannot authenticate");
    refused(admin("user remove anna"), 1, "there is no user anna");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_s_expiry_is_reported_and_then_ends_its_access() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    let (_, token, stderr) =
        run(&daemon, &["user", "add", "ci", "--role", "reader", "--token", "--until", "2d"]);
    assert!(
        token.starts_with("hat_") && token.lines().count() == 1 && stderr.contains("only once"),
        "{stderr}"
    );
    let context = token_context(&daemon, &token);
    assert_eq!(as_user(&daemon, &context, "node list").0, 0);
    assert!(!format!("{:?}", daemon.store.read(Clone::clone)).contains(token.trim()));
    assert!(!run(&daemon, &["status"]).1.contains("user/ci"), "access for two days is meant to end");

    // These entries are dated 1970, so the access has lasted long.
    let ends = |until| {
        let change =
            AccessChange::Set { name: "ci".parse().unwrap(), role: Role::Reader, until: Some(until) };
        propose(&daemon, Command::Access(change))
    };
    ends(Wall(supervisor::base::clock::wall().0 + 86_400_000)).await;
    assert!(run(&daemon, &["status"]).1.contains("hactl user set ci --until"));
    assert!(
        daemon.client().get_text("/metrics").await.unwrap().contains("ha_user_expiry_timestamp_seconds{")
    );
    ends(Wall(2)).await;
    refused(as_user(&daemon, &context, "node list"), 6, "expired on 1970");
    assert!(run(&daemon, &["user", "list"]).1.contains("expired"));
    assert_eq!(run(&daemon, &["user", "set", "ci", "--no-expiry"]).0, 0);
    assert_eq!(as_user(&daemon, &context, "node list").0, 0);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_from_the_ca_and_tokens_in_files_work_until_they_are_revoked() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    let (home, first) = (&daemon.home, daemon.home.hactl());
    let (token, _) = create_token(&home.tokens(), "ci", Role::Operator, Wall(0)).unwrap();
    let ci = token_context(&daemon, &token);
    assert_eq!(as_user(&daemon, &ci, "disarm --reason x").0, 0);
    refused(as_user(&daemon, &ci, "user revoke admin --yes admin"), 6, "the role admin");
    refused(as_user(&daemon, &first, "user remove token/ci"), 1, "hactl user revoke token/ci");
    refused(as_user(&daemon, &first, "user revoke member-1 --yes member-1"), 2, "hactl member remove");
    refused(as_user(&daemon, &first, "user revoke admin --yes admin"), 1, "cannot revoke itself");
    assert_eq!(as_user(&daemon, &first, "user revoke token/ci --yes token/ci").0, 0);
    refused(as_user(&daemon, &ci, "node list"), 6, "revoked");

    let member = home.dir().join("member.toml");
    std::fs::write(&member, std::fs::read_to_string(&first).unwrap().replace("admin.", "member.")).unwrap();
    assert_eq!(as_user(&daemon, &member, "user revoke admin --yes admin").0, 0);
    refused(as_user(&daemon, &first, "node list"), 6, "revoked");
    assert_eq!(as_user(&daemon, &member, "user list").1.matches("revoked").count(), 2);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_certificate_cannot_carry_a_name_of_the_ca() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    let now = jiff::Timestamp::now();
    let foreign = pki::make_ca("other", now).unwrap();
    let named =
        [pki::make_operator(&foreign, "admin", now), pki::make_member(&foreign, MemberId(1), &[], now)];
    let named = named.map(|it| it.map(|IssuedCert { cert, .. }| (cert, "only the CA")).unwrap());
    for (certificate, why) in named.into_iter().chain([("-----BEGIN".to_owned(), "not a certificate")]) {
        let user = json!({"name": "eve", "role": "reader", "certificate": certificate});
        let error = daemon.client().order::<Value>(Method::POST, "/v1/users", &user).await.unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
    daemon.end().await;
}

fn operator(daemon: &Daemon) -> std::path::PathBuf {
    token_context(daemon, &run(daemon, &["user", "add", "ann", "--role", "operator", "--token"]).1)
}

const NODE: &str = "[[node]]\nname = 'n1'\n\
                    fencing = [{ driver = 'ipmi', address = '127.0.0.1:623', user = 'ha', password = 'word', console = true }]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_users_streams_end_and_deliver_nothing_newer() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    assert_eq!(apply(&daemon, NODE).0, 0);
    let ann = ha_api::client::Client::open(&operator(&daemon), PATIENCE).unwrap();
    let mut streams = vec![];
    for path in ["/v1/nodes/n1/console?follow=true", "/v1/events/follow"] {
        let mut stream = ann.stream(path).await.unwrap();
        assert!(stream.chunk().await.unwrap().is_some());
        streams.push(stream);
    }
    assert_eq!(run(&daemon, &["user", "remove", "ann"]).0, 0);
    for stream in streams {
        let rest = tokio::time::timeout(PATIENCE, stream.text()).await.unwrap().unwrap();
        assert!(!rest.contains("removed user"), "{rest}");
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_cannot_send_a_stored_password_elsewhere() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    assert_eq!(apply(&daemon, NODE).0, 0);
    let context = operator(&daemon);
    let ann = |line| as_user(&daemon, &context, line);
    let write = |name, text: &str| std::fs::write(daemon.home.dir().join(name), text).unwrap();
    let (hidden, sealed) = (ann("export node").1, ann("export node --sealed").1);
    write("hidden.toml", &hidden.replace(":623", ":624"));
    write("sealed.toml", &sealed.replace(":623", ":624"));
    write("same.toml", &sealed);
    write("plain.toml", &NODE.replace(":623", ":624"));
    for line in
        ["apply -f hidden.toml", "apply -f sealed.toml", "node set n1 fencing.1.address=127.0.0.1:624"]
    {
        refused(ann(line), 6, "node/n1: fencing.1.password is stored for another address");
    }
    assert_eq!(ann("node delete n1 --reason test --yes n1").0, 0);
    refused(ann("apply -f sealed.toml"), 6, "is stored for another address");
    for line in ["apply -f same.toml", "node set n1 fencing.1.user=other", "apply -f plain.toml"] {
        assert_eq!(ann(line).0, 0, "{line}");
    }
    assert_eq!(run(&daemon, &["node", "set", "n1", "fencing.1.address=127.0.0.1:625"]).0, 0);
    let stderr = [
        "user/ann changed node/n1: fencing.1.address, fencing.1.password, fencing.1.user",
        "admin changed node/n1: fencing.1.address",
    ];
    until("the events name the keys", || {
        let events = run(&daemon, &["events"]).1;
        stderr.iter().all(|text| events.contains(text))
    })
    .await;
    daemon.end().await;
}
