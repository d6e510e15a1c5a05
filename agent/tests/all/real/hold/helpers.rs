//! A helper that dies is started again, and one that ends by design is left alone.

use super::rig::{DAEMON, Rig, check, hold, hold_with_restarts};
use crate::real::isolation::wait_until;
use serde_json::json;
use vocabulary::Service;

const FAILING: &str = "[Service]\nExecStart=false\n";
const FINISHING: &str = "[Service]\nExecStart=true\n";

fn daemon_with(dependencies: &str) -> String {
    format!("[Unit]\n{dependencies}\n{DAEMON}")
}

/// The units of Debian's Postfix, with a check that says nothing of the daemon. The holder runs, and has no order yet.
fn with_wrapper() -> Option<(Rig, Service)> {
    let wrapper =
        "[Unit]\nWants=mail@-.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=true\n";
    let daemon = "[Unit]\nPartOf=mail.service\nBefore=mail.service\n[Service]\nType=forking\nGuessMainPID=no\n\
                  ExecStart=sh -c '[ ! -e /run/broken ] || exit 1; sleep infinity & echo $! > /run/master'\n";
    let (rig, mut service) = Rig::with_files(&[("mail.service", wrapper), ("mail@.service", daemon)])?;
    service.checks.of_service = Some(check(json!({ "unit": "db-check.service" })));

    rig.allow(&["mail.service", "db-check.service"]);
    rig.start_holder();
    Some((rig, service))
}

#[test]
fn a_helper_that_dies_is_named_and_started_again_while_its_service_runs_on() {
    // A daemon that ends on SIGTERM has not failed.
    for (dependency, signal, message) in [
        ("Requires", "TERM", "shop-mail.service is not running"),
        ("Wants", "KILL", "shop-mail.service has failed (signal); see `journalctl -u shop-mail.service`"),
    ] {
        let shop = daemon_with(&format!("{dependency}=shop-mail.service"));
        let helper = daemon_with("BindsTo=shop.service");
        let Some((rig, _)) = Rig::running(&[("shop.service", &shop), ("shop-mail.service", &helper)]) else {
            return;
        };
        let (pid, count) = (rig.property("shop", "MainPID"), rig.leader.report_count());

        rig.expect_restart("shop-mail", &format!("systemctl kill --signal {signal} shop-mail"));
        let states = rig.states_since(count);
        assert!(states.iter().any(|it| it.contains(message)), "{states:#?}");
        assert_eq!(rig.property("shop", "MainPID"), pid);
    }
}

/// Like Postfix in Debian 13, whose `Conflicts=` makes systemd load a part that cannot start.
#[test]
fn a_spare_needs_nothing_for_a_part_that_the_service_does_not_start() {
    let mail = daemon_with("Conflicts=mail@old.service\nWants=mail@new.service");
    let part = daemon_with("PartOf=mail.service\nAssertPathExists=/etc/mail-%i");
    let Some((rig, service)) = Rig::with_files(&[("mail.service", &mail), ("mail@.service", &part)]) else {
        return;
    };
    rig.start_holder();

    assert_eq!(rig.lacks(&service), "mail@new.service needs /etc/mail-new; install or copy it");
}

#[test]
fn a_spare_lacks_each_required_unit_for_which_systemd_refuses_the_start() {
    // Neither cache.service nor what it requires moves with app.service, and no `After=` orders them.
    let app = daemon_with("Requires=cache.service\nWants=absent.service");
    let cache = daemon_with("Requires=store.service");
    let Some((rig, service)) = Rig::with_files(&[("app.service", &app)]) else { return };
    let expect_lacks = |expected: &str| wait_until(expected, || rig.lacks(&service) == expected);

    rig.start_holder();
    assert_eq!(rig.lacks(&service), "app.service needs cache.service, which is not installed; install it");

    rig.install(&[("cache.service", &cache)]);
    expect_lacks("cache.service needs store.service, which is not installed; install it");
    assert!(!rig.node.succeeds("systemctl start cache"));

    rig.node.run("systemctl mask store.service");
    expect_lacks("cache.service needs store.service, which is masked; run `systemctl unmask store.service`");
    assert!(!rig.node.succeeds("systemctl start cache"));

    rig.node.run("systemctl unmask store.service");
    rig.install(&[("store.service", DAEMON)]);
    expect_lacks("");
    rig.run_service(&service);
}

#[test]
fn a_spare_lacks_the_service_without_which_systemd_refuses_a_socket_or_timer() {
    for (trigger, text) in [
        ("app.socket", "[Socket]\nListenStream=/run/app.socket\n"),
        ("app.timer", "[Timer]\nOnCalendar=yearly\n"),
    ] {
        let Some((rig, service)) = Rig::with_files(&[(trigger, text)]) else { return };
        let expect_lacks = |expected: &str| wait_until(expected, || rig.lacks(&service) == expected);
        assert!(!rig.node.succeeds(&format!("systemctl start {trigger}")));

        rig.start_holder();
        expect_lacks(&format!("{trigger} needs app.service, which is not installed; install it"));

        rig.install(&[("app.service", DAEMON)]);
        expect_lacks("");
        rig.run_service(&service);
    }
}

#[test]
fn a_spare_is_ready_although_the_job_of_an_optional_timer_is_masked() {
    let shop = daemon_with("Wants=shop-dump.timer");
    let timer = "[Timer]\nOnCalendar=yearly\n";
    let Some((rig, service)) = Rig::with_files(&[("shop.service", &shop), ("shop-dump.timer", timer)]) else {
        return;
    };
    rig.node.run("systemctl mask shop-dump.service");
    rig.start_holder();

    assert_eq!(rig.lacks(&service), "");
    rig.run_service(&service);
}

#[test]
fn a_daemon_behind_a_one_shot_unit_is_watched_from_its_start() {
    let Some((rig, service)) = with_wrapper() else { return };
    rig.node.run("touch /run/broken");
    rig.leader.order(hold(1, &service));
    rig.state("mail@-.service has failed (exit-code); see `journalctl -u mail@-.service`");

    rig.node.run("rm /run/broken");
    rig.state("running");

    rig.node.run("pid=$(cat /run/master); rm /run/master; kill -KILL $pid");
    rig.node.wait_until("test -e /run/master");
}

#[test]
fn the_helper_that_keeps_a_service_from_starting_is_named() {
    let shop = daemon_with("Requires=shop-setup.service\nAfter=shop-setup.service");
    let setup = "[Service]\nType=oneshot\nExecStart=false\n";
    let Some((rig, service)) = Rig::with_files(&[("shop.service", &shop), ("shop-setup.service", setup)])
    else {
        return;
    };
    rig.start_holder();
    rig.leader.order(hold(1, &service));
    rig.state("shop-setup.service has failed (exit-code)");
}

#[test]
fn helpers_that_end_by_design_cost_no_restart() {
    let shop = daemon_with(
        "Requires=shop-once.service shop-script.service shop-absent.service shop-off.service\n\
         Wants=shop-done.service shop-stopped.service shop-dump.timer",
    );
    let trapping =
        "[Service]\nExecStart=sh -c 'trap \"exit 143\" TERM; touch /run/up; sleep infinity & wait'\n";
    let Some((rig, service)) = Rig::with_files(&[
        ("shop.service", &shop),
        ("shop-once.service", "[Service]\nType=oneshot\nExecStart=true\n"),
        ("shop-script.service", FINISHING),
        ("shop-absent.service", &daemon_with("ConditionPathExists=/etc/absent")),
        ("shop-off.service", &format!("{DAEMON}ExecCondition=false\n")),
        ("shop-done.service", DAEMON),
        ("shop-stopped.service", trapping),
        ("shop-dump.timer", "[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\nRemainAfterElapse=no\n"),
        ("shop-dump.service", FAILING),
    ]) else {
        return;
    };
    rig.start_holder();
    rig.leader.order(hold_with_restarts(&service, 0));
    rig.state("running");

    rig.node.wait_until("test -e /run/up && systemctl is-failed shop-dump");
    rig.node.run("systemctl kill shop-done; systemctl stop shop-stopped");
    let count = rig.leader.report_count();
    assert_eq!(rig.states_since(count), ["running"]);
    assert_eq!(rig.property("shop-done", "ActiveState"), "inactive");
}

#[test]
fn a_wanted_helper_that_cannot_start_is_a_warning_until_it_is_masked() {
    let shop = daemon_with("Wants=shop-gss.service");
    let Some((rig, service)) = Rig::with_files(&[("shop.service", &shop), ("shop-gss.service", FAILING)])
    else {
        return;
    };
    rig.start_holder();
    rig.leader.order(hold_with_restarts(&service, 0));

    rig.warnings_with("shop.service runs without a helper: shop-gss.service has failed (exit-code)");
    assert_eq!(rig.states_since(rig.leader.report_count()), ["running"]);

    rig.node.run("rm /etc/systemd/system/shop-gss.service; systemctl mask shop-gss");
    rig.leader.wait_for(|it| it.holding.as_ref().is_some_and(|it| it.warnings.is_empty()));
}
