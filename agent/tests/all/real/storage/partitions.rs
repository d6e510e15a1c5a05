//! A node that stays connected to a volume follows the changes that another node makes to its partition table.

use super::{Loop, lacks, mount, with_image};
use crate::real::isolation::{sh, wait_until};
use ha_agent::hold::storage::VolumeSharing::Open;
use ha_agent::hold::storage::{StorageTarget, connect, prepare_link};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;

/// Writes a DOS partition table behind the node's back. Each partition has its start and its length in sectors.
fn write_table(partitions: &[(u32, u32)]) {
    const LINUX: [u8; 8] = [0, 0, 0, 0, 0x83, 0, 0, 0];
    let entry =
        |(start, length): &(u32, u32)| [&LINUX[..], &start.to_le_bytes(), &length.to_le_bytes()].concat();

    let mut table = Vec::from_iter(partitions.iter().flat_map(entry));
    table.resize(64, 0);
    table.extend([0x55, 0xaa]);
    File::options().write(true).open("image").unwrap().write_all_at(&table, 446).unwrap();
}

/// A disk with two partitions.
fn attach() -> Loop {
    write_table(&[(2048, 4096), (8192, 4096)]);
    let disk = Loop::of("--partscan image");
    // Not every kernel reads partition tables by itself.
    sh(&format!("partx --update {}", disk.0));
    disk
}

/// The start and the length of each partition, as the kernel has them.
fn known_partitions(disk: &Loop) -> String {
    let name = disk.0.trim_start_matches("/dev/");
    sh(&format!("for it in /sys/block/{name}/{name}p*; do echo $(cat $it/start $it/size); done"))
}

fn partition(whole: &StorageTarget, number: u8) -> StorageTarget {
    StorageTarget { partition: number.try_into().ok(), ..whole.clone() }
}

#[test]
fn a_take_over_sees_a_partition_that_has_grown_over_its_neighbour() {
    with_image(|| {
        let disk = attach();
        let (whole, _) = disk.publish_as("6000000000000c01");
        // The old table stays in the page cache while the disk is open.
        let mut reader = File::open(&disk.0).unwrap();
        reader.read_exact(&mut [0; 512]).unwrap();

        write_table(&[(2048, 20480)]);
        connect(&partition(&whole, 1)).unwrap();
        assert_eq!(known_partitions(&disk), "2048 20480");
    });
}

#[test]
fn a_spare_finds_a_new_partition_while_another_is_mounted() {
    with_image(|| {
        let disk = attach();
        let (whole, _) = disk.publish_as("6000000000000c02");
        sh(&format!("mkfs.ext2 -q {0}p1; mount -t ext4 {0}p1 m", disk.0));

        write_table(&[(2048, 4096), (8192, 4096), (16384, 2048)]);
        wait_until("it lacks nothing", || lacks(&partition(&whole, 3), &mount(""), Open).is_empty());
        assert_eq!(known_partitions(&disk), "2048 4096\n8192 4096\n16384 2048");
        sh("umount m");
    });
}

#[test]
fn a_volume_without_a_mount_gets_its_new_partitions_before_its_link() {
    with_image(|| {
        let disk = attach();
        let (_, source) = disk.publish_as("6000000000000c03");

        write_table(&[(2048, 4096), (10240, 8192), (20480, 2048)]);
        prepare_link(&source).unwrap();
        assert_eq!(known_partitions(&disk), "2048 4096\n10240 8192\n20480 2048");
    });
}
