//! Watches for programs that write to a volume without a mount, on a node that does not hold it.
//!
//! A search reads every open file of every process. So it is made only if the node has a device of such a volume, and serves all of them.

use crate::hold::storage::block::writers::Writers;
use crate::hold::storage::cache::Cache;
use crate::hold::storage::topology::Topology;
use crate::hold::storage::{DeviceUse, StorageTarget};
use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;
use vocabulary::Millis;

/// Higher: a stray writer is noticed later. Lower: more processor time on a node with many open files.
const SEARCH_KEPT_FOR: Duration = Duration::from_secs(10);

/// For each target, a process that has it open for writing. A search is used again only while `asked_at` stays the same.
pub(crate) fn raw_writers(targets: &[&StorageTarget], asked_at: Millis) -> Vec<Option<DeviceUse>> {
    static SEARCHES: Cache<Millis, Arc<Writers>> = Cache::new();
    let search = || Writers::read().without_own();
    let recent = LazyCell::new(|| SEARCHES.get(asked_at, || (Arc::new(search()), SEARCH_KEPT_FOR)));
    let fresh = LazyCell::new(search);

    let topology = Topology::recent();
    let writer_of = |target: &&StorageTarget| {
        let all = topology.devices(target, &target.access().ok()?);
        let is_suspect = all.iter().any(|it| recent.find(&it.overlapping).is_some());

        // That process may have ended since, or have opened the disk only for a moment.
        if is_suspect { all.iter().find_map(|it| fresh.find(&it.overlapping)) } else { None }
    };
    targets.iter().map(writer_of).collect()
}
