//! Atomic file replacement.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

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
