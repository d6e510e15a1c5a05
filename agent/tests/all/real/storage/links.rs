//! Volumes that get a link in place of a mount.

use super::probes::{Active, volume, wanted};
use super::{Loop, with_image};
use crate::real::isolation::sh;
use ha_agent::hold::storage::free_linked;
use std::fs::{self, File};
use vocabulary::Symptom;

#[test]
fn a_release_writes_out_what_a_program_has_left_in_the_cache() {
    with_image(|| {
        let disk = Loop::attach();
        let (target, _) = disk.publish_as("6000000000000d01");
        let has_arrived = || fs::read("image").unwrap().starts_with(b"paid");

        // The kernel writes the cache out by itself when the device's last user closes it.
        let _reader = File::open(&disk.0).unwrap();
        sh(&format!("printf paid | dd of={} status=none", disk.0));
        assert!(!has_arrived());

        assert_eq!(free_linked(&target), Ok(()));
        assert!(has_arrived());
    });
}

#[test]
fn a_device_that_comes_to_be_another_disk_fails() {
    with_image(|| {
        let disk = Loop::attach();
        let (target, source) = disk.publish_as("6000000000000d02");
        let mut active = Active::new(wanted(&target, "m"), Some(source)).with_wwid("naa.6000000000000d02");
        active.wait_until_works(&volume());

        sh("cd /dev/disk/by-id; mv wwn-0x6000000000000d02 wwn-0x6000000000000d03");
        let (symptom, why) = active.wait_for_fault(&volume());
        assert!(symptom == Symptom::Error && why.contains("it is another disk now"), "{why}");
        active.stop();
    });
}
