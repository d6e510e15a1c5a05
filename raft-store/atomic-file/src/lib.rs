//! Replaces a file so that readers see the old or the new content, also after a power loss: write a temporary
//! file, fsync(2) it, rename(2) it, and fsync its directory.
//!
//! It is a crate of its own because the agent uses it too, and must not depend on the members' runtime.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

const ROOT: u32 = 0;

/// The mode and the owner of a new file.
#[derive(Clone, Copy, Debug)]
pub struct Attributes {
    pub mode: Mode,
    pub owner: Owner,
}

#[derive(Clone, Copy, Debug)]
pub enum Mode {
    /// The umask may clear some of these bits.
    AtMost(u32),
    Exactly(u32),
}

#[derive(Clone, Copy, Debug)]
pub enum Owner {
    Writer,
    /// If root writes the file, it goes to the owner of its directory.
    Directory,
    Exactly {
        uid: u32,
        gid: u32,
    },
}

impl Attributes {
    /// As from [`File::create`]: the umask decides.
    pub const DEFAULT: Attributes = Attributes { mode: Mode::AtMost(0o666), owner: Owner::Writer };

    pub fn with_mode(mode: u32) -> Attributes {
        Attributes { mode: Mode::Exactly(mode), owner: Owner::Writer }
    }

    /// Those of an existing file.
    pub fn of(file: &Metadata) -> Attributes {
        Attributes {
            mode: Mode::Exactly(file.mode() & 0o7777),
            owner: Owner::Exactly { uid: file.uid(), gid: file.gid() },
        }
    }
}

/// Replaces or creates `path`, durably. [`StagedFile::new`] describes `temporary`.
///
/// # Errors
/// Any I/O error. The file then has the old or the new content.
pub fn replace(path: &Path, temporary: &Path, content: &[u8], attributes: Attributes) -> io::Result<()> {
    StagedFile::new(path, temporary, content, attributes)?.put_in_place()?;
    sync_directory_of(path)
}

/// A complete file next to its target. It is deleted unless it has been put in place.
#[derive(Debug)]
pub struct StagedFile {
    temporary: PathBuf,
    target: PathBuf,
    is_in_place: bool,
}

impl StagedFile {
    /// `temporary` must be in the target's directory, and have no other writer. What a crash left there is
    /// deleted.
    pub fn new(
        target: &Path,
        temporary: &Path,
        content: &[u8],
        attributes: Attributes,
    ) -> io::Result<StagedFile> {
        remove_if_exists(temporary)?;

        let staged =
            StagedFile { temporary: temporary.to_owned(), target: target.to_owned(), is_in_place: false };
        write_new(temporary, content, attributes)?;
        Ok(staged)
    }

    /// The change outlasts a power loss once the caller has synced the directory.
    pub fn put_in_place(mut self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.target)?;
        self.is_in_place = true;
        Ok(())
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if !self.is_in_place {
            // Ignore errors: nothing reads a leftover file.
            fs::remove_file(&self.temporary).ok();
        }
    }
}

/// Writes and syncs a file that must not exist yet. At no time can more users open it than `attributes` allow.
pub fn write_new(path: &Path, content: &[u8], attributes: Attributes) -> io::Result<()> {
    let first_mode = match attributes.mode {
        Mode::AtMost(mode) => mode,
        // Private until it has its owner.
        Mode::Exactly(mode) => mode & 0o600,
    };
    let mut file = File::options().write(true).create_new(true).mode(first_mode).open(path)?;

    set_owner(&file, path, attributes.owner)?;
    file.write_all(content)?;
    if let Mode::Exactly(mode) = attributes.mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }

    file.sync_all()
}

/// Only root may change an owner, so this tries only if it is needed.
fn set_owner(file: &File, path: &Path, owner: Owner) -> io::Result<()> {
    let present = file.metadata()?;

    match owner {
        Owner::Directory if present.uid() == ROOT => {
            let directory = fs::metadata(directory_of(path))?;
            if directory.uid() == ROOT {
                return Ok(());
            }
            fchown(file, Some(directory.uid()), Some(directory.gid()))
        }
        Owner::Exactly { uid, gid } if (uid, gid) != (present.uid(), present.gid()) => {
            fchown(file, Some(uid), Some(gid))
        }
        Owner::Writer | Owner::Directory | Owner::Exactly { .. } => Ok(()),
    }
}

pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// Creating, renaming or removing a file is durable only once its directory is synced.
pub fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
}

fn directory_of(path: &Path) -> PathBuf {
    path.with_file_name(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_in(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn what_a_crash_left_gives_the_new_file_neither_content_nor_mode() {
        let directory = tempfile::tempdir().unwrap();
        let (path, temporary) = (directory.path().join("key"), directory.path().join("key.new"));
        fs::write(&temporary, "left by a crash").unwrap();
        fs::set_permissions(&temporary, Permissions::from_mode(0o666)).unwrap();

        let private = Attributes { mode: Mode::AtMost(0o600), owner: Owner::Writer };
        replace(&path, &temporary, b"new", private).unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().mode() & 0o077, 0);
        assert_eq!(names_in(directory.path()), ["key"]);
    }

    #[test]
    fn a_replacement_can_keep_a_mode_that_the_umask_would_reduce() {
        let directory = tempfile::tempdir().unwrap();
        let (path, temporary) = (directory.path().join("file"), directory.path().join("file.new"));
        replace(&path, &temporary, b"old", Attributes::with_mode(0o666)).unwrap();

        replace(&path, &temporary, b"new", Attributes::of(&path.metadata().unwrap())).unwrap();

        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o666);
    }

    #[test]
    fn a_staged_file_that_is_not_put_in_place_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let (path, temporary) = (directory.path().join("file"), directory.path().join("file.new"));
        fs::write(&path, "old").unwrap();

        drop(StagedFile::new(&path, &temporary, b"new", Attributes::DEFAULT).unwrap());

        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(names_in(directory.path()), ["file"]);
    }
}
