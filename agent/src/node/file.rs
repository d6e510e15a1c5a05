//! Reads short files and directories, mostly those of sysfs and procfs.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns a function that prefixes an error with the failed operation.
pub(crate) fn failed(operation: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {operation}: {error}"))
}

/// Reads a short text file, such as a sysfs attribute.
pub(crate) fn text(file: impl AsRef<Path>) -> io::Result<String> {
    let file = file.as_ref();
    Ok(fs::read_to_string(file).map_err(failed(format!("read {}", file.display())))?.trim().to_owned())
}

pub(crate) fn number(file: impl AsRef<Path>) -> io::Result<u64> {
    text(file)?.parse().map_err(io::Error::other)
}

/// The sorted entries of a directory. Empty if it does not exist.
pub(crate) fn entries(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut all = Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()));
    all.sort();
    all
}
