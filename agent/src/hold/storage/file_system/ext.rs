//! The check of ext2, ext3 and ext4, and the settings in their superblock that bear on a failover.
//!
//! XFS and Btrfs need no check: they replay their logs when they are mounted.

use crate::hold::storage::StorageError;
use crate::node::process::Process;
use crate::node::program;
use std::path::Path;
use std::time::Duration;
use vocabulary::VolumeId;

/// Timeout for `e2fsck -p`. It only replays the journal, unless the file system is marked as damaged; then it reads the whole file system.
const CHECK_MAX: Duration = Duration::from_secs(3600);

// The exit status of e2fsck(8) is a sum. 1 and 2 mean that it has corrected what is safe to correct.
const CORRECTED: i32 = 1 | 2;
const UNCORRECTED: i32 = 4;
const OPERATIONAL_ERROR: i32 = 8;
/// Parts of e2fsck's messages that put the fault on this node.
const NODE_FAULTS: [&str; 6] =
    ["unsupported feature", "is in use", "is mounted", "resource busy", "Memory allocation", "Read-only"];
/// Parts of e2fsck's messages that mean that the device has failed, whatever it concludes from that.
const DEVICE_FAULTS: [&str; 5] = [
    "Input/output error",
    "Error reading block",
    "Error writing block",
    "No such device",
    "unable to set superblock flags",
];

// The kernel's `filesystems/ext4/super.rst`.
const SUPERBLOCK_AT: usize = 1024;
const MAGIC: u16 = 0xef53;
const STATE_CLEAN: u16 = 1;
const INCOMPAT_64BIT: u32 = 0x80;
const INCOMPAT_MMP: u32 = 0x100;

#[derive(Clone, Copy)]
pub(super) struct Superblock {
    /// It has no error mark, and was unmounted or has a journal.
    pub(super) is_clean: bool,
    /// It has a maximum mount count or a check interval.
    pub(super) has_periodic_check: bool,
    pub(super) has_mmp: bool,
    /// In bytes. `None` if the superblock's numbers make no sense.
    pub(super) size: Option<u64>,
}

impl Superblock {
    /// `start` is the beginning of a device. `None` if that has another file system.
    pub(super) fn parse(start: &[u8]) -> Option<Superblock> {
        let field = |at: usize| start.get(SUPERBLOCK_AT + at..);
        let short = |at| field(at)?.first_chunk().copied().map(u16::from_le_bytes);
        let long = |at| field(at)?.first_chunk().copied().map(u32::from_le_bytes);

        let (mount_count_max, magic, state) = (short(0x36)?.cast_signed(), short(0x38)?, short(0x3a)?);
        let (check_interval, incompatible_features) = (long(0x44)?, long(0x60)?);

        let high_count = if incompatible_features & INCOMPAT_64BIT == 0 { 0 } else { long(0x150)? };
        let block_count = u64::from(high_count) << 32 | u64::from(long(0x04)?);
        let block_size = 2_u64.checked_pow(long(0x18)?.saturating_add(10));

        (magic == MAGIC).then_some(Superblock {
            size: block_size.and_then(|it| it.checked_mul(block_count)),
            is_clean: state == STATE_CLEAN,
            has_periodic_check: mount_count_max > 0 || check_interval > 0,
            has_mmp: incompatible_features & INCOMPAT_MMP != 0,
        })
    }
}

/// Kills the checks that this process runs. The next check starts over, as after a reset.
pub fn end_checks() -> Result<(), StorageError> {
    let is_own_check = |it: &Process| it.name() == "e2fsck" && it.descends_from(Process::own());
    let killed = Process::all().into_iter().filter(is_own_check).try_for_each(Process::kill);
    killed.map_err(|error| StorageError::System(format!("cannot kill e2fsck: {error}")))
}

/// Runs `e2fsck -p` with further `options`.
pub(super) fn check(volume: &VolumeId, device: &str, options: &[&str]) -> Result<(), StorageError> {
    let args = [&["-p"], options, &[device]].concat();
    let output = program::output("e2fsck", args, CHECK_MAX).map_err(StorageError::System)?;
    let status = output.code().map(|code| code & !CORRECTED);
    if status == Some(0) {
        return Ok(());
    }

    let says = |part: &&str| output.stdout.contains(part) || output.stderr.contains(part);
    if DEVICE_FAULTS.iter().any(says) {
        return Err(StorageError::unreadable(Path::new(device), "e2fsck has met I/O errors"));
    }

    let has_judged = status.is_some_and(|it| it & !(UNCORRECTED | OPERATIONAL_ERROR) == 0);
    let blames_node = NODE_FAULTS.iter().any(says);
    let (volume, device, cause) = (volume.clone(), device.to_owned(), output.error_message());
    if has_judged && !blames_node {
        Err(StorageError::Damaged { volume, device, cause })
    } else {
        Err(StorageError::CheckAborted { volume, device, cause })
    }
}
