//! Atomic file replacement.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Replaces a file so that readers see the old or the new content, also after a power loss (rename(2), fsync(2) of file and
/// directory).
///
/// The temporary file has the extension `new`. Its name is fixed, so the next call reuses what a crash left behind; the caller must
/// be the only writer.
///
/// # Errors
/// Any I/O error. The file then has the old or the new content.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
