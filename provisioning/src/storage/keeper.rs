//! Holds what is wished for, and makes tgt agree with it.
//!
//! What this is: one lock around the records and every change of tgt; [`Keeper::look`] and [`Keeper::change`] for members,
//! [`Keeper::tend`] for the clock. Each makes tgt agree first, so nobody is ever told of a state that is about to change.
//! [`Keeper::snapshots`] and [`Keeper::snapshot`] are the same for snapshots: made only while nobody may write to the volume
//! (or, for backups, where the program can do more), without the lock, for a program of the site may take long and a revoke
//! must not wait for it.
//! Why it exists: tgt's rights must at all times be a subset of what is on disk, also when tgtd or we were killed between any
//! two steps. All can be cut short anywhere: there is no state but the record and tgt, and [`Keeper::tend`] goes on.
//! What it never does: it binds nobody but the recorded holder, and to no target but the recorded one.

use super::config::{Config, ConfigError, Initiator, VolumeConfig};
use super::disk::Disks;
use super::record::{Generation, Record, RecordError, Store};
use super::show::Target;
use super::snapshots::{SnapshotError, Snapshots};
use super::tgt::{LUN, Tgt, TgtError};
use crate::rack::{
    Conflict, NewVolume, NotThere, RestoreChange, RestoreState, SnapshotChange, SnapshotState, VolumeChange,
    VolumeState,
};
use std::path::Path;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use vocabulary::{LogIndex, SnapshotName, VolumeId};

/// Longest time in which a step is begun to make tgt agree, for one volume. Steps take milliseconds; only a session that ends
/// once the disk has answered takes longer. Then the member is told that nobody knows, and the next [`Keeper::tend`] goes on.
/// Longer would make other volumes wait behind a disk that hangs, shorter would give up slow ones.
const AGREE_MAX: Duration = Duration::from_secs(5);
/// Pause before a step is tried again, while a session ends.
const PAUSE: Duration = Duration::from_millis(5);

/// All volumes of this host.
#[derive(Debug)]
pub struct Keeper {
    config: Config,
    tgt: Tgt,
    snapshots: Option<Snapshots>,
    /// Whoever has it is the only one to change tgt: a target's number must not become another volume's between a reading and
    /// the step that follows.
    store: Mutex<Store>,
}

/// tgt could not be made to agree, or does not say.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    #[error("cannot query tgtd")]
    Silent(#[source] TgtError),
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
    Unknown { volume: VolumeId, holder: String },
    #[error(
        "volume {volume}: its target {tid} exports {found} instead; run `tgtadm --lld iscsi --mode \
         target --op delete --tid {tid}`"
    )]
    OtherBacking { volume: VolumeId, tid: u32, found: String },
    /// Something else offers it, too, so nobody can tell who may use it.
    #[error("volume {volume}: {target} (target {tid}) exports the same disk; delete that target with tgtadm")]
    OtherTarget {
        volume: VolumeId,
        /// The other target, or its own with another logical unit.
        target: String,
        /// tgt's number for it.
        tid: u32,
    },
    #[error("volume {volume}")]
    Snapshot { volume: VolumeId, source: SnapshotError },
    #[error(
        "volume {volume}: tgt did not reach the desired state within {AGREE_MAX:?}; pending step: {next}"
    )]
    Late {
        volume: VolumeId,
        /// What there is still to do.
        next: String,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{}", .0.error)]
    NotThere(NotThere),
    /// It may not be made; nothing has changed.
    #[error(transparent)]
    Conflict(Conflict),
    /// Its words cannot be right; nothing has changed.
    #[error("{0}")]
    BadWords(String),
    /// The program for snapshots failed, and there is none of this name.
    #[error("{}", vocabulary::causes(.0))]
    NotMade(SnapshotError),
    /// Nobody knows whether it was made.
    #[error(transparent)]
    Unknown(KeeperError),
}

impl Keeper {
    /// Reads the records; tgt is not touched yet.
    ///
    /// # Errors
    /// [`RecordError`] if one cannot be read: without it nobody may be given anything.
    pub fn open(config: Config) -> Result<Keeper, RecordError> {
        let store = Store::open(&config.state)?;
        store.last()?;
        let (tgt, snapshots) = (Tgt::new(&config), Snapshots::new(&config));
        Ok(Keeper { config, tgt, snapshots, store: Mutex::new(store) })
    }

    /// Makes tgt agree for every volume; what went wrong with each.
    pub async fn tend(&self) -> Vec<KeeperError> {
        let (mut errors, mut disks) = (vec![], Disks::default());
        let volumes = self.config.all_volumes().unwrap_or_else(|error| {
            errors.push(KeeperError::Volumes(error));
            self.config.volumes.clone()
        });
        for volume in &volumes {
            // Locked for each anew: a member waits for one volume, not for all.
            let store = self.store.lock().await;
            match self.agree(&store, volume, &mut disks).await {
                Ok(_) => {}
                // It would say no more of the others.
                Err(error @ KeeperError::Silent(_)) => return vec![error],
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    /// Who may be given volumes.
    pub fn initiators(&self) -> Vec<&str> {
        self.config.initiators.iter().map(|initiator| initiator.name.as_str()).collect()
    }

    /// What tgt says of a volume, once it agrees.
    ///
    /// # Errors
    /// [`ChangeError::NotThere`] if there is none, [`ChangeError::Unknown`] if tgt does not say or does not agree.
    pub async fn look(&self, name: &str) -> Result<VolumeState, ChangeError> {
        let volume = &self.volume(name)?;
        let store = self.store.lock().await;
        let state = self.agree(&store, volume, &mut Disks::default()).await.map_err(ChangeError::Unknown)?;
        let new = self.config.new_volumes.as_ref().filter(|_| self.config.new_volume(name).is_some());
        let address = new.map(|new| format!("iscsi://{}/{}/{LUN}", new.portal, volume.target));
        Ok(VolumeState { address, ..state })
    }

    /// Makes a volume unless it is there, and attaches it.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn create(
        &self,
        name: &str,
        NewVolume { size, initiator, token }: NewVolume,
    ) -> Result<(), ChangeError> {
        let error = "this storage host makes no volumes: it has no [new_volumes]".to_owned();
        let new = self.config.new_volumes.as_ref().ok_or(ChangeError::NotThere(NotThere { error }))?;
        let bad = || ChangeError::BadWords(format!("{name} cannot be the name of a new volume"));
        let (volume, attach) =
            (self.config.new_volume(name).ok_or_else(bad)?, VolumeChange::Attach { initiator, token });
        self.wish(Record::default(), &attach)?;
        let alone = self.store.lock().await;
        new.make(&volume, size).map_err(|error| {
            ChangeError::BadWords(format!("cannot create {} with {size}: {error}", volume.backing.display()))
        })?;
        drop(alone);
        self.change(name, &attach).await
    }

    /// What a volume can be put back to.
    ///
    /// # Errors
    /// [`ChangeError::NotThere`] if nothing restores volumes here.
    pub async fn restores(&self, name: &str) -> Result<RestoreState, ChangeError> {
        let (volume, _) = (self.volume(name)?, self.restorer()?);
        let snapshots = self.snapshots(name).await?.snapshots;
        let record = self.store.lock().await.read(&volume.name);
        let record = record.map_err(|error| ChangeError::Unknown(KeeperError::Record(error)))?;
        Ok(RestoreState { snapshots, restored: record.restored })
    }

    /// Puts a volume that nobody has back to a snapshot.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn restore(&self, name: &str, change: &RestoreChange) -> Result<(), ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.restorer()?);
        let _turn = snapshots.turn(volume, change.name).await;
        if self.mark_free(volume, change.token, |was| was.filter(|was| *was == change.name)).await?.is_none()
        {
            snapshots.restore(volume, change.name).await.map_err(ChangeError::NotMade)?;
            self.mark_free(volume, change.token, |_| Some(change.name)).await?;
            tracing::info!(volume = %volume.name, snapshot = %change.name, "volume restored");
        }
        Ok(())
    }

    /// Records the token, and what a volume that nobody has is restored to.
    async fn mark_free(
        &self,
        volume: &VolumeConfig,
        token: LogIndex,
        restored: impl FnOnce(Option<SnapshotName>) -> Option<SnapshotName>,
    ) -> Result<Option<SnapshotName>, ChangeError> {
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(KeeperError::Record(error));
        let mut record = newer(store.read(&volume.name).map_err(unknown)?, token)?;
        if let Some(holder) = record.holder {
            return Err(ChangeError::Conflict(Conflict::HeldByOther { holder }));
        }
        record.restored = restored(record.restored);
        store.keep(&volume.name, &record).map_err(unknown)?;
        self.agree(&store, volume, &mut Disks::default()).await.map_err(ChangeError::Unknown)?;
        Ok(record.restored)
    }

    fn restorer(&self) -> Result<&Snapshots, ChangeError> {
        let error = "this storage host cannot restore volumes: `snapshot_restores` is not set".to_owned();
        let program = self.snapshots.as_ref().filter(|_| self.config.snapshot_restores);
        program.ok_or(ChangeError::NotThere(NotThere { error }))
    }

    /// Writes the wish down, then makes tgt agree with it.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change(&self, name: &str, change: &VolumeChange) -> Result<(), ChangeError> {
        let volume = &self.volume(name)?;
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(KeeperError::Record(error));
        let next = self.wish(store.read(&volume.name).map_err(unknown)?, change)?;
        // Also if nothing is new: the last time may have failed after the file was in place, before it was on the disk.
        store.keep(&volume.name, &next).map_err(unknown)?;
        self.agree(&store, volume, &mut Disks::default()).await.map(drop).map_err(ChangeError::Unknown)
    }

    /// The snapshots of a volume, as the program lists them.
    ///
    /// # Errors
    /// [`ChangeError::NotThere`] if there is no such volume, or nothing makes snapshots here; [`ChangeError::Unknown`] if the
    /// program does not say.
    pub async fn snapshots(&self, name: &str) -> Result<SnapshotState, ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.program()?);
        let unknown = |source| ChangeError::Unknown(KeeperError::snapshot(volume, source));
        let ours = snapshots.list(volume).await.map_err(unknown)?;
        let record = self.store.lock().await.read(&volume.name);
        let record = record.map_err(|error| ChangeError::Unknown(KeeperError::Record(error)))?;
        Ok(SnapshotState { snapshots: ours, newest: record.newest, in_use: self.config.snapshot_in_use })
    }

    /// Makes a snapshot of a volume, and deletes those of ours of that kind that are too many then.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn snapshot(&self, name: &str, change: &SnapshotChange) -> Result<(), ChangeError> {
        let (volume, snapshots) = (&self.volume(name)?, self.program()?);
        let unknown = |source| ChangeError::Unknown(KeeperError::snapshot(volume, source));
        let _turn = snapshots.turn(volume, change.name).await;
        self.may_keep(volume, change).await?;
        let there = snapshots.list(volume).await.map_err(unknown)?;
        if !there.contains(&change.name) {
            self.make(snapshots, volume, change).await?;
        }
        for old in change.surplus(&there) {
            match snapshots.delete(volume, old).await {
                Ok(()) => tracing::info!(volume = %volume.name, snapshot = %old, "snapshot deleted"),
                // The new one is there, and that is what was asked for; the next one tries again.
                Err(error) => {
                    let error = vocabulary::causes(&error);
                    tracing::warn!(volume = %volume.name, error, "cannot delete an old snapshot");
                }
            }
        }
        Ok(())
    }

    /// What the program failed to make, and what was made while somebody was given the volume, is deleted again: nobody knows
    /// what is in it.
    async fn make(
        &self,
        snapshots: &Snapshots,
        volume: &VolumeConfig,
        change: &SnapshotChange,
    ) -> Result<(), ChangeError> {
        let unknown = |source| ChangeError::Unknown(KeeperError::snapshot(volume, source));
        let made = snapshots.create(volume, change.name).await.map_err(ChangeError::NotMade);
        let made = match made {
            // Of one moment, whoever was given the volume since.
            Ok(()) if self.keeps_in_use(change) => Ok(()),
            Ok(()) => self.may_keep(volume, change).await,
            Err(error) => Err(error),
        };
        if made.is_err() && snapshots.list(volume).await.map_err(unknown)?.contains(&change.name) {
            snapshots.delete(volume, change.name).await.map_err(unknown)?;
        }
        made.inspect(|()| tracing::info!(volume = %volume.name, snapshot = %change.name, "snapshot created"))
    }

    /// True for a backup, where the administrator says that the program can make one of a volume in use.
    fn keeps_in_use(&self, change: &SnapshotChange) -> bool {
        match change.name {
            SnapshotName::Failover(_) => false,
            SnapshotName::Backup(_) => self.config.snapshot_in_use,
        }
    }

    /// Takes note of the token, if nobody may write to the volume: nobody is recorded, and tgt agrees. A backup that can be
    /// made of a volume in use is only compared with the volume's token: what a failover has done since goes before.
    async fn may_keep(&self, volume: &VolumeConfig, change: &SnapshotChange) -> Result<(), ChangeError> {
        let store = self.store.lock().await;
        let unknown = |error| ChangeError::Unknown(KeeperError::Record(error));
        let record = newer(store.read(&volume.name).map_err(unknown)?, change.token)?;
        if self.keeps_in_use(change) {
            return store.keep(&volume.name, &record).map_err(unknown);
        }
        match (record.holder.clone(), change.name) {
            (Some(holder), SnapshotName::Failover(_)) => {
                return Err(ChangeError::Conflict(Conflict::HeldByOther { holder }));
            }
            (Some(holder), SnapshotName::Backup(_)) => {
                return Err(ChangeError::BadWords(format!(
                    "cannot snapshot the volume while {holder} is using it; set `snapshot_in_use` if \
                     snapshot_program supports that"
                )));
            }
            (None, _) => {}
        }
        store.keep(&volume.name, &record).map_err(unknown)?;
        self.agree(&store, volume, &mut Disks::default()).await.map(drop).map_err(ChangeError::Unknown)
    }

    fn program(&self) -> Result<&Snapshots, ChangeError> {
        let error = || "this storage host cannot make snapshots: it has no `snapshot_program`".to_owned();
        self.snapshots.as_ref().ok_or_else(|| ChangeError::NotThere(NotThere { error: error() }))
    }

    fn volume(&self, name: &str) -> Result<VolumeConfig, ChangeError> {
        let not_there = || ChangeError::NotThere(NotThere { error: format!("there is no volume {name}") });
        self.config.volume(name).ok_or_else(not_there)
    }

    /// The record after the change.
    fn wish(&self, record: Record, change: &VolumeChange) -> Result<Record, ChangeError> {
        let (VolumeChange::Attach { initiator, token } | VolumeChange::Revoke { initiator, token }) = change;
        let record = newer(record, *token)?;
        let is_holder = record.holder.as_ref() == Some(initiator);
        match (change, &record.holder) {
            (VolumeChange::Attach { .. }, Some(holder)) if !is_holder => {
                Err(ChangeError::Conflict(Conflict::HeldByOther { holder: holder.clone() }))
            }
            (VolumeChange::Attach { .. }, _) if self.config.initiator(initiator).is_none() => {
                Err(ChangeError::BadWords(format!(
                    "{initiator} is not a configured [[initiator]]; add it to ha-storage's configuration"
                )))
            }
            (VolumeChange::Attach { .. }, _) => {
                Ok(Record { holder: Some(initiator.clone()), restored: None, ..record })
            }
            (VolumeChange::Revoke { .. }, _) if is_holder => {
                Ok(Record { holder: None, target: Generation::Spent(record.target.last()), ..record })
            }
            (VolumeChange::Revoke { .. }, _) => Ok(record),
        }
    }

    /// One step at a time, each followed by a new reading, until there is nothing to do: what that reading says.
    async fn agree(
        &self,
        store: &Store,
        volume: &VolumeConfig,
        disks: &mut Disks,
    ) -> Result<VolumeState, KeeperError> {
        let end = Instant::now() + AGREE_MAX;
        let mut last = None;
        loop {
            let record = store.read(&volume.name).map_err(KeeperError::Record)?;
            let targets = self.tgt.targets().await.map_err(KeeperError::Silent)?;
            let target = targets.iter().find(|target| target.name == volume.target);
            let Some(step) = self.step(volume, &record, &targets, target, disks)? else {
                return Ok(state(&record, target, alone(volume, &targets, disks)?));
            };
            if Instant::now() >= end {
                return Err(KeeperError::Late { volume: volume.name.clone(), next: step.to_string() });
            }
            let is_again = last.as_ref() == Some(&step);
            if is_again {
                tokio::time::sleep(PAUSE).await;
            }
            match self.go(store, volume, &record, &targets, &step).await {
                Ok(()) if is_again => {}
                Ok(()) => tracing::info!(volume = %volume.name, "{step}"),
                // Who has to go may have gone by himself; the next reading tells.
                Err(KeeperError::Tgt { .. }) if step.takes() && Instant::now() < end => {}
                Err(error) => return Err(error),
            }
            last = Some(step);
        }
    }

    /// What to do next; none: tgt agrees. Taking comes before giving, and nothing stands in the way of taking. A target is one
    /// holder's: it is made for him and given up with his right.
    fn step(
        &self,
        volume: &VolumeConfig,
        record: &Record,
        targets: &[Target],
        target: Option<&Target>,
        disks: &mut Disks,
    ) -> Result<Option<Step>, KeeperError> {
        let holder = record.holder.as_deref();
        let Some(target) = target else {
            alone(volume, targets, disks)?;
            return Ok(holder.map(|_| Step::MakeTarget));
        };
        let owner = holder.filter(|_| record.target == Generation::Current(target.tid));
        if let Some(step) = put_out(target, owner) {
            return Ok(Some(step));
        }
        let Some(owner) = owner else { return Ok(Some(Step::DeleteTarget(target.tid))) };
        alone(volume, targets, disks)?;
        match self.config.initiator(owner) {
            Some(initiator) => furnish(volume, target, initiator),
            None => Err(KeeperError::Unknown { volume: volume.name.clone(), holder: owner.to_owned() }),
        }
    }

    async fn go(
        &self,
        store: &Store,
        volume: &VolumeConfig,
        record: &Record,
        targets: &[Target],
        step: &Step,
    ) -> Result<(), KeeperError> {
        let tgt = &self.tgt;
        let gone = match step {
            Step::MakeTarget => {
                let last = store.last().map_err(KeeperError::Record)?;
                let tid = targets.iter().map(|target| target.tid).fold(last, u32::max).saturating_add(1);
                let next = Record { target: Generation::Current(tid), ..record.clone() };
                store.keep(&volume.name, &next).map_err(KeeperError::Record)?;
                tgt.make_target(tid, volume).await
            }
            Step::MakeLun(tid) => tgt.make_lun(*tid, volume).await,
            Step::NameLun(tid) => tgt.name_lun(*tid, volume).await,
            Step::BindAccount(tid, user) => return self.bind_account(volume, *tid, user).await,
            Step::Bind(tid, holder) => tgt.bind(*tid, holder).await,
            Step::Unbind(tid, rule) => tgt.unbind(*tid, rule).await,
            Step::EndConnection(tid, sid, cid) => tgt.end_connection(*tid, *sid, *cid).await,
            Step::Wait => Ok(()),
            Step::UnbindAccount(tid, user) => tgt.unbind_account(*tid, user).await,
            Step::DeleteTarget(tid) => tgt.delete_target(*tid).await,
        };
        gone.map_err(|source| KeeperError::tgt(volume, source))
    }

    /// tgt keeps accounts beside its targets; a new tgtd has none.
    async fn bind_account(&self, volume: &VolumeConfig, tid: u32, user: &str) -> Result<(), KeeperError> {
        let tgt = |source| KeeperError::tgt(volume, source);
        if !self.tgt.accounts().await.map_err(tgt)?.iter().any(|account| account == user) {
            let secret = self.config.chap_secret(user);
            let secret =
                secret.map_err(|source| KeeperError::Secret { volume: volume.name.clone(), source })?;
            self.tgt.make_account(user, &secret).await.map_err(tgt)?;
        }
        self.tgt.bind_account(tid, user).await.map_err(tgt)
    }
}

/// The record with this token, unless it has seen a newer one (R8).
fn newer(record: Record, token: LogIndex) -> Result<Record, ChangeError> {
    match token < record.newest {
        true => Err(ChangeError::Conflict(Conflict::TokenTooOld { newest: record.newest })),
        false => Ok(Record { newest: token, ..record }),
    }
}

/// What a reading says. Sessions are named as often as they are.
fn state(record: &Record, target: Option<&Target>, unprovable: Option<String>) -> VolumeState {
    let (holders, sessions) = match target {
        Some(target) => (target.rules.clone(), target.sessions.iter().map(|s| s.initiator.clone()).collect()),
        None => (vec![], vec![]),
    };
    VolumeState { holders, sessions, newest: record.newest, unprovable, address: None }
}

/// Compares every volume with all that tgt exports; for each of which a revoke could not be proven, why.
///
/// # Errors
/// [`KeeperError::OtherTarget`] if a volume is exported a second time.
pub fn check_exports(config: &Config, targets: &[Target]) -> Result<Vec<String>, KeeperError> {
    let (mut disks, mut doubts) = (Disks::default(), vec![]);
    for volume in &config.volumes {
        doubts
            .extend(alone(volume, targets, &mut disks)?.map(|why| format!("volume {}: {why}", volume.name)));
    }
    Ok(doubts)
}

/// Refuses a volume whose disk is exported a second time, under whatever name. Returns why that cannot be ruled out, if so:
/// tgtd keeps a disk open after its name is gone.
fn alone(
    volume: &VolumeConfig,
    targets: &[Target],
    disks: &mut Disks,
) -> Result<Option<String>, KeeperError> {
    let luns = targets.iter().flat_map(|target| target.luns.iter().map(move |lun| (target, lun)));
    let others = luns.filter(|(target, lun)| (&target.name, lun.number) != (&volume.target, LUN));
    let mut doubt = None;
    for (Target { name, tid, .. }, lun) in others.filter(|(_, lun)| lun.is_local()) {
        match disks.overlap(&volume.backing, Path::new(&lun.path)) {
            Ok(false) => {}
            Ok(true) => {
                return Err(KeeperError::OtherTarget {
                    volume: volume.name.clone(),
                    target: name.clone(),
                    tid: *tid,
                });
            }
            Err(why) => {
                doubt = Some(format!(
                    "{name} (target {tid}) may export the same disk: {why}; let ha-storage see that path, or delete the target"
                ));
            }
        }
    }
    Ok(doubt)
}

/// The next step to rid a target of everybody but its owner: first nobody can log in any more, then nobody is logged in.
fn put_out(target: &Target, owner: Option<&str>) -> Option<Step> {
    let tid = target.tid;
    if let Some(rule) = target.rules.iter().find(|rule| Some(rule.as_str()) != owner) {
        return Some(Step::Unbind(tid, rule.clone()));
    }
    let stranger = target.sessions.iter().find(|session| Some(session.initiator.as_str()) != owner)?;
    Some(match stranger.connections.first() {
        Some(cid) => Step::EndConnection(tid, stranger.sid, *cid),
        None => Step::Wait,
    })
}

/// The next step until a target offers its volume to its owner: the name comes last, for without an account in front of it the
/// name alone would do.
fn furnish(volume: &VolumeConfig, target: &Target, owner: &Initiator) -> Result<Option<Step>, KeeperError> {
    let tid = target.tid;
    let account = owner.chap_user.as_ref().filter(|user| !target.accounts.contains(user));
    if let (Some(_), Some(rule)) = (account, target.rules.first()) {
        return Ok(Some(Step::Unbind(tid, rule.clone())));
    }
    if let Some(stranger) = target.accounts.iter().find(|user| Some(*user) != owner.chap_user.as_ref()) {
        return Ok(Some(Step::UnbindAccount(tid, stranger.clone())));
    }
    match target.luns.iter().find(|lun| lun.number == LUN) {
        None => return Ok(Some(Step::MakeLun(tid))),
        Some(lun) if volume.backing.to_str() != Some(&lun.path) => {
            let (volume, found) = (volume.name.clone(), lun.path.clone());
            return Err(KeeperError::OtherBacking { volume, tid, found });
        }
        Some(lun) if lun.serial != volume.name.as_str() => return Ok(Some(Step::NameLun(tid))),
        Some(_) => {}
    }
    Ok(match account {
        Some(account) => Some(Step::BindAccount(tid, account.clone())),
        None if target.rules.is_empty() => Some(Step::Bind(tid, owner.name.clone())),
        None => None,
    })
}

impl KeeperError {
    fn tgt(volume: &VolumeConfig, source: TgtError) -> KeeperError {
        KeeperError::Tgt { volume: volume.name.clone(), source }
    }

    fn snapshot(volume: &VolumeConfig, source: SnapshotError) -> KeeperError {
        KeeperError::Snapshot { volume: volume.name.clone(), source }
    }
}

/// One change of tgt; targets, sessions and connections by tgt's numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    MakeTarget,
    MakeLun(u32),
    NameLun(u32),
    BindAccount(u32, String),
    Bind(u32, String),
    Unbind(u32, String),
    EndConnection(u32, u64, u32),
    /// A session without a connection is about to end: the disk still has a command of it.
    Wait,
    UnbindAccount(u32, String),
    DeleteTarget(u32),
}

impl Step {
    /// Whether it takes something, which may have gone already.
    fn takes(&self) -> bool {
        match self {
            Step::Unbind(..) | Step::EndConnection(..) | Step::Wait => true,
            Step::UnbindAccount(..) | Step::DeleteTarget(_) => true,
            Step::MakeTarget | Step::MakeLun(_) | Step::NameLun(_) => false,
            Step::BindAccount(..) | Step::Bind(..) => false,
        }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Step::MakeTarget => write!(f, "create the target"),
            Step::MakeLun(tid) => write!(f, "create the logical unit of target {tid}"),
            Step::NameLun(tid) => write!(f, "set the SCSI id of target {tid}"),
            Step::BindAccount(tid, user) => write!(f, "bind account {user} to target {tid}"),
            Step::Bind(tid, holder) => write!(f, "grant {holder} access to target {tid}"),
            Step::Unbind(tid, rule) => write!(f, "revoke access to target {tid} from {rule}"),
            Step::EndConnection(tid, sid, cid) => {
                write!(f, "close connection {cid} of session {sid} with target {tid}")
            }
            Step::Wait => write!(f, "wait for a session to end"),
            Step::UnbindAccount(tid, user) => write!(f, "unbind account {user} from target {tid}"),
            Step::DeleteTarget(tid) => write!(f, "delete target {tid}"),
        }
    }
}
