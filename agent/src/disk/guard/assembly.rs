//! Builds the mirror at a start, as the leader says.

use super::{Guard, LOOK_EVERY, SPEED_LIMITS};
use crate::disk::boot_saver::BootSaver;
use crate::disk::comparer::Comparer;
use crate::disk::iscsi::Initiator;
use crate::disk::layout::{Disk, Layout, METADATA};
use crate::disk::local::LocalHalf;
use crate::disk::mirror::{Devices, Health, Table};
use crate::disk::mount_watcher::MountWatcher;
use crate::disk::rules::{self, Content, Freshness, Label, Start};
use crate::disk::start::{READY, Settled, has_argument};
use crate::disk::superblock::{self, Reset};
use crate::disk::talk::Leader;
use crate::disk::{Log, boot_files, label, offer, put, text, udev};
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};
use vocabulary::{DiskAnswer, DiskOrders, DiskReport, Mirror};

/// Before something that has failed is tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a start waits for the volume before it says so.
const VOLUME_WAIT: Duration = Duration::from_secs(10);
/// In KiB/s. The kernel copies as fast as the lower limit says, whatever the upper one is.
const SLOW_FILL: &str = "100";

impl Guard {
    /// Returns once the mirror is built. A node that has no instance is switched off.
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
            devices: Devices::default(),
            local: None,
            content: Content::Filling,
            progress: (0, Instant::now()),
            was_busy: false,
            failed: None,
            slowed: None,
            boot_saver: BootSaver::new(settled.inherited.is_some()),
            comparer: Comparer::default(),
            mounts: MountWatcher::default(),
            expendable: settled.disk.expendable.clone(),
        };
        while guard.devices.table.is_none() {
            let report = guard.try_to_assemble(settled).unwrap_or_else(|error| {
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
        Ok(guard)
    }

    /// Until then the system must not start: it could build on a write that only the local disk has.
    pub(super) fn is_resyncing(&self) -> bool {
        self.devices.table == Some(Table::Both)
            && Devices::status().is_ok_and(|(health, _)| health == Health::Resyncing)
    }

    /// Tells the RAM disk that the disk may be mounted.
    pub(super) fn start_system(&mut self) -> io::Result<()> {
        let DiskOrders { instance, epoch, .. } = &self.orders;
        put("/run/ha-agent/epoch", format!("{}\n", epoch.0))?;
        let is_behind = matches!(Devices::status(), Ok((Health::LocalBehind { .. }, _)));
        let source = if is_behind || self.content == Content::Filling {
            "the copy of its disk"
        } else {
            "its local disk"
        };
        self.log.say(format_args!("starting {instance} in {epoch} from {source}"));
        writeln!(io::stdout(), "{READY}")?;
        self.boot_saver.start(self.devices.layout.clone())?;
        self.mounts.start(std::mem::take(&mut self.expendable))
    }

    /// Builds the mirror, or gives what the leader has to be told first.
    fn try_to_assemble(&mut self, settled: &Settled) -> io::Result<Option<Mirror>> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        // A disk that was moved to this machine says nothing about it.
        let own = Disk::labelled().filter(|(_, label)| label.node == self.node);
        let (disk, label) = own.max_by_key(|(_, label)| label.placed == placed).unzip();
        let (setup, inherited) =
            (disk.as_ref().map(Disk::setup).transpose()?.flatten(), settled.inherited.as_ref());
        self.devices.layout = match (&setup, inherited, &disk) {
            (Some(setup), ..) => setup.layout.clone(),
            (None, Some(layout), _) => layout.clone(),
            (None, None, Some(disk)) => Layout::new(disk.sectors()?, vec![]),
            (None, None, None) => {
                return Err(io::Error::other(format!("no disk here is enabled for {}", self.node)));
            }
        };
        let freshness = self.freshness(disk.as_ref().zip(label.as_ref()))?;
        let start = rules::start(&self.orders, label.as_ref(), freshness, inherited.is_some());
        if matches!(start, Start::Alone(_) | Start::Mirrored) {
            self.local = disk.clone().map(|disk| LocalHalf::find(disk, setup.as_ref())).transpose()?;
        }
        let table = match start {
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
                if content == Content::Own {
                    Table::Local
                } else {
                    disk.iter().try_for_each(|disk| superblock::reset(disk, &[Reset::Cleared]))?;
                    Table::Tracking
                }
            }
            Start::Mirrored => {
                let Some(volume) = self.wait_for_volume()? else { return Ok(Some(Mirror::Stalled)) };
                let is_stale = freshness == Freshness::Stale;
                match superblock::reset(&volume, &[Reset::Cleared, Reset::Clean, Reset::PartialCopy]) {
                    Err(error) if !is_stale => {
                        self.log.say(error);
                        self.failed = Some(Instant::now());
                        return Ok(Some(Mirror::Stalled));
                    }
                    result => result?,
                }
                let resets = [Reset::Cleared, if is_stale { Reset::Complete } else { Reset::Clean }];
                disk.iter().try_for_each(|disk| superblock::reset(disk, &resets))?;
                self.devices.use_volume(&volume)?;
                self.mark(Content::Mirrored, false)?;
                Table::Both
            }
            Start::Fill => self.prepare_to_fill(disk.as_ref(), settled)?,
        };
        // A spare's other disks may hold anything, such as a member of the same RAID 1 with a higher event count.
        let is_hidden = |disk: &Disk| {
            settled.identity.is_some() || self.local.iter().flat_map(LocalHalf::disks).any(|it| it == disk)
        };
        Disk::local().filter(is_hidden).try_for_each(|disk| udev::hide(&disk))?;
        self.local.iter().try_for_each(|local| self.devices.use_local(local))?;
        self.devices.use_head(self.head().as_ref())?;
        udev::show_the_rest()?;
        self.devices.switch(table)?;
        if table == Table::Both && Devices::status().is_ok_and(|(health, _)| health == Health::VolumeFailed) {
            Devices::freeze()?;
        }
        Ok(None)
    }

    fn freshness(&mut self, local: Option<(&Disk, &Label)>) -> io::Result<Freshness> {
        let Some((local, _)) = local.filter(|(_, label)| rules::may_be_stale(&self.orders, label)) else {
            return Ok(Freshness::Current);
        };
        match self.wait_for_volume()? {
            Some(volume) => superblock::freshness(local, &volume),
            None if has_argument("ha.disk=alone")? => Ok(Freshness::Approved),
            None => Ok(Freshness::Unknown),
        }
    }

    /// `before`: the disk with this node's label.
    fn prepare_to_fill(&mut self, before: Option<&Disk>, settled: &Settled) -> io::Result<Table> {
        let volume = self.wait_for_volume()?.ok_or_else(|| io::Error::other(self.initiator.why_not()))?;
        // Not as the standby image has passed it on: one of release 1a15dda leaves the further disks out.
        self.devices.layout = boot_files::layout(&volume.node(), volume.sectors()?)?;
        self.devices.use_volume(&volume)?;
        self.local = LocalHalf::choose(&self.devices.layout, before)?;
        self.mark(Content::Filling, false)?;
        let Some(local) = &self.local else { return Ok(Table::Volume) };
        local.record(&self.devices.layout, settled.identity.clone())?;
        label::zero(&local.system.node(), 0..METADATA)?;
        // An old disk's superblock may count as newer than the volume's.
        local.system.forget_mirror()?;
        volume.forget_mirror()?;
        if self.slowed.is_none() {
            let [min, max] = SPEED_LIMITS.map(text);
            self.slowed = Some(([min?, max?], Instant::now()));
        }
        SPEED_LIMITS.into_iter().try_for_each(|file| put(file, SLOW_FILL)).map(|()| Table::ToLocal)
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
