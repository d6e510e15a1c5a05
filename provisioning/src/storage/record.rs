//! The desired state of each volume, on disk.
//!
//! Why it exists: tgt persists nothing, but a volume's holder (the one initiator that may access it) and its newest fencing token must
//! survive restarts of tgt and of this daemon.
//! What it never does: cache records in memory, or treat an unreadable record as "no holder, no token".

use atomic_file::Attributes;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{Error, ErrorKind, Read};
use std::path::{Path, PathBuf};
use vocabulary::{LogIndex, SnapshotName, VolumeId};

/// Longest record that is read, in bytes.
const RECORD_MAX: u64 = 16 * 1024;

/// The desired state of one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VolumeRecord {
    /// The one initiator that may access the volume.
    pub(super) holder: Option<String>,
    /// The newest fencing token seen.
    pub(super) newest: LogIndex,
    /// The only tgt target on which access may be granted.
    pub(super) target: Generation,
    /// The snapshot that the volume was restored to, if the volume has not been attached since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<SnapshotName>,
}

/// The tgt target on which access to a volume may be granted. A revocation deletes the whole target, because tgt does not recheck a login
/// that began before the revocation. Target numbers are never reused, so such a login finds no target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Generation {
    /// The target with this number.
    Current(u32),
    /// No target; numbers up to this one have been used.
    Spent(u32),
}

impl Default for Generation {
    fn default() -> Self {
        Generation::Spent(0)
    }
}

impl Generation {
    /// The highest target number used.
    pub(super) fn last(self) -> u32 {
        match self {
            Generation::Current(tid) | Generation::Spent(tid) => tid,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} {}", path.display())]
pub struct RecordError {
    doing: &'static str,
    path: PathBuf,
    source: Error,
}

/// The directory of records. It is locked, because two daemons would grant conflicting rights.
#[derive(Debug)]
pub(super) struct RecordStore {
    directory: PathBuf,
    _lock: File,
}

impl RecordStore {
    /// Creates the directory if needed; its parent must exist.
    pub(super) fn open(directory: &Path) -> Result<RecordStore, RecordError> {
        let lock = directory.join("lock");
        let error = |doing, path: &Path| {
            let path = path.to_owned();
            move |source| RecordError { doing, path, source }
        };
        match fs::create_dir(directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            // Sync the parent directory, or a power loss could remove the new directory with all its records.
            made => made.and_then(|()| File::open(directory.join(".."))?.sync_all()),
        }
        .map_err(error("create", directory))?;
        let file = File::create(&lock).map_err(error("open", &lock))?;
        let locked = file.try_lock().map_err(Error::from);
        locked.map_err(error("lock (is another ha-storage running?)", &lock))?;
        Ok(RecordStore { directory: directory.to_owned(), _lock: file })
    }

    /// Reads a volume's record. A volume that was never changed has no holder and no fencing token.
    pub(super) fn read(&self, volume: &VolumeId) -> Result<VolumeRecord, RecordError> {
        let path = self.path(volume);
        match read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(VolumeRecord::default()),
            read => read.map_err(|source| RecordError { doing: "read", path, source }),
        }
    }

    /// The highest target number ever used, including by volumes that are no longer configured.
    pub(super) fn last(&self) -> Result<u32, RecordError> {
        let listed = |source| RecordError { doing: "list", path: self.directory.clone(), source };
        let mut last = 0;
        for entry in fs::read_dir(&self.directory).map_err(listed)? {
            let path = entry.map_err(listed)?.path();
            if path.extension().is_some_and(|extension| extension == "json") {
                let record = read(&path).map_err(|source| RecordError { doing: "read", path, source })?;
                last = last.max(record.target.last());
            }
        }
        Ok(last)
    }

    /// Writes the record so that it survives a power loss.
    pub(super) fn write(&self, volume: &VolumeId, record: &VolumeRecord) -> Result<(), RecordError> {
        let path = self.path(volume);
        let temporary = path.with_extension("new");
        let keep =
            || atomic_file::replace(&path, &temporary, &serde_json::to_vec(record)?, Attributes::DEFAULT);
        keep().map_err(|source| RecordError { doing: "write", path: path.clone(), source })
    }

    fn path(&self, volume: &VolumeId) -> PathBuf {
        self.directory.join(format!("{volume}.json"))
    }
}

fn read(path: &Path) -> Result<VolumeRecord, Error> {
    let mut text = Vec::new();
    File::open(path)?.take(RECORD_MAX).read_to_end(&mut text)?;
    serde_json::from_slice(&text).map_err(|error| Error::new(ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_kept_and_a_broken_one_is_no_empty_one() {
        let directory = tempfile::tempdir().unwrap();
        let volume: VolumeId = "v1".parse().unwrap();
        let store = RecordStore::open(directory.path()).unwrap();
        assert_eq!(store.read(&volume).unwrap(), VolumeRecord::default());
        let record = VolumeRecord {
            holder: Some("iqn.n1".to_owned()),
            newest: LogIndex(7),
            target: Generation::Current(3),
            restored: None,
        };
        assert_eq!(store.last().unwrap(), 0);
        store.write(&volume, &record).unwrap();
        assert_eq!((store.read(&volume).unwrap(), store.last().unwrap()), (record, 3));
        for broken in ["", "{", "{}", r#"{"holder":null,"newest":1,"target":{"current":1},"x":1}"#] {
            fs::write(directory.path().join("v1.json"), broken).unwrap();
            assert!(store.read(&volume).is_err() && store.last().is_err(), "{broken}");
        }
        let second = RecordStore::open(directory.path()).unwrap_err();
        assert!(second.to_string().contains("is another ha-storage running?"), "{second}");
    }
}
