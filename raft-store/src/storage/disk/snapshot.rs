//! How the snapshot is laid out in `raft.redb`.
//!
//! redb keeps a value in one page, whose size is a power of two, and has that page in memory to read, write or replace the value. So the
//! encoded state is cut into rows. Older releases know only a single value, and get that as long as a member may return to one of them.
//! Either way, one transaction replaces the whole snapshot.

use super::{DiskError, decode, encode, engine};
use crate::base::record;
use crate::base::types::{LogId, SnapshotData, SnapshotHead};
use policies::{Level, LevelRule};
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};
use std::sync::Arc;

/// The records [`HEAD`] and [`DATA`].
pub(super) const SNAPSHOT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshot");
/// The encoded state, by the number of the row. The table exists only if the snapshot has rows.
const ROWS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshot_rows");

pub(super) const HEAD: &str = "head";
/// The encoded state. With rows it has only the cluster level, so that an older release refuses the store for that reason.
const DATA: &str = "data";

/// A row fits a page of 64 KiB, together with its key and the page's header.
const ROW_BYTES: usize = 63 << 10;

/// A snapshot that is ready to be written.
pub(super) struct EncodedSnapshot {
    last: Option<LogId>,
    head: Vec<u8>,
    data: SnapshotData,
    layout: Layout,
}

enum Layout {
    OneValue,
    Rows { level_record: Vec<u8> },
}

impl EncodedSnapshot {
    pub(super) fn new(head: &SnapshotHead, level: Level, data: SnapshotData) -> Result<Self, DiskError> {
        let layout = if level.has(LevelRule::SnapshotRows) {
            let not_encoded =
                |source| DiskError::Encode { what: "the cluster level", source: Arc::new(source) };
            Layout::Rows { level_record: record::encode_level(level).map_err(not_encoded)? }
        } else {
            Layout::OneValue
        };

        Ok(EncodedSnapshot { last: head.last, head: encode("the snapshot's header", head)?, data, layout })
    }

    /// Replaces the stored snapshot, unless that one is newer.
    pub(super) fn write(&self, transaction: &WriteTransaction) -> Result<(), DiskError> {
        let mut records = transaction.open_table(SNAPSHOT).map_err(engine("open the snapshot"))?;
        if read_head(&records)?.is_some_and(|stored| stored.last > self.last) {
            return Ok(());
        }

        transaction.delete_table(ROWS).map_err(engine("delete the old snapshot"))?;
        let data = match &self.layout {
            Layout::OneValue => self.data.as_slice(),
            Layout::Rows { level_record } => {
                write_rows(transaction, &self.data)?;
                level_record.as_slice()
            }
        };

        records.insert(DATA, data).map_err(engine("write the snapshot's data"))?;
        records.insert(HEAD, self.head.as_slice()).map_err(engine("write the snapshot's header"))?;
        Ok(())
    }
}

fn write_rows(transaction: &WriteTransaction, data: &[u8]) -> Result<(), DiskError> {
    let mut rows = transaction.open_table(ROWS).map_err(engine("create the snapshot's rows"))?;
    for (number, row) in (0_u64..).zip(data.chunks(ROW_BYTES)) {
        rows.insert(number, row).map_err(engine("write a row of the snapshot"))?;
    }
    Ok(())
}

/// The head and the encoded state. The state's checksum reveals a missing row.
pub(super) fn read(transaction: &ReadTransaction) -> Result<Option<(SnapshotHead, Vec<u8>)>, DiskError> {
    let records = transaction.open_table(SNAPSHOT).map_err(engine("open the snapshot"))?;
    let Some(head) = read_head(&records)? else { return Ok(None) };
    if let Some(data) = read_rows(transaction)? {
        return Ok(Some((head, data)));
    }

    let missing = || DiskError::Inconsistent("the snapshot has a header but no data".to_owned());
    let data = records.get(DATA).map_err(engine("read the snapshot's data"))?.ok_or_else(missing)?;
    Ok(Some((head, data.value().to_vec())))
}

fn read_head(
    records: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<SnapshotHead>, DiskError> {
    let head = records.get(HEAD).map_err(engine("read the snapshot's header"))?;
    head.map(|head| decode(head.value(), || "the snapshot's header".to_owned())).transpose()
}

fn read_rows(transaction: &ReadTransaction) -> Result<Option<Vec<u8>>, DiskError> {
    let rows = match transaction.open_table(ROWS) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        opened => opened.map_err(engine("open the snapshot's rows"))?,
    };

    let mut data = vec![];
    for row in rows.iter().map_err(engine("read the snapshot's rows"))? {
        let (_number, row) = row.map_err(engine("read a row of the snapshot"))?;
        data.extend_from_slice(row.value());
    }
    Ok(Some(data))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::StoredMembers;
    use crate::storage::disk::{CACHE_BYTES, RaftDisk};
    use crate::storage::identity::{self, StoreDir};
    use policies::{ClusterState, MemberId};
    use tempfile::TempDir;

    fn open(dir: &TempDir) -> StoreDir {
        identity::open(dir.path(), MemberId(1), "test").unwrap()
    }

    /// Saves a snapshot of this size, and returns its data. No two rows are equal.
    async fn save(disk: &RaftDisk, level: Level, bytes: usize) -> Vec<u8> {
        let head =
            SnapshotHead { last: None, members_at: None, members: StoredMembers::default(), id: "s".into() };
        let data = Vec::from_iter((0..251).cycle().take(bytes));
        disk.save_snapshot(&head, level, data.clone().into()).await.unwrap();
        data
    }

    #[tokio::test]
    async fn a_snapshot_replaces_one_of_any_size_and_layout() {
        let dir = tempfile::tempdir().unwrap();
        for (level, bytes) in [
            (Level::SERVICES, 2 * ROW_BYTES),
            (Level::NEWEST, 2 * CACHE_BYTES),
            (Level::NEWEST, ROW_BYTES + 1),
            (Level::NEWEST, ROW_BYTES),
            (Level::SERVICES, 10),
        ] {
            let saved = save(&open(&dir).disk, level, bytes).await;
            let (_head, found) = open(&dir).disk.snapshot().unwrap().unwrap();
            assert!(found == saved, "{bytes} bytes at level {level}");
        }
    }

    #[tokio::test]
    async fn an_older_release_finds_the_state_until_the_level_is_raised_and_then_the_level() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        let as_released = || store.disk.bytes(TableDefinition::new("snapshot"), "data").unwrap().unwrap();

        let saved = save(&store.disk, Level::SERVICES, 2 * ROW_BYTES).await;
        assert!(as_released() == saved);

        save(&store.disk, Level::INSPECTIONS, 2 * ROW_BYTES).await;
        let found: serde_json::Value = record::decode(&as_released()).unwrap();
        assert_eq!(found, serde_json::json!({ "level": 4 }));
        assert!(record::decode::<ClusterState>(&as_released()).is_err());
    }
}
