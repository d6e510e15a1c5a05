//! Certificates are renewed, with the real daemon.

use super::command_line::{TEN_YEARS, member_aged, sh};
use super::recovery::{post, start};
use crate::daemon::{PATIENCE, addresses};
use ha_api::base::time;
use ha_api::client::Client;
use jiff::{Timestamp, ToSpan};
use policies::MemberId;
use serde_json::{Value, json};
use std::time::Instant;
use supervisor::base::config::Home;
use supervisor::security::expiry::Validity;
use supervisor::setup::init;

async fn until_renewed(member: &Client) {
    let (deadline, nine_years) = (Instant::now() + PATIENCE, time::system_now().0 + 9 * 365 * 86_400_000);
    let is_renewed =
        |dates: Vec<Validity>| dates.len() >= 2 && dates.iter().all(|it| it.until.0 > nine_years);
    while !member.get("/v1/certificates").await.is_ok_and(is_renewed) {
        assert!(Instant::now() < deadline, "the certificates were not renewed");
    }
}

/// What the member shows in a handshake is checked by OpenSSL, nine years from now.
async fn openssl_accepts(home: &Home, api: &str) {
    let then = (Timestamp::now() + (9 * 365 * 24).hours()).as_second();
    let ip = api.split(':').next().unwrap();
    let script = format!(
        "openssl s_client -connect {api} -CAfile ca.pem -attime {then} -verify_ip {ip} -verify_return_error < /dev/null"
    );
    sh(home.dir(), &script).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_with_the_ca_s_key_renews_its_own_and_the_others() {
    let (dir, other) = (member_aged(TEN_YEARS - 100), tempfile::tempdir().unwrap());
    let (one, two, addrs) = (Home::new(dir.path()), Home::new(other.path().join("m2")), addresses());
    let (bundle, made) = (other.path().join("bundle"), Timestamp::now() - ((TEN_YEARS - 100) * 24).hours());
    init::invite(&one, MemberId(2), addrs.clone(), &bundle, made).unwrap();
    init::join(&two, &bundle).unwrap();
    let admin = Validity::read(&one, "admin").unwrap();
    let (_first, client) = start(&one);
    until_renewed(&client).await;
    assert!(Validity::read(&one, "admin").unwrap().until > admin.until);

    // With its old certificate and the old ca.pem, it joins the member that has new ones.
    let (mut second, _) = start(&two);
    let own = client.at(&addrs.api, PATIENCE).unwrap();
    own.get::<Value>("/v1/members").await.unwrap();
    post(&client, "/v1/members", json!({"id": 2, "member_addr": addrs.member, "api_addr": addrs.api})).await;
    post(&client, "/v1/members/2/promote", json!(null)).await;
    second.kill().await.unwrap();
    let (_second, _) = start(&two);
    until_renewed(&own).await;
    openssl_accepts(&two, &addrs.api).await;
    assert!(!two.ca_key().exists());
    assert!(sh(two.dir(), "ha renew --dir .").await.unwrap().contains("member.pem is valid until"));
    post(&client, "/v1/disarm", json!({"reason": "both still vote"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_right_key_nothing_is_renewed_and_status_says_what_to_do() {
    let (dir, foreign) = (member_aged(TEN_YEARS - 10), member_aged(0));
    let home = Home::new(dir.path());
    let before = std::fs::read(home.member_cert()).unwrap();
    let script = format!("mv ca.key offline.key; cp {}/ca.key .; ha renew --dir .", foreign.path().display());
    assert!(sh(dir.path(), &script).await.unwrap_err().contains("ca.key is not the key of ca.pem"));
    let (_member, client) = start(&home);
    let attention = client.get::<Value>("/v1/status").await.unwrap()["attention"].to_string();
    assert!(attention.contains(".pem expires on") && attention.contains("copy ca.key"), "{attention}");
    assert_eq!(std::fs::read(home.member_cert()).unwrap(), before);
}

#[tokio::test]
async fn certificates_that_have_expired_are_renewed_by_hand() {
    let said = sh(member_aged(TEN_YEARS + 5).path(), "ha renew --dir .; ha check --dir .").await.unwrap();
    assert!(said.ends_with(": good\n"), "{said}");
}
