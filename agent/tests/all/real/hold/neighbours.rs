//! Two services on one node share systemd, the permits and the record, and must not notice each other.

use super::force::PRIVATE_MOUNT;
use super::rig::{DAEMON, DB_PID, HAS_ADDRESS, IS_MOUNTED, LIMITS, MOUNT_USER, Rig, assignment, db, mount};
use serde_json::json;
use vocabulary::{
    Epoch, Handover, HolderOrder, HolderStatus, InstanceOrder, LogIndex, NodeOrder, Service, ServiceState,
    StopForce,
};

const TOKEN: LogIndex = LogIndex(77);
const WEB_PID: &str = "systemctl show --value -p MainPID web";
const WEB_FILES: &str = "cat /run/systemd/system/srv-web.mount /run/systemd/system/web.service.d/51-*.conf
    ls /run/ha/permits/web.service /run/ha/permits/srv-web.mount; readlink /run/ha/devices/srv-web.mount";

fn web() -> Service {
    let service = json!({
        "instance": "shop",
        "mounts": [mount(1, "/srv/web")],
        "addresses": [{ "address": "192.0.2.51/24" }],
        "units": ["web.service"],
        "owners": {},
    });
    serde_json::from_value(service).unwrap()
}

fn rig() -> Option<Rig> {
    let rig = Rig::new(2)?;
    rig.node.run("mkdir /srv/web");
    rig.configure(
        "[hold]\nunits = ['db.service', 'db-check.service', 'web.service', 'site.target']\npaths = ['/srv/db', '/srv/web']\n",
    );
    rig.install(&[("site.target", "[Unit]\nWants=cache.service\n")]);
    Some(rig)
}

/// Holds `held`, each in an epoch of its own, and hands over `handed_over`.
fn order(held: &[Service], handed_over: Option<Service>, prepare: &[Service]) -> HolderOrder {
    let mut order = NodeOrder { prepare: prepare.to_vec(), ..NodeOrder::default() };
    for service in held {
        let epoch = if service.instance == db().instance { 1 } else { 2 };
        let assignment = assignment(epoch, service, Some(LIMITS));
        order.instances.insert(service.instance.clone(), InstanceOrder::Hold(Box::new(assignment)));
    }
    if let Some(service) = handed_over {
        let name = service.instance.clone();
        let handover = Handover { token: TOKEN, epoch: Epoch(1), service, force: StopForce::None };
        order.instances.insert(name, InstanceOrder::HandOver(Box::new(handover)));
    }
    order.into()
}

fn runs(status: &HolderStatus, service: &Service) -> bool {
    status.holding_of(&service.instance).is_some_and(|it| it.state == ServiceState::Running)
}

#[track_caller]
fn run_all(rig: &Rig, services: &[Service]) {
    rig.leader.order(order(services, None, &[]));
    rig.leader.wait_for(|status| services.iter().all(|it| runs(status, it)));
}

/// What the node lacks for `wanted` while it holds `held`.
#[track_caller]
fn lacks_beside(rig: &Rig, held: &[Service], wanted: &Service) -> Vec<String> {
    rig.leader.order(order(held, None, &[]));
    rig.leader.wait_for(|it| it.prepared.is_empty());

    rig.leader.order(order(held, None, std::slice::from_ref(wanted)));
    rig.leader.wait_for(|it| !it.prepared.is_empty()).prepared[&wanted.instance].lacks.clone()
}

/// Changes what `order` says for the database.
fn with_db(mut order: HolderOrder, change: impl FnOnce(&mut InstanceOrder)) -> HolderOrder {
    if let HolderOrder::Each(each) = &mut order {
        change(each.instances.get_mut(&db().instance).unwrap());
    }
    order
}

/// Runs the database, and then the shop with this unit file. Returns the other users of the database's volume.
fn users_with_later_neighbour(rig: &Rig, unit: &str) -> Vec<String> {
    rig.install(&[("web.service", unit)]);
    rig.start_holder();
    run_all(rig, &[db()]);
    run_all(rig, &[db(), web()]);

    rig.leader.order(with_db(order(&[db(), web()], None, &[]), |it| {
        if let InstanceOrder::Hold(assignment) = it {
            assignment.lists_users = true;
        }
    }));
    let users = |status: &HolderStatus| status.holding_of(&db().instance)?.other_users.clone();
    users(&rig.leader.wait_for(|it| users(it).is_some())).unwrap()
}

#[test]
fn a_neighbour_comes_and_goes_and_leaves_the_units_files_and_permits_alone() {
    let Some(rig) = rig() else { return };
    let node = &rig.node;
    rig.start_holder();
    run_all(&rig, &[web()]);
    let (before, count) = ((node.run(WEB_PID), node.run(WEB_FILES)), rig.leader.report_count());

    // Unprepared, so that the take-over writes its files and reloads.
    run_all(&rig, &[web(), db()]);
    node.run(&format!("{HAS_ADDRESS}; {IS_MOUNTED}"));
    assert_eq!(node.run("cat /run/ha/epoch"), "2");

    rig.leader.order(order(&[web()], Some(db()), &[]));
    let status = rig.leader.wait_for(|it| it.releases().eq([TOKEN]));
    assert_eq!(status.holdings().count(), 1);
    for script in [HAS_ADDRESS, IS_MOUNTED, "systemctl start db", "test -L /run/ha/devices/srv-db.mount"] {
        assert!(!node.succeeds(script), "{script}");
    }

    rig.leader.order(order(&[web()], None, &[db()]));
    let status = rig.leader.wait_for(|it| !it.prepared.is_empty());
    assert_eq!(status.prepared[&db().instance].lacks, [""; 0]);

    assert_eq!((node.run(WEB_PID), node.run(WEB_FILES)), before);
    node.run("mountpoint -q /srv/web; ip -o address show eth0 | grep -q 192.0.2.51/");
    assert!(rig.leader.statuses_since(count).iter().all(|it| runs(it, &web())));

    node.run(&format!("kill -9 {}", before.0));
    node.wait_until(&format!("{WEB_PID} | grep -vx -e 0 -e {}", before.0));
}

#[test]
fn a_slow_start_delays_no_neighbour_and_a_new_holder_adopts_both() {
    let Some(rig) = rig() else { return };
    let node = &rig.node;
    node.run("touch /run/slow");
    rig.start_holder();

    rig.leader.order(order(&[db(), web()], None, &[]));
    assert!(!runs(&rig.leader.wait_for(|it| runs(it, &web())), &db()));
    node.run("rm /run/slow");
    run_all(&rig, &[db(), web()]);

    let (pids, count) = ([DB_PID, WEB_PID].map(|it| node.run(it)), rig.leader.report_count());
    node.run("systemctl restart ha-agent-hold");
    run_all(&rig, &[db(), web()]);

    assert!(rig.leader.statuses_since(count).iter().all(|it| runs(it, &db()) && runs(it, &web())));
    assert_eq!([DB_PID, WEB_PID].map(|it| node.run(it)), pids);
}

#[test]
fn an_instance_that_is_handed_over_leaves_the_record_even_if_run_is_full() {
    let Some(rig) = rig() else { return };
    let node = &rig.node;
    node.run("mkdir -p /run/ha; mount -t tmpfs -o size=256k small /run/ha");
    rig.start_holder();
    run_all(&rig, &[db(), web()]);

    node.run("systemctl kill --signal STOP ha-agent-hold; cat /dev/zero > /run/ha/filler || true");
    node.run("systemctl kill --signal CONT ha-agent-hold");
    rig.leader.order(order(&[web()], Some(db()), &[]));
    rig.leader.wait_for(|it| it.releases().eq([TOKEN]));

    let count = rig.leader.report_count();
    node.run("! grep -q orders /run/ha/holder.json && systemctl restart ha-agent-hold");
    assert!(rig.leader.statuses_since(count).iter().all(|it| it.holdings().count() == 1 && runs(it, &web())));
}

#[test]
fn a_service_that_needs_a_neighbours_unit_is_not_prepared() {
    let Some(rig) = rig() else { return };
    let node = &rig.node;
    rig.start_holder();

    // Without a mount, it has no drop-in that would stand in the way of another's.
    let plain = Service { mounts: vec![], ..web() };
    run_all(&rig, std::slice::from_ref(&plain));
    let pid = node.run(WEB_PID);

    rig.leader.order(order(&[plain], None, &[Service { units: web().units, ..db() }]));
    let status = rig.leader.wait_for(|it| !it.prepared.is_empty());

    let lack = "shop uses web.service on this node; move shop away, or change one of the two";
    assert_eq!(status.prepared[&db().instance].lacks, [lack]);
    assert_eq!((node.run(WEB_PID), rig.property("web", "BindsTo")), (pid, String::new()));
}

#[test]
fn a_service_that_would_stop_a_neighbours_member_is_refused() {
    let Some(rig) = rig() else { return };
    rig.install(&[
        ("web.service", &format!("[Unit]\nWants=cache.service\n{DAEMON}")),
        ("cache.service", &format!("[Unit]\nPartOf=web.service site.target\n{DAEMON}")),
    ]);
    rig.start_holder();
    run_all(&rig, &[web()]);
    let pid = rig.property("cache", "MainPID");

    let site = Service { units: vec!["site.target".parse().unwrap()], ..db() };
    rig.leader.order(order(&[web(), site], None, &[]));
    rig.leader.wait_for(|status| {
        let trouble = status.holding_of(&db().instance).and_then(|it| it.state.trouble());
        trouble.is_some_and(|it| it.contains("shop uses cache.service"))
    });

    rig.leader.order(order(&[web()], None, &[]));
    rig.leader.wait_for(|it| it.holdings().count() == 1);
    assert_eq!(rig.property("cache", "MainPID"), pid);
}

#[test]
fn a_deleted_instance_is_forgotten_and_its_neighbour_is_kept() {
    let Some(rig) = rig() else { return };
    let node = &rig.node;
    rig.start_holder();
    run_all(&rig, &[db(), web()]);
    rig.leader.watch(vec![web()]);
    let state = || [DB_PID, WEB_PID, WEB_FILES].map(|it| node.run(it));
    let before = state();

    node.run("systemctl stop ha-agent-hold");
    rig.configure("[hold]\nunits = ['web.service']\npaths = ['/srv/web']\n");
    rig.leader.order(order(&[web()], None, &[]));
    assert!(node.run("ha-agent forget").starts_with("Forgot orders."));

    rig.start_holder();
    let status = rig.leader.wait_for(|it| it.stale.is_none());
    assert_eq!((status.holdings().count(), runs(&status, &web())), (1, true));
    assert_eq!(state(), before);
}

#[test]
fn a_neighbours_private_copy_of_a_mount_is_unmounted_and_holds_up_no_move() {
    let Some(rig) = rig() else { return };
    assert_eq!(users_with_later_neighbour(&rig, PRIVATE_MOUNT), [""; 0]);
    let pid = rig.node.run(WEB_PID);
    let has_mount = |path| rig.node.succeeds(&format!("grep -q ' {path} ' /proc/{pid}/mountinfo"));
    assert!(has_mount("/srv/db"));

    rig.leader.order(order(&[web()], Some(db()), &[]));
    rig.leader.wait_for(|it| it.releases().eq([TOKEN]));

    assert_eq!(rig.node.run(WEB_PID), pid);
    assert!(has_mount("/srv/web") && !has_mount("/srv/db"));
}

#[test]
fn a_neighbour_that_uses_a_volume_is_named_and_never_killed() {
    let in_private_copy = PRIVATE_MOUNT.replace("systemd-notify", "cd /srv/db; systemd-notify");
    for unit in [MOUNT_USER, &in_private_copy] {
        let Some(rig) = rig() else { return };
        let users = users_with_later_neighbour(&rig, unit).join("\n");
        assert!(
            users.contains("in web.service uses /srv/db (it is never killed: move instance shop"),
            "{users}"
        );

        rig.install(&[("shell.service", MOUNT_USER)]);
        rig.node.run("systemctl start shell");
        let pid = rig.node.run(WEB_PID);

        rig.leader.order(with_db(order(&[web()], Some(db()), &[]), |it| {
            if let InstanceOrder::HandOver(handover) = it {
                handover.force = StopForce::Units;
            }
        }));
        rig.node.wait_until("! systemctl is-active shell");
        let statuses = rig.leader.statuses_since(rig.leader.report_count());
        assert!(statuses.iter().all(|it| runs(it, &web()) && it.releases().next().is_none()));
        assert_eq!(rig.node.run(WEB_PID), pid);

        rig.leader.order(order(&[], Some(db()), &[]));
        rig.leader.wait_for(|it| it.releases().eq([TOKEN]));
    }
}

#[test]
fn no_mount_is_prepared_above_a_directory_that_a_neighbour_needs() {
    let Some(rig) = rig() else { return };
    rig.node.run("mkdir /srv/db/www");
    rig.install(&[("web.service", &format!("{DAEMON}WorkingDirectory=/srv/db/www\n"))]);
    rig.start_holder();
    let tie = "web.service of shop needs files in /srv/db, where orders mounts a volume";

    // The mount unit is loaded before the shop arrives.
    assert_eq!(lacks_beside(&rig, &[], &db()), [""; 0]);
    run_all(&rig, &[web()]);
    let lacks = lacks_beside(&rig, &[web()], &db());
    assert_eq!(lacks, [format!("{tie}; move shop away, or change one of the two")]);
    assert!(!rig.property("web", "Requires").contains("srv-db.mount"));

    run_all(&rig, &[db()]);
    rig.leader.wait_for(|it| it.holdings().count() == 1);
    let lacks = lacks_beside(&rig, &[db()], &web());
    assert_eq!(lacks, [format!("{tie}; move orders away, or change one of the two")]);
}

#[test]
fn units_that_would_stop_each_other_are_no_neighbours() {
    let Some(rig) = rig() else { return };
    rig.start_holder();
    run_all(&rig, &[db()]);

    for (line, lack) in [
        ("Requires=db.service", Some("web.service of shop would stop with db.service of orders")),
        ("Requisite=db.service", Some("web.service of shop would stop with db.service of orders")),
        ("Conflicts=db.service", Some("web.service of shop conflicts with db.service of orders")),
        ("Wants=db.service\nAfter=db.service", None),
    ] {
        rig.install(&[("web.service", &format!("[Unit]\n{line}\n{DAEMON}"))]);
        rig.node.run("systemctl daemon-reload");

        let lacks = lacks_beside(&rig, &[db()], &web());
        let reasons = Vec::from_iter(lacks.iter().filter_map(|it| it.split(';').next()));
        assert_eq!(reasons, Vec::from_iter(lack), "{line}");
    }
}

#[test]
fn a_unit_that_cannot_start_without_another_instance_has_no_spare() {
    let Some(rig) = rig() else { return };
    rig.install(&[("web.service", &format!("[Unit]\nRequires=db.service\nAfter=db.service\n{DAEMON}"))]);
    rig.start_holder();

    let lacks = lacks_beside(&rig, &[], &web()).join("\n");
    assert!(
        lacks.starts_with("web.service requires db.service, which starts only with an instance"),
        "{lacks}"
    );

    let both = Service { units: [db().units, web().units].concat(), ..db() };
    assert_eq!(lacks_beside(&rig, &[], &both), [""; 0]);
}

#[test]
fn a_dependency_on_a_neighbour_that_is_added_later_is_a_warning() {
    let Some(rig) = rig() else { return };
    rig.start_holder();
    run_all(&rig, &[db(), web()]);

    rig.install(&[("web.service", &format!("[Unit]\nRequires=db.service\n{DAEMON}"))]);
    rig.node.run("systemctl daemon-reload; systemctl restart ha-agent-hold");
    let status = rig.leader.wait_for(|status| {
        let mut warnings = status.holding_of(&web().instance).into_iter().flat_map(|it| &it.warnings);
        warnings.any(|it| it.contains("would stop with db.service"))
    });
    assert!(runs(&status, &db()) && runs(&status, &web()));
}

/// Its stop makes progress until `/run/enough` exists.
const STOPS_SLOWLY: &str = "[Service]\nExecStart=sleep infinity\nTimeoutStopSec=1h\n\
    ExecStop=sh -c 'until test -e /run/enough; do date > /srv/web/saved; sleep 0.1; done'\n";

#[test]
fn a_stop_does_not_wait_for_a_neighbour_that_is_ordered_after_it() {
    let Some(rig) = rig() else { return };
    rig.install(&[("web.service", &format!("[Unit]\nAfter=db.service\n{STOPS_SLOWLY}"))]);
    rig.start_holder();
    run_all(&rig, &[db(), web()]);

    rig.leader.order(order(&[db()], None, &[]));
    rig.node.wait_until("systemctl show -p SubState web | grep -x SubState=stop");
    rig.leader.order(order(&[], Some(db()), &[]));
    rig.leader.wait_for(|it| it.releases().eq([TOKEN]));

    assert_eq!([rig.property("db", "Result"), rig.property("web", "SubState")], ["success", "stop"]);
}

#[test]
fn a_start_waits_for_its_own_helper_but_not_for_a_neighbour() {
    let Some(rig) = rig() else { return };
    let setup = "[Service]\nType=oneshot\nExecStart=sh -c 'sleep 1; touch /run/set-up'\n";
    let unit = "[Unit]\nWants=web-setup.service\nAfter=web-setup.service db.service\n\
        [Service]\nExecStartPre=cp /run/set-up /run/seen\nExecStart=sleep infinity\nExecStopPost=touch /run/ended\n";
    rig.install(&[("web-setup.service", setup), ("web.service", unit)]);
    rig.node.run("touch /run/slow");
    rig.start_holder();

    rig.leader.order(order(&[db()], None, &[]));
    rig.node.wait_until("test -e /srv/db/starts");
    rig.leader.order(order(&[db(), web()], None, &[]));

    assert!(!runs(&rig.leader.wait_for(|it| runs(it, &web())), &db()));
    rig.node.run("test ! -e /run/ended");
}
