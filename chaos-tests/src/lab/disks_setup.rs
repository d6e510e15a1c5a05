//! A lab whose instance is Debian on a local disk: the machines' disks, and what the storage host needs for the copy.
//!
//! Why it exists: `disks` has the trials. What it never does: talk to a member.

use super::guest::agent_config;
use super::lab::OUTSIDE;
use super::{Layout, MACHINES, at, documents, ledger};
use crate::demo::DemoError;
use crate::demo::error::system;
use crate::demo::process::run;
use crate::rack::description::MachineDescription;
use clap::ValueEnum;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

/// What makes the instance's initial RAM disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Generator {
    InitramfsTools,
    Dracut,
}

/// What a lab with local disks is made of.
#[derive(Clone, Copy, Debug)]
pub struct LocalDisks {
    pub generator: Generator,
    /// Of node-1's disk.
    pub mib: u64,
    /// web-2 is the same system on a network volume, for comparison.
    pub with_peer: bool,
}

/// The least that holds the system and 100 MiB of changes.
pub const DISK_MIB: u64 = 432;
/// By how much a spare's disk is larger.
const SPARE_EXTRA_MIB: u64 = 168;
/// Where the ledger's partition starts, on a disk and on its copy.
const LEDGER_AT: u64 = 1 << 20;

pub(super) fn layout(disks: LocalDisks) -> Layout {
    Layout {
        instances: 1 + u8::from(disks.with_peer),
        volume_bytes: DISK_MIB << 20,
        local_disks: Some(disks),
        ask_every: std::time::Duration::from_millis(500),
        ..OUTSIDE
    }
}

pub(super) fn disk_file(lab: &Path, machine: u8) -> PathBuf {
    lab.join(format!("rack/disk-{machine}.img"))
}

/// Further words of a machine's emulator. The spares have another kind of disk than node-1, and start from the network first.
pub(super) fn emulator(lab: &Path, machine: u8) -> Vec<String> {
    let (order, device) = if machine == 1 { ("cn", "virtio-blk-pci") } else { ("nc", "nvme,serial=local") };
    let drive =
        format!("if=none,id=local,format=raw,cache=unsafe,file={}", disk_file(lab, machine).display());
    let device = format!("{device},drive=local");
    Vec::from(
        [
            "-global",
            "virtio-net-pci.host_mtu=9000",
            "-m",
            "768",
            "-boot",
            order,
            "-drive",
            &drive,
            "-device",
            &device,
        ]
        .map(str::to_owned),
    )
}

/// Installs Debian on node-1's disk, and on web-2's `volume` if there is a peer. The other disks are blank.
///
/// Returns what web-2 starts from the network, by name.
pub(super) fn install(
    lab: &Path,
    disks: LocalDisks,
    agent: &Path,
    machines: &[MachineDescription],
    volume: &Path,
) -> Result<Vec<(String, Vec<u8>)>, DemoError> {
    (2..=MACHINES).try_for_each(|machine| wipe(lab, disks, machine))?;
    let configs = lab.join("rack/agents");
    for (number, machine) in (1..).zip(machines) {
        let write = |()| {
            std::fs::write(
                configs.join(format!("node-{number}.toml")),
                agent_config(number, machine, layout(disks)),
            )
        };
        std::fs::create_dir_all(&configs)
            .and_then(write)
            .map_err(system("write the agents' configuration"))?;
    }
    let build = |config: &Path, generator: &str, args: &str, image: &Path, mib: u64| {
        let mut build = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/debian/build"));
        build.arg(lab.with_file_name("debian")).args([agent, config]).args([generator, args]);
        run(build.arg(image).arg(mib.to_string()), None)
    };
    let args = format!(
        "{} {} BOOTIF=01-{}",
        documents::KERNEL_ARGS,
        kernel_args(1),
        at::boot_mac(1).replace(':', "-")
    );
    let generator = crate::command::word(&disks.generator);
    build(&configs.join("node-1.toml"), &generator, &args, &disk_file(lab, 1), disks.mib)?;
    if !disks.with_peer {
        return Ok(vec![]);
    }
    let image = lab.join("rack/debian");
    build(&configs, "iscsi", "", &image, DISK_MIB)?;
    // tgt may have the volume open.
    let copy = |mut to: File| std::io::copy(&mut File::open(&image)?, &mut to);
    File::options().write(true).open(volume).and_then(copy).map_err(system("write web-2's volume"))?;
    let read = |part: &str| {
        let bytes =
            std::fs::read(image.with_extension(part)).map_err(system(format!("read web-2's {part}")))?;
        Ok((format!("debian.{part}"), bytes))
    };
    ["vmlinuz", "initrd"].into_iter().map(read).collect()
}

/// What Debian needs on its kernel's command line, wherever it starts from.
pub(super) fn kernel_args(instance: u8) -> String {
    let (mac, address) = (at::instance_mac(instance), at::instance(instance));
    format!("systemd.show_status=1 unknown_nmi_panic lab.mac={mac} lab.address={address}/24")
}

/// As an operator does before a node becomes a spare again.
pub(super) fn wipe(lab: &Path, disks: LocalDisks, machine: u8) -> Result<(), DemoError> {
    let file = disk_file(lab, machine);
    let wiped = File::create(&file).and_then(|disk| disk.set_len((disks.mib + SPARE_EXTRA_MIB) << 20));
    wiped.map_err(system(format!("wipe {}", file.display())))
}

/// The ledger's partition of a disk, or of its copy.
pub(super) fn read_ledger(file: &Path) -> Result<Vec<u8>, DemoError> {
    let mut bytes = vec![];
    let read = File::open(file).and_then(|mut disk| {
        disk.seek(SeekFrom::Start(LEDGER_AT))?;
        disk.take(ledger::VOLUME_BYTES).read_to_end(&mut bytes)
    });
    read.map(|_| bytes).map_err(system(format!("read {}", file.display())))
}
