//! The device-mapper devices of the mirror (the kernel's `admin-guide/device-mapper/dm-raid.rst`).
//!
//! ```text
//! ha-disk ...                what the system sees (`view.rs`)
//! ha-mirror-head             the sectors before the metadata: of the local disk, or of the volume until that disk is filled
//! ha-mirror                  RAID 1, or one half alone
//! ha-mirror-local, -meta     the local disks     ha-mirror-volume, -meta    the volume
//!                                                ha-mirror-path             multipath: holds I/O that fails
//!                                                ha-mirror-errors           makes every failure one that multipath holds
//! ```
//!
//! The mirror must never see a write to the volume fail, or the kernel would drop the volume without the leader's permission. Multipath
//! queues only errors that look like a lost path, and passes on others such as "no space" or "write protected" (`blk_path_error` in
//! linux/blk_types.h). A RAID 1 with a single half reports every failure as a plain I/O error (`call_bio_endio` in drivers/md/raid1.c), so
//! such a RAID 1 (`ha-mirror-errors`) sits between multipath and the volume.

use super::layout::{DATA, Disk, Layout, METADATA, SETUP, label};
use super::local::LocalHalf;
use super::mapper::{self, DmTarget, UsedBy, ensure, set};
use super::superblock::{self, SuperblockReset};
use super::view;
use crate::disk::put;
use crate::node::file::text;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

const HEAD: &str = "ha-mirror-head";
const MIRROR: &str = "ha-mirror";
const LOCAL: &str = "ha-mirror-local";
const VOLUME: &str = "ha-mirror-volume";
const PATH: &str = "ha-mirror-path";
const ERRORS: &str = "ha-mirror-errors";
/// The kernel's limit on the number of regions in a mirror. A bitmap of that many regions fits before the disk's label.
const REGIONS_MAX: u64 = 1 << 21;
/// Raises the copy rate limit, in KiB/s. By default the kernel copies at most 200 MB/s (`speed_limit_max`). Copying still yields to the
/// system's own I/O.
const FULL_SPEED: &str = "max_recovery_rate 100000000";
/// How long to wait for requests to a stalled volume to fail; longer than the session's timeouts. Writes continue meanwhile.
const FAILURE_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorTable {
    /// The local disk, with no record of what is written.
    Local,
    /// The local disk; the bitmap records what the volume misses.
    Tracking,
    /// The local disk and the volume; the kernel copies the regions marked in the bitmap.
    Both,
    /// The local disk and the volume; the whole volume is overwritten.
    ToVolume,
    /// The local disk and the volume; the whole local disk is overwritten.
    ToLocal,
    Volume,
}

impl MirrorTable {
    pub(crate) fn has_volume(self) -> bool {
        !matches!(self, MirrorTable::Local | MirrorTable::Tracking)
    }

    /// `local` and `volume`: the ids of each half's metadata and data.
    fn target(self, sectors: u64, local: &[String; 2], volume: &[String; 2]) -> DmTarget {
        let (sectors, both) = (sectors - DATA, volume.join(" "));
        let raid = |more: &str, volume: &str| {
            let (count, region, local) =
                (3 + more.split_whitespace().count(), region(sectors), local.join(" "));
            let parameters = format!("raid1 {count} 0 {more}region_size {region} 2 {local} {volume}");
            DmTarget { sectors, kind: "raid", parameters }
        };
        match self {
            MirrorTable::Local => DmTarget::linear(sectors, &local[1], 0),
            MirrorTable::Volume => DmTarget::linear(sectors, &volume[1], 0),
            MirrorTable::Tracking => raid("", "- -"),
            MirrorTable::Both => raid(&format!("{FULL_SPEED} write_mostly 1 "), &both),
            MirrorTable::ToVolume => raid(&format!("rebuild 1 {FULL_SPEED} write_mostly 1 "), &both),
            MirrorTable::ToLocal => raid("rebuild 0 write_mostly 1 ", &both),
        }
    }
}

fn region(sectors: u64) -> u64 {
    sectors.div_ceil(REGIONS_MAX).next_power_of_two().max(1024)
}

/// The state of the two halves, as the kernel reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorHealth {
    InSync,
    /// After a start, the kernel copies the regions that may have had writes in flight. Both halves have every acknowledged write.
    Resyncing,
    /// The kernel is copying data to the volume.
    VolumeBehind {
        percent: u8,
    },
    /// The kernel is copying data to the local disk, which is new or had dropped out.
    LocalBehind {
        percent: u8,
    },
    LocalFailed,
    VolumeFailed,
}

/// Whether the kernel is comparing the halves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scrub {
    Running {
        percent: u8,
    },
    /// `mismatches` is the number of differing sectors in the last `check`, counted in blocks of 64 KiB.
    Idle {
        mismatches: u64,
    },
}

/// Parses a dm-raid status line such as `raid1 2 Aa 32768/260096 recover 0 0 -`.
fn status(line: &str) -> Option<(MirrorHealth, Scrub)> {
    let mut words = line.split_whitespace().skip(2);
    let (halves, (done, all), action) = (words.next()?, words.next()?.split_once('/')?, words.next()?);
    let (done, all): (u64, u64) = (done.parse().ok()?, all.parse().ok()?);
    let percent = u8::try_from(done.saturating_mul(100).checked_div(all)?.min(99)).ok()?;
    let is_scrubbing = ["check", "repair"].contains(&action);
    let health = match halves.as_bytes() {
        [b'D', _] => MirrorHealth::LocalFailed,
        [_, b'D'] => MirrorHealth::VolumeFailed,
        b"AA" if is_scrubbing || done == all && action == "idle" => MirrorHealth::InSync,
        b"AA" if action == "resync" => MirrorHealth::Resyncing,
        // The kernel also reports `aa` briefly before it has chosen what to do (`rs_get_progress` in drivers/md/dm-raid.c).
        b"aa" => MirrorHealth::Resyncing,
        [b'A', _] => MirrorHealth::VolumeBehind { percent },
        _ => MirrorHealth::LocalBehind { percent },
    };
    let mismatches = words.next()?.parse().ok()?;
    // A scrub that is requested but has not started still shows the previous scrub's final progress, so report 0.
    let percent = if done == all { 0 } else { percent };
    Some((health, if is_scrubbing { Scrub::Running { percent } } else { Scrub::Idle { mismatches } }))
}

#[derive(Default)]
pub(crate) struct MirrorDevices {
    pub(crate) layout: Layout,
    /// `None` until the mirror is created.
    pub(crate) table: Option<MirrorTable>,
    /// The ids of each half's metadata and data.
    local: [String; 2],
    volume: [String; 2],
    /// The ids of the volume's device, which changes with each login, and of `ha-mirror-errors`.
    path: Option<(String, String)>,
    head: String,
    /// The id of the disk or volume behind `head`.
    head_source: String,
    /// The devices that the system sees, lower ones first.
    view: Vec<view::ViewDevice>,
}

/// Creates the metadata and data devices of one half. `data` is the table of the mirrored data.
fn half(name: &str, below: &str, data: &[DmTarget]) -> io::Result<[String; 2]> {
    let metadata = DmTarget::linear(SETUP - METADATA, below, METADATA);
    Ok([ensure(&format!("{name}-meta"), &[metadata])?, ensure(name, data)?])
}

impl MirrorDevices {
    pub(crate) fn use_local(&mut self, LocalHalf { system, further }: &LocalHalf) -> io::Result<()> {
        let first = further.iter().fold(self.layout.sectors, |rest, (_, used)| rest.saturating_sub(*used));
        let mut data = vec![DmTarget::linear(first.saturating_sub(DATA), &system.id()?, DATA)];
        for (disk, used) in further {
            data.push(DmTarget::linear(*used, &disk.id()?, 0));
        }
        self.local = half(LOCAL, &system.id()?, &data)?;
        // A page that changes while it is written reaches the two halves with different contents. With `stable_writes`, which the devices
        // above inherit, file systems and swap wait for the write before they change the page. Linux has this flag from 5.10 on.
        let flag = format!("/sys/dev/block/{}/queue/stable_writes", self.local[1]);
        if Path::new(&flag).exists() { put(flag, "1") } else { Ok(()) }
    }

    /// Sets up the volume's devices. After a lost connection, this also resumes the queued I/O.
    pub(crate) fn use_volume(&mut self, volume: &Disk) -> io::Result<()> {
        let (id, sectors) = (volume.id()?, self.layout.sectors);
        let parameters = format!("raid1 4 0 nosync region_size {} 2 - {id} - -", region(sectors));
        let table = [DmTarget { sectors, kind: "raid", parameters }];
        let errors = match self.path.as_ref().is_some_and(|(before, _)| *before == id) {
            true => ensure(ERRORS, &table)?,
            false => set(ERRORS, &table, UsedBy::Guard)?,
        };
        let parameters = format!("2 queue_mode bio 0 1 1 round-robin 0 1 1 {errors} 1");
        let path = ensure(PATH, &[DmTarget { sectors, kind: "multipath", parameters }])?;
        self.volume = half(VOLUME, &path, &[DmTarget::linear(sectors.saturating_sub(DATA), &path, DATA)])?;
        self.path = Some((id, errors.clone()));
        mapper::message(PATH, &format!("reinstate_path {errors}"))
    }

    /// Maps the partition table and boot loader from `disk`, or from the volume if `disk` is `None`. I/O to them never waits for a lost
    /// volume.
    pub(crate) fn use_head(&mut self, disk: Option<&Disk>) -> io::Result<()> {
        let local = disk.map(Disk::id).transpose()?.map(|id| (id.clone(), id));
        let (source, below) = local.or_else(|| self.path.clone()).ok_or(io::ErrorKind::NotFound)?;
        self.head_source = source;
        self.head = set(HEAD, &[DmTarget::linear(METADATA, &below, 0)], UsedBy::Guard)?;
        // Each flush of the system disk would also reach the head device, and fail if the local disk fails. "write through" makes the kernel
        // skip that flush (`submit_bio_noacct`); the mirror flushes the same disk anyway.
        put(format!("/sys/dev/block/{}/queue/write_cache", self.head), "write through")
    }

    /// Copies the partition table to a filled disk. This comes last, so that firmware never boots an incomplete disk.
    pub(crate) fn move_head(&mut self, volume: &Disk, to: &Disk) -> io::Result<()> {
        mapper::suspend(HEAD)?;
        let copied = label::copy_head(volume, to);
        self.use_head(copied.is_ok().then_some(to)).and(copied)
    }

    fn wait_for_volume(&self, waits: bool) -> io::Result<()> {
        if self.path.is_some() {
            mapper::message(PATH, if waits { "queue_if_no_path" } else { "fail_if_no_path" })?;
        }
        Ok(())
    }

    /// Switches to `table`. Afterwards writes wait for the volume if the table includes the volume. During the switch writes do not wait,
    /// because a lost volume would hang the disk guard. So call this only while the replicated log does not rely on the volume, or before
    /// anything is mounted.
    pub(crate) fn switch(&mut self, table: MirrorTable) -> io::Result<()> {
        self.wait_for_volume(false)?;
        let mirror = set(MIRROR, &self.target(table), UsedBy::Guard)?;
        if self.table.is_none() {
            let (disks, mut partitions) =
                (view::disks(&self.layout, &self.head, &mirror, mapper::has_target("zero")?), vec![]);
            let source = Disk(Path::new("/sys/dev/block").join(&self.head_source));
            for disk in &disks {
                partitions.extend(view::partitions(disk, &disk.load()?, &source)?);
            }
            partitions.iter().try_for_each(|it| it.load().map(drop))?;
            self.view = disks.into_iter().chain(partitions).collect();
        } else if table.has_volume() {
            // Reload the upper devices, because the volume may have a write cache while the local disk has none. A device forwards flushes
            // only if a device below it had a write cache when its table was loaded (`dm_table_set_restrictions`).
            self.view.iter().try_for_each(view::ViewDevice::reload)?;
        }
        self.wait_for_volume(table.has_volume())?;
        self.table = Some(table);
        Ok(())
    }

    /// Switches from a table that has the volume to [`MirrorTable::Tracking`], so that the bitmap keeps every write that the volume has missed.
    ///
    /// The kernel reads the superblocks when it loads a table, and keeps the old bitmap only if they record the volume as failed. So this
    /// function first waits for that record. It loads the table before suspending the mirror, because loading needs memory and swapping to a
    /// suspended mirror would block.
    pub(crate) fn track(&mut self, local: &Disk, is_stalled: bool) -> io::Result<()> {
        self.wait_for_volume(false)?;
        let began = Instant::now();
        let is_recorded = loop {
            match superblock::has_dropped_volume(local)? {
                false if is_stalled && began.elapsed() < FAILURE_WAIT => thread::sleep(FAILURE_WAIT / 200),
                is_recorded => break is_recorded,
            }
        };
        if Self::status()?.0 == MirrorHealth::LocalFailed {
            self.wait_for_volume(true)?;
            return Err(io::Error::other("the disk has just failed, so writes stay with the volume"));
        }
        let target = self.target(MirrorTable::Tracking);
        mapper::load(MIRROR, &target)?;
        Self::freeze()?;
        // If the volume failed after the superblock was read above, reset the superblock and load the table again.
        if !is_recorded && Self::status()?.0 == MirrorHealth::VolumeFailed {
            superblock::reset(local, &[SuperblockReset::Cleared])?;
            mapper::load(MIRROR, &target)?;
        }
        mapper::resume(MIRROR, UsedBy::Guard)?;
        self.table = Some(MirrorTable::Tracking);
        Ok(())
    }

    fn target(&self, table: MirrorTable) -> [DmTarget; 1] {
        [table.target(self.layout.sectors, &self.local, &self.volume)]
    }

    /// Stops all I/O until the next table is activated.
    pub(crate) fn freeze() -> io::Result<()> {
        mapper::suspend(MIRROR)
    }

    pub(crate) fn status() -> io::Result<(MirrorHealth, Scrub)> {
        let line = mapper::status(MIRROR)?;
        status(&line).ok_or_else(|| io::Error::other(format!("cannot read the mirror's status {line:?}")))
    }

    /// `action`: `check` or `repair`.
    pub(crate) fn scrub(action: &str) -> io::Result<()> {
        mapper::message(MIRROR, action)
    }

    /// Returns the number of requests waiting for the volume, and a counter that grows as requests complete. It uses the kernel's
    /// statistics, because a test read of the volume could not be interrupted.
    pub(crate) fn traffic(&self) -> io::Result<(u64, u64)> {
        let (mut waiting, mut completed) = (0, 0);
        for id in &self.volume {
            let counts = text(format!("/sys/dev/block/{id}/stat"))?;
            let counts = Vec::from_iter(counts.split_whitespace().map(|it| it.parse().unwrap_or(0)));
            // The fields are described in the kernel's `block/stat.rst`. The time spent on reads and writes grows only when a request
            // completes.
            if let [_, _, _, read_time, _, _, _, write_time, in_flight, ..] = counts[..] {
                (waiting, completed) = (waiting + in_flight, completed + read_time + write_time);
            }
        }
        Ok((waiting, completed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_linux_6_1_is_read() {
        for (line, expected) in [
            ("AA 1024/260096 check", MirrorHealth::InSync),
            ("AA 260096/260096 idle", MirrorHealth::InSync),
            ("Aa 32768/260096 recover", MirrorHealth::VolumeBehind { percent: 12 }),
            ("aA 260096/260096 recover", MirrorHealth::LocalBehind { percent: 99 }),
            ("aa 0/260096 idle", MirrorHealth::Resyncing),
            ("aa 1024/260096 resync", MirrorHealth::Resyncing),
            ("AD 260096/260096 idle", MirrorHealth::VolumeFailed),
            ("DA 260096/260096 idle", MirrorHealth::LocalFailed),
        ] {
            assert_eq!(status(&format!("raid1 2 {line} 0 0 -")).unwrap().0, expected, "{line}");
        }
        assert_eq!(status("raid1 2 AA 9/9 idle 128 0 -").unwrap().1, Scrub::Idle { mismatches: 128 });
        assert_eq!(status(""), None);
    }

    #[test]
    fn regions_grow_with_the_disk() {
        let [local, volume] = [["1:0", "1:1"], ["1:2", "1:3"]].map(|half| half.map(str::to_owned));
        let target = |sectors| MirrorTable::ToLocal.target(sectors, &local, &volume);
        let parameters = "raid1 7 0 rebuild 0 write_mostly 1 region_size 1024 2 1:0 1:1 1:2 1:3".to_owned();
        assert_eq!(target(4096), DmTarget { sectors: 2048, kind: "raid", parameters });
        assert!(target(15_002_931_888).parameters.contains("region_size 8192 "));
    }
}
