//! Prepares the key and the configuration next to their places.

use atomic_file::{Attributes, StagedFile};
use std::path::Path;
use std::{fs, io, process};

pub(super) fn new_file(target: &Path, text: &str, mode: u32) -> io::Result<StagedFile> {
    stage(target, text, Attributes::with_mode(mode))
}

/// With the mode and the owner of the existing file. A symbolic link stays, and the file that it leads to is replaced.
pub(super) fn replacement(existing: &Path, text: &str) -> io::Result<StagedFile> {
    let target = fs::canonicalize(existing)?;
    stage(&target, text, Attributes::of(&fs::metadata(&target)?))
}

fn stage(target: &Path, text: &str, attributes: Attributes) -> io::Result<StagedFile> {
    // Several commands may run at once.
    let temporary = target.with_extension(format!("new-{}", process::id()));
    StagedFile::new(target, &temporary, text.as_bytes(), attributes)
}
