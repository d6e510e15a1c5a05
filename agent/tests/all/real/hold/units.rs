//! What a unit starts moves with it, and "stopped" means that the processes are gone and the stop has succeeded.

use super::rig::{DAEMON, Rig, db, failed_stops, hold, unchecked, with_units};
use nix::sys::signal::Signal;
use vocabulary::HolderStatus;

const TARGET: (&str, &str) = ("app.target", "[Unit]\nWants=worker.service\n");

#[test]
fn a_daemon_that_a_target_wants_is_guarded_watched_and_stopped() {
    let target = "[Unit]\nWants=worker.service optional.service\n";
    let optional = "[Unit]\nConditionPathExists=/etc/optional\n[Service]\nExecStart=sleep infinity\n";
    let units = [("app.target", target), ("worker.service", DAEMON), ("optional.service", optional)];
    let Some((rig, service)) = Rig::with_files(&units) else { return };
    rig.start_holder();
    assert_eq!(rig.lacks(&service), "");
    rig.expect_guarded("worker");

    rig.run_service(&service);
    assert_eq!(rig.property("worker", "BindsTo"), "srv-db.mount");
    rig.expect_restart("worker", "systemctl kill --signal KILL worker");

    rig.hand_over(&service);
    rig.expect_guarded("worker");
}

#[test]
fn the_units_of_the_node_are_neither_guarded_nor_stopped() {
    let target = "[Unit]\nWants=worker.service web.service rpcbind.service multi-user.target\n";
    let units = [("app.target", target), ("worker.service", DAEMON), ("rpcbind.service", DAEMON)];
    let Some((rig, service)) = Rig::with_files(&units) else { return };
    rig.node.run("systemctl disable db");
    rig.start_holder();
    rig.run_service(&service);
    let warns = |it: &String| it.contains("systemctl disable web.service");
    rig.leader.wait_for(|it| it.holding.iter().flat_map(|it| &it.warnings).any(warns));

    rig.hand_over(&service);
    rig.expect_guarded("worker");
    rig.node.run("for unit in web rpcbind; do systemctl is-active $unit; systemctl restart $unit; done");
}

#[test]
fn a_member_of_two_targets_starts_with_either() {
    let units = [TARGET, ("other.target", TARGET.1), ("worker.service", DAEMON)];
    let Some((rig, service)) = Rig::with_files(&units) else { return };
    // An enabled target stays loaded, so that systemd shows what it wants.
    rig.node.run("systemctl add-wants multi-user.target app.target other.target");
    rig.configure("[hold]\nunits = ['app.target', 'other.target']\npaths = ['/srv/db']\n");
    rig.start_holder();

    for service in [unchecked(with_units(&["other.target"])), service] {
        rig.run_service(&service);
        assert_eq!(rig.property("worker", "ActiveState"), "active");
        rig.hand_over(&service);
        rig.expect_guarded("worker");
    }
}

#[test]
fn a_release_waits_for_a_part_that_stops_slowly() {
    let part = "[Unit]\nPartOf=app.target\n[Service]\nExecStart=sleep infinity\n\
                ExecStop=sh -c 'until [ -e /run/go ]; do sleep 0.1; done'\n";
    let Some((rig, service)) = Rig::running(&[("app.target", "[Unit]\n"), ("part.service", part)]) else {
        return;
    };
    // Nothing wants it, so systemd has not known of it until now.
    rig.node.run("systemctl start part");

    rig.order_release(&service);
    rig.state("part.service has not stopped yet");
    rig.node.run("mountpoint /srv/db; touch /run/go");
    rig.expect_released();
    assert_eq!(rig.property("part", "ActiveState"), "inactive");
}

#[test]
fn the_service_of_a_timer_is_stopped_with_it() {
    let timer = "[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\nUnit=dump.service\n";
    let Some((rig, service)) = Rig::running(&[("backup.timer", timer), ("dump.service", DAEMON)]) else {
        return;
    };
    rig.node.wait_until("systemctl is-active dump");

    rig.hand_over(&service);
    rig.expect_guarded("dump");
}

#[test]
fn the_connections_of_a_socket_are_stopped_with_it() {
    let socket = "[Socket]\nListenStream=127.0.0.1:7007\nAccept=yes\n";
    let Some((rig, service)) = Rig::running(&[("echo.socket", socket), ("echo@.service", DAEMON)]) else {
        return;
    };
    let has_connection = "systemctl list-units --state active 'echo@*' | grep echo@";
    rig.node.run("bash -c ': <> /dev/tcp/127.0.0.1/7007'");
    rig.node.wait_until(has_connection);

    rig.hand_over(&service);
    assert!(!rig.node.succeeds(has_connection));
    rig.expect_guarded("echo@by-hand");
}

#[test]
fn a_process_that_outlives_its_unit_holds_up_the_release() {
    let unit = "[Service]\nKillMode=none\nSlice=app-inner.slice\nExecStart=sleep infinity\n";
    let Some((rig, service)) = Rig::running(&[("app.service", unit)]) else { return };
    let pid = rig.property("app", "MainPID");

    rig.order_release(&service);
    rig.state("left processes behind");
    assert_eq!(rig.property("app", "ActiveState"), "inactive");
    assert_eq!(rig.expect_steady().released, None);

    rig.node.run(&format!("kill {pid}"));
    rig.expect_released();
}

#[track_caller]
fn expect_failed_stop(lines: &str) {
    let unit = format!("{DAEMON}{lines}\n");
    let Some((rig, service)) = Rig::running(&[TARGET, ("worker.service", &unit)]) else { return };
    rig.order_release(&service);
    rig.leader.wait_for(|it| failed_stops(it) == ["worker.service"]);

    // A reload erases the commands' exit statuses.
    rig.node.run("systemctl daemon-reload");
    let count = rig.leader.report_count();
    for status in rig.leader.statuses_since(count) {
        assert_eq!((failed_stops(&status), status.released), (vec!["worker.service"], None));
    }

    rig.node.run("systemctl reset-failed worker");
    rig.expect_released();
}

#[test]
fn a_failed_stop_command_holds_up_the_release_until_it_is_reset() {
    expect_failed_stop("ExecStop=false");
}

#[test]
fn a_failed_clean_up_holds_up_the_release_until_it_is_reset() {
    expect_failed_stop("ExecStopPost=false");
}

#[test]
fn a_stop_command_that_times_out_holds_up_the_release_until_it_is_reset() {
    expect_failed_stop("ExecStop=sleep infinity\nTimeoutStopSec=200ms");
}

#[test]
fn exit_status_143_and_a_command_that_may_fail_are_no_failed_stop() {
    let unit = "[Service]\nExecStart=sh -c 'trap \"exit 143\" TERM; touch /run/up; sleep infinity & wait'\nExecStop=-false\n";
    let Some((rig, service)) = Rig::running(&[("app.service", unit)]) else { return };
    rig.node.wait_until("test -e /run/up");

    rig.hand_over(&service);
    assert_eq!(rig.property("app", "ActiveState"), "failed");
}

#[test]
fn a_stop_command_that_fails_after_a_crash_is_no_failed_stop() {
    // As in Debian's postgresql@.service, the `-` makes systemd run the stop command after a crash.
    let unit = "[Service]\nExecStart=-sleep infinity\nExecStop=sh -c 'kill $MAINPID || { touch /run/failed; false; }'\n";
    let Some((rig, service)) = Rig::running(&[("app.service", unit)]) else { return };
    let count = rig.leader.report_count();
    rig.expect_restart("app", "systemctl kill --signal KILL app");
    rig.node.run("test -e /run/failed");
    assert!(rig.leader.statuses_since(count).iter().all(|it| failed_stops(it).is_empty()));

    rig.hand_over(&service);
}

#[test]
fn a_unit_may_be_named_by_an_alias() {
    let Some((rig, service)) = Rig::with_files(&[("alias.service", ""), ("app.service", DAEMON)]) else {
        return;
    };
    rig.node.run("ln -sf app.service /etc/systemd/system/alias.service");
    rig.start_holder();
    rig.run_service(&service);
    rig.expect_restart("app", "systemctl kill --signal KILL app");
    rig.node.run("systemctl stop app");
    rig.state("alias.service was stopped");

    rig.hand_over(&service);
    rig.expect_guarded("app");
}

#[test]
fn a_unit_that_is_installed_without_a_reload_is_noticed() {
    let Some((rig, service)) = Rig::with_files(&[("app.target", "[Unit]\nRequires=worker.service\n")]) else {
        return;
    };
    rig.start_holder();
    assert!(rig.lacks(&service).contains("needs worker.service, which is not installed"));

    rig.node.write("/etc/systemd/system/worker.service", DAEMON);
    rig.leader.wait_for(|it| it.prepared[&service.instance].lacks.is_empty());
    rig.expect_guarded("worker");
}

#[test]
fn a_program_that_is_not_executable_is_named_with_the_command_that_mends_it() {
    let Some((rig, service)) = Rig::with_files(&[("app.service", "[Service]\nExecStart=/etc/app\n")]) else {
        return;
    };
    rig.node.write("/etc/app", "#!/bin/sh\nexec sleep infinity\n");
    rig.start_holder();
    assert_eq!(
        rig.lacks(&service),
        "app.service runs /etc/app, which is not executable; run `chmod +x /etc/app`"
    );

    rig.node.run("chmod +x /etc/app");
    rig.leader.wait_for(|it| it.prepared[&service.instance].lacks.is_empty());
}

#[test]
fn a_member_that_runs_on_a_spare_is_a_stray() {
    let Some((rig, service)) = Rig::with_files(&[TARGET, ("worker.service", DAEMON)]) else { return };
    rig.start_holder();
    assert_eq!(rig.lacks(&service), "");
    let has_stray = |it: &HolderStatus| {
        it.strays.values().flat_map(|it| &it.findings).any(|it| it.contains("worker.service"))
    };

    rig.node.run(
        "printf '[Unit]\\nAssertPathExists=\\n' > /etc/systemd/system/worker.service.d/99-by-hand.conf
        rm /run/systemd/system/worker.service.d/*; systemctl daemon-reload; systemctl start worker",
    );
    rig.leader.wait_for(has_stray);

    rig.node.run("systemctl stop worker");
    rig.leader.wait_for(|it| it.strays.is_empty());
}

#[test]
fn a_member_of_the_held_target_is_no_stray_of_an_instance_that_names_it() {
    let Some((rig, service)) = Rig::with_files(&[TARGET, ("worker.service", DAEMON)]) else { return };
    rig.allow(&["app.target", "worker.service"]);
    rig.start_holder();
    rig.run_service(&service);

    let other = serde_json::json!({
        "instance": "mail",
        "mounts": [],
        "addresses": [],
        "units": ["worker.service"],
        "owners": {},
    });
    let status = rig.leader.watch(vec![serde_json::from_value(other).unwrap()]);
    assert_eq!(status.strays, Default::default());
}

#[test]
fn a_stalled_systemd_makes_the_status_stale() {
    let Some(rig) = Rig::holding(&unchecked(db())) else { return };
    let pid = rig.property("db", "MainPID");

    rig.node.signal_systemd(Signal::SIGSTOP);
    rig.leader.wait_for(|it| it.stale.as_ref().is_some_and(|it| it.contains("systemd has not answered")));

    rig.node.signal_systemd(Signal::SIGCONT);
    rig.leader.wait_for(|it| it.stale.is_none());
    rig.state("running");
    assert_eq!(rig.property("db", "MainPID"), pid);
    rig.expect_restart("db", "systemctl kill --signal KILL db");
}

#[test]
fn a_start_and_the_supervision_survive_a_reexecution_of_systemd() {
    let Some(rig) = Rig::started(1) else { return };
    rig.node.run("touch /run/slow");
    rig.leader.order(hold(1, &db()));
    rig.node.wait_until("test -e /srv/db/starts");

    rig.node.run("systemctl daemon-reexec; rm /run/slow");
    rig.state("running");
    assert_eq!(rig.starts(), "1");

    rig.expect_restart("db", "systemctl daemon-reexec; kill -KILL $(systemctl show --value -p MainPID db)");
    rig.hand_over(&db());
}
