//! Where real services report isolation that is none, and set-ups other than the testbed's usual one.

use super::*;
use vocabulary::{SwitchPort, Volume};

pub(super) fn revoke(volume: &VolumeId, side: &PlanNode) -> Action {
    Action::Revoke {
        node: side.name.clone(),
        provider: "cloud".parse().unwrap(),
        volume: volume.as_str().parse().unwrap(),
    }
}

/// Attaches with Ironic's three calls (ironic/common/cinder.py). Returns the URL to log in at, with the CHAP secret.
pub(super) async fn attach_as_ironic(
    bed: &LiveFixture,
    volume: &VolumeId,
    name: &str,
    instance: &str,
) -> String {
    let act = async |body| bed.raw("POST", 776, &format!("/v3/volumes/{volume}/action"), body).await;
    act(json!({ "os-reserve": {} })).await;
    let url = connect(bed, volume, name, instance).await;
    act(json!({ "os-attach": { "instance_uuid": instance, "mountpoint": "ironic_mountpoint" } })).await;
    url
}

/// Exports the volume to this initiator and returns the URL.
pub(super) async fn connect(bed: &LiveFixture, volume: &VolumeId, name: &str, host: &str) -> String {
    let connector = json!({ "initiator": format!("iqn.2026-01.test:{name}"), "host": host });
    let body = json!({ "os-initialize_connection": { "connector": connector } });
    let answer = bed.raw("POST", 776, &format!("/v3/volumes/{volume}/action"), body).await;
    let data = &answer["connection_info"]["data"];
    let [user, secret, portal, target] = ["auth_username", "auth_password", "target_portal", "target_iqn"]
        .map(|key| data[key].as_str().unwrap());
    format!("iscsi://{user}%{secret}@{portal}/{target}/{}", data["target_lun"])
}

pub(super) fn logs_in(side: &PlanNode, url: &str) -> bool {
    let initiator = format!("iqn.2026-01.test:{}", side.name);
    std::process::Command::new("iscsi-inq").args(["-i", &initiator, url]).output().unwrap().status.success()
}

#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn with_tgtadm_a_detached_node_is_out_only_until_the_spare_is_attached() {
    let bed = LiveFixture::new().await;
    let (old, volume) = (PlanNode::fresh(&bed, "san1").await, bed.new_volume("tgtadm").await);
    let asked = Check::Volume(Volume {
        provider: "cloud".parse().unwrap(),
        volume: volume.as_str().parse().unwrap(),
    });
    let finding = check(&bed.provider, &asked, within(PATIENCE)).await;
    assert!(matches!(&finding, Finding::Unprovable(why) if why.contains("testbed@tgtadm")), "{finding:?}");
    let url = attach_as_ironic(&bed, &volume, "san1", old.uuid.as_str()).await;
    assert!(logs_in(&old, &url));
    let attachment = bed.cloud.volumes().attachments(&volume, within(PATIENCE)).await.unwrap().remove(0);

    assert_unproven(&bed.does(revoke(&volume, &old), &old.uuid).await, "testbed@tgtadm");
    assert!(!logs_in(&old, &url), "os-detach removes the export");

    let spare = "22222222-2222-4222-8222-222222222222";
    attach_as_ironic(&bed, &volume, "spare", spare).await;
    assert!(logs_in(&old, &url), "the old secret opens the new export, so this back end proves nothing");
    bed.cloud.volumes().detach(&attachment, &AlwaysPermit, within(PATIENCE)).await.unwrap();
    assert!(logs_in(&old, &url), "a late copy leaves the spare's export alone");
    assert_eq!(bed.holders(&volume).await, [spare.to_owned()].into());
}

#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_volume_that_nova_attached_for_the_nodes_server_is_revoked() {
    let bed = LiveFixture::new().await;
    let (old, volume) = (PlanNode::fresh(&bed, "san2").await, bed.new_volume("filetgt").await);
    let server = "abababab-abab-4bab-8bab-abababababab";
    bed.attach(&volume, old.name.as_str(), server).await;
    let url = format!("iscsi://{}/iqn.2010-10.org.openstack:volume-{volume}/1", address(260));
    assert!(logs_in(&old, &url));
    let patch = async |change: Value| {
        bed.raw("PATCH", 385, &format!("/v1/nodes/{}", old.uuid), json!([change])).await
    };
    patch(json!({ "op": "add", "path": "/instance_uuid", "value": server })).await;
    let outcome = bed.does(revoke(&volume, &old), &old.uuid).await;
    patch(json!({ "op": "remove", "path": "/instance_uuid" })).await;
    assert!(is_done(&outcome), "{outcome:?}");
    assert!(!logs_in(&old, &url));
}

#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn a_port_moves_unproven_from_a_flat_node_without_an_owner_to_a_bond() {
    let bed = LiveFixture::new().await;
    let (flat, bond, vif) =
        tokio::join!(PlanNode::fresh(&bed, "flat1"), PlanNode::fresh(&bed, "bond1"), bed.new_port());
    let provider = || "cloud".parse().unwrap();
    let claim = bed.does(Action::Claim { node: flat.name.clone(), provider: provider() }, &flat.uuid).await;
    assert!(matches!(&claim, Outcome::Refused(why) if why.to_string().contains("--owner")), "{claim:?}");

    let found = async |side: &PlanNode| {
        let port = SwitchPort { provider: provider(), port: side.nic.to_string() };
        check(&bed.provider, &Check::Port(port), within(PATIENCE)).await
    };
    assert!(matches!(found(&flat).await, Finding::Unprovable(why) if why.contains("flat")));
    assert_eq!(found(&bond).await, Finding::Fine);
    crate::done(bed.does(flat.attach_vif(&vif), &flat.uuid).await);
    assert_unproven(&bed.does(flat.close(), &flat.uuid).await, "network_interface=flat");
    crate::done(bed.does(bond.attach_vif(&vif), &bond.uuid).await);
    bed.cloud.baremetal().detach_vif(&bond.uuid, &vif, &AlwaysPermit, within(PATIENCE)).await.unwrap();
    bed.raw("DELETE", 696, &format!("/v2.0/ports/{vif}"), Value::Null).await;
}

/// Why `trust.port_unbinding` is off by default.
#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn neutron_reports_a_port_as_unbound_although_its_switch_failed() {
    let bed = LiveFixture::new().await;
    let path = format!("/v2.0/ports/{}", bed.new_port().await);
    let link = json!({ "switch_info": "broken", "switch_id": "52:54:00:00:00:02", "port_id": "Ethernet1" });
    let bind = json!({ "port": { "binding:host_id": "somewhere", "binding:profile": { "local_link_information": [link] } } });
    // This switch fails the binding too, and that failure Neutron does report.
    assert_eq!(bed.send("PUT", 696, &path, bind).await.status(), 500);
    assert_eq!(bed.raw("GET", 696, &path, Value::Null).await["port"]["binding:vif_type"], "other");
    let unbound =
        bed.raw("PUT", 696, &path, json!({ "port": { "binding:host_id": "", "binding:profile": {} } })).await;
    assert_eq!(unbound["port"]["binding:vif_type"], "unbound");
    bed.raw("DELETE", 696, &path, Value::Null).await;
}
