//! A lock on a file that ends when its process is killed, even if some threads of that process cannot exit.
//!
//! A probe of a volume that hangs waits in the kernel, where no signal ends it. Threads share their open files, so that probe would keep an
//! ordinary lock, and no new holder could start and report the hang. So a thread with a file table of its own keeps the lock. A killed
//! thread runs no more of the program, and cannot disturb the new holder.

use nix::sched::{CloneFlags, unshare};
use std::fs::{File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

pub(super) struct ProcessLock {
    /// The thread gives the lock up when the sender is dropped.
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl ProcessLock {
    /// The thread gets a copy of every file that is open now, so call this before opening others.
    pub(super) fn take(path: &Path) -> Result<ProcessLock, TryLockError> {
        let (report, result) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let path = path.to_owned();

        let keep = move || match lock_in_own_table(&path) {
            Ok(_file) => {
                report.send(Ok(())).ok();
                released.recv().ok();
            }
            Err(error) => drop(report.send(Err(error))),
        };
        let thread =
            thread::Builder::new().name("lock".to_owned()).spawn(keep).map_err(TryLockError::Error)?;

        result.recv().map_err(|error| TryLockError::Error(io::Error::other(error)))??;
        Ok(ProcessLock { thread: Some((release, thread)) })
    }
}

impl Drop for ProcessLock {
    fn drop(&mut self) {
        if let Some((release, thread)) = self.thread.take() {
            drop(release);
            thread.join().ok();
        }
    }
}

/// The file's descriptor is valid only in the calling thread.
fn lock_in_own_table(path: &Path) -> Result<File, TryLockError> {
    unshare(CloneFlags::CLONE_FILES).map_err(|errno| TryLockError::Error(errno.into()))?;

    let file = File::create(path).map_err(TryLockError::Error)?;
    // Whoever can open the file can take the lock.
    file.set_permissions(Permissions::from_mode(0o600)).map_err(TryLockError::Error)?;
    file.try_lock()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_lock_excludes_others_and_is_not_among_the_files_that_threads_share() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let lock = ProcessLock::take(&path).unwrap();

        let mut shared = fs::read_dir("/proc/thread-self/fd").unwrap();
        assert!(!shared.any(|it| fs::read_link(it.unwrap().path()).is_ok_and(|target| target == path)));
        assert!(matches!(ProcessLock::take(&path), Err(TryLockError::WouldBlock)));

        drop(lock);
        assert!(ProcessLock::take(&path).is_ok());
    }
}
