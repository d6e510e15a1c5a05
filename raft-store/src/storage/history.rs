//! The searchable history: every event of every applied command, one sled database a day.
//!
//! Why it exists: operators ask what happened, weeks later, and the replicated state must not grow for that. Each
//! member keeps its own copy, fed from the log.
//! What it never does: stop the member. The history can be lost: sled 0.34's `flush` is not an fsync, it may refuse to open after a
//! torn write, and it does not free purged space. So a day that fails to open is moved aside and recreated, an expired day
//! is deleted, and events are dropped instead of blocking.
//!
//! Keys are `index of the entry: u64 big endian | number of the event within it: u32 big endian`, so applying an
//! entry again after a restart writes the same event in the same place.

use crate::storage::daily_db::{DailyDb, DailyDbError, day_of};
use jiff::civil::Date;
use parking_lot::Mutex;
use policies::{Event, EventSubject, LogIndex, Millis, Wall};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use tokio::sync::broadcast;

/// Maximum number of queued writes. A failover produces some tens of events; a full queue means that the disk hangs.
const QUEUE_MAX: usize = 4096;
/// Maximum number of events by which a subscriber may lag before it gets a lag error.
const SUBSCRIBER_LAG_MAX: usize = 1024;
/// Most events that one query returns.
pub const QUERY_EVENTS_MAX: usize = 10_000;

/// A history filter. The default returns the newest events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Only events at or after this time.
    pub since: Option<Wall>,
    /// Only events at or before this time.
    pub until: Option<Wall>,
    /// Only events about this object.
    pub about: Option<EventSubject>,
    /// Return only this many of the newest events, at most [`QUERY_EVENTS_MAX`]. `None` means 100.
    pub limit: Option<usize>,
}

impl Query {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(100).min(QUERY_EVENTS_MAX)
    }

    fn matches(&self, event: &Event) -> bool {
        let about = |wanted: &EventSubject| event.about.contains(wanted);
        self.since.is_none_or(|since| event.at >= since)
            && self.until.is_none_or(|until| event.at <= until)
            && self.about.as_ref().is_none_or(about)
    }
}

/// The read handle of the history. Cheap to clone.
#[derive(Clone, Debug)]
pub struct EventHistory {
    days: Arc<Mutex<DailyDb>>,
    live: broadcast::Sender<Event>,
}

/// The write handle of the history, for the state machine.
#[derive(Clone, Debug)]
pub(crate) struct HistoryWriter {
    queue: SyncSender<Vec<Event>>,
}

/// Opens the history in `dir`. Never fails: a day that does not open is moved aside, or the member runs without history.
pub(crate) fn open(dir: PathBuf, keep: Millis) -> (EventHistory, HistoryWriter) {
    let (queue, waiting) = sync_channel(QUEUE_MAX);
    let days = Arc::new(Mutex::new(DailyDb::new("history", dir, keep)));
    let history = EventHistory { days, live: broadcast::Sender::new(SUBSCRIBER_LAG_MAX) };
    let writer = history.clone();
    let started =
        std::thread::Builder::new().name("history".to_owned()).spawn(move || writer.write_all(&waiting));
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start the history thread; this member keeps no event history until it is restarted");
    }
    (history, HistoryWriter { queue })
}

/// Returns a closed history, for a store on a block store, which has no directory.
pub(crate) fn none() -> (EventHistory, HistoryWriter) {
    let (queue, _nobody) = sync_channel(1);
    let mut days = DailyDb::new("history", PathBuf::new(), Millis(0));
    days.close();
    let history = EventHistory { days: Arc::new(Mutex::new(days)), live: broadcast::Sender::new(1) };
    (history, HistoryWriter { queue })
}

impl HistoryWriter {
    /// Queues events for writing. Never blocks.
    pub(crate) fn record(&self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        match self.queue.try_send(events.to_vec()) {
            Ok(()) => {}
            Err(TrySendError::Full(lost)) => {
                tracing::warn!(lost = lost.len(), "the disk is too slow; dropping events from the history");
            }
            Err(TrySendError::Disconnected(_)) => tracing::debug!("the history is closed"),
        }
    }
}

impl EventHistory {
    /// Subscribes to new events. An event is stored before it is sent, so subscribing and then querying misses none.
    pub fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.live.subscribe()
    }

    /// The newest events that match, oldest first.
    ///
    /// # Errors
    /// [`DailyDbError`] if a day could not be read; the cluster is not affected.
    pub async fn query(&self, query: Query) -> Result<Vec<Event>, DailyDbError> {
        self.query_visible(query, |_| true).await
    }

    /// Like [`Self::query`], but returns only events that pass `is_visible`.
    ///
    /// # Errors
    /// As [`EventHistory::query`].
    pub async fn query_visible(
        &self,
        query: Query,
        is_visible: impl Fn(&Event) -> bool + Send + 'static,
    ) -> Result<Vec<Event>, DailyDbError> {
        let days = Arc::clone(&self.days);
        let search = move || search(&mut days.lock(), &query, is_visible);
        tokio::task::spawn_blocking(search).await.map_err(DailyDbError::Stopped)?
    }

    /// Returns the events of one log entry. They are written a moment after the entry is applied.
    ///
    /// # Errors
    /// As [`EventHistory::query`].
    pub async fn of_entry(&self, index: LogIndex) -> Result<Vec<Event>, DailyDbError> {
        let days = Arc::clone(&self.days);
        let find = move || of_entry(&mut days.lock(), index);
        tokio::task::spawn_blocking(find).await.map_err(DailyDbError::Stopped)?
    }

    /// The first [`QUERY_EVENTS_MAX`] events after this entry that pass `is_visible`, oldest first. `at` is the entry's timestamp.
    ///
    /// # Errors
    /// As [`EventHistory::query`].
    pub async fn after(
        &self,
        index: LogIndex,
        at: Wall,
        is_visible: impl Fn(&Event) -> bool + Send + 'static,
    ) -> Result<Vec<Event>, DailyDbError> {
        let days = Arc::clone(&self.days);
        let find = move || after(&mut days.lock(), index, at, is_visible);
        tokio::task::spawn_blocking(find).await.map_err(DailyDbError::Stopped)?
    }

    /// Closes all days permanently, so that the next process can open them.
    pub(crate) fn close(&self) {
        self.days.lock().close();
    }

    fn write_all(&self, waiting: &Receiver<Vec<Event>>) {
        while let Ok(events) = waiting.recv() {
            for (number, event) in (0_u32..).zip(events) {
                let mut days = self.days.lock();
                if let Err(error) = write(&mut days, number, &event) {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "cannot write an event to the history; check the disk"
                    );
                }
                drop(days);
                // There may be no subscribers.
                drop(self.live.send(event));
            }
        }
    }
}

fn key_of(index: LogIndex, number: u32) -> [u8; 12] {
    let mut key = [0; 12];
    let bytes = index.0.to_be_bytes().into_iter().chain(number.to_be_bytes());
    key.iter_mut().zip(bytes).for_each(|(to, from)| *to = from);
    key
}

fn write(days: &mut DailyDb, number: u32, event: &Event) -> Result<(), DailyDbError> {
    let day = day_of(event.at);
    let json = serde_json::to_vec(event).map_err(io::Error::other);
    let path = days.path(day);
    let json = json.map_err(|source| DailyDbError::Files { doing: "encode an event for", path, source })?;
    days.insert(day, key_of(event.index, number), json)
}

fn read(day: Date, json: &[u8]) -> Option<Event> {
    let skip = |error: &serde_json::Error| tracing::warn!(%day, %error, "skipping an unreadable event in the history");
    serde_json::from_slice(json).inspect_err(skip).ok()
}

fn of_entry(days: &mut DailyDb, index: LogIndex) -> Result<Vec<Event>, DailyDbError> {
    let mut found = Vec::new();
    for day in days.stored()?.into_iter().rev() {
        let path = days.path(day);
        for item in days.day(day)?.scan_prefix(index.0.to_be_bytes()).values() {
            let engine = |source| DailyDbError::Engine { doing: "read", path: path.clone(), source };
            found.extend(read(day, &item.map_err(engine)?));
        }
        if !found.is_empty() {
            break;
        }
    }
    Ok(found)
}

fn after(
    days: &mut DailyDb,
    index: LogIndex,
    at: Wall,
    is_visible: impl Fn(&Event) -> bool,
) -> Result<Vec<Event>, DailyDbError> {
    /// How far a later leader's clock may be behind the entry's timestamp.
    const SKEW_MAX: Millis = Millis(3_600_000);
    let (mut found, first) = (Vec::new(), day_of(Wall(at.0.saturating_sub(SKEW_MAX.0))));
    for day in days.stored()?.into_iter().filter(|day| *day >= first) {
        let path = days.path(day);
        for item in days.day(day)?.range(key_of(LogIndex(index.0.saturating_add(1)), 0)..).values() {
            if found.len() >= QUERY_EVENTS_MAX {
                break;
            }
            let engine = |source| DailyDbError::Engine { doing: "read", path: path.clone(), source };
            found.extend(read(day, &item.map_err(engine)?).filter(&is_visible));
        }
    }
    found.sort_by_key(|event| event.index);
    Ok(found)
}

fn search(
    days: &mut DailyDb,
    query: &Query,
    is_visible: impl Fn(&Event) -> bool,
) -> Result<Vec<Event>, DailyDbError> {
    let mut found = Vec::new();
    let in_range = |day: &Date| {
        query.since.is_none_or(|since| *day >= day_of(since))
            && query.until.is_none_or(|until| *day <= day_of(until))
    };
    for day in days.stored()?.into_iter().filter(in_range).rev() {
        let path = days.path(day);
        for item in days.day(day)?.iter().values().rev() {
            if found.len() >= query.limit() {
                break;
            }
            let engine = |source| DailyDbError::Engine { doing: "read", path: path.clone(), source };
            found.extend(
                read(day, &item.map_err(engine)?).filter(|event| query.matches(event) && is_visible(event)),
            );
        }
    }
    found.reverse();
    found.sort_by_key(|event| (event.at, event.index));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const DAY: u64 = 86_400_000;

    fn event(index: u64, at: u64, about: &str) -> Event {
        Event::without_code(LogIndex(index), Wall(at), vec![about.into()], format!("event {index}"))
    }

    fn days(dir: &Path, keep: u64) -> DailyDb {
        DailyDb::new("history", dir.to_owned(), Millis(keep))
    }

    fn texts(events: Vec<Event>) -> Vec<u64> {
        events.into_iter().map(|event| event.index.0).collect()
    }

    #[test]
    fn events_are_found_by_time_and_object_newest_within_the_limit_and_oldest_first() {
        let dir = tempfile::tempdir().unwrap();
        let mut days = days(dir.path(), 100 * DAY);
        for index in 0..10 {
            let about = if index % 2 == 0 { "node/n1" } else { "node/n2" };
            write(&mut days, 0, &event(index, DAY * 20_000 + index * DAY / 2, about)).unwrap();
        }
        let mut find = |query| texts(search(&mut days, &query, |_| true).unwrap());
        assert_eq!(find(Query::default()), (0..10).collect::<Vec<_>>());
        assert_eq!(find(Query { limit: Some(3), ..Query::default() }), [7, 8, 9]);
        assert_eq!(find(Query { about: Some("node/n1".into()), ..Query::default() }), [0, 2, 4, 6, 8]);
        let since = Some(Wall(DAY * 20_001));
        let until = Some(Wall(DAY * 20_003));
        assert_eq!(find(Query { since, until, ..Query::default() }), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn applying_an_entry_again_writes_its_events_in_the_same_place() {
        let dir = tempfile::tempdir().unwrap();
        let mut days = days(dir.path(), DAY);
        for _ in 0..2 {
            write(&mut days, 0, &event(7, DAY, "a")).unwrap();
            write(&mut days, 1, &event(7, DAY, "b")).unwrap();
        }
        assert_eq!(search(&mut days, &Query::default(), |_| true).unwrap().len(), 2);
    }

    #[test]
    fn old_days_go_whole_but_neither_a_wild_stamp_nor_a_wild_clock_wipes_the_history() {
        let dir = tempfile::tempdir().unwrap();
        let mut days = days(dir.path(), 7 * DAY);
        write(&mut days, 0, &event(1, DAY * 10, "old")).unwrap();
        write(&mut days, 0, &event(2, DAY * 30, "new")).unwrap();
        assert_eq!(
            texts(search(&mut days, &Query::default(), |_| true).unwrap()),
            [2],
            "1970-01-11 is dropped"
        );
        write(&mut days, 0, &event(3, u64::MAX, "wild")).unwrap();
        let mut found = texts(search(&mut days, &Query::default(), |_| true).unwrap());
        found.sort_unstable();
        assert_eq!(found, [3], "by our own clock, 1970-01-31 is old as well");
    }

    #[test]
    fn a_day_that_does_not_open_is_moved_aside_and_begun_anew() {
        let dir = tempfile::tempdir().unwrap();
        let at = DAY * 20_000;
        let path = dir.path().join(day_of(Wall(at)).to_string());
        std::fs::create_dir_all(&path).unwrap();
        std::fs::write(path.join("conf"), b"this is no sled").unwrap();
        let mut days = days(dir.path(), DAY);
        write(&mut days, 0, &event(1, at, "n")).unwrap();
        assert_eq!(texts(search(&mut days, &Query::default(), |_| true).unwrap()), [1]);
        let aside = PathBuf::from(format!("{}.corrupt-1", path.display()));
        assert!(aside.join("conf").exists());
    }

    #[tokio::test]
    async fn a_subscriber_sees_what_is_recorded_and_finds_it_stored() {
        let dir = tempfile::tempdir().unwrap();
        let (history, recorder) = open(dir.path().to_owned(), Millis(DAY));
        let mut live = history.subscribe();
        recorder.record(&[event(5, 1, "n")]);
        let seen = live.recv().await.unwrap();
        assert_eq!(history.query(Query::default()).await.unwrap(), [seen]);
    }
}
