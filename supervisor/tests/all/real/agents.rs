//! A whole member with Debian's `fence_apc_snmp` against `snmpd`: from the document to the proof.

use crate::daemon::{PATIENCE, addresses};
use axum::http::StatusCode;
use ha_api::client::Client;
use ha_api::security::secrets::UNCHANGED;
use ha_api::types::ApplyRequest;
use policies::MemberId;
use reqwest::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use supervisor::base::config::{Config, Home};
use test_support::snmpd::{OUTLET, READ_WRITE, Snmpd};
use test_support::wait::until_every;

async fn shows(client: &Client, path: &str, words: &str) -> String {
    let look = async || match client.get_text(path).await {
        Ok(text) if text.contains(words) => Ok(text),
        other => Err(format!("no {words:?} in {other:?}")),
    };
    until_every(Duration::from_millis(100), 3 * PATIENCE, look).await.unwrap()
}

/// Node `nN` answers at `/N` while outlet N is on.
async fn nodes(pdu: &Arc<Snmpd>) -> std::net::SocketAddr {
    let pdu = Arc::downgrade(pdu);
    let answer = move |axum::extract::Path(number): axum::extract::Path<usize>| {
        let is_on = pdu.upgrade().is_some_and(|pdu| pdu.are_on(OUTLET)[number - 1]);
        std::future::ready(if is_on { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE })
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(
        axum::serve(listener, axum::Router::new().route("/{number}", axum::routing::get(answer)))
            .into_future(),
    );
    address
}

async fn operate(client: &Client) {
    let pdu = Arc::new(Snmpd::start());
    let address = nodes(&pdu).await;
    let apply = async |number: u8, more: &str, community: &str| {
        let text = format!(
            "[[node]]\nname = 'n{number}'\nprobe.http = 'http://{address}/{number}'\nidentity.guid = '{number:032}'\n\
             [[node.fencing]]\ndriver = 'agent'\n[[node.fencing.devices]]\nagent = 'fence_apc_snmp'\n\
             parameters = {{ {}, {more} }}\nsecrets.community = '{community}'\n",
            pdu.parameters()
        );
        client
            .order::<Value>(
                Method::POST,
                "/v1/apply",
                &ApplyRequest { documents: toml::from_str(&text).unwrap() },
            )
            .await
    };
    let order = async |path: &str| {
        client.order::<Value>(Method::POST, path, &json!({ "reason": "test" })).await.unwrap()
    };
    shows(client, "/v1/events", "level").await;
    let refused = apply(1, "plug = '1', lanplus = '1'", READ_WRITE).await.unwrap_err();
    assert!(format!("{refused:?}").contains("no parameter `lanplus`"), "{refused:?}");
    apply(1, "plug = '1'", READ_WRITE).await.unwrap();
    apply(2, "plug = '7'", READ_WRITE).await.unwrap();
    let shown = shows(client, "/v1/nodes/n1", "\"confirmed\"").await;
    assert!(!shown.contains(READ_WRITE) && !shown.contains("sealed:v1"), "{shown}");
    for same in [READ_WRITE, UNCHANGED] {
        assert_eq!(apply(1, "plug = '1'", same).await.unwrap()["index"], Value::Null);
    }
    order("/v1/arm").await;
    order("/v1/nodes/n1/fence").await;
    shows(client, "/v1/events", "n1 is fenced: ").await;
    assert_eq!(pdu.are_on(OUTLET), [false, true]);

    shows(client, "/v1/events", "is misconfigured").await;
    shows(client, "/v1/nodes/n2/power", "is misconfigured").await;
    // No agent is run for it any more: the reason is not that the PDU is gone.
    drop(pdu);
    order("/v1/nodes/n2/fence").await;
    shows(client, "/v1/events", "power off n2 (level 1) failed: not configured").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_right_outlet_proves_a_fence_and_one_that_does_not_exist_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path().join("m1"));
    supervisor::setup::init::init(&home, MemberId(1), "test", addresses(), jiff::Timestamp::now()).unwrap();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let member =
        async { supervisor::daemon::run(&home, Config::load(&home).unwrap(), stopped).await.unwrap() };
    tokio::join!(member, async {
        operate(&Client::open(&home.hactl(), PATIENCE).unwrap()).await;
        stop.send_replace(true);
    });
}
