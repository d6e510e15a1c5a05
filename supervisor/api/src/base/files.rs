//! Reading and writing the small files of a member's directory.
//!
//! Keys must never be readable by others, not even between creation and `chmod`. A file that a power cut left half written must not stop a
//! member. No file is overwritten silently, and every read has a size limit.

use atomic_file::{Attributes, Mode, Owner, StagedFile, remove_if_exists, sync_directory_of};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Readable only by the user who writes the file (mode 0600).
    Private,
    /// Readable only by the owner of the file's directory (mode 0600), because root sets a member up and another user runs it.
    Member,
    /// Readable by everyone (mode 0644). The file belongs to its directory's owner, as with `Member`, because a umask may restrict access to
    /// the owner.
    Public,
}

impl Access {
    fn attributes(self) -> Attributes {
        let (mode, owner) = match self {
            Access::Private => (0o600, Owner::Writer),
            Access::Member => (0o600, Owner::Directory),
            Access::Public => (0o644, Owner::Directory),
        };
        Attributes { mode: Mode::AtMost(mode), owner }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed: "create", "read", ...
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot read {}: it is larger than {bytes_max} bytes; check that it is the right file", path.display())]
    TooLarge { path: PathBuf, bytes_max: u64 },
    #[error("cannot read {}: it is not UTF-8 text; check that it is the right file", path.display())]
    NotText { path: PathBuf },
}

/// Largest file of a member's directory, in bytes. The largest in use, an inventory of 10,000 nodes, is below 8 MB;
/// the limit keeps a wrong path (a disk image, `/dev/zero`) from filling the memory.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Whether the file exists. Unlike [`Path::exists`], this does not take a failure to look for an answer.
///
/// # Errors
/// [`FileError::Io`], as when a directory may not be searched.
pub fn exists(path: &Path) -> Result<bool, FileError> {
    match fs::metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(false)
        }
        Err(source) => Err(io_error("read", path, source)),
    }
}

/// Creates a file that must not exist yet, and makes it durable.
///
/// # Errors
/// [`FileError::Io`], with `AlreadyExists` if the file exists.
pub fn create(path: &Path, content: &[u8], access: Access) -> Result<(), FileError> {
    let created =
        atomic_file::write_new(path, content, access.attributes()).and_then(|()| sync_directory_of(path));
    created.map_err(|source| io_error("create", path, source))
}

/// Replaces a file in one step: readers see the old or the new content, also after a power cut.
pub fn replace(path: &Path, content: &[u8], access: Access) -> Result<(), FileError> {
    let replaced = replace_with(path, content, access.attributes());
    replaced.map_err(|source| io_error("replace", path, source))
}

/// Like [`replace`], but preserves the file's owner and permissions, and any link that points to it.
///
/// # Errors
/// [`FileError::Io`]; the file is then unchanged.
pub fn rewrite(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let target = fs::canonicalize(path).map_err(|source| io_error("find", path, source))?;
    let rewritten =
        fs::metadata(&target).and_then(|old| replace_with(&target, content, Attributes::of(&old)));
    rewritten.map_err(|source| io_error("replace", path, source))
}

fn replace_with(path: &Path, content: &[u8], attributes: Attributes) -> io::Result<()> {
    let staged = StagedFile::new(path, &path.with_added_extension("new"), content, attributes)?;
    // If the directory cannot be synced, fail while the file is unchanged.
    sync_directory_of(path)?;

    staged.put_in_place()?;
    sync_directory_of(path)
}

/// Moves a file durably, within its directory.
pub fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    let renamed = fs::rename(from, to).and_then(|()| sync_directory_of(to));
    renamed.map_err(|source| io_error("replace", to, source))
}

/// Removes a file durably. A missing file is not an error.
pub fn remove(path: &Path) -> Result<(), FileError> {
    let removed = remove_if_exists(path).and_then(|()| sync_directory_of(path));
    removed.map_err(|source| io_error("remove", path, source))
}

/// Creates a directory that only its owner may enter. An existing directory is not an error.
pub fn create_dir(path: &Path) -> Result<(), FileError> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| io_error("create directory", path, source))
}

/// Reads a text file of at most [`FILE_BYTES_MAX`] bytes.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    read_text_of(path, FILE_BYTES_MAX)
}

pub fn read_text_of(path: &Path, bytes_max: u64) -> Result<String, FileError> {
    String::from_utf8(read_of(path, bytes_max)?).map_err(|_| FileError::NotText { path: path.to_owned() })
}

pub fn read_of(path: &Path, bytes_max: u64) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(|source| io_error("open", path, source))?;
    let mut content = Vec::new();
    let read = file.take(bytes_max + 1).read_to_end(&mut content);
    read.map_err(|source| io_error("read", path, source))?;
    if content.len() as u64 > bytes_max {
        return Err(FileError::TooLarge { path: path.to_owned(), bytes_max });
    }
    Ok(content)
}

fn io_error(doing: &'static str, path: &Path, source: io::Error) -> FileError {
    FileError::Io { doing, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_private_file_is_private_and_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        create(&path, b"one", Access::Private).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let again = create(&path, b"two", Access::Private).unwrap_err();
        assert_eq!(again.to_string(), format!("cannot create {}", path.display()));
        assert_eq!(read_text(&path).unwrap(), "one");
    }

    #[test]
    fn replacing_swaps_the_content_even_over_a_left_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        fs::write(dir.path().join("tokens.new"), "left over by a crash").unwrap();
        replace(&path, b"one", Access::Private).unwrap();
        replace(&path, b"two", Access::Private).unwrap();
        assert_eq!(read_text(&path).unwrap(), "two");
        assert!(!dir.path().join("tokens.new").exists());
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn a_file_that_cannot_be_looked_at_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(exists(dir.path()).unwrap());
        assert!(!exists(&path).unwrap());

        // Unlike a missing permission, a link to itself also stops root.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert_eq!(exists(&path).unwrap_err().to_string(), format!("cannot read {}", path.display()));
    }

    #[test]
    fn what_is_too_large_or_no_text_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, [0xff, 0xfe]).unwrap();
        assert!(matches!(read_text(&path), Err(FileError::NotText { .. })));
        File::create(&path).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(matches!(read_text(&path), Err(FileError::TooLarge { .. })));
    }
}
