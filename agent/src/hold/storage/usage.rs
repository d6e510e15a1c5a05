//! Finds out whether a volume is in use on this node, wherever it is mounted. Connects nothing, and starts no program but `drbdsetup`.
//!
//! The watch for strays, a release's proof and the start of a file system check all rest on this reading.

pub(super) mod raw_writers;

use super::block::BlockDevice;
use super::block::claims::{self, Claim, VolumeDevices};
use super::block::writers::Writers;
use super::portal::Portal;
use super::topology::Topology;
use super::{StorageError, StorageTarget, VolumeAccess, nfs};
use crate::hold::system::mounts::{self, MountTable};
use crate::hold::system::volume_links;
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;
use vocabulary::{DrbdResource, DrbdVolume};

/// The pauses between readings that find no user by name. udev's helpers claim a device for a moment, a child that another thread is
/// starting briefly shares the holder's descriptors, and the kernel drops an NFS file system a moment after its unmount.
const PAUSES: [Duration; 4] = [
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(75),
    Duration::from_millis(100),
];

/// What uses a volume on this node. `source` is a device, or `HOST:/PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceUse {
    /// In the holder's own mount namespace.
    Mounted {
        source: String,
        path: String,
    },
    /// In the mount namespace of the process `pid`.
    MountedElsewhere {
        source: String,
        path: String,
        pid: u32,
    },
    UnderLoop {
        device: PathBuf,
        upper: PathBuf,
    },
    /// It is part of a logical volume, a RAID array or the like.
    UnderDevice {
        device: PathBuf,
        upper: PathBuf,
    },
    /// A program writes to it without having claimed it.
    OpenForWriting {
        device: PathBuf,
        pid: u32,
    },
    /// The kernel does not show by what: a program, swap, or a mount that was detached lazily.
    Claimed {
        device: PathBuf,
    },
    /// Nothing has it open, but DRBD lets no other node write meanwhile.
    Promoted(DrbdResource),
}

impl fmt::Display for DeviceUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DeviceUse::Mounted { source, path } => {
                write!(f, "{source} is mounted at {path}; run `umount {}`", shell_word(path))
            }
            DeviceUse::MountedElsewhere { source, path, pid } => write!(
                f,
                "{source} is in use: it is mounted at {path} for process {pid}; end that process, or run `umount --namespace {pid} {}`",
                shell_word(path)
            ),
            DeviceUse::UnderLoop { device, upper } => {
                let (device, upper) = (device.display(), upper.display());
                write!(f, "{device} is in use by {upper}; unmount that, and run `losetup --detach {upper}`")
            }
            DeviceUse::UnderDevice { device, upper } => {
                let (device, upper) = (device.display(), upper.display());
                write!(
                    f,
                    "{device} is in use by {upper}; deactivate what `lsblk {device}` shows on top of it"
                )
            }
            DeviceUse::OpenForWriting { device, pid } => {
                write!(f, "{} is open for writing in process {pid}; end that process", device.display())
            }
            DeviceUse::Promoted(resource) => {
                write!(f, "DRBD resource {resource} is primary; run `drbdadm secondary {resource}`")
            }
            DeviceUse::Claimed { device } => {
                let device = device.display();
                write!(
                    f,
                    "{device} is in use by a program, as swap or by a detached mount; end what `fuser -vm {device}` or `lsblk {device}` shows"
                )
            }
        }
    }
}

/// Quotes a path that someone else has chosen, so that the advice can be pasted into a shell.
fn shell_word(path: &str) -> String {
    let is_plain = path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-+@:".contains(it));
    if is_plain { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

enum Reading {
    Unused,
    InUse(DeviceUse),
    /// The holder itself is checking or mounting this device.
    BeingMounted(PathBuf),
}

impl Reading {
    fn other_user(self) -> Option<DeviceUse> {
        match self {
            Reading::Unused | Reading::BeingMounted(_) => None,
            Reading::InUse(user) => Some(user),
        }
    }

    fn expect_unused(self) -> Result<(), StorageError> {
        match self {
            Reading::Unused => Ok(()),
            Reading::InUse(user) => Err(StorageError::InUse(user)),
            Reading::BeingMounted(device) => Err(StorageError::InUse(DeviceUse::Claimed { device })),
        }
    }
}

/// For each target, what uses it on this node. `Err` means that this cannot be told. `own` are the volumes of the node's instances.
///
/// The holder's own mount counts as a use. Its own check does not, and until the mount that follows, the device is not opened.
pub fn usage(
    targets: &[StorageTarget],
    own: &[StorageTarget],
    table: &MountTable,
) -> Vec<Result<Option<DeviceUse>, StorageError>> {
    let topology = Topology::recent();
    let exports = Exports::among(targets.iter().chain(own));

    let usage_of = |target: &StorageTarget| {
        let access = target.access()?;
        let first = match &access {
            VolumeAccess::Nfs(portal, path) => {
                nfs::find_use(*portal, path, exports.of(*portal), table, nfs::recent_namespaces)
                    .map(reading_of)
            }
            VolumeAccess::Session(_) | VolumeAccess::Attached(_) | VolumeAccess::Rbd(_) => {
                read_devices(&topology.devices(target, &access), &topology, table)
            }
            VolumeAccess::Drbd(volume) => return drbd_usage(target, volume, &topology),
        };

        match first {
            Ok(Reading::Unused | Reading::BeingMounted(_)) => Ok(None),
            Ok(Reading::InUse(mounted @ DeviceUse::Mounted { .. })) => Ok(Some(mounted)),
            // Anything else may rest on an old reading, or last only a moment.
            Ok(Reading::InUse(_)) | Err(_) => read_target(target, &access, &exports).map(Reading::other_user),
        }
    };
    targets.iter().map(usage_of).collect()
}

/// A primary counts as in use. A mount or another user is named first, because it must end before a demotion.
fn drbd_usage(
    target: &StorageTarget,
    volume: &DrbdVolume,
    recent: &Topology,
) -> Result<Option<DeviceUse>, StorageError> {
    let is_secondary = |topology: &Topology| topology.promoted_device(volume).map(|it| it.is_none());
    if is_secondary(recent) == Ok(true) || is_secondary(&Topology::fresh())? {
        return Ok(None);
    }

    let user = read_target(target, &VolumeAccess::Drbd(volume), &Exports::default())?.other_user();
    Ok(user.or_else(|| Some(DeviceUse::Promoted(volume.resource.clone()))))
}

/// For each target, a mount of its disk that the table shows. Opens no device, so it answers also while a disk does not.
pub fn visible_mounts(targets: &[StorageTarget], table: &MountTable) -> Vec<Option<DeviceUse>> {
    let topology = Topology::fresh();
    let mount_of = |target: &StorageTarget| {
        find_mount(&topology.devices(target, &target.access().ok()?), table)
            .map(DeviceMount::in_own_namespace)
    };
    targets.iter().map(mount_of).collect()
}

struct DeviceMount {
    number: u64,
    source: String,
    path: String,
}

impl DeviceMount {
    fn in_own_namespace(self) -> DeviceUse {
        DeviceUse::Mounted { source: self.source, path: self.path }
    }
}

/// A mount in `table` of any device that shares blocks with the volume.
fn find_mount(all: &[VolumeDevices], table: &MountTable) -> Option<DeviceMount> {
    all.iter().flat_map(|it| &it.overlapping).find_map(|(&number, node)| {
        Some(DeviceMount { number, path: table.path_of(number)?, source: node.display().to_string() })
    })
}

/// The paths of the NFS exports that are volumes, by their servers.
#[derive(Default)]
struct Exports<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> Exports<'a> {
    fn among(targets: impl Iterator<Item = &'a StorageTarget>) -> Self {
        let mut exports = Exports::default();
        for target in targets {
            if let Ok(VolumeAccess::Nfs(portal, path)) = target.access() {
                exports.0.entry(portal.host).or_default().push(path);
            }
        }
        exports
    }

    fn of(&self, server: Portal) -> &[&'a str] {
        self.0.get(server.host).map_or(&[], Vec::as_slice)
    }
}

/// `Ok` if nothing on this node can write to the target. Relies on no earlier reading. An export of the `neighbours` may lie
/// below the target's, and its mount is no use of that.
pub(super) fn prove_unused(
    target: &StorageTarget,
    access: &VolumeAccess,
    neighbours: &[StorageTarget],
) -> Result<(), StorageError> {
    Topology::fresh().devices(target, access).iter().for_each(VolumeDevices::expect_no_mount);
    read_target(target, access, &Exports::among(neighbours.iter()))?.expect_unused()
}

/// The same for the disk that `path` leads to, or for its `partition`.
pub(super) fn prove_device_unused(
    path: &BlockDevice,
    partition: Option<NonZeroU8>,
) -> Result<(), StorageError> {
    VolumeDevices::of(path, partition).expect_no_mount();
    read_disk(path, partition)?.expect_unused()
}

/// Whether any part of these disks is in use, is linked, is open for writing, or is about to be mounted by the holder.
pub(super) fn is_any_needed(paths: &[&BlockDevice]) -> Result<bool, StorageError> {
    if paths.is_empty() {
        return Ok(false);
    }
    let devices = BTreeMap::from_iter(paths.iter().flat_map(|it| VolumeDevices::of(it, None).overlapping));

    let linked = volume_links::devices().map_err(StorageError::System)?;
    if linked.iter().filter_map(mounts::device_of).any(|it| devices.contains_key(&it)) {
        return Ok(true);
    }
    for path in paths {
        if read_disk(path, None)?.expect_unused().is_err() {
            return Ok(true);
        }
    }
    Ok(Writers::read().find(&devices).is_some())
}

fn read_target(
    target: &StorageTarget,
    access: &VolumeAccess,
    exports: &Exports,
) -> Result<Reading, StorageError> {
    settle(|topology, table| match access {
        VolumeAccess::Nfs(portal, path) => {
            nfs::find_use(*portal, path, exports.of(*portal), table, || mounts::of_processes().into())
                .map(reading_of)
        }
        VolumeAccess::Session(_) | VolumeAccess::Attached(_) | VolumeAccess::Rbd(_) => {
            read_and_name(&topology.devices(target, access), topology, table)
        }
        VolumeAccess::Drbd(volume) => match topology.promoted_device(volume)? {
            Some(_) => read_and_name(&topology.devices(target, access), topology, table),
            None => Ok(Reading::Unused),
        },
    })
}

fn read_disk(path: &BlockDevice, partition: Option<NonZeroU8>) -> Result<Reading, StorageError> {
    settle(|topology, table| read_and_name(&[VolumeDevices::of(path, partition)], topology, table))
}

fn reading_of(user: Option<DeviceUse>) -> Reading {
    user.map_or(Reading::Unused, Reading::InUse)
}

/// Takes fresh readings until one is definite, or the [`PAUSES`] have passed.
fn settle(
    read: impl Fn(&Topology, &MountTable) -> Result<Reading, StorageError>,
) -> Result<Reading, StorageError> {
    let read_afresh = || read(&Topology::fresh(), &MountTable::read().map_err(StorageError::System)?);
    for pause in PAUSES {
        match read_afresh() {
            Ok(Reading::InUse(DeviceUse::Claimed { .. })) | Err(_) => sleep(pause),
            definite => return definite,
        }
    }
    read_afresh()
}

fn read_devices(
    all: &[VolumeDevices],
    topology: &Topology,
    table: &MountTable,
) -> Result<Reading, StorageError> {
    if let Some(mount) = find_mount(all, table) {
        claims::note_mounted(mount.number, table.read_at());
        return Ok(Reading::InUse(mount.in_own_namespace()));
    }

    for (&number, node) in all.iter().flat_map(|it| &it.overlapping) {
        // A loop device does not claim the device below it.
        if let Some(upper) = topology.loop_over(number) {
            return Ok(Reading::InUse(DeviceUse::UnderLoop {
                device: node.clone(),
                upper: upper.to_owned(),
            }));
        }
    }

    let mut reading = Reading::Unused;
    for devices in all {
        match devices.test()? {
            Claim::None => {}
            Claim::BeingMounted(device) => reading = Reading::BeingMounted(device.node.clone()),
            Claim::On(claimed) => {
                let device = claimed.node.clone();
                return Ok(Reading::InUse(match claimed.upper() {
                    Some(upper) => DeviceUse::UnderDevice { device, upper: upper.node },
                    None => DeviceUse::Claimed { device },
                }));
            }
        }
    }
    Ok(reading)
}

/// Like [`read_devices`], but searches the other mount namespaces for the cause of a claim.
fn read_and_name(
    all: &[VolumeDevices],
    topology: &Topology,
    table: &MountTable,
) -> Result<Reading, StorageError> {
    let reading = read_devices(all, topology, table)?;
    if !matches!(reading, Reading::InUse(DeviceUse::Claimed { .. })) {
        return Ok(reading);
    }

    // A mount that is newer than `table` shows in the other namespaces too, so the holder's own is read again, and last.
    let others = mounts::of_processes();
    let own = MountTable::read().map_err(StorageError::System)?;
    if let Some(mount) = find_mount(all, &own) {
        return Ok(Reading::InUse(mount.in_own_namespace()));
    }

    let elsewhere = others.iter().find_map(|(pid, table)| {
        let DeviceMount { source, path, .. } = find_mount(all, table)?;
        Some(DeviceUse::MountedElsewhere { source, path, pid: *pid })
    });
    Ok(elsewhere.map_or(reading, Reading::InUse))
}
