//! Reads from the mirror's superblocks whether the local disk is stale (`struct dm_raid_superblock` in drivers/md/dm-raid.c).

use super::label;
use super::layout::{Disk, METADATA};
use super::rules::Freshness;
use std::io;

struct Superblock {
    /// Grows with each update.
    events: u64,
    /// A bit for each half; the local disk's is the lowest.
    failed_halves: u64,
    /// How far this half has been copied to; all ones if it is complete.
    recovered: u64,
}

impl Superblock {
    fn parse(sector: &[u8]) -> Option<Superblock> {
        let number = |at: usize| Some(u64::from_le_bytes(*sector.get(at..)?.first_chunk()?));
        let superblock =
            Superblock { events: number(16)?, failed_halves: number(24)?, recovered: number(32)? };
        sector.starts_with(b"DmRd").then_some(superblock)
    }
}

pub(super) fn freshness(local: &Disk, volume: &Disk) -> io::Result<Freshness> {
    let read = |disk: &Disk| label::read(&disk.node(), METADATA..METADATA + 1);
    Ok(compare(&read(local)?, &read(volume)?))
}

fn compare(local: &[u8], volume: &[u8]) -> Freshness {
    // A volume that is incomplete never took a write alone: the kernel does not drop the last complete half.
    let Some(volume) = Superblock::parse(volume).filter(|it| it.recovered == u64::MAX) else {
        return Freshness::Current;
    };
    // A crash between the two updates leaves a difference of one.
    let keeps_up =
        |local: Superblock| local.recovered == u64::MAX && volume.events.saturating_sub(local.events) <= 1;
    match volume.failed_halves & 1 == 0 && Superblock::parse(local).is_some_and(keeps_up) {
        true => Freshness::Current,
        false => Freshness::Stale,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sector(events: u64, failed_halves: u64, recovered: u64) -> Vec<u8> {
        let numbers = [0, events, failed_halves, recovered].into_iter().flat_map(u64::to_le_bytes);
        b"DmRd\x01\0\0\0".iter().copied().chain(numbers).collect()
    }

    #[test]
    fn a_disk_is_stale_if_the_volume_went_on_without_it() {
        let complete = |events| sector(events, 0, u64::MAX);
        for (local, volume, expected) in [
            (complete(7), complete(8), Freshness::Current),
            (sector(20, 2, u64::MAX), complete(7), Freshness::Current),
            (complete(7), sector(20, 0, 4096), Freshness::Current),
            (complete(7), vec![0; 512], Freshness::Current),
            (complete(7), sector(8, 1, u64::MAX), Freshness::Stale),
            (complete(7), complete(9), Freshness::Stale),
            (sector(9, 0, 4096), complete(9), Freshness::Stale),
            (vec![], complete(9), Freshness::Stale),
        ] {
            assert_eq!(compare(&local, &volume), expected, "{local:?} {volume:?}");
        }
    }
}
