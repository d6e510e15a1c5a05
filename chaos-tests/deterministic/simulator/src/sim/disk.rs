//! A member's simulated disk: writes are durable only after a sync, and some writes fail.
//!
//! Why it exists: the storage engine must be tried byte by byte on a disk that tears, loses, fails and lies.
//! What it never does: know what is stored.

use super::half_broken::Breakage;
use super::small_modes::FOR_EVER;
use super::world::World;
use policies::MemberId;
use raft_store::base::environment::BlockStore;
use std::io;
use std::time::Duration;

/// What a disk does to its bytes: the unit that survives a power loss whole.
const SECTOR: usize = 512;

/// The head of a redb file, with the two commit slots. A damaged slot cannot be told from a commit that a power failure has
/// torn: the store goes back to the one before, as it must after a torn one. That it does not rot is an assumption
/// (docs/development/testing.md; safety seed 15948 broke it).
const HEAD: u64 = 320;

/// The durable bytes, and the bytes in the operating system's cache.
#[derive(Clone, Debug, Default)]
pub struct DiskImage {
    /// What a process reads.
    cached: Vec<u8>,
    /// What survives.
    durable: Vec<u8>,
    /// Writes since the last sync, in order.
    unsynced: Vec<UnsyncedChange>,
    /// Every operation fails from now on.
    pub failing: Option<io::ErrorKind>,
    /// A sync reports success and does nothing.
    pub lying: bool,
    /// Milliseconds that a transaction takes.
    pub pace: u64,
    pub syncs: u64,
    /// When its file was created, where the file system tells.
    pub born: Option<u64>,
}

#[derive(Clone, Debug)]
enum UnsyncedChange {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

impl UnsyncedChange {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            UnsyncedChange::Length(length) => bytes.resize(*length, 0),
            UnsyncedChange::Write { offset, data } => {
                let end = offset + data.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*offset..end].copy_from_slice(data);
            }
        }
    }

    /// Only some of its sectors arrive.
    fn torn(&self, keep: impl Fn(usize) -> bool) -> Vec<UnsyncedChange> {
        match self {
            UnsyncedChange::Length(_) => vec![self.clone()],
            UnsyncedChange::Write { offset, data } => {
                let sectors = data.chunks(SECTOR).enumerate().filter(|(sector, _)| keep(*sector));
                let write = |(sector, data): (usize, &[u8])| UnsyncedChange::Write {
                    offset: offset + sector * SECTOR,
                    data: data.to_vec(),
                };
                sectors.map(write).collect()
            }
        }
    }
}

impl DiskImage {
    /// The power goes (a process that is killed loses nothing: the page cache outlives it): each write since the last
    /// sync arrived whole, in part, or not at all.
    pub fn lose_power(&mut self, dice: &mut operator::Dice) {
        for change in std::mem::take(&mut self.unsynced) {
            match dice.between(0, 2) {
                0 => {}
                1 => change.apply(&mut self.durable),
                _ => {
                    let sectors = dice.draw();
                    for part in change.torn(|sector| sectors >> (sector % 64) & 1 == 1) {
                        part.apply(&mut self.durable);
                    }
                }
            }
        }
        self.cached = self.durable.clone();
    }

    /// Bytes change while nobody reads them; but for those of redb's commit slots ([`HEAD`]).
    pub fn rot(&mut self, bytes: u64, dice: &mut operator::Dice) {
        for _ in 0..bytes {
            let Some(last) = (self.durable.len() as u64).checked_sub(1) else { return };
            let at = usize::try_from(dice.between(HEAD.min(last), last)).unwrap_or(0);
            self.durable[at] ^= 1 << dice.between(0, 7);
        }
        self.cached = self.durable.clone();
    }

    fn working(&self) -> io::Result<()> {
        self.failing.map_or(Ok(()), |kind| Err(io::Error::new(kind, "the simulated disk fails")))
    }

    fn change(&mut self, change: UnsyncedChange) -> io::Result<()> {
        self.working()?;
        change.apply(&mut self.cached);
        self.unsynced.push(change);
        Ok(())
    }
}

/// The disk as one incarnation of a member sees it.
#[derive(Debug)]
pub struct SimDisk {
    pub world: World,
    pub member: MemberId,
    pub life: u64,
}

impl SimDisk {
    /// Does something to the platter, unless this life is over: then nothing reaches it any more.
    fn with<T>(&self, doing: impl FnOnce(&mut DiskImage) -> io::Result<T>) -> io::Result<T> {
        self.world.with(|world| {
            let process = world.process(self.member);
            if !process.is(self.life) {
                return Err(io::Error::other("this life is over"));
            }
            doing(&mut process.platter)
        })
    }
}

impl BlockStore for SimDisk {
    fn len(&self) -> io::Result<u64> {
        self.with(|platter| Ok(platter.cached.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.with(|platter| {
            let from = usize::try_from(offset).map_err(io::Error::other)?;
            let bytes = platter.cached.get(from..from + out.len());
            out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        self.with(|platter| platter.change(UnsyncedChange::Write { offset, data: data.to_vec() }))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let length = usize::try_from(len).map_err(io::Error::other)?;
        self.with(|platter| platter.change(UnsyncedChange::Length(length)))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|platter| {
            platter.working()?;
            platter.syncs += 1;
            if !platter.lying {
                for change in std::mem::take(&mut platter.unsynced) {
                    change.apply(&mut platter.durable);
                }
            }
            Ok(())
        })?;
        self.world.with(|world| world.maybe_die_after_sync(self.member));
        Ok(())
    }

    fn created_at(&self) -> Option<u64> {
        self.world.with(|world| world.process(self.member).platter.born)
    }

    fn latency(&self) -> Duration {
        let pace = self.world.with(|world| {
            if world.has(self.member, Breakage::DiskHangs) {
                return FOR_EVER;
            }
            let most = world.process(self.member).platter.pace;
            world.dice.between(0, most)
        });
        Duration::from_millis(pace)
    }
}
