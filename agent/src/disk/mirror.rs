//! The device-mapper devices of the mirror, made with `dmsetup` (the kernel's `admin-guide/device-mapper/dm-raid.rst`).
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
use super::{entries, run, text};
use std::io;
use std::path::PathBuf;
use std::process::Command;

const MIRROR: &str = "ha-mirror";
const LOCAL: &str = "ha-mirror-local";
const VOLUME: &str = "ha-mirror-volume";
const PATH: &str = "ha-mirror-path";
const ERRORS: &str = "ha-mirror-errors";
/// The kernel takes no more regions, and their bitmap fits before the label.
const REGIONS_MAX: u64 = 1 << 21;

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
    fn text(self, sectors: u64, local: &str, volume: &str) -> String {
        let length = sectors - DATA;
        let region = region(length);
        let alone = |half: &str| format!("0 {length} linear {} 0", half.rsplit(' ').next().unwrap_or(half));
        let raid = |more: &str, volume: &str| {
            let count = 3 + more.split_whitespace().count();
            format!("0 {length} raid raid1 {count} 0 {more}region_size {region} 2 {local} {volume}")
        };
        match self {
            Table::Local => alone(local),
            Table::Volume => alone(volume),
            Table::Tracking => raid("", "- -"),
            Table::Both => raid("write_mostly 1 ", volume),
            Table::ToVolume => raid("rebuild 1 write_mostly 1 ", volume),
            Table::ToLocal => raid("rebuild 0 write_mostly 1 ", volume),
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
    /// One is being copied to.
    Recovering {
        percent: u8,
    },
    LocalFailed,
    VolumeFailed,
}

/// `0 260096 raid raid1 2 Aa 32768/260096 recover 0 0 -`
fn health(status: &str) -> Option<Health> {
    let mut words = status.split_whitespace().skip(5);
    let (halves, (done, all), action) = (words.next()?, words.next()?.split_once('/')?, words.next()?);
    let (done, all): (u64, u64) = (done.parse().ok()?, all.parse().ok()?);
    Some(match halves.as_bytes() {
        [b'D', _] => Health::LocalFailed,
        [_, b'D'] => Health::VolumeFailed,
        b"AA" if done == all && action == "idle" => Health::InSync,
        b"aa" | b"AA" if action == "resync" => Health::Resyncing,
        _ => Health::Recovering {
            percent: u8::try_from(done.saturating_mul(100).checked_div(all)?.min(99)).ok()?,
        },
    })
}

fn dmsetup(words: &[&str]) -> io::Result<String> {
    // udev may be gone, or stand still with the system's disk.
    run(Command::new("dmsetup").arg("--noudevsync").args(words))
}

fn find(name: &str) -> Option<PathBuf> {
    entries("/sys/block").into_iter().find(|it| text(it.join("dm/name")).is_ok_and(|found| found == name))
}

/// Makes a device or changes its table, and gives its id.
fn set(name: &str, table: &str) -> io::Result<String> {
    if find(name).is_some() {
        dmsetup(&["load", name, "--table", table])?;
        dmsetup(&["suspend", "--nolockfs", name])?;
        dmsetup(&["resume", name])?;
    } else {
        dmsetup(&["create", name, "--table", table])?;
    }
    Disk(find(name).ok_or_else(|| io::Error::other(format!("{name} has vanished")))?).id()
}

/// Makes a device unless it exists, and gives its id.
fn once(name: &str, table: &str) -> io::Result<String> {
    find(name).map_or_else(|| set(name, table), |made| Disk(made).id())
}

fn linear(name: &str, sectors: u64, below: &str, start: u64) -> io::Result<String> {
    once(name, &format!("0 {sectors} linear {below} {start}"))
}

pub(super) struct Devices {
    pub(super) layout: Layout,
    /// `None` until it is made.
    pub(super) table: Option<Table>,
    local: String,
    volume: String,
    /// The volume's device, which is another after a new login.
    path: Option<String>,
    /// The volume's half in sysfs.
    counters: Vec<PathBuf>,
}

impl Devices {
    pub(super) fn new(layout: Layout) -> Devices {
        let (local, volume) = Default::default();
        Devices { layout, table: None, local, volume, path: None, counters: vec![] }
    }

    fn half(&self, name: &str, below: &str) -> io::Result<String> {
        let metadata = linear(&format!("{name}-meta"), LABEL - METADATA, below, METADATA)?;
        Ok(format!("{metadata} {}", linear(name, self.layout.sectors - DATA, below, DATA)?))
    }

    pub(super) fn use_local(&mut self, disk: &Disk) -> io::Result<()> {
        self.local = self.half(LOCAL, &disk.id()?)?;
        Ok(())
    }

    /// Also after the volume was lost: what waits for it goes on.
    pub(super) fn use_volume(&mut self, volume: &Disk) -> io::Result<()> {
        let (id, sectors) = (volume.id()?, self.layout.sectors);
        let table = format!("0 {sectors} raid raid1 4 0 nosync region_size {} 2 - {id} - -", region(sectors));
        let errors =
            if self.path.as_ref() == Some(&id) { once(ERRORS, &table)? } else { set(ERRORS, &table)? };
        let path = once(
            PATH,
            &format!("0 {sectors} multipath 2 queue_mode bio 0 1 1 round-robin 0 1 1 {errors} 1"),
        )?;
        (self.volume, self.path) = (self.half(VOLUME, &path)?, Some(id));
        self.counters = [VOLUME, &format!("{VOLUME}-meta")].into_iter().filter_map(find).collect();
        dmsetup(&["message", PATH, "0", "reinstate_path", &errors]).map(drop)
    }

    fn wait_for_volume(&self, waits: bool) -> io::Result<()> {
        if self.path.is_some() {
            dmsetup(&["message", PATH, "0", if waits { "queue_if_no_path" } else { "fail_if_no_path" }])?;
        }
        Ok(())
    }

    /// Afterwards writes wait for the volume if the table has it. They do not meanwhile, or a lost volume would hang the guard: so
    /// call it only while the log does not count on the volume, or before anything is mounted.
    pub(super) fn switch(&mut self, table: Table) -> io::Result<()> {
        self.wait_for_volume(false)?;
        let mirror = set(MIRROR, &table.text(self.layout.sectors, &self.local, &self.volume))?;
        self.wait_for_volume(table.has_volume())?;
        if self.table.is_none() {
            for it in &self.layout.partitions {
                linear(&format!("ha-disk{}", it.number), it.sectors, &mirror, it.start.saturating_sub(DATA))?;
            }
        }
        self.table = Some(table);
        Ok(())
    }

    /// Stops all I/O until the next [`Devices::switch`].
    pub(super) fn freeze() -> io::Result<()> {
        dmsetup(&["suspend", "--nolockfs", MIRROR]).map(drop)
    }

    pub(super) fn health() -> io::Result<Health> {
        let status = dmsetup(&["status", MIRROR])?;
        health(&status).ok_or_else(|| io::Error::other(format!("cannot read the mirror's status {status:?}")))
    }

    /// Requests that wait for the volume, and those that it has answered. Reading from it to find out could not be interrupted.
    pub(super) fn traffic(&self) -> io::Result<(u64, u64)> {
        let (mut waiting, mut answered) = (0, 0);
        for half in &self.counters {
            let counts =
                Vec::from_iter(text(half.join("stat"))?.split_whitespace().map(|it| it.parse().unwrap_or(0)));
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
            ("Aa 32768/260096 recover", Health::Recovering { percent: 12 }),
            ("aA 260096/260096 recover", Health::Recovering { percent: 99 }),
            ("aa 1024/260096 resync", Health::Resyncing),
            ("AD 260096/260096 idle", Health::VolumeFailed),
            ("DA 260096/260096 idle", Health::LocalFailed),
        ] {
            assert_eq!(health(&format!("0 260096 raid raid1 2 {status} 0 0 -")), Some(expected), "{status}");
        }
        assert_eq!(health("0 260096 linear"), None);
    }

    #[test]
    fn regions_grow_with_the_disk() {
        let table = |sectors| Table::ToLocal.text(sectors, "1:0 1:1", "1:2 1:3");
        assert_eq!(
            table(4096),
            "0 2048 raid raid1 7 0 rebuild 0 write_mostly 1 region_size 1024 2 1:0 1:1 1:2 1:3"
        );
        assert!(table(15_002_931_888).contains("region_size 8192 "));
    }
}
