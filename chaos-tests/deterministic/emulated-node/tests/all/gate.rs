//! Nothing is acquired while the newest order says that another node uses it, or while another machine answers on it.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

/// Longer than all attempts that a repair gets before it counts as failed.
const LONG: Millis = Millis::secs(60);

fn other_node() -> NodeId {
    "n2".parse().unwrap()
}

fn volume_of(service: &Service) -> UsedElsewhere {
    UsedElsewhere { volumes: [(volume(service).volume, other_node())].into(), ..UsedElsewhere::default() }
}

fn address_of(service: &Service) -> UsedElsewhere {
    UsedElsewhere { addresses: [(address(service), other_node())].into(), ..UsedElsewhere::default() }
}

fn hold_beside(service: &Service, used_elsewhere: UsedElsewhere) -> HolderOrder {
    hold(ServiceAssignment { used_elsewhere, ..assignment(service) })
}

fn has_acquired(rig: &Rig) -> bool {
    let is_acquisition = |it: &String| !it.starts_with("stop") && !it.starts_with("unmount");
    rig.changes().iter().any(is_acquisition)
}

/// The order without the other node's use, which is all that the service needs.
#[track_caller]
fn expect_return(rig: &mut Rig, service: &Service) {
    rig.has_leader = true;
    rig.follow(hold(assignment(service)));
    rig.run_for(RETRIED);
    rig.expect_running(service);
}

type Loss = (UsedElsewhere, fn(&mut Rig));

/// A part of [`db`] that another node uses, and a way for this node to lose it.
fn losses() -> [Loss; 3] {
    [
        (volume_of(&db()), |rig| rig.machine().mounts.clear()),
        (volume_of(&db()), |rig| rig.machine().aborted.extend([db().mounts[0].mount.path.clone()])),
        (address_of(&db()), |rig| rig.machine().addresses.clear()),
    ]
}

#[test]
fn what_is_in_place_stays_and_its_units_are_restarted() {
    let mut rig = Rig::active();
    rig.follow(hold_beside(
        &db(),
        UsedElsewhere { addresses: address_of(&db()).addresses, ..volume_of(&db()) },
    ));
    rig.run_checking(RETRIED, |rig| rig.expect_running(&db()));

    rig.crash(&proxy());
    rig.run_for(RETRIED);
    rig.expect_running(&db());
}

#[test]
fn a_repair_waits_and_does_not_count_as_a_failure_of_the_node() {
    for (used, lose) in losses() {
        let waiting = HolderOrder::Wait { why: "unverified".to_owned(), used_elsewhere: Some(used.clone()) };

        for order in [hold_beside(&db(), used), waiting] {
            let mut rig = Rig::active();
            rig.follow(order);
            lose(&mut rig);
            rig.run_without_failing(LONG);

            assert!(!has_acquired(&rig), "{:?}", rig.changes());
            rig.expect_trouble("is in use on n2");
            expect_return(&mut rig, &db());
        }
    }
}

#[test]
fn the_order_that_ends_a_maintenance_repairs_nothing_that_it_names() {
    for (used, lose) in losses() {
        let mut rig = Rig::running(ServiceAssignment { supervision: None, ..assignment(&db()) });
        lose(&mut rig);
        rig.run_for(RETRIED);

        rig.follow(hold_beside(&db(), used));
        rig.run_for(LONG);
        assert!(!has_acquired(&rig), "{:?}", rig.changes());
        expect_return(&mut rig, &db());
    }
}

#[test]
fn the_last_order_holds_without_a_leader_and_across_a_restart() {
    for (used, lose) in losses() {
        for order in [None, Some(wait())] {
            let mut rig = Rig::active();
            rig.follow(hold_beside(&db(), used.clone()));
            (rig.order, rig.has_leader) = (order, false);
            rig.restart_holder(false);

            lose(&mut rig);
            rig.run_for(LONG);
            assert!(!has_acquired(&rig), "{:?}", rig.changes());
            expect_return(&mut rig, &db());
        }
    }
}

#[test]
fn a_holder_that_has_rested_or_restarted_hears_the_leader_before_it_repairs_a_mount() {
    for has_restarted in [false, true] {
        let mut rig = Rig::active();
        rig.has_leader = false;
        rig.run_for(RETRIED);
        if has_restarted {
            rig.restart_holder(false);
            rig.order = None;
        }

        rig.machine().mounts.clear();
        rig.run_for(Millis::secs(2));
        rig.expect_trouble("no longer mounted");

        rig.has_leader = true;
        rig.follow(hold_beside(&db(), volume_of(&db())));
        rig.run_for(LONG);
        assert!(!has_acquired(&rig), "{:?}", rig.changes());
    }
}

#[test]
fn an_order_that_comes_during_the_check_stops_the_mount() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::SlowCheck);
    rig.machine().mounts.clear();
    rig.run_for(RETRIED);

    rig.follow(hold_beside(&db(), volume_of(&db())));
    rig.recover();
    assert_eq!(rig.changes().last().unwrap(), "check /srv/db");
    expect_return(&mut rig, &db());
}

#[test]
fn a_take_over_touches_no_volume_while_any_part_is_named() {
    for used in [volume_of(&db()), address_of(&db())] {
        let mut rig = Rig::spare();
        rig.follow(hold_beside(&db(), used));
        rig.run_for(LONG);

        assert_eq!((rig.changes(), rig.holding().obstacle), (vec![], None));
        expect_return(&mut rig, &db());
    }
}

#[test]
fn an_addition_that_has_failed_is_not_tried_again_while_it_is_named() {
    for (fault, used) in
        [(Fault::DamagedVolume, volume_of(&web())), (Fault::AddressTaken, address_of(&web()))]
    {
        let mut rig = Rig::running(assignment(&checked_db()));
        rig.add_fault(fault);
        rig.follow(hold(assignment(&extended_db())));
        rig.follow(hold_beside(&extended_db(), used));
        rig.outside.ended.clear();

        rig.recover();
        rig.run_checking(LONG, |rig| rig.expect_running(&db()));
        assert!(!has_acquired(&rig), "{:?}", rig.changes());
        assert!(rig.holding().warnings.iter().any(|it| it.contains("is in use on n2")));
        expect_return(&mut rig, &extended_db());
    }
}

#[test]
fn a_late_address_is_not_added_if_it_comes_into_use_while_the_first_unit_starts() {
    let takers: [fn(&mut Rig); 2] = [
        |rig| rig.follow(hold_beside(&db_with_late_address(), address_of(&db()))),
        |rig| rig.add_fault(Fault::AddressTaken),
    ];

    for take_address in takers {
        let (mut rig, service) = (Rig::spare(), db_with_late_address());
        rig.add_fault(Fault::SlowStart);
        rig.follow(hold(assignment(&service)));
        take_address(&mut rig);

        rig.machine().faults.remove(&Fault::SlowStart);
        rig.run_for(LONG);
        assert!(rig.machine().runs(&unit(&db())) && rig.machine().addresses.is_empty());

        rig.recover();
        expect_return(&mut rig, &service);
    }
}

#[test]
fn a_lost_address_is_probed_again() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::AddressTaken);
    rig.machine().addresses.clear();
    rig.run_without_failing(LONG);

    assert!(rig.changes().is_empty());
    rig.expect_trouble("another machine answers");
    rig.recover();
    rig.expect_running(&db());
}

#[test]
fn an_address_that_is_in_use_elsewhere_keeps_no_other_from_its_repair() {
    let mut rig = Rig::running(assignment(&extended_db()));
    rig.follow(hold_beside(&extended_db(), address_of(&db())));
    rig.machine().addresses.clear();
    rig.run_for(RETRIED);

    assert_eq!(rig.changes(), ["add 192.0.2.51"]);
}

#[test]
fn a_logical_volume_is_not_mounted_while_any_volume_of_its_group_is_named() {
    let service = db_on_lvm();
    let volumes = [("more".parse().unwrap(), other_node())].into();
    let mut rig = Rig::running(assignment(&service));
    rig.follow(hold_beside(&service, UsedElsewhere { volumes, ..UsedElsewhere::default() }));

    rig.machine().mounts.retain(|path, _| path.is_link());
    rig.run_for(LONG);
    assert!(!has_acquired(&rig), "{:?}", rig.changes());
    expect_return(&mut rig, &service);
}

#[test]
fn no_unit_starts_while_a_volume_that_is_left_to_the_units_is_named() {
    let mut service = db();
    service.mounts[0].mount = Mount::link_to(&volume(&db()).volume);
    let mut rig = Rig::running(assignment(&service));
    rig.follow(hold_beside(&service, volume_of(&db())));

    rig.crash(&unit(&db()));
    rig.run_for(LONG);
    assert!(!has_acquired(&rig), "{:?}", rig.changes());
    rig.expect_trouble("is in use on n2");
    expect_return(&mut rig, &service);
}
