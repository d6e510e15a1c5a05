//! Checks a file system before it is mounted, as a boot would. It never formats, and leaves real damage to a person.

mod ext;

use super::block::direct_read::{self, Extent, READ_MAX};
use super::block::{BlockDevice, claims};
use super::cache::Cache;
use super::{MountSource, StorageError, StorageFault, usage};
use crate::node::file::text;
use crate::node::program;
use ext::Superblock;
pub use ext::end_checks;
use nix::errno::Errno;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use vocabulary::{FileSystem, Mount};

/// The bytes at the start of a device that have the superblock of ext, XFS or Btrfs.
const START_SIZE: u64 = 68 << 10;
/// The offsets and magic numbers of XFS and Btrfs: `XFS_SB_MAGIC` and `BTRFS_MAGIC` in the kernel.
const MAGICS: [(&str, usize, &[u8]); 2] = [("xfs", 0, b"XFSB"), ("btrfs", 0x1_0040, b"_BHRfS_M")];
/// One search for the programs and the kernel module of a file system serves all volumes of an inspection.
const TOOLS_KEPT_FOR: Duration = Duration::from_secs(2);

/// Checks that `source` can be mounted as configured. `Err` if it is mounted already.
pub fn check(source: &MountSource, mount: &Mount) -> Result<(), StorageError> {
    expect_fitting(mount, source.is_block)?;
    if !source.is_block {
        return Ok(());
    }

    let node = Path::new(&source.what);
    let found = BlockDevice::at(node).and_then(|device| Some((device.number()?, device)));
    let (number, device) = found.ok_or_else(|| StorageError::unreadable(node, "the device is gone"))?;
    usage::prove_device_unused(&device, None)?;

    match claims::while_untested(number, || check_device(&source.what, mount)) {
        Err(error) if error.fault() != StorageFault::Unreachable => {
            Err(direct_read::unless_unreadable(node, error))
        }
        checked => checked,
    }
}

/// Prepares a device for a program that reads it through the page cache. The device may be in use.
pub(super) fn drop_cache(device: &str) -> Result<(), StorageError> {
    read_start(device, Extent::FirstBlock, flush_cache).map(drop)
}

fn check_device(device: &str, mount: &Mount) -> Result<(), StorageError> {
    // Read before blkid does, which takes a device that it cannot read for an empty one.
    let start = read_start(device, Extent::FirstBlock, flush_cache)?;
    let kind = identify(device, mount, &start)?;
    // Without this, the mount would fail as if the file system were damaged.
    expect_module(kind.as_str()).map_err(StorageError::System)?;
    if !kind.as_str().starts_with("ext") {
        return Ok(());
    }

    expect_whole(device, mount, &start)?;

    // A periodic check reads the whole file system, however clean it is. Replaying the journal brings out an error mark that is in it.
    if Superblock::parse(&start).is_some_and(|it| it.is_clean && it.has_periodic_check) {
        ext::check(&mount.volume, device, &["-E", "journal_only"])?;
        if Superblock::parse(&read_start(device, Extent::FirstBlock, |_| Ok(()))?)
            .is_some_and(|it| it.is_clean)
        {
            return Ok(());
        }
    }
    ext::check(&mount.volume, device, &[])
}

/// A node that has not seen the volume grow would call an intact file system damaged, and a repair there would destroy it.
fn expect_whole(device: &str, mount: &Mount, start: &[u8]) -> Result<(), StorageError> {
    let Some(needed) = Superblock::parse(start).and_then(|it| it.size) else { return Ok(()) };

    let node = Path::new(device);
    let size = direct_read::size(&direct_read::open(node)?, node)?;
    if size < needed {
        return Err(StorageError::TooSmall {
            volume: mount.volume.clone(),
            device: device.to_owned(),
            size,
            needed,
        });
    }
    Ok(())
}

/// Drops the device's page cache. While the device is open anywhere, the cache may keep blocks that the instance's previous node has since
/// overwritten. e2fsck would write those stale blocks back.
fn flush_cache(device: &File) -> io::Result<()> {
    // BLKFLSBUF in the kernel's `linux/fs.h`.
    let request = nix::request_code_none!(0x12, 97);
    #[expect(unsafe_code, reason = "nix has no safe form of this call")]
    // SAFETY: the descriptor is open, and the request takes no argument.
    let result = unsafe { nix::libc::ioctl(device.as_raw_fd(), request, 0) };
    Errno::result(result)?;
    Ok(())
}

/// Reads the start of a device through the page cache, after `prepare`. Another thread does it, because a multipath map without a path may
/// queue a read for ever.
fn read_start(
    device: &str,
    tested: Extent,
    prepare: fn(&File) -> io::Result<()>,
) -> Result<Vec<u8>, StorageError> {
    // This keeps further threads from a device that hangs already.
    direct_read::expect_readable(Path::new(device), tested)?;

    let read = move |node: &Path| {
        let file = File::open(node).map_err(StorageError::device("open", node))?;
        prepare(&file).map_err(StorageError::device("drop the cache of", node))?;

        let mut start = Vec::new();
        match file.take(START_SIZE).read_to_end(&mut start) {
            Ok(0) => Err(StorageError::unreadable(node, "its size is 0")),
            Ok(_) => Ok(start),
            Err(error) => Err(StorageError::unreadable(node, &error.to_string())),
        }
    };

    let ((done, result), node) = (mpsc::channel(), Path::new(device).to_owned());
    // Sending fails if the caller has stopped waiting.
    crate::hold::spawn("superblock", move || drop(done.send(read(&node))));
    result.recv_timeout(READ_MAX).unwrap_or_else(|_| Err(StorageError::no_answer(Path::new(device))))
}

/// The settings of a volume that work, but bear on a failover. It may be mounted. Starts no program, and waits for no write.
pub fn warnings(source: &MountSource, mount: &Mount) -> Vec<String> {
    let (device, volume) = (&source.what, &mount.volume);
    if !source.is_block {
        return Vec::from_iter(nfs_warning(mount));
    }
    let superblock = match read_start(device, Extent::LastBlock, |_| Ok(())) {
        Ok(start) => Superblock::parse(&start),
        Err(error) => return vec![format!("volume {volume}: {error}")],
    };

    let mut warnings = Vec::new();
    if superblock.is_some_and(|it| it.has_mmp) {
        warnings.push(format!(
            "volume {volume} has ext4's mmp, which delays a failover by 45 s or more; unmount it and run `tune2fs -O ^mmp {device}`"
        ));
    }
    if superblock.is_some_and(|it| it.has_periodic_check) {
        warnings.push(format!(
            "volume {volume} has a maximum mount count or a check interval, but a take-over skips periodic checks; check it in \
             maintenance instead, and run `tune2fs -c 0 -i 0 {device}`"
        ));
    }
    warnings
}

/// NFS 3 frees a node's locks only when that node has booted again. With NFS 4 they end with the node's lease, and Linux ignores these
/// options (`nfs_fs_context_validate` in fs/nfs/fs_context.c).
fn nfs_warning(mount: &Mount) -> Option<String> {
    let has_any = |wanted: [&str; 2]| {
        let mut options = mount.options.iter().flat_map(|it| it.as_str().split(','));
        options.any(|it| wanted.contains(&it))
    };

    let has_lasting_locks = has_any(["vers=3", "nfsvers=3"]) && !has_any(["nolock", "local_lock=all"]);
    has_lasting_locks.then(|| {
        format!(
            "volume {} is NFS 3, where a failed node keeps its file locks until it boots again; use NFS 4, or mount with local_lock=all",
            mount.volume
        )
    })
}

fn is_nfs(kind: &FileSystem) -> bool {
    kind.as_str().starts_with("nfs")
}

fn expect_fitting(mount: &Mount, is_block: bool) -> Result<(), StorageError> {
    let (volume, is) = (mount.volume.clone(), if is_block { "a block device" } else { "an NFS export" });
    match &mount.file_system {
        Some(kind) if is_nfs(kind) == is_block => {
            Err(StorageError::WrongKind { volume, is, wanted: kind.clone() })
        }
        _ if !is_block && mount.partition.is_some() => Err(StorageError::PartitionOfExport(volume)),
        _ => Ok(()),
    }
}

fn has_superblock(start: &[u8]) -> bool {
    let has_magic =
        |(_, at, magic): &(&str, usize, &[u8])| start.get(*at..).is_some_and(|it| it.starts_with(magic));
    Superblock::parse(start).is_some() || MAGICS.iter().any(has_magic)
}

/// `start` is the beginning of the device.
fn identify(device: &str, mount: &Mount, start: &[u8]) -> Result<FileSystem, StorageError> {
    let args = ["--probe", "--output", "export", "--match-tag", "TYPE", "--match-tag", "PTTYPE", device];
    let output = program::output("blkid", args, READ_MAX).map_err(StorageError::System)?;
    let (volume, device) = (mount.volume.clone(), device.to_owned());

    // Exit code 2 means that nothing was found, and 8 that there are several signatures (blkid(8)).
    let tags = match output.code() {
        Some(0) => output.stdout,
        Some(2) if output.stderr.is_empty() => String::new(),
        Some(8) => {
            return Err(StorageError::Unidentified { volume, device, reason: "it has several signatures" });
        }
        Some(_) | None => {
            return Err(StorageError::System(format!("{}; run `blkid -p {device}`", output.error_message())));
        }
    };

    let tag = |name| tags.lines().find_map(|it| it.strip_prefix(name));
    match (tag("TYPE="), &mount.file_system) {
        (None, _) if has_superblock(start) => {
            let reason = "it has a file system that blkid cannot read";
            Err(StorageError::Unidentified { volume, device, reason })
        }
        (None, _) if tag("PTTYPE=").is_some() => Err(StorageError::HasPartitionTable(volume)),
        (None, _) => Err(StorageError::NoFileSystem { volume, device }),
        (Some("LVM2_member"), _) => Err(StorageError::PhysicalVolume(volume)),
        (Some(found), Some(wanted)) if found != wanted.as_str() => {
            Err(StorageError::WrongFileSystem { volume, found: found.to_owned(), wanted: wanted.clone() })
        }
        (Some(found), _) => {
            found.parse().map_err(|reason| StorageError::UnsupportedFileSystem { volume, reason })
        }
    }
}

pub(super) fn lacks(mount: &Mount, is_block: bool) -> Vec<String> {
    if let Err(error) = expect_fitting(mount, is_block) {
        return vec![error.to_string()];
    }
    if !is_block || mount.path.is_link() {
        return Vec::new();
    }

    static MISSING: Cache<Option<FileSystem>, Vec<String>> = Cache::new();
    let kind = mount.file_system.as_ref();
    MISSING.get(kind.cloned(), || (missing_tools(kind.map(FileSystem::as_str)), TOOLS_KEPT_FOR))
}

/// For a mount without a `type`: fails if the kernel lacks the file system that is on the device. It reads past the page cache, which
/// must not keep what another node is changing.
pub(super) fn expect_supported(node: &Path) -> Result<(), StorageError> {
    for (kind, offset, magic) in MAGICS {
        if direct_read::has_bytes(node, offset, magic)? {
            return expect_module(kind).map_err(StorageError::System);
        }
    }
    Ok(())
}

fn missing_tools(kind: Option<&str>) -> Vec<String> {
    let may_be_ext = kind.is_none_or(|it| it.starts_with("ext"));
    let programs = ["blkid"].into_iter().chain(may_be_ext.then_some("e2fsck"));
    let mut lacks = Vec::from_iter(programs.filter_map(program::missing));
    lacks.extend(kind.and_then(|it| expect_module(it).err()));
    lacks
}

fn expect_module(kind: &str) -> Result<(), String> {
    let is_loaded = text("/proc/filesystems").is_ok_and(|it| it.split_whitespace().any(|it| it == kind));
    if is_loaded { Ok(()) } else { program::modprobe(&format!("fs-{kind}"), kind) }
}
