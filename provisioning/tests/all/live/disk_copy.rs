//! The copy of a local disk in Cinder. Ironic is only read, so these share their nodes with other tests.

use super::habits::{logs_in, revoke};
use super::*;
use provisioning::Provider;
use std::os::unix::fs::FileExt;
use vocabulary::{Bytes, Chap};

impl PlanNode {
    async fn as_it_is(bed: &LiveFixture, name: &str) -> PlanNode {
        let node = bed.raw("GET", 385, &format!("/v1/nodes/{name}"), Value::Null).await;
        let uuid = node["uuid"].as_str().unwrap();
        PlanNode { name: name.parse().unwrap(), uuid: uuid.parse().unwrap(), nic: uuid.parse().unwrap() }
    }

    async fn make(&self, bed: &LiveFixture, name: &str) -> Outcome {
        let (node, provider, volume) = (self.name.clone(), "cloud".parse().unwrap(), name.parse().unwrap());
        bed.does(Action::MakeVolume { node, provider, volume, size: Bytes(600 << 20) }, &self.uuid).await
    }

    /// What the leader would tell its guard, as libiscsi writes it.
    async fn url(&self, bed: &LiveFixture, volume: &VolumeId) -> Option<String> {
        let volume = volume.as_str().parse().unwrap();
        let login = bed.provider.login(&volume, self.uuid.as_str(), within(PATIENCE)).await.ok()?;
        let vocabulary::StorageLogin::Iscsi(login) = login else { panic!("{login:?}") };
        let account = login.chap.map(|Chap { user, secret }| format!("{user}%{secret}@")).unwrap_or_default();
        Some(login.address.replace("iscsi://", &format!("iscsi://{account}")))
    }
}

/// Volumes outlive a run.
fn new_name(prefix: &str) -> String {
    format!("{prefix}-disk-{}", std::process::id())
}

/// Cinder's database keeps whole seconds, and of two snapshots with the same time neither counts as the newest.
fn backdate_snapshots(volume: &VolumeId) {
    let update = format!(
        "update snapshots set created_at = created_at - interval 1 minute where volume_id = '{volume}'"
    );
    let mut mariadb = std::process::Command::new("mariadb");
    mariadb.arg("-S").arg(testbed::work().join("run/mysql.sock")).args(["-uroot", "cinder", "-e", &update]);
    assert!(mariadb.status().unwrap().success());
}

#[track_caller]
fn read_back(outcome: Outcome) -> String {
    let Outcome::Done(Confirmation::ReadBack(reading)) = outcome else { panic!("{outcome:?}") };
    reading
}

#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn volume_for_a_disk_is_made_once_restored_and_moved() {
    let bed = LiveFixture::new().await;
    let (old, spare) = (PlanNode::as_it_is(&bed, "rf1").await, PlanNode::as_it_is(&bed, "rf2").await);
    let name = new_name("web");
    let volume: VolumeId = read_back(old.make(&bed, &name).await).parse().unwrap();
    assert_eq!(read_back(old.make(&bed, &name).await), volume.as_str());
    assert_eq!(bed.cloud.volumes().volume(&volume, within(PATIENCE)).await.unwrap().size, 2);
    let taken = spare.make(&bed, &name).await;
    assert!(matches!(taken, Outcome::Refused(Refusal::HeldByOther(_))), "{taken:?}");
    let url = old.url(&bed, &volume).await.unwrap();
    assert!(logs_in(&old, &url) && !logs_in(&spare, &url));
    assert_eq!(spare.url(&bed, &volume).await, None);

    let file = testbed::work().join(format!("data/volumes/volume-{volume}"));
    let open = || std::fs::File::options().read(true).write(true).open(&file).unwrap();
    let write = |byte| open().write_all_at(&[byte], 0).unwrap();
    let read = || {
        let mut byte = [0];
        open().read_exact_at(&mut byte, 0).unwrap();
        byte[0]
    };
    let at = || (spare.name.clone(), "cloud".parse().unwrap(), volume.as_str().parse().unwrap());
    for number in [1, 2] {
        write(number);
        let ((node, provider, id), name) = (at(), SnapshotName::Backup(BackupId(number.into())));
        read_back(bed.does(Action::Snapshot { node, provider, volume: id, name, keep: 2 }, &old.uuid).await);
        backdate_snapshots(&volume);
    }
    write(3);
    let restore = async |backup, token| {
        let ((node, provider, volume), name) = (at(), SnapshotName::Backup(BackupId(backup)));
        let effect = Effect {
            token: LogIndex(token),
            plan: None,
            action: Action::Restore { node, provider, volume, name },
        };
        carry_out(&bed.provider, &effect, Some(spare.uuid.as_str()), &AlwaysPermit, within(PATIENCE)).await
    };
    let held = restore(2, 10).await;
    assert!(matches!(held, Outcome::Refused(Refusal::HeldByOther(_))), "{held:?}");
    read_back(bed.does(revoke(&volume, &old), &old.uuid).await);
    let older = restore(1, 11).await;
    assert!(
        matches!(&older, Outcome::Refused(why) if why.to_string().contains("only the newest")),
        "{older:?}"
    );
    assert_eq!(read(), 3);
    // What the first restore has noted must not pass for the second.
    for token in [12, 13] {
        write(3);
        assert_eq!((read_back(restore(2, token).await), read()), ("as in ha-b2".to_owned(), 2));
    }

    let (node, provider, id) = at();
    read_back(bed.does(Action::Attach { node, provider, volume: id, index: 0 }, &spare.uuid).await);
    let url = spare.url(&bed, &volume).await.unwrap();
    assert!(logs_in(&spare, &url) && !logs_in(&old, &url));
}

/// Cinder's default target helper draws a CHAP secret for each volume.
#[tokio::test]
#[ignore = "needs real services: make test-openstack"]
async fn volume_for_a_disk_that_was_left_half_attached_is_finished_and_its_secret_returned() {
    let bed = LiveFixture::new().await;
    let (side, name) = (PlanNode::as_it_is(&bed, "rf1").await, new_name("db"));
    let volume = bed.new_volume("tgtadm").await;
    let ours = json!({ "volume": { "name": name, "metadata": { "ha_disk_copy": "nobody" } } });
    bed.raw("PUT", 776, &format!("/v3/volumes/{volume}"), ours).await;
    let (volumes, holder) = (bed.cloud.volumes(), Some(side.uuid.as_str()));
    volumes.create_attachment(&volume, holder, None, &AlwaysPermit, within(PATIENCE)).await.unwrap();

    assert_eq!(read_back(side.make(&bed, &name).await), volume.as_str());
    assert_eq!(volumes.attachments(&volume, within(PATIENCE)).await.unwrap().len(), 1);
    let url = side.url(&bed, &volume).await.unwrap();
    let (_, without_secret) = url.split_once('@').unwrap();
    assert!(logs_in(&side, &url) && !logs_in(&side, &format!("iscsi://{without_secret}")));
}
