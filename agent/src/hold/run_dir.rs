//! The holder's files in `/run/ha`: its lock, its record, the epoch, and a permit for each unit that may start.
//!
//! The marks of its storage sessions are there too (`storage/session/marks.rs`).

mod process_lock;

use super::storage::StorageTarget;
use super::system::mounts;
use atomic_file::Attributes;
use holder::NodeRecord;
use process_lock::ProcessLock;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use vocabulary::{BootId, Service};

const RECORD: &str = "holder.json";
const EPOCH: &str = "epoch";
/// Bytes that a spare writes to see whether a take-over could save its record and permits.
const TRIAL_SIZE: usize = 32 << 10;

type Record = NodeRecord<StorageTarget>;

pub(super) struct RunDir {
    path: PathBuf,
    /// The record as it was last written; empty if there is none. `None` until the first save.
    saved: Option<String>,
    _lock: ProcessLock,
}

/// A unit starts only while this file exists.
pub(super) fn permit_file(run_dir: &Path, unit: &str) -> PathBuf {
    run_dir.join("permits").join(unit)
}

/// The symbolic link by which a mount unit names its device. It lets systemd load the unit before the device is known.
pub(super) fn device_link(run_dir: &Path, mount_unit: &str) -> PathBuf {
    run_dir.join("devices").join(mount_unit.replace('\\', "+"))
}

pub(super) fn has_record(run_dir: &Path) -> bool {
    run_dir.join(RECORD).exists()
}

impl RunDir {
    pub(super) fn lock(path: &Path) -> Result<RunDir, String> {
        let failed = |error| format!("cannot use {}: {error}; run the holder as root", path.display());
        for dir in [path.to_owned(), path.join("permits"), path.join("devices")] {
            if !dir.exists() {
                // Set the mode regardless of the umask, because the agent's service user must read the epoch.
                fs::create_dir_all(&dir).map_err(failed)?;
                fs::set_permissions(&dir, Permissions::from_mode(0o755)).map_err(failed)?;
            }
        }
        match ProcessLock::take(&path.join("holder.lock")) {
            Ok(lock) => Ok(RunDir { path: path.to_owned(), saved: None, _lock: lock }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
            Err(TryLockError::WouldBlock) => {
                Err(format!("another holder uses {}; see `systemctl status ha-agent-hold`", path.display()))
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn load(&self, boot: BootId) -> Result<Record, String> {
        let file = self.path.join(RECORD);
        let unreadable = |reason: String| {
            format!("cannot read {}: {reason}; what this node holds is unknown, so reboot it", file.display())
        };
        let record: Record = match fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?,
            // A missing record is an error if permits exist, because the record was then deleted. Reporting that the node holds nothing
            // would let another node mount its volumes.
            Err(error)
                if error.kind() == ErrorKind::NotFound && entries(&self.path.join("permits"))?.is_empty() =>
            {
                return Ok(Record::default());
            }
            Err(error) => return Err(unreadable(error.to_string())),
        };
        if record.instances.iter().all(|it| it.boot() == boot) {
            return Ok(record);
        }
        // The record is from an earlier boot: the directory is not in memory, and has outlived a reboot.
        clear_permits(&self.path, &[]).map(|()| Record::default())
    }

    /// Writes the record and the epoch, or removes them if the node holds nothing.
    pub(super) fn save(&mut self, record: &Record) -> Result<(), String> {
        self.replace(record).or_else(|error| self.erase_released(record).and(Err(error)))
    }

    /// Shortens the saved record in place, which needs no free space. If the process dies in that one write, the next finds the file
    /// damaged and refuses to run.
    fn erase_released(&mut self, current: &Record) -> Result<(), String> {
        let file = self.path.join(RECORD);
        let Ok(bytes) = fs::read(&file) else { return Ok(()) };
        let Ok(mut saved) = serde_json::from_slice::<Record>(&bytes) else { return Ok(()) };
        if !saved.drop_released(current) {
            return Ok(());
        }

        self.saved = None;
        if saved.is_empty() {
            return remove(&file);
        }

        let mut json =
            serde_json::to_vec(&saved).map_err(|error| format!("cannot encode the record: {error}"))?;
        json.resize(json.len().max(bytes.len()), b' ');
        let written = File::options().write(true).open(&file).and_then(|it| it.write_all_at(&json, 0));
        written.map_err(|error| cannot("write", &file, &error))
    }

    fn replace(&mut self, record: &Record) -> Result<(), String> {
        let record = (!record.is_empty()).then_some(record);
        let json = record.map(serde_json::to_string).transpose();
        let json = json.map_err(|error| format!("cannot encode the record: {error}"))?.unwrap_or_default();
        if self.saved.as_ref() == Some(&json) {
            return Ok(());
        }

        let (record_file, epoch_file) = (self.path.join(RECORD), self.path.join(EPOCH));
        match record.and_then(Record::running_epoch) {
            Some(epoch) => update(&epoch_file, &format!("{}\n", epoch.0), 0o644)?,
            None => remove(&epoch_file)?,
        }
        match record {
            Some(_) => update(&record_file, &json, 0o600)?,
            None => remove(&record_file)?,
        }
        self.saved = Some(json);
        Ok(())
    }
}

/// Removes the permits and the device links, but for those of the `kept` services.
pub(super) fn clear_permits(run_dir: &Path, kept: &[Service]) -> Result<(), String> {
    let mut needed =
        Vec::from_iter(kept.iter().flat_map(|it| &it.units).map(|it| permit_file(run_dir, it.as_str())));
    for unit in kept.iter().flat_map(Service::file_systems).map(|it| mounts::unit_name(&it.mount.path)) {
        needed.extend([permit_file(run_dir, &unit), device_link(run_dir, &unit)]);
    }

    for dir in ["permits", "devices"] {
        let files = entries(&run_dir.join(dir))?;
        files.iter().filter(|it| !needed.contains(it)).try_for_each(|file| remove(file))?;
    }
    Ok(())
}

pub(super) fn permit(run_dir: &Path, unit: &str) -> Result<(), String> {
    let file = permit_file(run_dir, unit);
    File::create(&file).map(drop).map_err(|error| cannot("write", &file, &error))
}

pub(super) fn revoke(run_dir: &Path, unit: &str) -> Result<(), String> {
    remove(&permit_file(run_dir, unit))
}

pub(super) fn link_device(run_dir: &Path, mount_unit: &str, device: &str) -> Result<(), String> {
    let link = device_link(run_dir, mount_unit);
    if fs::read_link(&link).is_ok_and(|target| target == Path::new(device)) {
        return Ok(());
    }
    remove(&link)?;
    symlink(device, &link).map_err(|error| cannot("write", &link, &error))
}

pub(super) fn expect_writable(run_dir: &Path) -> Result<(), String> {
    let file = run_dir.join("trial");
    let written = fs::write(&file, [0; TRIAL_SIZE]).map_err(|error| cannot("write", &file, &error));
    remove(&file).and(written)
}

fn cannot(verb: &str, file: &Path, error: &io::Error) -> String {
    format!("cannot {verb} {}: {error}; check that file system", file.display())
}

pub(super) fn has_content(file: &Path, text: &str) -> bool {
    fs::read(file).is_ok_and(|bytes| bytes == text.as_bytes())
}

/// Replaces the file atomically and durably, unless it has this content.
pub(super) fn update(file: &Path, text: &str, mode: u32) -> Result<(), String> {
    if has_content(file, text) {
        return Ok(());
    }
    let dir = file.parent().unwrap_or(Path::new("/"));
    // Each file has a temporary name of its own, because several threads write to one directory.
    let temporary = dir.join(format!(".{}.new", file.file_name().unwrap_or_default().display()));
    fs::create_dir_all(dir)
        .and_then(|()| atomic_file::replace(file, &temporary, text.as_bytes(), Attributes::with_mode(mode)))
        .map_err(|error| cannot("write", file, &error))
}

pub(super) fn remove(file: &Path) -> Result<(), String> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(cannot("remove", file, &error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Lists a directory. Empty if it does not exist.
pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    match fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(vec![]),
        listed => listed.map_err(|error| cannot("read", dir, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holder::{Holder, Inspection, Instructions, Round};
    use std::collections::BTreeMap;
    use vocabulary::{Epoch, Millis, ServiceState};

    /// The first decision of a holder that finds this record, and has not inspected anything yet.
    fn first_decision(json: &str) -> holder::Decision<StorageTarget> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(RECORD), json).unwrap();
        let boot = serde_json::from_str::<Record>(json).unwrap().instances[0].boot();
        let record = RunDir::lock(dir.path()).unwrap().load(boot).unwrap();

        let (now, inspection, lacks) = (Millis::secs(3_600), Inspection::default(), BTreeMap::new());
        let round =
            Round { now, instructions: Instructions::default(), inspection: &inspection, lacks: &lacks };
        Holder::new(boot, record, now).decide(&round)
    }

    #[test]
    fn the_running_service_of_release_0_3_is_kept_untouched() {
        let decision =
            first_decision(include_str!("../../../chaos-tests/system/released/234af4f/holder-running.json"));
        let holding = decision.status.holding.unwrap();
        assert_eq!((holding.epoch, holding.state), (Epoch(1), ServiceState::Running));
        assert_eq!((holding.volumes.len(), holding.addresses.len()), (1, 1));
        assert_eq!(decision.actions, []);
    }

    #[test]
    fn a_start_that_release_0_4_has_begun_keeps_its_volume_and_its_address() {
        let decision = first_decision(include_str!(
            "../../../chaos-tests/system/released/e2551b20/holder-starting.json"
        ));
        let holding = decision.status.holding.unwrap();
        assert_eq!((holding.epoch, holding.state.name()), (Epoch(1), "starting"));
        assert_eq!((holding.volumes.len(), holding.addresses.len()), (1, 1));
        assert!(decision.status.signed.is_some());
    }

    #[test]
    fn release_0_4_reads_one_record_and_refuses_two() {
        let first = include_str!("../../../chaos-tests/system/released/e2551b20/holder-starting.json");
        let mut second: serde_json::Value = serde_json::from_str(first).unwrap();
        second["service"]["instance"] = "neighbour".into();
        let mut record: Record = serde_json::from_str(&format!("[{first},{second}]")).unwrap();
        let boot = record.instances[0].boot();

        let dir = tempfile::tempdir().unwrap();
        let mut run_dir = RunDir::lock(dir.path()).unwrap();
        for count in [2, 1] {
            record.instances.truncate(count);
            run_dir.save(&record).unwrap();
            assert_eq!(run_dir.load(boot).unwrap().instances.len(), count);

            let saved = fs::read(dir.path().join(RECORD)).unwrap();
            let as_in_0_4 = serde_json::from_slice::<holder::HoldRecord<StorageTarget>>(&saved);
            assert_eq!(as_in_0_4.is_ok(), count == 1);
        }
    }

    #[test]
    fn a_release_that_release_0_3_has_begun_still_reports_its_volume() {
        let decision = first_decision(include_str!(
            "../../../chaos-tests/system/released/234af4f/holder-releasing.json"
        ));
        let holding = decision.status.holding.unwrap();
        assert_eq!((holding.state.name(), holding.volumes.len()), ("stopping", 1));
    }
}
