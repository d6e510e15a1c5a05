//! Activates and deactivates logical volumes on an instance's volumes (`docs/lvm.md`).
//!
//! LVM is shown only those volumes, so a name can never lead to a group of the node's own. Neither LVM's `system_id` nor an inactive
//! group keeps another node out: the holder activates only after the fence, as it mounts.

use super::{BlockDevice, direct_read};
use crate::hold::storage::cache::Cache;
use crate::hold::storage::{DeviceUse, StorageError};
use crate::node::file::text;
use crate::node::program::{self, ProcessOutput};
use std::path::Path;
use std::time::Duration;
use vocabulary::LogicalVolume;

/// The limit for one command. An activation may have to check a thin pool.
const COMMAND_MAX: Duration = Duration::from_secs(120);
/// `EINVALID_CMD_LINE` in LVM's `tools/errors.h`.
const UNKNOWN_OPTION: i32 = 3;
/// How the UUID of each of LVM's device-mapper devices begins.
const UUID_PREFIX: &str = "LVM-";
const COLUMNS: &str = "lv_name,vg_systemid,vg_autoactivation,vg_lock_type,vg_missing_pv_count,lv_modules";
/// The first version that has `--devices`.
const VERSION_MIN: [u32; 3] = [2, 3, 12];
/// How long the test of LVM's version counts. It starts a program.
const VERSION_KEPT_FOR: Duration = Duration::from_secs(60);
/// The names in `lv_modules` that have a kernel module `dm-NAME`, and the program with which LVM checks such a volume at its activation.
const TARGETS: [(&str, Option<&str>); 6] = [
    ("thin-pool", Some("thin_check")),
    ("cache", Some("cache_check")),
    ("writecache", None),
    ("raid", None),
    ("mirror", None),
    ("snapshot", None),
];

/// What a group's metadata says.
#[derive(Debug, PartialEq, Eq)]
struct Group {
    has_volume: bool,
    /// Empty if it has none.
    system_id: String,
    is_autoactivated: bool,
    has_lock_manager: bool,
    is_complete: bool,
    /// The targets of device-mapper that the volume needs.
    targets: Vec<String>,
}

/// LVM, limited to some disks and their partitions.
pub(in crate::hold::storage) struct Lvm {
    disks: Vec<BlockDevice>,
    /// The value of `--devices`.
    devices: String,
}

impl Lvm {
    pub(in crate::hold::storage) fn on(disks: Vec<BlockDevice>) -> Lvm {
        let devices = disks.iter().flat_map(BlockDevice::with_partitions);
        let devices = Vec::from_iter(devices.map(|it| it.node.display().to_string())).join(",");
        Lvm { disks, devices }
    }

    /// Whether this node could activate the volume. Only reads, and needs only one of the group's disks.
    pub(in crate::hold::storage) fn expect_usable(&self, volume: &LogicalVolume) -> Result<(), StorageError> {
        let needed = self.read_usable_group(volume)?.targets;
        for (target, checker) in
            TARGETS.into_iter().filter(|(target, _)| needed.iter().any(|it| it == target))
        {
            checker.map_or(Ok(()), |it| expect_checker(volume, it))?;
            let evidence = format!("/sys/module/dm_{}", target.replace('-', "_"));
            program::load_module(&format!("dm-{target}"), &evidence).map_err(StorageError::Lvm)?;
        }
        Ok(())
    }

    /// Returns the volume's device. A volume that is active and in use is left as it is.
    pub(in crate::hold::storage) fn activate(
        &self,
        volume: &LogicalVolume,
    ) -> Result<BlockDevice, StorageError> {
        let group = self.read_usable_group(volume)?;
        if !group.is_complete {
            let reason = "lacks some of its physical volumes; list all of them in the instance's `volumes`";
            return Err(self.group_fault(volume, reason));
        }

        let access = self.gain_access(volume, &group)?;
        let change = |command, arguments: &[&str]| {
            let config = access.iter().flat_map(|settings| ["--config", settings]);
            self.change(command, &Vec::from_iter(config.chain(arguments.iter().copied())))
        };
        // Or its last owner would activate it at its next boot.
        if group.is_autoactivated {
            change("vgchange", &["--setautoactivation", "n", volume.group()])?;
        }

        let earlier = BlockDevice::at(&Path::new("/dev/mapper").join(volume.mapped_name()));
        change("lvchange", &["--activate", "y", "--activationmode", "complete", volume.as_str()])?;
        // After a new login, its table still names the devices that have gone.
        if earlier.is_some_and(|it| it.open(nix::libc::O_EXCL).is_ok()) {
            change("lvchange", &["--refresh", volume.as_str()])?;
        }

        let mut active = self.disks.iter().flat_map(active_on);
        active.find(|it| mapped_name(it) == volume.mapped_name()).ok_or_else(|| {
            StorageError::Lvm(format!("{volume} is not active; check `volume_list` in /etc/lvm/lvm.conf"))
        })
    }

    fn read_usable_group(&self, volume: &LogicalVolume) -> Result<Group, StorageError> {
        let format = ["--noheadings", "--binary", "--separator", "|", "--options", COLUMNS];
        let output = self.run(
            "lvs",
            &[&["--readonly", "--foreign", "--shared"], &format[..], &[volume.group()]].concat(),
        )?;
        if output.code() == Some(UNKNOWN_OPTION) {
            return Err(StorageError::Lvm(format!(
                "{}; install LVM 2.03.12 or later",
                output.error_message()
            )));
        }

        let name = volume.group();
        let reason = match parse_group(&output.stdout, volume) {
            None => format!(
                "has no logical volumes or is not on {}; correct the mount's `lv` or `volume`",
                self.devices
            ),
            Some(Group { has_volume: false, .. }) => {
                format!("has no logical volume {}; correct the mount's `lv`", volume.name())
            }
            Some(Group { has_lock_manager: true, .. }) => {
                "is shared through lvmlockd; make it a local group (lvmlockd(8))".to_owned()
            }
            Some(Group { is_autoactivated: true, system_id, .. }) if system_id.is_empty() => format!(
                "would be activated by every node that sees it; run `vgchange --setautoactivation n {name}` on the instance's node"
            ),
            Some(group) => return Ok(group),
        };
        Err(self.group_fault(volume, &reason))
    }

    /// Gives a group that has a system ID this node's, as Pacemaker's `LVM-activate` does.
    ///
    /// A node without one acts under the group's, with the settings that this returns. To refuse would end a failover after the fence,
    /// because a spare cannot read every volume in advance.
    fn gain_access(&self, volume: &LogicalVolume, group: &Group) -> Result<Option<String>, StorageError> {
        let owner = &group.system_id;
        if owner.is_empty() {
            return Ok(None);
        }
        let Some(own) = own_system_id()? else {
            return Ok(Some(format!(r#"global/system_id_source="lvmlocal" local/system_id="{owner}""#)));
        };

        if own != *owner {
            let access = format!(r#"local/extra_system_ids=["{owner}"]"#);
            self.change("vgchange", &["--yes", "--config", &access, "--systemid", &own, volume.group()])?;
        }
        Ok(None)
    }

    fn run(&self, command: &str, arguments: &[&str]) -> Result<ProcessOutput, StorageError> {
        let arguments = [&[command, "--devices", &self.devices], arguments].concat();
        program::output("lvm", arguments, COMMAND_MAX)
            .map_err(|error| self.unless_unreadable(StorageError::Lvm(error)))
    }

    fn change(&self, command: &str, arguments: &[&str]) -> Result<(), StorageError> {
        let failed = |error| StorageError::Lvm(format!("{command}: {error}; see `lvs` and `journalctl -k`"));
        self.run(command, arguments)?
            .success()
            .map(drop)
            .map_err(|error| self.unless_unreadable(failed(error)))
    }

    fn group_fault(&self, volume: &LogicalVolume, reason: &str) -> StorageError {
        self.unless_unreadable(StorageError::VolumeGroup {
            group: volume.group().to_owned(),
            reason: reason.to_owned(),
        })
    }

    /// LVM takes a disk that it cannot read for one that has no group.
    fn unless_unreadable(&self, error: StorageError) -> StorageError {
        self.disks.iter().fold(error, |error, disk| direct_read::unless_unreadable(&disk.node, error))
    }
}

/// Reads one row of [`COLUMNS`] for each logical volume of a group. The metadata is a tenant's, so a row with another form is ignored.
fn parse_group(report: &str, volume: &LogicalVolume) -> Option<Group> {
    let is_system_id = |text: &str| text.chars().all(|it| it.is_ascii_alphanumeric() || "._-+".contains(it));
    let rows =
        report.lines().filter_map(|line| <[&str; 6]>::try_from(Vec::from_iter(line.trim().split('|'))).ok());
    let rows = Vec::from_iter(rows.filter(|[_, system_id, ..]| is_system_id(system_id)));

    let [_, system_id, autoactivation, lock_type, missing, _] = *rows.first()?;
    let own_row = rows.iter().find(|[name, ..]| *name == volume.name());
    let targets = own_row.iter().flat_map(|[.., modules]| modules.split(',')).filter(|it| !it.is_empty());
    Some(Group {
        has_volume: own_row.is_some(),
        system_id: system_id.to_owned(),
        is_autoactivated: autoactivation != "0",
        has_lock_manager: !["", "none"].contains(&lock_type),
        is_complete: missing == "0",
        targets: targets.map(str::to_owned).collect(),
    })
}

/// What this node lacks for any logical volume. It needs no disk, so it also serves a spare that cannot read the volume.
pub(in crate::hold::storage) fn lacks() -> Vec<String> {
    static VERSION: Cache<(), Option<String>> = Cache::new();
    let version = || {
        let said = program::output("lvm", ["version"], program::LOCAL_MAX);
        (said.map_or_else(Some, |it| version_lack(&it.stdout)), VERSION_KEPT_FOR)
    };

    let program =
        ["lvm", "dmsetup"].into_iter().find_map(program::missing).or_else(|| VERSION.get((), version));
    let module = program::load_module("dm-mod", "/sys/class/misc/device-mapper").err();
    program.into_iter().chain(module).collect()
}

/// `said` has a line such as `LVM version:     2.03.16(2) (2022-05-18)`. A version in another form is taken for a newer one.
fn version_lack(said: &str) -> Option<String> {
    let (version, _) = said.split_once("LVM version:")?.1.trim_start().split_once('(')?;
    let numbers = version.split('.').map(|it| it.parse().ok()).collect::<Option<Vec<u32>>>()?;
    (numbers.as_slice() < VERSION_MIN.as_slice())
        .then(|| format!("LVM {version} is too old; install LVM 2.03.12 or later"))
}

/// Without the program, LVM would activate a pool unchecked that the old node has left in a crash. An empty path in its settings asks for that.
fn expect_checker(volume: &LogicalVolume, checker: &str) -> Result<(), StorageError> {
    let key = format!("global/{checker}_executable");
    let setting = |kind| program::run("lvm", ["config", "--typeconfig", kind, &key], program::LOCAL_MAX);
    // The first fails on a node without lvm.conf.
    let line = setting("full").or_else(|_| setting("default")).map_err(StorageError::Lvm)?;

    let path = line.split('"').nth(1).unwrap_or_default();
    if path.is_empty() || program::missing(path).is_none() {
        return Ok(());
    }
    Err(StorageError::Lvm(format!(
        "{volume} needs {path}, which is not installed; install thin-provisioning-tools (RHEL: device-mapper-persistent-data)"
    )))
}

fn own_system_id() -> Result<Option<String>, StorageError> {
    let said = program::run("lvm", ["systemid"], program::LOCAL_MAX).map_err(StorageError::Lvm)?;
    let own = said.split_once("system ID:").map(|(_, id)| id.trim()).filter(|id| !id.is_empty());
    Ok(own.map(str::to_owned))
}

fn mapped_name(device: &BlockDevice) -> String {
    text(device.sysfs.join("dm/name")).unwrap_or_default()
}

/// LVM's devices on the disk or its partitions. Each comes before those that it lies on.
fn active_on(disk: &BlockDevice) -> Vec<BlockDevice> {
    fn above(lower: &BlockDevice) -> Vec<BlockDevice> {
        let uppers = lower.related("holders").into_iter().filter(|it| it.has_uuid(UUID_PREFIX));
        uppers.flat_map(|upper| above(&upper).into_iter().chain([upper])).collect()
    }
    disk.with_partitions().iter().flat_map(above).collect()
}

/// Deactivates all logical volumes on the disk. It asks only the kernel, so it also works on a disk that can no longer be read.
pub(in crate::hold::storage) fn deactivate(disk: &BlockDevice) -> Result<(), StorageError> {
    // A device that lies on several others is listed for each.
    for device in active_on(disk).iter().filter(|it| it.exists()) {
        // `--retry` outlasts udev's probe of a device that has just been closed.
        let removal =
            program::output("dmsetup", ["remove", "--retry", "--", &mapped_name(device)], COMMAND_MAX);
        if removal.map_err(StorageError::Lvm)?.code() != Some(0) && device.exists() {
            return Err(StorageError::InUse(DeviceUse::Claimed { device: device.node.clone() }));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(report: &str) -> Option<Group> {
        parse_group(report, &"data/db".parse().unwrap())
    }

    #[test]
    fn a_report_is_read_for_the_whole_group() {
        let expected = Group {
            has_volume: true,
            system_id: "n1.example".to_owned(),
            is_autoactivated: false,
            has_lock_manager: false,
            is_complete: false,
            targets: vec!["thin".to_owned(), "thin-pool".to_owned()],
        };
        assert_eq!(
            parse("  logs|n1.example|0||1|raid\n  db|n1.example|0||1|thin,thin-pool\n"),
            Some(expected)
        );

        let other = parse("  logs||1|dlm|0|\n").unwrap();
        assert!(!other.has_volume && other.is_autoactivated && other.has_lock_manager && other.is_complete);
    }

    #[test]
    fn only_a_version_before_2_03_12_is_too_old() {
        let lack = |version| {
            version_lack(&format!("  LVM version:     {version} (2021-01-08)\n  Library version: 1.02.175\n"))
        };

        assert_eq!(lack("2.03.11(2)").unwrap(), "LVM 2.03.11 is too old; install LVM 2.03.12 or later");
        assert!(lack("2.02.187(2)-RHEL7").is_some());
        assert_eq!([lack("2.03.12(2)-RHEL8"), lack("2.04.01(2)")], [None, None]);
    }

    #[test]
    fn a_system_id_cannot_add_to_lvms_configuration() {
        for report in ["", "db|a\"] global/locking_dir=\"/x|0||0|", "db|a|b|0||0|"] {
            assert_eq!(parse(report), None, "{report}");
        }
    }
}
