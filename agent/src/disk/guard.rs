//! Monitors the mirror while the system runs, and applies the leader's orders to it.

use super::client::LeaderClient;
use super::device::iscsi::{self, Initiator};
use super::device::layout::{Disk, SECTOR};
use super::device::local::LocalHalf;
use super::device::mirror::{MirrorDevices, MirrorHealth, MirrorTable};
use super::device::superblock::{self, SuperblockReset};
use super::rules::{self, DiskContent, DiskLabel, MirrorAction};
use super::{KernelLog, boot_files, put, udev};
use crate::node::watched::WatchedFiles;
use boot_saver::BootSaver;
use comparer::Comparer;
use mount_watcher::MountWatcher;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{io, thread};
use vocabulary::{
    BootId, Bytes, CopyStage, DiskChecks, DiskOrders, DiskReport, DiskResponse, Epoch, Mirror, NodeId,
    VolumeId,
};

mod assembly;
pub(crate) mod boot_saver;
pub(crate) mod comparer;
pub(crate) mod mount_watcher;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// A volume that completes no request for this long counts as lost. Lower: a busy volume is dropped from the mirror. Higher: writes
/// wait longer.
const STALL: Duration = Duration::from_secs(2);
/// The stall limit during the first copy. It is longer because a stall restarts hours of copying, and nothing is protected yet.
const STALL_OF_FIRST_COPY: Duration = Duration::from_secs(10);
/// Report interval while the copy is in sync or not wanted. Each report costs the leader a round trip to a quorum.
const STEADY: Duration = Duration::from_secs(10);
/// Report interval while the copy is behind or being copied.
const BUSY: Duration = Duration::from_secs(2);
/// Interval between login requests to the leader while logins fail. Each costs the leader some calls to the storage.
const LOGIN_AGAIN: Duration = Duration::from_secs(5);
/// Delay before a stalled volume is retried. Each failed retry pauses the writes.
const REJOIN_AFTER: Duration = Duration::from_secs(10);
/// A spare throttles the filling of its local disk until the write probe changes, but for at most this long. Filling at full speed doubles
/// the time until the service runs.
const SLOW_FILL_MAX: Duration = Duration::from_secs(120);
const SPEED_LIMITS: [&str; 2] = ["/proc/sys/dev/raid/speed_limit_min", "/proc/sys/dev/raid/speed_limit_max"];

pub struct Guard {
    leader: LeaderClient,
    initiator: Initiator,
    /// The volume and time of the last login request to the leader.
    login_requested: Option<(VolumeId, Instant)>,
    log: KernelLog,
    node: NodeId,
    boot: BootId,
    orders: DiskOrders,
    devices: MirrorDevices,
    /// `None` on a spare that has no disk to fill.
    local: Option<LocalHalf>,
    content: DiskContent,
    /// The volume's completion counter, and when it last changed or the volume was idle.
    progress: (u64, Instant),
    /// Whether requests were waiting for the volume at the last poll.
    was_busy: bool,
    /// When the volume last failed. Cleared once it accepts a write.
    failed: Option<Instant>,
    /// The original speed limits to restore, and when they were lowered.
    slowed: Option<([String; 2], Instant)>,
    boot_saver: BootSaver,
    comparer: Comparer,
    mounts: MountWatcher,
    expendable: Vec<PathBuf>,
}

impl Guard {
    pub fn epoch(&self) -> Epoch {
        self.orders.epoch
    }

    fn mark(&mut self, content: DiskContent, is_detached: bool) -> io::Result<()> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        let label = DiskLabel { node: self.node.clone(), placed, content, is_detached };
        self.local.iter().try_for_each(|local| local.system.set_label(&label))?;
        self.content = content;
        Ok(())
    }

    /// The local disk, if it has the partition table.
    fn head(&self) -> Option<Disk> {
        self.local.as_ref().filter(|_| self.content != DiskContent::Filling).map(|local| local.system.clone())
    }

    fn volume(&mut self) -> io::Result<Option<Disk>> {
        // An instance that was deleted and added again gets a new volume.
        if self.login_requested.take_if(|(volume, _)| self.orders.volume.as_ref() != Some(volume)).is_some() {
            self.initiator.address = None;
        }
        let has_failed = self.initiator.address.is_none() || self.initiator.refusal.is_some();
        let is_due = self.login_requested.as_ref().is_none_or(|(_, at)| at.elapsed() >= LOGIN_AGAIN);
        // Requesting a login may take seconds, so never do it while writes could be waiting for the leader's permission to detach.
        if let Some(volume) =
            self.orders.volume.clone().filter(|_| has_failed && is_due && !self.is_attached())
        {
            let configured = self.leader.login().and_then(|login| {
                udev::hide_volume(&iscsi::udev_path(&login.address)?)?;
                self.initiator.set_target(login)
            });
            if let Err(error) = configured {
                self.initiator.refusal = Some(error.to_string());
            }
            self.login_requested = Some((volume, Instant::now()));
        }
        // A spare saves the boot files again, with its own command line. Defer that, like the full-speed disk fill, until the service runs.
        let address = self.initiator.address.clone().filter(|_| self.is_attached() && self.slowed.is_none());
        self.boot_saver.save_to(address, self.head());
        self.initiator.reach()
    }

    fn report(&self, mirror: Mirror, trouble: Option<String>) -> DiskReport {
        let (DiskOrders { epoch, version, .. }, size) =
            (self.orders.clone(), Bytes(self.devices.layout.sectors * SECTOR));
        let checks = DiskChecks {
            unprotected: self.mounts.unprotected(),
            comparison: self.comparer.comparison(),
            boot: Some(self.boot),
        };
        DiskReport { epoch, version, size, mirror, trouble, checks: Some(checks) }
    }

    /// Lets the system boot, then monitors the mirror forever.
    ///
    /// # Errors
    /// A thread cannot be started, or the RAM disk cannot be signalled to continue.
    pub fn watch(
        mut self,
        watched: &WatchedFiles,
        is_shutting_down: impl Fn() -> bool,
    ) -> io::Result<std::convert::Infallible> {
        let (mut last_report, mut has_started): (Option<(DiskReport, Instant)>, _) = (None, false);
        loop {
            if !has_started && !self.is_resyncing() {
                self.start_system()?;
                has_started = true;
            }
            // Report the mounts as unknown during shutdown: an unmounted file system would vanish from the report, but its data is still
            // unprotected.
            if is_shutting_down() {
                self.mounts = MountWatcher::default();
            }
            let report = match self.step(watched) {
                Ok(None) => continue,
                Ok(Some(report)) => report,
                // Report `Filling`: it is unknown whether the mirror is in sync, and whether it could continue without the volume.
                Err(error) if self.is_attached() => {
                    self.report(Mirror::Filling { percent: 0 }, Some(error.to_string()))
                }
                Err(error) => self.report(Mirror::Detached, Some(error.to_string())),
            };
            let version = report.version;
            if last_report.as_ref().is_none_or(|(before, at)| is_due(&report, before, at.elapsed())) {
                self.send_report(&report);
                last_report = Some((report, Instant::now()));
            }
            if self.orders.version == version {
                thread::sleep(POLL_EVERY);
            }
        }
    }

    fn send_report(&mut self, report: &DiskReport) {
        match self.leader.request_orders(Some(report)) {
            Ok(DiskResponse::Runs(orders)) if orders.epoch == self.orders.epoch => {
                self.orders = orders;
                report.trouble.iter().for_each(|reason| self.log.print(reason));
            }
            Ok(DiskResponse::Runs(_)) => {
                self.log.print("the instance was added again; restart to protect its disk");
            }
            // Only log the reason: stopping a running system is the cluster's job.
            Ok(DiskResponse::Waits(reason) | DiskResponse::Halts(reason)) => {
                self.log.print(format_args!("no orders for the disk: {reason}"));
            }
            Ok(DiskResponse::Offers(_)) => {
                self.log.print("no orders for the disk: power the node off to offer it");
            }
            Err(error) if report.mirror == Mirror::Stalled => {
                self.log.print(format_args!("writes wait for the volume: {error}"));
            }
            Err(_) => {}
        }
    }

    fn is_attached(&self) -> bool {
        self.devices.table.is_some_and(MirrorTable::has_volume)
    }

    /// Reads the mirror's state, then either applies the next change or returns a report.
    fn step(&mut self, watched: &WatchedFiles) -> io::Result<Option<DiskReport>> {
        if let Some((limits, _)) =
            self.slowed.take_if(|(_, at)| watched.has_written() || at.elapsed() >= SLOW_FILL_MAX)
        {
            SPEED_LIMITS.into_iter().zip(limits).try_for_each(|(file, limit)| put(file, limit))?;
        }
        // The guard must be able to detach the volume even if open-iscsi is broken.
        let volume = self.volume().unwrap_or_else(|error| {
            self.initiator.refusal = Some(error.to_string());
            None
        });
        if !self.is_attached() {
            suspend_write_age(watched, false);
        }
        let (mirror, trouble) = match (&volume, self.is_attached()) {
            (_, true) => self.inspect(volume.as_ref(), watched)?,
            (Some(volume), false) => self.readiness(volume),
            (None, false) => {
                (Mirror::Detached, self.orders.volume.as_ref().map(|_| self.initiator.unreachable_reason()))
            }
        };
        // Record the failure even if the volume responds again before the leader permits the detach: reads succeed on a volume that
        // refuses writes.
        if mirror == Mirror::Stalled {
            self.failed = Some(Instant::now());
        }
        match (rules::next_action(self.orders.stage, mirror), volume) {
            (Some(MirrorAction::Detach), _) => {
                suspend_write_age(watched, true);
                self.boot_saver.detach();
                self.comparer.interrupt();
                match self.head().filter(|_| self.content == DiskContent::Mirrored) {
                    Some(local) => self.devices.track(&local, mirror == Mirror::Stalled)?,
                    None => self.devices.switch(MirrorTable::Local)?,
                }
                self.mark(self.content, true)?;
                self.log.print("writes go to the local disk alone");
            }
            (Some(MirrorAction::Attach), Some(volume)) => {
                self.attach(&volume).inspect_err(|_| self.failed = Some(Instant::now()))?;
                self.log.print("writes go to the volume too");
            }
            (Some(MirrorAction::Attach) | None, _) => return Ok(Some(self.report(mirror, trouble))),
        }
        self.progress.1 = Instant::now();
        Ok(None)
    }

    /// Checks whether the volume can be attached. A resync destroys the volume's consistent state, so the volume must first be known to
    /// accept writes.
    fn readiness(&mut self, volume: &Disk) -> (Mirror, Option<String>) {
        let room = volume.sectors().and_then(boot_files::area);
        if !volume.has_small_sectors() || room.is_ok_and(|room| room < self.devices.layout.sectors) {
            let reason = "the volume is smaller than the disks, or has blocks larger than 512 bytes; end the protection and enable it again";
            return (Mirror::Detached, Some(reason.to_owned()));
        }
        if self.failed.map_or_else(|| volume.is_read_only(), |at| at.elapsed() >= REJOIN_AFTER) {
            self.failed =
                volume.try_writing().map_err(|error| self.log.print(error)).is_err().then(Instant::now);
        }
        match self.failed {
            None => (Mirror::Ready, None),
            Some(_) => {
                (Mirror::Detached, Some("the volume does not take writes; check the storage".to_owned()))
            }
        }
    }

    fn attach(&mut self, volume: &Disk) -> io::Result<()> {
        self.devices.use_volume(volume)?;
        self.mark(self.content, false)?;
        let is_tracked = self.content == DiskContent::Mirrored;
        // Copy only the regions marked in the bitmap if possible. The bitmap is meaningless for a volume that never held a complete copy.
        if is_tracked && self.orders.was_whole {
            superblock::reset(volume, &[SuperblockReset::PartialCopy])?;
            return self.devices.switch(MirrorTable::Both);
        }
        self.local
            .iter()
            .filter(|_| !is_tracked)
            .map(|local| &local.system)
            .chain([volume])
            .try_for_each(Disk::forget_mirror)?;
        self.devices.switch(MirrorTable::ToVolume)
    }

    /// Records that the halves have come into sync.
    fn complete(&mut self, volume: &Disk) -> io::Result<()> {
        if let Some(local) = self.local.as_ref().filter(|_| self.content == DiskContent::Filling) {
            self.devices.move_head(volume, &local.system)?;
        }
        if self.content == DiskContent::Mirrored { Ok(()) } else { self.mark(DiskContent::Mirrored, false) }
    }

    /// Reads the state of a mirror that includes the volume.
    fn inspect(
        &mut self,
        volume: Option<&Disk>,
        watched: &WatchedFiles,
    ) -> io::Result<(Mirror, Option<String>)> {
        let (waiting, completed) = self.devices.traffic()?;
        if waiting == 0 || completed != self.progress.0 {
            self.progress = (completed, Instant::now());
        }
        let stall = if self.content == DiskContent::Own { STALL_OF_FIRST_COPY } else { STALL };
        let is_lost = volume.is_none() || self.progress.1.elapsed() >= stall;
        // A volume that is merely slow also delays writes, for as long as requests are queued for it.
        let is_slow = std::mem::replace(&mut self.was_busy, waiting > 0) && waiting > 0;
        suspend_write_age(watched, is_lost || is_slow);
        if let Some(Err(error)) = volume.filter(|_| is_lost).map(|volume| self.devices.use_volume(volume)) {
            self.log.print(error);
        }
        let needs_volume = |reason: &str| {
            let waits =
                is_lost.then(|| format!("writes wait, because the volume does not answer and {reason}"));
            waits.unwrap_or_else(|| reason.to_owned())
        };
        if self.local.is_none() {
            let size = Bytes(self.devices.layout.sectors * SECTOR);
            let reason = format!(
                "the node has no blank disks for {size}; zero the first MiB of enough of them, and restart"
            );
            return Ok((Mirror::Filling { percent: 0 }, Some(needs_volume(&reason))));
        }
        let (health, scrub) = MirrorDevices::status()?;
        if let (MirrorHealth::InSync, Some(volume), false) = (health, volume, is_lost) {
            self.complete(volume)?;
        }
        let is_whole = self.orders.stage == CopyStage::Whole;
        match health {
            // Ignore "busy": the kernel refuses a new scrub while it finishes another, and the next poll retries.
            MirrorHealth::InSync if is_whole => {
                match self.comparer.step(self.orders.verify, scrub, MirrorDevices::scrub) {
                    Err(error) if error.kind() != io::ErrorKind::ResourceBusy => self.log.print(error),
                    Ok(()) | Err(_) => {}
                }
            }
            MirrorHealth::InSync | MirrorHealth::Resyncing => {}
            MirrorHealth::VolumeBehind { .. }
            | MirrorHealth::LocalBehind { .. }
            | MirrorHealth::LocalFailed
            | MirrorHealth::VolumeFailed => self.comparer.interrupt(),
        }
        Ok(match (health, self.content) {
            (MirrorHealth::LocalFailed, _) => {
                (Mirror::Filling { percent: 0 }, Some(needs_volume("the disk has failed; drain the node")))
            }
            (MirrorHealth::LocalBehind { percent }, _) => {
                (Mirror::Filling { percent }, is_lost.then(|| needs_volume("the disk is not filled yet")))
            }
            (_, DiskContent::Filling) => (Mirror::Filling { percent: 0 }, None),
            // The volume failed during a table switch, when writes do not wait for it.
            (MirrorHealth::VolumeFailed, _) => {
                suspend_write_age(watched, true);
                MirrorDevices::freeze().map(|()| (Mirror::Stalled, None))?
            }
            _ if is_lost => (Mirror::Stalled, None),
            (MirrorHealth::VolumeBehind { percent }, _) => (Mirror::Copying { percent }, None),
            (MirrorHealth::InSync | MirrorHealth::Resyncing, _) if is_whole => {
                (Mirror::InSync, self.boot_saver.failure())
            }
            (MirrorHealth::InSync, _) if self.boot_saver.is_current() => (Mirror::InSync, None),
            (MirrorHealth::InSync | MirrorHealth::Resyncing, _) => {
                (Mirror::Copying { percent: 99 }, self.boot_saver.obstacle())
            }
        })
    }
}

fn is_due(report: &DiskReport, before: &DiskReport, since: Duration) -> bool {
    let summary = |it: &DiskReport| {
        let DiskChecks { unprotected, comparison, boot: _ } = it.checks.clone().unwrap_or_default();
        let comparison = comparison.map(|(id, state)| (id, std::mem::discriminant(&state)));
        (it.version, std::mem::discriminant(&it.mirror), it.trouble.clone(), unprotected, comparison)
    };
    let is_steady = report.mirror == Mirror::InSync || report.version.0 == 0;
    report.mirror == Mirror::Stalled
        || summary(report) != summary(before)
        || since >= if is_steady { STEADY } else { BUSY }
}

/// Suspends the write age while writes wait for the storage or the service has not written yet, so that the node does not look dead.
fn suspend_write_age(watched: &WatchedFiles, is_paused: bool) {
    watched.suspend_write_age(is_paused || !watched.has_written());
}
