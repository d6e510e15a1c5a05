//! On a spare, loads an instance's kernel from the copy of the instance's disk, and adds the spare's own files to the RAM disk.

use super::boot_files::{self, BootFiles};
use super::client::LeaderClient;
use super::device::iscsi::{self, Initiator};
use super::{offer, put, run};
use crate::config::disk;
use crate::node::file::{entries, text};
use crate::node::kexec;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The spare's own configuration. The configuration on the disk belongs to the node on which the instance first ran.
pub(super) const CONFIG: &str = "/etc/ha-agent/spare.toml";
pub(super) const LAYOUT: &str = "/etc/ha-agent/layout.json";
const LINKS: &str = "/etc/systemd/network";
const LINK_PREFIX: &str = "10-ha-agent-";

/// Login timeout. When it expires, the members are queried again.
const LOGIN_MAX: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The files and kernel arguments that a standby image adds. A spare stores them on its disk, to boot from that disk later.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpareIdentity {
    /// Paths and contents. One file contains the node's key.
    files: Vec<(String, String)>,
    /// The kernel's arguments for the network.
    pub(super) arguments: Vec<String>,
}

impl std::fmt::Debug for SpareIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("arguments", &self.arguments).finish_non_exhaustive()
    }
}

impl SpareIdentity {
    /// Reads the identity from this RAM disk.
    pub(super) fn read() -> io::Result<SpareIdentity> {
        let files = [CONFIG.into()].into_iter().chain(links());
        let files = files.map(|file| Ok((file.to_string_lossy().into_owned(), text(file)? + "\n")));
        let arguments =
            text("/proc/cmdline")?.split_whitespace().filter(is_network).map(str::to_owned).collect();
        Ok(SpareIdentity { files: files.collect::<io::Result<_>>()?, arguments })
    }

    /// Writes the configuration for a system that has started without the guard. Returns the file's path.
    pub(super) fn write_config(&self) -> io::Result<&'static Path> {
        let path = Path::new("/run/ha-agent-spare.toml");
        let (_, config) =
            self.files.iter().find(|(file, _)| file == CONFIG).ok_or(io::ErrorKind::NotFound)?;
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(config.as_bytes()).map(|()| path)
    }

    /// Replaces the agent's configuration.
    pub(super) fn set_config(&mut self, config: &str) {
        for (_, text) in self.files.iter_mut().filter(|(file, _)| file == CONFIG) {
            config.clone_into(text);
        }
    }

    /// Writes the files into this RAM disk.
    pub(super) fn install(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|(file, content)| put(file, content))
    }
}

/// The files in this RAM disk that name the spare's network cards.
pub(super) fn links() -> impl Iterator<Item = PathBuf> {
    let is_ours =
        |link: &PathBuf| link.file_name().is_some_and(|it| it.to_string_lossy().starts_with(LINK_PREFIX));
    entries(LINKS).into_iter().filter(is_ours)
}

fn is_network(word: &&str) -> bool {
    ["ip=", "BOOTIF=", "ifname="].iter().any(|key| word.starts_with(key))
}

pub(crate) struct CopyBooter {
    config: PathBuf,
    initiator: Option<Initiator>,
}

impl CopyBooter {
    pub(crate) fn new(config: PathBuf) -> CopyBooter {
        CopyBooter { config, initiator: None }
    }

    /// Serves the node's old disk read-only, until the leader ends the offer.
    pub(crate) fn offer(&self, log: &mut impl FnMut(String)) -> io::Result<()> {
        let (config, _) = disk::read(&self.config)?;
        offer::serve(&mut LeaderClient::new(config.boot_services, config.node, config.key), log)
    }

    /// Loads the kernel for `kexec`.
    pub(crate) fn load(&mut self) -> io::Result<()> {
        let (config, disk) = disk::read(&self.config)?;
        let initiator = match &mut self.initiator {
            Some(initiator) => initiator,
            unset => {
                run(Command::new("modprobe").arg("-a").args(iscsi::MODULES))?;
                unset.insert(Initiator::configure(&disk)?)
            }
        };
        initiator.set_target(LeaderClient::new(config.boot_services, config.node, config.key).login()?)?;
        let began = Instant::now();
        let volume = loop {
            match initiator.reach()? {
                Some(volume) => break volume,
                None if began.elapsed() >= LOGIN_MAX => {
                    return Err(io::Error::other(initiator.unreachable_reason()));
                }
                None => std::thread::sleep(POLL_EVERY),
            }
        };
        let (mut kernel, mut initrd) = (kexec::file_in_memory("kernel")?, kexec::file_in_memory("initrd")?);
        let files = boot_files::load(&volume.node(), volume.sectors()?, [&mut kernel, &mut initrd])?;
        // Pad the RAM disk: a concatenated archive must start at a multiple of 4 bytes (the kernel's `early-userspace/buffer-format.rst`).
        let length = initrd.metadata()?.len();
        let mut own = Vec::from_iter((length..length.next_multiple_of(4)).map(|_| 0));
        own.extend(archive(&self.own_files(&files)?));
        initrd.write_all(&own)?;
        kexec::load(&kernel, Some(&initrd), &arguments(&files.args, &text("/proc/cmdline")?))
    }

    /// The files to add to the RAM disk. Each network card gets the name that the card in its position had on the original node.
    fn own_files(&self, files: &BootFiles) -> io::Result<Vec<(String, String)>> {
        let link = |(name, (_, mac)): (&String, (String, String))| {
            let rule = format!("[Match]\nPermanentMACAddress={mac}\n[Link]\nName={name}\n");
            (format!("{LINKS}/{LINK_PREFIX}{}.link", mac.replace(':', "")), rule)
        };
        let own =
            [(CONFIG, disk::self_contained(&self.config)?), (LAYOUT, serde_json::to_string(&files.layout)?)];
        let links = files.nics.iter().zip(boot_files::nics()).map(link);
        Ok(own.into_iter().map(|(path, content)| (path.to_owned(), content)).chain(links).collect())
    }
}

/// The system's command line, with this machine's addresses and console.
fn arguments(system: &str, standby: &str) -> String {
    let is_loaders =
        |word: &&str| ["BOOT_IMAGE=", "initrd=", "ha.disk="].iter().any(|key| word.starts_with(key));
    let is_console = |word: &&str| word.starts_with("console=");
    let own = Vec::from_iter(standby.split_whitespace().filter(|word| is_network(word) || is_console(word)));
    let is_replaced = |word: &&str| is_network(word) || is_console(word) && own.iter().any(is_console);
    let retained = system.split_whitespace().filter(|word| !is_replaced(word) && !is_loaders(word));
    Vec::from_iter(own.iter().copied().chain(retained)).join(" ")
}

/// A cpio archive in the format "newc", with the directories above its files.
fn archive(files: &[(String, String)]) -> Vec<u8> {
    let mut out = vec![];
    let mut add = |name: &str, mode: usize, content: &str| {
        let fields = [0, mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
        let fields = String::from_iter(fields.map(|field| format!("{field:08x}")));
        for part in [format!("070701{fields}{name}\0").as_str(), content] {
            out.extend(part.as_bytes());
            out.resize(out.len().next_multiple_of(4), 0);
        }
    };
    for (path, content) in files {
        let path = path.trim_start_matches('/');
        path.match_indices('/')
            .filter_map(|(at, _)| path.get(..at))
            .for_each(|above| add(above, 0o40_755, ""));
        add(path, 0o100_600, content);
    }
    add("TRAILER!!!", 0, "");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_nodes_addresses_stay_behind() {
        let system = "BOOT_IMAGE=/boot/vmlinuz root=UUID=1 ro ha.disk=alone ip=10.0.0.1::::::off console=ttyS1 -- single";
        assert_eq!(
            arguments(system, "ha.standby BOOTIF=01-aa console=ttyS0"),
            "BOOTIF=01-aa console=ttyS0 root=UUID=1 ro -- single"
        );
        assert_eq!(arguments(system, ""), "root=UUID=1 ro console=ttyS1 -- single");
    }
}
