//! Polls for mounts and disks that the mirror does not cover. It has its own thread, because sysfs may hang together with a disk.

use crate::disk::KernelLog;
use crate::disk::device::layout::Disk;
use crate::disk::device::{stack, view};
use crate::disk::start::SYSTEM;
use crate::disk::unprotected::{Survey, Unprotected};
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
/// For this long after boot, not everything is assembled and mounted yet. Only an unprotected mount is certain then.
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
                let has_started = began.elapsed() >= START_GRACE;
                let points = find_unprotected(&expendable, &blank_disks, has_started)
                    .map_err(|error| log.print(format_args!("cannot read the mounts: {error}")));
                *found.lock().unwrap_or_else(PoisonError::into_inner) = points.ok().flatten();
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

/// `None` if it is too early to tell.
fn find_unprotected(
    expendable: &[PathBuf],
    blank_disks: &BlankDisks,
    has_started: bool,
) -> io::Result<Option<Vec<String>>> {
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

    Ok(names_to_report(&survey.unprotected(), has_started))
}

fn names_to_report(unprotected: &[Unprotected], has_started: bool) -> Option<Vec<String>> {
    if !has_started && !unprotected.iter().any(|it| matches!(it, Unprotected::Mount(_))) {
        return None;
    }

    let name = |it: &Unprotected| it.path().to_string_lossy().chars().take(CHARACTERS_MAX).collect();
    Some(unprotected.iter().take(MOUNTS_REPORTED_MAX).map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_is_certain_while_the_system_starts() {
        let mounts = stack::mounts(Path::new("/nonexistent"), "36 35 8:33 / /srv rw - ext4 /dev/sdc1 rw\n");
        let mount = [Unprotected::Mount(&mounts[0])];
        let disk = [Unprotected::Disk(Disk("/sys/block/sdb".into()))];

        assert_eq!(names_to_report(&mount, false), Some(vec!["/srv".to_owned()]));
        assert_eq!(names_to_report(&disk, false), None);
        assert_eq!(names_to_report(&disk, true), Some(vec!["/dev/sdb".to_owned()]));
    }
}
