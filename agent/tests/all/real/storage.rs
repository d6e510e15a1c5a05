//! The holder's volumes against the real kernel, on loop devices. Two of them on one image stand for two nodes.

mod links;
mod live;
mod partitions;
mod probes;
mod usage;

use super::isolation::{assert_fails, assert_one, attach_loop, isolated, sh, wait_until};
use ha_agent::hold::storage::VolumeSharing::{self, Exclusive, Open};
use ha_agent::hold::storage::{
    MountSource, StorageFault, StorageTarget, check, connect, disconnect, warnings, wwid,
};
use std::fs::{self, File};
use std::io::Read;
use std::process::{Child, Command, Stdio};
use vocabulary::Mount;

const WWID: &str = "6001405aabbccddeeff0011223344556";

fn target(volume: &str) -> StorageTarget {
    StorageTarget { volume: toml::from_str(volume).unwrap(), chap: None, partition: None }
}

fn mount(more: &str) -> Mount {
    toml::from_str(&format!("volume = 'data'\npath = '/srv/data'\n{more}")).unwrap()
}

/// What the node lacks for a volume without logical volumes.
fn lacks(target: &StorageTarget, mount: &Mount, sharing: VolumeSharing) -> Vec<String> {
    ha_agent::hold::storage::lacks(target, mount, sharing, &[])
}

struct Loop(String);

impl Loop {
    fn attach() -> Loop {
        Loop::of("image")
    }

    /// `arguments` are those of `losetup`.
    fn of(arguments: &str) -> Loop {
        Loop(attach_loop(arguments))
    }

    /// Each read fails with `EIO`, because the device's file lies on a file system that is shut down.
    fn unreadable() -> Loop {
        let below = Loop::attach();
        sh(&format!("mkfs.ext4 -q image; mkdir below; mount {} below; truncate -s 4M below/file", below.0));
        let disk = Loop::of("--read-only below/file");

        sh(&format!("xfs_io -x -c shutdown below; blockdev --flushbufs {}", disk.0));
        disk
    }

    /// As udev would for a disk with [`WWID`].
    fn publish(&self) -> (StorageTarget, MountSource) {
        self.publish_as(WWID)
    }

    fn publish_as(&self, id: &str) -> (StorageTarget, MountSource) {
        sh(&format!("ln -sf {} /dev/disk/by-id/wwn-0x{id}", self.0));
        let target = target(&format!("wwid = 'naa.{id}'"));
        let source = connect(&target).unwrap();
        assert_eq!((&source.what, source.is_block), (&self.0, true));
        assert_eq!(wwid(&source).unwrap().canonical(), id);
        (target, source)
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        Command::new("losetup").args(["--detach", &self.0]).status().unwrap();
    }
}

/// A process that has its own copy of this thread's mounts, as a service with `PrivateTmp=` has.
struct OtherNamespace(Child);

impl OtherNamespace {
    fn start() -> OtherNamespace {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "unchanged", "sh", "-c", "echo; exec cat"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        OtherNamespace(child)
    }
}

impl Drop for OtherNamespace {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        self.0.wait().unwrap();
    }
}

/// Runs `test` in a directory with the empty file `image` and the mount point `m`.
fn with_image(test: impl FnOnce() + Send) {
    let directory = tempfile::tempdir().unwrap();
    isolated(|| {
        // A thread with its own mounts has its own working directory too.
        std::env::set_current_dir(&directory).unwrap();
        sh("for it in /dev/disk /dev/mapper; do mkdir -p $it; mount -t tmpfs none $it; done
            mkdir /dev/disk/by-id m; truncate -s 16M image");
        test();
    });
}

/// The spare has had the device open since before the old node's last writes. Returns how many of 20 synced files it finds.
fn files_after_crash(prepare: impl FnOnce(&MountSource)) -> usize {
    sh("mkfs.ext4 -qF -b 4096 image");
    let (old, new) = (Loop::attach(), Loop::attach());
    let (_, source) = new.publish();
    sh(&format!("mount {} m; touch m/first; sync m/first", old.0));
    let mut open = File::open(&new.0).unwrap();
    open.read_to_end(&mut Vec::new()).unwrap();
    sh("for n in $(seq 20); do echo paid > m/order-$n; sync m/order-$n; done
        cp image crashed; umount m; dd if=crashed of=image bs=1M conv=notrunc status=none");
    prepare(&source);
    sh(&format!("mount {} m; cat m/order-* 2> /dev/null || true; umount m", new.0)).matches("paid").count()
}

#[test]
fn a_stale_page_cache_loses_no_file() {
    with_image(|| {
        assert!(files_after_crash(|source| drop(sh(&format!("e2fsck -p {} || true", source.what)))) < 20);
        assert_eq!(files_after_crash(|source| check(source, &mount("")).unwrap()), 20);
    });
}

#[test]
fn a_mount_in_another_namespace_keeps_the_volume_in_use() {
    with_image(|| {
        sh("mkfs.ext4 -q image");
        let disk = Loop::attach();
        let (target, source) = disk.publish();
        sh(&format!("mount {} m", disk.0));
        let other = OtherNamespace::start();
        sh("umount m");
        assert_fails(disconnect(&target), "is in use");
        assert_fails(check(&source, &mount("")), "is in use");
        assert_eq!(check(&source, &mount("")).unwrap_err().fault(), StorageFault::Node);
        drop(other);
        assert_eq!([disconnect(&target), disconnect(&target)], [Ok(()), Ok(())]);
        assert_eq!(check(&source, &mount("type = 'ext4'")), Ok(()));
        assert_eq!(warnings(&source, &mount("")), [""; 0]);
    });
}

#[test]
fn mmp_is_warned_of() {
    with_image(|| {
        sh("mkfs.ext4 -q -O mmp image");
        assert_one(&warnings(&Loop::attach().publish().1, &mount("")), "tune2fs -O ^mmp");
    });
}

#[test]
fn the_warnings_do_not_wait_for_the_write_of_a_changed_superblock() {
    with_image(|| {
        sh("mkfs.ext4 -q -b 4096 -O mmp image");
        let disk = Loop::attach();
        let (_, source) = disk.publish();
        let before = sh("cksum image");

        // The block stays in the page cache while the device is open. The bytes are those of a boot sector.
        let mut device = File::options().write(true).open(&disk.0).unwrap();
        std::io::Write::write_all(&mut device, &[1; 512]).unwrap();
        assert_one(&warnings(&source, &mount("")), "tune2fs -O ^mmp");

        assert_eq!(sh("cksum image"), before);
    });
}

#[test]
fn a_periodic_check_is_skipped_and_warned_of_but_an_error_mark_is_not_skipped() {
    with_image(|| {
        for setting in ["-c 20", "-i 180d -T 20200101"] {
            sh(&format!("mkfs.ext4 -qF image; tune2fs -C 20 {setting} image"));
            let disk = Loop::attach();
            let (_, source) = disk.publish();
            // A full check resets the count.
            let mount_count = || sh(&format!("dumpe2fs -h {} | sed -n 's/^Mount count: *//p'", disk.0));

            assert_eq!(check(&source, &mount("")), Ok(()));
            assert_eq!(mount_count(), "20");
            assert_one(&warnings(&source, &mount("")), &format!("tune2fs -c 0 -i 0 {}", disk.0));

            sh(&format!("debugfs -w -R 'ssv state 3' {}", disk.0));
            assert_eq!(check(&source, &mount("")), Ok(()));
            assert_eq!(mount_count(), "0");
        }
    });
}

#[test]
fn a_volume_that_cannot_be_read_is_not_taken_for_an_empty_one() {
    with_image(|| {
        let disk = Loop::unreadable();
        let (whole, source) = disk.publish();
        let partition = StorageTarget { partition: 1.try_into().ok(), ..whole };

        for error in [check(&source, &mount("")).unwrap_err(), connect(&partition).unwrap_err()] {
            assert!(
                error.fault() == StorageFault::Unreachable && error.to_string().contains("cannot read"),
                "{error}"
            );
        }
    });
}

#[test]
fn a_volume_that_is_not_as_described_is_left_untouched() {
    let table = r"printf '\0\0\0\0\203\0\0\0\0\10\0\0\0\10\0\0' | dd of=image bs=1 seek=446 conv=notrunc
                  printf '\125\252' | dd of=image bs=1 seek=510 conv=notrunc";
    with_image(|| {
        for (make, described, why) in [
            ("true", "", "has no file system"),
            (table, "", "has a partition table"),
            ("printf XFSB | dd of=image conv=notrunc", "", "a file system that blkid cannot read"),
            ("mkswap -f image", "", "\"swap\" is not a supported file system"),
            ("mkfs.ext4 -qF image", "type = 'xfs'", "has ext4, not xfs"),
            ("true", "type = 'nfs'", "is a block device, not nfs"),
        ] {
            let before = sh(&format!("({make}) > /dev/null; cksum image"));
            let error = check(&Loop::attach().publish().1, &mount(described)).unwrap_err();
            assert!(error.fault() == StorageFault::Volume && error.to_string().contains(why), "{error}");
            assert!(!error.to_string().contains("mkfs"), "{error}");
            assert_eq!(sh("cksum image"), before);
        }
    });
}

#[test]
fn a_node_that_has_not_seen_the_volume_grow_does_not_call_it_damaged() {
    with_image(|| {
        let disk = Loop::attach();
        let before = sh("truncate -s +8M image; mkfs.ext4 -qF image; cksum image");

        let source = disk.publish().1;
        let error = check(&source, &mount("")).unwrap_err();
        assert!(error.fault() == StorageFault::Node && error.to_string().contains("has grown"), "{error}");
        assert_eq!(sh("cksum image"), before);

        sh(&format!("losetup --set-capacity {}", disk.0));
        check(&source, &mount("")).unwrap();
    });
}

#[test]
fn a_check_that_meets_io_errors_does_not_call_the_volume_damaged() {
    with_image(|| {
        // The image lies on ext4, which goes on reading an immutable file and fails its writes.
        sh("mkfs.ext4 -q image");
        let outer = Loop::attach();
        sh(&format!("mount {} m; mkfs.ext4 -q m/inner 4M; debugfs -w -R 'ssv state 2' m/inner", outer.0));
        let disk = Loop::of("m/inner");
        let (_, source) = disk.publish();
        sh("chattr +i m/inner");

        let error = check(&source, &mount("")).unwrap_err();
        assert_eq!(error.fault(), StorageFault::Unreachable, "{error}");
    });
}

#[test]
fn real_damage_is_left_to_a_person() {
    with_image(|| {
        sh("mkfs.ext4 -q image; debugfs -w -R 'clri <2>' image; debugfs -w -R 'ssv state 2' image");
        let disk = Loop::attach();
        let checked = check(&disk.publish().1, &mount(""));
        assert!(checked.as_ref().is_err_and(|it| it.fault() == StorageFault::Volume), "{checked:?}");
        assert_fails(checked, &format!("see `e2fsck -n {}`", disk.0));
    });
}

#[test]
fn the_multipath_map_is_used_and_not_its_paths() {
    with_image(|| {
        sh("mkfs.ext4 -q image");
        let disk = Loop::attach();
        sh(&format!(
            "ln -s {} /dev/mapper/data; mount -t tmpfs none /sys/block; cd /sys/block
             for path in fake0 fake1; do
                 mkdir -p $path/device $path/holders/dm-9; echo 32768 > $path/size; echo naa.{WWID} > $path/device/wwid
             done
             mkdir -p dm-9/dm; echo data > dm-9/dm/name; echo mpath-3{WWID} > dm-9/dm/uuid",
            disk.0
        ));
        let target = target(&format!("wwid = '3{WWID}'"));
        assert_eq!(connect(&target).unwrap().what, "/dev/mapper/data");
        sh("mount /dev/mapper/data m");
        assert_fails(disconnect(&target), "/dev/mapper/data is mounted at");
        sh("umount m");
        assert_eq!(disconnect(&target), Ok(()));
        sh("umount /sys/block");
    });
}

#[test]
fn a_spare_names_the_disk_or_portal_that_it_cannot_reach() {
    with_image(|| {
        // While another test's disk hangs, a slow result comes only with the next check.
        let wait_for_lack = |target: &StorageTarget, lack: &str| {
            wait_until(
                lack,
                || matches!(&lacks(target, &mount(""), Open)[..], [only] if only.contains(lack)),
            );
        };

        let absent = target(&format!("wwid = 'naa.{WWID}'"));
        wait_for_lack(&absent, "no working disk has WWID");
        assert_eq!(disconnect(&absent), Ok(()));
        let disk = Loop::attach();
        let (mut target, _) = disk.publish();
        wait_until("it lacks nothing", || lacks(&target, &mount("type = 'ext4'"), Open).is_empty());
        assert_eq!(fs::read("image").unwrap(), vec![0; 16 << 20]);
        target.partition = 2.try_into().ok();
        wait_for_lack(&target, "has no partition 2");

        sh("ip link set lo up");
        for url in ["iscsi://127.0.0.1/iqn.a/0", "nvme+tcp://127.0.0.1/nqn.a/1", "nfs://127.0.0.1/a"] {
            let lacks = lacks(&self::target(&format!("url = '{url}'")), &mount(""), Exclusive);
            assert!(lacks.iter().any(|it| it.contains("cannot reach 127.0.0.1:")), "{lacks:?}");
        }
    });
}

#[test]
fn a_saved_target_has_no_secret() {
    let chap = Some(vocabulary::Chap { user: "node".to_owned(), secret: "s3cret".to_owned() });
    let plain = target("url = 'iscsi://nas/iqn.a/0'");
    let saved = serde_json::to_string(&StorageTarget { chap, ..plain.clone() }).unwrap();
    assert_eq!(serde_json::from_str::<StorageTarget>(&saved).unwrap(), plain);
    assert!(!saved.contains("s3cret"));
}
