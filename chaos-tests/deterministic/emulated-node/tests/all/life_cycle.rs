//! When a holder restarts units, how often, and what it leaves to systemd and to people.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

const RESTART_OF_BOTH: [&str; 4] =
    ["stop db-proxy.service", "stop db.service", "start db.service", "start db-proxy.service"];

fn restart(token: u64, unit: Option<UnitName>) -> ServiceAssignment {
    ServiceAssignment { restart: Some(Restart { token: LogIndex(token), unit }), ..assignment(&db()) }
}

#[test]
fn a_crashed_unit_restarts_with_the_later_ones_only() {
    let mut rig = Rig::active();
    rig.crash(&unit(&db()));
    rig.run_for(RETRIED);
    assert_eq!(rig.take_changes(), ["stop db-proxy.service", "start db.service", "start db-proxy.service"]);

    rig.crash(&proxy());
    rig.run_for(RETRIED);
    assert_eq!(rig.take_changes(), ["start db-proxy.service"]);
    rig.expect_running(&db());
}

#[test]
fn the_pause_triples_up_to_half_a_minute_and_a_failed_service_is_tried_for_ever() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BrokenService);

    let mut tries = vec![rig.now];
    rig.run_checking(Millis::secs(1_800), |rig| {
        if rig.changes().len() == tries.len() {
            tries.push(rig.now);
        }
        assert!(tries.len() < 4 || rig.holding().state.name() == "failed");
    });

    let pauses = Vec::from_iter(tries.windows(2).map(|it| (it[1].0 - it[0].0) / 100 * 100));
    assert_eq!(pauses[..4], [500, 1_500, 4_500, 13_500]);
    assert_eq!(pauses[4..], [30_000; 59]);
}

#[test]
fn a_failed_service_returns_by_itself_and_is_failed_until_it_has_worked_for_a_while() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BrokenService);
    rig.run_for(Millis::secs(15));
    rig.machine().faults.clear();

    rig.run_for(Millis::secs(10));
    assert!(rig.machine().runs(&proxy()));
    rig.expect_trouble("no restart left");

    rig.run_for(Millis::secs(10));
    rig.expect_running(&db());
}

#[test]
fn old_restarts_expire() {
    let mut rig = Rig::active();
    for _ in 0..5 {
        rig.crash(&proxy());
        rig.run_without_failing(Millis::secs(400));
        rig.expect_running(&db());
    }
}

#[test]
fn a_unit_that_cannot_start_ends_as_failed_however_slowly_it_fails() {
    let supervision = Supervision { restarts_within: Millis::secs(5), ..SUPERVISION };
    let mut rig = Rig::running(ServiceAssignment { supervision: Some(supervision), ..assignment(&db()) });
    rig.outside.duration = Millis::secs(20);
    rig.add_fault(Fault::BrokenService);

    rig.run_for(Millis::secs(60));
    rig.expect_trouble("no restart left");
}

#[test]
fn a_crash_loop_under_systemd_is_failed_and_stays_so_between_the_crashes() {
    for period in [4, 30, 150].map(Millis::secs) {
        let mut rig = Rig::active();
        for crashes in 1..=8 {
            rig.machine().restart_by_systemd(&unit(&db()));
            rig.run_for(MOMENT);
            let state = if crashes > SUPERVISION.restarts_max { "failed" } else { "running" };
            rig.run_checking(period, |rig| {
                assert_eq!(rig.holding().state.name(), state, "{crashes}, {period}");
            });
        }
        assert!(rig.changes().is_empty());

        rig.run_for(Millis(period.0 + 10_000));
        rig.expect_running(&db());
    }
}

#[test]
fn a_crash_that_is_seen_during_the_pause_of_systemd_counts_once() {
    let mut rig = Rig::active();
    for _ in 0..SUPERVISION.restarts_max {
        rig.crash(&proxy());
        rig.run_for(Millis(300));
        rig.machine().restart_by_systemd(&proxy());
        rig.run_without_failing(RETRIED);
    }
    assert!(rig.changes().is_empty());

    rig.machine().restart_by_systemd(&proxy());
    rig.run_for(MOMENT);
    rig.expect_trouble("no restart left");
}

#[test]
fn a_burst_of_restarts_by_systemd_does_not_lengthen_the_first_pause() {
    let mut rig = Rig::active();
    (0..5).for_each(|_| rig.machine().restart_by_systemd(&proxy()));
    rig.crash(&proxy());

    rig.run_for(Millis::secs(1));
    assert!(rig.machine().runs(&proxy()));
    rig.expect_trouble("no restart left");
}

#[test]
fn restarts_by_systemd_in_maintenance_do_not_count_afterwards() {
    let mut rig = Rig::running(ServiceAssignment { supervision: None, ..assignment(&db()) });
    (0..5).for_each(|_| rig.machine().restart_by_systemd(&proxy()));
    rig.crash(&proxy());
    rig.run_for(RETRIED);

    rig.follow(hold(assignment(&db())));
    rig.run_for(Millis::secs(1));
    rig.expect_running(&db());
}

#[test]
fn a_slow_start_is_never_restarted_and_fails_after_its_limit() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowStart);
    rig.follow(hold(assignment(&db())));
    rig.run_without_failing(Millis::secs(59));

    rig.run_for(Millis::secs(2));
    rig.expect_trouble("not ready after 1m");

    rig.recover();
    rig.expect_running(&db());
    assert!(!rig.changes().iter().any(|it| it.starts_with("stop")));
}

#[test]
fn a_clean_stop_costs_nothing_and_is_undone_after_a_minute() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.machine().stop_unit(&unit(&db()));
    rig.run_without_failing(Millis::secs(59));
    rig.expect_trouble("hactl instance shutdown db");
    assert!(rig.changes().is_empty());

    rig.run_without_failing(Millis::secs(3));
    rig.expect_running(&db());
    assert_eq!(rig.changes(), ["start db.service"]);
}

#[test]
fn a_restart_by_someone_else_costs_nothing_nor_does_the_crash_that_it_causes() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.machine().stop_unit(&unit(&db()));
    rig.crash(&proxy());
    rig.run_without_failing(RETRIED);
    assert!(rig.changes().is_empty());

    rig.machine().start_unit(&unit(&db()));
    rig.run_without_failing(RETRIED);
    rig.expect_running(&db());
    assert_eq!(rig.changes(), ["start db-proxy.service"]);
}

#[test]
fn a_stopped_unit_waits_for_the_packages_but_not_for_ever() {
    let supervision = Supervision { start_max: Millis::secs(300), ..SUPERVISION };
    for is_finished in [true, false] {
        let mut rig = Rig::running(ServiceAssignment { supervision: Some(supervision), ..assignment(&db()) });
        rig.machine().is_changing_packages = true;
        rig.machine().stop_unit(&proxy());
        rig.run_without_failing(Millis::secs(200));
        assert!(rig.changes().is_empty());

        rig.machine().is_changing_packages = !is_finished;
        rig.run_without_failing(if is_finished { MOMENT } else { Millis::secs(105) });
        rig.expect_running(&db());
    }
}

#[test]
fn only_a_unit_that_a_package_has_stopped_is_started_as_soon_as_the_upgrade_ends() {
    for is_by_package in [true, false] {
        let mut rig = Rig::active();
        rig.machine().is_changing_packages = is_by_package;
        rig.machine().stop_unit(&proxy());
        rig.run_without_failing(Millis::secs(2));

        rig.machine().is_changing_packages = true;
        rig.run_without_failing(Millis::secs(5));
        assert!(rig.changes().is_empty());

        rig.machine().is_changing_packages = false;
        rig.run_without_failing(Millis::secs(2));
        assert_eq!(rig.changes() == ["start db-proxy.service"], is_by_package);
    }
}

#[test]
fn a_stopped_unit_stays_so_when_another_is_restarted() {
    let mut rig = Rig::active();
    rig.machine().stop_unit(&proxy());
    rig.run_for(RETRIED);
    rig.crash(&unit(&db()));
    rig.run_for(RETRIED);
    assert_eq!(rig.changes(), ["start db.service"]);
}

#[test]
fn a_unit_that_is_stopped_in_maintenance_stays_stopped() {
    let mut rig = Rig::running(ServiceAssignment { supervision: None, ..assignment(&db()) });
    rig.machine().stop_unit(&proxy());
    rig.run_for(Millis::secs(120));
    assert!(rig.changes().is_empty());

    rig.order = Some(hold(without_restarts(&db())));
    rig.run_without_failing(MOMENT);
    rig.expect_running(&db());
}

#[test]
fn an_ordered_restart_is_done_once_also_in_maintenance() {
    for supervision in [Some(SUPERVISION), None] {
        let mut rig = Rig::active();
        rig.order = Some(hold(ServiceAssignment { supervision, ..restart(9, None) }));
        rig.run_checking(RETRIED, |rig| {
            assert_eq!(rig.holding().restarted, Some(LogIndex(9)));
            assert!(rig.holding().state != ServiceState::Running || rig.changes() == RESTART_OF_BOTH);
        });

        rig.restart_holder(false);
        rig.run_for(RETRIED);
        rig.expect_running(&db());
        assert_eq!(rig.take_changes(), RESTART_OF_BOTH);

        rig.follow(hold(ServiceAssignment { supervision, ..restart(10, Some(unit(&db()))) }));
        rig.expect_running(&db());
        assert_eq!(rig.changes(), ["stop db.service", "start db.service"]);
    }
}

#[test]
fn an_ordered_restart_survives_a_restart_of_the_holder_at_every_step() {
    for (killed_after, has_effect) in (0..50).step_by(5).flat_map(|at| [(at, false), (at, true)]) {
        let mut rig = Rig::active();
        let before = rig.machine().units.clone();
        rig.order = Some(hold(restart(9, None)));
        rig.run_for(Millis(killed_after));
        rig.restart_holder(has_effect);
        rig.run_for(RETRIED);

        rig.expect_running(&db());
        assert!(before.iter().all(|(unit, state)| rig.node.machine.units[unit] != *state), "{killed_after}");
    }
}

#[test]
fn an_ordered_restart_ends_the_pause_and_gives_all_restarts_back() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BrokenService);
    rig.run_for(Millis::secs(200));
    rig.machine().faults.clear();

    rig.follow(hold(restart(9, None)));
    for _ in 0..SUPERVISION.restarts_max {
        rig.expect_running(&db());
        rig.crash(&proxy());
        rig.run_without_failing(Millis::secs(2));
    }
    rig.expect_running(&db());
}

#[test]
fn an_ordered_restart_tries_a_failed_repair_at_once() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::DamagedVolume);
    rig.machine().mounts.clear();
    rig.run_for(Millis::secs(14));
    assert_eq!(rig.holding().state.name(), "failed");

    rig.machine().faults.clear();
    rig.follow(hold(restart(9, None)));
    rig.expect_running(&db());
}

#[test]
fn a_restart_from_before_the_take_over_is_not_repeated() {
    let mut rig = Rig::spare();
    rig.follow(hold(restart(9, None)));
    rig.run_for(RETRIED);

    assert_eq!(rig.holding().restarted, Some(LogIndex(9)));
    assert!(!rig.changes().iter().any(|it| it.starts_with("stop")));
}

#[test]
fn a_unit_that_does_not_stop_ends_as_failed() {
    let mut rig = Rig::active();
    rig.outside.refuses_stops = true;
    rig.follow(hold(restart(9, None)));
    rig.run_without_failing(Millis::secs(59));

    rig.run_for(Millis::secs(2));
    rig.expect_trouble("its units do not stop");
    assert!(rig.changes().len() < 70, "a stop that fails is repeated without a pause");
}
