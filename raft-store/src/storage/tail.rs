//! The newest log entries, kept in memory. A leader sends them to its followers while it is still writing them to disk.
//!
//! A leader's append is reported to openraft as written at once, so the leader writes and replicates in parallel. That is safe if the
//! leader's own copy counts towards a commit only once it is on disk (Raft dissertation, §10.2.1). openraft counts the copy earlier, but a
//! commit takes effect in only two ways: `save_committed`, which precedes every apply, and append calls. Both wait for [`Tail::on_disk`].

use crate::base::types::{Entry, LogEntry};
use crate::storage::disk::{DiskError, EncodedEntries, RaftDisk};
use std::collections::VecDeque;
use tokio::sync::watch;

/// The next append waits while more than this many bytes are unwritten. If lower, fewer entries share an fsync. If higher, more memory
/// is used while the disk hangs.
const UNWRITTEN_BYTES_MAX: usize = 128 << 10;

/// Cheap to clone; all clones are the same tail.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail(watch::Sender<Appends>);

#[derive(Debug, Default)]
struct Appends {
    /// The newest append and all unwritten ones, oldest first.
    retained: VecDeque<TailAppend>,
    begun: u64,
    /// The number of the newest append on disk. Appends are written in sequence, and none is written after a failure.
    written: u64,
    failed: Option<DiskError>,
}

#[derive(Debug)]
struct TailAppend {
    number: u64,
    first: u64,
    entries: Vec<Entry>,
    bytes: usize,
}

impl Appends {
    fn unwritten(&self) -> impl Iterator<Item = &TailAppend> {
        self.retained.iter().filter(|append| append.number > self.written)
    }
}

impl Tail {
    /// Begins to write `entries`.
    pub(crate) async fn push(&self, disk: &RaftDisk, entries: Vec<Entry>) -> Result<(), DiskError> {
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else { return Ok(()) };
        self.until(|all| all.unwritten().map(|it| it.bytes).sum::<usize>() <= UNWRITTEN_BYTES_MAX).await?;
        let records = EncodedEntries::of(&Vec::from_iter(entries.iter().map(LogEntry::from)))?;
        let (number, bytes) = (self.0.borrow().begun + 1, records.bytes());
        self.0.send_modify(|all| {
            all.retained.retain(|append| append.number > all.written);
            all.retained.push_back(TailAppend { number, first, entries, bytes });
            all.begun = number;
        });
        let (writing, tail) = (disk.begin_append(records), self.0.clone());
        tokio::spawn(async move {
            let result = writing.await;
            tail.send_modify(|all| match result {
                Ok(()) => all.written = all.written.max(number),
                Err(error) => drop(all.failed.get_or_insert(error)),
            });
        });
        Ok(())
    }

    /// The index of the newest entry in memory.
    pub(crate) fn last_index(&self) -> Option<u64> {
        Some(self.0.borrow().retained.back()?.entries.last()?.log_id.index)
    }

    /// Waits until every entry up to `index` is on disk.
    pub(crate) async fn on_disk(&self, index: u64) -> Result<(), DiskError> {
        self.until(|all| all.unwritten().all(|append| append.first > index)).await
    }

    /// Waits for all writes and empties the tail. Call it before deleting entries on disk.
    pub(crate) async fn clear(&self) -> Result<(), DiskError> {
        self.on_disk(u64::MAX).await?;
        self.0.send_modify(|all| all.retained.clear());
        Ok(())
    }

    /// Reads the part of `from..until` that is in memory. Returns the index at which that part begins (lower entries must be read from disk)
    /// and its entries: those of one append, plus as many further appends as fit in `bytes_max`.
    pub(crate) fn read(&self, from: u64, until: u64, bytes_max: usize) -> (u64, Vec<Entry>) {
        let all = self.0.borrow();
        let (mut entries, mut bytes) = (vec![], 0_usize);
        for append in &all.retained {
            bytes = if entries.is_empty() { append.bytes } else { bytes.saturating_add(append.bytes) };
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            let wanted = append.entries.iter().filter(|entry| (from..until).contains(&entry.log_id.index));
            entries.extend(wanted.cloned());
        }
        (all.retained.front().map_or(until, |append| append.first.min(until)), entries)
    }

    async fn until(&self, holds: impl Fn(&Appends) -> bool) -> Result<(), DiskError> {
        let mut tail = self.0.subscribe();
        let all = tail.wait_for(|all| all.failed.is_some() || holds(all)).await;
        all.map_err(|_gone| DiskError::Closed)?.failed.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests;
