//! A FUSE file system that loses, refuses and fails writes, backed by a [`DiskModel`].
//!
//! Why it exists: the programs under test must not know that their disk is ours, and this needs neither libfuse nor a
//! block device.
//! What it never does: keep anything on a real disk; what it holds ends with the mount.

use super::disk_model::{DiskFaults, DiskModel, PowerLoss, Stat};
use demo::harness::error::{HarnessError, system};
use fuser::{
    BackgroundSession, Config, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, Mode, MountOption, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext,
    SetAttr, WriteFlags,
};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use parking_lot::{Mutex, MutexGuard};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// By this name the mount table shows that a mount is ours.
pub(crate) const FS_NAME: &str = "vf-faultfs";
/// Nothing may be remembered by the kernel: the content changes without it when the power fails.
const NOTHING_REMEMBERED: Duration = Duration::ZERO;
/// Said to whoever asks for the size: blocks of 4 KiB, 4 GiB of them.
const BLOCKS: u64 = 1 << 20;

/// A disk with its faults. Cheap to clone; all clones are the same disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultyDisk(Arc<Mutex<DiskModel>>, Arc<Mutex<PendingSyncs>>);

/// The `fsync`s that have not returned, each with its file.
type PendingSyncs = Vec<(u64, ReplyEmpty)>;

impl FaultyDisk {
    fn platter(&self) -> MutexGuard<'_, DiskModel> {
        // A panic elsewhere would have ended the FUSE session, which the programs under test see as EIO.
        self.0.lock()
    }

    /// What is wrong with it from now on.
    pub(crate) fn set(&self, ills: DiskFaults) {
        self.platter().ills = ills;
        self.sync(None);
    }

    /// Adds an `fsync`, and answers all of them unless they hang.
    fn sync(&self, another: Option<(u64, ReplyEmpty)>) {
        let mut hanging = self.1.lock();
        hanging.extend(another);
        let mut platter = self.platter();
        if !platter.ills.fsync_hangs {
            hanging.drain(..).for_each(|(number, reply)| done(reply, platter.sync_file(number)));
        }
    }

    /// See [`DiskModel::lose_power`].
    pub(crate) fn lose_power(&self, loss: PowerLoss) -> usize {
        self.platter().lose_power(loss)
    }

    /// It is replaced by a new one, which is empty. Whoever had it open must be gone.
    pub(crate) fn replace(&self) {
        *self.platter() = DiskModel::default();
    }

    /// `fsync`s that failed, and writes that found no space.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let platter = self.platter();
        (platter.fsyncs_failed, platter.writes_refused)
    }
}

/// A mounted disk. Dropping it takes the mount away.
pub(crate) struct MountedDisk {
    pub(crate) disk: FaultyDisk,
    at: PathBuf,
    session: Option<BackgroundSession>,
}

impl MountedDisk {
    /// Mounts an empty disk at a directory.
    pub(crate) fn at(at: &Path) -> Result<MountedDisk, HarnessError> {
        let failed = |doing: &str| system(format!("{doing} {}", at.display()));
        std::fs::create_dir_all(at).map_err(failed("make directory"))?;
        let disk = FaultyDisk::default();
        let mut options = Config::default();
        options.mount_options =
            vec![MountOption::FSName(FS_NAME.to_owned()), MountOption::DefaultPermissions];
        let session =
            fuser::spawn_mount(FuseServer(disk.clone()), at, &options).map_err(failed("mount a disk at"))?;
        Ok(MountedDisk { disk, at: at.to_owned(), session: Some(session) })
    }
}

impl Drop for MountedDisk {
    fn drop(&mut self) {
        // Detached first: a program that is still dying must not keep the mount, and then fuser finds it gone.
        umount2(&self.at, MntFlags::MNT_DETACH).ok();
        drop(self.session.take());
    }
}

/// Serves the kernel's FUSE requests.
struct FuseServer(FaultyDisk);

fn attributes(stat: Stat) -> FileAttr {
    let Stat { number, directory, size, mode } = stat;
    FileAttr {
        ino: INodeNo(number),
        size,
        blocks: size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: SystemTime::now(),
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if directory { FileType::Directory } else { FileType::RegularFile },
        perm: mode,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

fn name(name: &OsStr) -> Result<&str, Errno> {
    name.to_str().ok_or(Errno::EINVAL)
}

fn permissions(mode: Mode) -> u16 {
    mode.bits() & 0o7777
}

fn to_fuse(errno: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(errno as i32)
}

fn done(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

fn entry(reply: ReplyEntry, result: Result<Stat, Errno>) {
    match result {
        Ok(stat) => reply.entry(&NOTHING_REMEMBERED, &attributes(stat), Generation(0)),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

fn attr(reply: ReplyAttr, result: Result<Stat, Errno>) {
    match result {
        Ok(stat) => reply.attr(&NOTHING_REMEMBERED, &attributes(stat)),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

impl Filesystem for FuseServer {
    fn lookup(&self, _: &Request, INodeNo(parent): INodeNo, of: &OsStr, reply: ReplyEntry) {
        entry(reply, name(of).and_then(|of| self.0.platter().find(parent, of)));
    }

    fn getattr(&self, _: &Request, INodeNo(number): INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        attr(reply, self.0.platter().stat(number));
    }

    fn setattr(
        &self,
        _: &Request,
        INodeNo(number): INodeNo,
        SetAttr { mode, size, .. }: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let mut platter = self.0.platter();
        let size = size.map_or(Ok(()), |size| platter.set_size(number, size));
        let set = size.and_then(|()| mode.map_or(Ok(()), |mode| platter.set_mode(number, permissions(mode))));
        attr(reply, set.and_then(|()| platter.stat(number)));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn create(
        &self,
        _: &Request,
        INodeNo(parent): INodeNo,
        of: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match name(of).and_then(|of| self.0.platter().make_file(parent, of, permissions(mode))) {
            Ok(stat) => {
                reply.created(
                    &NOTHING_REMEMBERED,
                    &attributes(stat),
                    Generation(0),
                    FileHandle(0),
                    FopenFlags::FOPEN_DIRECT_IO,
                );
            }
            Err(errno) => reply.error(to_fuse(errno)),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        INodeNo(parent): INodeNo,
        of: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        entry(reply, name(of).and_then(|of| self.0.platter().make_directory(parent, of, permissions(mode))));
    }

    fn unlink(&self, _: &Request, INodeNo(parent): INodeNo, of: &OsStr, reply: ReplyEmpty) {
        done(reply, name(of).and_then(|of| self.0.platter().remove(parent, of)));
    }

    fn rmdir(&self, _: &Request, INodeNo(parent): INodeNo, of: &OsStr, reply: ReplyEmpty) {
        done(reply, name(of).and_then(|of| self.0.platter().remove(parent, of)));
    }

    fn rename(
        &self,
        _: &Request,
        INodeNo(parent): INodeNo,
        of: &OsStr,
        INodeNo(new_parent): INodeNo,
        new: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let names = name(of).and_then(|of| Ok((of, name(new)?)));
        done(reply, names.and_then(|(of, new)| self.0.platter().rename((parent, of), (new_parent, new))));
    }

    fn read(
        &self,
        _: &Request,
        INodeNo(number): INodeNo,
        _: FileHandle,
        at: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let platter = self.0.platter();
        let length = usize::try_from(size).unwrap_or(usize::MAX);
        match platter.read(number, at, length) {
            Ok(bytes) => reply.data(bytes),
            Err(errno) => reply.error(to_fuse(errno)),
        }
    }

    fn write(
        &self,
        _: &Request,
        INodeNo(number): INodeNo,
        _: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.0.platter().write(number, at, bytes) {
            Ok(()) => reply.written(u32::try_from(bytes.len()).unwrap_or(u32::MAX)),
            Err(errno) => reply.error(to_fuse(errno)),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, INodeNo(number): INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.0.sync(Some((number, reply)));
    }

    fn fsyncdir(&self, _: &Request, INodeNo(number): INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        done(reply, self.0.platter().sync_directory(number));
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        reply.statfs(BLOCKS, BLOCKS / 2, BLOCKS / 2, BLOCKS, BLOCKS / 2, 4096, 255, 4096);
    }

    fn readdir(
        &self,
        _: &Request,
        INodeNo(number): INodeNo,
        _: FileHandle,
        from: u64,
        mut reply: ReplyDirectory,
    ) {
        let listed = self.0.platter().list(number);
        let listed = match listed {
            Ok(listed) => listed,
            Err(errno) => return reply.error(to_fuse(errno)),
        };
        let dots = [".", ".."].map(|dot| (dot.to_owned(), number, FileType::Directory));
        let items = listed.into_iter().map(|(name, stat)| (name, stat.number, attributes(stat).kind));
        let skipped = usize::try_from(from).unwrap_or(usize::MAX);
        for (next, (name, number, kind)) in (1..).zip(dots.into_iter().chain(items)).skip(skipped) {
            if reply.add(INodeNo(number), next, kind, name) {
                break;
            }
        }
        reply.ok();
    }
}

/// Takes mounts away that an earlier run left.
pub(crate) fn sweep() -> Result<(), HarnessError> {
    let table = "/proc/self/mounts";
    let mounts = std::fs::read_to_string(table).map_err(system(format!("read {table}")))?;
    let ours = mounts.lines().filter_map(|line| line.strip_prefix(FS_NAME)?.split_whitespace().next());
    for at in ours {
        umount2(at, MntFlags::MNT_DETACH).map_err(|errno| system(format!("unmount {at}"))(errno.into()))?;
    }
    Ok(())
}
