//! Taking orders back, deadlines, backups, and arming on records that may be out of date.

use crate::daemon::*;
use crate::program::*;
use policies::{Command, LeaderEpoch, Level, Proposal, Step, Wall};

const INVENTORY: &str = "[[node]]\nname = \"n1\"\n[[node]]\nname = \"s1\"\n\
                         [[instance]]\nname = \"web\"\nnode = \"n1\"\nlabels = { note = \"\\u001b[2J\" }\n";

pub(super) async fn propose(daemon: &Daemon, command: Command) {
    daemon.store.propose(Proposal { at: Wall(1), by: "test".into(), command }).await.unwrap().1.unwrap();
}

pub(super) async fn raise(daemon: &Daemon) {
    propose(daemon, Command::Lead { leader: LeaderEpoch(0), step: Step::Raise { level: Level::NEWEST } })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_order_is_listed_until_it_is_cancelled() {
    let (_dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!(apply(&daemon, INVENTORY).0, 0);
    assert_eq!(run("instance evacuate web --reason a\nb\x1b[2J --yes web").0, 0);
    assert_eq!(run("fence s1 --reason smoke --yes s1").0, 0);
    let (_, listed, _) = run("order list");
    assert!(listed.lines().count() == 3 && listed.contains("evacuate   web"), "{listed}");
    for verb in ["order list", "events", "instance show web", "explain web", "node show \x1b[2J"] {
        let (_, stdout, stderr) = run(verb);
        assert!(!stdout.contains('\x1b') && !stderr.contains('\x1b'), "{verb}: {stdout}{stderr}");
    }
    assert_eq!(
        run("order cancel evacuate web --reason oops").1,
        "admin cancelled the order by admin to evacuate web: oops\n"
    );
    let (code, _, stderr) = run("order cancel evacuate web --reason oops");
    assert!(code == 1 && stderr.contains("hactl order list"), "{stderr}");
    assert_eq!(run("order cancel fence s1 --reason dust").0, 0);
    assert_eq!(run("order list").1, "No orders are pending.\n");

    let (_, _, stderr) = run("node maintenance on n1 --force --reason x --until 2099-03-04T05:06+01:00");
    assert!(stderr.starts_with("maintenance ends at 2099-03-04 04:06:00 UTC (in "), "{stderr}");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_the_servers_do_not_confirm_are_armed_only_by_force() {
    let (dir, daemon) = one_member().await;
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());
    raise(&daemon).await;
    assert_eq!(apply(&daemon, INVENTORY).0, 0);
    let backups = dir.path().join("backups");
    std::fs::create_dir(&backups).unwrap();
    for name in ["ha-20200101T000000Z.backup", "ha-20990101T000000Z.backup", "ha-notes.backup"] {
        std::fs::write(backups.join(name), "").unwrap();
    }
    assert_eq!(run(&format!("backup {} --keep 2", backups.display())).0, 0);
    assert_eq!(std::fs::read_dir(&backups).unwrap().count(), 3);
    assert!(!backups.join("ha-20200101T000000Z.backup").exists());

    propose(&daemon, Command::MarkUnverified { reason: "restored".into() }).await;
    assert!(run("status").1.contains("disarmed\nNext:  hactl verify"));
    let (code, stdout, _) = run("verify");
    assert!(code == 1 && stdout.contains("node/n1: should run web, but it sends no heartbeat"), "{stdout}");
    assert!(run("instance cold-start --all --reason x").2.contains("could start twice"));
    assert_eq!(run("instance adopt web --node s1 --reason seen").0, 0);
    let (code, _, stderr) = run("arm --reason x");
    assert!(code == 1 && stderr.contains("node/s1 should run web"), "{stderr}");
    assert_eq!(run("arm --reason x --force").0, 0);
    assert!(daemon.store.read(|state| state.armed.armed && state.unverified().is_none()));
    daemon.end().await;
}
