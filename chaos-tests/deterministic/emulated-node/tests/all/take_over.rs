//! What a holder takes, in which order, and on whose word.

use crate::rig::*;
use emulated_node::{Fault, UnitState};
use holder::CONFIRMED_FOR;
use std::collections::BTreeMap;
use vocabulary::*;

#[test]
fn a_take_over_reserves_checks_mounts_adds_the_address_and_starts_in_this_order() {
    let mut rig = Rig::spare();
    rig.follow(hold(assignment(&reserved_db())));

    rig.expect_running(&db());
    let expected = [
        "connect /srv/db",
        "reserve /srv/db",
        "check /srv/db",
        "mount /srv/db",
        "add 192.0.2.50",
        "start db.service",
        "start db-proxy.service",
    ];
    assert_eq!(rig.changes(), expected);
    assert_eq!((rig.holding().reached, rig.node.epoch()), (Some(Milestone::UnitsStarted), Epoch(1)));
}

#[test]
fn the_volume_stays_untouched_while_another_machine_has_the_address() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::AddressTaken);
    rig.follow(hold(assignment(&reserved_db())));
    rig.run_for(RETRIED);

    assert!(rig.changes().iter().all(|it| it.starts_with("connect")), "{:?}", rig.changes());
    assert_eq!((rig.holding().is_address_taken, rig.holding().obstacle), (true, None));

    rig.recover();
    rig.expect_running(&db());
}

#[test]
fn an_order_that_no_leader_has_confirmed_lately_takes_nothing() {
    let mut rig = Rig::spare();
    rig.has_leader = false;
    rig.run_for(CONFIRMED_FOR);
    rig.follow(hold(assignment(&db())));
    rig.run_for(RETRIED);
    assert!(rig.changes().is_empty() && rig.status().holding.is_none());

    rig.has_leader = true;
    rig.run_for(MOMENT);
    rig.expect_running(&db());
}

#[test]
fn a_take_over_pauses_when_the_confirmation_runs_out() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowCheck);
    rig.follow(hold(assignment(&db())));
    rig.has_leader = false;
    rig.run_for(RETRIED);
    rig.recover();

    assert_eq!(rig.changes(), ["connect /srv/db", "check /srv/db"]);
    rig.expect_trouble("waiting for an order");
    assert_eq!(rig.holding().obstacle, None);
}

#[test]
fn an_order_to_wait_neither_takes_nor_releases() {
    let mut rig = Rig::active();
    rig.follow(wait());
    rig.run_for(RETRIED);

    rig.expect_running(&db());
    assert!(rig.changes().is_empty());
}

#[test]
fn a_disk_is_touched_only_once_its_wwid_is_claimed() {
    let [shown, other]: [Wwid; 2] =
        ["naa.60014050000000000000000000000001", "naa.60014050000000000000000000000002"]
            .map(|it| it.parse().unwrap());
    let claim = |wwid: &Wwid| BTreeMap::from([(volume(&db()).volume, wwid.clone())]);
    let order = |claims| hold(ServiceAssignment { claims: Some(claims), ..assignment(&reserved_db()) });
    let mut rig = Rig::spare();
    rig.machine().wwids.insert(volume(&db()), shown.clone());

    for claims in [BTreeMap::new(), claim(&other)] {
        rig.follow(order(claims));
        rig.run_for(RETRIED);
        assert_eq!(rig.changes(), ["connect /srv/db"]);
        assert_eq!(rig.holding().wwids, claim(&shown));
        rig.expect_trouble("waiting for the cluster to claim");
    }

    rig.follow(order(claim(&shown)));
    rig.expect_running(&db());
}

#[test]
fn a_service_that_was_set_up_by_hand_is_adopted() {
    let mut rig = Rig::spare();
    let machine = rig.machine();
    machine.mounts.insert(db().mounts[0].mount.path.clone(), volume(&db()));
    machine.addresses.insert(address(&db()));
    machine.units.extend(db().units.into_iter().map(|it| (it, UnitState::Running(100))));
    rig.follow(hold(assignment(&db())));

    rig.expect_running(&db());
    assert_eq!(rig.changes(), ["connect /srv/db"]);
}

#[test]
fn another_disk_at_the_mount_point_is_neither_adopted_nor_unmounted() {
    let mut rig = Rig::spare();
    rig.machine().mounts.insert(db().mounts[0].mount.path.clone(), volume(&web()));
    rig.follow(hold(assignment(&db())));
    rig.expect_trouble("in place of volume db");

    rig.follow(release());
    assert!(rig.status().holding.is_none() && rig.machine().has_mounted(&volume(&web())));
}

#[test]
fn another_instance_is_taken_only_after_the_old_one_is_released() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BusyMount);
    rig.follow(hold(assignment(&web())));
    assert!(rig.holding().instance == db().instance && !rig.uses_part_of(&web()));

    rig.recover();
    rig.expect_running(&web());
    assert!(!rig.uses_part_of(&db()));
}

#[test]
fn a_new_address_and_a_dropped_unit_change_nothing_else() {
    let changed = Service { addresses: web().addresses, units: vec![unit(&db())], ..db() };
    let mut rig = Rig::active();
    rig.follow(hold(assignment(&changed)));

    rig.expect_running(&changed);
    assert_eq!(rig.changes(), ["stop db-proxy.service", "remove 192.0.2.50", "add 192.0.2.51"]);
}

#[test]
fn a_new_address_is_added_before_a_new_unit_starts() {
    let addresses = [db().addresses, web().addresses].concat();
    let changed = Service { addresses, units: [db().units, vec![unit(&web())]].concat(), ..db() };
    let mut rig = Rig::active();
    rig.follow(hold(assignment(&changed)));

    rig.expect_running(&changed);
    assert_eq!(rig.changes(), ["add 192.0.2.51", "start web.service"]);
}

#[test]
fn a_change_that_the_node_refuses_leaves_the_service_as_it_is() {
    let mut rig = Rig::active();
    rig.machine().own_units.insert(unit(&web()));
    rig.follow(hold(assignment(&Service { units: web().units, ..db() })));

    rig.expect_trouble("does not allow web.service");
    assert!(rig.changes().is_empty());

    rig.follow(hold(assignment(&db())));
    rig.expect_running(&db());
}

#[test]
fn a_take_over_survives_a_restart_of_the_holder_at_every_step() {
    for (killed_after, has_effect) in (0..300).step_by(5).flat_map(|at| [(at, false), (at, true)]) {
        let mut rig = Rig::spare();
        rig.order = Some(hold(assignment(&reserved_db())));
        rig.run_for(Millis(killed_after));
        rig.restart_holder(has_effect);
        rig.run_for(RETRIED);

        rig.expect_running(&db());
        let mounts = rig.changes().into_iter().filter(|it| it.starts_with("mount"));
        assert_eq!(mounts.count(), 1, "killed after {killed_after} ms");
    }
}
