//! Describing and moving a service. Nobody decides in these tests, and no holder runs: its reports are written by hand.

use super::orders::{propose, raise};
use crate::daemon::*;
use crate::program::*;
use policies::{
    BootId, Command, Epoch, HolderStatus, Holding, LogIndex, MemberId, Proposal, ServiceState, Step,
};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use supervisor::base::clock;

pub(super) const INVENTORY: &str = r#"
[[provider]]
name = "nas"
kind = "shared"
volumes.orders = { url = "iscsi://127.0.0.1/iqn.2026-01.example.nas:orders/0" }
[[node]]
name = "n1"
agent_key = "1111111111111111111111111111111111111111111111111111111111111111"
[[node]]
name = "n2"
agent_key = "2222222222222222222222222222222222222222222222222222222222222222"
fencing = [{ driver = "ipmi", address = "127.0.0.1:1", user = "ha", password = "x" }]
"#;

pub(super) const ADD: &str = "instance add orders --node n1 --volume nas/orders --mount orders:/srv/orders,type=xfs \
                   --address 192.0.2.50/24,link=lan --unit postgresql.service --check tcp:5432";

fn holding(state: ServiceState, restarted: Option<LogIndex>) -> Holding {
    Holding { restarted, ..Holding::new("orders".parse().unwrap(), Epoch(1), state) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_added_changed_and_exported() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!(apply(&daemon, INVENTORY).0, 0);
    let allow = "--allow-unit postgresql.service --allow-path /srv/orders";
    let (code, _, stderr) = run(ADD);
    assert!(code == 0 && stderr.contains("allow --unit postgresql.service --path /srv/orders"), "{stderr}");
    let (code, _, stderr) = run(ADD);
    assert!(code == 1 && stderr.contains("already exists"), "{stderr}");
    assert!(run("node join-code n2").1.contains(allow));
    for change in [
        "instance set orders addresses.1.vlan=7 check=http://192.0.2.50/up mounts.1.options=noatime,discard",
        "node set n1 links.lan=bond0",
    ] {
        let (code, _, stderr) = run(change);
        assert_eq!(code, 0, "{stderr}");
    }
    assert_eq!(run("instance set orders node=n2").0, 2);
    let shown = run("instance show orders").1;
    for part in ["on lan vlan 7", "/srv/orders type xfs (noatime,discard)", "GET http://192.0.2.50/up"] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(run("instance list -o json").1.contains(r#""condition": "unknown""#));
    let (code, stdout, _) = apply(&daemon, &run("export").1);
    assert!(code == 0 && stdout.lines().all(|line| line.ends_with(" unchanged")), "{stdout}");
    assert!(run("instance delete orders --reason x").2.contains("stops its service"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logical_volumes_bare_volumes_and_late_addresses_are_set_and_shown() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    let change = |line: &str| {
        let (code, _, stderr) = run(line);
        assert_eq!(code, 0, "{line}: {stderr}");
        run("instance show files").1
    };
    raise(&daemon).await;
    assert_eq!(apply(&daemon, INVENTORY).0, 0);
    change("provider add-volume nas raw --wwid naa.6001405000000001");

    let shown = change(
        "instance add files --node n1 --volume nas/orders --volume nas/raw --mount orders/data/files:/srv/files \
         --address 192.0.2.50/24 --unit a.service --unit b.service --addresses-after a.service",
    );
    for part in ["data/files", "raw linked at /run/ha/volumes/raw", "added after a.service"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let (code, stdout, stderr) = apply(&daemon, &run("export").1);
    assert!(code == 0 && stdout.lines().all(|line| line.ends_with(" unchanged")), "{stdout}{stderr}");

    let shown = change("instance set files mounts.1.lv=data/other addresses_after=b.service");
    assert!(shown.contains("data/other") && shown.contains("added after b.service"), "{shown}");

    let shown = change("instance set files mounts=orders/data/db:/srv/db,raw:/srv/raw addresses_after-");
    assert!(shown.contains("data/db"), "{shown}");
    assert!(!shown.contains("/run/ha/volumes/raw") && !shown.contains("added after"), "{shown}");

    let (code, _, stderr) = run("instance set files addresses_after=c.service");
    assert!(code != 0 && stderr.contains("c.service"), "{stderr}");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_of_units_survive_an_export_and_a_restart_is_announced() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!(apply(&daemon, INVENTORY).0, 0);

    let more = r"--unit a.service --check a.service=tcp:1,send=a\r\n,expect=b --check postgresql.service=pg-check.service";
    let (code, _, stderr) = run(&format!("{ADD} {more}"));
    assert!(code == 0 && stderr.contains("--unit pg-check.service"), "{stderr}");
    for export in ["export", "export -o yaml"] {
        let (code, stdout, stderr) = apply(&daemon, &run(export).1);
        assert!(code == 0 && stdout.lines().all(|line| line.ends_with(" unchanged")), "{stdout}{stderr}");
    }

    let (_, stdout, _) =
        run("instance set orders checks.a.service.failures=5 addresses.2.address=192.0.2.51/24 --dry-run");
    assert!(stdout.contains("+ checks.a.service.failures = 5") && !stdout.contains("warning"), "{stdout}");

    let warning = "warning: instance/orders: this change restarts the service, because the mount at /srv/orders changes";
    assert!(run("instance set orders mounts.1.options=noatime --dry-run").1.contains(warning));
    assert!(run("instance set orders mounts.1.options=noatime").2.contains(warning));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_is_followed_to_its_end() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    assert_eq!((apply(&daemon, INVENTORY).0, run(&daemon, &Vec::from_iter(ADD.split(' '))).0), (0, 0));
    propose(&daemon, Command::TookOver { member: MemberId(1), boot: BootId(1) }).await;
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    let report = async |state, restarted| {
        let holding = Some(holding(state, restarted));
        let status =
            Box::new(HolderStatus { holding, inspected: Some(LogIndex(0)), ..HolderStatus::default() });
        let step = Step::Holder { node: "n1".parse().unwrap(), seen: LogIndex(0), status, sender: None };

        // The history looks for an order's end only among the events of later times.
        let (at, command) = (clock::wall(), Command::Lead { leader, step });
        daemon.store.propose(Proposal { at, by: "test".into(), command }).await.unwrap().1.unwrap();
    };
    let failed = || ServiceState::Failed { why: "exit code 1".to_owned() };
    report(failed(), None).await;

    for (state, code, text) in
        [(failed(), 1, "has failed: exit code 1"), (ServiceState::Running, 0, "orders: done")]
    {
        let mut command = hactl(&daemon, &["instance", "restart", "orders", "--reason", "x", "--wait=20s"]);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(lines.next().unwrap(), "restart of orders: in progress");

        let restart = daemon.store.read(|state| state.instances.values().find_map(|it| it.restart.clone()));
        report(state, Some(restart.unwrap().token)).await;
        let rest = String::from_iter(lines);
        assert!(rest.contains(text), "{rest}");
        assert_eq!(child.wait().unwrap().code(), Some(code));
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_is_refused_without_a_spare_and_can_be_cancelled() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!((apply(&daemon, INVENTORY).0, run(ADD).0), (0, 0));
    assert!(run("instance move orders --reason x").2.contains("shut down, then fenced"), "it has no holder");
    propose(&daemon, Command::TookOver { member: MemberId(1), boot: BootId(1) }).await;
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    let report = async |node: &str, holding| {
        let status = Box::new(HolderStatus { holding, ..HolderStatus::default() });
        let step = Step::Holder { node: node.parse().unwrap(), seen: LogIndex(0), status, sender: None };
        propose(&daemon, Command::Lead { leader, step }).await;
    };
    report("n1", None).await;
    assert!(
        run("node drain n1 --reason x").2.contains("then fenced"),
        "its holder does not know the service"
    );
    report("n1", Some(holding(ServiceState::Running, None))).await;
    assert!(run("node drain n1 --reason x").2.contains("Its service will be stopped"));
    let (code, _, stderr) = run("instance move orders --reason x");
    assert!(code == 1 && stderr.contains("n2: no holder has reported"), "{stderr}");
    assert_eq!(run("order list").1, "No orders are pending.\n");
    report("n2", None).await;
    let (code, _, stderr) = run("instance move orders --to n2 --reason patch");
    assert_eq!(code, 0, "{stderr}");
    assert!(run("order list").1.contains("move    orders"));
    assert_eq!(run("order cancel move orders --reason later").0, 0);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_untold_instance_is_warned_of_without_an_exit_code() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!((apply(&daemon, INVENTORY).0, run("instance add web --node n1").0), (0, 0));
    let warning = "warning: instance/web: nothing tells the spare";
    for verb in ["arm --reason x", "policy lint"] {
        let (code, _, stderr) = run(verb);
        assert!(code == 0 && stderr.contains(warning), "{verb}: {stderr}");
    }
    assert!(run("coverage").1.contains(warning));
    assert_eq!(run("instance set web units=nginx.service").0, 0);
    assert!(!run("coverage").1.contains(warning));
    daemon.end().await;
}
