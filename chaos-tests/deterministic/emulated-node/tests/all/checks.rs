//! What the answers of a service's checks lead to.

use crate::rig::*;
use holder::{Action, CheckError};
use serde_json::json;
use vocabulary::*;

const GRACE: Millis = Millis::secs(30);

/// [`db`] with a check for each unit, and one for the whole service.
fn db_with_all_checks() -> Service {
    let mut service = checked_db();
    service.checks.of_units = db().units.into_iter().map(|it| (it, check_of(json!({ "tcp": 1 })))).collect();
    service
}

fn runs_of_check(rig: &Rig) -> usize {
    rig.outside.ended.iter().filter(|it| matches!(it, Action::CheckService { .. })).count()
}

#[test]
fn a_service_that_breaks_is_restarted_and_fails_without_the_long_wait() {
    let supervision = Supervision { restarts_max: 1, start_max: Millis::secs(3_600), ..SUPERVISION };
    let mut rig =
        Rig::running(ServiceAssignment { supervision: Some(supervision), ..assignment(&checked_db()) });
    rig.fail_check(None);
    rig.run_without_failing(GRACE);
    let expected = ["stop db-proxy.service", "stop db.service", "start db.service", "start db-proxy.service"];
    assert_eq!(rig.changes(), expected);

    rig.run_for(Millis::secs(10));
    rig.expect_trouble("no restart left");
}

#[test]
fn a_failed_service_runs_and_is_checked_between_its_tries() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.fail_check(None);
    rig.run_for(Millis::secs(500));
    assert_eq!(rig.holding().state.name(), "failed");

    rig.take_changes();
    rig.machine().check_errors.clear();
    rig.run_for(RETRIED);
    rig.expect_running(&db());
    assert!(rig.changes().is_empty());
}

#[test]
fn the_interval_and_the_number_of_failures_are_honoured() {
    let mut service = db();
    service.checks.of_service = Some(check_of(json!({ "tcp": 1, "interval": "10s", "failures": 5 })));
    let mut rig = Rig::running(assignment(&service));
    rig.run_for(Millis::secs(35));
    assert_eq!(runs_of_check(&rig), 3);

    for (failing_for, is_restarted) in [(40, false), (40, false), (50, true)] {
        rig.fail_check(None);
        rig.run_for(Millis::secs(failing_for));
        rig.machine().check_errors.clear();
        rig.run_for(Millis::secs(10));
        assert_eq!(!rig.changes().is_empty(), is_restarted, "{failing_for}");
    }
}

#[test]
fn failures_count_only_after_the_grace() {
    let mut service = db();
    service.checks.of_service = Some(check_of(json!({ "tcp": 1, "grace": "2m" })));
    let mut rig = Rig::spare();
    rig.fail_check(None);
    rig.follow(hold(assignment(&service)));
    rig.take_changes();

    rig.run_without_failing(Millis::secs(119));
    assert!(rig.changes().is_empty());
    rig.expect_trouble("connection refused");

    rig.run_for(Millis::secs(5));
    assert!(!rig.changes().is_empty());
}

#[test]
fn a_pending_check_is_repeated_quickly_and_the_milestone_needs_all() {
    let mut rig = Rig::spare();
    rig.fail_check(Some(proxy()));
    rig.follow(hold(assignment(&db_with_all_checks())));
    rig.run_for(Millis::secs(2));
    assert_eq!(rig.holding().reached, Some(Milestone::UnitsStarted));

    rig.machine().check_errors.clear();
    rig.run_for(Millis(40));
    assert_eq!(rig.holding().reached, Some(Milestone::CheckPassed));
    rig.expect_running(&db());
}

#[test]
fn a_service_that_says_it_is_starting_is_not_restarted_and_fails_after_the_limit() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.machine().check_errors.insert(None, CheckError::Starting("in recovery".to_owned()));
    rig.run_without_failing(SUPERVISION.start_max);
    rig.expect_trouble("in recovery");

    rig.run_for(Millis::secs(5));
    rig.expect_trouble("not ready after 1m");

    rig.machine().check_errors.clear();
    rig.run_for(Millis::secs(1));
    rig.expect_running(&db());
    assert!(rig.changes().is_empty());
}

#[test]
fn a_check_that_cannot_be_made_is_only_a_warning() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.machine().check_errors.insert(None, CheckError::Unknown("out of memory".to_owned()));
    rig.run_checking(Millis::secs(9), |rig| assert!(rig.holding().warnings.is_empty()));
    rig.run_checking(Millis::secs(120), |rig| rig.expect_running(&db()));

    assert_eq!(rig.holding().warnings, ["cannot tell whether the service answers: out of memory"]);
    assert_eq!(rig.parts(), [(ServicePart::Check { unit: None }, PartCondition::Unknown)]);
    assert!(rig.changes().is_empty());

    rig.machine().check_errors.clear();
    rig.run_for(RETRIED);
    assert!(rig.holding().warnings.is_empty() && rig.parts().is_empty());
}

#[test]
fn a_unit_whose_check_fails_restarts_alone() {
    for failing in db().units {
        let mut rig = Rig::running(assignment(&db_with_all_checks()));
        rig.fail_check(Some(failing.clone()));
        rig.fail_check(None);
        rig.run_for(RETRIED);
        assert_eq!(rig.changes(), [format!("stop {failing}"), format!("start {failing}")]);
    }
}

#[test]
fn a_later_unit_with_a_check_outlives_a_crash_and_is_not_blamed_for_it() {
    let mut rig = Rig::running(assignment(&db_with_all_checks()));
    rig.crash(&unit(&db()));
    rig.machine().check_errors.insert(Some(unit(&db())), CheckError::Starting("in recovery".to_owned()));
    rig.fail_check(Some(proxy()));
    rig.run_for(Millis::secs(50));

    // It gets a grace once the earlier unit is ready.
    rig.machine().check_errors.remove(&Some(unit(&db())));
    rig.run_for(Millis::secs(25));
    assert_eq!(rig.take_changes(), ["start db.service"]);

    rig.run_for(RETRIED);
    assert_eq!(rig.changes(), ["stop db-proxy.service", "start db-proxy.service"]);
}

#[test]
fn an_earlier_unit_is_asked_again_before_a_later_one_is_blamed() {
    let mut service = db_with_all_checks();
    let rare = check_of(json!({ "tcp": 1, "interval": "1h", "failures": 1 }));
    service.checks.of_units.insert(unit(&db()), rare);
    let mut rig = Rig::running(assignment(&service));

    db().units.into_iter().for_each(|it| rig.fail_check(Some(it)));
    rig.run_for(RETRIED);
    assert_eq!(rig.changes(), ["stop db.service", "start db.service"]);
}

#[test]
fn no_check_restarts_anything_while_packages_are_being_changed() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.machine().is_changing_packages = true;
    rig.fail_check(None);
    rig.run_without_failing(Millis::secs(50));
    rig.expect_trouble("packages are being changed");
    assert!(rig.changes().is_empty());

    rig.machine().is_changing_packages = false;
    rig.run_for(Millis::secs(1));
    assert!(!rig.changes().is_empty());
}

#[test]
fn a_changed_check_restarts_nothing_and_does_not_inherit_failures() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.fail_check(None);
    rig.run_for(Millis::secs(4));

    let mut changed = db();
    changed.checks.of_service = Some(check_of(json!("db-check.service")));
    rig.follow(hold(assignment(&changed)));
    rig.run_for(RETRIED);
    rig.machine().check_errors.clear();
    rig.run_for(Millis::secs(1));

    rig.expect_running(&db());
    assert!(rig.changes().is_empty());
}

#[test]
fn a_service_that_needs_a_repair_never_counts_as_failed() {
    let mut rig = Rig::running(assignment(&checked_db()));
    rig.machine().check_errors.insert(None, CheckError::NeedsRepair("cannot save".to_owned()));
    rig.run_without_failing(Millis(3 * SUPERVISION.start_max.0));
    rig.expect_trouble("cannot save");
    assert!(rig.changes().is_empty());
}

#[test]
fn a_check_that_fails_for_much_of_a_minute_has_failed_although_it_passes_in_between() {
    let restarts_with_pattern = |pattern: &[bool]| {
        let mut rig = Rig::running(assignment(&checked_db()));
        let end = Millis(rig.now.0 + 120_000);

        for passes in pattern.iter().cycle() {
            if *passes {
                rig.machine().check_errors.clear();
            } else {
                rig.fail_check(None);
            }

            let runs = runs_of_check(&rig);
            while runs_of_check(&rig) == runs {
                rig.run_for(Millis(50));
            }
            if rig.now >= end || !rig.changes().is_empty() {
                break;
            }
        }
        !rig.changes().is_empty()
    };

    assert!(restarts_with_pattern(&[false, false, true]));
    assert!(!restarts_with_pattern(&[false, true, true, true]));
}
