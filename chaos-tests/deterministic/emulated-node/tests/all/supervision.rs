//! What a holder does for a service that has started.

use crate::rig::*;
use emulated_node::{Fault, UnitState};
use vocabulary::*;

fn in_maintenance() -> HolderOrder {
    hold(ServiceAssignment { supervision: None, ..assignment(&db()) })
}

/// Each breaks one part of [`db`].
const BREAKAGES: [fn(&mut Rig); 4] = [
    |rig| rig.machine().units.extend([(unit(&db()), UnitState::Crashed)]),
    |rig| rig.machine().addresses.clear(),
    |rig| rig.machine().mounts.clear(),
    |rig| rig.machine().aborted.extend(db().mounts.into_iter().map(|it| it.mount.path)),
];

#[test]
fn a_restarted_holder_leaves_a_running_service_untouched() {
    let mut rig = Rig::active();
    rig.order = None;
    rig.restart_holder(false);
    rig.run_checking(RETRIED, |rig| rig.expect_running(&db()));
    assert!(rig.changes().is_empty());
}

#[test]
fn a_service_is_repaired_without_a_leader() {
    for break_part in BREAKAGES {
        let mut rig = Rig::active();
        (rig.order, rig.has_leader) = (None, false);
        rig.run_for(RETRIED);
        break_part(&mut rig);

        rig.run_for(RETRIED);
        rig.expect_running(&db());
    }
}

#[test]
fn a_lost_permit_is_written_again_for_a_restart() {
    let mut rig = Rig::active();
    rig.machine().permits.clear();
    rig.machine().units.insert(unit(&db()), UnitState::Crashed);

    rig.run_for(RETRIED);
    rig.expect_running(&db());
}

#[test]
fn a_rebooted_node_takes_nothing_without_an_order() {
    let mut rig = Rig::active();
    rig.order = None;
    rig.node.reboot(BootId(2), rig.now);
    rig.run_for(RETRIED);
    assert!(rig.status().holding.is_none() && rig.changes().is_empty());
}

#[test]
fn a_broken_service_is_failed_after_its_restarts_and_keeps_its_mount() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BrokenService);
    rig.run_for(RETRIED);

    rig.expect_trouble("no restart left");
    assert_eq!(rig.changes(), ["start db.service"; 3]);
}

#[test]
fn in_maintenance_a_service_is_started_once_and_repaired_only_afterwards() {
    for break_part in BREAKAGES {
        let mut rig = Rig::spare();
        rig.follow(in_maintenance());
        rig.expect_running(&db());

        rig.outside.ended.clear();
        break_part(&mut rig);
        rig.run_for(RETRIED);
        assert_eq!((rig.holding().state.name(), rig.changes()), ("failed", vec![]));

        rig.follow(hold(assignment(&db())));
        rig.run_for(RETRIED);
        rig.expect_running(&db());
    }
}

#[test]
fn a_service_that_the_node_no_longer_allows_is_neither_stopped_nor_repaired() {
    for break_part in BREAKAGES {
        let mut rig = Rig::active();
        rig.machine().own_units.insert(unit(&db()));
        rig.run_for(RETRIED);
        rig.expect_running(&db());

        break_part(&mut rig);
        rig.run_for(RETRIED);
        assert_eq!((rig.holding().state.name(), rig.changes()), ("failed", vec![]));
    }
}

#[test]
fn a_status_is_stale_after_ten_seconds_without_a_complete_inspection() {
    for mut rig in [Rig::active(), Rig::spare()] {
        rig.add_fault(Fault::StalledSystemd);
        rig.run_for(Millis(INSPECTION_AGE_MAX.0 - 1));
        assert_eq!(rig.status().stale, None);

        rig.run_for(Millis(1));
        assert_eq!(rig.status().stale.as_deref(), Some("systemd does not answer"));

        rig.recover();
        assert_eq!((&rig.status().stale, rig.changes()), (&None, vec![]));
    }
}

#[test]
fn a_node_that_is_fenced_by_a_newer_key_gives_up_its_address_first() {
    let mut rig = Rig::spare();
    rig.follow(hold(assignment(&reserved_db())));
    rig.outside.ended.clear();
    (rig.has_leader, rig.outside.is_preempted) = (false, true);
    rig.run_for(Millis::secs(1));

    rig.expect_trouble("this node is fenced");
    assert_eq!(rig.changes()[0], "remove 192.0.2.50");
    assert!(!rig.uses_part_of(&db()));
}

#[test]
fn a_fenced_node_starts_again_only_on_an_order_that_is_confirmed_afterwards() {
    let mut rig = Rig::spare();
    rig.follow(hold(assignment(&reserved_db())));
    (rig.has_leader, rig.outside.is_preempted) = (false, true);
    rig.run_for(Millis::secs(1));

    rig.outside.is_preempted = false;
    rig.run_checking(RETRIED, |rig| assert!(!rig.uses_part_of(&db())));

    rig.has_leader = true;
    rig.run_for(RETRIED);
    rig.expect_running(&db());
}
