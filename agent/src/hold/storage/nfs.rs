//! NFS exports. The mount itself connects, so this only checks that the server is reachable, and finds who has an export mounted.

use super::cache::Cache;
use super::portal::Portal;
use super::{DeviceUse, MountSource, StorageError};
use crate::hold::system::mounts::{self, MountTable};
use crate::node::program;
use nix::sys::stat::makedev;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The kernel's NFS file systems, mounted or not: `NV SERVER PORT DEV FSID FSC`.
const VOLUMES: &str = "/proc/fs/nfsfs/volumes";
/// How long the mounts of other namespaces are kept. Lower: all processes are searched more often. Higher: a stray is reported later.
const NAMESPACES_KEPT_FOR: Duration = Duration::from_secs(4);

/// The mount table of each mount namespace, with one of its processes.
type Namespaces = Arc<[(u32, MountTable)]>;

pub(super) fn connect(portal: Portal, path: &str) -> Result<MountSource, StorageError> {
    // Fail early if the server is unreachable: mount.nfs would keep trying for two minutes.
    portal.reach()?;
    Ok(MountSource { what: format!("{}:{path}", portal.bracketed()), is_block: false })
}

pub(super) fn recent_namespaces() -> Namespaces {
    static LAST: Cache<(), Namespaces> = Cache::new();
    LAST.get((), || (mounts::of_processes().into(), NAMESPACES_KEPT_FOR))
}

/// Finds a mount of the export in any mount namespace. `Err` if it may have open files after a lazy unmount.
///
/// `others` are the server's exports that are volumes too. A mount within one that lies below `path` belongs to that volume.
pub(super) fn find_use(
    portal: Portal,
    path: &str,
    others: &[&str],
    table: &MountTable,
    namespaces: impl FnOnce() -> Namespaces,
) -> Result<Option<DeviceUse>, StorageError> {
    let volumes = match fs::read_to_string(VOLUMES) {
        Ok(volumes) => volumes,
        // The kernel's NFS client is not loaded.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::kernel("read", Path::new(VOLUMES))(error)),
    };
    let (host, devices) = (portal.bracketed(), devices(portal, &volumes));
    let source = format!("{host}:{path}");

    let is_below = |other: &&&str| Path::new(other) != Path::new(path) && Path::new(other).starts_with(path);
    let nested = Vec::from_iter(others.iter().filter(is_below));

    let mount_point = |table: &MountTable| {
        // Also match by host name, because the name may now resolve to a different address than at mount time.
        let has_device = |device| devices.as_ref().is_ok_and(|it| it.contains(&device));
        let from_server = table.exports().filter(|it| it.host == host || has_device(it.device));
        let mut of_no_other =
            from_server.filter(|it| !nested.iter().any(|other| it.export.starts_with(other)));
        of_no_other.find(|it| it.export.starts_with(path)).map(|it| it.path)
    };
    if let Some(path) = mount_point(table) {
        return Ok(Some(DeviceUse::Mounted { source, path }));
    }

    let namespaces = namespaces();
    if let Some((pid, path)) = namespaces.iter().find_map(|(pid, table)| Some((*pid, mount_point(table)?))) {
        return Ok(Some(DeviceUse::MountedElsewhere { source, path, pid }));
    }

    let tables = || namespaces.iter().map(|(_, table)| table).chain([table]);
    let is_mounted = |device: &u64| tables().flat_map(MountTable::exports).any(|it| it.device == *device);
    if devices?.iter().all(is_mounted) {
        Ok(None)
    } else {
        Err(StorageError::UnmountedExportInUse(portal.host.to_owned()))
    }
}

/// The device number of each file system in `volumes` that is from this server.
fn devices(portal: Portal, volumes: &str) -> Result<Vec<u64>, StorageError> {
    let file_system = |line| match Vec::from_iter(str::split_whitespace(line))[..] {
        [_, server, _, device, ..] => {
            let (major, minor) = device.split_once(':')?;
            Some((server, makedev(major.parse().ok()?, minor.parse().ok()?)))
        }
        _ => None,
    };
    let all = Vec::from_iter(volumes.lines().filter_map(file_system));
    if all.is_empty() {
        return Ok(Vec::new());
    }

    let hex = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    };
    let servers = Vec::from_iter(portal.known_addresses()?.into_iter().map(hex));
    let from_server = all.into_iter().filter(|(server, _)| servers.iter().any(|it| it == server));
    Ok(from_server.map(|(_, device)| device).collect())
}

pub(super) fn lacks() -> Vec<String> {
    let module = program::load_module("nfs", VOLUMES).err();
    program::missing("mount.nfs").into_iter().chain(module).collect()
}
