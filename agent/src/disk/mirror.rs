//! The device-mapper devices of the mirror (the kernel's `admin-guide/device-mapper/dm-raid.rst`).
//!
//! ```text
//! ha-disk1, ha-disk2 ...     the partitions, which the system mounts
//! ha-mirror                  RAID 1, or one half alone
//! ha-mirror-local, -meta     the local disk      ha-mirror-volume, -meta    the volume
//!                                                ha-mirror-path             multipath: holds I/O that fails
//!                                                ha-mirror-errors           makes every failure one that multipath holds
//! ```
//!
//! The mirror must never see a write to the volume fail, or the kernel would go on alone without leave. Multipath holds only what looks
//! like a lost path, and passes on a refusal such as "no space" or "write protected" (`blk_path_error` in linux/blk_types.h). A RAID 1 with
//! a single half reports every failure as a plain I/O error (`call_bio_endio` in drivers/md/raid1.c), so one lies in between.

use super::layout::{DATA, Disk, LABEL, Layout, METADATA};
use super::mapper::{self, Target, UsedBy};
use super::text;
use std::io;

const MIRROR: &str = "ha-mirror";
const LOCAL: &str = "ha-mirror-local";
const VOLUME: &str = "ha-mirror-volume";
const PATH: &str = "ha-mirror-path";
const ERRORS: &str = "ha-mirror-errors";
/// The kernel takes no more regions, and their bitmap fits before the label.
const REGIONS_MAX: u64 = 1 << 21;
/// In KiB/s. Without it the kernel copies at most 200 MB/s (`speed_limit_max`). Copying still yields to the system's own I/O.
const FULL_SPEED: &str = "max_recovery_rate 100000000";

/// What `ha-mirror` is made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Table {
    /// The local disk, with no record of what is written.
    Local,
    /// The local disk; the bitmap records what the volume misses.
    Tracking,
    /// Both; the kernel copies what the bitmap says.
    Both,
    /// Both; all of the volume is overwritten.
    ToVolume,
    /// Both; all of the local disk is overwritten.
    ToLocal,
    Volume,
}

impl Table {
    pub(super) fn has_volume(self) -> bool {
        !matches!(self, Table::Local | Table::Tracking)
    }

    /// `local` and `volume`: the ids of each half's metadata and data.
    fn target(self, sectors: u64, local: &[String; 2], volume: &[String; 2]) -> Target {
        let (sectors, both) = (sectors - DATA, volume.join(" "));
        let raid = |more: &str, volume: &str| {
            let (count, region, local) =
                (3 + more.split_whitespace().count(), region(sectors), local.join(" "));
            let parameters = format!("raid1 {count} 0 {more}region_size {region} 2 {local} {volume}");
            Target { sectors, kind: "raid", parameters }
        };
        match self {
            Table::Local => linear(sectors, &local[1], 0),
            Table::Volume => linear(sectors, &volume[1], 0),
            Table::Tracking => raid("", "- -"),
            Table::Both => raid(&format!("{FULL_SPEED} write_mostly 1 "), &both),
            Table::ToVolume => raid(&format!("rebuild 1 {FULL_SPEED} write_mostly 1 "), &both),
            Table::ToLocal => raid("rebuild 0 write_mostly 1 ", &both),
        }
    }
}

fn region(sectors: u64) -> u64 {
    sectors.div_ceil(REGIONS_MAX).next_power_of_two().max(1024)
}

/// What the kernel says of the two halves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    InSync,
    /// After a crash they are compared where writes were under way. Neither lacks an acknowledged one.
    Resyncing,
    /// The volume is being copied to.
    VolumeBehind {
        percent: u8,
    },
    /// The local disk is being copied to: it is new, or had dropped out.
    LocalBehind {
        percent: u8,
    },
    LocalFailed,
    VolumeFailed,
}

/// `raid1 2 Aa 32768/260096 recover 0 0 -`
fn health(status: &str) -> Option<Health> {
    let mut words = status.split_whitespace().skip(2);
    let (halves, (done, all), action) = (words.next()?, words.next()?.split_once('/')?, words.next()?);
    let (done, all): (u64, u64) = (done.parse().ok()?, all.parse().ok()?);
    let percent = u8::try_from(done.saturating_mul(100).checked_div(all)?.min(99)).ok()?;
    Some(match halves.as_bytes() {
        [b'D', _] => Health::LocalFailed,
        [_, b'D'] => Health::VolumeFailed,
        b"AA" if done == all && action == "idle" => Health::InSync,
        b"AA" if action == "resync" => Health::Resyncing,
        // Also for a moment before the kernel has chosen what to do (`rs_get_progress` in drivers/md/dm-raid.c).
        b"aa" => Health::Resyncing,
        [b'A', _] => Health::VolumeBehind { percent },
        _ => Health::LocalBehind { percent },
    })
}

/// Makes a device or changes its table, and gives its id.
fn set(name: &str, target: &Target, used_by: UsedBy) -> io::Result<String> {
    match mapper::find(name)? {
        Some(_) => mapper::replace(name, target, used_by),
        None => mapper::create(name, target, used_by),
    }
}

/// Makes a device unless it exists, and gives its id.
fn once(name: &str, target: &Target) -> io::Result<String> {
    mapper::find(name)?.map_or_else(|| mapper::create(name, target, UsedBy::Guard), Ok)
}

fn linear(sectors: u64, below: &str, start: u64) -> Target {
    Target { sectors, kind: "linear", parameters: format!("{below} {start}") }
}

pub(super) struct Devices {
    pub(super) layout: Layout,
    /// `None` until it is made.
    pub(super) table: Option<Table>,
    local: [String; 2],
    volume: [String; 2],
    /// The volume's device, which is another after a new login.
    path: Option<String>,
}

impl Devices {
    pub(super) fn new(layout: Layout) -> Devices {
        let (local, volume) = Default::default();
        Devices { layout, table: None, local, volume, path: None }
    }

    /// The ids of its metadata and data.
    fn half(&self, name: &str, below: &str) -> io::Result<[String; 2]> {
        Ok([
            once(&format!("{name}-meta"), &linear(LABEL - METADATA, below, METADATA))?,
            once(name, &linear(self.layout.sectors - DATA, below, DATA))?,
        ])
    }

    pub(super) fn use_local(&mut self, disk: &Disk) -> io::Result<()> {
        self.local = self.half(LOCAL, &disk.id()?)?;
        Ok(())
    }

    /// Also after the volume was lost: what waits for it goes on.
    pub(super) fn use_volume(&mut self, volume: &Disk) -> io::Result<()> {
        let (id, sectors) = (volume.id()?, self.layout.sectors);
        let parameters = format!("raid1 4 0 nosync region_size {} 2 - {id} - -", region(sectors));
        let target = Target { sectors, kind: "raid", parameters };
        let errors = match self.path.as_ref() == Some(&id) {
            true => once(ERRORS, &target)?,
            false => set(ERRORS, &target, UsedBy::Guard)?,
        };
        let parameters = format!("2 queue_mode bio 0 1 1 round-robin 0 1 1 {errors} 1");
        let path = once(PATH, &Target { sectors, kind: "multipath", parameters })?;
        (self.volume, self.path) = (self.half(VOLUME, &path)?, Some(id));
        mapper::message(PATH, &format!("reinstate_path {errors}"))
    }

    fn wait_for_volume(&self, waits: bool) -> io::Result<()> {
        if self.path.is_some() {
            mapper::message(PATH, if waits { "queue_if_no_path" } else { "fail_if_no_path" })?;
        }
        Ok(())
    }

    /// Afterwards writes wait for the volume if the table has it. They do not meanwhile, or a lost volume would hang the guard: so
    /// call it only while the log does not count on the volume, or before anything is mounted.
    pub(super) fn switch(&mut self, table: Table) -> io::Result<()> {
        self.wait_for_volume(false)?;
        let mirror =
            set(MIRROR, &table.target(self.layout.sectors, &self.local, &self.volume), UsedBy::Guard)?;
        // A device passes flushes on only if one below it had a write cache when its table was loaded (`dm_table_set_restrictions`).
        // The volume may have one where the local disk has none.
        if self.table.is_none() || table.has_volume() {
            for it in &self.layout.partitions {
                let target = linear(it.sectors, &mirror, it.start.saturating_sub(DATA));
                set(&format!("ha-disk{}", it.number), &target, UsedBy::System)?;
            }
        }
        self.wait_for_volume(table.has_volume())?;
        self.table = Some(table);
        Ok(())
    }

    /// Stops all I/O until the next [`Devices::switch`].
    pub(super) fn freeze() -> io::Result<()> {
        mapper::suspend(MIRROR)
    }

    pub(super) fn health() -> io::Result<Health> {
        let status = mapper::status(MIRROR)?;
        health(&status).ok_or_else(|| io::Error::other(format!("cannot read the mirror's status {status:?}")))
    }

    /// Requests that wait for the volume, and those that it has answered. Reading from it to find out could not be interrupted.
    pub(super) fn traffic(&self) -> io::Result<(u64, u64)> {
        let (mut waiting, mut answered) = (0, 0);
        for id in &self.volume {
            let counts = text(format!("/sys/dev/block/{id}/stat"))?;
            let counts = Vec::from_iter(counts.split_whitespace().map(|it| it.parse().unwrap_or(0)));
            // The kernel's `block/stat.rst`; the time spent on reads and writes grows only when one ends.
            if let [_, _, _, read_time, _, _, _, write_time, in_flight, ..] = counts[..] {
                (waiting, answered) = (waiting + in_flight, answered + read_time + write_time);
            }
        }
        Ok((waiting, answered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_linux_6_1_is_read() {
        for (status, expected) in [
            ("AA 260096/260096 idle", Health::InSync),
            ("Aa 32768/260096 recover", Health::VolumeBehind { percent: 12 }),
            ("aA 260096/260096 recover", Health::LocalBehind { percent: 99 }),
            ("aa 0/260096 idle", Health::Resyncing),
            ("aa 1024/260096 resync", Health::Resyncing),
            ("AD 260096/260096 idle", Health::VolumeFailed),
            ("DA 260096/260096 idle", Health::LocalFailed),
        ] {
            assert_eq!(health(&format!("raid1 2 {status} 0 0 -")), Some(expected), "{status}");
        }
        assert_eq!(health(""), None);
    }

    #[test]
    fn regions_grow_with_the_disk() {
        let [local, volume] = [["1:0", "1:1"], ["1:2", "1:3"]].map(|half| half.map(str::to_owned));
        let target = |sectors| Table::ToLocal.target(sectors, &local, &volume);
        let parameters = "raid1 7 0 rebuild 0 write_mostly 1 region_size 1024 2 1:0 1:1 1:2 1:3".to_owned();
        assert_eq!(target(4096), Target { sectors: 2048, kind: "raid", parameters });
        assert!(target(15_002_931_888).parameters.contains("region_size 8192 "));
    }
}
