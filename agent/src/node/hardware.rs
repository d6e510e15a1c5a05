//! Detects this node's hardware from the kernel's files, without external tools.
//!
//! Hand-written inventories go out of date, and a memory module may fail. `ha-agent inventory` prints a table to paste into the node's
//! document, and the declared hardware is compared with the detected one.
//! Detection queries no device, runs no program and needs no privilege. Anything unreadable is omitted with a remark. It reads below a
//! given root directory, so that tests can supply a fake one.
//!
//! The files are those of the kernel's ABI documents (Documentation/ABI): stable/sysfs-block,
//! stable/sysfs-class-infiniband, testing/sysfs-class-net, testing/sysfs-devices-memory,
//! testing/sysfs-devices-system-cpu; and of PCI/sysfs-pci.rst.

mod traits;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
pub use traits::least_important;
use vocabulary::{
    BootMode, Bytes, CAPABILITY_LINES_MAX, CAPABILITY_TEXT_MAX, CPUS_MAX, Capabilities, DiskKind, Disks,
    Gpus, MachineId, Nics, PciId, Rdma, Speed,
};

/// Delay before the second scan. By then, members that ignored the first inventory have received a heartbeat of this boot.
const SECOND_SCAN_AFTER: Duration = Duration::from_secs(30);
/// Interval between later scans. Shorter: more redundant datagrams. Longer: a failed disk is reported later.
const SCAN_EVERY: Duration = Duration::from_secs(300);
/// Maximum bytes read from a file. Only `/proc/cpuinfo` is longer, and its first CPU entry is enough.
const FILE_MAX: u64 = 16_384;
/// Maximum entries read from one directory. The largest lists the memory blocks: 4 TiB in blocks of 128 MiB.
const ENTRIES_MAX: usize = 32_768;
/// Linux counts 512-byte sectors, whatever the disk's sector size (include/linux/types.h on `sector_t`).
const SECTOR: u64 = 512;
const GB: u64 = 1_000_000_000;
const GIB: u64 = 1 << 30;
/// PCI vendors of the BMC display that every server has: ASPEED, Matrox. These do not count as GPUs.
const BMC_DISPLAYS: [u16; 2] = [0x1a03, 0x102b];
/// Huawei's BMC display (Linux's hibmc driver). Matched by vendor and device, because the vendor also makes accelerators.
const IBMC_DISPLAY: (u16, u16) = (0x19e5, 0x1711);
/// `ARPHRD_ETHER` (include/uapi/linux/if_arp.h).
const ETHERNET: &str = "1";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// The hardware in the format of a node's document.
    pub capabilities: Capabilities,
    /// Notes for the operator about hardware that exists but could not be read.
    pub remarks: Vec<String>,
}

impl Hardware {
    /// Reads the files under `root` (`/` except in tests). `cpu_arch` is the architecture that this program was built for.
    pub fn scan(root: &Path, cpu_arch: &str) -> Self {
        let mut remarks = vec![];
        let disks = disks(root);
        let capabilities = Capabilities {
            traits: traits::detect(root, cpu_arch, &disks),
            cpu_arch: tidy(cpu_arch),
            cpu_model: cpu_model(root),
            cpus: text(&root.join("sys/devices/system/cpu/online"))
                .and_then(|list| count_of(&list))
                .filter(|cpus| *cpus <= CPUS_MAX),
            memory: memory(root, &mut remarks),
            disks,
            nics: nics(root, &mut remarks),
            gpus: gpus(root),
            boot_mode: boot_mode(root, cpu_arch),
            firmware: text(&root.join("sys/class/dmi/id/bios_version")).and_then(|version| tidy(&version)),
            ..Capabilities::default()
        };
        Hardware { capabilities, remarks }
    }

    /// Scans periodically in its own thread: reading a driver's files may block, and heartbeats must not.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn spawn_scanner(cpu_arch: &'static str) -> io::Result<Receiver<Hardware>> {
        let (sender, receiver) = sync_channel(1);
        let work = move || {
            let mut pause = SECOND_SCAN_AFTER;
            // Ends when the receiver is dropped.
            while sender.send(Hardware::scan(Path::new("/"), cpu_arch)).is_ok() {
                std::thread::sleep(pause);
                pause = SCAN_EVERY;
            }
        };
        std::thread::Builder::new().name("hardware".into()).spawn(work)?;
        Ok(receiver)
    }

    /// The `[node.capabilities]` table, to be pasted below a node's other keys.
    pub fn to_document(&self) -> String {
        let has = &self.capabilities;
        let mut lines: Vec<String> = self.remarks.iter().map(|remark| format!("# {remark}")).collect();
        lines.push("[node.capabilities]".to_owned());
        let mut line = |key: &str, value: Option<String>| {
            lines.extend(value.map(|value| format!("{key} = {value}")));
        };
        line("cpu_arch", has.cpu_arch.as_deref().map(quoted));
        line("cpu_model", has.cpu_model.as_deref().map(quoted));
        line("cpus", has.cpus.map(|cpus| cpus.to_string()));
        line("memory", has.memory.map(|memory| quoted(&memory.to_string())));
        let disk = |disks: &Disks| {
            let kind = match disks.kind {
                DiskKind::Hdd => "hdd",
                DiskKind::Ssd => "ssd",
                DiskKind::Nvme => "nvme",
            };
            format!("{{ type = \"{kind}\", size = \"{}\", count = {} }}", disks.size, disks.count)
        };
        line("disks", list(has.disks.iter().map(disk)));
        let nic = |nics: &Nics| {
            let rdma = match nics.rdma {
                None => "",
                Some(Rdma::Infiniband) => ", rdma = \"infiniband\"",
                Some(Rdma::Roce) => ", rdma = \"roce\"",
            };
            format!("{{ speed = \"{}\", count = {}{rdma} }}", nics.speed, nics.count)
        };
        line("nics", list(has.nics.iter().map(nic)));
        let gpu = |gpus: &Gpus| format!("{{ pci = \"{}\", count = {} }}", gpus.pci, gpus.count);
        line("gpus", list(has.gpus.iter().map(gpu)));
        line("boot_mode", has.boot_mode.map(|mode| quoted(&mode.to_string())));
        line("firmware", has.firmware.as_deref().map(quoted));
        line("traits", list(has.traits.iter().map(|word| quoted(&word.to_string()))));
        lines.join("\n") + "\n"
    }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<String> = items.collect();
    match items.as_slice() {
        [] => None,
        [one] => Some(format!("[{one}]")),
        several => Some(format!("[\n  {},\n]", several.join(",\n  "))),
    }
}

fn cpu_model(root: &Path) -> Option<String> {
    let info = text(&root.join("proc/cpuinfo"))?;
    let value = |line: &str| line.strip_prefix("model name")?.trim_start().strip_prefix(':').and_then(tidy);
    info.lines().find_map(value)
}

/// Counts the CPUs in a list such as `0-63,66`.
fn count_of(list: &str) -> Option<u32> {
    list.split(',').try_fold(0u32, |count, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u32, u32) = (first.parse().ok()?, last.parse().ok()?);
        count.checked_add(last.checked_sub(first)?.checked_add(1)?)
    })
}

/// The memory blocks give the installed size; `MemTotal` excludes what the kernel reserves at boot.
fn memory(root: &Path, remarks: &mut Vec<String>) -> Option<Bytes> {
    let folder = root.join("sys/devices/system/memory");
    let block = text(&folder.join("block_size_bytes"));
    let block = block.and_then(|hex| u64::from_str_radix(hex.trim_start_matches("0x"), 16).ok());
    let online = |path: &PathBuf| text(&path.join("state")).as_deref() == Some("online");
    let blocks = entries(&folder).iter().filter(|path| online(path)).count() as u64;
    if let Some(bytes) = block.and_then(|block| block.checked_mul(blocks)).filter(|bytes| *bytes > 0) {
        return Some(Bytes(bytes));
    }
    let info = text(&root.join("proc/meminfo"))?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"))?;
    let bytes = total.trim().parse::<u64>().ok()?.checked_mul(1024)?;
    remarks.push("memory excludes what the kernel reserves, because sysfs lists no memory blocks".to_owned());
    Some(Bytes(bytes / GIB * GIB)).filter(|bytes| bytes.0 > 0)
}

fn disks(root: &Path) -> Vec<Disks> {
    let mut found = BTreeMap::new();
    for path in entries(&root.join("sys/block")) {
        if let Some(kind) = disk_kind(&path)
            && let Some(sectors) = text(&path.join("size")).and_then(|size| size.parse::<u64>().ok())
            // Round to whole gigabytes: disks of the same nominal size differ by a few sectors.
            && let Some(size) = sectors.checked_mul(SECTOR).map(|bytes| bytes / GB * GB).filter(|size| *size > 0)
        {
            *found.entry((kind, Bytes(size))).or_insert(0) += 1;
        }
    }
    let disks = found.into_iter().map(|((kind, size), count)| Disks { kind, size, count });
    disks.take(CAPABILITY_LINES_MAX).collect()
}

/// The kind of a built-in disk. `None` for SAN volumes, BMC virtual media and other block devices.
fn disk_kind(path: &Path) -> Option<DiskKind> {
    let is = |file: &str| text(&path.join(file)).as_deref() == Some("1");
    let (name, sysfs_path) = (path.file_name()?.to_str()?, device_path(path));
    if is("hidden") || is("removable") {
        return None;
    }
    if name.starts_with("nvme") {
        // The transport of the controller, or of each path of a subsystem (`transport` in drivers/nvme/host/sysfs.c).
        let controllers = entries(&path.join("device")).into_iter().chain([path.join("device")]);
        let transports: Vec<String> = controllers.filter_map(|path| text(&path.join("transport"))).collect();
        let local = transports.iter().all(|transport| transport == "pcie");
        return (local && (!transports.is_empty() || sysfs_path.contains("/pci"))).then_some(DiskKind::Nvme);
    }
    // iSCSI disks are below a session, Fibre Channel disks below a remote port, and BMC virtual media below USB.
    let remote = ["/session", "/rport-", "/usb"].iter().any(|part| sysfs_path.contains(part));
    if !name.starts_with("sd") || remote {
        return None;
    }
    Some(if is("queue/rotational") { DiskKind::Hdd } else { DiskKind::Ssd })
}

fn nics(root: &Path, remarks: &mut Vec<String>) -> Vec<Nics> {
    let mut found = BTreeMap::new();
    let mut count = |port: &str, speed: Option<u64>, rdma: Option<Rdma>| match speed {
        Some(speed) => *found.entry((Speed(speed), rdma)).or_insert(0) += 1,
        None => {
            remarks.push(format!("{port} has no link, so its speed is unknown and it is left out of `nics`"));
        }
    };
    for path in entries(&root.join("sys/class/net")).iter().filter(|path| is_port(path)) {
        // Without a link, reading the speed gives -1 or an error.
        let speed = text(&path.join("speed")).and_then(|speed| speed.parse().ok()).filter(|speed| *speed > 0);
        count(&name_of(path), speed, offers_roce(path).then_some(Rdma::Roce));
    }
    for device in entries(&root.join("sys/class/infiniband")) {
        if device.join("device/physfn").exists() {
            continue;
        }
        for port in entries(&device.join("ports")) {
            if text(&port.join("link_layer")).as_deref() == Some("InfiniBand") {
                let name = format!("{} port {}", name_of(&device), name_of(&port));
                count(&name, infiniband_speed(&port), Some(Rdma::Infiniband));
            }
        }
    }
    let nics = found.into_iter().map(|((speed, rdma), count)| Nics { speed, count, rdma });
    nics.take(CAPABILITY_LINES_MAX).collect()
}

/// What tells this machine from a copy of its disk. A container has no ports, and is known by its other Ethernet links.
pub(crate) fn machine_id() -> MachineId {
    let board = text(Path::new("/sys/class/dmi/id/product_uuid")).unwrap_or_default();
    let mut links = entries(Path::new("/sys/class/net"));
    if links.iter().any(|link| is_port(link)) {
        links.retain(|link| is_port(link));
    } else {
        links.retain(|link| text(&link.join("type")).as_deref() == Some(ETHERNET));
    }

    let hash = |link: &PathBuf| {
        // A bond gives its own address to its ports.
        let address =
            text(&link.join("bonding_slave/perm_hwaddr")).or_else(|| text(&link.join("address")))?;
        let digest = blake3::hash(format!("{board} {address}").as_bytes());
        digest.as_bytes().first_chunk().copied().map(u32::from_le_bytes)
    };
    MachineId(links.iter().filter_map(hash).take(MachineId::PARTS_MAX).collect())
}

/// True for a port of a built-in network card. False for a bridge, virtual function, representor, radio or USB device.
fn is_port(path: &Path) -> bool {
    let port_name = text(&path.join("phys_port_name")).unwrap_or_default();
    let stands_for_another =
        port_name.starts_with("pf") && (port_name.contains("vf") || port_name.contains("sf"));
    path.join("device").exists()
        && text(&path.join("type")).as_deref() == Some(ETHERNET)
        && !["device/physfn", "wireless", "phy80211"].iter().any(|file| path.join(file).exists())
        && !device_path(path).contains("/usb")
        && !stands_for_another
}

/// Whether the NIC supports RoCE. A channel adapter over Ethernet is RoCE; an RNIC over Ethernet is iWARP (RDMA_NODE_RNIC is 2).
fn offers_roce(nic: &Path) -> bool {
    let over_ethernet = |port: &PathBuf| text(&port.join("link_layer")).as_deref() == Some("Ethernet");
    let is_adapter =
        |device: &PathBuf| text(&device.join("node_type")).is_some_and(|kind| kind.starts_with("1:"));
    let devices = entries(&nic.join("device/infiniband"));
    devices
        .iter()
        .filter(|device| is_adapter(device))
        .any(|device| entries(&device.join("ports")).iter().any(over_ethernet))
}

/// Converts a port's rate, such as `100 Gb/sec (4X EDR)`, to megabits a second. `None` without a link, because the port then reports the
/// slowest rate.
fn infiniband_speed(port: &Path) -> Option<u64> {
    text(&port.join("state")).filter(|state| state.ends_with("ACTIVE"))?;
    let rate = text(&port.join("rate"))?;
    let (number, _) = rate.split_once(" Gb/sec")?;
    format!("{number}Gbps").parse::<Speed>().ok().map(|speed| speed.0).filter(|speed| *speed > 0)
}

/// Display controllers (class 03) and processing accelerators (class 12), but no virtual functions.
fn gpus(root: &Path) -> Vec<Gpus> {
    let number =
        |path: &Path, file: &str| u32::from_str_radix(text(&path.join(file))?.strip_prefix("0x")?, 16).ok();
    let mut found = BTreeMap::new();
    for path in entries(&root.join("sys/bus/pci/devices")) {
        let is_gpu = number(&path, "class").is_some_and(|class| [0x03, 0x12].contains(&(class >> 16)));
        let id = |file: &str| number(&path, file).and_then(|id| u16::try_from(id).ok());
        if is_gpu
            && !path.join("physfn").exists()
            && let (Some(vendor), Some(device)) = (id("vendor"), id("device"))
            && !BMC_DISPLAYS.contains(&vendor)
            && (vendor, device) != IBMC_DISPLAY
        {
            *found.entry(PciId { vendor, device: Some(device) }).or_insert(0) += 1;
        }
    }
    found.into_iter().map(|(pci, count)| Gpus { pci, count }).take(CAPABILITY_LINES_MAX).collect()
}

/// `/sys/firmware/efi` exists after a UEFI boot. Otherwise the mode is BIOS, which only x86 machines have.
fn boot_mode(root: &Path, cpu_arch: &str) -> Option<BootMode> {
    let firmware = root.join("sys/firmware");
    match firmware.join("efi").exists() {
        true => Some(BootMode::Uefi),
        false => (firmware.exists() && cpu_arch == "x86_64").then_some(BootMode::Bios),
    }
}

/// The target of a class link in the sysfs device tree. Empty if the path is not a link.
fn device_path(path: &Path) -> String {
    fs::read_link(path).map(|target| target.to_string_lossy().into_owned()).unwrap_or_default()
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The sorted entries of a directory. Empty if it does not exist.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return vec![] };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).take(ENTRIES_MAX).collect();
    paths.sort();
    paths
}

/// The trimmed beginning of a file. `None` if it is unreadable or empty.
fn text(path: &Path) -> Option<String> {
    let mut bytes = vec![];
    File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes)).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|text| !text.is_empty())
}

/// Normalizes a text for use in a capability: one line, single spaces, limited length.
fn tidy(text: &str) -> Option<String> {
    let words: Vec<&str> =
        text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty()).collect();
    let mut tidy = words.join(" ");
    tidy.truncate(tidy.floor_char_boundary(CAPABILITY_TEXT_MAX));
    Some(tidy).filter(|tidy| !tidy.is_empty())
}

#[cfg(test)]
mod tests;
