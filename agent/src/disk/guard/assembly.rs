//! Assembles the mirror at boot, according to the leader's orders.

use super::{Guard, POLL_EVERY, SPEED_LIMITS};
use crate::disk::client::LeaderClient;
use crate::disk::device::iscsi::Initiator;
use crate::disk::device::layout::{Disk, Layout, METADATA, label};
use crate::disk::device::local::{LocalHalf, read_setup};
use crate::disk::device::mirror::{MirrorDevices, MirrorHealth, MirrorTable};
use crate::disk::device::superblock::{self, SuperblockReset};
use crate::disk::guard::boot_saver::BootSaver;
use crate::disk::guard::comparer::Comparer;
use crate::disk::guard::mount_watcher::MountWatcher;
use crate::disk::rules::{self, DiskContent, DiskLabel, Freshness, StartMode};
use crate::disk::start::{GuardSettings, READY, has_argument};
use crate::disk::{KernelLog, boot_files, offer, put, udev};
use crate::node::file::text;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};
use vocabulary::{DiskOrders, DiskReport, DiskResponse, Mirror};

const PAUSE: Duration = Duration::from_secs(1);
/// How long a boot waits for the volume before reporting the volume as missing.
const VOLUME_WAIT: Duration = Duration::from_secs(10);
/// Throttled fill rate in KiB/s. Both of the kernel's speed limits are set to it, because the kernel keeps up the minimum rate regardless of
/// the maximum.
const SLOW_FILL: &str = "100";

impl Guard {
    /// Returns once the mirror is built. A node that has no instance is switched off.
    ///
    /// # Errors
    /// open-iscsi cannot be configured. Whatever else fails is tried again.
    pub fn assemble(settled: &GuardSettings) -> io::Result<Guard> {
        let (config, mut log) = (&settled.config, KernelLog::default());
        let mut leader =
            LeaderClient::new(config.boot_services.clone(), config.node.clone(), config.key.clone());
        let orders = wait_for_orders(&mut leader, None, &mut log);
        let mut guard = Guard {
            leader,
            initiator: Initiator::configure(&settled.disk)?,
            login_requested: None,
            log,
            node: config.node.clone(),
            boot: config.boot,
            orders,
            devices: MirrorDevices::default(),
            local: None,
            content: DiskContent::Filling,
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
                guard.log.print(format_args!("{error}; waiting"));
                thread::sleep(PAUSE);
                None
            });
            if guard.devices.table.is_none() {
                let report = report.map(|mirror| guard.report(mirror, None));
                guard.orders = wait_for_orders(&mut guard.leader, report.as_ref(), &mut guard.log);
                thread::sleep(POLL_EVERY);
            }
        }
        Ok(guard)
    }

    /// The system must not start during a resync: it could depend on a write that only the local disk has.
    pub(super) fn is_resyncing(&self) -> bool {
        self.devices.table == Some(MirrorTable::Both)
            && MirrorDevices::status().is_ok_and(|(health, _)| health == MirrorHealth::Resyncing)
    }

    /// Signals to the RAM disk that the disk may be mounted.
    pub(super) fn start_system(&mut self) -> io::Result<()> {
        let DiskOrders { instance, epoch, .. } = &self.orders;
        put("/run/ha-agent/epoch", format!("{}\n", epoch.0))?;
        let is_behind = matches!(MirrorDevices::status(), Ok((MirrorHealth::LocalBehind { .. }, _)));
        let source = if is_behind || self.content == DiskContent::Filling {
            "the mirror copy of its disk"
        } else {
            "its local disk"
        };
        self.log.print(format_args!("starting {instance} in epoch {} from {source}", epoch.0));
        writeln!(io::stdout(), "{READY}")?;
        self.boot_saver.start(self.devices.layout.clone())?;
        self.mounts.start(std::mem::take(&mut self.expendable))
    }

    /// Builds the mirror, or returns the state that must be reported to the leader first.
    fn try_to_assemble(&mut self, settled: &GuardSettings) -> io::Result<Option<Mirror>> {
        let placed = Some((self.orders.instance.clone(), self.orders.epoch));
        // Ignore disks that were moved here from another node.
        let own = Disk::labelled().filter(|(_, label)| label.node == self.node);
        let (disk, label) = own.max_by_key(|(_, label)| label.placed == placed).unzip();
        let (setup, inherited) =
            (disk.as_ref().map(read_setup).transpose()?.flatten(), settled.inherited.as_ref());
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
        if matches!(start, StartMode::Alone(_) | StartMode::Mirrored) {
            self.local = disk.clone().map(|disk| LocalHalf::find(disk, setup.as_ref())).transpose()?;
        }
        let table = match start {
            StartMode::AwaitVolume => {
                let reason = self.initiator.unreachable_reason();
                return Err(io::Error::other(format!(
                    "{reason}, and may have writes that this disk lacks (to give them up, boot with ha.disk=alone)"
                )));
            }
            StartMode::Refuse(reason) => return Err(io::Error::other(reason)),
            StartMode::Report(mirror) => return Ok(Some(mirror)),
            StartMode::Alone(content) => {
                self.mark(content, true)?;
                if content == DiskContent::Own {
                    MirrorTable::Local
                } else {
                    disk.iter().try_for_each(|disk| superblock::reset(disk, &[SuperblockReset::Cleared]))?;
                    MirrorTable::Tracking
                }
            }
            StartMode::Mirrored => {
                let Some(volume) = self.wait_for_volume()? else { return Ok(Some(Mirror::Stalled)) };
                let is_stale = freshness == Freshness::Stale;
                match superblock::reset(
                    &volume,
                    &[SuperblockReset::Cleared, SuperblockReset::Clean, SuperblockReset::PartialCopy],
                ) {
                    Err(error) if !is_stale => {
                        self.log.print(error);
                        self.failed = Some(Instant::now());
                        return Ok(Some(Mirror::Stalled));
                    }
                    result => result?,
                }
                let resets = [
                    SuperblockReset::Cleared,
                    if is_stale { SuperblockReset::Complete } else { SuperblockReset::Clean },
                ];
                disk.iter().try_for_each(|disk| superblock::reset(disk, &resets))?;
                self.devices.use_volume(&volume)?;
                self.mark(DiskContent::Mirrored, false)?;
                MirrorTable::Both
            }
            StartMode::Fill => self.prepare_to_fill(disk.as_ref(), settled)?,
        };
        self.disks_to_hide(settled.identity.is_some())?.iter().try_for_each(udev::hide)?;
        self.local.iter().try_for_each(|local| self.devices.use_local(local))?;
        self.devices.use_head(self.head().as_ref())?;
        udev::show_the_rest()?;
        self.devices.switch(table)?;
        if table == MirrorTable::Both
            && MirrorDevices::status().is_ok_and(|(health, _)| health == MirrorHealth::VolumeFailed)
        {
            MirrorDevices::freeze()?;
        }
        Ok(None)
    }

    fn disks_to_hide(&self, is_spare: bool) -> io::Result<Vec<Disk>> {
        let foreign = match &self.local {
            _ if !is_spare => vec![],
            Some(local) => local.find_foreign_disks()?,
            None => Disk::local().collect(),
        };
        Ok(self.local.iter().flat_map(LocalHalf::disks).cloned().chain(foreign).collect())
    }

    fn freshness(&mut self, local: Option<(&Disk, &DiskLabel)>) -> io::Result<Freshness> {
        let Some((local, _)) = local.filter(|(_, label)| rules::may_be_stale(&self.orders, label)) else {
            return Ok(Freshness::Current);
        };
        match self.wait_for_volume()? {
            Some(volume) => superblock::freshness(local, &volume),
            None if has_argument("ha.disk=alone")? => Ok(Freshness::Approved),
            None => Ok(Freshness::Unknown),
        }
    }

    /// `before` is the disk with this node's label.
    fn prepare_to_fill(&mut self, before: Option<&Disk>, settled: &GuardSettings) -> io::Result<MirrorTable> {
        let volume =
            self.wait_for_volume()?.ok_or_else(|| io::Error::other(self.initiator.unreachable_reason()))?;
        // Read the layout from the volume: a standby image built from release 1a15dda passes the layout on without the additional disks.
        self.devices.layout = boot_files::layout(&volume.node(), volume.sectors()?)?;
        self.devices.use_volume(&volume)?;
        self.local = LocalHalf::choose(&self.devices.layout, before)?;
        self.mark(DiskContent::Filling, false)?;
        let Some(local) = &self.local else { return Ok(MirrorTable::Volume) };
        local.record(&self.devices.layout, settled.identity.clone(), None)?;
        label::zero(&local.system.node(), 0..METADATA)?;
        // Erase both superblocks: a previously used disk's superblock may count as newer than the volume's.
        local.system.forget_mirror()?;
        volume.forget_mirror()?;
        if self.slowed.is_none() {
            let [min, max] = SPEED_LIMITS.map(text);
            self.slowed = Some(([min?, max?], Instant::now()));
        }
        SPEED_LIMITS.into_iter().try_for_each(|file| put(file, SLOW_FILL)).map(|()| MirrorTable::ToLocal)
    }

    fn wait_for_volume(&mut self) -> io::Result<Option<Disk>> {
        let mut began = None;
        loop {
            match self.volume()? {
                None if began.get_or_insert_with(Instant::now).elapsed() < VOLUME_WAIT => {
                    thread::sleep(POLL_EVERY / 5);
                }
                volume => return Ok(volume),
            }
        }
    }
}

/// Polls the leader until it sends orders. Powers the node off if it has no instance.
fn wait_for_orders(
    leader: &mut LeaderClient,
    report: Option<&DiskReport>,
    log: &mut KernelLog,
) -> DiskOrders {
    loop {
        match leader.request_orders(report) {
            Ok(DiskResponse::Runs(orders)) => return orders,
            Ok(DiskResponse::Halts(reason)) => {
                log.print(format_args!("powering off: {reason}, so its disk must not start"));
                log.print(format_args!("cannot power off: {}", crate::node::kexec::power_off()));
            }
            Ok(DiskResponse::Offers(_)) => {
                if let Err(error) = offer::serve(leader, &mut |line| log.print(line)) {
                    log.print(error);
                }
            }
            Ok(DiskResponse::Waits(reason)) => log.print(format_args!("waiting: {reason}")),
            Err(error) => {
                log.print(format_args!("waiting: {error}; to start without asking, boot with ha.disk=off"));
            }
        }
        thread::sleep(PAUSE);
    }
}
