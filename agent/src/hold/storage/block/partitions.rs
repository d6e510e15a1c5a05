//! Makes the kernel's partitions of a disk follow its partition table, which another node may have changed.
//!
//! The kernel reads that table only when the disk appears. Partitions that agree with it are not touched, and nothing here writes to
//! the disk.

use super::BlockDevice;
use super::direct_read::READ_MAX;
use crate::hold::storage::{StorageError, file_system};
use crate::node::file::{number, text};
use crate::node::program;
use std::collections::BTreeMap;

/// The DOS types of an extended partition. The kernel shows only its first sectors.
const EXTENDED_TYPES: [&str; 3] = ["0x5", "0xf", "0x85"];

/// In sectors of 512 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TableEntry {
    start: u64,
    /// `None` for an extended partition.
    length: Option<u64>,
}

/// By partition number.
type Table = BTreeMap<u64, TableEntry>;

/// `disk` is a whole disk or a multipath map.
pub(in crate::hold::storage) fn follow_table(disk: &BlockDevice) -> Result<(), StorageError> {
    let node = disk.node.to_string_lossy();
    let Some(table) = read_table(&node)? else { return Ok(()) };

    let followed = if disk.has_uuid("mpath-") {
        update_mapped(disk, &node, &table)
    } else {
        update_own(disk, &node, &table)
    };
    followed.map_err(StorageError::System)
}

/// `None` if the disk has no partition table.
fn read_table(node: &str) -> Result<Option<Table>, StorageError> {
    // partx reads through the page cache.
    file_system::drop_cache(node)?;

    let arguments = ["--raw", "--noheadings", "--output", "NR,START,SECTORS,TYPE", node];
    let listing = program::output("partx", arguments, READ_MAX).map_err(StorageError::System)?;
    // partx has no exit status of its own for that.
    if listing.stderr.contains("failed to read partition table") {
        return Ok(None);
    }

    let entries = listing.success().map_err(StorageError::System)?;
    Ok(Some(entries.lines().filter_map(parse_entry).collect()))
}

fn parse_entry(line: &str) -> Option<(u64, TableEntry)> {
    let mut fields = line.split(' ');
    let mut next_number = || fields.next()?.parse().ok();
    let (partition, start, length) = (next_number()?, next_number()?, next_number()?);

    let is_extended = fields.next().is_some_and(|it| EXTENDED_TYPES.contains(&it));
    Some((partition, TableEntry { start, length: (!is_extended).then_some(length) }))
}

impl TableEntry {
    fn has_length_of(self, device: &BlockDevice) -> bool {
        self.length.is_none_or(|length| number(device.sysfs.join("size")).is_ok_and(|it| it == length))
    }
}

fn update_own(disk: &BlockDevice, node: &str, table: &Table) -> Result<(), String> {
    let partx = |action, partition: u64| {
        program::run("partx", [action, "--nr", &partition.to_string(), node], READ_MAX).map(drop)
    };

    // What is gone or has moved goes first: another partition may have taken its place.
    let mut outdated = table.clone();
    for device in disk.own_partitions() {
        let Ok(partition) = number(device.sysfs.join("partition")) else { continue };
        let start = number(device.sysfs.join("start")).ok();

        match table.get(&partition).filter(|it| Some(it.start) == start) {
            Some(entry) if entry.has_length_of(&device) => drop(outdated.remove(&partition)),
            Some(_) => {}
            None => partx("--delete", partition)?,
        }
    }

    // In the order on the disk: a partition that has shrunk makes room for the next.
    let mut outdated = Vec::from_iter(outdated);
    outdated.sort_by_key(|(_, entry)| entry.start);
    outdated.into_iter().try_for_each(|(partition, _)| partx("--update", partition))
}

/// A map without partitions is left alone: udev is about to make them, or `skip_kpartx` forbids that.
fn update_mapped(map: &BlockDevice, node: &str, table: &Table) -> Result<(), String> {
    let mapped = map.mapped_partitions();
    let Some(first) = mapped.first() else { return Ok(()) };

    let is_current = |(partition, entry): (&u64, &TableEntry)| {
        mapped.iter().any(|it| it.has_uuid(&format!("part{partition}-")) && entry.has_length_of(it))
    };
    if mapped.len() == table.len() && table.iter().all(is_current) {
        return Ok(());
    }

    // Distributions name the partitions differently, and kpartx would rename them.
    let name = |device: &BlockDevice| text(device.sysfs.join("dm/name")).unwrap_or_default();
    let (map_name, partition_name) = (name(map), name(first));
    let delimiter = delimiter(&map_name, &partition_name)
        .ok_or_else(|| format!("{partition_name} is not named after {map_name}; run `kpartx -u {node}`"))?;
    program::run("kpartx", ["-u", "-p", delimiter, node], READ_MAX).map(drop)
}

/// What stands between a map's name and the number in the name of its partition.
fn delimiter<'a>(map: &str, partition: &'a str) -> Option<&'a str> {
    Some(partition.strip_prefix(map)?.trim_end_matches(|it: char| it.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_of_a_map_keep_their_names() {
        assert_eq!(delimiter("mpatha", "mpatha1"), Some(""));
        assert_eq!(delimiter("36001", "36001p12"), Some("p"));
        assert_eq!(delimiter("36001", "36001-part2"), Some("-part"));
        assert_eq!(delimiter("data", "mpatha1"), None);
    }

    #[test]
    fn an_extended_partition_has_no_length_to_compare() {
        assert_eq!(
            parse_entry("1 2048 4096 0x83"),
            Some((1, TableEntry { start: 2048, length: Some(4096) }))
        );
        assert_eq!(parse_entry("2 8192 4096 0x5"), Some((2, TableEntry { start: 8192, length: None })));
    }
}
