//! The files that `ha-agent disk enable` installs, and the programs that make initial RAM disks.

use crate::disk::start::{below, program};
use crate::disk::{put, run};
use crate::node::file::{entries, failed};
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) struct InitrdGenerator {
    /// The command that regenerates all RAM disks.
    pub(crate) command: &'static [&'static str],
    /// dracut does so for a RAM disk that fits any hardware (`90crypt/module-setup.sh`).
    pub(crate) leaves_out_crypttab: bool,
    /// The path and content of each file to install. The first file is the hook.
    files: &'static [(&'static str, &'static str)],
}

/// The generators in order of preference. A system that has both uses initramfs-tools, because Debian's package `dracut` would have removed
/// initramfs-tools.
const GENERATORS: [InitrdGenerator; 2] = [
    InitrdGenerator {
        command: &["update-initramfs", "-u", "-k", "all"],
        leaves_out_crypttab: false,
        files: &[
            ("/etc/initramfs-tools/hooks/ha-agent", include_str!("../../../initrd/initramfs-tools-hook")),
            (
                "/etc/initramfs-tools/scripts/local-top/ha-agent",
                include_str!("../../../initrd/initramfs-tools-script"),
            ),
            ("/etc/initramfs-tools/conf.d/ha-agent", "# The RAM disk holds the agent's key.\nUMASK=0077\n"),
        ],
    },
    InitrdGenerator {
        command: &["dracut", "--force", "--regenerate-all"],
        leaves_out_crypttab: true,
        files: &[
            (
                "/usr/lib/dracut/modules.d/95ha-agent/module-setup.sh",
                include_str!("../../../initrd/dracut-module"),
            ),
            (
                "/usr/lib/dracut/modules.d/95ha-agent/ha-agent-guard.service",
                include_str!("../../../initrd/ha-agent-guard.service"),
            ),
            (
                "/etc/dracut.conf.d/ha-agent.conf",
                "# A spare has other hardware.\nhostonly=no\n# Fail rather than leave the guard out.\nadd_dracutmodules+=\" ha-agent \"\n\
                 # Its iscsid would take the socket of the guard's.\nomit_dracutmodules+=\" iscsi \"\n",
            ),
        ],
    },
];

pub(crate) const UNIT: &str = "ha-agent-disk.service";
/// Files that stay after `disable`: the disk guard needs them until the next reboot, and they have no effect without the guard.
const COMMON: [(&str, &str); 3] = [
    ("/etc/udev/rules.d/56-ha-agent-disk.rules", include_str!("../../../initrd/udev.rules")),
    ("/etc/udev/rules.d/62-ha-agent-hide.rules", include_str!("../../../initrd/hide.rules")),
    ("/etc/systemd/system/ha-agent-disk.service", include_str!("../../../initrd/ha-agent-disk.service")),
];

/// Hooks for programs that would remove the disk guard's IP address. Each entry has a path that exists if the program is installed, the
/// hook's path, and the hook's content.
const NETWORK_HOOKS: [(&str, &str, &str); 2] = [
    (
        "/etc/dhcp/dhclient-enter-hooks.d",
        "/etc/dhcp/dhclient-enter-hooks.d/ha-agent",
        include_str!("../../../initrd/dhclient-hook"),
    ),
    (
        "/usr/share/initramfs-tools/scripts/local-bottom/clevis",
        "/etc/initramfs-tools/scripts/local-bottom/clevis",
        include_str!("../../../initrd/clevis-script"),
    ),
];
/// The setting that systemd-networkd applies by default if the root file system is on the network (systemd.network(5)).
const KEEP_ADDRESSES: &str =
    "# Installed by `ha-agent disk enable`: writes wait for the network.\n[Network]\nKeepConfiguration=yes\n";
const LVM_LOCAL: &str = "/etc/lvm/lvmlocal.conf";
const LVM_HIDDEN: &str = "\"r|^/dev/ha-hidden/|\"";

pub(crate) fn are_installed(root: &str) -> bool {
    GENERATORS.iter().filter_map(|it| it.files.first()).any(|(hook, _)| below(root, Path::new(hook)).exists())
}

impl InitrdGenerator {
    pub(crate) fn find() -> Result<&'static InitrdGenerator, String> {
        let found =
            GENERATORS.iter().find(|it| it.command.first().is_some_and(|name| program(name).is_some()));
        found.ok_or_else(|| "neither initramfs-tools nor dracut is installed".to_owned())
    }

    /// The files that `disable` removes.
    pub(crate) fn removable_files(&self) -> Vec<(PathBuf, &'static str)> {
        let networks = ["/etc/systemd/network", "/run/systemd/network"].into_iter().flat_map(entries);
        let networks = networks.filter(|file| file.extension().is_some_and(|it| it == "network"));
        let drop_in = |file: PathBuf| {
            Some(format!("/etc/systemd/network/{}.d/ha-agent.conf", file.file_name()?.to_str()?))
        };
        let needed = NETWORK_HOOKS.into_iter().filter(|(sign, ..)| Path::new(sign).exists());
        let fixed = self.files.iter().copied().chain(needed.map(|(_, path, content)| (path, content)));
        let drop_ins = networks.filter_map(drop_in).map(|path| (path.into(), KEEP_ADDRESSES));
        fixed.map(|(path, content)| (path.into(), content)).chain(drop_ins).collect()
    }

    /// All files that `enable` writes, with the paths of the `agent` program and its configuration filled in.
    pub(crate) fn files(&self, agent: &str, config: &str) -> Result<Vec<(PathBuf, String)>, String> {
        let all =
            self.removable_files().into_iter().chain(COMMON.map(|(path, content)| (path.into(), content)));
        let all =
            all.map(|(path, content)| (path, content.replace("@AGENT@", agent).replace("@CONFIG@", config)));
        Ok(all.chain(lvm_file()?).collect())
    }

    /// Has no time limit: it takes minutes for each kernel, and the operator watches its output.
    pub(crate) fn regenerate(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "Running {} ...", self.command.join(" "))?;
        let [name, arguments @ ..] = self.command else { return Ok(()) };
        match Command::new(name).args(arguments).status().map_err(failed(format!("run {name}")))?.success() {
            true => Ok(()),
            false => {
                Err(io::Error::other(format!("{name} failed; fix what it reports and repeat this command")))
            }
        }
    }
}

pub(crate) fn install(path: &Path, content: &str) -> io::Result<()> {
    put(path, content)?;
    fs::set_permissions(path, Permissions::from_mode(if content.starts_with("#!") { 0o755 } else { 0o644 }))
}

fn lvm_file() -> Result<Option<(PathBuf, String)>, String> {
    if program("lvmconfig").is_none() {
        return Ok(None);
    }
    let settings = run(Command::new("lvmconfig").args(["--typeconfig", "full", "devices"]))
        .map_err(|error| error.to_string())?;
    let local = match fs::read_to_string(LVM_LOCAL) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        local => local.map_err(|error| format!("cannot read {LVM_LOCAL}: {error}"))?,
    };
    Ok(lvm_local(&local, &settings)?.map(|text| (LVM_LOCAL.into(), text)))
}

/// Returns `local`, the text of `lvmlocal.conf`, with an added filter that rejects the halves of the mirror. `None` if LVM's active
/// `settings` already have that filter.
fn lvm_local(local: &str, settings: &str) -> Result<Option<String>, String> {
    let value =
        |key: &str| settings.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
    let (filter, devices_file) = (value("global_filter").unwrap_or_default(), value("use_devicesfile"));
    // Drop any pattern that accepts all devices: LVM uses a device if any of its names is accepted, so such a pattern would undo our filter.
    let specific = |filter: &str| filter.trim_matches(['[', ']']).replace("\"a|.*|\"", "");
    let patterns = specific(filter);
    if [&patterns, &specific(value("filter").unwrap_or_default())]
        .iter()
        .any(|it| it.starts_with("\"a") || it.contains(",\"a"))
    {
        return Err("LVM's filter or global_filter accepts devices by name, and the mirror has other names; reject the unwanted ones instead".to_owned());
    }
    if filter.contains(LVM_HIDDEN) && devices_file != Some("1") {
        return Ok(None);
    }
    if local
        .lines()
        .map(str::trim)
        .any(|line| line.starts_with("global_filter") || line.starts_with("use_devicesfile"))
    {
        return Err(format!("{LVM_LOCAL} sets global_filter or use_devicesfile; move that to lvm.conf"));
    }
    let filter =
        Vec::from_iter([LVM_HIDDEN, patterns.trim_matches(',')].into_iter().filter(|it| !it.is_empty()))
            .join(",");
    // Turn off LVM's devices file: on RHEL 9 it identifies each physical volume by the original server's disk.
    let devices_file = devices_file.map_or("", |_| "\tuse_devicesfile = 0\n");
    Ok(Some(format!(
        "{local}\n# Added by `ha-agent disk enable`: LVM must see the mirror, and not its halves.\n\
         devices {{\n\tglobal_filter = [{filter}]\n{devices_file}}}\n"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lvms_filter_is_extended_once_and_keeps_what_it_rejected() {
        let added = |settings| {
            lvm_local("local {\n}\n", settings)
                .map(|it| it.map(|text| text.split_once("devices {").unwrap().1.to_owned()))
        };
        let default = "\n\tglobal_filter = [\"r|^/dev/ha-hidden/|\"]\n\tuse_devicesfile = 0\n}\n";
        assert_eq!(added("\tglobal_filter=\"a|.*|\"\n\tuse_devicesfile=1").unwrap().unwrap(), default);
        let proxmox = added("global_filter=[\"r|/dev/zd.*|\",\"a|.*|\"]").unwrap().unwrap();
        assert!(proxmox.contains("[\"r|^/dev/ha-hidden/|\",\"r|/dev/zd.*|\"]"), "{proxmox}");
        assert_eq!(added("global_filter=\"r|^/dev/ha-hidden/|\"\nuse_devicesfile=0"), Ok(None));
        assert!(added("filter=[\"a|/dev/sda3|\",\"r|.*|\"]").is_err());
        assert!(added("global_filter=[\"a|/dev/sda3|\",\"r|.*|\"]").is_err());
    }
}
