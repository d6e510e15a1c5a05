//! Storage for expendable data: one sled database per day, so that old data can be deleted a day at a time.
//!
//! Why it exists: neither the history nor the flight record may grow without bound, and sled frees purged space only when its directory
//! is deleted (`docs/development/decisions.md`).
//! What it never does: stop the member. A day that fails to open is moved aside and recreated; an expired day is deleted.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use policies::{Millis, Wall};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of open days: today, yesterday around midnight, and two for a query. Each costs a cache and a thread.
const OPEN_MAX: usize = 4;
/// Cache size per day, in bytes. sled's default of 1 GiB assumes a single database per process.
const CACHE_BYTES: u64 = 2 << 20;
/// How often sled writes to the kernel. Unwritten data is lost if the process dies.
const FLUSH_EVERY_MS: u64 = 500;

#[derive(Debug, thiserror::Error)]
pub enum DailyDbError {
    #[error("cannot {doing} {}", path.display())]
    Files {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot {doing} {}", path.display())]
    Engine {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: sled::Error,
    },
    /// The member is shutting down.
    #[error("the member is shutting down")]
    Closed,
    #[error("the search was aborted: {0}")]
    Stopped(#[source] tokio::task::JoinError),
}

#[derive(Debug)]
pub(crate) struct DailyDb {
    /// The name of the stored data, for log messages.
    what: &'static str,
    dir: PathBuf,
    keep: Millis,
    open: BTreeMap<Date, sled::Db>,
    closed: bool,
}

/// The UTC day of a timestamp. A timestamp outside jiff's range maps to the first or last day.
pub(crate) fn day_of(at: Wall) -> Date {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX).to_zoned_datetime(TimeZone::UTC).date()
}

impl DailyDb {
    /// Opens nothing yet. `what` names the stored data in log messages.
    pub(crate) fn new(what: &'static str, dir: PathBuf, keep: Millis) -> Self {
        DailyDb { what, dir, keep, open: BTreeMap::new(), closed: false }
    }

    /// Closes all days permanently, so that the next process can open them.
    pub(crate) fn close(&mut self) {
        self.closed = true;
        self.open.clear();
    }

    /// Inserts into a day. The first write to a day also deletes expired days.
    pub(crate) fn insert(
        &mut self,
        day: Date,
        key: impl AsRef<[u8]>,
        value: Vec<u8>,
    ) -> Result<(), DailyDbError> {
        let begins = !self.open.contains_key(&day);
        let written = self.day(day)?.insert(key, value);
        let path = self.path(day);
        written.map_err(|source| DailyDbError::Engine { doing: "write to", path, source })?;
        if begins {
            self.drop_old()?;
        }
        Ok(())
    }

    pub(crate) fn path(&self, day: Date) -> PathBuf {
        self.dir.join(day.to_string())
    }

    /// The database of a day, opened if necessary; the least recent day is closed if there are too many.
    pub(crate) fn day(&mut self, day: Date) -> Result<sled::Db, DailyDbError> {
        if self.closed {
            return Err(DailyDbError::Closed);
        }
        if let Some(db) = self.open.get(&day) {
            return Ok(db.clone());
        }
        while self.open.len() >= OPEN_MAX && self.open.pop_first().is_some() {}
        let db = self.open_day(day)?;
        self.open.insert(day, db.clone());
        Ok(db)
    }

    fn open_day(&self, day: Date) -> Result<sled::Db, DailyDbError> {
        let path = self.path(day);
        match open_sled(&path) {
            Ok(db) => Ok(db),
            Err(error) => {
                let aside = free_name(&path);
                tracing::warn!(what = self.what, day = %day, why = error, aside = %aside.display(),
                    "cannot open one day's database; moving it aside and starting an empty one");
                let files = |source| DailyDbError::Files { doing: "move aside", path: path.clone(), source };
                std::fs::rename(&path, &aside).map_err(files)?;
                open_sled(&path).map_err(|reason| files(io::Error::other(reason)))
            }
        }
    }

    /// The days on disk, oldest first. Other names in the directory are ignored.
    pub(crate) fn stored(&self) -> Result<Vec<Date>, DailyDbError> {
        let files = |source| DailyDbError::Files { doing: "list", path: self.dir.clone(), source };
        let mut days = Vec::new();
        let list = match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(days),
            list => list.map_err(files)?,
        };
        for entry in list {
            let name = entry.map_err(files)?.file_name();
            days.extend(name.to_str().and_then(|name| name.parse::<Date>().ok()));
        }
        days.sort_unstable();
        Ok(days)
    }

    /// Deletes days that are more than `keep` before both today *and* the newest stored day, so that a clock jump or one bad timestamp
    /// cannot wipe the history.
    fn drop_old(&mut self) -> Result<(), DailyDbError> {
        let stored = self.stored()?;
        let Some(&newest) = stored.last() else { return Ok(()) };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let today = day_of(Wall(u64::try_from(now).unwrap_or(u64::MAX)));
        for day in too_old(&stored, newest.min(today), self.keep) {
            self.drop_day(day)?;
        }
        Ok(())
    }

    pub(crate) fn drop_day(&mut self, day: Date) -> Result<(), DailyDbError> {
        self.open.remove(&day);
        let path = self.path(day);
        std::fs::remove_dir_all(&path).map_err(|source| DailyDbError::Files {
            doing: "delete",
            path,
            source,
        })?;
        tracing::info!(what = self.what, %day, "deleted the records of an old day");
        Ok(())
    }

    /// The disk usage of all days, in bytes.
    pub(crate) fn bytes(&self) -> Result<u64, DailyDbError> {
        let files = |source| DailyDbError::Files { doing: "measure", path: self.dir.clone(), source };
        let days = self.stored()?;
        days.into_iter().try_fold(0_u64, |sum, day| Ok(sum + bytes_of(&self.path(day)).map_err(files)?))
    }
}

/// Days more than `keep` before `today`.
fn too_old(stored: &[Date], today: Date, keep: Millis) -> Vec<Date> {
    let keep_days = i64::try_from(keep.0.div_ceil(86_400_000)).unwrap_or(i64::MAX);
    let age = |day: &Date| day.until(today).map_or(0, |span| i64::from(span.get_days()));
    stored.iter().filter(|day| age(day) > keep_days).copied().collect()
}

/// Catches panics: on some corruption, sled panics instead of returning an error.
fn open_sled(path: &Path) -> Result<sled::Db, String> {
    let open = || {
        let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
        config.flush_every_ms(Some(FLUSH_EVERY_MS)).open()
    };
    match std::panic::catch_unwind(open) {
        Ok(opened) => opened.map_err(|error| error.to_string()),
        Err(_panic) => Err("sled panicked".to_owned()),
    }
}

fn free_name(path: &Path) -> PathBuf {
    let name = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".corrupt-{number}"));
        PathBuf::from(name)
    };
    (1..).map(name).find(|name| !name.exists()).unwrap_or_else(|| name(0))
}

/// The total size of all files under a directory. Files that vanish meanwhile count as 0.
fn bytes_of(dir: &Path) -> io::Result<u64> {
    let mut sum = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        sum += match entry.metadata() {
            Ok(found) if found.is_dir() => bytes_of(&entry.path())?,
            Ok(found) => found.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_old_is_what_is_older_than_is_kept() {
        let day = |text: &str| text.parse::<Date>().unwrap();
        let stored = ["2026-11-01", "2026-11-20", "2026-11-23", "9999-12-31"].map(day);
        assert_eq!(too_old(&stored, day("2026-11-23"), Millis(7 * 86_400_000)), [day("2026-11-01")]);
    }
}
