//! Which volumes are in use on the node. Readings are shared within a process, so each test has WWIDs of its own.

use super::{Loop, OtherNamespace, mount, target, with_image};
use crate::real::isolation::{assert_fails, sh};
use ha_agent::hold::storage::{
    DeviceUse, StorageTarget, check, connect, disconnect, peers, usage, visible_mounts, wwid,
};
use ha_agent::hold::system::mounts::MountTable;
use nix::libc::O_EXCL;
use std::fs::File;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::atomic::{AtomicBool, Ordering};

fn user(target: &StorageTarget) -> Option<DeviceUse> {
    usage(std::slice::from_ref(target), &[], &MountTable::read().unwrap()).remove(0).unwrap()
}

/// Expects that the watch and the release's proof both name the user.
#[track_caller]
fn assert_used(target: &StorageTarget, sentence: &str) {
    let found = user(target).unwrap().to_string();
    assert!(found.contains(sentence), "{found}");
    assert_fails(disconnect(target), sentence);
}

#[test]
fn each_kind_of_user_is_found_and_named() {
    with_image(|| {
        sh("mkfs.ext4 -q image; mkdir 'a b'");
        let disk = Loop::attach();
        let (target, _) = disk.publish_as("6000000000000a01");
        assert_eq!(user(&target), None);

        let directory = sh(&format!("mount {} 'a b'; pwd", disk.0));
        assert_used(
            &target,
            &format!("{} is mounted at {directory}/a b; run `umount '{directory}/a b'`", disk.0),
        );

        let other = OtherNamespace::start();
        sh("umount 'a b'");
        assert_used(&target, &format!("for process {}", other.0.id()));
        drop(other);
        assert_eq!(user(&target), None);

        let upper = Loop::of(&disk.0);
        assert_used(&target, &format!("run `losetup --detach {}`", upper.0));
        drop(upper);

        let claim = File::options().read(true).custom_flags(O_EXCL).open(&disk.0).unwrap();
        assert_used(&target, "is in use by a program");
        drop(claim);
        assert_eq!((user(&target), disconnect(&target)), (None, Ok(())));
    });
}

#[test]
fn a_mount_is_found_without_opening_its_device() {
    with_image(|| {
        sh("mkfs.ext4 -q image; mkdir stray");
        let disk = Loop::attach();
        let targets = [disk.publish_as("6000000000000a11").0];
        let visible = || visible_mounts(&targets, &MountTable::read().unwrap()).remove(0);
        assert_eq!(visible(), None);

        let directory = sh(&format!("mount {} stray; pwd", disk.0));
        let mounted = DeviceUse::Mounted { source: disk.0.clone(), path: format!("{directory}/stray") };
        assert_eq!(visible(), Some(mounted));
        sh("umount stray");
    });
}

#[test]
fn a_partition_uses_its_disk_but_not_its_neighbour() {
    with_image(|| {
        let disk = Loop::of("--partscan image");
        sh(&format!("addpart {0} 1 2048 12288; addpart {0} 2 16384 12288; mkfs.ext4 -q {0}p1", disk.0));
        let (whole, source) = disk.publish_as("6000000000000a02");
        let [first, second] =
            [1, 2].map(|it| StorageTarget { partition: it.try_into().ok(), ..whole.clone() });
        assert_eq!(wwid(&connect(&first).unwrap()), wwid(&source));

        sh(&format!("mount {}p1 m", disk.0));
        assert_used(&whole, "p1 is mounted at");
        assert_used(&first, "p1 is mounted at");
        assert_eq!((user(&second), disconnect(&second)), (None, Ok(())));
        sh("umount m");
    });
}

#[test]
fn the_watch_neither_reports_nor_disturbs_the_holders_own_work() {
    with_image(|| {
        sh("mkfs.ext4 -q image");
        let disk = Loop::attach();
        let (target, source) = disk.publish_as("6000000000000a03");
        let is_done = AtomicBool::new(false);

        // These threads read without a pause, and so meet each other and every step of the take-over.
        let watch = || {
            while !is_done.load(Ordering::Relaxed) {
                let found = user(&target);
                assert!(matches!(found, None | Some(DeviceUse::Mounted { .. })), "{found:?}");
            }
        };
        let take_overs = || {
            for _ in 0..15 {
                assert_eq!(check(&source, &mount("")), Ok(()));
                sh(&format!("mount {} m; umount m", disk.0));
                assert_eq!(disconnect(&target), Ok(()));
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(watch);
            scope.spawn(watch);
            let result = scope.spawn(take_overs).join();
            is_done.store(true, Ordering::Relaxed);
            result.unwrap();
        });
    });
}

#[test]
fn a_volume_that_is_not_connected_is_unused_and_has_its_peers() {
    with_image(|| {
        let urls = ["iscsi://127.0.0.1/iqn.a/0", "nvme+tcp://127.0.0.1/nqn.a/1", "nfs://127.0.0.1/a"];
        for target in urls.map(|url| target(&format!("url = '{url}'"))) {
            assert_eq!((user(&target), peers(&target)), (None, vec![IpAddr::from([127, 0, 0, 1])]));
        }
        assert_eq!(user(&target("wwid = 'naa.6000000000000a04'")), None);

        let named = target("url = 'nfs://localhost/a'");
        crate::real::isolation::wait_until("it is resolved", || {
            peers(&named).iter().any(IpAddr::is_loopback)
        });
    });
}
