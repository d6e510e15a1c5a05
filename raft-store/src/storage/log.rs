//! openraft's view of the store: the log and the vote.
//!
//! Why it exists: it translates to openraft's types and works around two pitfalls of openraft 0.9
//! (`docs/development/decisions.md`).
//! What it never does: let a follower acknowledge, or a leader commit, what is not on disk (`tail.rs`).

use crate::base::types::{Entry, Types, Vote};
use crate::storage::disk::{DiskError, RaftDisk};
use crate::storage::tail::Tail;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogId, LogState, OptionalSend, RaftLogReader, StorageError, StorageIOError};
use policies::causes;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// Maximum number of log bytes in one append call. This keeps a frame far below its size limit, even as JSON, and lets a slow member
/// acknowledge entries bit by bit. At least one entry is always sent.
const REPLICATE_BYTES_MAX: usize = 128 << 10;

/// The log storage for openraft. Cheap to clone; every replication task has one.
#[derive(Clone, Debug)]
pub(crate) struct RaftLog {
    me: u64,
    disk: Arc<RaftDisk>,
    pub(crate) tail: Tail,
    /// Whether the newest vote saved by this process made us leader.
    leads: bool,
}

type IoError = StorageIOError<u64>;

fn wrap(kind: fn(AnyError) -> IoError) -> impl Fn(DiskError) -> StorageError<u64> {
    move |error| StorageError::IO { source: kind(AnyError::error(causes(&error))) }
}

impl RaftLog {
    pub(crate) fn new(me: u64, disk: Arc<RaftDisk>) -> RaftLog {
        RaftLog { me, disk, tail: Tail::default(), leads: false }
    }

    /// Returns the entries in `from..until`, or a prefix of them if `limit` (in bytes) is set.
    fn entries(&self, from: u64, until: u64, limit: Option<usize>) -> Result<Vec<Entry>, DiskError> {
        let bytes_max = limit.unwrap_or(usize::MAX);
        let (stored, newest) = self.tail.read(from, until, bytes_max);
        if from >= stored {
            return Ok(newest);
        }
        let older = self.disk.entries(from, stored, bytes_max)?;
        // With a limit, omit the in-memory entries once any came from disk: the disk read may have used up the limit, and a limited read may
        // end early.
        let newest = if limit.is_none() || older.is_empty() { newest } else { vec![] };
        Ok(older.into_iter().map(Entry::from).chain(newest).collect())
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError<u64>> {
        let from = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let until = match range.end_bound() {
            Bound::Included(&index) => index.saturating_add(1),
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        };
        self.entries(from, until, None).map_err(wrap(IoError::read_logs))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError<u64>> {
        self.entries(start, end, Some(REPLICATE_BYTES_MAX)).map_err(wrap(IoError::read_logs))
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<u64>> {
        self.tail.on_disk(u64::MAX).await.map_err(wrap(IoError::write_logs))?;
        let bounds = self.disk.bounds().map_err(wrap(IoError::read_logs))?;
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(LogId::from),
            last_log_id: bounds.last.map(LogId::from),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &openraft::Vote<u64>) -> Result<(), StorageError<u64>> {
        self.leads = vote.committed && vote.leader_id.node_id == self.me;
        self.disk.save_vote(Vote::from(*vote)).await.map_err(wrap(IoError::write_vote))
    }

    /// Returns our own vote as not committed, so that a restarted leader must win an election. If the vote were committed, openraft would
    /// resume leadership in the same term without an election (0.9.25 `engine_impl.rs:157`), and could serve reads that miss acknowledged
    /// entries. That happened in 7 of 1,000 simulated seeds.
    async fn read_vote(&mut self) -> Result<Option<openraft::Vote<u64>>, StorageError<u64>> {
        let vote = self.disk.vote().map_err(wrap(IoError::read_vote))?;
        let ours = |vote: Vote| Vote { committed: vote.committed && vote.member != self.me, ..vote };
        Ok(vote.map(|vote| openraft::Vote::from(ours(vote))))
    }

    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Result<(), StorageError<u64>> {
        self.tail.on_disk(committed.map_or(0, |id| id.index)).await.map_err(wrap(IoError::write_logs))?;
        self.disk.save_committed(committed.map(Into::into)).map_err(wrap(IoError::write))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<u64>>, StorageError<u64>> {
        let committed = self.disk.committed().map_err(wrap(IoError::read))?;
        Ok(committed.map(LogId::from))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut result = self.tail.push(&self.disk, entries.into_iter().collect()).await;
        if result.is_ok() && !self.leads {
            result = self.tail.on_disk(u64::MAX).await;
        }
        callback.log_io_completed(result.clone().map_err(io::Error::other));
        result.map_err(wrap(IoError::write_logs))
    }

    async fn truncate(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        self.tail.clear().await.map_err(wrap(IoError::write_logs))?;
        self.disk.truncate(log_id.index).await.map_err(wrap(IoError::write_logs))
    }

    async fn purge(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        self.tail.clear().await.map_err(wrap(IoError::write_logs))?;
        self.disk.purge(log_id.into()).await.map_err(wrap(IoError::write_logs))
    }
}
