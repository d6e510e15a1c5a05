//! A failed stop holds up the release until the unit has run again, or a person has reset it. A start that fails is neither.

use super::rig::{DAEMON, Rig, failed_stops};
use vocabulary::Service;

/// The unit's clean-up fails once, and its next starts meet `refusal`, which tests for `/run/refuse`.
fn with_refused_restart(refusal: &str) -> Option<(Rig, Service)> {
    let unit = format!("{DAEMON}ExecStopPost=sh -c '! rm /run/fail-once'\n{refusal}\n");
    let (rig, service) = Rig::running(&[("app.service", &unit)])?;

    rig.node.run("touch /run/refuse /run/fail-once; systemctl kill --signal KILL app");
    rig.state("failed");
    Some((rig, service))
}

#[track_caller]
fn expect_release_withheld(rig: &Rig, service: &Service, advice: &str) {
    rig.order_release(service);
    let is_refusal = |state: String| state.starts_with("stopping") && state.contains(advice);
    let status = rig.leader.wait_for(|status| {
        status.released.is_some() || status.holding.iter().any(|it| is_refusal(it.state.to_string()))
    });

    assert_eq!((failed_stops(&status), status.released), (vec!["app.service"], None));
}

#[test]
fn it_outlasts_a_restart_that_systemd_refuses_until_it_is_reset() {
    let Some((rig, service)) = with_refused_restart("[Unit]\nAssertPathExists=!/run/refuse") else { return };
    expect_release_withheld(&rig, &service, "reset-failed app");

    rig.node.run("systemctl reset-failed app");
    rig.expect_released();
}

#[test]
fn it_outlasts_a_restart_that_the_unit_skips_and_a_restart_of_the_holder() {
    let Some((rig, service)) = with_refused_restart("ExecCondition=test ! -e /run/refuse") else { return };
    assert_eq!(rig.property("app", "ActiveState"), "inactive");

    rig.node.run("systemctl restart ha-agent-hold");
    expect_release_withheld(&rig, &service, "it has not run since");
}

#[test]
fn it_outlasts_a_restart_that_the_release_cancels() {
    let slow = "ExecStartPre=-sh -c 'while [ -e /run/slow ]; do touch /run/waits; sleep 0.1; done'";
    let unit = format!("{DAEMON}ExecStopPost=sh -c '! rm /run/fail-once'\n{slow}\n");
    let Some((rig, service)) = Rig::running(&[("app.service", &unit)]) else { return };

    rig.node.run("touch /run/slow /run/fail-once; systemctl kill --signal KILL app");
    rig.node.wait_until("test -e /run/waits");
    expect_release_withheld(&rig, &service, "the stop of app.service has failed");
}

#[test]
fn it_ends_once_the_unit_runs_again() {
    let Some((rig, service)) = with_refused_restart("ExecCondition=test ! -e /run/refuse") else { return };
    rig.leader.wait_for(|it| failed_stops(it) == ["app.service"]);

    rig.node.run("rm /run/refuse; systemctl start app");
    rig.leader.wait_for(|it| failed_stops(it).is_empty());
    rig.hand_over(&service);
}
