//! The disks and firmware of a lab whose instance is Debian on a local disk.

use crate::lab::guest::{self, agent_config};
use crate::lab::lab::OUTSIDE;
use crate::lab::{Layout, MACHINES, at, documents};
use clap::ValueEnum;
use demo::harness::error::{HarnessError, system};
use demo::harness::process::run;
use demo::rack::description::MachineDescription;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use test_support::qemu::{BootOrder, Bus, Disk, Machine};

/// How the server is laid out. All are made of Debian 12's packages; all but the first start by UEFI, with Secure Boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Install {
    /// Plain partitions, BIOS
    Debian,
    /// Ubuntu Server's layout: LVM, initramfs-tools, systemd-networkd; and an expendable second disk
    Ubuntu,
    /// The same with the root file system in LUKS, and a key file
    Encrypted,
    /// RHEL's layout: LVM, XFS, dracut; and a protected second disk
    Rhel,
    /// Hetzner's layout: RAID 1 on two disks, ifupdown
    Hetzner,
}

impl Install {
    /// Installs its packages beside the directory `lab`, unless they are there.
    ///
    /// # Errors
    /// [`HarnessError`] with what the script said.
    pub fn fetch(self, lab: &Path) -> Result<(), HarnessError> {
        run(&mut self.script("base", lab), None)
    }

    /// One of `chaos-tests/system/lab/debian`, with its first two arguments.
    fn script(self, name: &str, lab: &Path) -> Command {
        let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../lab/debian").join(name));
        script.arg(packages(lab)).arg(demo::harness::command::word(&self));
        script
    }

    /// The least that holds the system, and 100 MiB of changes or a second kernel.
    pub fn disk_mib(self) -> u64 {
        match self {
            Install::Debian => 480,
            Install::Ubuntu | Install::Encrypted | Install::Hetzner => 860,
            Install::Rhel => 960,
        }
    }

    /// In bytes, as `chaos-tests/system/lab/debian/build` places it.
    pub(super) fn ledger_at(self) -> u64 {
        if self == Install::Debian { 1 << 20 } else { 234 << 20 }
    }

    /// How much of the second disk is mirrored.
    pub(super) fn protected_further_mib(self) -> u64 {
        if self == Install::Rhel { 48 } else { 0 }
    }
}

/// What a lab with local disks is made of.
#[derive(Clone, Copy, Debug)]
pub struct LocalDisks {
    pub install: Install,
    /// Of node-1's disk.
    pub mib: u64,
    /// web-2 is the same system on a network volume, for comparison.
    pub with_peer: bool,
}

impl LocalDisks {
    pub(super) fn mirrored_mib(self) -> u64 {
        self.mib + self.install.protected_further_mib()
    }
}

#[derive(Clone, Copy)]
pub(super) enum Firmware {
    Bios,
    Uefi,
}

/// By how much a spare's disk is larger.
const SPARE_EXTRA_MIB: u64 = 168;
const SPARE_FURTHER_MIB: u64 = 64;
/// With these and a plain processor, Debian starts in half the time. QEMU translates a program anew for each address it is loaded at.
const FAST_EMULATION: &str = "norandmaps mitigations=off cryptomgr.notests";
/// As `chaos-tests/system/lab/debian/build` places the EFI partition.
const EFI_AT: u64 = 1 << 20;
const EFI_BYTES: usize = 40 << 20;
const OVMF: &str = "/usr/share/OVMF";

pub(super) fn layout(disks: LocalDisks) -> Layout {
    Layout {
        instances: 1 + u8::from(disks.with_peer),
        volume_bytes: disks.install.disk_mib() << 20,
        local_disks: Some(disks),
        ask_every: std::time::Duration::from_millis(500),
        ..OUTSIDE
    }
}

fn packages(lab: &Path) -> PathBuf {
    lab.with_file_name("debian")
}

pub(super) fn disk_file(lab: &Path, machine: u8) -> PathBuf {
    lab.join(format!("rack/disk-{machine}.img"))
}

pub(super) fn further_file(lab: &Path, machine: u8) -> PathBuf {
    disk_file(lab, machine).with_extension("img.further")
}

fn firmware_file(lab: &Path, machine: u8) -> PathBuf {
    lab.join(format!("rack/firmware-{machine}.cfg"))
}

/// The machine of this number, with its disks. The spares have another kind of disk than node-1, and start from the network first.
pub(in crate::lab) fn machine(lab: &Path, install: Install, number: u8) -> Machine {
    let (boot_order, bus) = match (number, install) {
        (1, Install::Debian) => (BootOrder::DiskThenNetwork, Bus::Virtio),
        (1, _) => (BootOrder::DiskThenNetwork, Bus::Scsi),
        _ => (BootOrder::NetworkThenDisk, Bus::Nvme),
    };
    let disks = vec![
        Disk { name: "local", file: disk_file(lab, number), bus },
        Disk { name: "further", file: further_file(lab, number), bus: Bus::Nvme },
    ];

    Machine {
        memory_mib: 768,
        cpu: Some("qemu64,-svm,+rdrand"),
        boot_order,
        mtu: Some(9000),
        disks,
        config_file: Some(firmware_file(lab, number)),
        ..guest::machine(number)
    }
}

/// For the machine's next start. UEFI begins with no boot entries, and with Microsoft's keys.
pub(super) fn set_firmware(lab: &Path, machine: u8, firmware: Firmware) -> Result<(), HarnessError> {
    let file = firmware_file(lab, machine);
    let text = match firmware {
        Firmware::Bios => String::new(),
        Firmware::Uefi => {
            let variables = file.with_extension("fd");
            fs::copy(Path::new(OVMF).join("OVMF_VARS_4M.ms.fd"), &variables)
                .map_err(system("copy the variables of UEFI (apt-get install ovmf)"))?;
            // Without the network card's ROM: with it, the firmware can hang when the kernel takes over.
            format!(
                "[global]\ndriver = \"virtio-net-pci\"\nproperty = \"romfile\"\nvalue = \"\"\n\
                 [global]\ndriver = \"cfi.pflash01\"\nproperty = \"secure\"\nvalue = \"on\"\n\
                 [drive]\nif = \"pflash\"\nformat = \"raw\"\nreadonly = \"on\"\nfile = \"{OVMF}/OVMF_CODE_4M.ms.fd\"\n\
                 [drive]\nif = \"pflash\"\nformat = \"raw\"\nfile = \"{}\"\n",
                variables.display()
            )
        }
    };
    fs::write(&file, text).map_err(system(format!("write {}", file.display())))
}

/// Installs Debian with `agent` on node-1's disk, and on web-2's `volume` if there is a peer. The other disks are blank.
///
/// Returns the files that the machines fetch, by name.
pub(in crate::lab) fn install(
    lab: &Path,
    disks: LocalDisks,
    agent: &Path,
    machines: &[MachineDescription],
    volume: &Path,
) -> Result<Vec<(String, Vec<u8>)>, HarnessError> {
    (1..=MACHINES).try_for_each(|machine| wipe(lab, disks, machine))?;
    let configs = lab.join("rack/agents");
    for (number, machine) in (1..).zip(machines) {
        let (file, config) =
            (configs.join(format!("node-{number}.toml")), agent_config(number, machine, layout(disks)));
        fs::create_dir_all(&configs)
            .and_then(|()| fs::write(file, config))
            .map_err(system("write the agents' configuration"))?;
    }
    let build = |config: &Path, args: &str, image: &Path, mib: u64| {
        let mut build = disks.install.script("build", lab);
        build.args([agent, config]).arg(args);
        run(build.arg(image).arg(mib.to_string()), None)
    };
    // With dracut, the command line may name no MAC: a spare that restarts has it too.
    let network = if disks.install == Install::Rhel {
        "ip=enp0s1:dhcp".to_owned()
    } else {
        format!("BOOTIF=01-{}", at::boot_mac(1).replace(':', "-"))
    };
    let args = format!("{} {} {network}", documents::KERNEL_ARGS, kernel_args(1));
    build(&configs.join("node-1.toml"), &args, &disk_file(lab, 1), disks.mib)?;
    if disks.install != Install::Debian {
        set_firmware(lab, 1, Firmware::Uefi)?;
    }
    let mut served = vec![("upgrade.deb", packages(lab).join("upgrade.deb"))];
    if disks.with_peer {
        let image = lab.join("rack/debian");
        build(&configs, "", &image, disks.install.disk_mib())?;
        // tgt may have the volume open.
        let copy = |mut to: File| std::io::copy(&mut File::open(&image)?, &mut to);
        File::options().write(true).open(volume).and_then(copy).map_err(system("write web-2's volume"))?;
        served.extend([
            ("debian.vmlinuz", image.with_extension("vmlinuz")),
            ("debian.initrd", image.with_extension("initrd")),
        ]);
    }
    let read = |(name, file): (&str, PathBuf)| {
        Ok((name.to_owned(), fs::read(&file).map_err(system(format!("read {}", file.display())))?))
    };
    served.into_iter().map(read).collect()
}

/// What Debian needs on its kernel's command line, wherever it starts from.
pub(in crate::lab) fn kernel_args(instance: u8) -> String {
    let (mac, address) = (at::instance_mac(instance), at::instance(instance));
    format!("{FAST_EMULATION} systemd.show_status=1 unknown_nmi_panic lab.mac={mac} lab.address={address}/24")
}

/// Leaves node-1 of [`Install::Hetzner`] with the second member of its RAID 1, in the place of the first, and a blank replacement.
/// That member gets the EFI partition, which an owner would have copied beforehand.
pub(super) fn remove_first_disk(lab: &Path, disks: LocalDisks) -> Result<(), HarnessError> {
    let (first, second) = (disk_file(lab, 1), further_file(lab, 1));
    let replace = || {
        let mut efi_partition = vec![0; EFI_BYTES];
        File::open(&first)?.read_exact_at(&mut efi_partition, EFI_AT)?;
        File::options().write(true).open(&second)?.write_all_at(&efi_partition, EFI_AT)?;

        fs::rename(&second, &first)?;
        File::create(&second)?.set_len(disks.mib << 20)
    };

    replace().map_err(system("remove node-1's first disk"))?;
    set_firmware(lab, 1, Firmware::Uefi)
}

/// As an operator does before a node becomes a spare again. Only BIOS starts the lab's machines from the network.
pub(in crate::lab) fn wipe(lab: &Path, disks: LocalDisks, machine: u8) -> Result<(), HarnessError> {
    let blank = [
        (disk_file(lab, machine), disks.mib + SPARE_EXTRA_MIB),
        (further_file(lab, machine), SPARE_FURTHER_MIB),
    ];
    for (file, mib) in blank {
        let wiped = File::create(&file).and_then(|disk| disk.set_len(mib << 20));
        wiped.map_err(system(format!("wipe {}", file.display())))?;
    }
    set_firmware(lab, machine, Firmware::Bios)
}
