//! A holder under a lease takes nothing without it, and lets go when it ends.

use crate::rig::*;
use emulated_node::{EmulatedWatchdog, Fault};
use vocabulary::*;

const TICK: Millis = Millis(100);
/// Longer than the lease, the release and the watchdog's timeout.
const OUTAGE: Millis = Millis::secs(30);

fn spare_with_watchdog() -> Rig {
    let mut rig = Rig::spare();
    let watchdog = rig.node.watchdog.insert(EmulatedWatchdog::new(BootId(1)));

    let (voters, device) = ([MemberId(1)].into(), watchdog.device.clone());
    let terms = LeaseTerms { voters, device, lease: Millis::secs(10), release: Millis::secs(7) };
    rig.watchdog = Some(WatchdogOrder { revision: LogIndex(1), terms: Some(terms), drill: None });
    rig
}

fn active_under_lease() -> Rig {
    let mut rig = spare_with_watchdog();
    rig.order = Some(hold(assignment(&db())));

    assert!(!is_reset_within(&mut rig, Millis::secs(3), true));
    rig.expect_running(&db());
    rig
}

/// Without grants there is no leader either.
fn is_reset_within(rig: &mut Rig, time: Millis, is_granted: bool) -> bool {
    rig.has_leader = is_granted;

    (0..time.0 / TICK.0).any(|_| {
        let (now, watchdog) = (rig.now, rig.node.watchdog.as_mut().unwrap());
        if let Some(sent) = watchdog.run_feeder(now).request.filter(|_| is_granted) {
            watchdog.note_grant(MemberId(1), sent, now);
        }

        let fires = watchdog.fires(now);
        rig.run_for(TICK);
        fires
    })
}

#[track_caller]
fn expect_nothing_left(rig: &mut Rig) {
    assert_eq!(rig.status().holding, None);
    assert!(rig.machine().mounts.is_empty() && rig.machine().addresses.is_empty());
}

#[test]
fn nothing_is_taken_before_the_lease_begins() {
    let mut rig = spare_with_watchdog();
    rig.follow(hold(assignment(&db())));
    rig.run_for(RETRIED);

    expect_nothing_left(&mut rig);
}

#[test]
fn a_node_lets_go_without_a_reset_and_resumes() {
    for fault in [None, Some(Fault::Deadlock), Some(Fault::ShellInMount), Some(Fault::VolumeHangs)] {
        let mut rig = active_under_lease();
        rig.machine().faults.extend(fault);

        assert!(!is_reset_within(&mut rig, OUTAGE, false), "{fault:?}: {:?}", rig.status().holding);
        expect_nothing_left(&mut rig);

        rig.machine().faults.clear();
        assert!(!is_reset_within(&mut rig, Millis::secs(5), true));
        rig.expect_running(&db());
    }
}

#[test]
fn the_end_of_the_lease_lets_go_of_all_instances() {
    let mut rig = active_under_lease();
    rig.order = Some(hold_all(&[db(), web()]));
    assert!(!is_reset_within(&mut rig, Millis::secs(3), true));
    rig.expect_running_among_others(&web());

    rig.add_fault_of(&db(), Fault::Deadlock);
    rig.add_fault_of(&web(), Fault::VolumeHangs);
    assert!(!is_reset_within(&mut rig, OUTAGE, false));
    expect_nothing_left(&mut rig);
}

#[test]
fn the_lease_binds_until_the_last_instance_is_gone() {
    let mut rig = active_under_lease();
    rig.order = Some(hold_all(&[db(), web()]));
    assert!(!is_reset_within(&mut rig, Millis::secs(3), true));

    rig.add_fault_of(&web(), Fault::BusyMount);
    assert!(is_reset_within(&mut rig, OUTAGE, false));
    assert!(!rig.uses_part_of(&db()));
}

#[test]
fn a_shutdown_lets_go_of_the_instance_that_is_not_moved() {
    let mut rig = active_under_lease();
    rig.order = Some(hold_all(&[db(), web()]));
    assert!(!is_reset_within(&mut rig, Millis::secs(3), true));

    rig.machine().is_shutting_down = true;
    rig.order = Some(each([to_hand_over(&db(), TOKEN), to_hold(assignment(&web()))]).into());
    assert!(!is_reset_within(&mut rig, Millis::secs(10), true));
    rig.expect_released();
}

#[test]
fn a_lease_that_returns_after_an_abort_begins_with_a_release() {
    let mut rig = active_under_lease();
    rig.add_fault(Fault::BusyMount);
    assert!(!is_reset_within(&mut rig, Millis::secs(12), false));

    rig.outside.ended.clear();
    assert!(!is_reset_within(&mut rig, Millis::secs(2), true));
    rig.machine().faults.clear();
    assert!(!is_reset_within(&mut rig, RETRIED, true));

    rig.expect_running(&db());
    assert!(rig.changes().contains(&"disconnect /srv/db".to_owned()), "{:?}", rig.changes());
}

#[test]
fn a_node_that_cannot_let_go_is_reset() {
    for fault in [Fault::BusyMount, Fault::WritesHang, Fault::StalledSystemd] {
        let mut rig = active_under_lease();
        rig.add_fault(fault);

        assert!(is_reset_within(&mut rig, OUTAGE, false), "{fault:?}");
    }
}

#[test]
fn a_new_holder_without_a_leader_lets_go_too() {
    let mut rig = active_under_lease();
    rig.restart_holder(false);
    (rig.order, rig.watchdog) = (None, None);

    assert!(!is_reset_within(&mut rig, OUTAGE, false));
    expect_nothing_left(&mut rig);
}

#[test]
fn a_shutdown_without_a_move_lets_go_before_the_feeder_ends() {
    let mut rig = active_under_lease();
    rig.machine().is_shutting_down = true;

    assert!(!is_reset_within(&mut rig, Millis::secs(10), true));
    expect_nothing_left(&mut rig);
}
