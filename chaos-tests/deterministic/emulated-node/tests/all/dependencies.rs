//! What a holder reports of its links, gateways and volumes, and how its service gets through their outages.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

const OUTAGE: Millis = Millis::secs(120);

fn volume_dependency() -> Dependency {
    Dependency::Volume { volume: volume(&db()).volume }
}

fn routed_db() -> Service {
    let mut service = db();
    service.addresses[0].gateway = Some("192.0.2.1".parse().unwrap());
    service
}

fn faults(rig: &Rig) -> Vec<(Dependency, Symptom, bool)> {
    rig.holding().faults.iter().map(|it| (it.dependency.clone(), it.symptom, it.is_confirmed)).collect()
}

fn abort(rig: &mut Rig) {
    rig.machine().aborted.insert(db().mounts[0].mount.path.clone());
}

const REMOUNT: [&str; 8] = [
    "stop db-proxy.service",
    "stop db.service",
    "unmount /srv/db",
    "connect /srv/db",
    "check /srv/db",
    "mount /srv/db",
    "start db.service",
    "start db-proxy.service",
];

/// The changes to the node, without the attempts to connect.
fn disturbances(rig: &Rig) -> Vec<String> {
    rig.changes().into_iter().filter(|it| !it.starts_with("connect")).collect()
}

#[test]
fn a_fault_is_reported_at_half_its_limit_and_confirmed_at_the_limit() {
    let address = address(&db());
    let gateway = Dependency::Gateway { address, gateway: routed_db().addresses[0].gateway.unwrap() };
    let fault_limits = FaultLimits { error: Millis(1_100), silence: Millis(4_700) };
    let cases = [
        (db(), Fault::NoCarrier, Dependency::Link { address }, Symptom::Error),
        (routed_db(), Fault::SilentGateway, gateway, Symptom::Silence),
        (db(), Fault::VolumeErrors, volume_dependency(), Symptom::Error),
        (db(), Fault::VolumeHangs, volume_dependency(), Symptom::Silence),
    ];

    for (service, fault, dependency, symptom) in cases {
        let mut rig = Rig::running(ServiceAssignment { fault_limits, ..assignment(&service) });
        rig.add_fault(fault);

        let began = rig.now;
        let reports = rig.reports_in(Millis::secs(60));
        let reports =
            Vec::from_iter(reports.iter().map(|(at, it)| (at.0 - began.0, it.faults[0].is_confirmed)));
        let limit = fault_limits.of(&dependency, symptom).0;
        assert_eq!(reports, [(limit / 2, false), (limit, true)], "{fault:?}");
        assert_eq!(faults(&rig), [(dependency, symptom, true)]);
        rig.expect_running(&db());

        rig.machine().faults.clear();
        rig.run_for(MOMENT);
        assert!(faults(&rig).is_empty() && disturbances(&rig).is_empty());
    }
}

#[test]
fn a_restarted_holder_keeps_the_limits_without_a_leader() {
    let fault_limits = FaultLimits { error: Millis::secs(1), silence: Millis::secs(5) };
    let mut rig = Rig::running(ServiceAssignment { fault_limits, ..assignment(&db()) });
    rig.order = None;
    rig.restart_holder(false);

    rig.add_fault(Fault::VolumeErrors);
    rig.run_for(fault_limits.error);
    assert_eq!(faults(&rig), [(volume_dependency(), Symptom::Error, true)]);
}

#[test]
fn the_storage_comes_first_in_a_list_that_is_cut() {
    let numbered = |last| Address {
        address: format!("192.0.2.{last}/24").parse().unwrap(),
        ..db().addresses[0].clone()
    };
    let mut rig = Rig::running(assignment(&Service { addresses: (60..70).map(numbered).collect(), ..db() }));
    rig.add_fault(Fault::NoCarrier);
    rig.add_fault(Fault::VolumeHangs);
    rig.run_for(Millis::secs(20));

    assert_eq!(faults(&rig).len(), FAULTS_MAX);
    assert_eq!(faults(&rig)[0], (volume_dependency(), Symptom::Silence, false));
}

#[test]
fn a_probe_that_cannot_be_made_is_only_a_warning() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::FailingProbes);
    rig.run_checking(Millis::secs(9), |rig| assert!(rig.holding().warnings.is_empty()));
    rig.run_checking(OUTAGE, |rig| assert!(faults(rig).is_empty()));
    assert!(
        rig.holding()
            .warnings
            .contains(&"cannot tell whether volume db works: too many open files".to_owned())
    );

    rig.crash(&proxy());
    rig.run_for(Millis::secs(1));
    rig.expect_running(&db());
}

#[test]
fn a_service_continues_untouched_after_a_hang() {
    let mut rig = Rig::running(without_restarts(&checked_db()));
    rig.add_fault(Fault::VolumeHangs);
    rig.run_without_failing(OUTAGE);
    rig.expect_trouble("waiting for a volume");

    // It is slow to answer while it catches up.
    rig.machine().faults.clear();
    rig.fail_check(None);
    rig.run_without_failing(Millis::secs(20));
    rig.machine().check_errors.clear();
    rig.run_without_failing(Millis::secs(1));

    rig.expect_running(&db());
    assert!(rig.changes().is_empty());
}

#[test]
fn a_service_is_repaired_at_once_and_for_free_after_errors_and_after_a_hang_that_ends_in_errors() {
    for hang in [Millis(0), OUTAGE] {
        let mut rig = Rig::running(without_restarts(&checked_db()));
        rig.add_fault(Fault::VolumeHangs);
        rig.run_without_failing(hang);

        rig.machine().faults = [Fault::VolumeErrors].into();
        abort(&mut rig);
        rig.machine().restart_by_systemd(&unit(&db()));
        rig.run_without_failing(OUTAGE);
        assert!(disturbances(&rig).is_empty());

        rig.machine().faults.clear();
        rig.take_changes();
        rig.run_without_failing(MOMENT);
        rig.expect_running(&db());
        assert_eq!(rig.changes(), REMOUNT);
        rig.run_without_failing(RETRIED);
    }
}

#[test]
fn a_crash_that_comes_before_the_first_failed_probe_is_free_too() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.add_fault(Fault::RareProbes);
    rig.add_fault(Fault::VolumeErrors);
    rig.crash(&proxy());
    rig.run_without_failing(OUTAGE);

    rig.machine().faults.clear();
    rig.run_without_failing(MOMENT);
    rig.expect_running(&db());
    assert_eq!(disturbances(&rig), ["start db-proxy.service"]);
}

#[test]
fn a_crash_on_an_aborted_file_system_is_answered_by_a_remount() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::RareProbes);
    abort(&mut rig);
    rig.crash(&proxy());

    rig.run_for(Millis(650));
    assert_eq!(rig.changes()[..2], REMOUNT[1..3]);
}

#[test]
fn an_outage_excuses_one_restart_only() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.add_fault(Fault::VolumeErrors);
    rig.run_for(RETRIED);
    rig.machine().faults = [Fault::BrokenService].into();
    rig.run_for(Millis::secs(1));
    rig.expect_trouble("no restart left");

    let mut rig = Rig::running(without_restarts(&db()));
    rig.add_fault(Fault::VolumeErrors);
    rig.run_for(RETRIED);
    rig.recover();
    rig.crash(&proxy());
    rig.run_for(Millis::secs(1));
    rig.expect_trouble("no restart left");
}

#[test]
fn an_outage_costs_nothing_if_the_holder_restarts_in_it() {
    let mut rig = Rig::running(without_restarts(&checked_db()));
    rig.add_fault(Fault::VolumeErrors);
    rig.crash(&unit(&db()));
    for _ in 0..4 {
        rig.run_without_failing(Millis::secs(30));
        rig.restart_holder(false);
    }

    rig.machine().faults.clear();
    rig.run_without_failing(MOMENT);
    rig.expect_running(&db());
}

#[test]
fn the_limit_of_a_start_does_not_run_during_an_outage() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowStart);
    rig.follow(hold(assignment(&db())));
    rig.run_for(Millis::secs(30));
    rig.add_fault(Fault::VolumeHangs);
    rig.run_without_failing(OUTAGE);

    rig.machine().faults.remove(&Fault::VolumeHangs);
    rig.run_without_failing(Millis::secs(28));
    rig.run_for(Millis::secs(4));
    rig.expect_trouble("not ready after");
}

#[test]
fn a_mount_that_is_lost_in_an_outage_returns_for_free() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.add_fault(Fault::VolumeErrors);
    rig.machine().mounts.clear();
    rig.run_without_failing(OUTAGE);

    rig.machine().faults.clear();
    rig.run_without_failing(MOMENT);
    rig.expect_running(&db());
}

#[test]
fn a_volume_whose_device_is_gone_is_connected_and_mounted_again() {
    let mut rig = Rig::running(without_restarts(&db()));
    rig.add_fault(Fault::VolumeErrors);
    rig.machine().lose_devices();
    rig.run_without_failing(OUTAGE);
    assert!(disturbances(&rig).is_empty());

    rig.machine().faults.clear();
    rig.run_without_failing(RETRIED);
    rig.expect_running(&db());
    assert!(faults(&rig).is_empty());
}

#[test]
fn a_release_during_a_new_connection_unmounts_the_old_device() {
    for ordered_after in (35_990..36_050).step_by(5) {
        let mut rig = Rig::active();
        rig.machine().lose_devices();
        rig.run_for(Millis(ordered_after));
        rig.follow(hand_over(&db()));
        rig.expect_released();
    }
}

#[test]
fn an_aborted_file_system_is_repaired_under_a_living_process_until_the_restarts_are_used_up() {
    let mut rig = Rig::active();
    for _ in 0..SUPERVISION.restarts_max {
        abort(&mut rig);
        rig.run_without_failing(Millis::secs(3));
        rig.expect_running(&db());
        assert_eq!(rig.take_changes(), REMOUNT);
    }

    abort(&mut rig);
    rig.run_for(MOMENT);
    rig.run_checking(RETRIED, |rig| assert_eq!(rig.holding().state.name(), "failed"));
    assert_eq!(rig.changes(), REMOUNT);
}

#[test]
fn a_remount_survives_a_restart_of_the_holder_at_every_step() {
    for (killed_after, has_effect) in (490..650).step_by(5).flat_map(|at| [(at, false), (at, true)]) {
        let mut rig = Rig::active();
        abort(&mut rig);
        rig.run_for(Millis(killed_after));
        rig.restart_holder(has_effect);
        rig.run_without_failing(RETRIED);
        rig.expect_running(&db());
    }
}

#[test]
fn in_maintenance_faults_are_reported_and_nothing_is_repaired() {
    let mut rig = Rig::running(ServiceAssignment { supervision: None, ..assignment(&db()) });
    abort(&mut rig);
    rig.machine().lose_devices();
    rig.run_for(OUTAGE);

    rig.expect_trouble("has aborted");
    assert_eq!(faults(&rig), [(volume_dependency(), Symptom::Error, true)]);
    assert!(rig.changes().is_empty());
}

#[test]
fn a_volume_that_cannot_be_connected_is_a_fault_until_an_attempt_succeeds() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::VolumeErrors);
    rig.follow(hold(assignment(&db())));
    rig.run_for(Millis::secs(6));
    rig.run_checking(OUTAGE, |rig| assert_eq!(faults(rig), [(volume_dependency(), Symptom::Error, true)]));
    assert_eq!(rig.holding().faults[0].why, "Input/output error");

    rig.recover();
    rig.expect_running(&db());
    assert!(faults(&rig).is_empty());
}

#[test]
fn a_file_system_check_that_hangs_does_not_pass_for_one_at_work() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowCheck);
    rig.follow(hold(assignment(&db())));
    rig.add_fault(Fault::VolumeHangs);
    rig.run_for(OUTAGE);

    assert_eq!(faults(&rig), [(volume_dependency(), Symptom::Silence, true)]);
    assert_eq!(rig.holding().obstacle, None);
}

#[test]
fn a_hang_is_reported_while_it_blocks_a_stop_or_an_unmount() {
    for service in [db(), Service { units: vec![], ..db() }] {
        let mut rig = Rig::running(assignment(&service));
        rig.add_fault(Fault::VolumeHangs);
        rig.follow(hand_over(&db()));
        rig.run_for(Millis::secs(30));
        rig.run_checking(OUTAGE, |rig| {
            assert_eq!(faults(rig), [(volume_dependency(), Symptom::Silence, true)]);
            assert_eq!(rig.holding().state.name(), "stopping");
        });

        rig.recover();
        rig.expect_released();
    }
}

#[test]
fn a_node_whose_link_or_volume_gives_errors_releases_at_once() {
    for fault in [Fault::NoCarrier, Fault::VolumeErrors] {
        let mut rig = Rig::active();
        rig.add_fault(fault);
        rig.run_for(RETRIED);

        rig.order = Some(hand_over(&db()));
        rig.run_for(Millis(100));
        rig.expect_released();
    }
}

#[test]
fn a_link_fault_suspends_no_restart() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::NoCarrier);
    rig.crash(&proxy());
    rig.run_for(Millis::secs(1));
    rig.expect_running(&db());
}

#[test]
fn an_address_that_its_link_keeps_away_is_no_failure_of_the_service() {
    let mut rig = Rig::running(without_restarts(&checked_db()));
    rig.add_fault(Fault::NoCarrier);
    rig.machine().addresses.clear();
    rig.run_without_failing(OUTAGE);

    rig.machine().faults.clear();
    rig.run_without_failing(MOMENT);
    rig.expect_running(&db());
    assert!(rig.changes().iter().all(|it| it.starts_with("add")), "{:?}", rig.changes());
}

#[test]
fn the_default_router_stands_in_for_a_gateway_that_the_address_does_not_name() {
    let (mut rig, gateway) = (Rig::active(), "192.0.2.1".parse().unwrap());
    rig.machine().default_router = Some(gateway);
    rig.run_for(Millis::secs(5));
    rig.add_fault(Fault::SilentGateway);
    rig.run_for(OUTAGE);

    assert_eq!(
        faults(&rig),
        [(Dependency::Gateway { address: address(&db()), gateway }, Symptom::Silence, true)]
    );
}

#[test]
fn writes_that_hang_while_reads_work_are_a_symptom_of_their_own_and_restart_nothing() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::WritesHang);
    rig.run_for(OUTAGE);
    assert_eq!(faults(&rig), [(volume_dependency(), Symptom::WritesHang, true)]);

    rig.machine().faults.clear();
    rig.run_for(Millis::secs(2));
    rig.expect_running(&db());
    assert_eq!(disturbances(&rig), [""; 0]);
}

#[test]
fn a_service_that_has_failed_without_its_gateway_starts_as_soon_as_that_answers() {
    let mut rig = Rig::running(assignment(&routed_db()));
    rig.add_fault(Fault::SilentGateway);
    rig.add_fault(Fault::BrokenService);
    rig.run_for(Millis::secs(70));

    rig.machine().faults.clear();
    rig.run_for(Millis::secs(2));
    assert!(rig.machine().runs(&unit(&db())));
}
