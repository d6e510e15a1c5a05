//! The log on a disk whose fsync can be held up.

use crate::base::environment::{BlockStore, MemoryBlockStore, RedbBackend};
use crate::base::types::{self, Entry, Proposed, RaftLogId};
use crate::storage::disk::RaftDisk;
use crate::storage::identity::StoreIdentity;
use crate::storage::log::RaftLog;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, RaftLogReader, Vote};
use policies::{Command, MemberId, Proposal, Wall};
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Condvar, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

const ME: u64 = 1;

#[derive(Debug, Default)]
struct SlowBlockStore {
    bytes: MemoryBlockStore,
    held: Mutex<bool>,
    released: Condvar,
    fails: AtomicBool,
    syncs: AtomicUsize,
}

impl SlowBlockStore {
    fn hold(&self, held: bool) {
        *self.held.lock().unwrap() = held;
        self.released.notify_all();
    }
}

impl BlockStore for SlowBlockStore {
    fn len(&self) -> io::Result<u64> {
        self.bytes.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.bytes.read(offset, out)
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.bytes.write(offset, data)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.bytes.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        // Wait with a time limit, so that a failing test can still close the store.
        let limit = Duration::from_secs(30);
        drop(self.released.wait_timeout_while(self.held.lock().unwrap(), limit, |held| *held));
        self.syncs.fetch_add(1, SeqCst);
        if self.fails.load(SeqCst) { Err(io::Error::other("broken")) } else { Ok(()) }
    }
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// Entry 0 is on disk, and the next fsync is held up.
async fn log_under(leader: u64) -> (RaftLog, Arc<SlowBlockStore>) {
    let medium = Arc::<SlowBlockStore>::default();
    let db = redb::Database::builder().create_with_backend(RedbBackend(medium.clone())).unwrap();
    RaftDisk::fill(&db, &StoreIdentity { member: MemberId(ME), cluster: "test".to_owned(), store: 1 })
        .unwrap();
    let mut log = RaftLog::new(ME, Arc::new(RaftDisk::from_database(db).unwrap().0));
    log.blocking_append([entry(0, 1)]).await.unwrap();
    log.save_vote(&Vote::new_committed(1, leader)).await.unwrap();
    medium.hold(true);
    (log, medium)
}

fn id(index: u64) -> RaftLogId {
    types::LogId { term: 1, member: ME, index }.into()
}

fn entry(index: u64, bytes: usize) -> Entry {
    let command = Command::Note { text: "x".repeat(bytes) };
    let proposal = Proposal { at: Wall(1), by: "ann".into(), command };
    Entry { log_id: id(index), payload: EntryPayload::Normal(Proposed(proposal)) }
}

fn waits(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn a_leader_replicates_while_it_writes_and_commits_only_what_it_has_written() {
    let (mut log, medium) = log_under(ME).await;
    let syncs = medium.syncs.load(SeqCst);
    for index in 1..=5 {
        assert!(!waits(pin!(log.blocking_append([entry(index, 1)]))));
    }
    assert_eq!(indexes(&log.try_get_log_entries(0..9).await.unwrap()), [0, 1, 2, 3, 4, 5]);
    assert!(!waits(pin!(log.save_committed(Some(id(0))))));
    assert!(waits(pin!(log.save_committed(Some(id(1))))));
    medium.hold(false);
    log.save_committed(Some(id(5))).await.unwrap();
    assert!(medium.syncs.load(SeqCst) - syncs <= 2, "entries that wait together share an fsync");
}

/// A leader that crashed before its fsync gets its own entries back from the next leader.
#[tokio::test]
async fn a_follower_acknowledges_only_what_it_has_written_even_if_it_made_the_entry() {
    let (mut log, medium) = log_under(2).await;
    let mut append = pin!(log.blocking_append([entry(1, 1)]));
    assert!(waits(append.as_mut()));
    medium.hold(false);
    append.await.unwrap();
}

#[tokio::test]
async fn a_write_that_fails_after_its_append_fails_the_commit_and_the_next_append() {
    let (mut log, medium) = log_under(ME).await;
    log.blocking_append([entry(1, 1)]).await.unwrap();
    medium.fails.store(true, SeqCst);
    medium.hold(false);
    assert!(log.save_committed(Some(id(1))).await.unwrap_err().to_string().contains("broken"));
    assert!(log.blocking_append([entry(2, 1)]).await.is_err());
}

#[tokio::test]
async fn memory_and_append_calls_stay_bounded_while_the_disk_hangs() {
    let (mut log, medium) = log_under(ME).await;
    for index in 1..=2 {
        log.blocking_append([entry(index, 100 << 10)]).await.unwrap();
    }
    assert!(waits(pin!(log.blocking_append([entry(3, 1)]))));
    for from in 1..=2 {
        assert_eq!(indexes(&log.limited_get_log_entries(from, 3).await.unwrap()), [from]);
    }
    medium.hold(false);
}

#[tokio::test]
async fn entries_that_a_new_leader_overrules_are_gone_from_memory_too() {
    let (mut log, medium) = log_under(ME).await;
    log.blocking_append([entry(1, 1)]).await.unwrap();
    medium.hold(false);
    log.truncate_after(Some(id(0))).await.unwrap();
    assert_eq!(indexes(&log.try_get_log_entries(0..9).await.unwrap()), [0]);
}
