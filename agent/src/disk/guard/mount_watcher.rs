//! Polls for mounts that the mirror does not cover. It has its own thread, because sysfs may hang together with a disk.

use crate::disk::KernelLog;
use crate::disk::device::{stack, view};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use vocabulary::MOUNTS_REPORTED_MAX;

const POLL_EVERY: Duration = Duration::from_secs(2);
/// An empty result is ignored for this long after boot, because not everything is mounted yet.
const START_GRACE: Duration = Duration::from_secs(60);
/// Maximum length of a mount point in a report, which must fit into one message.
const CHARACTERS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct MountWatcher(Arc<Mutex<Option<Vec<String>>>>);

impl MountWatcher {
    /// The unprotected mount points, or `None` while they are unknown.
    pub(crate) fn unprotected(&self) -> Option<Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn start(&self, expendable: Vec<PathBuf>) -> io::Result<()> {
        let (found, began, mut log) = (Arc::clone(&self.0), Instant::now(), KernelLog::default());
        let watch = move || {
            loop {
                thread::sleep(POLL_EVERY);
                let points = find_unprotected(&expendable)
                    .map_err(|error| log.print(format_args!("cannot read the mounts: {error}")));
                *found.lock().unwrap_or_else(PoisonError::into_inner) =
                    points.ok().filter(|points| !points.is_empty() || began.elapsed() >= START_GRACE);
            }
        };
        thread::Builder::new().name("mounts".into()).spawn(watch).map(drop)
    }
}

fn find_unprotected(expendable: &[PathBuf]) -> io::Result<Vec<String>> {
    let mounts = stack::mounts(Path::new("/"), &String::from_utf8_lossy(&fs::read("/proc/1/mountinfo")?));
    let unprotected =
        stack::unprotected(&mounts, &view::is_mirrored, expendable).into_iter().take(MOUNTS_REPORTED_MAX);
    Ok(unprotected.map(|it| it.point.to_string_lossy().chars().take(CHARACTERS_MAX).collect()).collect())
}
