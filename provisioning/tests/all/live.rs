//! The cloud as a provider, against real Keystone, Ironic, Neutron and Cinder, which `make test-openstack` starts.

mod disk_copy;
mod habits;
mod lvm;

use crate::{AlwaysPermit, backend_with_secret, is_done};
use openstack::{
    Cloud, Node, NodeFilter, NodeUuid, PortId, PortUuid, PowerState, PowerTarget, ProvisionState,
    ProvisionTarget, Settings, VolumeId,
};
use provisioning::{Backend, ClusterContext, carry_out, check};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use test_support::cloud::testbed::{self, address};
use test_support::wait::until_every;
use tokio::time::Instant;
use vocabulary::{
    Action, BackupId, Check, CloudNode, CloudTrust, Confirmation, Deployment, Effect, Epoch, Finding,
    LogIndex, NodeId, Outcome, PlanId, ProviderKind, Refusal, Sealed, SnapshotName,
};

/// For what takes a moment or two minutes; generous, for machines are shared.
const PATIENCE: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(300);

fn within(time: Duration) -> Instant {
    Instant::now() + time
}

pub(crate) struct LiveFixture {
    pub(crate) cloud: Cloud,
    kind: ProviderKind,
    provider: Backend,
    http: reqwest::Client,
    token: String,
}

impl LiveFixture {
    pub(crate) async fn new() -> LiveFixture {
        let (access, password) = (testbed::access(), testbed::PASSWORD.as_bytes());
        let cloud = Cloud::new(Settings::new(&access, password).unwrap()).unwrap();
        let instance_info =
            [("boot_iso".to_owned(), format!("http://{}/images/img.iso", address(380)))].into();
        let user_data = Some("#cloud-config\n# {instance} in {epoch} on {node}\n".to_owned());
        let deployments = [("web".to_owned(), Deployment { instance_info, user_data })].into();
        let volume_backends = ["testbed@filetgt", "storage@lvm-lioadm"].map(str::to_owned).into();
        let trust = CloudTrust { volume_backends, port_unbinding: true };
        let kind =
            ProviderKind::Openstack { cloud: access, secret: Sealed(String::new()), deployments, trust };
        let provider = backend(&kind, "nobody");
        let http = test_support::plain_client(PATIENCE);
        let mut bed = LiveFixture { cloud, kind, provider, http, token: String::new() };
        let body = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": {
                "name": "failover", "domain": { "id": "default" }, "password": "secret" } } },
            "scope": { "project": { "name": "service", "domain": { "id": "default" } } } } });
        let request = bed.http.post(format!("http://{}/v3/auth/tokens", address(testbed::KEYSTONE)));
        let answer =
            request.header("content-type", "application/json").body(body.to_string()).send().await.unwrap();
        bed.token = answer.headers()["x-subject-token"].to_str().unwrap().to_owned();
        bed
    }

    /// The same provider, as members of this cluster have it.
    fn backend(&self, cluster: &str) -> Backend {
        backend(&self.kind, cluster)
    }

    /// A request of the test's own.
    async fn send(&self, method: &str, offset: u16, path: &str, body: Value) -> reqwest::Response {
        let request = self.http.request(method.parse().unwrap(), format!("http://{}{path}", address(offset)));
        let request = request.header("x-auth-token", &self.token).header("content-type", "application/json");
        // Cinder ends connections only for a service.
        let is_for_service = body.get("os-terminate_connection").is_some();
        let request = if is_for_service { request.header("x-service-token", &self.token) } else { request };
        let request = request
            .header("openstack-api-version", if offset == 385 { "baremetal 1.90" } else { "volume 3.71" });
        // Neutron takes no body in a DELETE.
        let request = if body.is_null() { request } else { request.body(body.to_string()) };
        request.send().await.unwrap()
    }

    /// The same, if it must succeed.
    pub(crate) async fn raw(&self, method: &str, offset: u16, path: &str, body: Value) -> Value {
        let answer = self.send(method, offset, path, body).await;
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert!(status.is_success(), "{method} {path}: {status}: {text}");
        serde_json::from_str(&text).unwrap_or(Value::Null)
    }

    pub(crate) async fn new_port(&self) -> PortId {
        let networks = self.raw("GET", 696, "/v2.0/networks?name=tenant", Value::Null).await;
        let body = json!({ "port": { "network_id": networks["networks"][0]["id"], "name": "web",
            "binding:vnic_type": "baremetal", "device_owner": "baremetal:none" } });
        let port = self.raw("POST", 696, "/v2.0/ports", body).await;
        port["port"]["id"].as_str().unwrap().parse().unwrap()
    }

    async fn new_volume(&self, kind: &str) -> VolumeId {
        let body = json!({ "volume": { "size": 1, "name": "web", "volume_type": kind } });
        let made = self.raw("POST", 776, "/v3/volumes", body).await;
        let id: VolumeId = made["volume"]["id"].as_str().unwrap().parse().unwrap();
        let look = async || {
            let status = self.cloud.volumes().volume(&id, within(PATIENCE)).await.unwrap().status;
            if status == openstack::VolumeState::Available { Ok(()) } else { Err(status) }
        };
        let seen = until_every(LOOK_EVERY, PATIENCE, look).await;
        seen.unwrap_or_else(|status| panic!("{id} is not available, but {status:?}"));
        id
    }

    /// Attaches a volume to a node for an instance, with a recorded connector, as Nova does.
    async fn attach(&self, volume: &VolumeId, name: &str, instance: &str) {
        let connector = json!({ "initiator": format!("iqn.2026-01.test:{name}"), "host": name,
            "ip": "127.0.0.1", "platform": "x86_64", "os_type": "linux", "multipath": false });
        let request = json!({ "volume_uuid": volume, "instance_uuid": instance, "connector": connector });
        let made = self.raw("POST", 776, "/v3/attachments", json!({ "attachment": request })).await;
        let attachment: openstack::AttachmentId = made["attachment"]["id"].as_str().unwrap().parse().unwrap();
        let volumes = self.cloud.volumes();
        volumes.complete_attachment(&attachment, &AlwaysPermit, within(PATIENCE)).await.unwrap();
    }

    /// For whom a volume is attached.
    async fn holders(&self, volume: &VolumeId) -> BTreeSet<String> {
        let attachments = self.cloud.volumes().attachments(volume, within(PATIENCE)).await.unwrap();
        attachments.into_iter().map(|it| it.instance.unwrap()).collect()
    }

    pub(crate) async fn until(&self, node: &NodeUuid, what: &str, is_so: impl Fn(&Node) -> bool) -> Node {
        let look = async || {
            let read = self.cloud.baremetal().node(node, within(PATIENCE)).await.unwrap();
            if read.is_settled() && is_so(&read) { Ok(read) } else { Err(read) }
        };
        until_every(LOOK_EVERY, PATIENCE, look).await.expect(what)
    }

    /// A node without anything, off and available, whatever an earlier run left; and its NIC.
    pub(crate) async fn fresh(&self, name: &str) -> (NodeUuid, PortUuid) {
        let baremetal = self.cloud.baremetal();
        let nodes = baremetal.nodes(&NodeFilter::default(), within(PATIENCE)).await.unwrap();
        let node = nodes.into_iter().find(|node| node.name.as_deref() == Some(name)).unwrap();
        let (uuid, deadline) = (node.uuid, within(PATIENCE));
        baremetal.clear_maintenance(&uuid, &AlwaysPermit, deadline).await.unwrap();
        if node.provision_state != ProvisionState::Available {
            baremetal.set_provision(&uuid, &ProvisionTarget::Deleted, &AlwaysPermit, deadline).await.unwrap();
        }
        let available = |node: &Node| node.provision_state == ProvisionState::Available;
        if let Some(claim) = self.until(&uuid, "undeployed", available).await.instance_uuid {
            baremetal.delete_allocation(&claim.parse().unwrap(), &AlwaysPermit, deadline).await.unwrap();
        }
        let nics = baremetal.ports(Some(&uuid), deadline).await.unwrap();
        // Listing VIFs is slow.
        if nics.iter().any(|nic| nic.vif().is_some() || nic.portgroup_uuid.is_some()) {
            for vif in baremetal.vifs(&uuid, deadline).await.unwrap() {
                baremetal.detach_vif(&uuid, &vif, &AlwaysPermit, deadline).await.unwrap();
            }
        }
        baremetal.set_power(&uuid, PowerTarget::Off, &AlwaysPermit, deadline).await.unwrap();
        self.until(&uuid, "off", |node| node.power_state == Some(PowerState::Off)).await;
        for target in baremetal.volume_targets(Some(&uuid), deadline).await.unwrap() {
            baremetal.delete_volume_target(&target.uuid, &AlwaysPermit, deadline).await.unwrap();
        }
        (uuid, nics[0].portgroup_uuid.as_ref().unwrap_or(&nics[0].uuid).clone())
    }

    async fn does(&self, action: Action, node: &NodeUuid) -> Outcome {
        let effect = Effect { token: LogIndex(7), plan: Some(PlanId(1)), action };
        carry_out(&self.provider, &effect, Some(node.as_str()), &AlwaysPermit, within(PATIENCE)).await
    }
}

fn backend(kind: &ProviderKind, cluster: &str) -> Backend {
    let us = ClusterContext { cluster, ..ClusterContext::placeholder() };
    backend_with_secret(kind, testbed::PASSWORD.as_bytes(), us).unwrap()
}

#[track_caller]
fn assert_unproven(outcome: &Outcome, reason: &str) {
    assert!(
        matches!(outcome, Outcome::Done(Confirmation::Asked(why)) if why.contains(reason)),
        "{outcome:?}"
    );
}

/// One node of the plan.
struct PlanNode {
    name: NodeId,
    uuid: NodeUuid,
    nic: PortUuid,
}

impl PlanNode {
    async fn fresh(bed: &LiveFixture, name: &str) -> PlanNode {
        let (uuid, nic) = bed.fresh(name).await;
        PlanNode { name: name.parse().unwrap(), uuid, nic }
    }

    fn attach_vif(&self, vif: &PortId) -> Action {
        let (port, vif) = (self.nic.to_string(), vif.to_string());
        Action::AttachVif { node: self.name.clone(), provider: "cloud".parse().unwrap(), port, vif }
    }

    fn close(&self) -> Action {
        let port = self.nic.to_string();
        Action::ClosePort { node: self.name.clone(), provider: "cloud".parse().unwrap(), port }
    }

    fn boot(&self, epoch: u64) -> Action {
        Action::SetBoot {
            node: self.name.clone(),
            provider: "cloud".parse().unwrap(),
            instance: "web".parse().unwrap(),
            image: "web".to_owned(),
            epoch: Epoch(epoch),
        }
    }
}

/// The spare belongs to another project. Ironic gives it to nobody else then, also not to another cluster of ours.
#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_spare_is_claimed_for_one_cluster() {
    let bed = LiveFixture::new().await;
    let (side, provider) = (PlanNode::fresh(&bed, "pxe3").await, || "cloud".parse().unwrap());
    let free = Check::Free(CloudNode { provider: provider(), node: side.uuid.to_string() });
    let found = async |cluster| check(&bed.backend(cluster), &free, within(PATIENCE)).await;
    assert_eq!(found("nobody").await, Finding::Unclaimed);
    let claim = Action::Claim { node: side.name.clone(), provider: provider() };
    for _ in 0..2 {
        let outcome = bed.does(claim.clone(), &side.uuid).await;
        assert!(is_done(&outcome), "{outcome:?}");
    }
    assert_eq!(found("nobody").await, Finding::Fine);
    let finding = found("another").await;
    assert!(matches!(&finding, Finding::Faulty(why) if why.contains("it is claimed")), "{finding:?}");
    let effect = Effect { token: LogIndex(8), plan: None, action: claim };
    let another = bed.backend("another");
    let refused =
        carry_out(&another, &effect, Some(side.uuid.as_str()), &AlwaysPermit, within(PATIENCE)).await;
    assert!(matches!(refused, Outcome::Refused(Refusal::HeldByOther(_))), "{refused:?}");
    bed.fresh("pxe3").await;
    assert_eq!(found("another").await, Finding::Unclaimed);
}

/// The addresses, and what hangs on the port, stay; the old node has nothing of it, also in what Ironic notes.
#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_port_moves_with_its_addresses_and_the_instance_is_deployed_behind_it() {
    let bed = LiveFixture::new().await;
    let (old, spare) = (PlanNode::fresh(&bed, "rf3").await, PlanNode::fresh(&bed, "rf4").await);
    let vif = bed.new_port().await;
    let read = async || bed.cloud.network().port(&vif, within(PATIENCE)).await.unwrap();
    let before = read().await;

    for (action, node) in [(old.attach_vif(&vif), &old), (old.boot(1), &old)] {
        let outcome = bed.does(action.clone(), &node.uuid).await;
        assert!(is_done(&outcome), "{action}: {outcome:?}");
    }
    let bound = read().await;
    assert_eq!((bound.host_id.as_deref(), bound.status.as_str()), (Some(old.uuid.as_str()), "ACTIVE"));
    // The spare does not get what the old node has.
    let early = bed.does(spare.attach_vif(&vif), &spare.uuid).await;
    assert!(matches!(early, Outcome::Refused(Refusal::HeldByOther(_))), "{early:?}");

    let closed = bed.does(old.close(), &old.uuid).await;
    assert!(is_done(&closed), "{closed:?}");
    assert_eq!(read().await.host_id.as_deref(), Some(""));
    let noted = async || bed.cloud.baremetal().vifs(&old.uuid, within(PATIENCE)).await.unwrap();
    assert!(noted().await.contains(&vif), "isolation changes nothing in Ironic");

    for (action, node) in [(spare.attach_vif(&vif), &spare), (spare.boot(2), &spare)] {
        let outcome = bed.does(action.clone(), &node.uuid).await;
        assert!(is_done(&outcome), "{action}: {outcome:?}");
    }
    assert!(noted().await.is_empty(), "undeploying the old node would unbind it");
    let moved = read().await;
    assert_eq!((moved.host_id.as_deref(), moved.status.as_str()), (Some(spare.uuid.as_str()), "ACTIVE"));
    assert_eq!((&moved.fixed_ips, &moved.security_groups), (&before.fixed_ips, &before.security_groups));
    let node = bed.until(&spare.uuid, "on", |node| node.power_state == Some(PowerState::On)).await;
    assert_eq!(node.extra["ha_boots"], json!("web e2"));

    // What comes late does no harm: the old node's port is closed, and it runs something else.
    assert!(is_done(&bed.does(old.close(), &old.uuid).await));
    assert_eq!(read().await.host_id.as_deref(), Some(spare.uuid.as_str()));
    let late = bed.does(spare.boot(1), &spare.uuid).await;
    assert!(matches!(late, Outcome::Refused(Refusal::DeviceRefused(_))), "{late:?}");

    for side in [&old, &spare] {
        bed.fresh(side.name.as_str()).await;
    }
    bed.raw("DELETE", 696, &format!("/v2.0/ports/{vif}"), Value::Null).await;
}

#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_volume_is_taken_from_a_node_and_noted_at_another() {
    let bed = LiveFixture::new().await;
    let (old, spare) = (PlanNode::fresh(&bed, "rf1").await, PlanNode::fresh(&bed, "rf2").await);
    let volume = bed.new_volume("filetgt").await;
    let (volumes, provider) = (bed.cloud.volumes(), || "cloud".parse().unwrap());
    let id = || volume.as_str().parse().unwrap();
    let attach =
        |node: &NodeId| Action::Attach { node: node.clone(), provider: provider(), volume: id(), index: 0 };
    let revoke = |node: &NodeId| Action::Revoke { node: node.clone(), provider: provider(), volume: id() };
    let keep = Action::Snapshot {
        node: spare.name.clone(),
        provider: provider(),
        volume: id(),
        name: SnapshotName::Failover(PlanId(7)),
        keep: 1,
    };
    bed.attach(&volume, old.name.as_str(), old.uuid.as_str()).await;

    for (action, side) in
        [(attach(&spare.name), &spare), (keep.clone(), &spare), (revoke(&spare.name), &spare)]
    {
        let refused = bed.does(action.clone(), &side.uuid).await;
        assert!(matches!(refused, Outcome::Refused(Refusal::HeldByOther(_))), "{action}: {refused:?}");
    }
    // A backup is made whoever has it, older ones go, and what a failover keeps stays.
    let back_up = |number| Action::Snapshot {
        node: old.name.clone(),
        provider: provider(),
        volume: id(),
        name: SnapshotName::Backup(BackupId(number)),
        keep: 1,
    };
    for number in [8, 9] {
        let outcome = bed.does(back_up(number), &old.uuid).await;
        assert!(is_done(&outcome), "{outcome:?}");
    }
    let names = async || {
        let all = volumes.snapshots(&volume, within(PATIENCE)).await.unwrap();
        let kept = all.into_iter().filter(|it| it.status == openstack::SnapshotState::Available);
        kept.filter_map(|it| it.name).collect::<BTreeSet<String>>()
    };
    assert_eq!(names().await, ["ha-b9".to_owned()].into());
    let revoked = bed.does(revoke(&old.name), &old.uuid).await;
    assert_unproven(&revoked, "storage_interface");
    assert_eq!(bed.holders(&volume).await, BTreeSet::new());
    for action in [keep, attach(&spare.name)] {
        let outcome = bed.does(action.clone(), &spare.uuid).await;
        assert!(is_done(&outcome), "{action}: {outcome:?}");
    }
    assert_eq!(names().await, ["ha-b9".to_owned(), "ha-f7".to_owned()].into());
    let targets = bed.cloud.baremetal().volume_targets(Some(&spare.uuid), within(PATIENCE)).await.unwrap();
    assert_eq!(targets.iter().map(|it| (&it.volume_id, it.boot_index)).collect::<Vec<_>>(), [(&volume, 0)]);
    bed.fresh("rf2").await;
}

/// What several may have is taken from the one, given to the next, and stays the others'.
#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_volume_of_several_is_taken_from_one() {
    let bed = LiveFixture::new().await;
    let sides = [PlanNode::fresh(&bed, "ipmi1").await, PlanNode::fresh(&bed, "ipmi2").await];
    let ([old, other], spare) = (&sides, PlanNode::fresh(&bed, "ipmi3").await);
    let volume = bed.new_volume("filetgt-multi").await;
    let (provider, id) = (|| "cloud".parse().unwrap(), volume.as_str().parse().unwrap());
    for side in &sides {
        bed.attach(&volume, side.name.as_str(), side.uuid.as_str()).await;
    }
    let revoke = Action::Revoke { node: old.name.clone(), provider: provider(), volume: id };
    let outcome = bed.does(revoke.clone(), &old.uuid).await;
    assert_unproven(&outcome, "multi-attach");
    assert_eq!(bed.holders(&volume).await, [other.uuid.to_string()].into());
    let volume_id = volume.as_str().parse().unwrap();
    let give = Action::Attach { node: spare.name.clone(), provider: provider(), volume: volume_id, index: 0 };
    let outcome = bed.does(give, &spare.uuid).await;
    assert!(is_done(&outcome), "{outcome:?}");
    // Late copies of a leader that was deposed take nothing from the others.
    assert_unproven(&bed.does(revoke, &old.uuid).await, "multi-attach");
    assert_eq!(bed.holders(&volume).await, [other.uuid.to_string()].into());
    bed.fresh("ipmi3").await;
}
