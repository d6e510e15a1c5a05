//! A client of the testbed, and the preparation of its nodes, ports and volumes.

use super::{LOOK_EVERY, PATIENCE};
use openstack::*;
use serde_json::{Value, json};
use std::time::Duration;
use test_support::cloud::recorder::Recorder;
use test_support::cloud::{testbed, within};
use test_support::wait::until_every;
use test_support::{AlwaysPermit, plain_client};
use zeroize::Zeroizing;

/// The services of the testbed, and where they are.
pub(super) fn services() -> Vec<(&'static str, String)> {
    let services = [("keystone", testbed::KEYSTONE), ("baremetal", 385), ("network", 696), ("volume", 776)];
    services.into_iter().map(|(name, offset)| (name, testbed::address(offset))).collect()
}

/// A client behind a recorder, and raw requests for what the client is not for.
pub(super) struct LiveFixture {
    pub(super) recorder: Recorder,
    pub(super) cloud: Cloud,
    pub(super) http: reqwest::Client,
    pub(super) token: String,
}

impl LiveFixture {
    pub(super) async fn new() -> LiveFixture {
        let recorder = Recorder::new(&services()).await;
        let cloud = Cloud::new(settings(&recorder, password("secret"))).unwrap();
        let mut bed = LiveFixture {
            recorder,
            cloud,
            http: plain_client(Duration::from_secs(600)),
            token: String::new(),
        };
        bed.token = bed.raw_token().await;
        // Entering is recorded once, in a test of its own.
        for service in [Service::Baremetal, Service::BlockStorage] {
            bed.cloud.version(service, within(60)).await.unwrap();
        }
        bed
    }

    async fn raw_token(&self) -> String {
        let body = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": {
                "name": "failover", "domain": { "id": "default" }, "password": "secret" } } },
            "scope": { "project": { "name": "service", "domain": { "id": "default" } } } } });
        let request = self.http.post(format!("http://{}/v3/auth/tokens", services()[0].1));
        let answer =
            request.header("content-type", "application/json").body(body.to_string()).send().await.unwrap();
        answer.headers()["x-subject-token"].to_str().unwrap().to_owned()
    }

    /// A request of the test's own.
    pub(super) async fn raw(&self, method: &str, service: &str, path: &str, body: Value) -> Value {
        let address = &services().into_iter().find(|it| it.0 == service).unwrap().1;
        let request = self.http.request(method.parse().unwrap(), format!("http://{address}{path}"));
        let request = request.header("x-auth-token", &self.token).header("content-type", "application/json");
        let request = request.header("x-openstack-ironic-api-version", "1.99");
        let request = request.header("openstack-api-version", "volume 3.71");
        let request = if body.is_null() { request } else { request.body(body.to_string()) };
        let answer = request.send().await.unwrap();
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert!(status.is_success(), "{method} {path}: {status}: {text}");
        serde_json::from_str(&text).unwrap_or(Value::Null)
    }

    pub(super) async fn node(&self, name: &str) -> Node {
        let uuid = self.raw("GET", "baremetal", &format!("/v1/nodes/{name}"), Value::Null).await;
        self.cloud
            .baremetal()
            .node(&uuid["uuid"].as_str().unwrap().parse().unwrap(), within(60))
            .await
            .unwrap()
    }

    /// Waits until the node is as wished and nobody has its lock.
    pub(super) async fn until(
        &self,
        node: &NodeUuid,
        seconds: u64,
        what: &str,
        is_so: impl Fn(&Node) -> bool,
    ) -> Node {
        let look = async || {
            let read = self.cloud.baremetal().node(node, within(seconds)).await.unwrap();
            if read.is_settled() && is_so(&read) { Ok(read) } else { Err(read) }
        };
        let seen = until_every(LOOK_EVERY, Duration::from_secs(seconds), look).await;
        seen.unwrap_or_else(|read| panic!("{what}: not in {seconds} s: {read:?}"))
    }

    /// A node without anything, off and available, whatever an earlier run left.
    pub(super) async fn fresh(&self, name: &str) -> Node {
        let node = self.node(name).await;
        let (baremetal, uuid) = (self.cloud.baremetal(), &node.uuid);
        if node.provision_state == ProvisionState::Active {
            baremetal
                .set_provision(uuid, &ProvisionTarget::Deleted, &AlwaysPermit, within(60))
                .await
                .unwrap();
        }
        self.until(uuid, 120, "undeployed", |node| node.provision_state == ProvisionState::Available).await;
        let claims = self.raw("GET", "baremetal", "/v1/allocations", Value::Null).await;
        for claim in claims["allocations"].as_array().unwrap() {
            if claim["candidate_nodes"].as_array().unwrap().contains(&json!(uuid)) {
                baremetal
                    .delete_allocation(
                        &claim["name"].as_str().unwrap().parse().unwrap(),
                        &AlwaysPermit,
                        within(60),
                    )
                    .await
                    .unwrap();
            }
        }
        for vif in baremetal.vifs(uuid, within(60)).await.unwrap() {
            baremetal.detach_vif(uuid, &vif, &AlwaysPermit, within(60)).await.unwrap();
        }
        baremetal.set_power(uuid, PowerTarget::Off, &AlwaysPermit, within(60)).await.unwrap();
        self.until(uuid, 60, "off", |node| node.power_state == Some(PowerState::Off)).await;
        for target in baremetal.volume_targets(Some(uuid), within(60)).await.unwrap() {
            baremetal.delete_volume_target(&target.uuid, &AlwaysPermit, within(60)).await.unwrap();
        }
        baremetal.clear_maintenance(uuid, &AlwaysPermit, within(60)).await.unwrap();
        self.until(uuid, 60, "fresh", |node| !node.maintenance).await
    }

    pub(super) async fn new_port(&self) -> PortId {
        let networks = self.raw("GET", "network", "/v2.0/networks?name=tenant", Value::Null).await;
        let body = json!({ "port": { "network_id": networks["networks"][0]["id"], "name": "server-1",
            "binding:vnic_type": "baremetal", "device_owner": "baremetal:none" } });
        let port = self.raw("POST", "network", "/v2.0/ports", body).await;
        port["port"]["id"].as_str().unwrap().parse().unwrap()
    }

    pub(super) async fn new_volume(&self, kind: &str) -> VolumeId {
        let body = json!({ "volume": { "size": 1, "name": "server-1", "volume_type": kind } });
        let made = self.raw("POST", "volume", "/v3/volumes", body).await;
        let id: VolumeId = made["volume"]["id"].as_str().unwrap().parse().unwrap();
        self.volume_until(&id, &VolumeState::Available).await;
        id
    }

    pub(super) async fn volume_until(&self, volume: &VolumeId, state: &VolumeState) {
        let look = async || {
            let read = self.cloud.volumes().volume(volume, within(60)).await.unwrap();
            if read.status == *state { Ok(()) } else { Err(read) }
        };
        let seen = until_every(LOOK_EVERY, PATIENCE, look).await;
        seen.unwrap_or_else(|read| panic!("volume {volume} is not {state:?}: {read:?}"));
    }
}

pub(super) fn settings(recorder: &Recorder, credentials: Credentials) -> Settings {
    Settings {
        keystone: format!("http://{}/v3", recorder.address("keystone")),
        ca: None,
        region: None,
        interface: vocabulary::CloudInterface::Public,
        credentials,
    }
}

pub(super) fn password(password: &str) -> Credentials {
    of_user("failover", "service", password)
}

pub(super) fn of_user(user: &str, project: &str, password: &str) -> Credentials {
    let named =
        |name: &str| Reference::Name { name: name.to_owned(), domain: Domain::Id("default".to_owned()) };
    let (user, scope) = (named(user), TokenScope::Project(named(project)));
    Credentials::Password { user, password: Zeroizing::new(password.to_owned()), scope }
}
