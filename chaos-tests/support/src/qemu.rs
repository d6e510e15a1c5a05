//! The command line of a machine in QEMU: x86-64, without acceleration, and with no device that is not asked for.
//!
//! Why it exists: every rig in Rust emulates the same machine. What it never does: start it. The emulated rack does that for most
//! rigs, and adds a monitor and a serial port for the BMC.

use std::path::PathBuf;

const PROGRAM: &str = "qemu-system-x86_64";

#[derive(Clone, Debug)]
pub struct Machine {
    pub memory_mib: u32,
    /// A processor model with its flags, as `-cpu` takes it; `None` for QEMU's default.
    pub cpu: Option<&'static str>,
    pub boot_order: BootOrder,
    /// In the order of their PCI slots, from which the guest takes their names.
    pub cards: Vec<Card>,
    /// The MTU that all cards announce to the guest.
    pub mtu: Option<u16>,
    /// In the PCI slots after the cards.
    pub disks: Vec<Disk>,
    /// A file with further options, which QEMU reads at each start.
    pub config_file: Option<PathBuf>,
    /// Whether the first serial port is QEMU's standard input and output.
    pub serial_on_stdio: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum BootOrder {
    Network,
    NetworkThenDisk,
    DiskThenNetwork,
}

/// A virtio network card.
#[derive(Clone, Debug)]
pub struct Card {
    pub mac: String,
    pub network: Network,
    /// Whether it has iPXE, with which the firmware can boot from it.
    pub has_boot_rom: bool,
}

#[derive(Clone, Debug)]
pub enum Network {
    /// QEMU's user network, in which 10.0.2.2 is the host's loopback. Its DHCP server offers `boot_url`. At most one for each machine.
    User { boot_url: String },
    /// A tap device that exists already.
    Tap { name: String },
}

/// A raw image. Writes are not synced to the host's disk.
#[derive(Clone, Debug)]
pub struct Disk {
    /// Unique in its machine. An NVMe disk has it as its serial number.
    pub name: &'static str,
    pub file: PathBuf,
    pub bus: Bus,
}

#[derive(Clone, Copy, Debug)]
pub enum Bus {
    Virtio,
    Scsi,
    Nvme,
}

impl Machine {
    /// A machine without disks that boots from the network.
    pub fn new(memory_mib: u32, cards: Vec<Card>) -> Machine {
        Machine {
            memory_mib,
            cpu: None,
            boot_order: BootOrder::Network,
            cards,
            mtu: None,
            disks: vec![],
            config_file: None,
            serial_on_stdio: false,
        }
    }

    /// The program, then its arguments.
    pub fn command_line(&self) -> Vec<String> {
        let mut options = vec![
            ("-machine", "q35,graphics=off".to_owned()),
            ("-accel", "tcg".to_owned()),
            ("-display", "none".to_owned()),
            ("-m", self.memory_mib.to_string()),
            ("-boot", self.boot_order.drive_letters().to_owned()),
        ];
        if let Some(cpu) = self.cpu {
            options.push(("-cpu", cpu.to_owned()));
        }
        if self.serial_on_stdio {
            options.push(("-serial", "stdio".to_owned()));
        }
        if let Some(file) = &self.config_file {
            options.push(("-readconfig", file.display().to_string()));
        }
        if let Some(mtu) = self.mtu {
            options.push(("-global", format!("virtio-net-pci.host_mtu={mtu}")));
        }

        options.extend(self.cards.iter().flat_map(Card::options));
        options.extend(self.disks.iter().flat_map(Disk::options));

        let mut words = vec![PROGRAM.to_owned(), "-nodefaults".to_owned()];
        for (option, value) in options {
            words.extend([option.to_owned(), value]);
        }
        words
    }
}

impl BootOrder {
    fn drive_letters(self) -> &'static str {
        match self {
            BootOrder::Network => "n",
            BootOrder::NetworkThenDisk => "nc",
            BootOrder::DiskThenNetwork => "cn",
        }
    }
}

impl Card {
    /// A card in QEMU's user network that boots from `boot_url`.
    pub fn booting_from(boot_url: &str, mac: &str) -> Card {
        let network = Network::User { boot_url: boot_url.to_owned() };
        Card { mac: mac.to_owned(), network, has_boot_rom: true }
    }

    fn options(&self) -> [(&'static str, String); 2] {
        let (id, backend) = match &self.network {
            Network::User { boot_url } => ("n", format!("user,id=n,bootfile={boot_url}")),
            Network::Tap { name } => {
                (name.as_str(), format!("tap,id={name},ifname={name},script=no,downscript=no,vnet_hdr=off"))
            }
        };

        let rom = if self.has_boot_rom { "" } else { ",romfile=" };
        [("-netdev", backend), ("-device", format!("virtio-net-pci,netdev={id},mac={}{rom}", self.mac))]
    }
}

impl Disk {
    fn options(&self) -> Vec<(&'static str, String)> {
        let (name, file) = (self.name, self.file.display());
        let devices = match self.bus {
            Bus::Virtio => vec![format!("virtio-blk-pci,drive={name}")],
            Bus::Scsi => vec!["virtio-scsi-pci".to_owned(), format!("scsi-hd,drive={name}")],
            Bus::Nvme => vec![format!("nvme,serial={name},drive={name}")],
        };

        let mut options = vec![("-drive", format!("if=none,id={name},format=raw,cache=unsafe,file={file}"))];
        options.extend(devices.into_iter().map(|device| ("-device", device)));
        options
    }
}
