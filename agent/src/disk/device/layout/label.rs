//! Reads and writes the sectors of a disk that hold the disk guard's own data.

use super::{DATA, Disk, LABEL, METADATA, SECTOR, SETUP};
use crate::disk::put;
use crate::disk::rules::{DiskContent, DiskLabel};
use crate::node::file::failed;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MAGIC: &[u8] = b"ha-agent disk 1\n";

/// Encodes a value with a magic and a hash, so that a torn or foreign block decodes to `None`.
pub(crate) fn framed(value: &impl Serialize, sectors: u64) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    let mut block = [MAGIC, blake3::hash(&json).as_bytes(), &json].concat();
    if block.len() >= bytes(sectors) {
        return Err(io::Error::other("the description of the disk is too long"));
    }
    block.resize(bytes(sectors), 0);
    Ok(block)
}

pub(crate) fn unframed<T: DeserializeOwned>(block: &[u8]) -> Option<T> {
    let (hash, rest) = block.strip_prefix(MAGIC)?.split_first_chunk::<32>()?;
    let json = rest.split(|byte| *byte == 0).next()?;
    (blake3::hash(json) == *hash).then(|| serde_json::from_slice(json).ok())?
}

/// Converts sectors to bytes. Only for counts small enough to hold in memory.
fn bytes(sectors: u64) -> usize {
    usize::try_from(sectors * SECTOR).unwrap_or(0)
}

pub(crate) fn read(device: &Path, sectors: Range<u64>) -> io::Result<Vec<u8>> {
    let mut block = vec![0; bytes(sectors.end - sectors.start)];
    let read = File::open(device).and_then(|file| {
        // Drop the device's cached pages first. They may be stale: the device mapper bypasses that cache, yet keeps it alive.
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        file.read_exact_at(&mut block, sectors.start * SECTOR)
    });
    read.map(|()| block).map_err(failed(format!("read {}", device.display())))
}

/// Writes a block and syncs it to the medium.
pub(crate) fn write(device: &Path, sector: u64, block: &[u8]) -> io::Result<()> {
    let write = |file: File| file.write_all_at(block, sector * SECTOR).and_then(|()| file.sync_data());
    File::options()
        .write(true)
        .open(device)
        .and_then(write)
        .map_err(failed(format!("write {}", device.display())))
}

pub(crate) fn zero(device: &Path, sectors: Range<u64>) -> io::Result<()> {
    write(device, sectors.start, &vec![0; bytes(sectors.end - sectors.start)])
}

pub(crate) fn is_zero(device: &Path, sectors: Range<u64>) -> io::Result<bool> {
    Ok(read(device, sectors)?.iter().all(|byte| *byte == 0))
}

/// Copies the partition table and boot loader, if they differ.
pub(crate) fn copy_head(from: &Disk, to: &Disk) -> io::Result<()> {
    let head = read(&from.node(), 0..METADATA)?;
    if head == read(&to.node(), 0..METADATA)? { Ok(()) } else { write(&to.node(), 0, &head) }
}

impl Disk {
    pub(crate) fn label(&self) -> io::Result<Option<DiskLabel>> {
        Ok(unframed(&read(&self.node(), LABEL..DATA)?))
    }

    pub(crate) fn set_label(&self, label: &DiskLabel) -> io::Result<()> {
        write(&self.node(), LABEL, &framed(label, DATA - LABEL)?)
    }

    /// Tests whether a volume accepts writes, using its unused label sectors. Returns within the session's timeouts.
    pub(crate) fn try_writing(&self) -> io::Result<()> {
        // Rescan, because the kernel remembers that the volume was write-protected at the login (`sd_read_write_protect_flag` in
        // drivers/scsi/sd.c).
        if self.is_read_only() {
            put(self.0.join("device/rescan"), "1")?;
        }
        zero(&self.node(), LABEL..DATA)
    }

    /// Erases the mirror metadata, so that the kernel treats the disk as a new half of the mirror.
    pub(crate) fn forget_mirror(&self) -> io::Result<()> {
        zero(&self.node(), METADATA..SETUP)
    }

    /// Makes the disk guard copy everything at its next start, because the mirror's bitmap misses writes made without the guard. Returns the
    /// labelled disks.
    pub(crate) fn void_copies() -> io::Result<Vec<(Disk, DiskLabel)>> {
        let disks = Vec::from_iter(Disk::labelled());
        if disks.is_empty() {
            return Err(io::Error::other("found no protected disk"));
        }
        for (disk, label) in disks.iter().filter(|(_, label)| label.content == DiskContent::Mirrored) {
            disk.set_label(&DiskLabel { content: DiskContent::Own, ..label.clone() })?;
        }
        Ok(disks)
    }

    pub(crate) fn labelled() -> impl Iterator<Item = (Disk, DiskLabel)> {
        Disk::local().filter_map(|disk| Some((disk.clone(), disk.label().ok()??)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_damaged_block_is_none(at in 0_usize..55, other in any::<Vec<u8>>()) {
            let mut block = framed(&"seven", 1).unwrap();
            prop_assert_eq!(unframed::<String>(&block), Some("seven".to_owned()));
            block[at] ^= 1;
            prop_assert_eq!(unframed::<String>(&block), None);
            prop_assert_eq!(unframed::<DiskLabel>(&[MAGIC, &other].concat()), None);
        }
    }
}
