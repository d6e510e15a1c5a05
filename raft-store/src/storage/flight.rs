//! The flight recorder: what this member observed, in blocks, one sled database a day.
//!
//! Why it exists: a policy can be replayed on real observations before it is put in force (docs/policies.md).
//! What it never does: stop or slow the member. Recording only enqueues. Records that cannot be written are counted as lost, the failure is
//! logged once, and the full state is recorded again. The age limit and the size limit both delete whole days; if a single day exceeds the
//! size limit, the rest of that day is not stored.
//!
//! A block is a sequence of records (`policies::detect::flight`). Keys are `time of its first record: u64 big endian | number: u64 big endian`;
//! a day is a UTC day by the member's own clock.

use crate::storage::daily_db::{DailyDb, DailyDbError, day_of};
use jiff::civil::Date;
use parking_lot::Mutex;
use policies::detect::flight::FlightEntry;
use policies::{Millis, Wall};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Maximum number of queued messages. Most messages hold one record, but the full state of all nodes is a single message too. A full queue
/// means that the disk hangs.
const QUEUE_MAX: usize = 4096;
/// Maximum block size: large enough to make sled's overhead negligible, small enough for one insert.
const BLOCK_BYTES_MAX: usize = 64 << 10;
/// The directory size is measured each time this many bytes were written. A measurement visits some tens of files.
const MEASURE_EVERY_BYTES: usize = 1 << 20;
/// Minimum number of bytes that one read returns, if available.
const READ_BYTES: usize = 1 << 20;

/// The recorder's counters and flags, shared by all clones of a [`FlightWriter`].
#[derive(Debug, Default)]
pub struct FlightStats {
    pub stored: AtomicU64,
    pub lost: AtomicU64,
    /// The disk usage of all days when last measured.
    pub bytes: AtomicU64,
    /// Set when the full state must be recorded again.
    needs_full_state: AtomicBool,
    /// Set while writes fail, so that the failure is logged once.
    failing: AtomicBool,
}

impl FlightStats {
    /// Counts dropped records, and logs the first failure.
    fn lose(&self, records: usize, why: &str) {
        self.lost.fetch_add(records as u64, Relaxed);
        self.needs_full_state.store(true, Relaxed);
        if !self.failing.swap(true, Relaxed) {
            tracing::warn!(why, "dropping flight records; only `hactl policy replay` is affected");
        }
    }
}

/// The write handle of the flight record. Never blocks or fails. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FlightWriter {
    to: Option<(SyncSender<Vec<FlightEntry>>, Arc<FlightStats>)>,
}

impl FlightWriter {
    /// Returns a writer that discards everything, for members without a disk.
    pub fn none() -> Self {
        FlightWriter { to: None }
    }

    pub fn is_enabled(&self) -> bool {
        self.to.is_some()
    }

    /// Queues records for writing.
    pub fn append(&self, records: Vec<FlightEntry>) {
        let Some((queue, state)) = &self.to else { return };
        let count = records.len();
        if queue.try_send(records).is_err() {
            state.lose(count, "the disk is too slow");
        }
    }

    /// Returns true, once, when a new day has begun or records were lost. The caller must then record the full state again.
    pub fn take_needs_full_state(&self) -> bool {
        self.to.as_ref().is_some_and(|(_, state)| state.needs_full_state.swap(false, Relaxed))
    }

    pub fn state(&self) -> Option<&FlightStats> {
        self.to.as_ref().map(|(_, state)| state.as_ref())
    }
}

/// The position at which a read continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    day: Date,
    key: Option<[u8; 16]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocks {
    /// Oldest first.
    pub blocks: Vec<Vec<u8>>,
    /// The cursor for the next read; `None` at the end.
    pub next: Option<Cursor>,
}

/// The read handle of the flight record. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FlightReader {
    days: Arc<Mutex<DailyDb>>,
}

impl FlightReader {
    /// Opens the flight record in `dir`. Never fails: a day's database that does not open is moved aside, or the member runs without a
    /// flight record. Files are opened only on the first write or read, by which time the member's store must have locked its directory.
    pub fn open(dir: PathBuf, keep: Millis, bytes_max: u64) -> (FlightReader, FlightWriter) {
        let days = Arc::new(Mutex::new(DailyDb::new("flight record", dir, keep)));
        let (queue, waiting) = sync_channel(QUEUE_MAX);
        let state = Arc::new(FlightStats::default());
        let flight = FlightReader { days: Arc::clone(&days) };
        let writer =
            BlockWriter { days, state: Arc::clone(&state), bytes_max, number: 0, day: None, unmeasured: 0 };
        let run = move || writer.write_all(&waiting);
        match std::thread::Builder::new().name("flight".to_owned()).spawn(run) {
            Ok(_) => (flight, FlightWriter { to: Some((queue, state)) }),
            Err(error) => {
                tracing::warn!(%error, "cannot start the flight record thread; this member keeps no flight record until \
                     it is restarted");
                (flight, FlightWriter::none())
            }
        }
    }

    /// Returns a cursor at the start of the day of `since`, or of the next stored day.
    ///
    /// # Errors
    /// [`DailyDbError`] if the directory could not be read.
    pub fn begin(&self, since: Wall) -> Result<Option<Cursor>, DailyDbError> {
        Ok(self.day_from(day_of(since))?.map(|day| Cursor { day, key: None }))
    }

    /// Reads a page of blocks from the cursor. May block on the disk, so do not call it on async threads.
    ///
    /// # Errors
    /// [`DailyDbError`] if a day could not be read.
    pub fn read(&self, from: Cursor) -> Result<Blocks, DailyDbError> {
        let db = self.lock().day(from.day)?;
        let mut blocks = Blocks { blocks: vec![], next: None };
        let mut bytes = 0;
        let after = match from.key {
            Some(key) => {
                db.range::<[u8; 16], _>((std::ops::Bound::Excluded(key), std::ops::Bound::Unbounded))
            }
            None => db.iter(),
        };
        for item in after {
            let path = self.lock().path(from.day);
            let (key, block) = item.map_err(|source| DailyDbError::Engine { doing: "read", path, source })?;
            bytes += block.len();
            blocks.blocks.push(block.to_vec());
            if bytes >= READ_BYTES {
                blocks.next =
                    key.as_ref().try_into().ok().map(|key| Cursor { day: from.day, key: Some(key) });
                return Ok(blocks);
            }
        }
        let next = from.day.tomorrow().ok().map(|day| self.day_from(day)).transpose()?.flatten();
        blocks.next = next.map(|day| Cursor { day, key: None });
        Ok(blocks)
    }

    /// Closes the record permanently, so that the next process can open it.
    pub fn close(&self) {
        self.lock().close();
    }

    fn day_from(&self, first: Date) -> Result<Option<Date>, DailyDbError> {
        Ok(self.lock().stored()?.into_iter().find(|day| *day >= first))
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, DailyDb> {
        self.days.lock()
    }
}

/// Packs queued records into blocks and stores them.
struct BlockWriter {
    days: Arc<Mutex<DailyDb>>,
    state: Arc<FlightStats>,
    bytes_max: u64,
    number: u64,
    day: Option<Date>,
    unmeasured: usize,
}

impl BlockWriter {
    fn write_all(mut self, waiting: &Receiver<Vec<FlightEntry>>) {
        while let Ok(first) = waiting.recv() {
            let (mut block, mut count, mut begins) = (vec![], 0, None);
            for record in first.into_iter().chain(waiting.try_iter().flatten()) {
                let at = *begins.get_or_insert(record.at);
                record.encode(&mut block);
                count += 1;
                if block.len() >= BLOCK_BYTES_MAX || day_of(record.at) != day_of(at) {
                    self.write(at, std::mem::take(&mut block), std::mem::take(&mut count));
                    begins = None;
                }
            }
            if let Some(at) = begins {
                self.write(at, block, count);
            }
        }
    }

    fn write(&mut self, at: Wall, block: Vec<u8>, count: usize) {
        let day = day_of(at);
        // Request the full state when a new day begins, because a reader may start at any day and must find all nodes in it.
        if self.day.replace(day).is_some_and(|before| before != day) {
            self.state.needs_full_state.store(true, Relaxed);
        }
        self.unmeasured += block.len();
        self.number += 1;
        let key = (u128::from(at.0) << 64 | u128::from(self.number)).to_be_bytes();
        let written = self.insert(day, key, block);
        match written {
            Ok(true) => {
                self.state.stored.fetch_add(count as u64, Relaxed);
                if self.state.failing.swap(false, Relaxed) {
                    tracing::info!("flight recording resumed");
                }
            }
            Ok(false) => self
                .state
                .lose(count, "today's records alone have reached flight.bytes_max; raise that limit"),
            // The member is shutting down.
            Err(DailyDbError::Closed) => {}
            Err(error) => self.state.lose(count, &policies::causes(&error)),
        }
    }

    /// Stores the block, unless this day alone already exceeds the size limit.
    fn insert(&mut self, day: Date, key: [u8; 16], block: Vec<u8>) -> Result<bool, DailyDbError> {
        let mut days = self.days.lock();
        if self.unmeasured >= MEASURE_EVERY_BYTES || self.state.bytes.load(Relaxed) > self.bytes_max {
            self.unmeasured = 0;
            let mut bytes = days.bytes()?;
            while bytes > self.bytes_max {
                let Some(oldest) = days.stored()?.first().copied().filter(|oldest| *oldest < day) else {
                    break;
                };
                days.drop_day(oldest)?;
                bytes = days.bytes()?;
            }
            self.state.bytes.store(bytes, Relaxed);
            if bytes > self.bytes_max {
                return Ok(false);
            }
        }
        days.insert(day, key, block).map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::detect::flight::{Fact, NodeFact};

    const DAY: u64 = 86_400_000;

    fn today() -> u64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis();
        u64::try_from(now).unwrap() / DAY * DAY
    }

    fn gap(at: u64, lasting: u64) -> FlightEntry {
        let sign = NodeFact::Gap { lasting: Millis(lasting) };
        FlightEntry { at: Wall(at), fact: Fact::Node("n1".parse().unwrap(), sign) }
    }

    fn read_all(flight: &FlightReader, since: u64) -> Vec<FlightEntry> {
        let (mut records, mut next) = (vec![], flight.begin(Wall(since)).unwrap());
        while let Some(cursor) = next {
            let read = flight.read(cursor).unwrap();
            for block in &read.blocks {
                let mut rest = block.as_slice();
                while let Some(record) = FlightEntry::decode(&mut rest).unwrap() {
                    records.push(record);
                }
            }
            next = read.next;
        }
        records
    }

    fn writer(dir: &std::path::Path, keep: u64, bytes_max: u64) -> (BlockWriter, FlightReader) {
        let days = Arc::new(Mutex::new(DailyDb::new("flight record", dir.to_owned(), Millis(keep))));
        let state = Arc::default();
        let writer =
            BlockWriter { days: Arc::clone(&days), state, bytes_max, number: 0, day: None, unmeasured: 0 };
        (writer, FlightReader { days })
    }

    fn write(writer: BlockWriter, records: &[FlightEntry]) {
        let (queue, waiting) = sync_channel(records.len());
        records.iter().for_each(|record| queue.try_send(vec![record.clone()]).unwrap());
        drop(queue);
        writer.write_all(&waiting);
    }

    #[test]
    fn what_is_kept_is_read_from_its_day_on_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let (writer, flight) = writer(dir.path(), 30 * DAY, u64::MAX);
        let begin = today() - 3 * DAY;
        let records: Vec<FlightEntry> = (0..90).map(|hour| gap(begin + hour * 3_600_000, hour)).collect();
        write(writer, &records);
        // A day's last block may extend a little into the next day; nothing is lost or duplicated.
        assert_eq!(read_all(&flight, begin), records);
        let later = read_all(&flight, begin + DAY + 5);
        assert!(later.len() >= 60 && records.ends_with(&later), "{}", later.len());
        assert_eq!(read_all(&flight, begin + 10 * DAY), []);
    }

    #[test]
    fn a_large_record_is_read_in_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let (writer, flight) = writer(dir.path(), 30 * DAY, u64::MAX);
        let records: Vec<FlightEntry> = (0..200_000).map(|number| gap(today() + number, number)).collect();
        write(writer, &records);
        let first = flight.read(flight.begin(Wall(today())).unwrap().unwrap()).unwrap();
        assert!(first.next.is_some() && first.blocks.len() > 1);
        assert_eq!(read_all(&flight, today()), records);
    }

    #[test]
    fn too_many_bytes_drop_the_oldest_days_and_then_the_rest_of_today() {
        let dir = tempfile::tempdir().unwrap();
        let (writer, flight) = writer(dir.path(), 30 * DAY, 1);
        let state = Arc::clone(&writer.state);
        write(writer, &[gap(today() - DAY, 1), gap(today() - DAY + 1, 2)]);
        let (mut again, _) = super::tests::writer(dir.path(), 30 * DAY, 1);
        again.days = Arc::clone(&flight.days);
        again.unmeasured = MEASURE_EVERY_BYTES;
        again.state = Arc::clone(&state);
        write(again, &[gap(today(), 3)]);
        let days: Vec<u64> = read_all(&flight, 0).iter().map(|record| record.at.0).collect();
        assert!(!days.contains(&(today() - DAY)), "{days:?}");
        assert_eq!(state.stored.load(Relaxed) + state.lost.load(Relaxed), 3);
    }

    #[test]
    fn a_broken_disk_is_counted_and_said_once() {
        let dir = tempfile::tempdir().unwrap();
        let blocked = dir.path().join("blocked");
        std::fs::write(&blocked, b"a file where the directory should be").unwrap();
        let (writer, _flight) = writer(&blocked, 30 * DAY, u64::MAX);
        let state = Arc::clone(&writer.state);
        write(writer, &[gap(today(), 1), gap(today() + 1, 2)]);
        assert_eq!((state.stored.load(Relaxed), state.lost.load(Relaxed)), (0, 2));
        assert!(state.needs_full_state.load(Relaxed));
    }

    #[test]
    fn no_tape_keeps_nothing() {
        let flight_writer = FlightWriter::none();
        flight_writer.append(vec![gap(1, 1)]);
        assert!(!flight_writer.is_enabled() && !flight_writer.take_needs_full_state());
    }
}
