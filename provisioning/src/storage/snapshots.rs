//! Snapshots of volumes, made by the site's own program.
//!
//! What this is: `snapshot_program` with its verbs: `create`, `list`, `delete`, `restore` (`docs/devices/iscsi.md`).
//! Why it exists: only the storage host's administrator knows whether a backing is LVM, ZFS or a file.
//! What it never does: mistake another party's snapshot for ours, or pass the program a name that is not ours.

use super::config::{Config, VolumeConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use transport::program;
use vocabulary::{SnapshotName, VolumeId};

/// Timeout for one run of the snapshot program; it should not exceed the request timeout. Real snapshots are nearly instant. A failover
/// waits only for the policy's `takeover.snapshot_max`, but the member keeps waiting for the reply, so a hung program must be ended.
const RUN_MAX: Duration = Duration::from_secs(20);
/// Longest standard output, in bytes.
const STDOUT_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct SnapshotProgram {
    program: PathBuf,
    /// One lock per volume and snapshot kind, so volumes do not wait for each other and a failover does not wait for a backup.
    locks: Mutex<BTreeMap<VolumeId, SnapshotLocks>>,
}

#[derive(Clone, Debug, Default)]
struct SnapshotLocks {
    failover: Arc<Mutex<()>>,
    backup: Arc<Mutex<()>>,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("{doing}: cannot run {}", program.display())]
    Run { doing: String, program: PathBuf, source: Box<program::Error> },
    /// The program timed out and was killed.
    #[error("{doing}: {} timed out after {RUN_MAX:?}", program.display())]
    TimedOut { doing: String, program: PathBuf },
    #[error("{doing}: {} failed: {stderr}", program.display())]
    Failed { doing: String, program: PathBuf, stderr: String },
    #[error("{doing}: {} reported success, but does not list the snapshot; check its `list` action", program.display())]
    NotListed { doing: String, program: PathBuf },
}

impl SnapshotProgram {
    /// The program that the configuration names, if it names one.
    pub(super) fn new(config: &Config) -> Option<SnapshotProgram> {
        let program = config.snapshot_program.clone()?;
        Some(SnapshotProgram { program, locks: Mutex::default() })
    }

    /// Locks this volume's snapshots of the same kind as `name`.
    pub(super) async fn lock(&self, volume: &VolumeConfig, name: SnapshotName) -> OwnedMutexGuard<()> {
        let locks = self.locks.lock().await.entry(volume.name.clone()).or_default().clone();
        match name {
            SnapshotName::Failover(_) => locks.failover.lock_owned().await,
            SnapshotName::Backup(_) => locks.backup.lock_owned().await,
        }
    }

    /// Lists our snapshots, ignoring lines that are not exactly one of our names.
    pub(super) async fn list(&self, volume: &VolumeConfig) -> Result<BTreeSet<SnapshotName>, SnapshotError> {
        let doing = format!("list snapshots of {}", volume.name);
        let stdout = self.run(&doing, "list", volume, None).await?;
        Ok(String::from_utf8_lossy(&stdout).lines().filter_map(|line| line.trim().parse().ok()).collect())
    }

    /// Creates the snapshot and verifies that it is listed.
    pub(super) async fn create(
        &self,
        volume: &VolumeConfig,
        name: SnapshotName,
    ) -> Result<(), SnapshotError> {
        let doing = format!("create snapshot {name} of {}", volume.name);
        self.run(&doing, "create", volume, Some(name)).await?;
        match self.list(volume).await?.contains(&name) {
            true => Ok(()),
            false => Err(SnapshotError::NotListed { doing, program: self.program.clone() }),
        }
    }

    pub(super) async fn delete(
        &self,
        volume: &VolumeConfig,
        name: SnapshotName,
    ) -> Result<(), SnapshotError> {
        let doing = format!("delete snapshot {name} of {}", volume.name);
        self.run(&doing, "delete", volume, Some(name)).await.map(drop)
    }

    pub(super) async fn restore(
        &self,
        volume: &VolumeConfig,
        name: SnapshotName,
    ) -> Result<(), SnapshotError> {
        let doing = format!("restore {} from {name}", volume.name);
        self.run(&doing, "restore", volume, Some(name)).await.map(drop)
    }

    /// Runs the program once and returns its standard output.
    async fn run(
        &self,
        doing: &str,
        verb: &str,
        volume: &VolumeConfig,
        name: Option<SnapshotName>,
    ) -> Result<Vec<u8>, SnapshotError> {
        let (doing, program) = (doing.to_owned(), self.program.clone());
        let mut command = program::command(&program);
        command.args([verb, volume.name.as_str()]).arg(&volume.backing).args(name.map(|it| it.to_string()));
        match program::run(command, &[], STDOUT_MAX, None, Instant::now() + RUN_MAX).await {
            Ok(ended) if ended.status.success() => Ok(ended.stdout),
            Ok(ended) => {
                Err(SnapshotError::Failed { doing, program, stderr: crate::stderr_excerpt(&ended.stderr) })
            }
            Err(program::Error::TimedOut(_)) => Err(SnapshotError::TimedOut { doing, program }),
            Err(source) => Err(SnapshotError::Run { doing, program, source: source.into() }),
        }
    }
}

/// Checks that the program works, and returns the number of our snapshots over all volumes; `None` without a program.
///
/// # Errors
/// [`SnapshotError`] for the first volume that cannot be listed.
pub async fn check_snapshots(config: &Config) -> Result<Option<usize>, SnapshotError> {
    let Some(snapshots) = SnapshotProgram::new(config) else { return Ok(None) };
    let mut ours = 0;
    for volume in &config.volumes {
        ours += snapshots.list(volume).await?.len();
    }
    Ok(Some(ours))
}
