//! A confirmed handover replaces a power-off, so it must be true.

use crate::rig::*;
use emulated_node::{Fault, UnitState};
use vocabulary::*;

/// The holder confirms no handover however often it tries, and says why.
#[track_caller]
fn expect_withheld(rig: &mut Rig, why: &str) {
    rig.order = Some(hand_over(&db()));
    rig.run_checking(RETRIED, |rig| assert_eq!(rig.status().released, None));
    rig.expect_trouble(why);
}

#[test]
fn a_release_undoes_the_take_over_in_reverse() {
    let mut rig = Rig::active();
    rig.follow(hand_over(&db()));

    rig.expect_released();
    let expected = [
        "stop db-proxy.service",
        "stop db.service",
        "remove 192.0.2.50",
        "unmount /srv/db",
        "disconnect /srv/db",
    ];
    assert_eq!(rig.changes(), expected);
    assert_eq!(rig.node.epoch(), Epoch(0));
}

#[test]
fn a_release_that_has_begun_is_finished_without_an_order() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BusyMount);
    rig.follow(release());
    rig.order = None;
    rig.restart_holder(false);
    rig.recover();

    assert!(rig.status().holding.is_none() && !rig.uses_part_of(&db()));
}

#[test]
fn a_release_interrupts_a_slow_start_which_then_has_no_effect() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowStart);
    rig.follow(hold(assignment(&db())));
    rig.follow(hand_over(&db()));
    rig.expect_released();

    rig.recover();
    rig.expect_released();
}

#[test]
fn a_busy_mount_withholds_the_handover() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BusyMount);
    expect_withheld(&mut rig, "is busy");

    rig.recover();
    rig.expect_released();
}

#[test]
fn the_device_mounted_elsewhere_withholds_the_handover() {
    let mut rig = Rig::active();
    rig.mount_by_hand(&db());
    expect_withheld(&mut rig, "umount /mnt");

    rig.unmount_by_hand();
    rig.recover();
    rig.expect_released();
}

#[test]
fn a_device_that_the_holder_never_connected_withholds_the_handover() {
    let mut rig = Rig::spare();
    rig.mount_by_hand(&db());
    expect_withheld(&mut rig, "umount /mnt");
    assert!(rig.changes().is_empty());
}

#[test]
fn an_address_that_is_added_again_withholds_the_handover() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BusyMount);
    rig.follow(hand_over(&db()));
    rig.machine().addresses.insert(address(&db()));
    rig.machine().faults.clear();
    expect_withheld(&mut rig, "address 192.0.2.50");

    rig.machine().addresses.clear();
    rig.recover();
    rig.expect_released();
}

#[test]
fn surviving_processes_withhold_the_handover_and_keep_their_mount() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::SurvivingProcesses);
    expect_withheld(&mut rig, "still has processes");
    assert!(rig.machine().has_mounted(&volume(&db())));

    rig.recover();
    rig.expect_released();
}

#[test]
fn a_failed_stop_withholds_the_handover_until_it_is_reset() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::FailingStop);
    expect_withheld(&mut rig, "reset-failed");
    assert_eq!(rig.holding().failed_stops, db().units.into_iter().collect());

    rig.machine().faults.clear();
    rig.machine().reload_systemd();
    expect_withheld(&mut rig, "reset-failed");

    rig.restart_holder(false);
    expect_withheld(&mut rig, "reset-failed");

    rig.machine().reset_failed();
    rig.recover();
    rig.expect_released();
}

#[test]
fn a_failed_stop_that_the_holder_did_not_cause_outlasts_a_reload() {
    let mut rig = Rig::spare();
    rig.machine().units.insert(unit(&db()), UnitState::StopFailed { is_shown: true });
    rig.order = Some(hand_over(&db()));
    rig.run_for(Millis(0));

    rig.machine().reload_systemd();
    expect_withheld(&mut rig, "reset-failed");
}

#[test]
fn a_crashed_unit_counts_as_stopped() {
    let mut rig = Rig::active();
    rig.machine().units.insert(unit(&db()), UnitState::Crashed);
    rig.follow(hand_over(&db()));
    rig.expect_released();
}

#[test]
fn a_holder_that_has_lost_its_record_withholds_the_handover() {
    let mut rig = Rig::active();
    rig.node.restart_holder_without_record(rig.now);
    expect_withheld(&mut rig, "db.service runs here");
}

#[test]
fn units_that_cannot_be_read_are_not_taken_for_stopped() {
    for mut rig in [Rig::active(), Rig::spare()] {
        rig.add_fault(Fault::StalledSystemd);
        rig.order = Some(hand_over(&db()));
        rig.run_checking(RETRIED, |rig| assert_eq!(rig.status().released, None));
        assert!(rig.changes().is_empty());

        rig.recover();
        rig.expect_released();
    }
}

#[test]
fn a_device_that_is_not_inspected_after_the_release_is_not_taken_for_free() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::SlowDevices);
    rig.order = Some(hand_over(&db()));
    rig.run_checking(RETRIED, |rig| assert_eq!(rig.status().released, None));

    rig.recover();
    rig.expect_released();
}

#[test]
fn a_release_works_on_a_full_run_directory() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::RunIsFull);
    rig.follow(hand_over(&db()));
    rig.expect_released();
}

#[test]
fn a_release_survives_a_restart_of_the_holder_at_every_step() {
    for (killed_after, has_effect) in (0..120).step_by(5).flat_map(|at| [(at, false), (at, true)]) {
        let mut rig = Rig::active();
        rig.order = Some(hand_over(&db()));
        rig.run_for(Millis(killed_after));
        rig.restart_holder(has_effect);

        rig.run_checking(MOMENT, |rig| assert!(rig.status().holding.is_some() || !rig.uses_part_of(&db())));
        rig.expect_released();
    }
}
