//! Reads a device past the page cache, to see whether the storage answers.
//!
//! The device is opened read-only and shared, so udev does not probe it again, and nobody's exclusive open fails.
//! [`StorageError::Unreadable`] means that the device has failed. Any other error means that the read shows nothing.

use super::BlockDevice;
use crate::hold::storage::StorageError;
use crate::hold::storage::background::{Background, JobState};
use crate::hold::system::mounts::device_of;
use holder::VolumeConnection;
use nix::libc::{O_DIRECT, O_NONBLOCK};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for a few reads from the volume. SCSI gives up on a command after 30 s.
pub(in crate::hold::storage) const READ_MAX: Duration = Duration::from_secs(60);
const BLOCK_SIZE: usize = 4096;
/// Blocks that [`Extent::Sample`] reads at random. Higher: a spare's test takes longer on a busy array.
const RANDOM_BLOCKS: u8 = 3;

/// `O_DIRECT` needs a buffer that is aligned to the device's blocks (open(2)).
#[repr(align(4096))]
struct Block([u8; BLOCK_SIZE]);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::hold::storage) enum Extent {
    FirstBlock,
    /// For a device that is mounted. A direct read first writes out the same block of the page cache, and the first block has ext4's
    /// superblock. Reading that would hang whenever writes do.
    LastBlock,
    /// The first block and some at random, because an array whose disks hang may still have the first block in its cache.
    Sample,
}

/// Blocks for as long as the device does.
pub(in crate::hold::storage) fn read(node: &Path, extent: Extent) -> Result<(), StorageError> {
    let device = open(node)?;
    let block_count = (size(&device, node)? / BLOCK_SIZE as u64).max(1);

    match extent {
        Extent::FirstBlock => read_block(&device, node, 0),
        Extent::LastBlock => read_block(&device, node, block_count - 1),
        Extent::Sample => {
            let random = RandomState::new();
            let drawn = (0..RANDOM_BLOCKS).map(|it| random.hash_one(it) % block_count);
            [0].into_iter().chain(drawn).try_for_each(|number| read_block(&device, node, number))
        }
    }
}

pub(in crate::hold::storage) fn open(node: &Path) -> Result<File, StorageError> {
    let opened = File::options().read(true).custom_flags(O_DIRECT | O_NONBLOCK).open(node);
    opened.map_err(StorageError::device("open", node))
}

/// In bytes, as this node's kernel has it.
pub(in crate::hold::storage) fn size(mut device: &File, node: &Path) -> Result<u64, StorageError> {
    device.seek(SeekFrom::End(0)).map_err(StorageError::device("find the size of", node))
}

/// Whether the device has these bytes at this offset. They must lie within one block. Blocks for as long as the device does.
pub(in crate::hold::storage) fn has_bytes(
    node: &Path,
    offset: usize,
    bytes: &[u8],
) -> Result<bool, StorageError> {
    let device = open(node)?;
    if size(&device, node)? <= offset as u64 {
        return Ok(false);
    }
    let block = fetch_block(&device, node, (offset / BLOCK_SIZE) as u64)?;
    Ok(block.0.get(offset % BLOCK_SIZE..).is_some_and(|it| it.starts_with(bytes)))
}

fn read_block(device: &File, node: &Path, number: u64) -> Result<(), StorageError> {
    fetch_block(device, node, number).map(drop)
}

fn fetch_block(device: &File, node: &Path, number: u64) -> Result<Block, StorageError> {
    let mut block = Block([0; BLOCK_SIZE]);
    match device.read_at(&mut block.0, number * BLOCK_SIZE as u64) {
        Ok(0) => Err(StorageError::unreadable(node, "its size is 0")),
        Ok(_) => Ok(block),
        Err(error) => Err(StorageError::device("read", node)(error)),
    }
}

/// Reads a block of the device that the holder has connected. Blocks for as long as the device does.
pub(crate) fn read_connected(connection: &VolumeConnection) -> Result<(), StorageError> {
    let node = Path::new(&connection.source.what);
    let present_wwid = || BlockDevice::numbered(connection.device?)?.volume_wwid();
    if connection.wwid.as_ref().is_some_and(|wwid| present_wwid().is_some_and(|it| it != *wwid)) {
        return Err(StorageError::unreadable(node, "it is another disk now"));
    }

    let Some(number) = connection.device.filter(|it| device_of(node) != Some(*it)) else {
        return read(node, Extent::LastBlock);
    };

    // A multipath map can be renamed while it is in use.
    match BlockDevice::numbered(number) {
        Some(device) => read(&device.node, Extent::LastBlock),
        None => Err(StorageError::unreadable(node, "the device is gone")),
    }
}

/// Fails only if the device fails or does not answer within [`READ_MAX`].
pub(in crate::hold::storage) fn expect_readable(node: &Path, extent: Extent) -> Result<(), StorageError> {
    static READS: Background<(PathBuf, Extent), Result<(), StorageError>> = Background::new();
    let own = node.to_owned();

    match READS.run(&(node.to_owned(), extent), READ_MAX, move || read(&own, extent)) {
        JobState::Done(Err(error @ StorageError::Unreadable { .. })) => Err(error),
        JobState::Done(Ok(()) | Err(_)) => Ok(()),
        JobState::Running { .. } => Err(StorageError::no_answer(node)),
    }
}

/// Returns `error`, unless the device cannot be read. What a step has not found on such a device may be there all the same.
pub(crate) fn unless_unreadable<E: From<StorageError>>(node: &Path, error: E) -> E {
    expect_readable(node, Extent::Sample).map_or_else(E::from, |()| error)
}
