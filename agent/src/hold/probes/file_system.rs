//! Asks a mounted file system whether it still takes writes, without changing it.
//!
//! The probe removes an extended attribute that the root directory does not have. The kernel first takes write access, which waits while
//! the file system is frozen and fails if it is read-only (`mnt_want_write`). It then starts a transaction, which fails after an abort
//! (`ext4_xattr_set`, `xfs_attr_set`, `btrfs_setxattr_trans`). Unlike a temporary file, that needs no free inode, and programs that watch
//! the directory get no event.

use super::worker::Failure;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use nix::sys::statvfs::{FsFlags, fstatvfs};
use std::ffi::{CStr, CString};
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use vocabulary::MountPath;

const ABSENT_ATTRIBUTE: &CStr = c"user.ha-agent.probe";

#[derive(Clone, PartialEq, Eq)]
pub(super) struct MountedVolume {
    pub(super) path: MountPath,
    /// As in the mount table.
    pub(super) mount_id: u32,
    pub(super) is_nfs: bool,
    pub(super) is_meant_read_only: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum FileSystemState {
    Sound,
    /// Only a new mount helps.
    Failed(String),
}

/// `None` if the volume is no longer mounted there. Blocks for as long as the file system does.
pub(super) fn probe(volume: &MountedVolume) -> Option<Result<FileSystemState, Failure>> {
    if volume.is_meant_read_only && !volume.is_nfs {
        return Some(Ok(FileSystemState::Sound));
    }

    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let root = match open(volume.path.as_str(), flags, Mode::empty()) {
        Ok(root) => root,
        Err(error) => return Some(judge(error, volume)),
    };

    let answer = match mount_id(&root) {
        Some(id) if id != volume.mount_id => return None,
        Some(_) if volume.is_nfs => ask_server(&root, volume),
        Some(_) => remove_absent_attribute(&root),
        None => {
            return Some(Err(Failure::Unknown("cannot read /proc/self/fdinfo; mount /proc".to_owned())));
        }
    };
    Some(answer.map_or_else(|error| judge(error, volume), |()| Ok(FileSystemState::Sound)))
}

fn judge(
    error: Errno,
    MountedVolume { path, is_nfs, .. }: &MountedVolume,
) -> Result<FileSystemState, Failure> {
    let failed = |how| Ok(FileSystemState::Failed(format!("the file system at {path} {how}")));
    match error {
        // The file system has answered. Root may have no rights on an NFS export.
        Errno::ENODATA | Errno::EOPNOTSUPP | Errno::EACCES | Errno::EPERM | Errno::ENOSPC | Errno::EDQUOT => {
            Ok(FileSystemState::Sound)
        }
        Errno::EROFS => failed("has turned read-only"),
        Errno::ESTALE if *is_nfs => failed("is no longer known to its NFS server"),
        Errno::EIO | Errno::ETIMEDOUT if *is_nfs => {
            Err(Failure::error(format!("requests to the NFS server of {path} fail")))
        }
        Errno::EIO => failed("has aborted"),
        _ => Err(Failure::Unknown(format!("cannot probe {path}: {}; see `journalctl -k`", error.desc()))),
    }
}

/// See `mnt_id` in proc_pid_fdinfo(5). Unlike `stat`, reading it asks nothing of the file system.
fn mount_id(file: &OwnedFd) -> Option<u32> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    info.lines().find_map(|it| it.strip_prefix("mnt_id:"))?.trim().parse().ok()
}

/// The NFS client never answers this from its cache (`nfs_statfs`).
fn ask_server(root: &OwnedFd, volume: &MountedVolume) -> Result<(), Errno> {
    let is_read_only = fstatvfs(root)?.flags().contains(FsFlags::ST_RDONLY);
    if is_read_only && !volume.is_meant_read_only { Err(Errno::EROFS) } else { Ok(()) }
}

fn remove_absent_attribute(root: &OwnedFd) -> Result<(), Errno> {
    // `fremovexattr` takes no descriptor that was opened with `O_PATH`.
    let path = CString::new(format!("/proc/self/fd/{}", root.as_raw_fd())).map_err(|_| Errno::EINVAL)?;
    #[expect(unsafe_code, reason = "nix has no safe form of this call")]
    // SAFETY: both arguments are strings that end with a zero, and outlive the call.
    let result = unsafe { nix::libc::removexattr(path.as_ptr(), ABSENT_ATTRIBUTE.as_ptr()) };
    Errno::result(result).map(drop)
}
