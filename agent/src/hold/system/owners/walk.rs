//! Looks at the owners of the files below a mount, the upper levels first, and a few at a time.
//!
//! Nothing stays open between two steps, and an unmount waits only for the step that is under way. The walk follows no symbolic link, and
//! enters no other mount.

use super::sightings::Ids;
use crate::hold::probes::{Pauses, Probed};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};
use vocabulary::MountPath;

// A service's mounts share these three limits.
/// Files in one walk. Higher: more memory, and more of the node's cache.
const FILES_MAX: usize = 10_000;
/// Steps in one call, each of which reads one directory or one inode. Higher: the holder at rest is busier.
const STEPS_MAX: usize = 1000;
/// Ends a call early on a slow volume, because the holder's warnings wait for it.
const CALL_MAX: Duration = Duration::from_secs(1);
/// Files of one directory, so that a large one does not use up the walk.
const FILES_PER_DIRECTORY_MAX: usize = 500;

pub(super) struct Walk {
    mount: MountPath,
    /// Empty when the walk has ended. The next call begins another.
    steps: VecDeque<Step>,
    files_left: usize,
}

enum Step {
    Inspect(PathBuf),
    List(PathBuf),
}

impl Walk {
    pub(super) fn below(mount: &MountPath) -> Walk {
        Walk { mount: mount.clone(), steps: VecDeque::new(), files_left: 0 }
    }

    /// Returns the owners of the next files. `walks` is the number of the service's mounts, and `mount_points` are all of the node.
    pub(super) fn advance(
        &mut self,
        walks: usize,
        mount_points: &BTreeSet<PathBuf>,
        pauses: &Pauses,
    ) -> BTreeSet<Ids> {
        let mut found = BTreeSet::new();
        let root = Path::new(self.mount.as_str());
        if !mount_points.contains(root) {
            return found;
        }
        if self.steps.is_empty() {
            self.steps.push_back(Step::Inspect(root.to_owned()));
            self.files_left = FILES_MAX / walks;
        }

        let probed = Probed::FileSystem(self.mount.clone());
        let deadline = Instant::now() + CALL_MAX / u32::try_from(walks).unwrap_or(u32::MAX);
        for _ in 0..STEPS_MAX / walks {
            let Some(step) = self.steps.pop_front() else { break };
            match pauses.unless_paused(&probed, || self.take(step, mount_points)) {
                Some(Ok(ids)) => found.extend(ids),
                // The file has gone, or an NFS server keeps root out. The volume's probe reports a file system that fails.
                Some(Err(_)) => {}
                None => self.steps.clear(),
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        found
    }

    fn take(&mut self, step: Step, mount_points: &BTreeSet<PathBuf>) -> io::Result<Option<Ids>> {
        match step {
            Step::Inspect(path) => {
                let metadata = fs::symlink_metadata(&path)?;
                if metadata.is_dir() && self.files_left > 0 {
                    self.steps.push_back(Step::List(path));
                }
                Ok(Some(Ids::of(&metadata)))
            }
            Step::List(directory) => {
                for entry in fs::read_dir(directory)?.take(self.files_left.min(FILES_PER_DIRECTORY_MAX)) {
                    let path = entry?.path();
                    self.files_left -= 1;
                    if !mount_points.contains(&path) {
                        self.steps.push_back(Step::Inspect(path));
                    }
                }
                Ok(None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    /// A folder with these directories, each with so many files. It stands for a mount.
    fn tree(directories: usize, files: usize) -> (TempDir, Walk, BTreeSet<PathBuf>) {
        let folder = tempfile::tempdir().unwrap();
        for directory in (0..directories).map(|it| folder.path().join(it.to_string())) {
            fs::create_dir(&directory).unwrap();
            (0..files).for_each(|it| fs::write(directory.join(it.to_string()), "").unwrap());
        }

        let walk = Walk::below(&folder.path().to_str().unwrap().parse().unwrap());
        let mount_points = BTreeSet::from([folder.path().to_owned()]);
        (folder, walk, mount_points)
    }

    #[test]
    fn a_large_tree_takes_several_calls_and_is_not_walked_to_its_end() {
        let (_folder, mut walk, mount_points) = tree(10, 50);

        let mut calls = 0;
        while calls == 0 || !walk.steps.is_empty() {
            walk.advance(50, &mount_points, &Pauses::default());
            calls += 1;
        }
        assert!(calls >= 10, "{calls}");
        assert_eq!(walk.files_left, 0);
    }

    #[test]
    fn a_mount_that_is_being_unmounted_or_is_gone_is_not_touched() {
        let ((_folder, mut walk, mount_points), pauses) = (tree(1, 1), Pauses::default());
        assert_eq!(walk.advance(1, &mount_points, &pauses).len(), 1);

        let probed = Probed::FileSystem(walk.mount.clone());
        assert!(pauses.while_paused(&probed, || walk.advance(1, &mount_points, &pauses)).is_empty());
        assert!(walk.advance(1, &BTreeSet::new(), &pauses).is_empty());
    }
}
