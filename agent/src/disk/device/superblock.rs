//! The mirror's superblocks: `struct dm_raid_superblock` in drivers/md/dm-raid.c, and `bitmap_super_t` in drivers/md/md-bitmap.h.
//!
//! They show whether the local disk is stale, and decide which regions the kernel copies.

use super::layout::{Disk, METADATA, label};
use crate::disk::rules::Freshness;
use std::io;

/// Byte offsets in a half's metadata: `disk_recovery_offset`, `array_resync_offset`, the bitmap's superblock, and its `events_cleared`.
const RECOVERED: usize = 32;
const RESYNCED: usize = 40;
const BITMAP: usize = 4096;
const EVENTS_CLEARED: usize = BITMAP + 32;
/// The number of sectors that contain both superblocks.
const SECTORS: u64 = 16;

struct Superblock {
    /// Grows with each update.
    events: u64,
    /// One bit per failed half. The lowest bit is the local disk.
    failed_halves: u64,
    /// How far the copy onto this half has progressed; `u64::MAX` if the half is complete.
    recovered: u64,
}

impl Superblock {
    fn parse(sector: &[u8]) -> Option<Superblock> {
        let number = |at: usize| Some(u64::from_le_bytes(*sector.get(at..)?.first_chunk()?));
        let superblock =
            Superblock { events: number(16)?, failed_halves: number(24)?, recovered: number(RECOVERED)? };
        sector.starts_with(b"DmRd").then_some(superblock)
    }
}

fn read(half: &Disk) -> io::Result<Vec<u8>> {
    label::read(&half.node(), METADATA..METADATA + SECTORS)
}

pub(crate) fn freshness(local: &Disk, volume: &Disk) -> io::Result<Freshness> {
    Ok(compare(&read(local)?, &read(volume)?))
}

fn compare(local: &[u8], volume: &[u8]) -> Freshness {
    // An incomplete volume never has writes that the local disk lacks: the kernel does not drop the last complete half.
    let Some(volume) = Superblock::parse(volume).filter(|it| it.recovered == u64::MAX) else {
        return Freshness::Current;
    };
    // A crash between the updates of the two superblocks leaves their event counts one apart.
    let keeps_up =
        |local: Superblock| local.recovered == u64::MAX && volume.events.saturating_sub(local.events) <= 1;
    match volume.failed_halves & 1 == 0 && Superblock::parse(local).is_some_and(keeps_up) {
        true => Freshness::Current,
        false => Freshness::Stale,
    }
}

/// True once the kernel has recorded on the local disk that the volume has failed.
pub(crate) fn has_dropped_volume(local: &Disk) -> io::Result<bool> {
    Ok(Superblock::parse(&read(local)?).is_some_and(|it| it.failed_halves & 2 != 0))
}

/// Conditions under which the kernel would skip regions that the bitmap marks. Each is fixed by zeroing a field of one half.
#[derive(Clone, Copy)]
pub(crate) enum SuperblockReset {
    /// If `events_cleared` equals the event count, the kernel drops the bitmap's marks even though a half is missing (`bitmap_load` in
    /// md-bitmap.c).
    Cleared,
    /// Unlike md's own superblocks, dm-raid's superblock says "clean" even while writes are under way (`super_sync` in dm-raid.c).
    Clean,
    /// The kernel resumes an interrupted copy where it stopped, but earlier regions may have been marked again since.
    PartialCopy,
    /// The kernel trusts a half that is marked complete, regardless of its event count.
    Complete,
}

/// Applies the resets. No active table may be writing to this half.
pub(crate) fn reset(half: &Disk, resets: &[SuperblockReset]) -> io::Result<()> {
    let before = read(half)?;
    let after = with_resets(before.clone(), resets);
    if after == before { Ok(()) } else { label::write(&half.node(), METADATA, &after) }
}

fn with_resets(mut metadata: Vec<u8>, resets: &[SuperblockReset]) -> Vec<u8> {
    let Some(superblock) = Superblock::parse(&metadata) else { return metadata };
    let field = |reset: &SuperblockReset| match reset {
        SuperblockReset::Cleared => Some(EVENTS_CLEARED),
        SuperblockReset::Clean => Some(RESYNCED),
        SuperblockReset::PartialCopy => (superblock.recovered != u64::MAX).then_some(RECOVERED),
        SuperblockReset::Complete => Some(RECOVERED),
    };
    for at in resets.iter().filter_map(field) {
        metadata.iter_mut().skip(at).take(size_of::<u64>()).for_each(|byte| *byte = 0);
    }
    metadata
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_changes_only_its_field() {
        let changed = |mut metadata: Vec<u8>, resets: &[SuperblockReset]| {
            metadata.resize(8192, 0xff);
            let after = with_resets(metadata.clone(), resets);
            Vec::from_iter((0..8192).step_by(8).filter(|at| metadata[*at..at + 8] != after[*at..at + 8]))
        };
        let (complete, restart) = (
            sector(7, 0, u64::MAX),
            [SuperblockReset::Cleared, SuperblockReset::Clean, SuperblockReset::PartialCopy],
        );
        assert_eq!(changed(complete.clone(), &restart), [40, 4128]);
        assert_eq!(changed(complete, &[SuperblockReset::Complete]), [32]);
        assert_eq!(changed(sector(7, 0, 4096), &[SuperblockReset::PartialCopy]), [32]);
        assert_eq!(changed(vec![], &restart), [0_usize; 0]);
    }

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
