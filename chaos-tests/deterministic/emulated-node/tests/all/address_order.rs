//! `addresses_after`: the addresses come between two units.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

#[test]
fn the_address_comes_between_the_units_in_both_directions() {
    let (mut rig, service) = (Rig::spare(), db_with_late_address());
    rig.order = Some(hold(assignment(&service)));
    rig.run_checking(Millis::secs(2), |rig| {
        let is_complete = rig.node.machine.runs(&proxy());
        let holding = rig.status().holding.iter();
        let mut claims = holding
            .filter(|it| it.state == ServiceState::Running || it.reached > Some(Milestone::AddressesAdded));
        assert!(is_complete || claims.next().is_none());
    });
    rig.expect_running(&service);
    assert_eq!(rig.take_changes()[3..], ["start db.service", "add 192.0.2.50", "start db-proxy.service"]);

    rig.follow(hand_over(&service));
    rig.expect_released();
    assert_eq!(rig.changes()[..3], ["stop db-proxy.service", "remove 192.0.2.50", "stop db.service"]);
}

#[test]
fn a_first_unit_that_does_not_start_fails_the_service_without_its_address() {
    let (mut rig, service) = (Rig::spare(), db_with_late_address());
    rig.add_fault(Fault::BrokenService);
    rig.follow(hold(assignment(&service)));
    rig.run_for(Millis::secs(60));

    assert_eq!((rig.holding().state.name(), rig.holding().reached), ("failed", Some(Milestone::Mounted)));
    assert!(rig.machine().addresses.is_empty());

    rig.recover();
    rig.run_for(Millis::secs(600));
    rig.expect_running(&service);
}

#[test]
fn an_ordered_restart_tries_a_first_unit_again_that_has_no_restart_left() {
    for named in [None, Some(unit(&db())), Some(proxy())] {
        let (mut rig, service) = (Rig::spare(), db_with_late_address());
        rig.add_fault(Fault::BrokenService);
        rig.follow(hold(ServiceAssignment { supervision: None, ..assignment(&service) }));
        rig.recover();
        rig.run_for(Millis::secs(60));
        assert_eq!(rig.holding().state.name(), "failed");

        let restart = Some(Restart { token: LogIndex(9), unit: named });
        rig.follow(hold(ServiceAssignment { supervision: None, restart, ..assignment(&service) }));
        rig.run_for(Millis::secs(5));
        rig.expect_running(&service);
    }
}

#[test]
fn a_start_during_a_release_keeps_the_order() {
    let service = db_with_late_address();
    let mut rig = Rig::running(assignment(&service));
    rig.add_fault(Fault::BusyMount);
    rig.follow(release());
    rig.outside.ended.clear();

    rig.follow(hold(assignment(&service)));
    rig.run_for(Millis::secs(2));
    rig.expect_running(&service);
    assert_eq!(rig.changes(), ["start db.service", "add 192.0.2.50", "start db-proxy.service"]);
}
