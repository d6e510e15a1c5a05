//! What a spare finds out about an attached disk without writing to it.

use super::isolation::{assert_one, attach_loop, isolated, sh, skip, wait_until};
use ha_agent::hold::storage::{StorageTarget, VolumeSharing, lacks};
use vocabulary::Mount;

/// A thin volume `db` and a plain one, as `vgcfgbackup` writes them. LVM makes no thin pool without the kernel's help.
const THIN_VOLUMES: &str = r#"logical_volumes {
    pool { id = "aaaaaa-aaaa-aaaa-aaaa-aaaa-aaaa-aaaaaa" status = ["READ", "WRITE", "VISIBLE"] segment_count = 1
        segment1 { start_extent = 0 extent_count = 4 type = "thin-pool" metadata = "pool_tmeta" pool = "pool_tdata" transaction_id = 1 chunk_size = 128 } }
    db { id = "bbbbbb-bbbb-bbbb-bbbb-bbbb-bbbb-bbbbbb" status = ["READ", "WRITE", "VISIBLE"] segment_count = 1
        segment1 { start_extent = 0 extent_count = 4 type = "thin" thin_pool = "pool" transaction_id = 0 device_id = 1 } }"#;

struct Disk {
    node: String,
    target: StorageTarget,
}

impl Disk {
    /// The holder keeps results by WWID, so each disk needs its own `number`. `options` are those of `losetup`.
    fn attach(number: u8, options: &str) -> Disk {
        let (node, id) = (attach_loop(&format!("{options} image")), format!("6001405eeeeeee{number:02}"));
        sh(&format!("ln -s {node} /dev/disk/by-id/wwn-0x{id}"));

        let volume = toml::from_str(&format!("wwid = 'naa.{id}'")).unwrap();
        Disk { node, target: StorageTarget { volume, chap: None, partition: None } }
    }

    fn lacks(&self, keys: &str) -> Vec<String> {
        lacks(&self.target, &mount(keys), VolumeSharing::Open, &[])
    }

    fn lacks_for(&self, lv: &str) -> String {
        let logical = mount(&format!("lv = '{lv}'"));
        lacks(&self.target, &Mount::link_to(&logical.volume), VolumeSharing::Open, &[&logical]).join("\n")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        sh(&format!("losetup --detach {}", self.node));
    }
}

fn mount(keys: &str) -> Mount {
    toml::from_str(&format!("volume = 'data'\npath = '/srv/data'\n{keys}")).unwrap()
}

/// Runs `test` in a directory with the empty file `image`.
fn with_image(test: impl FnOnce() + Send) {
    let directory = tempfile::tempdir().unwrap();
    isolated(|| {
        std::env::set_current_dir(&directory).unwrap();
        sh("for it in /dev/disk /dev/mapper; do mkdir -p $it; mount -t tmpfs none $it; done
            mkdir /dev/disk/by-id; truncate -s 16M image");
        test();
    });
}

#[test]
fn a_read_only_disk_is_a_lack_unless_the_mount_is_read_only_too() {
    with_image(|| {
        assert_eq!(Disk::attach(1, "").lacks(""), [""; 0]);

        let disk = Disk::attach(2, "--read-only");
        assert_one(&disk.lacks(""), &format!("volume data: {} is read-only on this node", disk.node));
        assert_eq!(disk.lacks("options = 'noatime,ro'"), [""; 0]);
    });
}

#[test]
fn the_kernel_must_have_the_file_system_that_is_found_on_the_disk() {
    with_image(|| {
        sh("printf _BHRfS_M | dd of=image bs=1 seek=65600 conv=notrunc status=none
            grep -v btrfs /proc/filesystems > known; mount --bind known /proc/filesystems
            [ ! -d /lib/modules ] || mount -t tmpfs none /lib/modules");
        assert_one(&Disk::attach(3, "").lacks(""), "btrfs");
    });
}

#[test]
fn a_thin_volume_needs_the_program_that_checks_its_pool() {
    with_image(|| {
        if sh("command -v lvm || true").is_empty() {
            return skip("lvm is not installed; run .ci/tools");
        }
        let configure = |checker| {
            sh(&format!("echo 'global {{ thin_check_executable = \"{checker}\" }}' > /etc/lvm/lvm.conf"))
        };
        sh("mount -t tmpfs none /etc/lvm; mount -t tmpfs none /run");

        let disk = Disk::attach(4, "");
        let only = format!("--devices {} --driverloaded n", disk.node);
        sh(&format!(
            "lvm vgcreate {only} --physicalextentsize 1M --setautoactivation n data {}
             for it in blocks meta plain; do lvm lvcreate {only} --activate n --zero n --size 4M --name $it data; done
             lvm vgcfgbackup {only} --file group data",
            disk.node
        ));
        let group = std::fs::read_to_string("group").unwrap();
        let group = group.replace("\tblocks {", "pool_tdata {").replace("\tmeta {", "pool_tmeta {");
        std::fs::write("group", group.replace("logical_volumes {", THIN_VOLUMES)).unwrap();
        sh(&format!("lvm vgcfgrestore {only} --force --yes --file group data"));

        configure("/opt/thin_check");
        let lack = "data/db needs /opt/thin_check, which is not installed";
        wait_until(lack, || disk.lacks_for("data/db").contains(lack));
        assert!(!disk.lacks_for("data/plain").contains("volume data: "));

        configure("/bin/true");
        assert!(!Disk::attach(5, "").lacks_for("data/db").contains("data/db needs"));
    });
}
