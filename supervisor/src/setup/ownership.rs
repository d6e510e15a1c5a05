//! Checks that the service's user can use a member's directory, and implements `ha-supervisord fix-owner`.
//!
//! A new file system belongs to root, and a directory copied from another machine has that machine's user id. `fix-owner` runs as root in a
//! directory that the service can write. To change nothing outside it, the command follows no symbolic link and skips files with several
//! hard links.

use crate::base::config::Home;
use ha_api::base::files::{self, FileError};
use nix::libc::{O_NOFOLLOW, O_PATH};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// Maximum directory depth. The member's own files are five levels deep.
const DEPTH_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

/// A file or directory that the service needs and cannot use.
#[derive(Debug, PartialEq, Eq)]
pub struct UnusableFile {
    pub path: PathBuf,
    pub cause: UnusableCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusableCause {
    /// The service owns it, but its mode forbids the access.
    Mode,
    /// It belongs to another user, and [`fix`] changes that.
    Owner,
    /// It belongs to another user, and [`fix`] does not change that.
    UnfixableOwner,
}

/// Creates the directory of a new member, or takes over an existing one such as a new file system. Files that root then writes there
/// belong to `owner`.
pub fn prepare(home: &Home, owner: FileOwner) -> Result<(), FileError> {
    files::create_dir(home.dir())?;
    chown(home.dir(), Some(owner.uid), Some(owner.gid))
        .and_then(|()| fs::set_permissions(home.dir(), Permissions::from_mode(0o700)))
        .map_err(failed(home.dir()))
}

/// Gives `owner` the directory, the member's files, and all files of other non-root users. Root keeps its remaining files, such as `ca.key`,
/// bundles and `lost+found`. Returns the number of changed files.
pub fn fix(home: &Home, owner: FileOwner) -> Result<usize, FileError> {
    let needed = needed(home);
    let keeps = |path: &Path| path == home.ca_key() || !needed.iter().any(|it| path.starts_with(it));
    let root_keeps = |path: &Path| path != home.dir() && keeps(path);
    let dir = File::open(home.dir()).map_err(failed(home.dir()))?;
    chown_tree(&dir, home.dir(), owner, &root_keeps, DEPTH_MAX)
}

/// Changes ownership through open descriptors, so that replacing a path meanwhile cannot redirect the change.
fn chown_tree(
    file: &File,
    path: &Path,
    owner: FileOwner,
    root_keeps: &dyn Fn(&Path) -> bool,
    depth: usize,
) -> Result<usize, FileError> {
    let metadata = file.metadata().map_err(failed(path))?;
    if !has_single_link(&metadata) || metadata.uid() == 0 && root_keeps(path) {
        return Ok(0);
    }
    let opened = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let mut changed = 0;
    if metadata.uid() != owner.uid {
        chown(&opened, Some(owner.uid), Some(owner.gid)).map_err(failed(path))?;
        changed += 1;
    }
    if !metadata.is_dir() || depth == 0 {
        return Ok(changed);
    }
    for entry in fs::read_dir(&opened).map_err(failed(path))? {
        let entry = entry.map_err(failed(path))?;
        let path = path.join(entry.file_name());
        match File::options().read(true).custom_flags(O_PATH | O_NOFOLLOW).open(entry.path()) {
            Ok(file) => changed += chown_tree(&file, &path, owner, root_keeps, depth - 1)?,
            // A running member has removed the file meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(&path)(error)),
        }
    }
    Ok(changed)
}

/// Lists the paths that `owner` cannot use, without descending into an unusable directory. Missing files are reported by the code that
/// opens them.
pub fn unusable(home: &Home, owner: FileOwner) -> Vec<UnusableFile> {
    let mut found = Vec::from_iter(examine(home, home.dir(), owner, true));
    let written = [home.store(), home.flight(), home.providers()];
    let mut paths: Vec<(PathBuf, usize)> = needed(home).into_iter().rev().map(|it| (it, DEPTH_MAX)).collect();
    while let Some((path, depth)) = paths.pop() {
        match examine(home, &path, owner, written.iter().any(|it| path.starts_with(it))) {
            Some(unusable) => found.push(unusable),
            None if depth == 0 || path.is_symlink() => {}
            None => {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                paths.extend(entries.map(|entry| (entry.path(), depth - 1)));
            }
        }
    }
    found
}

fn examine(home: &Home, path: &Path, owner: FileOwner, is_written: bool) -> Option<UnusableFile> {
    let file = path.metadata().ok()?;
    let rights = match (file.uid() == owner.uid, file.gid() == owner.gid) {
        (true, _) => file.mode() >> 6,
        (false, true) => file.mode() >> 3,
        (false, false) => file.mode(),
    };
    let wanted = 0o4 | if is_written { 0o2 } else { 0 } | u32::from(file.is_dir());
    let is_link = path != home.dir() && path.is_symlink();
    let cause = if file.uid() == owner.uid {
        UnusableCause::Mode
    } else if is_link || !has_single_link(&file) || file.uid() == 0 && path == home.ca_key() {
        UnusableCause::UnfixableOwner
    } else {
        UnusableCause::Owner
    };
    (rights & wanted != wanted).then(|| UnusableFile { path: path.to_owned(), cause })
}

/// The paths that the member and its backup unit open.
fn needed(home: &Home) -> Vec<PathBuf> {
    vec![
        home.config(),
        home.ca_cert(),
        home.ca_key(),
        home.member_cert(),
        home.member_key(),
        home.next_member_cert(),
        home.next_member_key(),
        home.admin_cert(),
        home.admin_key(),
        home.seal_key(),
        home.tokens(),
        home.console_cert(),
        home.console_key(),
        home.issued_console_cert(),
        home.webhook(),
        home.names(),
        home.hactl(),
        home.bootstrap_marker(),
        home.store(),
        home.flight(),
        home.providers(),
    ]
}

fn has_single_link(file: &Metadata) -> bool {
    file.is_dir() || file.is_file() && file.nlink() == 1
}

fn failed(path: &Path) -> impl Fn(io::Error) -> FileError {
    move |source| FileError::Io { doing: "set the owner of", path: path.to_owned(), source }
}
