//! Polls for mounts and disks that the mirror does not cover. It has its own thread, because sysfs may hang together with a disk.

use crate::disk::KernelLog;
use crate::disk::device::layout::Disk;
use crate::disk::device::{stack, view};
use crate::disk::start::SYSTEM;
use crate::disk::unprotected::Survey;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use vocabulary::MOUNTS_REPORTED_MAX;

const POLL_EVERY: Duration = Duration::from_secs(2);
/// For a disk without partitions and users. Higher: data that is written straight onto it is reported later.
const READ_BLANK_DISK_EVERY: Duration = Duration::from_secs(30);
/// An empty result is ignored for this long after boot, because not everything is mounted yet.
const START_GRACE: Duration = Duration::from_secs(60);
/// Maximum length of a mount point in a report, which must fit into one message.
const CHARACTERS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct MountWatcher(Arc<Mutex<Option<Vec<String>>>>);

impl MountWatcher {
    /// The unprotected mount points and disks, or `None` while they are unknown.
    pub(crate) fn unprotected(&self) -> Option<Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn start(&self, expendable: Vec<PathBuf>) -> io::Result<()> {
        let (found, began, mut log) = (Arc::clone(&self.0), Instant::now(), KernelLog::default());
        let watch = move || {
            let blank_disks = BlankDisks::default();
            loop {
                thread::sleep(POLL_EVERY);
                let points = find_unprotected(&expendable, &blank_disks)
                    .map_err(|error| log.print(format_args!("cannot read the mounts: {error}")));
                *found.lock().unwrap_or_else(PoisonError::into_inner) =
                    points.ok().filter(|points| !points.is_empty() || began.elapsed() >= START_GRACE);
            }
        };
        thread::Builder::new().name("mounts".into()).spawn(watch).map(drop)
    }
}

/// Whether each disk was blank, and when that was read.
#[derive(Default)]
struct BlankDisks(RefCell<BTreeMap<Disk, (bool, Instant)>>);

impl BlankDisks {
    fn contains(&self, disk: &Disk) -> bool {
        let mut readings = self.0.borrow_mut();
        readings.retain(|_, (_, at)| at.elapsed() < READ_BLANK_DISK_EVERY);
        readings.entry(disk.clone()).or_insert_with(|| (disk.is_blank(), Instant::now())).0
    }
}

fn find_unprotected(expendable: &[PathBuf], blank_disks: &BlankDisks) -> io::Result<Vec<String>> {
    let root = Path::new("/");
    let mounts = stack::mounts(root, &String::from_utf8_lossy(&fs::read("/proc/1/mountinfo")?));
    let is_blank = |disk: &Disk| blank_disks.contains(disk);
    let survey = Survey {
        root,
        system: Path::new(SYSTEM),
        mounts: &mounts,
        is_mirrored: &view::is_mirrored,
        is_blank: &is_blank,
        expendable,
    };

    let unprotected = survey.unprotected().into_iter().take(MOUNTS_REPORTED_MAX);
    Ok(unprotected.map(|it| it.path().to_string_lossy().chars().take(CHARACTERS_MAX).collect()).collect())
}
