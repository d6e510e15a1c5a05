//! Atomic file replacement.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// Replaces a file so that readers see the old or the new content, also after a power loss. Without a `mode`, the umask decides.
///
/// `temporary` is a fixed name in the same directory, so the next call reuses what a crash left behind.
pub(crate) fn replace(path: &Path, temporary: &Path, content: &[u8], mode: Option<u32>) -> io::Result<()> {
    let mut file = File::create(temporary)?;
    mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// A complete file next to its target. It is deleted unless it has been put in place.
pub(crate) struct StagedFile {
    temporary: PathBuf,
    target: PathBuf,
}

impl StagedFile {
    pub(crate) fn new(target: &Path, text: &str, mode: u32) -> io::Result<StagedFile> {
        let temporary = target.with_extension(format!("new-{}", std::process::id()));
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        let staged = StagedFile { temporary, target: target.to_owned() };

        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok(staged)
    }

    /// With the mode and the owner of the existing file. A symbolic link stays, and the file that it leads to is replaced.
    pub(crate) fn replacing(existing: &Path, text: &str) -> io::Result<StagedFile> {
        let target = fs::canonicalize(existing)?;
        let old = fs::metadata(&target)?;

        let staged = StagedFile::new(&target, text, old.mode() & 0o777)?;
        chown(&staged.temporary, Some(old.uid()), Some(old.gid()))?;
        Ok(staged)
    }

    /// The change outlasts a power loss once the caller has synced the directory.
    pub(crate) fn put_in_place(&self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.target)
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // Ignore errors: after the rename there is nothing to delete, and nothing reads a leftover file.
        fs::remove_file(&self.temporary).ok();
    }
}
