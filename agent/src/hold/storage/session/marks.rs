//! Remembers which sessions the holder has opened, because the kernel does not show that.
//!
//! Any other session is the administrator's. It may have settings that the holder could not give it again, such as an NVMe secret, so it is
//! used but never closed. A mark is an empty file `sessions/TARGET/HOST,PORT` in the holder's directory, which a reboot erases.

use super::{RemoteVolume, StorageSession};
use crate::hold::storage::block::file_name;
use crate::hold::storage::portal::Portal;
use crate::hold::storage::{StorageError, run_dir};
use crate::node::file::entries;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// `held` are the volumes in the holder's record.
///
/// Release 0.3 kept no marks, and closed the sessions of all its volumes. Those are marked here.
pub(in crate::hold::storage) fn start(held: &[RemoteVolume]) -> Result<(), StorageError> {
    let directory = directory();
    if directory.exists() {
        return Ok(());
    }
    held.iter().try_for_each(add)?;
    fs::create_dir_all(&directory).map_err(failed(&directory))
}

/// Comes before the login, so that a holder that is killed meanwhile still closes the session.
pub(super) fn add(remote: &RemoteVolume) -> Result<(), StorageError> {
    let directory = target_directory(remote.name);
    let file = directory.join(format!("{},{}", remote.portal.host, remote.portal.port));
    fs::create_dir_all(directory).and_then(|()| File::create(&file)).map(drop).map_err(failed(&file))
}

/// Whether the holder has opened a session with this target.
pub(super) fn has_any(target: &str) -> bool {
    !entries(target_directory(target)).is_empty()
}

/// The marks of a session. Volumes that name one portal in different ways share a session.
pub(super) fn of(session: &StorageSession) -> Result<Vec<PathBuf>, StorageError> {
    let mut marks = Vec::new();
    for file in entries(target_directory(&session.name)) {
        if let Some(portal) = portal(&file)
            && portal.is(&session.host, &session.port)?
        {
            marks.push(file);
        }
    }
    Ok(marks)
}

/// Removes `marks`, and that of a login to `remote` that has left no session.
pub(super) fn remove(remote: &RemoteVolume, marks: &[PathBuf]) -> Result<(), StorageError> {
    let is_over = |file: &PathBuf| marks.contains(file) || portal(file) == Some(remote.portal);
    let files = entries(target_directory(remote.name));
    files.iter().filter(|it| is_over(it)).try_for_each(|file| fs::remove_file(file).map_err(failed(file)))
}

pub(in crate::hold::storage) fn remove_all(target: &str) -> Result<(), StorageError> {
    entries(target_directory(target)).iter().try_for_each(|file| fs::remove_file(file).map_err(failed(file)))
}

pub(super) fn portal(mark: &Path) -> Option<Portal<'_>> {
    let (host, port) = file_name(mark).rsplit_once(',')?;
    Some(Portal { host, port: port.parse().ok()? })
}

fn directory() -> PathBuf {
    run_dir().join("sessions")
}

/// A target's name need not be fit for a file.
fn target_directory(name: &str) -> PathBuf {
    directory().join(blake3::hash(name.as_bytes()).to_hex().as_str())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |error| {
        StorageError::System(format!("cannot update {}: {error}; check its file system", path.display()))
    }
}
