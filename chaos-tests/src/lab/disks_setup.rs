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

/// A spare's disk is larger than the one that `lab/debian/build` makes.
const SPARE_DISK_BYTES: u64 = 600 << 20;
/// Where the ledger's partition starts, on a disk and on its copy.
const LEDGER_AT: u64 = 1 << 20;

pub(super) fn layout(generator: Generator) -> Layout {
    Layout {
        instances: 1,
        local_disks: Some(generator),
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

/// Installs Debian on node-1's disk. The others are blank.
pub(super) fn install(
    lab: &Path,
    generator: Generator,
    agent: &Path,
    first: &MachineDescription,
) -> Result<(), DemoError> {
    (2..=MACHINES).try_for_each(|machine| wipe(lab, machine))?;
    let config = lab.join("rack/agent-1.toml");
    std::fs::write(&config, agent_config(1, first, layout(generator)))
        .map_err(system(format!("write {}", config.display())))?;
    let args = format!(
        "{} systemd.show_status=1 BOOTIF=01-{} lab.mac={} lab.address={}/24",
        documents::KERNEL_ARGS,
        at::boot_mac(1).replace(':', "-"),
        at::instance_mac(1),
        at::instance(1)
    );
    let mut build = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/debian/build"));
    build
        .arg(lab.with_file_name("debian"))
        .args([agent, &config])
        .args([crate::command::word(&generator), args])
        .arg(disk_file(lab, 1));
    run(&mut build, None)
}

/// As an operator does before a node becomes a spare again.
pub(super) fn wipe(lab: &Path, machine: u8) -> Result<(), DemoError> {
    let file = disk_file(lab, machine);
    let wiped = File::create(&file).and_then(|disk| disk.set_len(SPARE_DISK_BYTES));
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
