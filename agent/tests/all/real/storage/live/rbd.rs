//! The kernel's RBD client against the Ceph cluster that `chaos-tests/system/volumes/run` starts outside the machine.

use super::{begin, partition, release, take};
use crate::real::isolation::{assert_fails, assert_one, sh, wait_until};
use crate::real::storage::{lacks, mount};
use ha_agent::hold::storage::VolumeSharing::Exclusive;
use ha_agent::hold::storage::{RbdImage, StorageTarget, VolumeLocation, connect, disconnect};
use std::fs;
use vocabulary::RbdLogin;

const NODE: &str = "10.99.0.2";

fn login(image: &str, port: u16) -> RbdLogin {
    RbdLogin {
        monitors: vec![format!("10.99.0.1:{port}").parse().unwrap()],
        pool: "vols".to_owned(),
        image: image.to_owned(),
        user: "ha-node".to_owned(),
        key: sh("cat /ceph/ha-node.key"),
        client_addresses: [NODE.parse().unwrap()].into(),
    }
}

fn target(login: RbdLogin) -> StorageTarget {
    StorageTarget { volume: VolumeLocation::Rbd(login.into()), chap: None, partition: None }
}

/// The target as a restarted holder reads it from its record.
fn saved(target: &StorageTarget) -> StorageTarget {
    serde_json::from_str(&serde_json::to_string(target).unwrap()).unwrap()
}

fn mappings() -> usize {
    fs::read_dir("/sys/bus/rbd/devices").map_or(0, Iterator::count)
}

#[test]
#[ignore = "make test-volumes"]
fn an_image_is_mapped_adopted_and_unmapped_with_its_last_partition() {
    begin();
    for port in [3300, 6789] {
        let whole = target(login("whole", port));
        assert_eq!((lacks(&whole, &mount(""), Exclusive), mappings()), (Vec::new(), 0));
        let source = take(&whole, "/a");
        assert_eq!((connect(&saved(&whole)), mappings()), (Ok(source), 1));
        release(&saved(&whole), "/a");
        assert_fails(connect(&saved(&whole)), "without the key");
    }
    let [first, second] = [1, 2].map(|number| partition(target(login("parts", 3300)), number));
    take(&first, "/a");
    take(&second, "/b");
    release(&first, "/a");
    assert_eq!(mappings(), 1);
    release(&second, "/b");
    assert_eq!(mappings(), 0);
}

#[test]
#[ignore = "make test-volumes"]
fn another_mapping_is_neither_shared_nor_removed() {
    begin();
    sh(
        "modprobe rbd; echo \"10.99.0.1:6789 name=ha-node,secret=$(cat /ceph/ha-node.key),noshare vols whole\" > /sys/bus/rbd/add_single_major",
    );
    let whole = target(login("whole", 6789));
    sh("mount -o ro /dev/rbd0 /a");
    assert_fails(connect(&whole), "/dev/rbd0 is mounted at /a");
    assert_fails(disconnect(&whole), "/dev/rbd0 is mounted at /a");
    sh("umount /a");
    assert_eq!(connect(&whole).unwrap().what, "/dev/rbd1");
    assert_eq!(sh("sort -u /sys/bus/rbd/devices/*/client_id | wc -l"), "2");
    assert_eq!((disconnect(&whole), mappings()), (Ok(()), 1));
    sh("echo 0 > /sys/bus/rbd/remove_single_major");
}

#[test]
#[ignore = "make test-volumes"]
fn a_client_that_a_fence_would_miss_is_refused() {
    begin();
    let good = login("whole", 3300);
    let unlisted = RbdLogin { client_addresses: ["10.99.0.9".parse().unwrap()].into(), ..good.clone() };
    assert_one(
        &lacks(&target(unlisted.clone()), &mount(""), Exclusive),
        "from 10.99.0.2, so a fence would miss it",
    );
    assert_fails(connect(&target(unlisted.clone())), "a fence would miss it");
    assert_one(&lacks(&target(login("whole", 3301)), &mount(""), Exclusive), "no Ceph monitor answers");
    assert_fails(connect(&target(login("absent", 3300))), "check the provider's `pool`");
    assert_fails(connect(&target(login("whole ro", 3300))), "has a space");
    let wrong_key = sh("cat /ceph/ha.key");
    let why = connect(&target(RbdLogin { key: wrong_key.clone(), ..good.clone() })).unwrap_err().to_string();
    assert!(why.contains("key") && !why.contains(&wrong_key) && !sh("dmesg").contains(&wrong_key), "{why}");
    assert_eq!(mappings(), 0);

    connect(&target(good.clone())).unwrap();
    let image = RbdImage::from(good.clone());
    sh("ip address add 10.99.0.3/32 dev eth0; ip route add 10.99.0.1 dev eth0 src 10.99.0.3");
    assert_fails(image.expect_fenceable(), "from 10.99.0.3");
    sh("ip address delete 10.99.0.3/32 dev eth0");
    assert_eq!((image.expect_fenceable(), lacks(&target(good), &mount(""), Exclusive)), (Ok(()), Vec::new()));
    assert_fails(connect(&target(unlisted)), "Ceph knows this node as 10.99.0.2");
    assert_eq!(mappings(), 0);
}

/// Last by name: the machine stays on the blocklist.
#[test]
#[ignore = "make test-volumes"]
fn when_blocklisted_a_node_notices_and_can_unmount_and_unmap() {
    begin();
    let (image, whole) = (RbdImage::from(login("whole", 3300)), target(login("whole", 3300)));
    take(&whole, "/a");
    assert_eq!(image.is_blocklisted(), Ok(false));
    sh(&format!(
        "ceph --conf /dev/null -m 10.99.0.1 --id ha --keyfile /ceph/ha.key osd blocklist add {NODE}"
    ));
    wait_until("the OSD has the new map", || image.is_blocklisted().unwrap());
    assert_eq!(sh("(echo late > /a/late && sync /a/late) || echo refused; umount /a"), "refused");
    assert_eq!((disconnect(&whole), mappings()), (Ok(()), 0));
    assert_fails(connect(&whole), "Ceph has blocklisted this node");
}
