//! openraft's view of the store: the log and the vote.
//!
//! Why it exists: it translates to openraft's types and makes a restarted leader win an election again.
//! What it never does: let a follower acknowledge, or a leader commit, what is not on disk (`tail.rs`).

use crate::base::types::{Entry, RaftLogId, RaftVote, Types, Vote};
use crate::storage::disk::{DiskError, RaftDisk};
use crate::storage::io_error;
use crate::storage::tail::Tail;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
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
    ) -> io::Result<Vec<Entry>> {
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
        self.entries(from, until, None).map_err(io_error)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start, end, Some(REPLICATE_BYTES_MAX)).map_err(io_error)
    }

    /// Returns our own vote as not committed, so that a restarted leader is an ordinary member from the start, in the metrics too.
    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        let vote = self.disk.vote().map_err(io_error)?;
        let ours = |vote: Vote| Vote { committed: vote.committed && vote.member != self.me, ..vote };
        Ok(vote.map(|vote| RaftVote::from(ours(vote))))
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.tail.on_disk(u64::MAX).await.map_err(io_error)?;
        let bounds = self.disk.bounds().map_err(io_error)?;
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(RaftLogId::from),
            last_log_id: bounds.last.map(RaftLogId::from),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        self.leads = vote.committed && vote.leader_id.node_id == self.me;
        self.disk.save_vote(Vote::from(*vote)).await.map_err(io_error)
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.tail.on_disk(committed.map_or(0, |id| id.index)).await.map_err(io_error)?;
        self.disk.save_committed(committed.map(Into::into)).map_err(io_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        let committed = self.disk.committed().map_err(io_error)?;
        Ok(committed.map(RaftLogId::from))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut result = self.tail.push(&self.disk, entries.into_iter().collect()).await;
        if result.is_ok() && !self.leads {
            result = self.tail.on_disk(u64::MAX).await;
        }
        callback.io_completed(result.clone().map_err(io_error));
        result.map_err(io_error)
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        self.tail.clear().await.map_err(io_error)?;
        self.disk.truncate(last.next_index()).await.map_err(io_error)
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        self.tail.clear().await.map_err(io_error)?;
        self.disk.purge(log_id.into()).await.map_err(io_error)
    }
}
