//! Keeps an instance's volumes fenceable, and gives the instance up when the storage shows that this node is fenced.
//!
//! That needs no leader. It proves nothing, but it frees the addresses for a successor when nothing can switch this node off.

use super::volumes::VolumeStage;
use super::{HeldInstance, Progress, act};
use crate::action::{Action, VolumeReading};
use crate::error::HoldError;
use crate::record::HoldStage;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::after;
use std::collections::BTreeSet;
use vocabulary::{LogIndex, Millis, MountPath, ServiceMount, VolumeId, VolumeSource};

/// Interval between readings of a reservation or of the blocklist. Higher: a fenced node keeps its addresses longer.
const READ_EVERY: Millis = Millis(500);
/// Interval between readings of a volume that cannot be reserved. Lower: more errors in the storage's log.
const UNSUPPORTED_EVERY: Millis = Millis::secs(60);
/// Interval between comparisons of a Ceph client's address with the inventory. Each is a request to the leader.
const ADDRESSES_EVERY: Millis = Millis::secs(30);

/// What is known of how one mount's volume can be fenced.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeWatch {
    /// The reservation key that the rest is about.
    key: Option<LogIndex>,
    reading: Option<VolumeReading>,
    reading_due: Millis,
    reading_warning: Option<String>,
    /// When the volume was first seen without a reservation.
    unreserved_since: Option<Millis>,
    addresses_due: Millis,
    addresses_warning: Option<String>,
}

impl VolumeWatch {
    pub(super) fn warnings(&self) -> impl Iterator<Item = &String> {
        self.reading_warning.iter().chain(&self.addresses_warning)
    }

    pub(super) fn due(&self) -> Millis {
        self.reading_due
    }

    /// True if the last reading found no reservation that a spare could preempt as a proof.
    fn is_unreserved(&self) -> bool {
        self.key.is_some() && self.reading.is_some() && !self.is_sound()
    }

    fn is_sound(&self) -> bool {
        matches!(
            self.reading,
            Some(
                VolumeReading::Reserved { weakness: None }
                    | VolumeReading::NotBlocklisted
                    | VolumeReading::NothingToRead
            )
        )
    }

    fn note(&mut self, volume: &VolumeId, reading: VolumeReading, now: Millis) {
        let needs_bmc = |weakness: &str| {
            format!("volume {volume}: {weakness}; a failover needs the BMC (docs/devices/shared-volumes.md)")
        };
        let (warning, pause) = match &reading {
            VolumeReading::Reserved { weakness } => (weakness.as_deref().map(needs_bmc), READ_EVERY),
            VolumeReading::Unreserved { weakness } => (Some(needs_bmc(weakness)), READ_EVERY),
            VolumeReading::Unreservable { weakness } => (Some(needs_bmc(weakness)), UNSUPPORTED_EVERY),
            VolumeReading::Refused { why, .. } => (Some(format!("volume {volume}: {why}")), READ_EVERY),
            VolumeReading::NotBlocklisted | VolumeReading::Blocklisted => (None, READ_EVERY),
            VolumeReading::NothingToRead => (None, UNSUPPORTED_EVERY),
        };

        let is_unreserved = matches!(reading, VolumeReading::Unreserved { .. });
        self.unreserved_since = is_unreserved.then(|| self.unreserved_since.unwrap_or(now));
        self.reading = Some(reading);
        self.reading_warning = warning;
        self.reading_due = after(now, pause);
    }
}

/// The mount point of a task that watches a volume.
fn watched_path<Target>(action: &Action<Target>) -> Option<&MountPath> {
    if let Action::WatchVolume { path, .. } = action { Some(path) } else { None }
}

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn unreserved_volumes(&self) -> BTreeSet<VolumeId> {
        let is_unreserved = |it: &&ServiceMount| {
            self.volume_watches.get(&it.mount.path).is_some_and(VolumeWatch::is_unreserved)
        };
        self.record.service.mounts.iter().filter(is_unreserved).map(|it| it.mount.volume.clone()).collect()
    }

    pub(super) fn forget_volume_watches(&mut self, tasks: &mut Tasks<Target>) {
        self.volume_watches.clear();
        tasks.abandon(|it| watched_path(it).is_some());
    }

    /// The time after which a leader must have confirmed the order for this node to reserve a volume that has no reservation.
    ///
    /// Once the volume has been mounted, the array may have lost a successor's reservation. A leader must then confirm the order after the
    /// reservation was seen missing: a fence is committed before it is carried out, so a fenced node gets no such confirmation.
    fn may_reserve_after(&self, round: &InstanceRound<'_>, path: &MountPath) -> Option<Millis> {
        round.assignment().filter(|it| self.record.is_of(it))?;
        if self.record.reached.is_none() {
            Some(Millis(0))
        } else {
            self.volume_watches.get(path)?.unreserved_since
        }
    }

    /// Takes the reservation of a connected volume, if the leader's order asks for one. Called before the volume is checked or mounted.
    pub(super) fn reserve(&self, round: &InstanceRound<'_>, wanted: &ServiceMount) -> Progress<Target> {
        let (Some(_), Some(taken)) = (wanted.reservation_key, self.record.volume(wanted)) else {
            return Ok(());
        };
        if self.has_reached(wanted, VolumeStage::Reserved) {
            return Ok(());
        }

        let path = wanted.mount.path.clone();
        let confirmed_after = self.may_reserve_after(round, &path);
        act(Action::Reserve {
            path,
            target: taken.target.clone(),
            key: self.record.reservation_key,
            confirmed_after,
        })
    }

    /// Takes the result of [`Action::Reserve`].
    pub(super) fn note_reservation(
        &mut self,
        path: &MountPath,
        reading: VolumeReading,
        now: Millis,
    ) -> Result<(), HoldError> {
        let Some(volume) = self.record.volume_at(path).map(|it| it.wanted.mount.volume.clone()) else {
            return Ok(());
        };
        if let VolumeReading::Refused { why, .. } = reading {
            return Err(HoldError::ReservationRefused { volume, why });
        }

        let is_unreserved = matches!(reading, VolumeReading::Unreserved { .. });
        if let Some(watch) = self.volume_watches.get_mut(path) {
            watch.note(&volume, reading, now);
        }
        if is_unreserved { Err(HoldError::ReservationAwaitsOrder(volume)) } else { Ok(()) }
    }

    /// Starts the readings of the connected volumes that are due.
    pub(super) fn watch_volumes(&mut self, round: &InstanceRound<'_>, tasks: &mut Tasks<Target>) {
        let ordered_key = self.record.service.mounts.iter().filter_map(|it| it.reservation_key).max();
        self.record.reservation_key = self.record.reservation_key.max(ordered_key.unwrap_or_default());

        let mounts = self.record.service.mounts.iter().filter(|it| it.mount.lv.is_none());
        let connected = Vec::from_iter(mounts.filter(|it| self.connection(it).is_some()).cloned());
        let is_connected = |path: &MountPath| connected.iter().any(|it| it.mount.path == *path);
        self.volume_watches.retain(|path, _| is_connected(path));
        tasks.abandon(|it| watched_path(it).is_some_and(|path| !is_connected(path)));

        for wanted in &connected {
            self.watch_volume(round, wanted, tasks);
        }
    }

    fn watch_volume(&mut self, round: &InstanceRound<'_>, wanted: &ServiceMount, tasks: &mut Tasks<Target>) {
        let (path, now) = (&wanted.mount.path, round.now);
        let is_watching = |action: &Action<Target>| watched_path(action) == Some(path);
        let Some(target) = self.record.volume(wanted).map(|it| it.target.clone()) else { return };
        let confirmed_after = self.may_reserve_after(round, path);

        // Discard what is known under another key: this node's own new key would read as a successor's.
        let key = wanted.reservation_key.map(|_| self.record.reservation_key);
        let watch = self.volume_watches.entry(path.clone()).or_default();
        if watch.key != key {
            *watch = VolumeWatch { key, ..VolumeWatch::default() };
            tasks.abandon(is_watching);
        }

        // Until the volumes are mounted, `reserve` decides when the reservation is taken.
        let is_reserved = key.is_some() && self.record.reached.is_some();
        let may_be_blocklisted = wanted.source == VolumeSource::Provider;
        if (is_reserved || may_be_blocklisted) && now >= watch.reading_due && !tasks.has(is_watching) {
            let was_sound =
                matches!(watch.reading, Some(VolumeReading::Reserved { .. } | VolumeReading::NotBlocklisted));
            let (path, target) = (path.clone(), target.clone());
            tasks.start(now, Action::WatchVolume { path, target, key, confirmed_after, was_sound });
        }

        if watch.reading == Some(VolumeReading::NotBlocklisted) && now >= watch.addresses_due {
            watch.addresses_due = after(now, ADDRESSES_EVERY);
            tasks.start(now, Action::CompareStorageAddresses { wanted: wanted.clone(), target });
        }
    }

    /// Takes the result of [`Action::WatchVolume`].
    pub(super) fn note_reading(
        &mut self,
        path: &MountPath,
        reading: Result<VolumeReading, String>,
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) {
        let volume = self.record.volume_at(path).map(|it| it.wanted.mount.volume.clone());
        let (Some(volume), Some(watch)) = (volume, self.volume_watches.get_mut(path)) else { return };

        let fence = match reading {
            Ok(VolumeReading::Refused { newer_key: Some(key), .. }) => {
                format!("another node has reserved volume {volume} with the newer key {key}")
            }
            Ok(VolumeReading::Blocklisted) => {
                format!("Ceph has blocklisted this node's client of volume {volume}")
            }
            Ok(reading) => return watch.note(&volume, reading, now),
            Err(error) => {
                watch.reading = None;
                watch.reading_warning = Some(format!("volume {volume}: {error}"));
                watch.reading_due = after(now, READ_EVERY);
                return;
            }
        };

        self.record.refusal = Some(format!("this node is fenced: {fence}"));
        self.enter_without_parts(HoldStage::Fenced { at: now }, tasks);
    }

    /// Takes the result of [`Action::CompareStorageAddresses`].
    pub(super) fn note_storage_addresses(&mut self, wanted: &ServiceMount, difference: Option<String>) {
        if let Some(watch) = self.volume_watches.get_mut(&wanted.mount.path) {
            watch.addresses_warning = difference.map(|it| format!("volume {}: {it}", wanted.mount.volume));
        }
    }

    /// Undoes the take-over of a fenced node. The addresses go first, because a unit that waits for its storage may be slow to stop.
    pub(super) fn give_up_fenced(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        // An address that cannot be removed must not keep the units running.
        if self.failure.is_none() {
            self.drop_surplus_addresses()?;
        }
        self.drop_surplus(round)
    }
}
