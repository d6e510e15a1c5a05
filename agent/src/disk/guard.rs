//! Watches the mirror for as long as the system runs, and changes it as the leader says.

use super::boot_saver::BootSaver;
use super::comparer::Comparer;
use super::iscsi::{self, Initiator};
use super::layout::{Disk, SECTOR};
use super::local::LocalHalf;
use super::mirror::{Devices, Health, Table};
use super::mount_watcher::MountWatcher;
use super::rules::{self, Content, Label, Move};
use super::superblock::{self, Reset};
use super::talk::Leader;
use super::{Log, boot_files, put, udev};
use crate::watched::Watched;
use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};
use vocabulary::{
    Bytes, CopyStage, DiskAnswer, DiskChecks, DiskOrders, DiskReport, Epoch, Mirror, NodeId, VolumeId,
};

mod assembly;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A volume that answers nothing for so long counts as lost. Lower: a busy one costs the protection. Higher: writes wait longer.
const STALL: Duration = Duration::from_secs(2);
/// The same during a first copy, which starts again after a stall: there is no protection to lose yet, but hours of work.
const STALL_OF_FIRST_COPY: Duration = Duration::from_secs(10);
/// Between two reports while the copy is in sync, or not wanted. Each costs the leader a round trip to a quorum.
const STEADY: Duration = Duration::from_secs(10);
/// The same while it is behind or being copied.
const BUSY: Duration = Duration::from_secs(2);
/// Between two questions how to log in, while that fails. Each costs the leader some calls to the storage.
const LOGIN_AGAIN: Duration = Duration::from_secs(5);
/// After a stall, before the volume is tried again. Each try that fails pauses the writes.
const REJOIN_AFTER: Duration = Duration::from_secs(10);
/// Filling at full speed doubles the time to service. So it is slow until the write probe moves, or for so long.
const SLOW_FILL_MAX: Duration = Duration::from_secs(120);
const SPEED_LIMITS: [&str; 2] = ["/proc/sys/dev/raid/speed_limit_min", "/proc/sys/dev/raid/speed_limit_max"];

pub struct Guard {
    leader: Leader,
    initiator: Initiator,
    /// For which volume the leader was last asked how to log in, and when.
    login_asked: Option<(VolumeId, Instant)>,
    log: Log,
    node: NodeId,
    orders: DiskOrders,
    devices: Devices,
    /// `None` on a spare that has no disk to fill.
    local: Option<LocalHalf>,
    content: Content,
    /// What the volume had answered when nothing waited for it, or it last answered more.
    progress: (u64, Instant),
    /// Requests waited for the volume at the last look.
    was_busy: bool,
    /// When the volume last failed, until it takes a write again.
    failed: Option<Instant>,
    /// The speed limits to put back, and since when they are lowered.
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

    fn mark(&mut self, content: Content, is_detached: bool) -> io::Result<()> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        let label = Label { node: self.node.clone(), placed, content, is_detached };
        self.local.iter().try_for_each(|local| local.system.set_label(&label))?;
        self.content = content;
        Ok(())
    }

    /// The local disk, if it has the partition table.
    fn head(&self) -> Option<Disk> {
        self.local.as_ref().filter(|_| self.content != Content::Filling).map(|local| local.system.clone())
    }

    fn volume(&mut self) -> io::Result<Option<Disk>> {
        // An instance that was deleted and described again gets another volume.
        if self.login_asked.take_if(|(volume, _)| self.orders.volume.as_ref() != Some(volume)).is_some() {
            self.initiator.address = None;
        }
        let has_failed = self.initiator.address.is_none() || self.initiator.refusal.is_some();
        let is_due = self.login_asked.as_ref().is_none_or(|(_, at)| at.elapsed() >= LOGIN_AGAIN);
        // It may take seconds, so never while writes could be waiting for leave.
        if let Some(volume) =
            self.orders.volume.clone().filter(|_| has_failed && is_due && !self.is_attached())
        {
            let aimed = self.leader.login().and_then(|login| {
                udev::hide_volume(&iscsi::udev_path(&login.address)?)?;
                self.initiator.aim(login)
            });
            if let Err(error) = aimed {
                self.initiator.refusal = Some(error.to_string());
            }
            self.login_asked = Some((volume, Instant::now()));
        }
        // A spare saves the boot files again, with its own command line. Like the filling, that waits for the service.
        let address = self.initiator.address.clone().filter(|_| self.is_attached() && self.slowed.is_none());
        self.boot_saver.save_to(address, self.head());
        self.initiator.reach()
    }

    fn report(&self, mirror: Mirror, trouble: Option<String>) -> DiskReport {
        let (DiskOrders { epoch, version, .. }, size) =
            (self.orders.clone(), Bytes(self.devices.layout.sectors * SECTOR));
        let checks =
            DiskChecks { unprotected: self.mounts.unprotected(), comparison: self.comparer.comparison() };
        DiskReport { epoch, version, size, mirror, trouble, checks: Some(checks) }
    }

    /// Lets the system start, and watches for ever.
    ///
    /// # Errors
    /// A thread cannot be started, or the RAM disk cannot be told to go on.
    pub fn watch(
        mut self,
        watched: &Watched,
        is_shutting_down: impl Fn() -> bool,
    ) -> io::Result<std::convert::Infallible> {
        let (mut told, mut has_started): (Option<(DiskReport, Instant)>, _) = (None, false);
        loop {
            if !has_started && !self.is_resyncing() {
                self.start_system()?;
                has_started = true;
            }
            // An unprotected mount that the shutdown removes still has its data. From here on the mounts are unknown.
            if is_shutting_down() {
                self.mounts = MountWatcher::default();
            }
            let report = match self.step(watched) {
                Ok(None) => continue,
                Ok(Some(report)) => report,
                // Neither in sync nor able to go on alone, as far as anybody knows.
                Err(error) if self.is_attached() => {
                    self.report(Mirror::Filling { percent: 0 }, Some(error.to_string()))
                }
                Err(error) => self.report(Mirror::Detached, Some(error.to_string())),
            };
            let version = report.version;
            if told.as_ref().is_none_or(|(before, at)| is_due(&report, before, at.elapsed())) {
                self.tell(&report);
                told = Some((report, Instant::now()));
            }
            if self.orders.version == version {
                thread::sleep(LOOK_EVERY);
            }
        }
    }

    fn tell(&mut self, report: &DiskReport) {
        match self.leader.ask(Some(report)) {
            Ok(DiskAnswer::Runs(orders)) if orders.epoch == self.orders.epoch => {
                self.orders = orders;
                report.trouble.iter().for_each(|why| self.log.say(why));
            }
            Ok(DiskAnswer::Runs(_)) => {
                self.log.say("the instance was described anew; restart to protect its disk");
            }
            // Stopping a running system is the cluster's job.
            Ok(DiskAnswer::Waits(why) | DiskAnswer::Halts(why)) => {
                self.log.say(format_args!("no orders for the disk: {why}"));
            }
            Ok(DiskAnswer::Offers(_)) => {
                self.log.say("no orders for the disk: power the node off to offer it");
            }
            Err(error) if report.mirror == Mirror::Stalled => {
                self.log.say(format_args!("writes wait for the volume: {error}"));
            }
            Err(_) => {}
        }
    }

    fn is_attached(&self) -> bool {
        self.devices.table.is_some_and(Table::has_volume)
    }

    /// Looks, and obeys or reports.
    fn step(&mut self, watched: &Watched) -> io::Result<Option<DiskReport>> {
        if let Some((limits, _)) =
            self.slowed.take_if(|(_, at)| watched.has_written() || at.elapsed() >= SLOW_FILL_MAX)
        {
            SPEED_LIMITS.into_iter().zip(limits).try_for_each(|(file, limit)| put(file, limit))?;
        }
        // Whatever is wrong with open-iscsi, the guard must still be able to go on alone.
        let volume = self.volume().unwrap_or_else(|error| {
            self.initiator.refusal = Some(error.to_string());
            None
        });
        if !self.is_attached() {
            excuse(watched, false);
        }
        let (mirror, trouble) = match (&volume, self.is_attached()) {
            (_, true) => self.look(volume.as_ref(), watched)?,
            (Some(volume), false) => self.readiness(volume),
            (None, false) => {
                (Mirror::Detached, self.orders.volume.as_ref().map(|_| self.initiator.why_not()))
            }
        };
        // Also if it answers something by the time that leave is given: reads succeed on a volume that refuses writes.
        if mirror == Mirror::Stalled {
            self.failed = Some(Instant::now());
        }
        match (rules::next_move(self.orders.stage, mirror), volume) {
            (Some(Move::Detach), _) => {
                excuse(watched, true);
                self.boot_saver.detach();
                self.comparer.interrupt();
                match self.head().filter(|_| self.content == Content::Mirrored) {
                    Some(local) => self.devices.track(&local, mirror == Mirror::Stalled)?,
                    None => self.devices.switch(Table::Local)?,
                }
                self.mark(self.content, true)?;
                self.log.say("writes go to the local disk alone");
            }
            (Some(Move::Attach), Some(volume)) => {
                self.attach(&volume).inspect_err(|_| self.failed = Some(Instant::now()))?;
                self.log.say("writes go to the volume too");
            }
            (Some(Move::Attach) | None, _) => return Ok(Some(self.report(mirror, trouble))),
        }
        self.progress.1 = Instant::now();
        Ok(None)
    }

    /// Catching up destroys the state that the volume has, so it does not begin on one that still refuses writes.
    fn readiness(&mut self, volume: &Disk) -> (Mirror, Option<String>) {
        let room = volume.sectors().and_then(boot_files::area);
        if !volume.has_small_sectors() || room.is_ok_and(|room| room < self.devices.layout.sectors) {
            let why = "the volume is smaller than the disks, or has blocks larger than 512 bytes; end the protection and enable it anew";
            return (Mirror::Detached, Some(why.to_owned()));
        }
        if self.failed.map_or_else(|| volume.is_read_only(), |at| at.elapsed() >= REJOIN_AFTER) {
            self.failed =
                volume.try_writing().map_err(|error| self.log.say(error)).is_err().then(Instant::now);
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
        let is_tracked = self.content == Content::Mirrored;
        // Of a volume that was never whole, the bitmap says nothing.
        if is_tracked && self.orders.was_whole {
            superblock::reset(volume, &[Reset::PartialCopy])?;
            return self.devices.switch(Table::Both);
        }
        self.local
            .iter()
            .filter(|_| !is_tracked)
            .map(|local| &local.system)
            .chain([volume])
            .try_for_each(Disk::forget_mirror)?;
        self.devices.switch(Table::ToVolume)
    }

    /// Records that the halves have come into sync.
    fn complete(&mut self, volume: &Disk) -> io::Result<()> {
        if let Some(local) = self.local.as_ref().filter(|_| self.content == Content::Filling) {
            self.devices.move_head(volume, &local.system)?;
        }
        if self.content == Content::Mirrored { Ok(()) } else { self.mark(Content::Mirrored, false) }
    }

    /// At a mirror that has the volume.
    fn look(&mut self, volume: Option<&Disk>, watched: &Watched) -> io::Result<(Mirror, Option<String>)> {
        let (waiting, answered) = self.devices.traffic()?;
        if waiting == 0 || answered != self.progress.0 {
            self.progress = (answered, Instant::now());
        }
        let stall = if self.content == Content::Own { STALL_OF_FIRST_COPY } else { STALL };
        let is_lost = volume.is_none() || self.progress.1.elapsed() >= stall;
        // A volume that is only slow delays writes too, for as long as the queue before it is.
        let is_slow = std::mem::replace(&mut self.was_busy, waiting > 0) && waiting > 0;
        excuse(watched, is_lost || is_slow);
        if let Some(Err(error)) = volume.filter(|_| is_lost).map(|volume| self.devices.use_volume(volume)) {
            self.log.say(error);
        }
        let needs_volume = |why: &str| {
            let waits = is_lost.then(|| format!("writes wait, because the volume does not answer and {why}"));
            waits.unwrap_or_else(|| why.to_owned())
        };
        if self.local.is_none() {
            let size = Bytes(self.devices.layout.sectors * SECTOR);
            let why = format!(
                "the node has no blank disks for {size}; zero the first MiB of enough of them, and restart"
            );
            return Ok((Mirror::Filling { percent: 0 }, Some(needs_volume(&why))));
        }
        let (health, scrub) = Devices::status()?;
        if let (Health::InSync, Some(volume), false) = (health, volume, is_lost) {
            self.complete(volume)?;
        }
        let is_whole = self.orders.stage == CopyStage::Whole;
        match health {
            // The kernel refuses while it ends another scrub; the next look asks again.
            Health::InSync if is_whole => match self.comparer.step(self.orders.verify, scrub, Devices::scrub)
            {
                Err(error) if error.kind() != io::ErrorKind::ResourceBusy => self.log.say(error),
                Ok(()) | Err(_) => {}
            },
            Health::InSync | Health::Resyncing => {}
            Health::VolumeBehind { .. }
            | Health::LocalBehind { .. }
            | Health::LocalFailed
            | Health::VolumeFailed => self.comparer.interrupt(),
        }
        Ok(match (health, self.content) {
            (Health::LocalFailed, _) => {
                (Mirror::Filling { percent: 0 }, Some(needs_volume("the disk has failed; drain the node")))
            }
            (Health::LocalBehind { percent }, _) => {
                (Mirror::Filling { percent }, is_lost.then(|| needs_volume("the disk is not filled yet")))
            }
            (_, Content::Filling) => (Mirror::Filling { percent: 0 }, None),
            // It failed while the table was being switched, when nothing waits for it.
            (Health::VolumeFailed, _) => {
                excuse(watched, true);
                Devices::freeze().map(|()| (Mirror::Stalled, None))?
            }
            _ if is_lost => (Mirror::Stalled, None),
            (Health::VolumeBehind { percent }, _) => (Mirror::Copying { percent }, None),
            (Health::InSync | Health::Resyncing, _) if is_whole => {
                (Mirror::InSync, self.boot_saver.failure())
            }
            (Health::InSync, _) if self.boot_saver.is_current() => (Mirror::InSync, None),
            (Health::InSync | Health::Resyncing, _) => {
                (Mirror::Copying { percent: 99 }, self.boot_saver.obstacle())
            }
        })
    }
}

fn is_due(report: &DiskReport, before: &DiskReport, since: Duration) -> bool {
    let gist = |it: &DiskReport| {
        let DiskChecks { unprotected, comparison } = it.checks.clone().unwrap_or_default();
        let comparison = comparison.map(|(id, state)| (id, std::mem::discriminant(&state)));
        (it.version, std::mem::discriminant(&it.mirror), it.trouble.clone(), unprotected, comparison)
    };
    let is_steady = report.mirror == Mirror::InSync || report.version.0 == 0;
    report.mirror == Mirror::Stalled
        || gist(report) != gist(before)
        || since >= if is_steady { STEADY } else { BUSY }
}

/// A pause for the storage, or a service that has not started yet, must not make the node look dead.
fn excuse(watched: &Watched, is_paused: bool) {
    watched.excuse_writes(is_paused || !watched.has_written());
}
