//! Builds the mirror as the leader says, and then watches it for as long as the system runs.

use super::boot_saver::BootSaver;
use super::iscsi::Initiator;
use super::layout::{DATA, Disk, Layout, METADATA, SECTOR};
use super::mirror::{Devices, Health, Table};
use super::rules::{self, Content, Freshness, Label, Move, Start};
use super::start::{READY, SYSTEM, Settled, has_argument};
use super::talk::Leader;
use super::{Log, label, offer, put, superblock, text};
use crate::watched::Watched;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};
use vocabulary::{Bytes, CopyStage, DiskAnswer, DiskOrders, DiskReport, Epoch, Mirror, NodeId, VolumeId};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Before something that has failed is tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// A volume that answers nothing for so long counts as lost. Lower: a busy one costs the protection. Higher: writes wait longer.
const STALL: Duration = Duration::from_secs(2);
/// Between two reports while the copy is in sync, or not wanted. Each costs the leader a round trip to a quorum.
const STEADY: Duration = Duration::from_secs(10);
/// The same while it is behind or being copied.
const BUSY: Duration = Duration::from_secs(2);
/// How long a start waits for the volume before it says so.
const VOLUME_WAIT: Duration = Duration::from_secs(10);
/// Between two questions how to log in, while that fails. Each costs the leader some calls to the storage.
const LOGIN_AGAIN: Duration = Duration::from_secs(5);
/// After a stall, before the volume is tried again. Each try that fails pauses the writes.
const REJOIN_AFTER: Duration = Duration::from_secs(10);
/// Filling at full speed doubles the time to service. So it is slow until the write probe moves, or for so long.
const SLOW_FILL_MAX: Duration = Duration::from_secs(120);
/// In KiB/s. The kernel copies as fast as the lower limit says, whatever the upper one is.
const SLOW_FILL: &str = "100";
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
    local: Option<Disk>,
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
}

impl Guard {
    /// Returns once the disk may be mounted. A node that has no instance is switched off.
    ///
    /// # Errors
    /// open-iscsi cannot be configured. Whatever else fails is tried again.
    pub fn assemble(settled: &Settled) -> io::Result<Guard> {
        let (config, mut log) = (&settled.config, Log::default());
        let mut leader = Leader::new(config.boot_services.clone(), config.node.clone(), config.key.clone());
        let orders = wait_for_orders(&mut leader, None, &mut log);
        let mut guard = Guard {
            leader,
            initiator: Initiator::configure(&settled.disk)?,
            login_asked: None,
            log,
            node: config.node.clone(),
            orders,
            devices: Devices::new(Layout { sectors: 0, partitions: vec![] }),
            local: None,
            content: Content::Filling,
            progress: (0, Instant::now()),
            was_busy: false,
            failed: None,
            slowed: None,
            boot_saver: BootSaver::new(settled.inherited.is_some()),
        };
        while guard.devices.table.is_none() {
            let report = guard.try_to_assemble(settled.inherited.as_ref()).unwrap_or_else(|error| {
                guard.log.say(format_args!("{error}; waiting"));
                thread::sleep(PAUSE);
                None
            });
            if guard.devices.table.is_none() {
                let report = report.map(|mirror| guard.report(mirror, None));
                guard.orders = wait_for_orders(&mut guard.leader, report.as_ref(), &mut guard.log);
                thread::sleep(LOOK_EVERY);
            }
        }
        let DiskOrders { instance, epoch, .. } = &guard.orders;
        put(format!("{SYSTEM}/run/ha-agent/epoch"), format!("{}\n", epoch.0))?;
        let source =
            if guard.content == Content::Filling { "the copy of its disk" } else { "its local disk" };
        guard.log.say(format_args!("starting {instance} in {epoch} from {source}"));
        writeln!(io::stdout(), "{READY}")?;
        Ok(guard)
    }

    pub fn epoch(&self) -> Epoch {
        self.orders.epoch
    }

    /// Builds the mirror, or gives what the leader has to be told first.
    fn try_to_assemble(&mut self, inherited: Option<&Layout>) -> io::Result<Option<Mirror>> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        // A disk that was moved to this machine says nothing about it.
        let own = Disk::labelled().filter(|(_, label)| label.node == self.node);
        let (disk, label) = own.max_by_key(|(_, label)| label.placed == placed).unzip();
        let layout = match (inherited, &disk) {
            (Some(layout), _) if layout.sectors > DATA => layout.clone(),
            (_, Some(disk)) => disk.layout()?,
            (_, None) => return Err(io::Error::other(format!("no disk here is enabled for {}", self.node))),
        };
        (self.local, self.devices.layout) = (disk, layout);
        let freshness = self.freshness(label.as_ref())?;
        let table = match rules::start(&self.orders, label.as_ref(), freshness, inherited.is_some()) {
            Start::AwaitVolume => {
                let why = self.initiator.why_not();
                return Err(io::Error::other(format!(
                    "{why}, and may have writes that this disk lacks (to give them up, boot with ha.disk=alone)"
                )));
            }
            Start::Refuse(why) => return Err(io::Error::other(why)),
            Start::Report(mirror) => return Ok(Some(mirror)),
            Start::Alone(content) => {
                self.mark(content, true)?;
                if content == Content::Own { Table::Local } else { Table::Tracking }
            }
            Start::Mirrored => {
                let Some(volume) = self.wait_for_volume()? else { return Ok(Some(Mirror::Stalled)) };
                self.devices.use_volume(&volume)?;
                self.mark(Content::Mirrored, false)?;
                Table::Both
            }
            Start::Fill => self.prepare_to_fill()?,
        };
        self.local.iter().try_for_each(|disk| self.devices.use_local(disk))?;
        self.devices.switch(table)?;
        if table == Table::Both && Devices::health().is_ok_and(|health| health == Health::VolumeFailed) {
            Devices::freeze()?;
        }
        Ok(None)
    }

    fn freshness(&mut self, label: Option<&Label>) -> io::Result<Freshness> {
        let may_be_stale = label.is_some_and(|label| rules::may_be_stale(&self.orders, label));
        let Some(local) = self.local.clone().filter(|_| may_be_stale) else { return Ok(Freshness::Current) };
        match self.wait_for_volume()? {
            Some(volume) => superblock::freshness(&local, &volume),
            None if has_argument("ha.disk=alone")? => Ok(Freshness::Approved),
            None => Ok(Freshness::Unknown),
        }
    }

    fn prepare_to_fill(&mut self) -> io::Result<Table> {
        let volume = self.wait_for_volume()?.ok_or_else(|| io::Error::other(self.initiator.why_not()))?;
        self.devices.use_volume(&volume)?;
        let needed = self.devices.layout.sectors;
        let fits = |disk: &Disk| disk.has_small_sectors() && disk.sectors().is_ok_and(|has| has >= needed);
        let blank = Disk::local()
            .filter(|disk| fits(disk) && label::is_zero(&disk.node(), 0..DATA).is_ok_and(|is| is));
        self.local = self.local.take().filter(fits).or_else(|| blank.min_by_key(|disk| disk.sectors().ok()));
        self.mark(Content::Filling, false)?;
        let Some(disk) = &self.local else { return Ok(Table::Volume) };
        // Without the boot code: started by its firmware, the disk would claim to be the node that it came from.
        let mut head = label::read(&volume.node(), 0..METADATA)?;
        head.iter_mut().take(440).for_each(|byte| *byte = 0);
        label::write(&disk.node(), 0, &head)?;
        // An old disk's superblock may count as newer than the volume's.
        disk.forget_mirror()?;
        volume.forget_mirror()?;
        if self.slowed.is_none() {
            let [min, max] = SPEED_LIMITS.map(text);
            self.slowed = Some(([min?, max?], Instant::now()));
        }
        SPEED_LIMITS.into_iter().try_for_each(|file| put(file, SLOW_FILL)).map(|()| Table::ToLocal)
    }

    fn mark(&mut self, content: Content, is_detached: bool) -> io::Result<()> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        let label = Label { node: self.node.clone(), placed, content, is_detached };
        self.local.iter().try_for_each(|disk| disk.set_label(&label))?;
        self.content = content;
        Ok(())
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
            if let Err(error) = self.leader.login().and_then(|login| self.initiator.aim(login)) {
                self.initiator.refusal = Some(error.to_string());
            }
            self.login_asked = Some((volume, Instant::now()));
        }
        // A spare saves the boot files again, with its own command line. Like the filling, that waits for the service.
        self.boot_saver
            .save_to(self.initiator.address.clone().filter(|_| self.is_attached() && self.slowed.is_none()));
        self.initiator.reach()
    }

    fn wait_for_volume(&mut self) -> io::Result<Option<Disk>> {
        let mut began = None;
        loop {
            match self.volume()? {
                None if began.get_or_insert_with(Instant::now).elapsed() < VOLUME_WAIT => {
                    thread::sleep(LOOK_EVERY / 5);
                }
                volume => return Ok(volume),
            }
        }
    }

    fn report(&self, mirror: Mirror, trouble: Option<String>) -> DiskReport {
        let (DiskOrders { epoch, version, .. }, size) =
            (self.orders.clone(), Bytes(self.devices.layout.sectors * SECTOR));
        DiskReport { epoch, version, size, mirror, trouble }
    }

    /// Watches for ever.
    ///
    /// # Errors
    /// Its second thread cannot be started.
    pub fn watch(mut self, watched: &Watched) -> io::Result<std::convert::Infallible> {
        let head = self.local.as_ref().filter(|_| self.content != Content::Filling).map(Disk::node);
        self.boot_saver.start(head, self.devices.layout.clone())?;
        let mut told: Option<(DiskReport, Instant)> = None;
        loop {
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
                self.devices.switch(if self.content == Content::Own {
                    Table::Local
                } else {
                    Table::Tracking
                })?;
                self.mark(self.content, true)?;
                self.log.say("writes go to the local disk alone");
            }
            (Some(Move::Attach), Some(volume)) => {
                self.attach(&volume)?;
                self.log.say("writes go to the volume too");
            }
            (Some(Move::Attach) | None, _) => return Ok(Some(self.report(mirror, trouble))),
        }
        self.progress.1 = Instant::now();
        Ok(None)
    }

    /// Catching up destroys the state that the volume has, so it does not begin on one that still refuses writes.
    fn readiness(&mut self, volume: &Disk) -> (Mirror, Option<String>) {
        if self.failed.is_some_and(|at| at.elapsed() >= REJOIN_AFTER) {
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
            return self.devices.switch(Table::Both);
        }
        self.local.iter().filter(|_| !is_tracked).chain([volume]).try_for_each(Disk::forget_mirror)?;
        self.devices.switch(Table::ToVolume)
    }

    /// At a mirror that has the volume.
    fn look(&mut self, volume: Option<&Disk>, watched: &Watched) -> io::Result<(Mirror, Option<String>)> {
        let (waiting, answered) = self.devices.traffic()?;
        if waiting == 0 || answered != self.progress.0 {
            self.progress = (answered, Instant::now());
        }
        let is_lost = volume.is_none() || self.progress.1.elapsed() >= STALL;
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
            let why = format!("the node has no blank disk of {size}; zero the first MiB of one, and restart");
            return Ok((Mirror::Filling { percent: 0 }, Some(needs_volume(&why))));
        }
        let health = Devices::health()?;
        if health == Health::InSync && self.content != Content::Mirrored {
            self.mark(Content::Mirrored, false)?;
        }
        let is_whole = self.orders.stage == CopyStage::Whole;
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
    let gist = |it: &DiskReport| (it.version, std::mem::discriminant(&it.mirror), it.trouble.clone());
    let is_steady = report.mirror == Mirror::InSync || report.version.0 == 0;
    report.mirror == Mirror::Stalled
        || gist(report) != gist(before)
        || since >= if is_steady { STEADY } else { BUSY }
}

/// A pause for the storage, or a service that has not started yet, must not make the node look dead.
fn excuse(watched: &Watched, is_paused: bool) {
    watched.excuse_writes(is_paused || !watched.has_written());
}

/// Asks until this node has an instance, and switches it off if it has none.
fn wait_for_orders(leader: &mut Leader, report: Option<&DiskReport>, log: &mut Log) -> DiskOrders {
    loop {
        match leader.ask(report) {
            Ok(DiskAnswer::Runs(orders)) => return orders,
            Ok(DiskAnswer::Halts(why)) => {
                log.say(format_args!("powering off: {why}, so its disk must not start"));
                log.say(format_args!("cannot power off: {}", crate::kexec::power_off()));
            }
            Ok(DiskAnswer::Offers(_)) => {
                if let Err(error) = offer::serve(leader, &mut |line| log.say(line)) {
                    log.say(error);
                }
            }
            Ok(DiskAnswer::Waits(why)) => log.say(format_args!("waiting: {why}")),
            Err(error) => {
                log.say(format_args!("waiting: {error}; to start without asking, boot with ha.disk=off"));
            }
        }
        thread::sleep(PAUSE);
    }
}
