//! A stop that somebody has asked systemd for is no crash, and the holder does not undo it at once. An exit is one, whatever its status.

use super::rig::{DAEMON, DB_RUNS, Rig, db, hold, hold_with_restarts, with_units};

const STOPPED: &str = "was stopped on the node";
/// Like MariaDB and Redis, it announces its own exit and ends with status 0.
const NOTIFYING: &str = "[Service]\nType=notify\nNotifyAccess=all\nKillMode=mixed\n\
    ExecStart=sh -c 'trap \"systemd-notify STOPPING=1; exit 0\" TERM; systemd-notify --ready; sleep infinity & wait'\n";
const FORKING: &str =
    "[Service]\nType=forking\nExecStart=sh -c 'sleep infinity &'\nExecStop=sh -c 'kill $MAINPID'\n";
/// Like a Java program, it is `failed` after every stop.
const EXITING_WITH_143: &str = "[Service]\nType=notify\nNotifyAccess=all\n\
    ExecStart=sh -c 'trap \"exit 143\" TERM; systemd-notify --ready; sleep infinity & wait'\n";

#[test]
fn a_stop_of_any_kind_of_unit_costs_no_restart() {
    let Some(rig) = Rig::new(1) else { return };
    rig.install(&[
        ("notifying.service", NOTIFYING),
        ("forking.service", FORKING),
        ("java.service", EXITING_WITH_143),
        ("app.target", "[Unit]\nWants=worker.service\n"),
        ("worker.service", DAEMON),
    ]);
    let units = ["notifying.service", "forking.service", "java.service", "meta.service", "app.target"];
    rig.allow(&[&units[..], &["db-check.service"]].concat());
    rig.start_holder();
    rig.leader.order(hold_with_restarts(&with_units(&units), 0));
    rig.state("running");
    let count = rig.leader.report_count();

    for (stopped, named) in units.into_iter().zip(units).chain([("worker.service", "app.target")]) {
        // MariaDB's package stops it twice.
        rig.node.run(&format!("systemctl stop {stopped}; systemctl stop {stopped}"));
        rig.state(&format!("{named} {STOPPED}"));
        rig.node.run(&format!("systemctl start {stopped}"));
        rig.state("running");
    }
    rig.expect_never("failed", count);
}

#[test]
fn a_stopped_unit_is_left_stopped() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.run("systemctl stop db");
    let advice = rig.state(STOPPED).state.to_string();
    assert!(advice.contains("`hactl instance shutdown orders`"), "{advice}");

    rig.node.run("systemctl daemon-reexec");
    rig.expect_steady();
    assert!(!rig.node.succeeds(DB_RUNS));
}

#[test]
fn a_stop_that_cancels_a_start_is_not_undone() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.run("touch /run/slow; systemctl restart --no-block db");
    rig.node.wait_until("[ $(wc -l < /srv/db/starts) = 2 ]");
    rig.state("starting");

    rig.node.run("systemctl stop db");
    rig.state(STOPPED);
    assert_eq!(rig.starts(), "2");
}

#[test]
fn a_restart_costs_nothing_and_is_not_disturbed() {
    let slow = format!("{DAEMON}ExecStop=sh -c 'until [ -e /run/go ]; do sleep 0.1; done'\n");
    let Some((rig, service)) = Rig::with_files(&[("app.service", &slow)]) else { return };
    rig.start_holder();
    rig.leader.order(hold_with_restarts(&service, 0));
    rig.state("running");
    let count = rig.leader.report_count();

    rig.node.run("systemctl restart --no-block app");
    rig.state(STOPPED);
    rig.node.run("touch /run/go");
    rig.state("running");

    // A cancelled job would fail its command.
    rig.node.run("for round in 1 2 3; do systemctl reset-failed app; systemctl restart app; systemctl stop app; systemctl start app; done");
    rig.expect_never("failed", count);
    rig.state("running");
}

#[test]
fn a_daemon_that_ends_cleanly_on_a_signal_is_restarted_at_once() {
    let Some((rig, _)) = Rig::running(&[("app.service", NOTIFYING)]) else { return };
    // An earlier stop must not be taken for the cause.
    rig.node.run("systemctl stop app");
    rig.state(STOPPED);
    rig.node.run("systemctl start app");
    rig.state("running");

    let count = rig.leader.report_count();
    rig.expect_restart("app", "kill -TERM $(systemctl show --value -p MainPID app)");
    rig.expect_never(STOPPED, count);
}

#[test]
fn a_unit_that_is_bound_to_another_is_stopped_or_has_crashed_as_that_one() {
    let bound = format!("[Unit]\nBindsTo=base.service\nAfter=base.service\n{DAEMON}");
    let Some((rig, _)) = Rig::running(&[("app.service", &bound), ("base.service", DAEMON)]) else { return };
    let count = rig.leader.report_count();
    rig.expect_restart("app", "systemctl kill --signal KILL base");
    rig.expect_restart("app", "systemctl stop srv-db.mount");
    rig.expect_never(STOPPED, count);

    rig.node.run("systemctl stop base");
    rig.state(STOPPED);
}

#[test]
fn a_stop_that_the_holder_has_caused_is_not_taken_for_an_operators() {
    let Some(rig) = Rig::new(1) else { return };
    rig.install(&[("web.service", &format!("[Unit]\nRequires=db.service\n{DAEMON}"))]);
    rig.node.run("systemctl daemon-reload");
    rig.start_holder();
    rig.run_service(&with_units(&["db.service", "web.service"]));
    let (pid, count) = (rig.property("web", "MainPID"), rig.leader.report_count());

    // The holder stops db.service, and systemd then stops web.service, which cannot start without it.
    rig.leader.order(hold(1, &with_units(&["web.service"])));
    rig.state("failed");
    assert_ne!(rig.property("web", "MainPID"), pid);
    rig.expect_never(STOPPED, count);
}

#[test]
fn a_unit_that_a_package_has_stopped_is_started_when_dpkg_has_ended() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let node = &rig.node;
    node.run("mkdir -p /run/db/DEBIAN /var/lib/dpkg/updates /var/lib/dpkg/info; touch /var/lib/dpkg/status");
    node.write(
        "/run/db/DEBIAN/control",
        "Package: db\nVersion: 2\nArchitecture: all\nMaintainer: test\nDescription: test\n",
    );
    node.write(
        "/run/db/DEBIAN/preinst",
        "#!/bin/sh\nsystemctl stop db\nuntil [ -e /run/go ]; do sleep 0.1; done\n",
    );
    node.run("chmod 755 /run/db/DEBIAN /run/db/DEBIAN/preinst; dpkg-deb --build /run/db");
    rig.install(&[("upgrade.service", "[Service]\nExecStart=dpkg --install /run/db.deb\n")]);

    node.run("systemctl start upgrade");
    rig.state(STOPPED);
    rig.expect_steady();
    assert!(!node.succeeds(DB_RUNS));

    let began = std::time::Instant::now();
    node.run("touch /run/go");
    rig.state("running");
    assert!(began.elapsed().as_secs() < 30, "the holder has waited as for a person's stop");
    assert_eq!(rig.starts(), "2");
}
