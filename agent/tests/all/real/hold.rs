//! The real holder under the real systemd, against a scripted leader. Needs root.

mod additions;
mod adoption;
mod comparison;
mod dependencies;
mod failed_stops;
mod fencing;
mod force;
mod helpers;
mod leader;
mod links;
mod machine;
mod neighbours;
mod owners;
mod raw_writers;
mod restarts;
mod rig;
mod space;
mod stops;
mod units;
mod unwatched;

use super::isolation::wait_until;
use leader::Call;
use rig::{
    ALLOWED, DB_PID, DB_RUNS, HAS_ADDRESS, IS_MOUNTED, LIMITS, Rig, check, db, hold, hold_with, mount,
    release, unchecked, with_units,
};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use vocabulary::{
    ConfigFault, Epoch, HolderOrder, HolderResponse, HolderStatus, HolderVersion, LogIndex, Milestone,
    Millis, Service, ServiceAssignment, Supervision, VolumeSource,
};

#[test]
fn a_prepared_spare_takes_over_without_a_reload_and_gives_everything_back() {
    let Some(rig) = Rig::started(1) else { return };
    let (node, service) = (&rig.node, with_units(&["db.service", "web.service"]));
    assert_eq!(rig.lacks(&service), "");
    for unit in ["db", "web", "srv-db.mount"] {
        assert!(!node.succeeds(&format!("systemctl start {unit}")), "{unit}");
    }
    rig.expect_nothing();
    let loaded = || {
        node.run("systemctl show --value -p UnitsLoadStartTimestampMonotonic -p UnitsLoadTimestampMonotonic")
    };
    let before = loaded();

    rig.leader.order(hold(7, &service));
    let holding = rig.state("running");
    assert_eq!((holding.epoch, holding.reached), (Epoch(7), Some(Milestone::CheckPassed)));
    assert_eq!((holding.volumes.len(), holding.addresses.len(), loaded()), (1, 1, before));
    node.run(&format!("{HAS_ADDRESS}; {DB_RUNS}; findmnt -no OPTIONS /srv/db | grep nosuid,nodev"));
    assert_eq!(node.run("setpriv --reuid 4242 cat /run/ha/epoch"), "7");
    rig.leader.wait_for(|it| it.holding.as_ref().is_some_and(|it| it.owners.users.contains_key("daemon")));

    rig.leader.order(hold(8, &service));
    rig.leader.wait_for(|it| {
        it.holding.as_ref().is_some_and(|it| it.epoch == Epoch(8) && it.reached == holding.reached)
    });
    assert_eq!(rig.starts(), "2");
    rig.leader.order(release());
    rig.expect_released();
    assert!(!node.succeeds("systemctl start db"));
    assert_eq!(
        (node.run("cat /run/stopped-on").as_str(), node.on_root_disk("/srv/db").as_str()),
        ("/srv/db", "")
    );
}

#[test]
fn a_rebooted_node_starts_nothing_until_it_is_ordered() {
    let Some(mut rig) = Rig::holding(&db()) else { return };
    rig.leader.order(None);
    rig.node.run("sync /srv/db/starts /srv/db");
    rig.node.cut_power();
    rig.node.boot();
    rig.leader.serve(rig.node.listen("127.0.0.1:7302"));
    rig.leader.wait_for(|it| it.holding.is_none());
    assert!(!rig.node.succeeds("systemctl start db") && !rig.node.succeeds("systemctl is-active web"));
    rig.leader.order(HolderOrder::wait("it is being fenced"));
    let (version, inspected) = (Some(HolderVersion::CURRENT), Some(LogIndex(0)));
    assert_eq!(rig.expect_steady(), HolderStatus { version, inspected, ..HolderStatus::default() });
    rig.expect_nothing();
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    assert_eq!((rig.starts().as_str(), rig.node.on_root_disk("/srv/db").as_str()), ("2", ""));
}

#[test]
fn a_restarted_holder_adopts_the_service_and_repairs_it_without_a_leader() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let (node, pid) = (&rig.node, rig.node.run(DB_PID));
    let second = node.attempt("ha-agent hold --config /etc/ha-agent/agent.toml");
    assert!(String::from_utf8_lossy(&second.stderr).contains("another holder"), "{second:?}");
    rig.leader.order(None);
    let (before, count) = (rig.expect_steady(), rig.leader.report_count());
    node.run("systemctl restart ha-agent-hold");
    assert_eq!(rig.leader.statuses_since(count), [before]);
    node.run("ip address del 192.0.2.50/32 dev eth0");
    node.wait_until(HAS_ADDRESS);
    assert_eq!(node.run(DB_PID), pid);

    node.run("systemctl stop ha-agent-hold; systemctl stop srv-db.mount");
    let count = rig.leader.report_count();
    rig.start_holder();
    let first = rig.leader.statuses_since(count).remove(0).holding.unwrap();
    assert_ne!(first.state.name(), "running");
    rig.state("running");
    assert_eq!((rig.starts().as_str(), node.on_root_disk("/srv/db").as_str()), ("2", ""));
}

#[test]
fn a_unit_on_the_empty_mount_point_is_stopped_only_for_an_order() {
    let Some(rig) = Rig::new(1) else { return };
    rig.node.run("systemctl start db");
    rig.start_holder();
    assert!(rig.lacks(&db()).contains("db.service runs here"));
    rig.expect_steady();
    let pid = rig.node.run(DB_PID);
    assert_ne!(pid, "0");
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    assert_ne!(rig.node.run(DB_PID), pid);
    assert_eq!((rig.starts().as_str(), rig.node.run("cat /run/stopped-on").as_str()), ("1", ""));
}

#[test]
fn a_manually_set_up_service_is_adopted_but_not_another_disk() {
    let Some(rig) = Rig::new(2) else { return };
    let node = &rig.node;
    node.run(&format!(
        "mount {} /srv/db; ip address add 192.0.2.50/24 dev eth0; systemctl start db",
        node.disks[0]
    ));
    let pid = node.run(DB_PID);
    rig.start_holder();
    rig.leader.order(hold(1, &Service { mounts: vec![mount(1, "/srv/db")], ..db() }));
    assert_eq!(rig.state("in place of volume v1").reached, None);
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    assert_eq!(node.run(DB_PID), pid);
    rig.leader.order(release());
    rig.expect_released();
}

#[test]
fn the_users_of_a_mount_are_not_killed_and_hold_up_the_release() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let node = &rig.node;
    node.write("/etc/systemd/system/copy.service", "[Service]\nExecStart=unshare --mount sleep infinity\n");
    node.write(
        "/etc/systemd/system/user.service",
        "[Service]\nExecStart=sh -c 'cd /srv/db; exec sleep infinity'\n",
    );
    node.run("systemctl start copy user");
    node.wait_until(
        "for unit in copy user; do grep -x sleep /proc/$(systemctl show --value -p MainPID $unit)/comm; done",
    );
    rig.leader.order(release());
    rig.state("cannot unmount /srv/db");
    node.run(&format!("{IS_MOUNTED}; systemctl is-active user; systemctl stop user"));
    // Now only the other mount namespace has the file system.
    rig.leader.wait_for(|it| {
        it.holding.iter().any(|it| it.state.trouble().is_some_and(|it| !it.contains("cannot unmount")))
    });
    let status = rig.expect_steady();
    assert_eq!((status.released, status.holding.unwrap().volumes.len()), (None, 1));
    assert!(!node.succeeds(IS_MOUNTED));
    node.run("systemctl is-active copy; systemctl stop copy");
    rig.expect_released();
}

#[test]
fn a_unit_that_has_used_up_its_restarts_is_failed_and_still_tried_again() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.run("touch /run/broken; systemctl kill --signal KILL db");
    assert!(rig.state("failed").state.to_string().contains("at most 2 in 10m"));
    assert_eq!(rig.starts(), "3");

    rig.node.run(&format!("{HAS_ADDRESS}; rm /run/broken"));
    rig.node.wait_until(DB_RUNS);
    rig.state("failed");
    rig.state("running");
}

#[test]
fn a_holder_that_must_poll_later_still_restarts_its_service_and_reports_that() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.leader.pause(Millis::secs(60));
    let began = std::time::Instant::now();
    rig.node.run("touch /run/broken; systemctl kill --signal KILL db");
    rig.state("failed");
    assert_eq!(rig.starts(), "3");
    rig.leader.order(release());
    rig.leader.wait_for(|status| status.holding.is_none());
    assert!(began.elapsed().as_secs() < 55, "the response to the report has not ended the pause");
}

#[test]
fn a_check_that_stops_passing_restarts_the_service_once() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.run("touch /run/mute");
    rig.state("starting: the check (db-check.service) fails");
    rig.node.wait_until(DB_RUNS);
    rig.expect_steady();
    rig.node.run("rm /run/mute");
    rig.state("running");
    assert_eq!(rig.starts(), "2");
}

#[test]
fn a_slow_start_is_left_alone_and_a_release_interrupts_it() {
    let Some(rig) = Rig::started(1) else { return };
    let impatient = Some(Supervision { start_max: Millis(300), ..LIMITS });
    rig.node.run("touch /run/slow");
    rig.leader.order(hold_with(1, &db(), impatient));
    assert_eq!(rig.state("left running").reached, Some(Milestone::AddressesAdded));
    rig.node.run("rm /run/slow");
    rig.state("running");
    assert_eq!(rig.starts(), "1");
    rig.node.run("touch /run/slow");
    rig.leader.order(hold(2, &db()));
    rig.node.wait_until("[ $(wc -l < /srv/db/starts) = 2 ]");
    rig.leader.order(release());
    rig.expect_released();
}

#[test]
fn what_the_node_does_not_allow_is_refused_until_its_file_does() {
    let Some(rig) = Rig::new(1) else { return };
    let node = &rig.node;
    rig.configure("");
    rig.start_holder();
    wait_until("the holder waits", || node.log().contains("has no section [hold]"));
    rig.configure("[hold]\nunits = ['meta.service']\n");
    rig.leader.order(hold(1, &db()));
    let command = "ha-agent allow --unit db.service --unit db-check.service --path /srv/db";
    rig.state(&format!("run `{command}`"));
    node.run(command);
    rig.state("running");
    rig.configure(ALLOWED);
    rig.leader.order(release());
    rig.expect_released();

    node.run("ln -s /etc /srv/db/link");
    let at = |path| Service { mounts: vec![mount(0, path)], ..db() };
    for (service, refusal) in [
        (unchecked(with_units(&["meta.service"])), "is a one-shot unit"),
        (at("/srv/db2"), "run `ha-agent allow --path /srv/db2`"),
        (at("/srv/db/link/x"), "is a symbolic link"),
    ] {
        rig.leader.order(hold(2, &service));
        assert_eq!(rig.state(refusal).reached, None);
        rig.expect_nothing();
    }
    assert_eq!(rig.lacks(&with_units(&["web.service"])), "");
    rig.leader.order(HolderOrder::wait("it is being fenced"));
    assert!(!node.succeeds("systemctl start web"));
    rig.configure("[hold]\n");
    node.wait_until("systemctl start web");
}

#[test]
fn a_node_does_not_claim_to_have_released_what_was_started_manually() {
    let Some(rig) = Rig::new(1) else { return };
    rig.configure("[hold]\n");
    rig.node.run("systemctl start db");
    rig.start_holder();
    rig.leader.order(hold(1, &db()));
    rig.state("does not allow");
    rig.leader.order(release());
    rig.state("db.service runs here");
    rig.node.run(&format!("{DB_RUNS}; systemctl stop db"));
    rig.expect_released();
}

#[test]
fn a_device_in_an_option_and_a_local_url_are_named_in_advance_and_refused() {
    let Some(rig) = Rig::started(1) else { return };
    let mut service = db();
    service.mounts[0].mount.options = Some("noatime,journal_path=/dev/none".parse().unwrap());
    service.checks.of_service = Some(check(json!({ "http": "http://localhost:5432/up" })));
    let lines = [r#"mount_options = ["journal_path=/dev/none"]"#, r#"check_servers = ["localhost:5432"]"#];

    let lacks = rig.lacks(&Service { has_tenant: true, ..service.clone() });
    assert!(lines.iter().all(|line| lacks.contains(line)), "{lacks}");
    rig.leader.order(hold(1, &service));
    rig.state("does not allow journal_path=/dev/none");
    rig.expect_nothing();

    let section = "[hold]\nunits = ['db.service']\npaths = ['/srv/db']\ncheck_servers = []";
    rig.configure(&format!("{section}\n{}", lines[0]));
    rig.state("does not allow localhost:5432");
    rig.expect_nothing();
}

#[test]
fn without_check_servers_a_local_url_is_refused_only_for_a_tenant() {
    let Some(rig) = Rig::started(1) else { return };
    let mut service = db();
    service.checks.of_service = Some(check(json!({ "http": "http://localhost:5432/up" })));
    let of_tenant = || {
        let HolderOrder::Hold(assignment) = hold(1, &service) else { unreachable!() };
        HolderOrder::Hold(Box::new(ServiceAssignment { has_tenant: true, ..*assignment }))
    };
    assert_eq!(rig.lacks(&service), "");

    rig.leader.order(of_tenant());
    rig.state("does not allow localhost:5432");
    rig.expect_nothing();

    rig.leader.order(hold(1, &service));
    rig.leader
        .wait_for(|it| it.holding.as_ref().is_some_and(|it| it.reached >= Some(Milestone::UnitsStarted)));

    // The instance is given to a tenant while it runs.
    rig.leader.order(of_tenant());
    let is_refusal = |warning: &String| warning.contains("does not allow localhost:5432");
    rig.leader.wait_for(|it| it.holding.iter().flat_map(|it| &it.warnings).any(is_refusal));
}

#[test]
fn a_configuration_that_the_next_start_would_refuse_is_reported_and_changes_nothing() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let expect_fault = |fault| {
        let status = rig.leader.wait_for(|it| it.config_fault == fault);
        assert_eq!(status.holding.unwrap().state.name(), "running");
    };

    // A quote is missing; a value is out of range.
    for (section, line) in [("[hold]\nunits = ['db.service]", Some(5)), ("interval = '1ms'", None)] {
        rig.configure(section);
        expect_fault(Some(ConfigFault { line }));
        rig.configure(ALLOWED);
        expect_fault(None);
    }

    rig.node.run("rm /etc/ha-agent/agent.toml");
    expect_fault(Some(ConfigFault { line: None }));
}

#[test]
fn a_spare_names_what_it_lacks() {
    let Some(rig) = Rig::started(1) else { return };
    rig.node.write("/etc/systemd/system/web.service", "[Service]\nExecStart=/opt/no-such-program\n");
    rig.node.write(
        "/etc/systemd/system/db.service",
        "[Unit]\nAssertPathExists=/etc/db.conf\n[Service]\nExecStart=sleep infinity\n",
    );
    rig.node.run("systemctl daemon-reload");
    assert_eq!(rig.lacks(&db()), "db.service needs /etc/db.conf; install or copy it");
    rig.node.run("echo '/dev/sdz /srv/db ext4 defaults' > /etc/fstab; systemctl daemon-reload");
    let mut service = unchecked(with_units(&["web.service", "meta.service", "absent.service"]));
    service.mounts = vec![mount(5, "/srv/db")];
    service.addresses[0].link = Some("bond9".parse().unwrap());
    service.owners.users.insert("daemon".into(), 4242);
    let lacks = rig.lacks(&service);
    let check = || rig.node.attempt("ha-agent check --config /etc/ha-agent/agent.toml");
    assert!(String::from_utf8_lossy(&check().stdout).contains("meta.service is a one-shot unit"));
    rig.node.run("rm /etc/systemd/system/db-check.service; systemctl daemon-reload");
    assert!(String::from_utf8_lossy(&check().stderr).contains("db-check.service is not installed"));
    for part in [
        "does not allow absent.service",
        "meta.service is a one-shot unit",
        "absent.service is not installed",
        "/opt/no-such-program",
        "/etc/fstab mounts /srv/db",
        "bond9",
        "6000000000000005",
        "usermod -u 4242 daemon",
    ] {
        assert!(lacks.contains(part), "{part}: {lacks}");
    }
    service = unchecked(db());
    service.mounts[0].source = VolumeSource::Provider;
    rig.leader.order(hold(1, &service));
    rig.state("the storage is down");
    rig.expect_nothing();
}

#[test]
fn a_holder_that_has_lost_its_record_reports_no_release_while_anything_is_left() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.run("systemctl stop ha-agent-hold; rm /run/ha/holder.json");
    let refusal = rig.node.attempt("timeout 20 ha-agent hold --config /etc/ha-agent/agent.toml").stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("what this node holds is unknown"));
    rig.node.run("rm -r /run/ha");
    rig.leader.order(release());
    rig.start_holder();
    for (left, undo) in [
        ("db.service runs here", "systemctl stop db"),
        ("is mounted at /srv/db", "umount /srv/db"),
        ("address 192.0.2.50 is on eth0", "ip address delete 192.0.2.50/32 dev eth0"),
    ] {
        rig.state(left);
        let statuses = rig.leader.statuses_since(0);
        assert!(statuses.iter().all(|it| it.released.is_none()), "{statuses:#?}");
        rig.node.run(undo);
    }
    rig.expect_released();
}

#[test]
fn a_late_order_of_an_old_leader_is_ignored() {
    let Some(rig) = Rig::started(1) else { return };
    let late = Call::read(rig.hung.accept().unwrap().0).unwrap();
    rig.leader.order(release());
    rig.expect_released();
    let count = rig.leader.report_count();
    let order = Some(hold(1, &db()));
    late.answer(Some(&HolderResponse {
        replicas: vec![],
        comparisons: vec![],
        watchdog: None,
        index: LogIndex(0),
        tag: "old".into(),
        order,
        retry_after: Millis(0),
        rest: None,
        watch: None,
    }));
    assert!(rig.leader.statuses_since(count).iter().all(|it| it.released.is_some()));
    rig.expect_nothing();
}

#[test]
fn a_new_description_changes_only_what_differs() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let (node, pid) = (&rig.node, rig.node.run(DB_PID));
    let mut service = with_units(&["db.service", "web.service"]);
    service.addresses[0].address = "192.0.2.51/24".parse().unwrap();
    service.checks.of_service = Some(check(json!({ "tcp": 5432 })));
    rig.leader.order(hold(1, &service));
    node.wait_until("systemctl is-active web");
    rig.state("starting");
    let server = node.listen("192.0.2.51:5432");
    rig.state("running");
    assert!(!node.succeeds(HAS_ADDRESS) && node.run(DB_PID) == pid);

    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            stream.write_all(b"HTTP/1.1 302 -\r\nlocation: /\r\ncontent-length: 0\r\n\r\n").ok();
        }
    });
    service.checks.of_service = Some(check(json!({ "http": "http://192.0.2.51:5432/up" })));
    service.mounts.push(mount(1, "/srv/db/write-ahead"));
    service.units.pop();
    rig.leader.order(hold(1, &service));
    node.wait_until("mountpoint -q /srv/db/write-ahead");
    rig.state("running");
    assert!(rig.starts() == "1" && !node.succeeds("systemctl is-active web"));
    rig.leader.order(release());
    rig.expect_released();
}

#[test]
fn in_maintenance_the_service_is_started_once_and_then_left_alone() {
    let Some(rig) = Rig::started(1) else { return };
    rig.leader.order(hold_with(1, &db(), None));
    rig.state("running");
    rig.node.run("systemctl stop srv-db.mount; systemctl restart ha-agent-hold");
    rig.state("when the maintenance ends");
    rig.expect_steady();
    assert!(!rig.node.succeeds(IS_MOUNTED) && !rig.node.succeeds(DB_RUNS));
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    assert_eq!(rig.starts(), "2");
}

#[test]
fn a_restarted_holder_still_mounts_a_failed_file_system_again() {
    let Some(rig) = Rig::with_pending_remount() else { return };
    rig.node.run("systemctl restart ha-agent-hold");
    rig.leader.statuses_since(rig.leader.report_count());
    assert!(!rig.node.succeeds(DB_RUNS));
    rig.node.run("systemctl stop user");
    rig.state("running");
    rig.node.run("touch /srv/db/written");
}

#[test]
fn a_failed_file_system_that_is_mended_in_maintenance_is_not_mounted_again() {
    let Some(rig) = Rig::with_pending_remount() else { return };
    let node = &rig.node;
    rig.leader.order(hold_with(1, &db(), None));
    rig.leader.wait_for(|it| {
        it.holding.iter().any(|it| it.state.trouble().is_some_and(|it| !it.contains("cannot unmount")))
    });
    node.run(&format!("systemctl stop user; umount /srv/db; mount {} /srv/db", node.disks[0]));
    rig.leader.statuses_since(rig.leader.report_count());
    assert!(!node.succeeds(DB_RUNS));
    // It would keep the holder from unmounting.
    node.run("systemctl start user");
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    node.run("touch /srv/db/written");
}

#[test]
fn a_failed_file_system_is_mounted_again_after_a_maintenance() {
    let Some(rig) = Rig::with_pending_remount() else { return };
    rig.leader.order(hold_with(1, &db(), None));
    rig.leader.wait_for(|it| {
        it.holding.iter().any(|it| it.state.trouble().is_some_and(|it| !it.contains("cannot unmount")))
    });
    rig.node.run("systemctl stop user");
    rig.expect_steady();
    assert!(rig.node.succeeds(IS_MOUNTED) && !rig.node.succeeds(DB_RUNS));
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    rig.node.run("touch /srv/db/written");
}

#[test]
fn a_shutdown_stops_the_units_before_the_unmount_and_is_no_failure() {
    let Some(rig) = Rig::holding(&db()) else { return };
    let node = &rig.node;
    // It keeps the holder running, and the shutdown from ending.
    let last =
        "[Unit]\nAfter=ha-agent-hold.service\n[Service]\nExecStart=sleep infinity\nExecStop=sleep infinity\n";
    node.write("/etc/systemd/system/last.service", last);
    node.run("systemctl show -p After srv-db.mount | grep remote-fs-pre.target; systemctl start last");
    let count = rig.leader.report_count();
    node.run("systemctl start --no-block --job-mode replace-irreversibly shutdown.target umount.target");
    node.wait_until(&format!("! {IS_MOUNTED}"));
    assert!(
        rig.leader
            .statuses_since(count)
            .iter()
            .all(|it| it.holding.as_ref().unwrap().state.name() == "running")
    );
    assert_eq!(node.run("cat /run/stopped-on"), "/srv/db");
    assert!(!node.succeeds(IS_MOUNTED));
}
