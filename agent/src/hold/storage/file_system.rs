//! Checks a file system before it is mounted, as a boot would. It never formats, and leaves real damage to a person.

use super::{MountSource, block};
use crate::disk::text;
use crate::hold::system::program;
use std::path::Path;
use std::time::Duration;
use vocabulary::{FileSystem, Mount};

/// Timeout for a few reads from the volume. SCSI gives up on a command after 30 s.
const READ_MAX: Duration = Duration::from_secs(60);
/// Timeout for `e2fsck -p`. It only replays the journal, unless the file system is marked as damaged; then it reads the whole file system.
const CHECK_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedFileSystem {
    /// The file system type to pass to mount.
    pub file_system: String,
    /// Settings that work, but will slow down a failover.
    pub warnings: Vec<String>,
}

/// Checks that `source` can be mounted as configured. `Err` if it is mounted already.
pub fn check(source: &MountSource, mount: &Mount) -> Result<CheckedFileSystem, String> {
    expect_fitting(mount, source.is_block)?;
    if !source.is_block {
        return Ok(nfs(mount));
    }
    let (device, volume) = (source.what.as_str(), &mount.volume);
    let cannot_open = |error| format!("cannot open {device}: {error}; see `journalctl -k`");
    if block::is_claimed(Path::new(device)).map_err(cannot_open)? {
        return Err(block::in_use(Path::new(device)));
    }
    // Drop the device's page cache (BLKFLSBUF). While the device is open anywhere, the cache may keep blocks that the instance's previous
    // node has since overwritten. e2fsck would write those stale blocks back.
    program::run("blockdev", ["--flushbufs", device], READ_MAX)?;
    let file_system = identify(device, mount)?.to_string();
    let mut warnings = Vec::new();
    // XFS and Btrfs replay their logs when they are mounted.
    if file_system.starts_with("ext") {
        let output = program::output("e2fsck", ["-p", device], CHECK_MAX)?;
        // Exit codes 1 and 2 mean that e2fsck has corrected what is safe to correct (e2fsck(8)).
        if !matches!(output.code(), Some(0..=3)) {
            return Err(format!(
                "volume {volume} fails its check; run `e2fsck {device}` ({})",
                output.error_message()
            ));
        }
        let header = program::run("dumpe2fs", ["-h", device], READ_MAX)?;
        let features = header.lines().find_map(|it| it.strip_prefix("Filesystem features:"));
        if features.is_some_and(|it| it.split(' ').any(|feature| feature == "mmp")) {
            warnings.push(format!(
                "volume {volume} has ext4's mmp, which delays a failover by 45 s or more; unmount it and run `tune2fs -O ^mmp`"
            ));
        }
    }
    Ok(CheckedFileSystem { file_system, warnings })
}

fn is_nfs(kind: &FileSystem) -> bool {
    kind.as_str().starts_with("nfs")
}

fn expect_fitting(mount: &Mount, is_block: bool) -> Result<(), String> {
    let (volume, is) = (&mount.volume, if is_block { "a block device" } else { "an NFS export" });
    match &mount.file_system {
        Some(kind) if is_nfs(kind) == is_block => {
            Err(format!("volume {volume} is {is}, not {kind}; correct the mount's `type`"))
        }
        _ if !is_block && mount.partition.is_some() => {
            Err(format!("volume {volume} is {is}; remove the mount's `partition`"))
        }
        _ => Ok(()),
    }
}

fn nfs(mount: &Mount) -> CheckedFileSystem {
    let mut options = mount.options.iter().flat_map(|it| it.as_str().split(','));
    let has_local_locks = options.any(|it| ["nolock", "local_lock=all"].contains(&it));
    let warning = format!(
        "volume {} is NFS: a failed node's file locks can block the service for 90 s; if it locks files, mount with local_lock=all",
        mount.volume
    );
    let file_system = mount.file_system.as_ref().map_or("nfs", FileSystem::as_str).to_owned();
    CheckedFileSystem { file_system, warnings: Vec::from_iter((!has_local_locks).then_some(warning)) }
}

fn identify(device: &str, Mount { volume, file_system, .. }: &Mount) -> Result<FileSystem, String> {
    let args = ["--probe", "--output", "export", "--match-tag", "TYPE", "--match-tag", "PTTYPE", device];
    let output = program::output("blkid", args, READ_MAX)?;
    // Exit code 2 means that nothing was found (blkid(8)).
    let is_blank = output.code() == Some(2) && output.stderr.is_empty();
    let tags = if is_blank { Ok(String::new()) } else { output.success() };
    let tags =
        tags.map_err(|reason| format!("cannot identify volume {volume}; see `wipefs {device}` ({reason})"))?;
    let tag = |name| tags.lines().find_map(|it| it.strip_prefix(name));
    match (tag("TYPE="), file_system) {
        (None, _) if tag("PTTYPE=").is_some() => {
            Err(format!("volume {volume} has a partition table; give the mount a `partition`"))
        }
        (None, _) => Err(format!("volume {volume} ({device}) has no file system; make one with mkfs")),
        (Some(found), Some(configured)) if found != configured.as_str() => Err(format!(
            "volume {volume} has {found}, not {configured}; correct the mount's `volume` or `type`"
        )),
        (Some(found), _) => found.parse().map_err(|reason| format!("volume {volume}: {reason}")),
    }
}

pub(super) fn lacks(mount: &Mount, is_block: bool) -> Vec<String> {
    let mut lacks = Vec::from_iter(expect_fitting(mount, is_block).err());
    if !is_block || !lacks.is_empty() {
        return lacks;
    }
    let kind = mount.file_system.as_ref().map(FileSystem::as_str);
    let may_be_ext = kind.is_none_or(|it| it.starts_with("ext"));
    lacks.extend(
        ["blkid", "blockdev"].into_iter().chain(may_be_ext.then_some("e2fsck")).filter_map(program::missing),
    );
    if let Some(kind) = kind {
        let is_loaded = text("/proc/filesystems").is_ok_and(|it| it.split_whitespace().any(|it| it == kind));
        if !is_loaded {
            lacks.extend(program::modprobe(&format!("fs-{kind}"), kind).err());
        }
    }
    lacks
}
