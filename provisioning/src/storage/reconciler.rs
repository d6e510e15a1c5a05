//! Stores the desired state and reconciles tgt with it.
//!
//! What this is: one lock around the records and every change to tgt. [`Reconciler::look`] and [`Reconciler::change`] serve members;
//! [`Reconciler::reconcile`] runs periodically. Each reconciles first, so no caller sees a state that is about to change.
//! [`Reconciler::snapshots`] and [`Reconciler::snapshot`] list and create snapshots. A snapshot is made only while nobody may write to the
//! volume (except a backup, if the site's snapshot program supports that). The snapshot program runs without the lock, because it may be
//! slow and a revocation must not wait for it.
//! Why it exists: the rights in tgt must always be a subset of those on disk, even if tgtd or this process is killed between any two
//! steps. The records and tgt are the only state, so [`Reconciler::reconcile`] resumes after any interruption.
//! What it never does: grant access to any initiator but the volume's recorded holder, or on any target but the recorded one.
//!
//! A revocation unbinds the initiator, closes its connections and deletes the target, which also stops a
//! login in progress. The next holder's target gets an unused number. tgt shows a session until the disk has
//! answered its last command, and deletes no target before that (`conn_close` in usr/iscsi/conn.c,
//! `tgt_device_destroy` in usr/target.c; read in the source, not tested with a slow disk). So nothing is
//! written after a revocation that was read back. SCSI persistent reservations are not used, because tgt
//! drops them with each target.

use super::config::{Config, ConfigError, InitiatorConfig, VolumeConfig};
use super::disk::DiskResolver;
use super::protocol::{
    Conflict, NewVolume, NotFoundResponse, RestoreChange, RestoreState, SnapshotChange, SnapshotState,
    StatesByName, VolumeChange, VolumeState,
};
use super::record::{Generation, RecordError, RecordStore, VolumeRecord};
use super::show::TgtTarget;
use super::snapshots::{SnapshotError, SnapshotProgram};
use super::tgt::{LUN, Tgt, TgtError};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use vocabulary::{LogIndex, SnapshotName, VolumeId};

/// After this time, no further reconciliation step is started for a volume: the member gets an unknown outcome, and the next
/// [`Reconciler::reconcile`] continues. Steps take milliseconds, except ending a session that is waiting for the disk. A longer limit would
/// make other volumes wait behind a hung disk; a shorter one would give up on slow disks.
const RECONCILE_MAX: Duration = Duration::from_secs(5);
/// Pause before a step is tried again, while a session ends.
const PAUSE: Duration = Duration::from_millis(5);

/// Manages all volumes of this host.
#[derive(Debug)]
pub struct Reconciler {
    config: Config,
    tgt: Tgt,
    snapshots: Option<SnapshotProgram>,
    /// tgt may be changed only under this lock, so that a target's number cannot pass to another volume between a query of tgt and the next
    /// step.
    store: Mutex<RecordStore>,
}

/// tgt could not be reconciled or queried.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error("cannot query tgtd")]
    Query(#[source] TgtError),
    #[error("volume {volume}")]
    Tgt { volume: VolumeId, source: TgtError },
    #[error("cannot list the volumes")]
    Volumes(#[source] ConfigError),
    #[error("cannot save the desired state")]
    Record(#[source] RecordError),
    #[error("volume {volume}: cannot read the CHAP secret of its holder")]
    Secret { volume: VolumeId, source: ConfigError },
    #[error(
        "volume {volume}: its holder {holder} is not a configured [[initiator]]; add it again, or \
         revoke the volume"
    )]
    UnknownHolder { volume: VolumeId, holder: String },
    #[error(
        "volume {volume}: its target {tid} exports {found} instead; run `tgtadm --lld iscsi --mode \
         target --op delete --tid {tid}`"
    )]
    OtherBacking { volume: VolumeId, tid: u32, found: String },
    /// The disk is exported a second time, so it is unknown who can access it.
    #[error("volume {volume}: {target} (target {tid}) exports the same disk; delete that target with tgtadm")]
    OtherTarget {
        volume: VolumeId,
        /// The name of the target with the second export. It is the volume's own target if the export is another logical unit there.
        target: String,
        /// tgt's number for that target.
        tid: u32,
    },
    #[error("volume {volume}")]
    Snapshot { volume: VolumeId, source: SnapshotError },
    #[error(
        "volume {volume}: tgt did not reach the desired state within {RECONCILE_MAX:?}; pending step: {next}"
    )]
    TimedOut { volume: VolumeId, next: String },
}

#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{}", .0.error)]
    NotFound(NotFoundResponse),
    /// The change is not allowed; nothing has changed.
    #[error(transparent)]
    Conflict(Conflict),
    /// The request is invalid; nothing has changed.
    #[error("{0}")]
    InvalidRequest(String),
    /// The snapshot program failed, and no snapshot with this name exists.
    #[error("{}", vocabulary::causes(.0))]
    NotMade(SnapshotError),
    /// It is unknown whether the change was made.
    #[error(transparent)]
    Unknown(ReconcileError),
}

impl Reconciler {
    /// Reads the records; tgt is not touched yet.
    ///
    /// # Errors
    /// [`RecordError`] if a record cannot be read; no access may be granted without it.
    pub fn open(config: Config) -> Result<Reconciler, RecordError> {
        let store = RecordStore::open(&config.state)?;
        store.last()?;
        let (tgt, snapshots) = (Tgt::new(&config), SnapshotProgram::new(&config));
        Ok(Reconciler { config, tgt, snapshots, store: Mutex::new(store) })
    }

    /// Reconciles every volume and returns the errors.
    pub async fn reconcile(&self) -> Vec<ReconcileError> {
        let (mut errors, mut disks) = (vec![], DiskResolver::default());
        let volumes = self.config.all_volumes().unwrap_or_else(|error| {
            errors.push(ReconcileError::Volumes(error));
            self.config.volumes.clone()
        });
        for volume in &volumes {
            // Lock per volume, so that a member's request waits for one volume at most.
            let store = self.store.lock().await;
            match self.reconcile_volume(&store, volume, &mut disks).await {
                Ok(_) => {}
                // tgt cannot be queried, so skip the other volumes: they would fail in the same way.
                Err(error @ ReconcileError::Query(_)) => return vec![error],
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    /// The initiators that may be given volumes.
    pub fn initiators(&self) -> Vec<&str> {
        self.config.initiators.iter().map(|initiator| initiator.name.as_str()).collect()
    }

    /// Reconciles a volume and returns its state in tgt.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`] if there is no such volume, [`ChangeError::Unknown`] if tgt cannot be queried or reconciled.
    pub async fn look(&self, name: &str) -> Result<VolumeState, ChangeError> {
        let volume = &self.volume(name)?;
        let store = self.store.lock().await;
        let state = self
            .reconcile_volume(&store, volume, &mut DiskResolver::default())
            .await
            .map_err(ChangeError::Unknown)?;
        let url = |portal| format!("iscsi://{portal}/{}/{LUN}", volume.target);
        Ok(match self.config.new_volumes.as_ref().filter(|_| self.config.new_volume(name).is_some()) {
            Some(new) => VolumeState { address: Some(url(new.portal)), ..state },
            None => VolumeState { configured_address: self.config.portal().map(url), ..state },
        })
    }

    /// The states of many volumes, without their addresses, from one query of tgt. Changes nothing, and leaves out a volume that is unknown,
    /// faulty or not reconciled: [`Reconciler::look`] repairs that one, or says what is wrong with it.
    ///
    /// # Errors
    /// [`ReconcileError`] if tgt or a record cannot be read.
    pub async fn look_many(
        &self,
        names: BTreeSet<String>,
    ) -> Result<StatesByName<VolumeState>, ReconcileError> {
        let volumes = Vec::from_iter(names.iter().filter_map(|name| self.config.volume(name)));

        let store = self.store.lock().await;
        let records: Result<Vec<_>, _> = volumes.iter().map(|volume| store.read(&volume.name)).collect();
        let records = records.map_err(ReconcileError::Record)?;
        let targets = self.tgt.targets().await.map_err(ReconcileError::Query)?;
        drop(store);

        let (mut readings, mut disks) = (StatesByName::new(), DiskResolver::default());
        for (volume, record) in volumes.iter().zip(&records) {
            let target = targets.iter().find(|target| target.name == volume.target);
            if let Ok(None) = self.next_step(volume, record, &targets, target, &mut disks)
                && let Ok(caveat) = check_sole_export(volume, &targets, &mut disks)
            {
                readings.insert(volume.name.to_string(), state(record, target, caveat));
            }
            // Each volume is compared with every export, and a revocation must not wait for all of them.
            tokio::task::yield_now().await;
        }
        Ok(readings)
    }

    /// Creates a volume if it does not exist, and attaches it.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn create(
        &self,
        name: &str,
        NewVolume { size, initiator, token }: NewVolume,
    ) -> Result<(), ChangeError> {
        let error = "this storage host makes no volumes: it has no [new_volumes]".to_owned();
        let new =
            self.config.new_volumes.as_ref().ok_or(ChangeError::NotFound(NotFoundResponse { error }))?;
        let bad = || ChangeError::InvalidRequest(format!("{name} cannot be the name of a new volume"));
        let (volume, attach) =
            (self.config.new_volume(name).ok_or_else(bad)?, VolumeChange::Attach { initiator, token });
        self.next_record(VolumeRecord::default(), &attach)?;
        let lock = self.store.lock().await;
        new.make(&volume, size).map_err(|error| {
            ChangeError::InvalidRequest(format!(
                "cannot create {} with {size}: {error}",
                volume.backing.display()
            ))
        })?;
        drop(lock);
        self.change(name, &attach).await
    }

    /// The snapshots that a volume can be restored to.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`] if this host does not support restores.
    pub async fn restores(&self, name: &str) -> Result<RestoreState, ChangeError> {
        let (volume, _) = (self.volume(name)?, self.restorer()?);
        let snapshots = self.snapshots(name).await?.snapshots;
        let record = self.store.lock().await.read(&volume.name);
        let record = record.map_err(|error| ChangeError::Unknown(ReconcileError::Record(error)))?;
        Ok(RestoreState { snapshots, restored: record.restored })
    }

    /// Restores an unattached volume to a snapshot.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn restore(&self, name: &str, change: &RestoreChange) -> Result<(), ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.restorer()?);
        let _turn = snapshots.lock(volume, change.name).await;
        if self.mark_free(volume, change.token, |was| was.filter(|was| *was == change.name)).await?.is_none()
        {
            snapshots.restore(volume, change.name).await.map_err(ChangeError::NotMade)?;
            self.mark_free(volume, change.token, |_| Some(change.name)).await?;
            tracing::info!(volume = %volume.name, snapshot = %change.name, "volume restored");
        }
        Ok(())
    }

    /// Records the fencing token, and the snapshot that the volume was restored to. Fails if the volume is attached.
    async fn mark_free(
        &self,
        volume: &VolumeConfig,
        token: LogIndex,
        restored: impl FnOnce(Option<SnapshotName>) -> Option<SnapshotName>,
    ) -> Result<Option<SnapshotName>, ChangeError> {
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(ReconcileError::Record(error));
        let mut record = advance_token(store.read(&volume.name).map_err(unknown)?, token)?;
        if let Some(holder) = record.holder {
            return Err(ChangeError::Conflict(Conflict::HeldByOther { holder }));
        }
        record.restored = restored(record.restored);
        store.write(&volume.name, &record).map_err(unknown)?;
        self.reconcile_volume(&store, volume, &mut DiskResolver::default())
            .await
            .map_err(ChangeError::Unknown)?;
        Ok(record.restored)
    }

    fn restorer(&self) -> Result<&SnapshotProgram, ChangeError> {
        let error = "this storage host cannot restore volumes: `snapshot_restores` is not set".to_owned();
        let program = self.snapshots.as_ref().filter(|_| self.config.snapshot_restores);
        program.ok_or(ChangeError::NotFound(NotFoundResponse { error }))
    }

    /// Persists the desired state, then reconciles tgt.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change(&self, name: &str, change: &VolumeChange) -> Result<(), ChangeError> {
        let volume = &self.volume(name)?;
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(ReconcileError::Record(error));
        let next = self.next_record(store.read(&volume.name).map_err(unknown)?, change)?;
        // Write even if unchanged: the previous write may have failed after the rename but before the fsync.
        store.write(&volume.name, &next).map_err(unknown)?;
        self.reconcile_volume(&store, volume, &mut DiskResolver::default())
            .await
            .map(drop)
            .map_err(ChangeError::Unknown)
    }

    /// The snapshots of a volume, as the snapshot program lists them.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`] if there is no such volume or no snapshot program; [`ChangeError::Unknown`] if the program fails.
    pub async fn snapshots(&self, name: &str) -> Result<SnapshotState, ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.program()?);
        let unknown = |source| ChangeError::Unknown(ReconcileError::snapshot(volume, source));
        let ours = snapshots.list(volume).await.map_err(unknown)?;
        let record = self.store.lock().await.read(&volume.name);
        let record = record.map_err(|error| ChangeError::Unknown(ReconcileError::Record(error)))?;
        Ok(SnapshotState { snapshots: ours, newest: record.newest, in_use: self.config.snapshot_in_use })
    }

    /// Creates a snapshot of a volume and deletes our surplus snapshots of the same kind.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn snapshot(&self, name: &str, change: &SnapshotChange) -> Result<(), ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.program()?);
        let unknown = |source| ChangeError::Unknown(ReconcileError::snapshot(volume, source));
        let _turn = snapshots.lock(volume, change.name).await;
        self.admit_snapshot(volume, change).await?;
        let existing = snapshots.list(volume).await.map_err(unknown)?;
        if !existing.contains(&change.name) {
            self.make(snapshots, volume, change).await?;
        }
        for old in change.surplus(&existing) {
            match snapshots.delete(volume, old).await {
                Ok(()) => tracing::info!(volume = %volume.name, snapshot = %old, "snapshot deleted"),
                // Only log the failure: the requested snapshot exists, and the next snapshot request retries the deletion.
                Err(error) => {
                    let error = vocabulary::causes(&error);
                    tracing::warn!(volume = %volume.name, error, "cannot delete an old snapshot");
                }
            }
        }
        Ok(())
    }

    /// Creates the snapshot. If the snapshot program fails or the volume is attached meanwhile, deletes the snapshot, because its content is
    /// unknown.
    async fn make(
        &self,
        snapshots: &SnapshotProgram,
        volume: &VolumeConfig,
        change: &SnapshotChange,
    ) -> Result<(), ChangeError> {
        let unknown = |source| ChangeError::Unknown(ReconcileError::snapshot(volume, source));
        let made = snapshots.create(volume, change.name).await.map_err(ChangeError::NotMade);
        let made = match made {
            // The snapshot is point-in-time, so a later attachment does not matter.
            Ok(()) if self.allows_in_use(change) => Ok(()),
            Ok(()) => self.admit_snapshot(volume, change).await,
            Err(error) => Err(error),
        };
        if made.is_err() && snapshots.list(volume).await.map_err(unknown)?.contains(&change.name) {
            snapshots.delete(volume, change.name).await.map_err(unknown)?;
        }
        made.inspect(|()| tracing::info!(volume = %volume.name, snapshot = %change.name, "snapshot created"))
    }

    /// Whether this snapshot may be made while the volume is in use: true only for a backup, and only with `snapshot_in_use`.
    fn allows_in_use(&self, change: &SnapshotChange) -> bool {
        match change.name {
            SnapshotName::Failover(_) => false,
            SnapshotName::Backup(_) => self.config.snapshot_in_use,
        }
    }

    /// Checks that nobody may write to the volume (no holder is recorded, and tgt is reconciled), and records the fencing token. For a
    /// backup that may be made while the volume is in use, only the token is checked, so that a newer failover takes precedence.
    async fn admit_snapshot(
        &self,
        volume: &VolumeConfig,
        change: &SnapshotChange,
    ) -> Result<(), ChangeError> {
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(ReconcileError::Record(error));
        let record = advance_token(store.read(&volume.name).map_err(unknown)?, change.token)?;
        if self.allows_in_use(change) {
            return store.write(&volume.name, &record).map_err(unknown);
        }
        match (record.holder.clone(), change.name) {
            (Some(holder), SnapshotName::Failover(_)) => {
                return Err(ChangeError::Conflict(Conflict::HeldByOther { holder }));
            }
            (Some(holder), SnapshotName::Backup(_)) => {
                return Err(ChangeError::InvalidRequest(format!(
                    "cannot snapshot the volume while {holder} is using it; set `snapshot_in_use` if \
                     snapshot_program supports that"
                )));
            }
            (None, _) => {}
        }
        store.write(&volume.name, &record).map_err(unknown)?;
        self.reconcile_volume(&store, volume, &mut DiskResolver::default())
            .await
            .map(drop)
            .map_err(ChangeError::Unknown)
    }

    fn program(&self) -> Result<&SnapshotProgram, ChangeError> {
        let error = || "this storage host cannot make snapshots: it has no `snapshot_program`".to_owned();
        self.snapshots.as_ref().ok_or_else(|| ChangeError::NotFound(NotFoundResponse { error: error() }))
    }

    fn volume(&self, name: &str) -> Result<VolumeConfig, ChangeError> {
        let not_there =
            || ChangeError::NotFound(NotFoundResponse { error: format!("there is no volume {name}") });
        self.config.volume(name).ok_or_else(not_there)
    }

    fn next_record(&self, record: VolumeRecord, change: &VolumeChange) -> Result<VolumeRecord, ChangeError> {
        let (VolumeChange::Attach { initiator, token } | VolumeChange::Revoke { initiator, token }) = change;
        let record = advance_token(record, *token)?;
        let is_holder = record.holder.as_ref() == Some(initiator);
        match (change, &record.holder) {
            (VolumeChange::Attach { .. }, Some(holder)) if !is_holder => {
                Err(ChangeError::Conflict(Conflict::HeldByOther { holder: holder.clone() }))
            }
            (VolumeChange::Attach { .. }, _) if self.config.initiator(initiator).is_none() => {
                Err(ChangeError::InvalidRequest(format!(
                    "{initiator} is not a configured [[initiator]]; add it to ha-storage's configuration"
                )))
            }
            (VolumeChange::Attach { .. }, _) => {
                Ok(VolumeRecord { holder: Some(initiator.clone()), restored: None, ..record })
            }
            (VolumeChange::Revoke { .. }, _) if is_holder => {
                Ok(VolumeRecord { holder: None, target: Generation::Spent(record.target.last()), ..record })
            }
            (VolumeChange::Revoke { .. }, _) => Ok(record),
        }
    }

    /// Applies one step at a time, reading tgt after each, until none is left. Returns the final state.
    async fn reconcile_volume(
        &self,
        store: &RecordStore,
        volume: &VolumeConfig,
        disks: &mut DiskResolver,
    ) -> Result<VolumeState, ReconcileError> {
        let end = Instant::now() + RECONCILE_MAX;
        let mut last = None;
        loop {
            let record = store.read(&volume.name).map_err(ReconcileError::Record)?;
            let targets = self.tgt.targets().await.map_err(ReconcileError::Query)?;
            let target = targets.iter().find(|target| target.name == volume.target);
            let Some(step) = self.next_step(volume, &record, &targets, target, disks)? else {
                return Ok(state(&record, target, check_sole_export(volume, &targets, disks)?));
            };
            if Instant::now() >= end {
                return Err(ReconcileError::TimedOut { volume: volume.name.clone(), next: step.to_string() });
            }
            let is_again = last.as_ref() == Some(&step);
            if is_again {
                tokio::time::sleep(PAUSE).await;
            }
            match self.apply_step(store, volume, &record, &targets, &step).await {
                Ok(()) if is_again => {}
                Ok(()) => tracing::info!(volume = %volume.name, "{step}"),
                // A removal fails if its object is already gone. Ignore the error: the next query of tgt shows the result.
                Err(ReconcileError::Tgt { .. }) if step.is_removal() && Instant::now() < end => {}
                Err(error) => return Err(error),
            }
            last = Some(step);
        }
    }

    /// The next step, or `None` if tgt is reconciled. Old access is revoked before new access is granted, and nothing blocks a revocation. A
    /// target serves only one holder of the volume: it is created for that holder, and deleted when that holder's access is revoked.
    fn next_step(
        &self,
        volume: &VolumeConfig,
        record: &VolumeRecord,
        targets: &[TgtTarget],
        target: Option<&TgtTarget>,
        disks: &mut DiskResolver,
    ) -> Result<Option<TgtStep>, ReconcileError> {
        let holder = record.holder.as_deref();
        let Some(target) = target else {
            check_sole_export(volume, targets, disks)?;
            return Ok(holder.map(|_| TgtStep::MakeTarget));
        };
        let owner = holder.filter(|_| record.target == Generation::Current(target.tid));
        if let Some(step) = next_revoke_step(target, owner) {
            return Ok(Some(step));
        }
        let Some(owner) = owner else { return Ok(Some(TgtStep::DeleteTarget(target.tid))) };
        check_sole_export(volume, targets, disks)?;
        match self.config.initiator(owner) {
            Some(initiator) => next_grant_step(volume, target, initiator),
            None => {
                Err(ReconcileError::UnknownHolder { volume: volume.name.clone(), holder: owner.to_owned() })
            }
        }
    }

    async fn apply_step(
        &self,
        store: &RecordStore,
        volume: &VolumeConfig,
        record: &VolumeRecord,
        targets: &[TgtTarget],
        step: &TgtStep,
    ) -> Result<(), ReconcileError> {
        let tgt = &self.tgt;
        let result = match step {
            TgtStep::MakeTarget => {
                let last = store.last().map_err(ReconcileError::Record)?;
                let tid = targets.iter().map(|target| target.tid).fold(last, u32::max).saturating_add(1);
                let next = VolumeRecord { target: Generation::Current(tid), ..record.clone() };
                store.write(&volume.name, &next).map_err(ReconcileError::Record)?;
                tgt.make_target(tid, volume).await
            }
            TgtStep::MakeLun(tid) => tgt.make_lun(*tid, volume).await,
            TgtStep::NameLun(tid) => tgt.name_lun(*tid, volume).await,
            TgtStep::BindAccount(tid, user) => return self.bind_account(volume, *tid, user).await,
            TgtStep::Bind(tid, holder) => tgt.bind(*tid, holder).await,
            TgtStep::Unbind(tid, rule) => tgt.unbind(*tid, rule).await,
            TgtStep::EndConnection(tid, sid, cid) => tgt.end_connection(*tid, *sid, *cid).await,
            TgtStep::Wait => Ok(()),
            TgtStep::UnbindAccount(tid, user) => tgt.unbind_account(*tid, user).await,
            TgtStep::DeleteTarget(tid) => tgt.delete_target(*tid).await,
        };
        result.map_err(|source| ReconcileError::tgt(volume, source))
    }

    /// Creates the account if needed: tgt stores accounts separately from targets, and a restarted tgtd has none.
    async fn bind_account(&self, volume: &VolumeConfig, tid: u32, user: &str) -> Result<(), ReconcileError> {
        let tgt = |source| ReconcileError::tgt(volume, source);
        if !self.tgt.accounts().await.map_err(tgt)?.iter().any(|account| account == user) {
            let secret = self.config.chap_secret(user);
            let secret =
                secret.map_err(|source| ReconcileError::Secret { volume: volume.name.clone(), source })?;
            self.tgt.make_account(user, &secret).await.map_err(tgt)?;
        }
        self.tgt.bind_account(tid, user).await.map_err(tgt)
    }
}

/// Returns the record with `token` as its newest fencing token. Fails if the record has a higher one: the highest token wins (R8).
fn advance_token(record: VolumeRecord, token: LogIndex) -> Result<VolumeRecord, ChangeError> {
    match token < record.newest {
        true => Err(ChangeError::Conflict(Conflict::TokenTooOld { newest: record.newest })),
        false => Ok(VolumeRecord { newest: token, ..record }),
    }
}

/// Builds the volume's state from its record and from the target that tgt reported. An initiator is listed once per session.
fn state(record: &VolumeRecord, target: Option<&TgtTarget>, unprovable: Option<String>) -> VolumeState {
    let (holders, sessions) = match target {
        Some(target) => (target.rules.clone(), target.sessions.iter().map(|s| s.initiator.clone()).collect()),
        None => (vec![], vec![]),
    };
    VolumeState { holders, sessions, newest: record.newest, unprovable, ..VolumeState::default() }
}

/// Compares every volume with all of tgt's exports. Returns a warning for each volume whose revocation could not be proven.
///
/// # Errors
/// [`ReconcileError::OtherTarget`] if a volume is exported a second time.
pub fn check_exports(config: &Config, targets: &[TgtTarget]) -> Result<Vec<String>, ReconcileError> {
    let (mut disks, mut warnings) = (DiskResolver::default(), vec![]);
    for volume in &config.volumes {
        warnings.extend(
            check_sole_export(volume, targets, &mut disks)?
                .map(|reason| format!("volume {}: {reason}", volume.name)),
        );
    }
    Ok(warnings)
}

/// Fails if the volume's disk is exported a second time under any path. Returns a warning if a second export cannot be ruled out, which can
/// happen because tgtd keeps a disk open after its path is gone.
fn check_sole_export(
    volume: &VolumeConfig,
    targets: &[TgtTarget],
    disks: &mut DiskResolver,
) -> Result<Option<String>, ReconcileError> {
    let luns = targets.iter().flat_map(|target| target.luns.iter().map(move |lun| (target, lun)));
    let others = luns.filter(|(target, lun)| (&target.name, lun.number) != (&volume.target, LUN));
    let mut caveat = None;
    for (TgtTarget { name, tid, .. }, lun) in others.filter(|(_, lun)| lun.is_local()) {
        match disks.overlap(&volume.backing, Path::new(&lun.path)) {
            Ok(false) => {}
            Ok(true) => {
                return Err(ReconcileError::OtherTarget {
                    volume: volume.name.clone(),
                    target: name.clone(),
                    tid: *tid,
                });
            }
            Err(reason) => {
                caveat = Some(format!(
                    "{name} (target {tid}) may export the same disk: {reason}; let ha-storage see that path, or delete the target"
                ));
            }
        }
    }
    Ok(caveat)
}

/// The next step to remove everyone but the owner from a target: first block logins, then end sessions.
fn next_revoke_step(target: &TgtTarget, owner: Option<&str>) -> Option<TgtStep> {
    let tid = target.tid;
    if let Some(rule) = target.rules.iter().find(|rule| Some(rule.as_str()) != owner) {
        return Some(TgtStep::Unbind(tid, rule.clone()));
    }
    let other = target.sessions.iter().find(|session| Some(session.initiator.as_str()) != owner)?;
    Some(match other.connections.first() {
        Some(cid) => TgtStep::EndConnection(tid, other.sid, *cid),
        None => TgtStep::Wait,
    })
}

/// The next step to export the volume to its owner. The initiator name is bound last, because without a CHAP account the name alone
/// would grant access.
fn next_grant_step(
    volume: &VolumeConfig,
    target: &TgtTarget,
    owner: &InitiatorConfig,
) -> Result<Option<TgtStep>, ReconcileError> {
    let tid = target.tid;
    let account = owner.chap_user.as_ref().filter(|user| !target.accounts.contains(user));
    if let (Some(_), Some(rule)) = (account, target.rules.first()) {
        return Ok(Some(TgtStep::Unbind(tid, rule.clone())));
    }
    if let Some(other) = target.accounts.iter().find(|user| Some(*user) != owner.chap_user.as_ref()) {
        return Ok(Some(TgtStep::UnbindAccount(tid, other.clone())));
    }
    match target.luns.iter().find(|lun| lun.number == LUN) {
        None => return Ok(Some(TgtStep::MakeLun(tid))),
        Some(lun) if volume.backing.to_str() != Some(&lun.path) => {
            let (volume, found) = (volume.name.clone(), lun.path.clone());
            return Err(ReconcileError::OtherBacking { volume, tid, found });
        }
        Some(lun) if lun.serial != volume.name.as_str() => return Ok(Some(TgtStep::NameLun(tid))),
        Some(_) => {}
    }
    Ok(match account {
        Some(account) => Some(TgtStep::BindAccount(tid, account.clone())),
        None if target.rules.is_empty() => Some(TgtStep::Bind(tid, owner.name.clone())),
        None => None,
    })
}

impl ReconcileError {
    fn tgt(volume: &VolumeConfig, source: TgtError) -> ReconcileError {
        ReconcileError::Tgt { volume: volume.name.clone(), source }
    }

    fn snapshot(volume: &VolumeConfig, source: SnapshotError) -> ReconcileError {
        ReconcileError::Snapshot { volume: volume.name.clone(), source }
    }
}

/// One change to tgt. Targets, sessions and connections are identified by tgt's numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum TgtStep {
    MakeTarget,
    MakeLun(u32),
    NameLun(u32),
    BindAccount(u32, String),
    Bind(u32, String),
    Unbind(u32, String),
    EndConnection(u32, u64, u32),
    /// Waits for the end of a session that has no connection left. Such a session ends once its pending disk command completes.
    Wait,
    UnbindAccount(u32, String),
    DeleteTarget(u32),
}

impl TgtStep {
    /// Whether the step removes something, which may already be gone.
    fn is_removal(&self) -> bool {
        match self {
            TgtStep::Unbind(..) | TgtStep::EndConnection(..) | TgtStep::Wait => true,
            TgtStep::UnbindAccount(..) | TgtStep::DeleteTarget(_) => true,
            TgtStep::MakeTarget | TgtStep::MakeLun(_) | TgtStep::NameLun(_) => false,
            TgtStep::BindAccount(..) | TgtStep::Bind(..) => false,
        }
    }
}

impl std::fmt::Display for TgtStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TgtStep::MakeTarget => write!(f, "create the target"),
            TgtStep::MakeLun(tid) => write!(f, "create the logical unit of target {tid}"),
            TgtStep::NameLun(tid) => write!(f, "set the SCSI id of target {tid}"),
            TgtStep::BindAccount(tid, user) => write!(f, "bind account {user} to target {tid}"),
            TgtStep::Bind(tid, holder) => write!(f, "grant {holder} access to target {tid}"),
            TgtStep::Unbind(tid, rule) => write!(f, "revoke access to target {tid} from {rule}"),
            TgtStep::EndConnection(tid, sid, cid) => {
                write!(f, "close connection {cid} of session {sid} with target {tid}")
            }
            TgtStep::Wait => write!(f, "wait for a session to end"),
            TgtStep::UnbindAccount(tid, user) => write!(f, "unbind account {user} from target {tid}"),
            TgtStep::DeleteTarget(tid) => write!(f, "delete target {tid}"),
        }
    }
}
