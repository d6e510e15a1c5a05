//! Finds the volumes on which a service can no longer write for lack of space. That is only a warning: a restart frees nothing, and the
//! volume would be as full on a spare.

use super::mounts::MountTable;
use crate::hold::probes::{Pauses, Probed};
use nix::sys::statvfs::{FsFlags, Statvfs, statvfs};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use vocabulary::{Mount, MountPath, Service};

/// A volume is full with less than this, or than 1 % if that is less. Not 0: file systems refuse writes before their last block, and a
/// database deletes the file that it could not finish, such as PostgreSQL's 16 MiB of log.
const BYTES_MIN: u64 = 32 << 20;
const INODES_MIN: u64 = 16;
/// A full volume must have this many times as much again, so that the warning does not come and go with each temporary file.
const RECOVERY_FACTOR: u64 = 4;

/// The volumes that were full at the last look.
static FULL: Mutex<BTreeMap<MountPath, Shortage>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    Bytes,
    Inodes,
}

#[derive(Clone, Copy)]
struct Supply {
    /// 0 if the file system has no such limit, as Btrfs has none on inodes.
    total: u64,
    /// Without what is reserved for root.
    available: u64,
}

struct Space {
    bytes: Supply,
    inodes: Supply,
}

/// A warning for each full volume. Blocks for as long as a file system does.
pub(crate) fn warnings(service: &Service, pauses: &Pauses) -> Result<Vec<String>, String> {
    let table = MountTable::read()?;
    let known = || FULL.lock().unwrap_or_else(PoisonError::into_inner);
    let earlier = known().clone();

    let (mut full, mut warnings) = (BTreeMap::new(), vec![]);
    for mount in service.file_systems().map(|it| &it.mount).filter(|it| table.at(&it.path, None).is_some()) {
        let path = &mount.path;
        let before = earlier.get(path).copied();
        let shortage =
            match pauses.unless_paused(&Probed::FileSystem(path.clone()), || statvfs(path.as_str())) {
                Some(Ok(found)) if found.flags().contains(FsFlags::ST_RDONLY) => None,
                Some(Ok(found)) => Space::of(&found).shortage(before),
                // The volume's probe reports a file system that fails.
                Some(Err(_)) | None => before,
            };

        if let Some(shortage) = shortage {
            full.insert(path.clone(), shortage);
            warnings.push(shortage.warning(mount));
        }
    }

    let mut known = known();
    known.retain(|path, _| service.file_systems().all(|it| it.mount.path != *path));
    known.extend(full);
    Ok(warnings)
}

impl Space {
    #[allow(clippy::useless_conversion, reason = "the counts have 32 bits on some targets")]
    fn of(found: &Statvfs) -> Space {
        let bytes = |blocks| u64::from(blocks).saturating_mul(found.fragment_size().into());
        Space {
            bytes: Supply { total: bytes(found.blocks()), available: bytes(found.blocks_available()) },
            inodes: Supply { total: found.files().into(), available: found.files_available().into() },
        }
    }

    /// The shortage that was found `before` stands for as long as it lasts, because each change of a warning is an entry in the log.
    fn shortage(&self, before: Option<Shortage>) -> Option<Shortage> {
        let is_short = |shortage, factor| {
            let (supply, min) = match shortage {
                Shortage::Bytes => (self.bytes, BYTES_MIN),
                Shortage::Inodes => (self.inodes, INODES_MIN),
            };
            supply.available < factor * min.min(supply.total.div_ceil(100))
        };

        let lasting = before.filter(|it| is_short(*it, RECOVERY_FACTOR));
        lasting.or_else(|| [Shortage::Bytes, Shortage::Inodes].into_iter().find(|it| is_short(*it, 1)))
    }
}

impl Shortage {
    fn warning(self, Mount { volume, path, .. }: &Mount) -> String {
        match self {
            Shortage::Bytes => {
                format!("volume {volume} is full; see `df -h {path}`, and delete files or grow the volume")
            }
            Shortage::Inodes => format!(
                "volume {volume} is full, with no inodes left; see `df -i {path}`, and delete files or grow the volume"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a volume of 1 TiB with a million inodes.
    fn shortage(mebibytes: u64, inodes: u64, before: Option<Shortage>) -> Option<Shortage> {
        let bytes = Supply { total: 1 << 40, available: mebibytes << 20 };
        Space { bytes, inodes: Supply { total: 1_000_000, available: inodes } }.shortage(before)
    }

    #[test]
    fn a_volume_at_the_edge_stays_full_for_the_same_reason() {
        assert_eq!(shortage(40, 20, None), None);
        assert_eq!(shortage(16, 20, None), Some(Shortage::Bytes));
        assert_eq!(shortage(40, 20, Some(Shortage::Bytes)), Some(Shortage::Bytes));
        assert_eq!(shortage(0, 20, Some(Shortage::Inodes)), Some(Shortage::Inodes));

        assert_eq!(shortage(200, 0, Some(Shortage::Bytes)), Some(Shortage::Inodes));
        assert_eq!(shortage(200, 20, Some(Shortage::Bytes)), None);
    }

    #[test]
    fn a_small_volume_and_one_without_a_limit_on_inodes_are_not_full() {
        let bytes = Supply { total: 16 << 20, available: 8 << 20 };
        assert_eq!(Space { bytes, inodes: Supply { total: 0, available: 0 } }.shortage(None), None);
    }
}
