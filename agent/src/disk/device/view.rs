//! What the system sees above the mirror: whole disks with partitions, so that GRUB, `efibootmgr` and `sfdisk` work.
//!
//! ```text
//! ha-disk1, ha-disk2 ...     ha-data1p1 ...       partitions
//! ha-disk                    ha-data1 ...         the system disk, with zeros for the guard's sectors; each further disk
//! ```
//!
//! A kernel upgrade may put this program into a RAM disk using the hook from release 1a15dda, which adds neither `partx` nor `dm_zero`. The
//! server must boot without them.

use super::layout::{DATA, Disk, Layout, METADATA, Partition, label};
use super::mapper::{self, DmTarget, UsedBy};
use crate::disk::run;
use crate::disk::start::program;
use crate::node::file::text;
use std::io;
use std::path::Path;
use std::process::Command;

const SYSTEM: &str = "ha-disk";
const FURTHER: &str = "ha-data";
/// The MBR types of an extended partition, which only contains other partitions.
const EXTENDED: [&str; 3] = ["0x5", "0xf", "0x85"];

pub(crate) struct ViewDevice {
    name: String,
    uuid: String,
    table: Vec<DmTarget>,
}

impl ViewDevice {
    /// Creates or updates the device, and returns its id.
    pub(crate) fn load(&self) -> io::Result<String> {
        mapper::set(&self.name, &self.table, UsedBy::System { uuid: &self.uuid })
    }

    /// Loads the device's table again. A partition keeps its current size, which an operator may have changed.
    pub(crate) fn reload(&self) -> io::Result<()> {
        let used_by = UsedBy::System { uuid: &self.uuid };
        match self.uuid.starts_with("part") {
            true => mapper::linear_table(&self.name)?
                .map_or(Ok(()), |target| mapper::set(&self.name, &[target], used_by).map(drop)),
            false => self.load().map(drop),
        }
    }
}

/// Whether the block device with this sysfs directory is a mirrored disk or partition.
pub(crate) fn is_mirrored(device: &Path) -> bool {
    text(device.join("dm/name")).is_ok_and(|name| name.starts_with(SYSTEM) || name.starts_with(FURTHER))
}

/// `head` and `mirror` are device ids. `has_zero` says whether the kernel has the `zero` target.
pub(crate) fn disks(layout: &Layout, head: &str, mirror: &str, has_zero: bool) -> Vec<ViewDevice> {
    let mut end = layout.system().saturating_sub(DATA);
    let table = vec![
        // Use a single stripe, which maps exactly like `linear`. If the first target were linear, GRUB would follow it and mistake `head`
        // for the disk (`grub_util_get_dm_node_linear_info`).
        DmTarget { sectors: METADATA, kind: "striped", parameters: format!("1 8 {head} 0") },
        DmTarget {
            sectors: DATA - METADATA,
            kind: if has_zero { "zero" } else { "error" },
            parameters: String::new(),
        },
        DmTarget::linear(end, mirror, 0),
    ];
    let mut disks = vec![ViewDevice { name: SYSTEM.to_owned(), uuid: "HA-disk".to_owned(), table }];
    for (number, sectors) in (1..).zip(&layout.further) {
        let table = vec![DmTarget::linear(*sectors, mirror, end)];
        disks.push(ViewDevice {
            name: format!("{FURTHER}{number}"),
            uuid: format!("HA-data{number}"),
            table,
        });
        end += sectors;
    }
    disks
}

/// Reads the partitions of `disk`, which must be loaded as device `id`. `source` is the device that holds the system disk's partition table.
pub(crate) fn partitions(disk: &ViewDevice, id: &str, source: &Disk) -> io::Result<Vec<ViewDevice>> {
    let (node, is_system) = (mapper::node(id)?, disk.name == SYSTEM);
    let found =
        if program("partx").is_some() { read_table(&node, is_system)? } else { source.partitions()? };
    // Name the partitions as kpartx and parted do. GRUB and libblkid recognise a partition by a UUID of this form.
    let device = |Partition { number, start, sectors }| ViewDevice {
        name: format!("{}{}{number}", disk.name, if is_system { "" } else { "p" }),
        uuid: format!("part{number}-{}", disk.uuid),
        table: vec![DmTarget::linear(sectors, id, start)],
    };
    // Skip a partition before `DATA`: it is a BIOS boot partition, which a UEFI machine does not use.
    Ok(found.into_iter().filter(|it| !is_system || it.start >= DATA).map(device).collect())
}

fn read_table(node: &Path, is_system: bool) -> io::Result<Vec<Partition>> {
    // Test that the disk is readable first: partx fails in the same way for an unreadable disk and for a disk without a partition table.
    label::read(node, 0..METADATA)?;
    let columns = ["--show", "--noheadings", "--output", "NR,START,SECTORS,TYPE"];
    let listed = match run(Command::new("partx").args(columns).arg(node)) {
        Err(error) if !is_system && error.to_string().contains("failed to read partition table") => {
            String::new()
        }
        listed => listed?,
    };
    Ok(listed.lines().filter_map(partition).collect())
}

fn partition(line: &str) -> Option<Partition> {
    let mut words = line.split_whitespace();
    let mut next = || words.next()?.parse().ok();
    let partition = Partition { number: next()?, start: next()?, sectors: next()? };
    Some(partition).filter(|it| it.sectors > 0 && !words.any(|kind| EXTENDED.contains(&kind)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_disks_follow_the_system_disk_in_the_mirror() {
        let disks = disks(&Layout::new(10_000, vec![500, 300]), "1:0", "1:1", true);
        let tables = Vec::from_iter(disks.iter().map(|it| (it.name.as_str(), it.table.last().unwrap())));
        let linear = |sectors, start| DmTarget::linear(sectors, "1:1", start);
        assert_eq!(
            tables,
            [
                ("ha-disk", &linear(7952, 0)),
                ("ha-data1", &linear(500, 7952)),
                ("ha-data2", &linear(300, 8452))
            ]
        );
    }

    #[test]
    fn an_extended_partition_gets_no_device() {
        assert_eq!(partition(" 5  4096 99 0x83"), Some(Partition { number: 5, start: 4096, sectors: 99 }));
        assert_eq!(partition(" 2  2048 9999 0x5"), None);
    }
}
