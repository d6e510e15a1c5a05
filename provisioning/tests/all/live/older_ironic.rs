//! A spare gets its port and is deployed by Ironic 29.0 (2025.1), which binds late and writes no network data.
//! `chaos-tests/system/openstack/older-ironic` records the real service; every test run plays the recording.

use crate::live::LiveFixture;
use crate::{AlwaysPermit, backend_with_secret, done};
use openstack::ProvisionState;
use provisioning::{ClusterContext, DesiredState, Provider, carry_out};
use test_support::cloud::player::Player;
use test_support::cloud::recorder::Recorder;
use test_support::cloud::testbed::{self, address};
use test_support::cloud::within;
use vocabulary::{
    Action, CloudAccess, CloudTrust, Deployment, Effect, Epoch, LogIndex, ProviderKind, Sealed,
};

const TRANSCRIPT: &str = "ironic_2025_1";
const IDS: [&str; 4] = ["node", "nic", "port", "image"];

async fn take_over(keystone: String, [holder, port, vif, image]: [String; 4]) {
    let deployment = Deployment { instance_info: [("boot_iso".to_owned(), image)].into(), user_data: None };
    let kind = ProviderKind::Openstack {
        cloud: CloudAccess { keystone, ..testbed::access() },
        secret: Sealed(String::new()),
        deployments: [("web".to_owned(), deployment)].into(),
        trust: CloudTrust::default(),
    };
    let cloud =
        backend_with_secret(&kind, testbed::PASSWORD.as_bytes(), ClusterContext::placeholder()).unwrap();
    let (node, token) = (|| "rf2".parse().unwrap(), LogIndex(7));
    let action = Action::AttachVif { node: node(), provider: "cloud".parse().unwrap(), port, vif };
    let attached =
        carry_out(&cloud, &Effect { token, plan: None, action }, Some(&holder), &AlwaysPermit, within(60))
            .await;
    assert_eq!(done(attached), "attached; the deployment will bind it");
    let (instance, image) = ("web".parse().unwrap(), "web".to_owned());
    let boots = DesiredState::Boot(provisioning::DesiredBoot {
        node: node(),
        holder: Some(holder),
        instance,
        image,
        epoch: Epoch(2),
    });
    cloud.act(&boots, token, &AlwaysPermit, within(60)).await.unwrap();
}

#[tokio::test]
async fn a_spare_is_deployed_although_its_port_is_not_bound_yet() {
    let player = Player::of(TRANSCRIPT).await;
    take_over(player.settings().keystone, IDS.map(|name| player.id(name))).await;
    player.done();
}

#[tokio::test]
#[ignore = "needs Ironic 29.0: chaos-tests/system/openstack/older-ironic"]
async fn record() {
    let bed = LiveFixture::new().await;
    let ((node, nic), port) = (bed.fresh("rf2").await, bed.new_port().await);
    let services = [("keystone", testbed::KEYSTONE), ("baremetal", 385), ("network", 696), ("volume", 776)];
    let recorder = Recorder::new(&services.map(|(name, offset)| (name, address(offset)))).await;
    let ids = [
        node.to_string(),
        nic.to_string(),
        port.to_string(),
        format!("http://{}/images/img.iso", address(380)),
    ];
    let named: Vec<_> = IDS.into_iter().zip(ids.iter().map(String::as_str)).collect();
    let steps = take_over(format!("http://{}/v3", recorder.address("keystone")), ids.clone());
    recorder.record(TRANSCRIPT, "Ironic 29.0 attaches a VIF and takes a deployment.", &named, steps).await;
    bed.until(&node, "deployed", |node| node.provision_state == ProvisionState::Active).await;
    let bound = bed.cloud.network().port(&port, within(60)).await.unwrap();
    assert_eq!((bound.host_id.as_deref(), bound.status.as_str()), (Some(node.as_str()), "ACTIVE"));
    bed.fresh("rf2").await;
    bed.raw("DELETE", 696, &format!("/v2.0/ports/{port}"), serde_json::Value::Null).await;
}
