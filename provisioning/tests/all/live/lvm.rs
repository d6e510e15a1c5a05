//! Cinder's LVM driver with real tgt and LIO, and an initiator that keeps writing (`make test-lvm`).

use super::habits::{attach_as_ironic, connect, revoke};
use super::*;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

const SPARE: &str = "22222222-2222-4222-8222-222222222222";
// LIO refuses an initiator name with fewer than three dots.
const SPARE_NAME: &str = "lvm.spare";
const OLD: &str = "lvm.old";
/// The old node, under another name than its volume connector in Ironic.
const RENAMED: &str = "lvm.renamed";

fn iqn(name: &str) -> String {
    format!("iqn.2026-01.test:{name}")
}

/// A session that writes until the target ends it.
struct Writer(Child);

impl Writer {
    fn start(name: &str, url: &str) -> Writer {
        let mut command = Command::new("/usr/bin/python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/initiator.py"));
        command.args(["keep-writing", url, &iqn(name)]);
        Writer(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Whether the target acknowledges a write that begins after this call.
    fn writes(&mut self) -> bool {
        writeln!(self.0.stdin.as_mut().unwrap()).unwrap();
        BufReader::new(self.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap().parse().unwrap()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Access {
    KeepsWriting,
    WritesAfterNewLogin,
    LockedOut,
}
use Access::{KeepsWriting, LockedOut, WritesAfterNewLogin};

/// The node that is to be cut off. It remembers the target and its CHAP secret.
struct OldNode {
    name: &'static str,
    url: String,
    session: Writer,
}

impl OldNode {
    fn start(name: &'static str, url: String) -> OldNode {
        let mut session = Writer::start(name, &url);
        assert!(session.writes(), "{name} cannot write to begin with");
        OldNode { name, url, session }
    }

    fn access(&mut self) -> Access {
        if self.session.writes() {
            KeepsWriting
        } else if Writer::start(self.name, &self.url).writes() {
            WritesAfterNewLogin
        } else {
            LockedOut
        }
    }

    async fn access_beside_spare(&mut self, bed: &LiveFixture, volume: &VolumeId) -> Access {
        let url = attach_as_ironic(bed, volume, SPARE_NAME, SPARE).await;
        assert!(Writer::start(SPARE_NAME, &url).writes(), "the spare cannot write");
        self.access()
    }
}

#[tokio::test]
#[ignore = "needs real services: make test-lvm"]
async fn which_call_ends_access_depends_on_the_target_helper() {
    let bed = LiveFixture::new().await;
    let (volumes, instance) = (bed.cloud.volumes(), "11111111-1111-4111-8111-111111111111");
    for (kind, expected) in [
        ("lvm-tgtadm", [KeepsWriting, KeepsWriting, LockedOut, WritesAfterNewLogin]),
        ("lvm-lioadm", [KeepsWriting, LockedOut, LockedOut, LockedOut]),
    ] {
        let volume = bed.new_volume(kind).await;
        let attachment = async || volumes.attachments(&volume, within(PATIENCE)).await.unwrap().remove(0);
        let mut old = OldNode::start(OLD, attach_as_ironic(&bed, &volume, OLD, instance).await);
        volumes.delete_attachment(&attachment().await.id, &AlwaysPermit, within(PATIENCE)).await.unwrap();
        let deleted = old.access();

        attach_as_ironic(&bed, &volume, OLD, instance).await;
        assert_eq!(old.access(), KeepsWriting, "{kind}");
        let end = json!({ "os-terminate_connection": { "connector": { "initiator": iqn(OLD) } } });
        bed.raw("POST", 776, &format!("/v3/volumes/{volume}/action"), end).await;
        let terminated = old.access();
        volumes.detach(&attachment().await, &AlwaysPermit, within(PATIENCE)).await.unwrap();
        let detached = old.access();
        let reused = old.access_beside_spare(&bed, &volume).await;
        assert_eq!([deleted, terminated, detached, reused], expected, "{kind}");
    }
}

#[tokio::test]
#[ignore = "needs real services: make test-lvm"]
async fn a_revoke_is_proven_only_if_the_old_node_stays_out() {
    let bed = LiveFixture::new().await;
    let side = PlanNode::fresh(&bed, "san1").await;
    let connectors =
        bed.cloud.baremetal().volume_connectors(Some(&side.uuid), within(PATIENCE)).await.unwrap();
    let rename = json!([{ "op": "replace", "path": "/connector_id", "value": iqn(OLD) }]);
    bed.raw("PATCH", 385, &format!("/v1/volume/connectors/{}", connectors[0].uuid), rename).await;
    for (kind, name, caveat, expected) in [
        ("lvm-tgtadm", OLD, Some("storage@lvm-tgtadm"), [LockedOut, WritesAfterNewLogin]),
        ("lvm-lioadm", OLD, None, [LockedOut, LockedOut]),
        ("lvm-lioadm", RENAMED, None, [LockedOut, LockedOut]),
        ("lvm-lioadm-multi", OLD, Some("multi-attach"), [LockedOut, LockedOut]),
        ("lvm-lioadm-multi", RENAMED, Some("multi-attach"), [KeepsWriting, KeepsWriting]),
    ] {
        let volume = bed.new_volume(kind).await;
        let mut old = OldNode::start(name, attach_as_ironic(&bed, &volume, name, side.uuid.as_str()).await);
        let outcome = bed.does(revoke(&volume, &side), &side.uuid).await;
        assert_eq!([old.access(), old.access_beside_spare(&bed, &volume).await], expected, "{kind}, {name}");
        match caveat {
            Some(reason) => assert_unproven(&outcome, reason),
            None => assert!(is_done(&outcome), "{kind}, {name}: {outcome:?}"),
        }
    }

    // As Nova attaches it.
    let volume = bed.new_volume("lvm-lioadm").await;
    let (server, node) = ("abababab-abab-4bab-8bab-abababababab", format!("/v1/nodes/{}", side.uuid));
    bed.attach(&volume, OLD, server).await;
    let mut old = OldNode::start(OLD, connect(&bed, &volume, OLD, server).await);
    bed.raw("PATCH", 385, &node, json!([{ "op": "add", "path": "/instance_uuid", "value": server }])).await;
    let outcome = bed.does(revoke(&volume, &side), &side.uuid).await;
    bed.raw("PATCH", 385, &node, json!([{ "op": "remove", "path": "/instance_uuid" }])).await;
    assert!(is_done(&outcome), "{outcome:?}");
    assert_eq!([old.access(), old.access_beside_spare(&bed, &volume).await], [LockedOut, LockedOut]);
}
