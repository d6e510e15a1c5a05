//! Units without a process to watch, and sockets outside the instance that start one of its units.

use super::rig::{DAEMON, Rig, check, failed_stops, hold, unchecked, with_units};
use serde_json::json;
use vocabulary::{HolderStatus, Service};

/// Like nfs-server.service, it leaves its work to the kernel, for which `/run/serving` stands.
const EXPORTS: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=touch /run/serving\n\
                       ExecStop=sh -c 'rm -f /run/serving; [ ! -e /run/stuck ]'\n";
const EXPORTS_CHECK: &str = "[Service]\nType=oneshot\nExecStart=test -e /run/serving\n";
/// What systemd makes of an init script.
const SCRIPT: &str =
    "[Service]\nType=forking\nRemainAfterExit=yes\nGuessMainPID=no\nExecStart=sh -c 'sleep infinity &'\n";

fn with_one_shot() -> Option<(Rig, Service)> {
    let rig = Rig::new(1)?;
    rig.install(&[("exports.service", EXPORTS), ("exports-check.service", EXPORTS_CHECK)]);
    rig.allow(&["exports.service", "exports-check.service"]);

    let mut service = with_units(&["exports.service"]);
    service.checks.of_service = Some(check(json!({ "unit": "exports-check.service", "interval": "200ms" })));
    Some((rig, service))
}

fn check_config(rig: &Rig) -> String {
    rig.node.run("ha-agent check --config /etc/ha-agent/agent.toml")
}

#[test]
fn a_one_shot_unit_with_a_check_runs_is_restarted_and_is_released() {
    let Some((rig, service)) = with_one_shot() else { return };
    rig.start_holder();
    rig.run_service(&service);

    rig.node.run("rm /run/serving");
    rig.node.wait_until("test -e /run/serving");
    rig.state("running");

    rig.hand_over(&service);
    assert!(!rig.node.succeeds("test -e /run/serving"));
    rig.expect_guarded("exports");
}

#[test]
fn an_active_one_shot_unit_is_a_stray_and_its_failed_stop_holds_up_the_release() {
    let Some((rig, service)) = with_one_shot() else { return };
    rig.node.run("systemctl start exports");
    rig.start_holder();
    rig.lacks(&service);
    let is_stray = |it: &HolderStatus| it.strays.values().any(|it| it.units.contains(&service.units[0]));
    rig.leader.wait_for(is_stray);

    rig.run_service(&service);
    rig.node.run("touch /run/stuck");
    rig.order_release(&service);
    assert_eq!(rig.leader.wait_for(|it| failed_stops(it) == ["exports.service"]).released, None);

    rig.node.run("systemctl reset-failed exports");
    rig.expect_released();
}

#[test]
fn a_one_shot_unit_is_refused_without_a_check_or_if_it_does_not_stay_active() {
    let Some(rig) = Rig::started(1) else { return };
    let mut checks_another = unchecked(with_units(&["db.service", "meta.service"]));
    checks_another.checks.of_units.insert("db.service".parse().unwrap(), check(json!({ "tcp": 5432 })));
    let mut transient = with_units(&["db-check.service"]);
    transient.checks.of_service = Some(check(json!({ "tcp": 5432 })));

    for (service, refusal) in [
        (
            checks_another,
            "meta.service is a one-shot unit, so its state says nothing about the service; give the instance a check",
        ),
        (transient, "give it RemainAfterExit=yes"),
        (with_units(&["db-check.service"]), "is both a check and one of `units`"),
    ] {
        rig.leader.order(hold(1, &service));
        assert_eq!(rig.state(refusal).reached, None);
    }

    let text = check_config(&rig);
    assert!(
        text.contains(
            "meta.service is a one-shot unit: an instance that has it among its units needs a check"
        ),
        "{text}"
    );
    assert!(text.contains("db-check.service is a one-shot unit without RemainAfterExit=yes"), "{text}");
}

#[test]
fn another_unit_without_a_process_to_watch_runs_with_a_warning_until_it_has_a_check() {
    let Some(rig) = Rig::new(1) else { return };
    rig.install(&[("script.service", SCRIPT), ("app.target", "[Unit]\nDescription=Empty\n")]);
    rig.allow(&["script.service", "app.target", "db.service", "db-check.service"]);
    rig.start_holder();
    let service = with_units(&["script.service", "app.target", "db.service"]);
    rig.run_service(&unchecked(service.clone()));

    let (warnings, text) = (rig.warnings_with("give the instance a check"), check_config(&rig));
    assert_eq!(warnings.iter().filter(|it| it.contains("a check")).count(), 2, "{warnings:#?}");
    for reason in
        ["script.service has RemainAfterExit=yes and no main process", "app.target starts no unit of its own"]
    {
        assert!(
            warnings.iter().any(|it| it.contains(reason)) && text.contains(reason),
            "{warnings:#?}\n{text}"
        );
    }

    rig.run_service(&service);
    rig.leader.wait_for(|it| it.holding.iter().flat_map(|it| &it.warnings).all(|it| !it.contains("a check")));
}

#[test]
fn an_enabled_socket_of_a_unit_is_a_warning_whose_command_ends_it() {
    let socket = "[Socket]\nListenStream=127.0.0.1:3306\n[Install]\nWantedBy=multi-user.target\n";
    let Some((rig, service)) = Rig::with_files(&[("app.service", DAEMON), ("app.socket", socket)]) else {
        return;
    };
    rig.node.run("systemctl enable --now app.socket");
    rig.start_holder();
    rig.run_service(&service);
    let pid = rig.property("app", "MainPID");

    let command = "systemctl disable --now app.socket";
    rig.warnings_with(command);
    rig.node.run(command);
    rig.leader.wait_for(|it| it.holding.iter().flat_map(|it| &it.warnings).all(|it| !it.contains(command)));
    assert_eq!(rig.property("app", "MainPID"), pid);
}

#[test]
fn a_check_whose_program_is_gone_gives_a_warning_and_restarts_nothing() {
    let Some((rig, service)) = with_one_shot() else { return };
    rig.install(&[("exports-check.service", "[Service]\nType=oneshot\nExecStart=/usr/local/bin/ask\n")]);
    rig.node.run("ln -s /bin/true /usr/local/bin/ask");
    rig.start_holder();
    rig.run_service(&service);
    let invocation = rig.property("exports", "InvocationID");

    rig.node.run("rm /usr/local/bin/ask");
    rig.warnings_with("systemd cannot execute the program of exports-check.service");
    assert_eq!(rig.property("exports", "InvocationID"), invocation);
}
