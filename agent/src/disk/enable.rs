//! Prepares a running system for the guard, or refuses with the reason; takes that back; and handles a start without the guard.

use super::layout::{DATA, Disk, METADATA, SECTOR};
use super::rules::{Content, Label};
use super::start::{PID_FILE, PROGRAMS, below, program};
use super::talk::Leader;
use super::{entries, failed, label, put, run, settings, text};
use nix::sys::stat::{major, minor};
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use vocabulary::{Bytes, CopyStage, DiskAnswer, DiskReport, Mirror};

/// A maker of initial RAM disks.
struct Generator {
    /// What makes all of them anew.
    command: &'static [&'static str],
    /// The hook comes first.
    files: &'static [(&'static str, &'static str)],
}

/// A system with both uses initramfs-tools: Debian's package `dracut` removes it.
const GENERATORS: [Generator; 2] = [
    Generator {
        command: &["update-initramfs", "-u", "-k", "all"],
        files: &[
            ("/etc/initramfs-tools/hooks/ha-agent", include_str!("../../initrd/initramfs-tools-hook")),
            (
                "/etc/initramfs-tools/scripts/local-top/ha-agent",
                include_str!("../../initrd/initramfs-tools-script"),
            ),
            ("/etc/initramfs-tools/conf.d/ha-agent", "# The RAM disk holds the agent's key.\nUMASK=0077\n"),
        ],
    },
    Generator {
        command: &["dracut", "--force", "--regenerate-all"],
        files: &[
            (
                "/usr/lib/dracut/modules.d/95ha-agent/module-setup.sh",
                include_str!("../../initrd/dracut-module"),
            ),
            (
                "/usr/lib/dracut/modules.d/95ha-agent/ha-agent-guard.service",
                include_str!("../../initrd/ha-agent-guard.service"),
            ),
            (
                "/etc/dracut.conf.d/ha-agent.conf",
                "# A spare has other hardware.\nhostonly=no\n# Fail rather than leave the guard out.\nadd_dracutmodules+=\" ha-agent \"\n",
            ),
        ],
    },
];

const STACKED: &str = "LVM, software RAID, LUKS and Btrfs are not supported";
const UNIT: &str = "ha-agent-disk.service";
const COMMON: [(&str, &str); 2] = [
    ("/etc/udev/rules.d/56-ha-agent-disk.rules", include_str!("../../initrd/udev.rules")),
    ("/etc/systemd/system/ha-agent-disk.service", include_str!("../../initrd/ha-agent-disk.service")),
];

pub(super) fn has_hooks(root: &str) -> bool {
    GENERATORS.iter().filter_map(|it| it.files.first()).any(|(hook, _)| below(root, Path::new(hook)).exists())
}

fn refuse<T>(why: impl std::fmt::Display) -> io::Result<T> {
    Err(io::Error::other(format!("cannot protect this disk: {why}. Nothing was changed")))
}

fn generator() -> io::Result<&'static Generator> {
    let found = GENERATORS.iter().find(|it| it.command.first().is_some_and(|name| program(name).is_some()));
    found.map_or_else(|| refuse("neither initramfs-tools nor dracut is installed"), Ok)
}

impl Generator {
    fn regenerate(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "Running {} ...", self.command.join(" "))?;
        let [name, arguments @ ..] = self.command else { return Ok(()) };
        match Command::new(name).args(arguments).status().map_err(failed(format!("run {name}")))?.success() {
            true => Ok(()),
            false => {
                Err(io::Error::other(format!("{name} failed; mend what it says and repeat this command")))
            }
        }
    }
}

/// Installs the hooks and labels the system's disk. Repeat it after a change of the configuration.
///
/// # Errors
/// Why this system cannot be protected.
pub fn enable(file: &Path, out: &mut impl Write) -> io::Result<()> {
    let (config, _) = settings::read(file)?;
    settings::self_contained(file)?;
    let generator = generator()?;
    // The udev rules of dmsetup give the mirror's partitions their names.
    if let Some(missing) = PROGRAMS.into_iter().chain(["dmsetup"]).find(|name| program(name).is_none()) {
        return refuse(format!("{missing} is missing; install dmsetup and open-iscsi"));
    }
    let (agent, file) = (std::env::current_exe()?, file.canonicalize()?);
    let word = |path: &Path| {
        let is_plain =
            |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte));
        path.to_str()
            .filter(is_plain)
            .map_or_else(|| refuse(format!("{path:?} has special characters")), |it| Ok(it.to_owned()))
    };
    let (agent, file) = (word(&agent)?, word(&file)?);
    if !fs::exists(PID_FILE)? {
        let device = fs::metadata("/")?.dev();
        let disk = check(Path::new("/"), &format!("{}:{}", major(device), minor(device)))?;
        if disk.label()?.is_none() {
            if !label::is_zero(&disk.node(), METADATA..DATA)? {
                return refuse(format!(
                    "sectors {METADATA} to {} are in use, perhaps by the boot loader",
                    DATA - 1
                ));
            }
            disk.set_label(&Label {
                node: config.node,
                placed: None,
                content: Content::Own,
                is_detached: true,
            })?;
        }
        writeln!(
            out,
            "{} ({}) can be protected. Other disks are not.",
            disk.node().display(),
            Bytes(disk.sectors()? * SECTOR)
        )?;
    }
    for (path, content) in generator.files.iter().chain(&COMMON) {
        put(path, content.replace("@AGENT@", &agent).replace("@CONFIG@", &file))?;
        fs::set_permissions(
            path,
            Permissions::from_mode(if content.starts_with("#!") { 0o755 } else { 0o644 }),
        )?;
    }
    run(Command::new("systemctl").args(["enable", UNIT]))?;
    generator.regenerate(out)?;
    writeln!(
        out,
        "Restart this server, in maintenance. From then on it starts only when the members allow it."
    )
}

/// Removes the hooks. The guard goes on until the next restart.
///
/// # Errors
/// The RAM disk cannot be made anew.
pub fn disable(out: &mut impl Write) -> io::Result<()> {
    let generator = generator()?;
    generator
        .files
        .iter()
        .filter(|(path, _)| Path::new(path).exists())
        .try_for_each(|(path, _)| fs::remove_file(path))?;
    generator.regenerate(out)?;
    writeln!(out, "Unset disks.loss_max in the instance's policy, and restart this server, in maintenance.")
}

/// For a rescue system, before it writes to a protected disk.
///
/// # Errors
/// A guard runs, or there is no such disk.
pub fn void_copy(out: &mut impl Write) -> io::Result<()> {
    if fs::exists(PID_FILE)? {
        return Err(io::Error::other(
            "the guard runs and copies every write; this command is for rescue systems",
        ));
    }
    for (disk, Label { node, content, .. }) in Disk::void_copies()? {
        let result = match content {
            Content::Own | Content::Mirrored => "its copy is made anew after the next normal start",
            Content::Filling => "it is incomplete, and will be overwritten from its copy",
        };
        writeln!(out, "{} of {node}: {result}.", disk.node().display())?;
    }
    Ok(())
}

/// After a start without the guard, makes sure that neither the next guard nor the cluster takes the copy for whole.
///
/// # Errors
/// The leader has not taken it yet; the service repeats it.
pub fn unguarded(file: &Path) -> io::Result<()> {
    let Some((disk, label)) = Disk::labelled().next().filter(|_| !Path::new(PID_FILE).exists()) else {
        return Ok(());
    };
    Disk::void_copies()?;
    let (config, _) = settings::read(file)?;
    let mut leader = Leader::new(config.boot_services, config.node, config.key);
    let mut report = None;
    for _ in 0..2 {
        let orders = match leader.ask(report.as_ref())? {
            DiskAnswer::Runs(orders) if label.placed == Some((orders.instance.clone(), orders.epoch)) => {
                orders
            }
            DiskAnswer::Runs(_) | DiskAnswer::Halts(_) | DiskAnswer::Offers(_) => return Ok(()),
            DiskAnswer::Waits(why) => return Err(io::Error::other(why)),
        };
        if report.is_some() && !orders.was_whole && orders.stage == CopyStage::Apart {
            return Ok(());
        }
        let (epoch, version, size) = (orders.epoch, orders.version, Bytes(disk.sectors()? * SECTOR));
        let trouble =
            Some("the system was started without its guard, so the copy is void; restart it".to_owned());
        report = Some(DiskReport { epoch, version, size, mirror: Mirror::Unguarded, trouble });
    }
    Err(io::Error::other("the leader has not yet recorded that the copy is void"))
}

/// The disk of the system below `root`, whose root file system is on the device `id`, if it can be mirrored.
fn check(root: &Path, id: &str) -> io::Result<Disk> {
    let read = |file: &str| text(root.join(file)).unwrap_or_default();
    let lines = |text: &str| {
        Vec::from_iter(text.lines().map(str::trim).filter(|it| !it.starts_with('#')).map(str::to_owned))
    };
    if lines(&read("etc/crypttab")).iter().any(|line| line.contains("tpm2")) {
        return refuse(
            "a key in /etc/crypttab is bound to this machine's TPM, so a spare could not unlock the disk",
        );
    }
    let device =
        root.join("sys/dev/block").join(id).canonicalize().ok().filter(|it| it.join("partition").exists());
    let Some(disk) = device.and_then(|it| Some(Disk(it.parent()?.to_owned()))) else {
        return refuse(format!("the root file system is not directly on a partition; {STACKED}"));
    };
    if let Some(used) = disk.partitions().find(|it| !entries(it.join("holders")).is_empty()) {
        return refuse(format!("another device is built on {}; {STACKED}", Disk(used).node().display()));
    }
    if !disk.has_small_sectors() {
        return refuse("its sectors are larger than 512 bytes");
    }
    disk.layout().or_else(refuse)?;
    // These names would lead past the mirror, and to nothing on a spare.
    let is_raw = |source: &&str| {
        source.starts_with("PART")
            || source.starts_with("/dev/")
                && !["/dev/disk/by-uuid/", "/dev/disk/by-label/", "/dev/sr", "/dev/cdrom"]
                    .iter()
                    .any(|good| source.starts_with(good))
    };
    let (fstab, args) = (lines(&read("etc/fstab")), read("proc/cmdline"));
    if let Some(source) = fstab.iter().filter_map(|line| line.split_whitespace().next()).find(is_raw) {
        return refuse(format!("/etc/fstab names {source:?}; use UUID= or LABEL= (see `lsblk -f`)"));
    }
    match args.split_whitespace().filter_map(|word| word.strip_prefix("root=")).next_back() {
        Some(source) if !is_raw(&source) => Ok(disk),
        Some(source) => refuse(format!("the kernel's command line has root={source}; use root=UUID=...")),
        None => refuse("the kernel's command line names no root file system; add root=UUID=..."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plain Debian on sda2, and then this file.
    fn checked(file: &str, content: &str) -> Result<(), String> {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let sda = [
            ("size", "8192"),
            ("queue/logical_block_size", "512"),
            ("sda2/partition", "2"),
            ("sda2/start", "2048"),
            ("sda2/size", "99"),
        ];
        sda.into_iter()
            .try_for_each(|(name, value)| put(root.join("sys/block/sda").join(name), value))
            .unwrap();
        let fstab = "# / was on /dev/sda2\r\n\nUUID=1 / ext4 defaults 0 1\n/dev/sr0 /media/cdrom0 udf noauto\n/swap none swap sw";
        put(root.join("etc/fstab"), fstab).unwrap();
        put(root.join("proc/cmdline"), "root=UUID=1 ro").unwrap();
        fs::create_dir_all(root.join("sys/dev/block")).unwrap();
        std::os::unix::fs::symlink("../../block/sda/sda2", root.join("sys/dev/block/8:2")).unwrap();
        put(root.join(file), content).unwrap();
        check(root, if file.contains("dm-0") { "254:0" } else { "8:2" })
            .map(drop)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn what_cannot_be_mirrored_is_refused_with_the_reason() {
        assert_eq!(checked("etc/crypttab", "# <target> tpm2"), Ok(()));
        for (file, content, why) in [
            ("etc/crypttab", "data UUID=2 none tpm2-device=auto", "TPM"),
            ("sys/block/dm-0/dev", "254:0", "not directly on a partition"),
            ("sys/block/sda/sda2/holders/md0", "", "built on /dev/sda2"),
            ("sys/block/sda/sda2/start", "63", "starts at sector 63"),
            ("sys/block/sda/queue/logical_block_size", "4096", "larger than 512"),
            ("etc/fstab", "\t/dev/sda3\tnone swap", "\"/dev/sda3\""),
            ("proc/cmdline", "root=PARTUUID=3", "root=PARTUUID=3"),
        ] {
            let said = checked(file, content).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }
}
