//! The file `DIR/raft.redb`: log, vote, snapshot and identity of one member.
//!
//! Why it exists: a member must retain everything that it acknowledged through any crash, or the cluster may fence twice.
//! What it never does: retry a failed write or fsync (after a failed fsync the kernel may have dropped the data and will report success
//! the next time; LWN 752063), or start empty in place of an existing store.
//!
//! One thread writes (one task on a simulated block store). It batches all queued writes into one transaction with one fsync
//! (`Durability::Immediate`), and only then completes them. Writes reach the disk in queue order, so a vote never overtakes an append.
//! Readers use redb's snapshots and never wait for the writer.

mod snapshot;

use crate::base::environment::{BlockStore, RedbBackend, Workers};
use crate::base::record::{self, DecodeError};
use crate::base::types::{LogEntry, LogId, SnapshotData, SnapshotHead, Vote};
use crate::storage::identity::StoreIdentity;
use parking_lot::{Mutex, RwLock};
use policies::Level;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;
use snapshot::{EncodedSnapshot, HEAD, SNAPSHOT};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Maps an index to an encoded [`LogEntry`]. The index is big-endian, so that key order is log order.
const LOG: TableDefinition<'_, [u8; 8], &[u8]> = TableDefinition::new("log");
/// Encoded records by name.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

const IDENTITY: &str = "identity";
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const PEER_STORES: &str = "acquaintances";
const INCARNATIONS: &str = "past";

/// Size of redb's cache. It is small because only the newest entries are read often. redb's default of 1 GiB would keep every snapshot and
/// large document in memory.
const CACHE_BYTES: usize = 2 << 20;
/// Maximum number of queued writes per transaction. Bounds memory use; safety does not depend on it.
const BATCH_MAX: usize = 1024;
/// A transaction that takes longer than this counts as hung. With a lower value, a disk that is only busy is reported. With a higher one,
/// the cluster relies on a member with a hung disk for longer.
const HANGS_AFTER: Duration = Duration::from_secs(5);
/// Interval of the empty test writes. Only a write reveals a hung disk, and an idle cluster writes nothing. A shorter interval wears the
/// disk faster.
const PROBE_EVERY: Duration = Duration::from_secs(30);

/// The start time of the transaction in progress.
type BusySince = Arc<Mutex<Option<Instant>>>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("cannot {doing}")]
    Engine {
        doing: &'static str,
        #[source]
        source: Arc<redb::Error>,
    },
    #[error("{what} is damaged")]
    Record {
        what: String,
        #[source]
        source: Arc<DecodeError>,
    },
    #[error("{0}")]
    Inconsistent(String),
    #[error("cannot encode {what}")]
    Encode {
        what: &'static str,
        #[source]
        source: Arc<serde_json::Error>,
    },
    #[error("the store accepts no writes after an earlier write failed: {0}")]
    Stopped(String),
    #[error("the store is closed")]
    Closed,
}

/// Wraps any of redb's errors.
fn engine<E: Into<redb::Error>>(doing: &'static str) -> impl FnOnce(E) -> DiskError {
    move |source| DiskError::Engine { doing, source: Arc::new(source.into()) }
}

fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, DiskError> {
    record::encode(value).map_err(|source| DiskError::Encode { what, source: Arc::new(source) })
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: impl FnOnce() -> String) -> Result<T, DiskError> {
    record::decode(bytes).map_err(|source| DiskError::Record { what: what(), source: Arc::new(source) })
}

/// Log entries as they are stored, each with its key.
pub(crate) struct EncodedEntries(Vec<([u8; 8], Vec<u8>)>);

impl EncodedEntries {
    pub(crate) fn of(entries: &[LogEntry]) -> Result<EncodedEntries, DiskError> {
        let record = |entry: &LogEntry| Ok((entry.id.index.to_be_bytes(), encode("a log entry", entry)?));
        entries.iter().map(record).collect::<Result<_, _>>().map(EncodedEntries)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(_, record)| record.len()).sum()
    }
}

/// One change. It is encoded before it is queued, so that the writer has no encoding errors to handle.
enum DiskWrite {
    Append(EncodedEntries),
    Truncate { from: u64 },
    Purge { upto: u64, record: Vec<u8> },
    Meta { key: &'static str, record: Vec<u8> },
    Snapshot(EncodedSnapshot),
}

/// The commit position that is not written yet. It is only a hint, so nothing waits for it: it is written with the next write or on
/// close.
type CommitHint = Arc<Mutex<Option<Vec<u8>>>>;

fn take(hint: &CommitHint) -> Option<DiskWrite> {
    let record = hint.lock().take()?;
    Some(DiskWrite::Meta { key: COMMITTED, record })
}

struct QueuedWrite {
    write: DiskWrite,
    done: oneshot::Sender<Result<(), DiskError>>,
}

/// The open store. Shared by everything that reads or writes it.
#[derive(Debug)]
pub(crate) struct RaftDisk {
    /// `None` once closed.
    db: Arc<RwLock<Option<Database>>>,
    queue: Mutex<Option<mpsc::UnboundedSender<QueuedWrite>>>,
    committed: CommitHint,
    failed: Arc<OnceLock<DiskError>>,
    busy: BusySince,
    pub(crate) workers: Workers,
    writer: Mutex<Option<std::thread::JoinHandle<()>>>,
}

/// The file is closed when this returns, so that it can be opened again at once.
impl Drop for RaftDisk {
    fn drop(&mut self) {
        self.close();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogBounds {
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

impl RaftDisk {
    /// Creates a store that contains only `identity`.
    pub(crate) fn create(path: &Path, identity: &StoreIdentity) -> Result<(), DiskError> {
        RaftDisk::fill(&Database::create(path).map_err(engine("create the store"))?, identity)
    }

    pub(crate) fn create_on(
        block_store: &Arc<dyn BlockStore>,
        identity: &StoreIdentity,
    ) -> Result<(), DiskError> {
        let db = Database::builder().create_with_backend(RedbBackend(Arc::clone(block_store)));
        RaftDisk::fill(&db.map_err(engine("create the store"))?, identity)
    }

    pub(crate) fn fill(db: &Database, identity: &StoreIdentity) -> Result<(), DiskError> {
        let record = encode("the identity", identity)?;
        let transaction = begin(db)?;
        transaction.open_table(LOG).map_err(engine("create the log table"))?;
        transaction.open_table(SNAPSHOT).map_err(engine("create the snapshot table"))?;
        write(&transaction, DiskWrite::Meta { key: IDENTITY, record })?;
        transaction.commit().map_err(engine("write the identity"))
    }

    pub(crate) fn open(path: &Path) -> Result<(RaftDisk, StoreIdentity), DiskError> {
        RaftDisk::from_database(engine_settings().open(path).map_err(engine("open the store"))?)
    }

    /// Opens an existing store on a block store. Must be called within a runtime.
    pub(crate) fn open_on(block_store: &Arc<dyn BlockStore>) -> Result<(RaftDisk, StoreIdentity), DiskError> {
        let db = engine_settings().create_with_backend(RedbBackend(Arc::clone(block_store)));
        RaftDisk::start(db.map_err(engine("open the store"))?, Workers::Tasks(Arc::clone(block_store)))
    }

    pub(crate) fn from_database(db: Database) -> Result<(RaftDisk, StoreIdentity), DiskError> {
        RaftDisk::start(db, Workers::Threads)
    }

    /// Starts the writer and verifies the whole store: every record must be intact and the log must have no gap.
    fn start(db: Database, workers: Workers) -> Result<(RaftDisk, StoreIdentity), DiskError> {
        let db = Arc::new(RwLock::new(Some(db)));
        let (queue, waiting) = mpsc::unbounded_channel();
        let (committed, failed, busy) = (CommitHint::default(), Arc::default(), BusySince::default());
        let writer = DiskWriter {
            db: Arc::clone(&db),
            waiting,
            committed: Arc::clone(&committed),
            failed: Arc::clone(&failed),
            busy: Arc::clone(&busy),
        };
        let thread = match &workers {
            Workers::Threads => {
                let named = std::thread::Builder::new().name("raft-store".to_owned());
                let thread = named.spawn(move || writer.run());
                let failed =
                    |error| DiskError::Inconsistent(format!("cannot start the writer thread: {error}"));
                Some(thread.map_err(failed)?)
            }
            Workers::Tasks(block_store) => {
                drop(tokio::spawn(writer.run_simulated(Arc::clone(block_store))));
                None
            }
        };
        let disk = RaftDisk {
            db,
            queue: Mutex::new(Some(queue)),
            committed,
            failed,
            busy,
            workers,
            writer: Mutex::new(thread),
        };
        let identity = disk
            .meta::<StoreIdentity>(IDENTITY)?
            .ok_or_else(|| DiskError::Inconsistent("its identity record is missing".to_owned()))?;
        disk.check()?;
        Ok((disk, identity))
    }

    /// Whether the store has never taken part in anything: no vote, no entry, no snapshot.
    pub(crate) fn is_fresh(&self) -> Result<bool, DiskError> {
        let bounds = self.bounds()?;
        Ok(self.vote()?.is_none() && bounds.last.is_none() && self.snapshot_head()?.is_none())
    }

    /// Waits for queued writes and closes the file. Every later call fails.
    pub(crate) fn close(&self) {
        drop(self.queue.lock().take());
        let writer = self.writer.lock().take();
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::error!("the thread that writes the store panicked");
        } else if let (Some(hint), None) = (take(&self.committed), self.failed.get())
            && let Err(error) = commit(&self.db, vec![hint])
        {
            tracing::warn!(error = &error as &dyn std::error::Error, "write the committed position");
        }
        drop(self.db.write().take());
    }

    pub(crate) fn hangs(&self) -> bool {
        self.busy.lock().is_some_and(|it| it.elapsed() >= HANGS_AFTER)
    }

    /// Writes an empty transaction periodically. Returns when one fails.
    pub(crate) async fn probe(&self) -> DiskError {
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            if let Err(error) = self.append(&[]).await {
                return error;
            }
        }
    }

    // --- writing ---

    pub(crate) async fn append(&self, entries: &[LogEntry]) -> Result<(), DiskError> {
        self.begin_append(EncodedEntries::of(entries)?).await
    }

    /// Queues the entries at once; the returned future only waits for the write.
    pub(crate) fn begin_append(
        &self,
        records: EncodedEntries,
    ) -> impl Future<Output = Result<(), DiskError>> + use<> {
        self.write(DiskWrite::Append(records))
    }

    /// Deletes the entries from `from` on.
    pub(crate) async fn truncate(&self, from: u64) -> Result<(), DiskError> {
        self.write(DiskWrite::Truncate { from }).await
    }

    /// Deletes the entries up to `upto`.
    pub(crate) async fn purge(&self, upto: LogId) -> Result<(), DiskError> {
        self.write(DiskWrite::Purge { upto: upto.index, record: encode("the purged position", &upto)? }).await
    }

    pub(crate) async fn save_vote(&self, vote: Vote) -> Result<(), DiskError> {
        self.write(DiskWrite::Meta { key: VOTE, record: encode("the vote", &vote)? }).await
    }

    pub(crate) fn save_committed(&self, committed: Option<LogId>) -> Result<(), DiskError> {
        let record = encode("the committed position", &committed)?;
        *self.committed.lock() = Some(record);
        Ok(())
    }

    /// Replaces the stored snapshot, unless the stored one is newer. It is newer if the leader's snapshot was installed while ours was being
    /// built. Ours must then be discarded, because the log may be purged up to the leader's snapshot.
    /// `level` is that of the state in `data`.
    pub(crate) async fn save_snapshot(
        &self,
        head: &SnapshotHead,
        level: Level,
        data: SnapshotData,
    ) -> Result<(), DiskError> {
        self.write(DiskWrite::Snapshot(EncodedSnapshot::new(head, level, data)?)).await
    }

    fn write(&self, write: DiskWrite) -> impl Future<Output = Result<(), DiskError>> + use<> {
        let (done, result) = oneshot::channel();
        if let Some(queue) = &*self.queue.lock() {
            // If the writer has ended, `done` is dropped and the receiver returns an error.
            drop(queue.send(QueuedWrite { write, done }));
        }
        async { result.await.map_err(|_gone| DiskError::Closed)? }
    }

    // --- reading ---

    fn read<T>(
        &self,
        reader: impl FnOnce(&redb::ReadTransaction) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let db = self.db.read();
        let db = db.as_ref().ok_or(DiskError::Closed)?;
        reader(&db.begin_read().map_err(engine("begin a read transaction"))?)
    }

    fn meta<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, DiskError> {
        self.record(META, key)
    }

    fn record<T: DeserializeOwned>(
        &self,
        table: TableDefinition<'_, &str, &[u8]>,
        key: &'static str,
    ) -> Result<Option<T>, DiskError> {
        let bytes = self.bytes(table, key)?;
        bytes.map(|bytes| decode(&bytes, || format!("the record {key:?}"))).transpose()
    }

    fn bytes(
        &self,
        table: TableDefinition<'_, &str, &[u8]>,
        key: &'static str,
    ) -> Result<Option<Vec<u8>>, DiskError> {
        self.read(|transaction| {
            let table = transaction.open_table(table).map_err(engine("open a table"))?;
            let value = table.get(key).map_err(engine("read a record"))?;
            Ok(value.map(|value| value.value().to_vec()))
        })
    }

    pub(crate) fn vote(&self) -> Result<Option<Vote>, DiskError> {
        self.meta(VOTE)
    }

    pub(crate) async fn save_peer_stores(&self, known: &BTreeMap<u64, u64>) -> Result<(), DiskError> {
        self.write(DiskWrite::Meta { key: PEER_STORES, record: encode("the known members", known)? }).await
    }

    pub(crate) fn incarnations(&self) -> Result<crate::base::peer_status::IncarnationLog, DiskError> {
        Ok(self.meta(INCARNATIONS)?.unwrap_or_default())
    }

    pub(crate) async fn save_incarnations(
        &self,
        log: &crate::base::peer_status::IncarnationLog,
    ) -> Result<(), DiskError> {
        self.write(DiskWrite::Meta { key: INCARNATIONS, record: encode("the member's marks", log)? }).await
    }

    /// The store id of every member that we have ever connected with.
    pub(crate) fn peer_stores(&self) -> Result<BTreeMap<u64, u64>, DiskError> {
        Ok(self.meta(PEER_STORES)?.unwrap_or_default())
    }

    /// The last known commit position. It is only a hint: it may be stale. At its start, openraft applies the log up to this
    /// position.
    pub(crate) fn committed(&self) -> Result<Option<LogId>, DiskError> {
        let unwritten = self.committed.lock().clone();
        match unwritten {
            Some(record) => decode(&record, || "the committed position".to_owned()),
            None => Ok(self.meta::<Option<LogId>>(COMMITTED)?.flatten()),
        }
    }

    /// Returns the entries in `from..until`, up to `bytes_max` bytes but at least one if there is any.
    pub(crate) fn entries(
        &self,
        from: u64,
        until: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, DiskError> {
        self.read(|transaction| {
            let table = transaction.open_table(LOG).map_err(engine("open the log"))?;
            let range =
                table.range(from.to_be_bytes()..until.to_be_bytes()).map_err(engine("read the log"))?;
            let mut entries = Vec::new();
            let mut bytes = 0_usize;
            for item in range {
                let (key, value) = item.map_err(engine("read a log entry"))?;
                bytes = bytes.saturating_add(value.value().len());
                if bytes > bytes_max && !entries.is_empty() {
                    break;
                }
                entries.push(log_entry(key.value(), value.value())?);
            }
            Ok(entries)
        })
    }

    pub(crate) fn bounds(&self) -> Result<LogBounds, DiskError> {
        let purged = self.meta::<LogId>(PURGED)?;
        let last = self.read(|transaction| {
            let table = transaction.open_table(LOG).map_err(engine("open the log"))?;
            let last = table.last().map_err(engine("read the last log entry"))?;
            last.map(|(key, value)| log_entry(key.value(), value.value())).transpose()
        })?;
        Ok(LogBounds { purged, last: last.map(|entry| entry.id).or(purged) })
    }

    pub(crate) fn snapshot_head(&self) -> Result<Option<SnapshotHead>, DiskError> {
        self.record(SNAPSHOT, HEAD)
    }

    /// The head and encoded data of the current snapshot.
    pub(crate) fn snapshot(&self) -> Result<Option<(SnapshotHead, Vec<u8>)>, DiskError> {
        self.read(snapshot::read)
    }

    /// Reads and verifies every record, because openraft trusts the store unchecked.
    fn check(&self) -> Result<(), DiskError> {
        self.vote()?;
        self.committed()?;
        let purged = self.meta::<LogId>(PURGED)?;
        let snapshot = self.snapshot()?.and_then(|(head, _)| head.last);
        if purged > snapshot {
            return Err(DiskError::Inconsistent(format!(
                "the log was purged up to {purged:?}, but the snapshot reaches only {snapshot:?}"
            )));
        }
        self.read(|transaction| {
            let table = transaction.open_table(LOG).map_err(engine("open the log"))?;
            let items = table.iter().map_err(engine("read the log"))?;
            for (expected, item) in (purged.map_or(0, |id| id.index.saturating_add(1))..).zip(items) {
                let (key, value) = item.map_err(engine("read a log entry"))?;
                let found = log_entry(key.value(), value.value())?.id.index;
                if found != expected {
                    return Err(DiskError::Inconsistent(format!(
                        "the log has a gap: expected entry {expected}, found {found}"
                    )));
                }
            }
            Ok(())
        })
    }
}

/// The redb settings for opening the store. redb trusts a cleanly closed file: a corrupt key would simply not be found, and a vote that
/// is not found can be cast twice. So every page's checksum is verified first; the whole file is read on open anyway.
pub(crate) fn engine_settings() -> redb::Builder {
    let mut settings = Database::builder();
    settings.set_check_integrity_on_open(true);
    settings.set_cache_size(CACHE_BYTES);
    settings
}

fn log_entry(key: [u8; 8], value: &[u8]) -> Result<LogEntry, DiskError> {
    let index = u64::from_be_bytes(key);
    let entry: LogEntry = decode(value, || format!("log entry {index}"))?;
    if entry.id.index != index {
        return Err(DiskError::Inconsistent(format!("log entry {index} is labelled {}", entry.id.index)));
    }
    Ok(entry)
}

fn begin(db: &Database) -> Result<WriteTransaction, DiskError> {
    let mut transaction = db.begin_write().map_err(engine("begin a write transaction"))?;
    transaction.set_durability(Durability::Immediate).map_err(engine("make the transaction durable"))?;
    Ok(transaction)
}

fn write(transaction: &WriteTransaction, write: DiskWrite) -> Result<(), DiskError> {
    match write {
        DiskWrite::Append(EncodedEntries(entries)) => {
            let mut log = transaction.open_table(LOG).map_err(engine("open the log"))?;
            for (index, record) in entries {
                log.insert(index, record.as_slice()).map_err(engine("append to the log"))?;
            }
        }
        DiskWrite::Truncate { from } => {
            let mut log = transaction.open_table(LOG).map_err(engine("open the log"))?;
            log.retain_in(from.to_be_bytes().., |_, _| false).map_err(engine("truncate the log"))?;
        }
        DiskWrite::Purge { upto, record } => {
            // Write `purged` first: if the order ever matters, overstating the purged position is safe.
            let mut meta = transaction.open_table(META).map_err(engine("open the records"))?;
            meta.insert(PURGED, record.as_slice()).map_err(engine("write the purged position"))?;
            let mut log = transaction.open_table(LOG).map_err(engine("open the log"))?;
            log.retain_in(..=upto.to_be_bytes(), |_, _| false).map_err(engine("purge the log"))?;
        }
        DiskWrite::Meta { key, record } => {
            let mut meta = transaction.open_table(META).map_err(engine("open the records"))?;
            meta.insert(key, record.as_slice()).map_err(engine("write a record"))?;
        }
        DiskWrite::Snapshot(snapshot) => snapshot.write(transaction)?,
    }
    Ok(())
}

/// One transaction for all of `writes`.
fn commit(db: &RwLock<Option<Database>>, writes: Vec<DiskWrite>) -> Result<(), DiskError> {
    let db = db.read();
    let db = db.as_ref().ok_or(DiskError::Closed)?;
    let transaction = begin(db)?;
    for one in writes {
        write(&transaction, one)?;
    }
    transaction.commit().map_err(engine("commit to disk"))
}

/// The single writer. It ends when the store is closed, and rejects all writes after a failure.
struct DiskWriter {
    db: Arc<RwLock<Option<Database>>>,
    waiting: mpsc::UnboundedReceiver<QueuedWrite>,
    committed: CommitHint,
    failed: Arc<OnceLock<DiskError>>,
    busy: BusySince,
}

impl DiskWriter {
    fn set_busy(&self, since: Option<Instant>) {
        *self.busy.lock() = since;
    }

    fn run(mut self) {
        while let Some(first) = self.waiting.blocking_recv() {
            self.set_busy(Some(Instant::now()));
            self.write(first);
        }
    }

    async fn run_simulated(mut self, block_store: Arc<dyn BlockStore>) {
        while let Some(first) = self.waiting.recv().await {
            self.set_busy(Some(Instant::now()));
            tokio::time::sleep(block_store.latency()).await;
            self.write(first);
        }
    }

    /// Commits `first` and all other queued writes in one transaction, then sends the results.
    fn write(&mut self, first: QueuedWrite) {
        // Take the commit hint before draining the queue, so that the hint never reaches the disk ahead of a write that was queued earlier.
        let hint = take(&self.committed);
        let waiting = std::iter::from_fn(|| self.waiting.try_recv().ok());
        let queued = std::iter::once(first).chain(waiting.take(BATCH_MAX - 1));
        let (writes, done): (Vec<_>, Vec<_>) = queued.map(|one| (one.write, one.done)).unzip();
        let result = match self.failed.get() {
            None => commit(&self.db, writes.into_iter().chain(hint).collect()),
            Some(error) => Err(DiskError::Stopped(error.to_string())),
        };
        if let Err(error) = &result
            && self.failed.set(error.clone()).is_ok()
        {
            tracing::error!(
                error = error as &dyn std::error::Error,
                "cannot write to the store, so this member stops; check its disk and free space"
            );
        }
        self.set_busy(None);
        for done in done {
            // The caller may have been cancelled; the write is on disk regardless.
            drop(done.send(result.clone()));
        }
    }
}
