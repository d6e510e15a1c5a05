use super::*;
use crate::disk::put;
use std::os::unix::fs::symlink;

/// A machine with a root file system on sda2. Each of its disks has three partitions.
struct Machine {
    root: tempfile::TempDir,
    settings: &'static str,
    /// What each program prints.
    output: Vec<(&'static str, &'static str)>,
}

impl Machine {
    fn new() -> Machine {
        let machine = Machine { root: tempfile::tempdir().unwrap(), settings: "", output: vec![] };
        machine.add_disk("sda", 3);
        machine.put("etc/fstab", "# / was on /dev/sda2\r\n\nUUID=sda2 / ext4 defaults 0 1\n/dev/sr0 /media/cdrom0 udf noauto\n/swap none swap sw");
        machine.put("proc/cmdline", "root=UUID=sda2 ro");
        machine.mount(&[("sda2", "/")]);
        machine
    }

    fn with_two_disks() -> Machine {
        let machine = Machine::new();
        machine.add_disk("sdb", 3);
        machine
    }

    fn add_disk(&self, disk: &str, partitions: u64) {
        for (file, value) in [("removable", "0"), ("queue/logical_block_size", "512"), ("device/wwid", disk)]
        {
            self.put(&format!("sys/block/{disk}/{file}"), value);
        }
        self.register(disk);

        for number in 1..=partitions {
            for (file, value) in [("partition", number), ("start", 2048 * number), ("size", 2048)] {
                self.put(&format!("sys/block/{disk}/{disk}{number}/{file}"), &value.to_string());
            }
            self.register(&format!("{disk}/{disk}{number}"));
        }
    }

    fn put(&self, file: &str, content: &str) {
        put(self.root.path().join(file), content).unwrap();
    }

    fn link(&self, link: &str, to: &str) {
        let link = self.root.path().join(link);
        std::fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(self.root.path().join(to), link).unwrap();
    }

    /// Registers a device. Its name also serves as its number and UUID.
    fn register(&self, path: &str) {
        let name = path.rsplit('/').next().unwrap();
        self.put(&format!("dev/{name}"), "");
        self.link(&format!("dev/disk/by-uuid/{name}"), &format!("dev/{name}"));
        self.link(&format!("sys/dev/block/{name}"), &format!("sys/block/{path}"));
        self.link(&format!("sys/class/block/{name}"), &format!("sys/block/{path}"));
    }

    /// Adds a stacked device, which is a RAID 1 if its name says so.
    fn stack(&self, name: &str, below: &[&str]) {
        for member in below {
            self.link(&format!("sys/block/{name}/slaves/{member}"), &format!("sys/class/block/{member}"));
            self.link(&format!("sys/class/block/{member}/holders/{name}"), &format!("sys/block/{name}"));
            if name.starts_with("md") {
                self.put(&format!("sys/block/{name}/md/level"), "raid1");
                self.put(&format!("sys/block/{name}/md/dev-{member}/state"), "in_sync");
            }
        }
        self.register(name);
    }

    fn mount(&self, mounts: &[(&str, &str)]) {
        let line =
            |(device, point): &(&str, &str)| format!("1 0 {device} / {point} rw shared:1 - ext4 x rw\n");
        self.put("proc/self/mountinfo", &mounts.iter().map(line).collect::<String>());
    }

    /// Returns the selected disks and the warnings, or the reason for refusing.
    fn summary(&self, is_guarded: bool) -> String {
        let config = toml::from_str(&format!("initiator = 'x'\n{}", self.settings)).unwrap();
        let run = |command: &[&str]| {
            self.output.iter().find(|(name, _)| *name == command[0]).map(|(_, it)| Ok((*it).to_owned()))
        };
        match (SystemInspector { root: self.root.path(), run: &run, is_guarded }).select_disks(&config) {
            Ok(survey) => names(&survey.disks) + &survey.warnings.concat(),
            Err(reason) => format!("refused: {reason}"),
        }
    }

    #[track_caller]
    fn is_refused(&self, reason: &str) {
        let summary = self.summary(false);
        assert!(summary.starts_with("refused") && summary.contains(reason), "{summary}");
    }
}

#[test]
fn what_cannot_be_mirrored_is_refused_with_the_reason() {
    assert_eq!(Machine::new().summary(false), "/dev/sda");
    for (file, content, reason) in [
        ("etc/crypttab", "data UUID=sda3 none tpm2-device=auto", "TPM"),
        ("etc/crypttab", "data /dev/sda3 /etc/key", "crypttab names"),
        ("etc/crypttab", "data UUID=sda3 /dev/disk/by-label/stick", "would lack"),
        ("proc/self/mountinfo", "1 0 0:30 / / rw - btrfs /dev/sda2 rw", "Btrfs"),
        ("proc/self/mountinfo", "1 0 0:30 / / rw - nfs a:/ rw", "not on a local disk"),
        ("sys/block/sda/holders/md126", "", "used as a whole"),
        ("sys/block/sda/sda1/start", "63", "starts at sector 63"),
        ("sys/block/sda/queue/logical_block_size", "4096", "larger than 512"),
        ("etc/fstab", "\t/dev/sda3\tnone swap", "\"/dev/sda3\""),
        ("proc/cmdline", "root=/dev/nvme0n1p2", "root=/dev/nvme0n1p2"),
    ] {
        let machine = Machine::new();
        machine.put(file, content);
        machine.is_refused(reason);
    }
}

#[test]
fn a_removable_disk_is_neither_overlooked_nor_mirrored() {
    let mut machine = Machine::with_two_disks();
    machine.put("sys/block/sdb/removable", "1");
    machine.mount(&[("sda2", "/"), ("sdb1", "/srv")]);
    machine.is_refused("add it to `protect` or `expendable`");
    machine.settings = "protect = ['/srv']";
    machine.is_refused("/dev/sdb is a removable disk");
}

#[test]
fn a_mount_on_another_disk_is_protected_or_expendable() {
    let mut machine = Machine::with_two_disks();
    machine.mount(&[("sda2", "/"), ("sdb1", "/srv"), ("sdb1", "/var/bound"), ("0:22", "/tmp")]);
    machine.is_refused("add it to `protect` or `expendable`");
    machine.settings = "protect = ['/srv/']";
    assert_eq!(machine.summary(false), "/dev/sda and /dev/sdb");
    machine.put("sys/block/sdb/device/wwid", "sda");
    machine.is_refused("no WWID");
    machine.settings = "expendable = ['/srv']";
    machine.put("etc/fstab", "/dev/sdb1 /srv ext4 defaults");
    machine.is_refused("add `nofail`");
    machine.put("etc/fstab", "/dev/sdb1 /srv ext4 defaults,nofail");
    assert_eq!(machine.summary(false), "/dev/sda");
    machine.mount(&[("sda2", "/"), ("sdb2", "/data"), ("sdb2", "/srv/bound")]);
    machine.is_refused("\"/data\" lies on /dev/sdb");
}

#[test]
fn an_expendable_file_system_and_swap_space_need_not_be_in_use() {
    let mut machine = Machine::with_two_disks();
    machine.settings = "expendable = ['/scratch']";
    machine.put("etc/fstab", "/dev/sdb1 /scratch ext4 noauto");
    machine.is_refused("/dev/sdb holds data");

    for line in ["UUID=sdb1 /scratch ext4 nofail", "UUID=sdb1 none swap nofail"] {
        machine.put("etc/fstab", line);
        assert_eq!(machine.summary(false), "/dev/sda", "{line}");
    }

    machine.mount(&[("sda2", "/"), ("sdb1", "/srv")]);
    machine.is_refused("\"/srv\" lies on /dev/sdb");
}

#[test]
fn a_mount_that_only_fstab_has_counts_too() {
    let machine = Machine::with_two_disks();
    machine.put("etc/fstab", "UUID=\"sdb1\" /my\\040data ext4");
    machine.is_refused("\"/my data\" lies on /dev/sdb");
}

#[test]
fn a_disk_that_is_not_mounted_is_blank_protected_or_expendable() {
    let mut machine = Machine::new();
    machine.add_disk("sdb", 0);
    machine.link("dev/disk/by-id/wwn-0x1", "dev/sdb");
    machine.put("dev/sdb", &"\0".repeat(1 << 20));
    assert_eq!(machine.summary(false), "/dev/sda");

    machine.put("dev/sdb", &"LABELONE".repeat(1 << 17));
    machine.is_refused("/dev/sdb holds data");
    machine.settings = "expendable = ['/dev/disk/by-id/wwn-0x1']";
    assert_eq!(machine.summary(false), "/dev/sda");
    machine.settings = "protect = ['/dev/disk/by-id/wwn-0x1']";
    assert_eq!(machine.summary(false), "/dev/sda and /dev/sdb");
}

#[test]
fn an_expendable_mount_does_not_excuse_the_rest_of_its_disk() {
    let mut machine = Machine::with_two_disks();
    machine.settings = "expendable = ['/scratch']";
    machine.mount(&[("sda2", "/"), ("sdb1", "/scratch")]);
    assert_eq!(machine.summary(false), "/dev/sda");

    machine.put("sys/block/sdb/sdb3/size", "100000000");
    machine.is_refused("/dev/sdb holds data");
    machine.put("proc/swaps", "Filename Type Size Used Priority\n/dev/sdb3 partition 1 0 -2\n");
    assert_eq!(machine.summary(false), "/dev/sda");

    machine.stack("dm-0", &["sdb2"]);
    machine.is_refused("/dev/sdb holds data");
}

#[test]
fn a_key_file_is_refused_only_for_a_root_whose_ram_disk_would_lack_it() {
    let machine = Machine::new();
    machine.stack("dm-0", &["sda3"]);
    machine.put("sys/block/dm-0/dm/name", "secret");
    machine.put("etc/crypttab", "secret UUID=sda3 /etc/key luks");
    let system = SystemInspector { root: machine.root.path(), run: &|_| None, is_guarded: false };
    assert_eq!(system.check_root_needs_no_key_file(), Ok(()));

    machine.stack("dm-1", &["dm-0"]);
    machine.mount(&[("dm-1", "/")]);
    assert!(system.check_root_needs_no_key_file().unwrap_err().contains("/etc/key"));
}

#[test]
fn a_volume_group_is_mirrored_whole() {
    let mut machine = Machine::with_two_disks();
    machine.stack("dm-0", &["sda3"]);
    machine.mount(&[("dm-0", "/"), ("sda2", "/boot")]);
    machine.put("etc/fstab", "/dev/vg/root / xfs defaults\n/dev/disk/by-id/dm-uuid-LVM-x none swap");
    machine.output = vec![("pvs", "  vg /dev/sda3\n  other /dev/sdb1\n     /dev/sdb2\n")];
    machine.is_refused("/dev/sdb holds data");
    machine.output = vec![("pvs", "  vg /dev/sda3\n  vg /dev/sdb1\n")];
    assert_eq!(machine.summary(false), "/dev/sda and /dev/sdb");
}

#[test]
fn of_a_raid_1_the_member_beside_the_efi_partition_is_mirrored_while_it_is_in_sync() {
    let machine = Machine::with_two_disks();
    machine.stack("md0", &["sda2", "sdb2"]);
    machine.mount(&[("md0", "/"), ("sdb1", "/boot/efi")]);
    machine.put("etc/fstab", "UUID=sda3 none swap sw");
    assert!(machine.summary(false).starts_with("/dev/sdba spare lacks the swap space"));

    machine.put("sys/block/dm-5/dm/name", "ha-disk2");
    machine.register("dm-5");
    machine.stack("md1", &["dm-5", "sdb2"]);
    machine.mount(&[("md1", "/")]);
    machine.put("etc/fstab", "");
    machine.put("run/ha-agent/hidden/name-sda", "");
    std::fs::remove_file(machine.root.path().join("sys/block/sdb/sdb2/holders/md0")).unwrap();
    assert_eq!(machine.summary(true), "");
    machine.put("sys/block/md1/md/dev-dm-5/state", "faulty");
    assert!(machine.summary(true).starts_with("refused: the system needs /dev/sdb"));
}

#[test]
fn the_luks_header_says_how_it_is_unlocked() {
    let mut machine = Machine::new();
    machine.put("etc/crypttab", "data UUID=sda3 none luks # not tpm2");
    assert!(machine.summary(false).contains("type the passphrase"));
    machine.output = vec![("cryptsetup", "Tokens:\n  0: systemd-tpm2\n")];
    machine.is_refused("TPM");
    machine.output.push(("clevis", "1: tang '{\"url\":\"http://tang.example\"}'"));
    assert_eq!(machine.summary(false), "/dev/sda");
}

#[test]
fn a_bios_boot_partition_in_the_gap_is_accepted_under_uefi() {
    let machine = Machine::new();
    machine.put("sys/block/sda/sda1/start", "34");
    machine.put("sys/block/sda/sda1/size", "2014");
    machine.is_refused("starts at sector 34");
    machine.put("sys/firmware/efi/systab", "");
    assert_eq!(machine.summary(false), "/dev/sda");
}
