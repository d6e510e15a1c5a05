//! Two services on one node share systemd, the permits and the record, and must not notice each other.

use super::rig::{DAEMON, DB_PID, HAS_ADDRESS, IS_MOUNTED, LIMITS, Rig, assignment, db, mount};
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
