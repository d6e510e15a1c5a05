//! A take-over that does not get on says whose fault that is. The leader decides by it whether another spare would help.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

/// A spare with this fault that has just been ordered to hold [`db`].
fn taking_with(fault: Fault) -> Rig {
    let mut rig = Rig::spare();
    rig.add_fault(fault);
    rig.follow(hold(assignment(&db())));
    rig
}

#[test]
fn an_obstacle_is_named_once_it_lasts_and_until_it_ends() {
    let cases = [
        (Fault::LacksUnit, Obstacle::Node),
        (Fault::CannotConnect, Obstacle::Node),
        (Fault::RunIsFull, Obstacle::Node),
        (Fault::DamagedVolume, Obstacle::Volume),
        (Fault::SlowCheck, Obstacle::FileSystemCheck),
    ];
    for (fault, obstacle) in cases {
        let mut rig = taking_with(fault);
        assert_eq!(rig.holding().obstacle, None, "{fault:?}");

        rig.run_for(Millis::secs(4));
        rig.run_checking(Millis::secs(120), |rig| {
            assert_eq!(rig.holding().obstacle, Some(obstacle), "{fault:?}");
        });
        assert!(rig.machine().mounts.is_empty());

        rig.recover();
        rig.expect_running(&db());
        assert_eq!(rig.holding().obstacle, None);
    }
}

#[test]
fn an_outage_that_has_ended_is_no_obstacle() {
    for fault in [Fault::NoCarrier, Fault::VolumeErrors, Fault::VolumeHangs] {
        let mut rig = taking_with(fault);
        rig.run_for(Millis::secs(30));
        assert_eq!(rig.holding().obstacle, Some(Obstacle::Node), "{fault:?}");

        rig.machine().faults.clear();
        for (_, report) in rig.reports_in(RETRIED) {
            let blames_node = report.faults.is_empty() && report.obstacle.is_some();
            assert!(!blames_node, "{fault:?}: {report:?}");
        }
        rig.expect_running(&db());
    }
}

#[test]
fn a_spare_with_a_fault_hands_back_cleanly() {
    for fault in [Fault::LacksUnit, Fault::CannotConnect, Fault::RunIsFull, Fault::DamagedVolume] {
        let mut rig = taking_with(fault);
        rig.run_for(RETRIED);
        rig.follow(hand_over(&db()));
        rig.expect_released();
    }
}

#[test]
fn nothing_is_taken_while_the_record_cannot_be_saved() {
    let mut rig = taking_with(Fault::RunIsFull);
    rig.run_for(RETRIED);

    rig.expect_trouble("No space left");
    assert!(rig.changes().is_empty());
}

#[test]
fn a_repeated_check_of_a_damaged_volume_stays_a_fault_of_the_volume() {
    let mut rig = taking_with(Fault::DamagedVolume);
    rig.run_for(RETRIED);
    rig.add_fault(Fault::SlowCheck);
    rig.run_checking(RETRIED, |rig| assert_eq!(rig.holding().obstacle, Some(Obstacle::Volume)));
}

#[test]
fn a_release_waits_for_a_running_file_system_check_and_mounts_nothing() {
    let mut rig = taking_with(Fault::SlowCheck);
    rig.follow(hand_over(&db()));
    rig.run_for(RETRIED);
    assert_eq!(rig.status().released, None);

    rig.recover();
    rig.expect_released();
    assert!(!rig.changes().contains(&"mount /srv/db".to_owned()));
}

#[test]
fn a_volume_that_is_mounted_elsewhere_on_the_node_is_not_mounted_again() {
    let mut rig = Rig::spare();
    rig.mount_by_hand(&db());
    rig.follow(hold(assignment(&db())));
    rig.run_for(RETRIED);

    rig.expect_trouble("umount /mnt");
    assert_eq!(rig.node.machine.mounts.len(), 1);
    assert_eq!(rig.holding().obstacle, Some(Obstacle::InUse));
}

#[test]
fn a_giveback_that_an_address_holds_up_says_so_also_after_a_restart() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::LacksUnit);
    rig.machine().addresses.insert(address(&db()));
    rig.follow(hold(assignment(&db())));

    rig.run_for(RETRIED);
    assert_eq!(rig.holding().obstacle, Some(Obstacle::Node));

    rig.follow(hand_over(&db()));
    rig.run_for(RETRIED);
    rig.restart_holder(false);
    rig.run_checking(RETRIED, |rig| assert_eq!(rig.holding().obstacle, Some(Obstacle::InUse)));

    rig.machine().addresses.clear();
    rig.run_for(RETRIED);
    rig.expect_released();
}

#[test]
fn a_spare_with_another_disk_at_the_mount_point_hands_back_cleanly() {
    let mut rig = Rig::spare();
    rig.machine().mounts.insert(db().mounts[0].mount.path.clone(), volume(&web()));
    rig.follow(hold(assignment(&db())));
    rig.run_for(RETRIED);
    assert_eq!(rig.holding().obstacle, Some(Obstacle::Node));

    rig.follow(hand_over(&db()));
    rig.expect_released();
    assert!(rig.machine().has_mounted(&volume(&web())));
}

#[test]
fn a_long_file_system_check_does_not_count_against_the_start_of_the_units() {
    let mut rig = taking_with(Fault::SlowCheck);
    rig.run_for(SUPERVISION.start_max);

    rig.machine().faults.clear();
    rig.run_checking(MOMENT, |rig| assert_eq!(rig.holding().state.trouble(), None));
    rig.expect_running(&db());
}

#[test]
fn a_fault_of_the_volume_is_no_longer_reported_once_it_is_mounted() {
    let mut rig = taking_with(Fault::DamagedVolume);
    rig.run_for(RETRIED);

    rig.machine().faults.clear();
    rig.run_checking(RETRIED, |rig| {
        let Holding { reached, obstacle, state, .. } = rig.holding();
        assert!(reached.is_none() || (obstacle.is_none() && state.trouble().is_none()), "{state}");
    });
}
