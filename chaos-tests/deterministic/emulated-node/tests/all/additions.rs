//! A mount or an address is added while the service runs.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

fn adding_with(fault: Fault) -> Rig {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.add_fault(fault);
    rig.order = Some(hold(assignment(&extended_db())));
    rig.run_checking(RETRIED, |rig| rig.expect_running(&db()));
    rig
}

#[test]
fn an_addition_stops_nothing_and_the_units_are_bound_to_it_afterwards() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.order = Some(hold(assignment(&extended_db())));
    rig.run_checking(RETRIED, |rig| rig.expect_running(&db()));

    rig.expect_running(&extended_db());
    assert_eq!(rig.changes(), ["add 192.0.2.51", "connect /srv/web", "check /srv/web", "mount /srv/web"]);
    assert!(rig.machine().bound.contains(&web().mounts[0].mount.path));
    assert!(rig.holding().warnings.is_empty());
}

#[test]
fn an_addition_survives_a_restart_of_the_holder_at_every_step() {
    for (killed_after, has_effect) in (0..140).step_by(5).flat_map(|at| [(at, false), (at, true)]) {
        let mut rig = Rig::running(assignment(&checked_db()));
        rig.order = Some(hold(assignment(&extended_db())));
        rig.run_for(Millis(killed_after));
        rig.restart_holder(has_effect);
        rig.run_checking(RETRIED, |rig| rig.expect_running(&db()));

        rig.expect_running(&extended_db());
        assert!(rig.machine().bound.contains(&web().mounts[0].mount.path), "{killed_after}");
    }
}

#[test]
fn an_addition_that_fails_is_a_warning_and_is_tried_again() {
    for fault in
        [Fault::AddressTaken, Fault::CannotConnect, Fault::DamagedVolume, Fault::RunIsFull, Fault::LacksUnit]
    {
        let mut rig = adding_with(fault);
        let Holding { warnings, faults, obstacle, .. } = rig.holding();
        assert!(warnings.iter().any(|it| it.contains("is not added")), "{fault:?}");
        assert!(faults.is_empty() && obstacle.is_none());

        rig.recover();
        rig.expect_running(&extended_db());
        assert!(rig.holding().warnings.is_empty());
    }
}

#[test]
fn the_units_stay_supervised_while_an_addition_fails_or_takes_long() {
    for fault in [Fault::AddressTaken, Fault::DamagedVolume, Fault::SlowCheck] {
        let mut rig = adding_with(fault);
        rig.crash(&unit(&db()));
        rig.run_for(Millis::secs(2));
        rig.expect_running(&db());
    }
}

#[test]
fn an_addition_that_has_failed_is_withdrawn_without_a_stop() {
    let mut rig = adding_with(Fault::DamagedVolume);
    rig.follow(hold(assignment(&checked_db())));

    rig.expect_running(&db());
    assert!(!rig.uses_part_of(&web()) && rig.holding().warnings.is_empty());
    assert!(!rig.changes().iter().any(|it| it.starts_with("stop")));
}

#[test]
fn a_new_unit_waits_for_the_new_mount_while_the_others_run() {
    let changed = Service { units: [vec![unit(&web())], db().units].concat(), ..extended_db() };
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.add_fault(Fault::DamagedVolume);
    rig.follow(hold(assignment(&changed)));
    rig.crash(&proxy());
    rig.run_for(RETRIED);

    rig.expect_trouble("web.service waits");
    assert!(rig.machine().runs(&proxy()) && !rig.machine().runs(&unit(&web())));

    rig.recover();
    rig.expect_running(&changed);
    assert!(!rig.changes().iter().any(|it| it.starts_with("stop")));
}

#[test]
fn a_mount_above_an_existing_one_needs_a_stop_which_costs_no_restart() {
    let mut outer = web().mounts.remove(0);
    outer.mount.path = "/srv/outer".parse().unwrap();
    let mut inner = db();
    inner.mounts[0].mount.path = "/srv/outer/db".parse().unwrap();
    let changed = Service { mounts: [vec![outer], inner.mounts.clone()].concat(), ..db() };

    let mut rig = Rig::running(without_restarts(&inner));
    rig.order = Some(hold(without_restarts(&changed)));
    rig.run_without_failing(RETRIED);

    rig.expect_running(&changed);
    assert_eq!(rig.changes()[..3], ["stop db-proxy.service", "stop db.service", "unmount /srv/outer/db"]);
}

#[test]
fn no_report_takes_an_addition_for_being_in_place_before_it_is() {
    let mount = ServicePart::Mount { path: web().mounts[0].mount.path.clone() };
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.add_fault(Fault::DamagedVolume);
    rig.order = Some(hold(assignment(&extended_db())));

    rig.run_checking(MOMENT, |rig| {
        let is_listed = rig.holding().volumes.contains(&volume(&web()));
        assert_eq!(is_listed, rig.parts().iter().any(|(part, _)| *part == mount));
    });
    assert_eq!(rig.parts(), [(mount, PartCondition::Failed)]);

    rig.machine().faults.clear();
    rig.run_for(Millis::secs(1));
    assert_eq!(rig.parts(), []);
}
