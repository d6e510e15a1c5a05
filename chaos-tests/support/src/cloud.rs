//! OpenStack for tests: the transcripts in `openstack/testdata`, servers that record and replay them, and the live testbed.

use openstack::{Connector, Credentials, IronicConnector, NodeUuid, Settings, VolumeConnector};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

pub mod fake_lists;
#[cfg(feature = "player")]
pub mod player;
pub mod recorder;
pub mod testbed;

/// What was said about one call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transcript {
    /// What it shows.
    pub about: String,
    /// Ids by name, for the test that plays it.
    pub ids: BTreeMap<String, String>,
    pub exchanges: Vec<Exchange>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Exchange {
    pub ask: RecordedRequest,
    pub answer: RecordedResponse,
}

/// A request, without what is secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedRequest {
    pub service: String,
    pub method: String,
    /// With the query.
    pub path: String,
    /// Those that mean something: API version, condition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// True if a service token was sent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_service: bool,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub body: Value,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedResponse {
    pub status: u16,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub body: Value,
}

fn testdata() -> PathBuf {
    crate::in_repository("openstack/testdata")
}

impl Transcript {
    pub fn read(name: &str) -> Transcript {
        let path = testdata().join(format!("{name}.json"));
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    pub fn write(&self, name: &str) {
        let mut text = serde_json::to_string_pretty(self).unwrap();
        text.push('\n');
        std::fs::write(testdata().join(format!("{name}.json")), text).unwrap();
    }
}

impl RecordedRequest {
    /// From what was received. Of a body with a password or a secret only the rest is kept.
    pub fn new(
        service: &str,
        method: &str,
        path: &str,
        headers: &axum::http::HeaderMap,
        body: &[u8],
    ) -> RecordedRequest {
        let kept = ["x-openstack-ironic-api-version", "openstack-api-version", "if-match"];
        let value = |name: &str| Some((name.to_owned(), headers.get(name)?.to_str().unwrap().to_owned()));
        let mut body = if body.is_empty() { Value::Null } else { serde_json::from_slice(body).unwrap() };
        for secret in [
            "/auth/identity/password/user/password",
            "/auth/identity/application_credential/secret",
            "/auth/identity/token/id",
        ] {
            if let Some(secret) = body.pointer_mut(secret) {
                *secret = json!("<secret>");
            }
        }
        RecordedRequest {
            service: service.to_owned(),
            method: method.to_owned(),
            path: path.to_owned(),
            headers: kept.iter().filter_map(|name| value(name)).collect(),
            as_service: headers.contains_key("x-service-token"),
            body,
        }
    }
}

pub fn within(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

/// Settings for whatever is at an address.
pub fn at(address: SocketAddr) -> Settings {
    Settings {
        keystone: format!("http://{address}/v3"),
        ca: None,
        region: None,
        interface: vocabulary::CloudInterface::Public,
        credentials: Credentials::Application { id: "x".to_owned(), secret: Zeroizing::new("y".to_owned()) },
    }
}

/// The node that has [`connector`]`("n5")`, as Ironic knows it.
pub const PEER: &str = "9dec6d8d-d678-4a82-bf92-9c664281f301";

pub fn peer(node: &NodeUuid) -> IronicConnector {
    let (kind, connector_id) = ("iqn".to_owned(), connector("n5").initiator);
    let uuid = "2e4e4e4e-0000-4000-8000-00000000c0de".parse().unwrap();
    IronicConnector::new(node, &[VolumeConnector { uuid, node_uuid: node.clone(), kind, connector_id }])
        .unwrap()
}

/// A node's connector, as it is sent to Cinder.
pub fn connector(name: &str) -> Connector {
    Connector {
        initiator: format!("iqn.2026-01.test:{name}"),
        host: name.to_owned(),
        ip: "127.0.0.1".to_owned(),
        multipath: false,
        platform: "x86_64".to_owned(),
        os_type: "linux".to_owned(),
    }
}
