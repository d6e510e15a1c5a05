//! Keeps an instance's volumes fenceable, and gives the instance up when the storage shows that this node is fenced.
//!
//! That needs no leader. It proves nothing, but it frees the addresses for a successor when nothing can switch this node off.

use super::{HeldInstance, volumes};
use crate::hold::reconciler::{NodeContext, TICK};
use crate::hold::record::{HoldStage, is_same_mount, without_parts};
use crate::hold::storage::reservation::decision::ReservationRefusal;
use crate::hold::storage::reservation::{self, ReservationState};
use crate::hold::storage::{RbdImage, StorageTarget, VolumeLocation};
use crate::hold::task::Task;
use crate::hold::{log_line, now};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use vocabulary::{HolderRequest, LogIndex, Millis, ServiceMount};

/// Interval between readings of a reservation or of the blocklist. Higher: a fenced node keeps its addresses longer.
const READ_EVERY: Duration = Duration::from_millis(500);
/// Readings that one task takes while nothing changes. Lower: the reconciler is woken more often for nothing.
const READINGS_MAX: u32 = 20;
/// Interval between readings of a volume that cannot be reserved. Lower: more errors in the storage's log.
const UNSUPPORTED_EVERY: Duration = Duration::from_secs(60);
/// Interval between comparisons of a Ceph client's address with the inventory. Each is a request to the leader.
const ADDRESSES_EVERY: Duration = Duration::from_secs(30);

/// The background checks of one mount's volume.
#[derive(Default)]
pub(crate) struct VolumeWatch {
    reading: Option<Task<Result<StorageReading, String>>>,
    reading_due: Option<Instant>,
    /// Dropped with the watch, which ends `reading`.
    is_wanted: Arc<()>,
    /// The key that `reading` and `state` are about.
    key: Option<LogIndex>,
    state: Option<ReservationState>,
    /// When the volume was first seen without a reservation.
    missing_since: Option<Millis>,
    addresses: Option<Task<Result<(), String>>>,
    addresses_due: Option<Instant>,
    reading_warning: Option<String>,
    addresses_warning: Option<String>,
}

enum StorageReading {
    Reservation(ReservationState),
    Blocklist { is_listed: bool },
}

impl VolumeWatch {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &String> {
        self.reading_warning.iter().chain(&self.addresses_warning)
    }

    /// True if the last reading found no reservation that a spare could preempt as a proof.
    pub(crate) fn is_unreserved(&self) -> bool {
        self.state.is_some_and(|state| state != ReservationState::Held { is_persistent: true })
    }

    /// Discards everything that is known under another key: this node's own new key would read as a successor's.
    fn set_key(&mut self, key: Option<LogIndex>) {
        if self.key != key {
            *self = VolumeWatch { key, ..VolumeWatch::default() };
        }
    }

    fn note(&mut self, wanted: &ServiceMount, state: ReservationState) {
        let volume = &wanted.mount.volume;
        let warning = match state {
            ReservationState::Refused(refusal) => Some(format!("volume {volume}: {refusal}")),
            ReservationState::Held { .. }
            | ReservationState::Missing
            | ReservationState::Multipath
            | ReservationState::Unsupported => state.weakness().map(|weakness| {
                format!(
                    "volume {volume}: {weakness}; a failover needs the BMC (docs/devices/shared-volumes.md)"
                )
            }),
        };
        set_warning(&mut self.reading_warning, warning);
        self.missing_since =
            (state == ReservationState::Missing).then(|| self.missing_since.unwrap_or_else(now));
        let pause = if matches!(state, ReservationState::Unsupported | ReservationState::Multipath) {
            UNSUPPORTED_EVERY
        } else {
            READ_EVERY
        };
        (self.state, self.reading_due) = (Some(state), Some(Instant::now() + pause));
    }

    /// Collects a finished reading. Returns the reason if it shows that this node is fenced.
    fn collect(&mut self, wanted: &ServiceMount) -> Option<String> {
        let volume = &wanted.mount.volume;
        if let Some(result) = Task::finished(&mut self.addresses) {
            set_warning(&mut self.addresses_warning, result.err().map(|it| format!("volume {volume}: {it}")));
        }
        let reading = Task::finished(&mut self.reading)?;
        self.reading_due = Some(Instant::now() + READ_EVERY);
        match reading {
            Ok(StorageReading::Reservation(ReservationState::Refused(ReservationRefusal::Newer(key)))) => {
                return Some(format!("another node has reserved volume {volume} with the newer key {key}"));
            }
            Ok(StorageReading::Blocklist { is_listed: true }) => {
                return Some(format!("Ceph has blocklisted this node's client of volume {volume}"));
            }
            Ok(StorageReading::Reservation(state)) => self.note(wanted, state),
            Ok(StorageReading::Blocklist { is_listed: false }) => self.reading_warning = None,
            Err(error) => {
                self.state = None;
                set_warning(&mut self.reading_warning, Some(format!("volume {volume}: {error}")));
            }
        }
        None
    }

    fn is_reading_due(&self) -> bool {
        self.reading.is_none() && self.reading_due.is_none_or(|at| Instant::now() >= at)
    }

    fn watch_image(&mut self, node: &NodeContext, wanted: &ServiceMount, image: &RbdImage) {
        if self.is_reading_due() {
            let (image, is_wanted) = (image.clone(), Arc::downgrade(&self.is_wanted));
            let was_readable = self.reading_warning.is_none();
            let read = move || {
                if was_readable {
                    wait_while(&is_wanted, || image.is_blocklisted() == Ok(false));
                }
                image.is_blocklisted().map(|is_listed| StorageReading::Blocklist { is_listed })
            };
            self.reading = Some(Task::start(&node.exchange, "blocklist", read));
        }
        if self.addresses.is_none() && self.addresses_due.is_none_or(|at| Instant::now() >= at) {
            let (client, wanted, recorded) = (node.client.clone(), wanted.clone(), image.clone());
            // Without a leader, the addresses that the last login listed are the best that is known.
            let compare =
                move || match volumes::target(&client, &wanted, HolderRequest::Login).map(|it| it.volume) {
                    Ok(VolumeLocation::Rbd(image)) => image.expect_fenceable(),
                    Ok(VolumeLocation::Shared(_)) | Err(_) => recorded.expect_fenceable(),
                };
            self.addresses = Some(Task::start(&node.exchange, "addresses", compare));
            self.addresses_due = Some(Instant::now() + ADDRESSES_EVERY);
        }
    }
}

/// Returns false as soon as `is_unchanged` does, and true after [`READINGS_MAX`] readings or once the watch is dropped.
fn wait_while(is_wanted: &Weak<()>, is_unchanged: impl Fn() -> bool) -> bool {
    let readings = (0..READINGS_MAX).inspect(|at| std::thread::sleep(READ_EVERY * (*at).min(1)));
    readings.take_while(|_| is_wanted.strong_count() > 0).all(|_| is_unchanged())
}

fn set_warning(slot: &mut Option<String>, warning: Option<String>) {
    if let Some(warning) = warning.as_ref().filter(|_| *slot != warning) {
        log_line(format_args!("{warning}"));
    }
    *slot = warning;
}

impl HeldInstance {
    /// The watch of a mount, set to the key that the mount is reserved with.
    fn volume_watch(&mut self, wanted: &ServiceMount) -> &mut VolumeWatch {
        let newest = &mut self.record.reservation_key;
        *newest = wanted.reservation_key.unwrap_or_default().max(*newest);
        let watch = self.volume_watches.entry(wanted.mount.path.clone()).or_default();
        watch.set_key(wanted.reservation_key.map(|_| *newest));
        watch
    }

    fn connected_target(&self, wanted: &ServiceMount) -> Option<StorageTarget> {
        let taken = self.record.volumes.iter().find(|it| is_same_mount(&it.wanted, wanted))?;
        taken.connection.as_ref().map(|_| taken.target.clone())
    }

    /// Returns a test of whether this node may reserve a volume that has no reservation. Once the volume has been mounted, the array may
    /// have lost a successor's reservation. A leader must then confirm the order after the reservation was seen missing: a fence is
    /// committed before it is carried out, so a fenced node gets no such confirmation.
    fn may_reserve(&self, node: &NodeContext, missing_since: Option<Millis>) -> impl Fn() -> bool + use<> {
        let since = if self.record.reached.is_none() { Some(Millis(0)) } else { missing_since };
        let (exchange, order) = (node.exchange.clone(), self.order.clone());
        move || {
            order.as_ref().zip(since).is_some_and(|(order, since)| exchange.is_confirmed_since(order, since))
        }
    }

    /// Takes the reservation of a connected volume, if the leader's order asks for one. Called before the volume is checked or mounted.
    pub(crate) fn reserve(&mut self, node: &NodeContext, wanted: &ServiceMount) -> Result<(), String> {
        let VolumeWatch { key, missing_since, .. } = *self.volume_watch(wanted);
        let (Some(key), Some(target)) = (key, self.connected_target(wanted)) else { return Ok(()) };
        self.may_take(node)?;
        let cannot = |reason: &str| format!("cannot reserve volume {}: {reason}", wanted.mount.volume);
        let state = reservation::acquire(&target, key, self.may_reserve(node, missing_since))
            .map_err(|error| cannot(&error))?;
        match state {
            ReservationState::Refused(refusal) => Err(cannot(&refusal.to_string())),
            ReservationState::Missing => {
                self.volume_watch(wanted).note(wanted, state);
                Err(cannot("waiting for a new order from the leader; see `hactl status`"))
            }
            ReservationState::Held { .. } | ReservationState::Multipath | ReservationState::Unsupported => {
                self.volume_watch(wanted).note(wanted, state);
                Ok(())
            }
        }
    }

    /// Collects and starts the background checks of the volumes. Returns the time until the next are due.
    pub(crate) fn watch_volumes(&mut self, node: &NodeContext) -> Duration {
        let mounts = self.record.service.mounts.clone();
        let connected = Vec::from_iter(mounts.iter().filter_map(|it| Some((it, self.connected_target(it)?))));
        self.volume_watches.retain(|path, _| connected.iter().any(|(it, _)| it.mount.path == *path));
        for (wanted, target) in connected {
            if let Some(reason) = self.volume_watch(wanted).collect(wanted) {
                self.note_fenced(&reason);
                return Duration::ZERO;
            }
            match &target.volume {
                VolumeLocation::Rbd(image) => self.volume_watch(wanted).watch_image(node, wanted, image),
                // Until the volumes are mounted, `reserve` decides when the reservation is taken.
                VolumeLocation::Shared(_) if self.record.reached.is_none() => {}
                VolumeLocation::Shared(_) => self.watch_reservation(node, wanted, target),
            }
        }
        let idle = self.volume_watches.values().filter(|it| it.reading.is_none());
        let due = idle.filter_map(|it| it.reading_due?.checked_duration_since(Instant::now())).min();
        due.unwrap_or(TICK)
    }

    fn watch_reservation(&mut self, node: &NodeContext, wanted: &ServiceMount, target: StorageTarget) {
        let watch = self.volume_watch(wanted);
        let Some(key) = watch.key.filter(|_| watch.is_reading_due()) else { return };
        let (known, missing_since, is_wanted) =
            (watch.state, watch.missing_since, Arc::downgrade(&watch.is_wanted));
        let may_reserve = self.may_reserve(node, missing_since);
        let read = move || match known {
            Some(held @ ReservationState::Held { .. })
                if wait_while(&is_wanted, || reservation::is_held(&target, key) == Ok(true)) =>
            {
                Ok(held)
            }
            Some(_) | None => reservation::acquire(&target, key, may_reserve),
        };
        let task = Task::start(&node.exchange, "reservation", || read().map(StorageReading::Reservation));
        self.volume_watch(wanted).reading = Some(task);
    }

    fn note_fenced(&mut self, reason: &str) {
        self.volume_watches.clear();
        let record = &mut self.record;
        record.service = without_parts(&record.service);
        record.refusal = Some(format!("this node is fenced: {reason}"));
        (record.stage, record.trouble) = (HoldStage::Fenced { at: now() }, None);
        (self.failures, self.due, self.may_run) = (0, Instant::now(), false);
        self.failed_mount = None;
    }

    /// Undoes the take-over of a fenced node. The addresses go first, because a unit that waits for its storage may be slow to stop.
    pub(crate) fn give_up_fenced(&mut self, node: &NodeContext) -> Result<(), String> {
        self.announce(node, vec![]);
        let saved = self.commit(node);
        let removed = self.drop_surplus_addresses(node);
        self.drop_surplus_units(node)?;
        saved.and(removed).and_then(|()| self.drop_surplus_volumes(node))
    }
}
