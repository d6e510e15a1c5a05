//! NFS exports. The mount itself connects, so this only checks that the server is reachable and waits for the last user to finish.

use super::portal::Portal;
use super::{MountSource, retry};
use crate::disk::entries;
use crate::hold::system::program;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kernel's NFS file systems, mounted or not: `NV SERVER PORT DEV FSID FSC`.
const VOLUMES: &str = "/proc/fs/nfsfs/volumes";
/// How long to wait for the kernel to drop a file system, which may happen a moment after its last unmount.
const LINGER_MAX: Duration = Duration::from_millis(200);

pub(super) fn connect(portal: Portal, path: &str) -> Result<MountSource, String> {
    // Fail early if the server is unreachable: mount.nfs would keep trying for two minutes.
    portal.reach()?;
    Ok(MountSource { what: format!("{}:{path}", portal.bracketed()), is_block: false })
}

/// `Err` while the export is mounted in any mount namespace, or may have open files after a lazy unmount.
pub(super) fn expect_unused(portal: Portal, path: &str) -> Result<(), String> {
    let export = format!("{}:{path}", portal.bracketed());
    retry(LINGER_MAX, || {
        let (devices, mounts) = (devices(portal)?, mounts());
        // Also match by host name, because the name may now resolve to a different address than at mount time.
        let from_server = |it: &&NfsMount| it.host == portal.bracketed() || devices.contains(&it.device);
        let mut ours = mounts.iter().filter(from_server).filter(|it| it.path.starts_with(path));
        if let Some(NfsMount { pid, .. }) = ours.next() {
            return Err(format!("{export} is still mounted for process {pid}; see `findmnt --task {pid}`"));
        }
        // The kernel does not show which export an unmounted file system belongs to, so it may be ours.
        if devices.iter().any(|device| mounts.iter().all(|it| it.device != *device)) {
            return Err(format!(
                "an export of {} is unmounted but still in use; stop the processes that have its files open",
                portal.host
            ));
        }
        Ok(())
    })
}

/// `MAJOR:MINOR` of each file system that the kernel has from this server.
fn devices(portal: Portal) -> Result<Vec<String>, String> {
    let table = match fs::read_to_string(VOLUMES) {
        Ok(table) => table,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(format!("cannot read {VOLUMES}: {error}")),
    };
    let hex = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    };
    let servers = Vec::from_iter(portal.resolve()?.into_iter().map(hex));
    let device = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, server, _, device, ..] if servers.iter().any(|it| it == server) => Some(device.to_owned()),
        _ => None,
    };
    Ok(table.lines().filter_map(device).collect())
}

struct NfsMount {
    pid: u32,
    device: String,
    host: String,
    /// The exported path on the server.
    path: PathBuf,
}

/// The NFS mounts of every mount namespace that has a process.
fn mounts() -> Vec<NfsMount> {
    let (mut seen, mut mounts) = (BTreeSet::new(), Vec::new());
    for process in entries("/proc") {
        let Ok(pid) = super::block::file_name(&process).parse() else { continue };
        // Read the mounts once per namespace and root directory, because a process sees only the mounts below its root. A process that has
        // ended meanwhile has no mounts.
        let view = ["ns/mnt", "root"].map(|link| fs::read_link(process.join(link)).ok());
        if seen.contains(&view) {
            continue;
        }
        let Ok(table) = fs::read(process.join("mountinfo")) else { continue };
        seen.insert(view);
        mounts.extend(String::from_utf8_lossy(&table).lines().filter_map(|line| parse_mount(pid, line)));
    }
    mounts
}

/// A line of `mountinfo` (proc(5)).
fn parse_mount(pid: u32, line: &str) -> Option<NfsMount> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (kind, rest) = file_system.split_once(' ')?;
    let (host, path) = rest.split(' ').next()?.split_once(":/")?;
    let device = mount.split(' ').nth(2)?.to_owned();
    ["nfs", "nfs4"].contains(&kind).then(|| NfsMount {
        pid,
        device,
        host: host.to_owned(),
        path: Path::new("/").join(path),
    })
}

pub(super) fn lacks() -> Vec<String> {
    let module = program::load_module("nfs", VOLUMES).err();
    program::missing("mount.nfs").into_iter().chain(module).collect()
}
