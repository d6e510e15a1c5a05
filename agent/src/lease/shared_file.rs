//! The files in the holder's `run_dir` by which the holder and the feeder talk, and by which a feeder informs its successor.
//!
//! Each has a fixed size and is overwritten in place, so that a full `/run` resets no server. A checksum shows a reading that met a write.

use super::settings::WatchdogSettings;
use node_lease::{FeederState, FeederTask};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use vocabulary::BootId;

const SIZE: usize = 8 << 10;
const READINGS_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
struct OfBoot<T> {
    boot: BootId,
    content: T,
}

pub(crate) struct SharedFile<T> {
    path: PathBuf,
    boot: BootId,
    content: PhantomData<T>,
}

pub(crate) fn task_file(run_dir: &Path, boot: BootId) -> SharedFile<FeederTask> {
    SharedFile { path: run_dir.join("watchdog-task"), boot, content: PhantomData }
}

pub(crate) fn state_file(run_dir: &Path, boot: BootId) -> SharedFile<FeederState> {
    SharedFile { path: run_dir.join("watchdog-state"), boot, content: PhantomData }
}

/// The watchdog that the feeder has open, or has yet to take over from its predecessor.
pub(super) fn armed_file(run_dir: &Path, boot: BootId) -> SharedFile<Option<WatchdogSettings>> {
    SharedFile { path: run_dir.join("watchdog-armed"), boot, content: PhantomData }
}

impl<T: Serialize + DeserializeOwned> SharedFile<T> {
    /// `None` if nothing was written in this boot.
    pub(crate) fn read(&self) -> Result<Option<T>, String> {
        let mut read = self.read_once();
        for _ in 1..READINGS_MAX {
            read = read.or_else(|_| self.read_once());
        }
        read.map_err(|error| format!("cannot read {}: {error}", self.path.display()))
    }

    pub(crate) fn write(&self, content: &T) -> Result<(), String> {
        self.overwrite(content).map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }

    fn read_once(&self) -> io::Result<Option<T>> {
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };

        let mut bytes = vec![0; SIZE];
        if file.read_at(&mut bytes, 0)? == 0 {
            return Ok(None);
        }

        let (checksum, json) = bytes.split_at(2 * blake3::OUT_LEN);
        if checksum != blake3::hash(json).to_hex().as_bytes() {
            return Err(io::Error::other("its checksum is wrong"));
        }

        let OfBoot { boot, content } = serde_json::from_slice(json)?;
        Ok((boot == self.boot).then_some(content))
    }

    fn overwrite(&self, content: &T) -> io::Result<()> {
        let mut json = b"\n".to_vec();
        serde_json::to_writer(&mut json, &OfBoot { boot: self.boot, content })?;

        let room = SIZE - 2 * blake3::OUT_LEN;
        if json.len() > room {
            return Err(io::Error::other("the content is too long"));
        }
        json.resize(room, b' ');

        let bytes = [blake3::hash(&json).to_hex().as_bytes(), &json].concat();
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        file.write_all_at(&bytes, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::Millis;

    #[test]
    fn only_a_whole_file_of_this_boot_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = task_file(dir.path(), BootId(1));
        assert_eq!(file.read(), Ok(None));

        let task = FeederTask { needed_since: Some(Millis(1234)), ..FeederTask::default() };
        file.write(&task).unwrap();
        assert_eq!(file.read(), Ok(Some(task)));
        assert_eq!(task_file(dir.path(), BootId(2)).read(), Ok(None));

        let written = std::fs::read_to_string(&file.path).unwrap();
        std::fs::write(&file.path, written.replace("needed_since", "needed_sinc_")).unwrap();
        assert!(file.read().unwrap_err().contains("checksum"));
    }
}
