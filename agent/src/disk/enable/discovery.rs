//! Finds the disks that a running system needs mirrored, or the reason why a spare could not start from their copy. Changes nothing.

use crate::config::disk::DiskConfig;
use crate::disk::device::layout::{DATA, DISKS_MAX, Disk, label};
use crate::disk::device::stack::{self, SystemMount};
use crate::disk::device::view;
use crate::disk::start::below;
use crate::disk::udev;
use crate::disk::unprotected::{self, Survey, Unprotected};
use crate::node::file::entries;
use crate::node::fstab;
use crate::node::mountinfo;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

mod network;
#[cfg(test)]
mod tests;

/// The first of these paths that is a mount point decides which disk is the system disk: a spare's firmware must find the boot loader on
/// that disk.
const SYSTEM_MOUNTS: [&str; 4] = ["/boot/efi", "/efi", "/boot", "/"];
/// Names below /dev that refer to the same device on a spare, as /dev/GROUP/VOLUME does.
const STABLE_NAMES: [&str; 11] = [
    "mapper/",
    "md",
    "disk/by-uuid/",
    "disk/by-label/",
    "disk/by-partuuid/",
    "disk/by-partlabel/",
    "disk/by-id/dm-",
    "disk/by-id/md-",
    "sr",
    "cdrom",
    "zram",
];

/// Runs a program and returns its output; `None` if it is not installed.
type ProgramRunner<'a> = &'a dyn Fn(&[&str]) -> Option<Result<String, String>>;

pub(crate) struct SystemInspector<'a> {
    pub(crate) root: &'a Path,
    pub(crate) run: ProgramRunner<'a>,
    /// Whether the system already runs on the mirror.
    pub(crate) is_guarded: bool,
}

#[derive(Default)]
pub(crate) struct DiskSelection {
    /// The disks to mirror, system disk first. Empty if the mirror already has them.
    pub(crate) disks: Vec<Disk>,
    pub(crate) warnings: Vec<String>,
}

impl DiskSelection {
    fn has(&self, device: &Path) -> bool {
        view::is_mirrored(device) || self.disks.iter().any(|disk| disk.0 == device)
    }

    fn lacking(&self, device: &Path) -> BTreeSet<Disk> {
        stack::lacking(device, &|it| self.has(it))
    }

    fn add(&mut self, device: &Path) {
        self.disks.extend(self.lacking(device));
    }
}

fn names<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> String {
    Vec::from_iter(disks.into_iter().map(|disk| disk.node().display().to_string())).join(" and ")
}

/// `key` is the third field of an entry in crypttab.
fn is_key_file(key: &str) -> bool {
    !["", "none", "-"].contains(&key)
}

fn outside_the_mirror(point: &Path, disks: &BTreeSet<Disk>) -> String {
    format!(
        "{point:?} lies on {}, which a spare would lack; add it to `protect` or `expendable` in [disk]",
        names(disks)
    )
}

impl SystemInspector<'_> {
    pub(crate) fn select_disks(&self, config: &DiskConfig) -> Result<DiskSelection, String> {
        let mounts = stack::mounts(self.root, &self.read("proc/self/mountinfo"));
        let mut selection = self.choose_disks(&mounts, config)?;
        if self.is_guarded && !selection.disks.is_empty() {
            return Err(format!(
                "the system needs {}, which the running mirror lacks; let a RAID 1 finish its rebuild, or end the protection and enable it again",
                names(&selection.disks)
            ));
        }
        self.check_disks(&selection.disks)?;
        self.check_fstab(&mut selection, &config.expendable)?;
        self.check_all_protected(&mounts, &selection, &config.expendable)?;
        self.check_crypttab(&mut selection, &config.expendable)?;
        match self
            .read("proc/cmdline")
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("root="))
            .next_back()
        {
            Some(source) if !self.is_unstable(source) => Ok(selection),
            Some(source) => Err(format!("the kernel's command line has root={source}; use root=UUID=...")),
            None => Err("the kernel's command line names no root file system; add root=UUID=...".to_owned()),
        }
    }

    fn check_all_protected(
        &self,
        mounts: &[SystemMount],
        selection: &DiskSelection,
        expendable: &[PathBuf],
    ) -> Result<(), String> {
        let is_blank = |disk: &Disk| {
            label::is_zero(&below(self.root, &disk.node()), 0..DATA).is_ok_and(|is_zero| is_zero)
        };
        let is_mirrored = |device: &Path| selection.has(device);
        let survey = Survey {
            root: self.root,
            system: self.root,
            mounts,
            is_mirrored: &is_mirrored,
            is_blank: &is_blank,
            expendable,
        };

        // The disks of a machine that builds an image are not the server's.
        let is_image = selection.disks.first().is_some_and(Disk::is_loop);
        match survey.unprotected().iter().find(|it| !is_image || matches!(it, Unprotected::Mount(_))) {
            None if is_image => Ok(()),
            None => self.check_no_iscsi_disks(),
            Some(Unprotected::Mount(SystemMount { point, device: Some(device), .. })) => {
                Err(outside_the_mirror(point, &selection.lacking(device)))
            }
            Some(Unprotected::Mount(SystemMount { point, device: None, .. })) => Err(format!(
                "{point:?} is on Btrfs, ZFS or bcachefs, which cannot be mirrored; add it and its disks to `expendable` in [disk]"
            )),
            Some(Unprotected::Disk(disk)) => Err(format!(
                "{0} holds data that a spare would lack (see `lsblk {0}`); add its name in /dev/disk/by-id to `protect` or `expendable` in [disk]",
                names([disk])
            )),
        }
    }

    /// The guard replaces the system's `iscsid`, which would have logged in to them.
    fn check_no_iscsi_disks(&self) -> Result<(), String> {
        let mut disks = entries(self.root.join("sys/block")).into_iter().map(Disk);
        match disks.find(|disk| disk.is_iscsi() && !self.is_guarded) {
            Some(disk) => Err(format!(
                "{} is an iSCSI disk, which the system would lack under the guard; log out of it",
                names([&disk])
            )),
            None => Ok(()),
        }
    }

    /// For a RAM disk that has no `/etc/crypttab`, and so would ask for a passphrase.
    pub(crate) fn check_root_needs_no_key_file(&self) -> Result<(), String> {
        let mounts = stack::mounts(self.root, &self.read("proc/self/mountinfo"));
        let root = mounts.iter().rfind(|it| it.point == Path::new("/")).and_then(|it| it.device.as_ref());

        for [name, _, key, _] in fstab::entries(&self.root.join("etc/crypttab")) {
            if is_key_file(&key) && root.is_some_and(|device| stack::lies_on_mapping(device, &name)) {
                return Err(format!(
                    "dracut would leave out {key:?}, the key of the root file system; use Tang, or a passphrase"
                ));
            }
        }
        Ok(())
    }

    fn choose_disks(&self, mounts: &[SystemMount], config: &DiskConfig) -> Result<DiskSelection, String> {
        let mut selection = DiskSelection::default();
        let mounted = |point: &Path| mounts.iter().rfind(|it| it.point == point);
        let root = mounted(Path::new("/")).ok_or("/ is not a mount point")?;
        if root.is_pooled() {
            return Err("the root file system is Btrfs, ZFS or bcachefs; use ext4 or XFS".to_owned());
        }
        // In an image that is being built, the system disk is a loop device.
        let image =
            root.device.as_deref().and_then(Path::parent).map(|it| Disk(it.to_owned())).filter(Disk::is_loop);
        selection.disks.extend(image.clone());
        let is_local = root.device.as_ref().is_some_and(|it| !stack::lacking(it, &|_| false).is_empty());
        if !(is_local || image.is_some() || self.is_guarded) {
            return Err("the root file system is not on a local disk".to_owned());
        }
        for device in SYSTEM_MOUNTS.iter().filter_map(|point| mounted(Path::new(point))?.device.as_ref()) {
            selection.add(device);
        }
        for path in &config.protect {
            let device =
                mounted(path).and_then(|it| it.device.clone()).or_else(|| self.device(path.to_str()?));
            let device = device.ok_or_else(|| {
                format!("`protect` names {path:?}, which is no disk, and where no ext4, XFS or similar file system is mounted")
            })?;
            // Under the guard, the name of a mirrored disk leads to its half.
            if !udev::is_hidden(self.root, &Disk(device.clone())) {
                selection.add(&device);
            }
        }
        // LVM does not activate a group that lacks a physical volume.
        let listed = (self.run)(&["pvs", "--noheadings", "--options", "vg_name,pv_name"])
            .transpose()?
            .unwrap_or_default();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (group, volume) in listed.lines().filter_map(|line| line.trim().split_once(' ')) {
            groups.entry(group).or_default().extend(self.device(volume.trim()));
        }
        loop {
            let is_partly_mirrored = |volumes: &&Vec<PathBuf>| {
                (1..volumes.len())
                    .contains(&volumes.iter().filter(|it| selection.lacking(it).is_empty()).count())
            };
            let Some(volumes) = groups.values().find(is_partly_mirrored) else { return Ok(selection) };
            volumes.iter().for_each(|volume| selection.add(volume));
        }
    }

    fn check_disks(&self, disks: &[Disk]) -> Result<(), String> {
        let [system, further @ ..] = disks else { return Ok(()) };
        if disks.len() > DISKS_MAX {
            return Err(format!("it needs {} disks, and a mirror takes {DISKS_MAX}", disks.len()));
        }
        if let Some(disk) = disks.iter().find(|disk| disk.is_removable()) {
            return Err(format!(
                "{} is a removable disk; move its data, or turn hot-plug off for its port in the firmware",
                names([disk])
            ));
        }
        if let Some(disk) = disks.iter().find(|disk| !disk.has_small_sectors()) {
            return Err(format!("the sectors of {} are larger than 512 bytes", names([disk])));
        }
        if !system.has_partitions() || !entries(system.0.join("holders")).is_empty() {
            return Err(format!(
                "{} is used as a whole, as by firmware RAID, so it has no room for the mirror's metadata",
                names([system])
            ));
        }
        // Under UEFI, allow a partition that lies entirely before `DATA`: Proxmox puts a BIOS boot partition there, which UEFI does not use.
        let is_uefi = self.root.join("sys/firmware/efi").exists();
        let partitions = system.partitions().map_err(|error| error.to_string())?;
        if let Some(it) =
            partitions.iter().find(|it| it.start < DATA && !(is_uefi && it.start + it.sectors <= DATA))
        {
            return Err(format!(
                "partition {} of {} starts at sector {}, and the mirror needs the space before sector {DATA}",
                it.number,
                names([system]),
                it.start
            ));
        }
        let all =
            Vec::from_iter(entries(self.root.join("sys/block")).into_iter().map(Disk).filter(Disk::is_local));
        let is_unique = |disk: &Disk| {
            disk.wwid().is_some() && all.iter().filter(|it| it.wwid() == disk.wwid()).count() == 1
        };
        further.iter().find(|disk| !is_unique(disk)).map_or(Ok(()), |disk| {
            Err(format!(
                "{} has no WWID or serial number of its own, so it could not be recognised at a start",
                names([disk])
            ))
        })
    }

    fn check_fstab(&self, selection: &mut DiskSelection, expendable: &[PathBuf]) -> Result<(), String> {
        for [source, point, kind, options] in fstab::entries(&self.root.join("etc/fstab")) {
            let (point, has_option) =
                (mountinfo::unescaped(&point), |name| options.split(',').any(|it| it == name));
            let is_optional = has_option("nofail") || has_option("noauto");
            let lacking = self.device(&source).map(|it| selection.lacking(&it)).unwrap_or_default();
            let is_on_expendable_disks = !lacking.is_empty()
                && lacking.iter().all(|it| unprotected::is_named(self.root, it, expendable));
            if stack::is_expendable(&point, expendable) || is_on_expendable_disks {
                if !is_optional && !lacking.is_empty() {
                    return Err(format!(
                        "a spare would wait for {point:?} and not start; add `nofail` to it in /etc/fstab"
                    ));
                }
            } else if self.is_unstable(&source) {
                return Err(format!("/etc/fstab names {source:?}; use UUID= or LABEL= (see `lsblk -f`)"));
            } else if kind == "swap" {
                let warning = format!(
                    "a spare lacks the swap space on {}, and waits 90 s for it; add `nofail` to it in /etc/fstab",
                    names(&lacking)
                );
                selection.warnings.extend((!lacking.is_empty() && !is_optional).then_some(warning));
            } else if !lacking.is_empty() && !has_option("noauto") {
                return Err(outside_the_mirror(&point, &lacking));
            }
        }
        Ok(())
    }

    fn check_crypttab(&self, selection: &mut DiskSelection, expendable: &[PathBuf]) -> Result<(), String> {
        for [name, source, key, options] in fstab::entries(&self.root.join("etc/crypttab")) {
            let device = self.device(&source);
            if device.as_ref().is_some_and(|it| !selection.lacking(it).is_empty()) {
                continue;
            }
            if self.is_unstable(&source) {
                return Err(format!("/etc/crypttab names {source:?}; use UUID= (see `lsblk -f`)"));
            }
            if is_key_file(&key) {
                let is_random = key.ends_with("random");
                if key.starts_with("/dev/") && !is_random
                    || key.contains(':')
                    || stack::is_expendable(Path::new(&key), expendable)
                {
                    return Err(format!(
                        "a spare would lack {key:?}, the key of {name}; keep it on a mirrored disk, or use Tang"
                    ));
                }
                continue;
            }
            // A binding of the key to Tang or a TPM may be recorded only in the LUKS header. If the header is unreadable, assume a
            // passphrase.
            let node = device.map(|it| names([&Disk(it)])).unwrap_or_default();
            let output_of = |command: &[&str]| (self.run)(command).and_then(Result::ok).unwrap_or_default();
            let (header, clevis) = (
                output_of(&["cryptsetup", "luksDump", &node]),
                output_of(&["clevis", "luks", "list", "-d", &node]),
            );
            if clevis.lines().any(|binding| binding.contains("tang") && !binding.contains("tpm2")) {
                continue;
            }
            if [options, header, clevis].iter().any(|it| it.contains("tpm2")) {
                return Err(format!(
                    "the key of {name} is bound to this machine's TPM, so a spare could not unlock it; use a key file or Tang"
                ));
            }
            selection
                .warnings
                .push(format!("each failover waits for somebody to type the passphrase of {name}"));
        }
        Ok(())
    }

    fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.root.join(file)).unwrap_or_default()).into_owned()
    }

    /// The sysfs directory of the device that fstab or crypttab calls `source`.
    fn device(&self, source: &str) -> Option<PathBuf> {
        let node = below(self.root, &fstab::device_file(source)?).canonicalize().ok()?;
        self.root.join("sys/class/block").join(node.file_name()?).canonicalize().ok()
    }

    /// Whether this name would bypass the mirror, and not exist on a spare.
    fn is_unstable(&self, source: &str) -> bool {
        let is_logical_volume = |name: &str| name.split('/').count() == 2;
        let is_stable =
            |name: &str| is_logical_volume(name) || STABLE_NAMES.iter().any(|it| name.starts_with(it));
        source.strip_prefix("/dev/").is_some_and(|name| !is_stable(name))
            && self.device(source).is_none_or(|it| !stack::lacking(&it, &|_| false).is_empty())
    }
}
