//! A spare takes an instance's kernel from the copy of its disk, and adds to the RAM disk what belongs to this machine.

use super::boot_files::{self, BootFiles};
use super::iscsi::{self, Initiator};
use super::talk::Leader;
use super::{offer, run, settings, text};
use crate::kexec;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The spare's own configuration. The disk has that of the node on which the instance ran first.
pub(super) const CONFIG: &str = "/etc/ha-agent/spare.toml";
pub(super) const LAYOUT: &str = "/etc/ha-agent/layout.json";
pub(super) const LINKS: &str = "/etc/systemd/network";
pub(super) const LINK_PREFIX: &str = "10-ha-agent-";

/// For a login. Then the members are asked again.
const LOGIN_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(crate) struct Spare {
    config: PathBuf,
    initiator: Option<Initiator>,
}

impl Spare {
    pub(crate) fn new(config: PathBuf) -> Spare {
        Spare { config, initiator: None }
    }

    /// Lets the node's old disk be read, until the leader ends the offer.
    pub(crate) fn offer(&self, say: &mut impl FnMut(String)) -> io::Result<()> {
        let (config, _) = settings::read(&self.config)?;
        offer::serve(&mut Leader::new(config.boot_services, config.node, config.key), say)
    }

    /// Loads the kernel for `kexec`.
    pub(crate) fn load(&mut self) -> io::Result<()> {
        let (config, disk) = settings::read(&self.config)?;
        let initiator = match &mut self.initiator {
            Some(initiator) => initiator,
            unset => {
                run(Command::new("modprobe").arg("-a").args(iscsi::MODULES))?;
                unset.insert(Initiator::configure(&disk)?)
            }
        };
        initiator.aim(Leader::new(config.boot_services, config.node, config.key).login()?)?;
        let began = Instant::now();
        let volume = loop {
            match initiator.reach()? {
                Some(volume) => break volume,
                None if began.elapsed() >= LOGIN_MAX => return Err(io::Error::other(initiator.why_not())),
                None => std::thread::sleep(LOOK_EVERY),
            }
        };
        let (mut kernel, mut initrd) = (kexec::file_in_memory("kernel")?, kexec::file_in_memory("initrd")?);
        let files = boot_files::load(&volume.node(), volume.sectors()?, [&mut kernel, &mut initrd])?;
        // Archives that follow each other begin at multiples of 4 (the kernel's `early-userspace/buffer-format.rst`).
        let length = initrd.metadata()?.len();
        let mut own = Vec::from_iter((length..length.next_multiple_of(4)).map(|_| 0));
        own.extend(archive(&self.own_files(&files)?));
        initrd.write_all(&own)?;
        kexec::load(&kernel, Some(&initrd), &arguments(&files.args, &text("/proc/cmdline")?))
    }

    /// The network cards get the names that the system knows, slot by slot.
    fn own_files(&self, files: &BootFiles) -> io::Result<Vec<(String, String)>> {
        let link = |(name, (_, mac)): (&String, (String, String))| {
            let rule = format!("[Match]\nPermanentMACAddress={mac}\n[Link]\nName={name}\n");
            (format!("{LINKS}/{LINK_PREFIX}{}.link", mac.replace(':', "")), rule)
        };
        let own = [
            (CONFIG, settings::self_contained(&self.config)?),
            (LAYOUT, serde_json::to_string(&files.layout)?),
        ];
        let links = files.nics.iter().zip(boot_files::nics()).map(link);
        Ok(own.into_iter().map(|(path, content)| (path.to_owned(), content)).chain(links).collect())
    }
}

/// The system's command line, with this machine's addresses and console.
fn arguments(system: &str, standby: &str) -> String {
    let is_network = |word: &&str| ["ip=", "BOOTIF=", "ifname="].iter().any(|key| word.starts_with(key));
    let is_loaders =
        |word: &&str| ["BOOT_IMAGE=", "initrd=", "ha.disk="].iter().any(|key| word.starts_with(key));
    let is_console = |word: &&str| word.starts_with("console=");
    let own = Vec::from_iter(standby.split_whitespace().filter(|word| is_network(word) || is_console(word)));
    let is_replaced = |word: &&str| is_network(word) || is_console(word) && own.iter().any(is_console);
    let kept = system.split_whitespace().filter(|word| !is_replaced(word) && !is_loaders(word));
    Vec::from_iter(own.iter().copied().chain(kept)).join(" ")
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
