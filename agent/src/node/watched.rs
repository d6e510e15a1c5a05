//! Polls the files that give the agent its epoch and the age of the last disk write.
//!
//! Reading a file on a dead disk can block forever, so each file has its own thread. Heartbeats continue with the last known values, so
//! a dead disk shows as a growing write age, not as silence. [`WatchedFiles::latest`] never waits for a file.

use crate::config::{Config, EpochSource, FILE_MAX};
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use vocabulary::{Epoch, Millis};

/// How long the start waits for the first read of all files. Lower: one heartbeat may carry a spare's epoch 0. Higher: an agent on a
/// dead disk starts later.
const FIRST_READ_MAX: Duration = Duration::from_millis(200);

/// How long the write age stays suspended without renewal. The limit stops a hung disk guard from making a frozen node look healthy. Lower:
/// a storage pause is blamed on the node, because the guard may wait for each member in turn before it renews.
const SUSPENSION_MAX: Duration = Duration::from_secs(30);

/// No write has been seen.
const NEVER: u64 = 0;

#[derive(Debug)]
pub struct WatchedFiles {
    epoch: Arc<AtomicU64>,
    /// Milliseconds since 1970, [`NEVER`] if the file was never seen.
    written_at: Arc<AtomicU64>,
    started_at: u64,
    /// The write age is measured from this time at the earliest.
    suspended_until: AtomicU64,
}

impl WatchedFiles {
    /// Starts polling the configured files once per interval, until this value is dropped.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(config: &Config) -> std::io::Result<Self> {
        let watched = WatchedFiles {
            epoch: Arc::new(AtomicU64::new(0)),
            written_at: Arc::new(AtomicU64::new(NEVER)),
            started_at: since_1970(SystemTime::now()),
            suspended_until: AtomicU64::new(NEVER),
        };
        let pause = Duration::from_millis(config.interval.0);
        let (first_read_done, first_reads) = mpsc::channel();
        match &config.epoch {
            EpochSource::Fixed(epoch) => watched.epoch.store(epoch.0, Relaxed),
            EpochSource::File(file) => {
                spawn_poller(&watched.epoch, file, pause, read_epoch, first_read_done.clone())?;
            }
        }
        if let Some(probe) = &config.write_probe {
            spawn_poller(&watched.written_at, &probe.file, pause, read_written_at, first_read_done.clone())?;
        }
        drop(first_read_done);
        let start = std::time::Instant::now();
        while first_reads.recv_timeout(FIRST_READ_MAX.saturating_sub(start.elapsed())).is_ok() {}
        Ok(watched)
    }

    /// The epoch, and the age of the last acknowledged write if one was ever seen. Like the file's modification time, the age uses the
    /// wall clock, so a clock step causes a one-time error of the same size.
    pub fn latest(&self) -> (Epoch, Option<Millis>) {
        let written_at = self.written_at.load(Relaxed);
        let age =
            since_1970(SystemTime::now()).saturating_sub(written_at.max(self.suspended_until.load(Relaxed)));
        (Epoch(self.epoch.load(Relaxed)), (written_at != NEVER).then_some(Millis(age)))
    }

    /// Whether the write probe has been touched since the start.
    pub(crate) fn has_written(&self) -> bool {
        self.written_at.load(Relaxed) >= self.started_at
    }

    /// Holds the write age at 0 while writes wait for external reasons, for up to [`SUSPENSION_MAX`] after the last call.
    pub(crate) fn suspend_write_age(&self, is_suspended: bool) {
        match is_suspended {
            true => self.suspended_until.store(since_1970(SystemTime::now() + SUSPENSION_MAX), Relaxed),
            false => drop(self.suspended_until.fetch_min(since_1970(SystemTime::now()), Relaxed)),
        }
    }
}

/// Reads the file now and after each pause, until `cell` is dropped.
fn spawn_poller(
    cell: &Arc<AtomicU64>,
    file: &Path,
    pause: Duration,
    read: fn(&Path) -> Option<u64>,
    first_read_done: mpsc::Sender<()>,
) -> std::io::Result<()> {
    let (cell, file) = (Arc::downgrade(cell), file.to_owned());
    let mut first_read_done = Some(first_read_done);
    let work = move || {
        loop {
            let seen = read(&file);
            let Some(cell) = cell.upgrade() else { return };
            if let Some(seen) = seen {
                cell.store(seen, Relaxed);
            }
            drop((cell, first_read_done.take()));
            std::thread::sleep(pause);
        }
    };
    std::thread::Builder::new().name("watched-file".into()).spawn(work).map(drop)
}

/// The epoch in the file, or 0 if there is no file. `None` if it is unreadable, so the last value stays.
fn read_epoch(file: &Path) -> Option<u64> {
    let mut text = String::new();
    match File::open(file).and_then(|file| file.take(FILE_MAX).read_to_string(&mut text)) {
        Ok(_) => text.trim().parse::<Epoch>().ok().map(|epoch| epoch.0),
        Err(error) => (error.kind() == ErrorKind::NotFound).then_some(0),
    }
}

/// The file's modification time in ms since 1970. `None` if it is unavailable, so the last value keeps ageing.
fn read_written_at(file: &Path) -> Option<u64> {
    std::fs::metadata(file).and_then(|meta| meta.modified()).ok().map(since_1970)
}

fn since_1970(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_is_read_if_it_is_one_and_no_file_is_a_spare() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("epoch");
        assert_eq!(read_epoch(&file), Some(0));
        for (text, epoch) in [("7\n", Some(7)), ("e12", Some(12)), ("", None), ("seven", None), ("-1", None)]
        {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_epoch(&file), epoch, "{text:?}");
        }
        assert_eq!(read_epoch(folder.path()), None, "a folder is no epoch, and no absence of one");
    }

    #[test]
    fn the_time_of_the_last_write_is_that_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("written");
        assert_eq!(read_written_at(&file), None);
        std::fs::write(&file, "").unwrap();
        let at = UNIX_EPOCH + Duration::from_millis(1_700_000_000_123);
        File::options().write(true).open(&file).unwrap().set_modified(at).unwrap();
        assert_eq!(read_written_at(&file), Some(1_700_000_000_123));
    }
}
