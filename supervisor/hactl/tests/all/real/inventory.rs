//! `apply`, `export`, `import` and `node set` against a member.

use super::stock::{cluster, typed, write};
use crate::daemon::*;
use crate::program::*;
use ha_api::types::{AmendRequest, ApplyResponse};
use policies::{Documents, Node, NodeId};
use reqwest::Method;
use supervisor::security::auth::{Role, create_token};
use supervisor::security::seal::{Seal, Secret};

fn node(daemon: &Daemon, name: &str) -> Node {
    daemon.store.read(|state| (*state.nodes[&name.parse::<NodeId>().unwrap()].node).clone())
}

fn password(daemon: &Daemon, name: &str) -> String {
    let (node, seal) =
        (node(daemon, name), Seal::load(&daemon.home.seal_key(), &daemon.config.cluster.id).unwrap());
    let plain = seal.open(Secret::BmcPassword(&node.name), node.fencing[0].password().unwrap());
    String::from_utf8(plain.unwrap().to_vec()).unwrap()
}

/// Standard output and standard error of a command that succeeds.
fn piped(daemon: &Daemon, args: &str, input: &str) -> (String, String) {
    let input = std::fs::File::open(write(daemon, "input", input)).unwrap();
    let (code, out, err) = ended(hactl(daemon, &args.split(' ').collect::<Vec<_>>()).stdin(input));
    assert!(code == 0 && !format!("{out}{err}").contains("-secret"), "{args}: {out}{err}");
    (out, err)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_set_changes_only_what_it_names() {
    let (_dir, daemon) = cluster().await;
    let before = node(&daemon, "n1");
    piped(&daemon, "node set n1 domains.rack=r9 --dry-run", "");
    let (stdout, _) = piped(&daemon, "node set n1 bmc.password=-", "new-secret\r\n");
    assert_eq!(stdout, "node/n1 configured\n  ~ fencing.1.password = (secret) -> (secret)\n");
    assert_eq!(password(&daemon, "n1"), "new-secret");
    assert_eq!(Node { fencing: before.fencing.clone(), ..node(&daemon, "n1") }, before);

    let level = "fencing.2.driver=ipmi fencing.2.address=127.0.0.2 fencing.2.user=u fencing.2.password=-";
    piped(&daemon, &format!("node set n1 {level}"), "second-secret");
    piped(&daemon, "node set n1 fencing.1-", "");
    assert_eq!(password(&daemon, "n1"), "second-secret", "a password moves with its level");
    assert_eq!(run(&daemon, &["node", "set", "n9", "labels.a=b"]).0, 1);
    assert_eq!(run(&daemon, &["node", "set", "n1", "bmc.password=-"]).0, 2);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_changes_one_wins_and_the_others_are_told() {
    let (_dir, daemon) = cluster().await;
    let client = daemon.client();
    let before: Documents = client.get("/v1/export?only=node/n1&sealed=true").await.unwrap();
    let amend = async |before: &Documents, label: usize| {
        let nodes = vec![Node { labels: [("by".into(), label.to_string())].into(), ..node(&daemon, "n1") }];
        let amending =
            AmendRequest { before: before.clone(), documents: Documents { nodes, ..Documents::default() } };
        client.order::<ApplyResponse>(Method::POST, "/v1/amend", &amending).await
    };
    let answers = futures::future::join_all((0..8).map(|label| amend(&before, label))).await;
    let winner: usize = node(&daemon, "n1").labels["by"].parse().unwrap();
    for (label, answer) in answers.iter().enumerate() {
        assert_eq!(format!("{answer:?}").contains("has just changed node/n1"), label != winner, "{answer:?}");
    }
    assert!(amend(&Documents::default(), 9).await.is_err(), "it was taken for a new node");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_takes_an_export_back_and_names_what_a_short_document_removes() {
    let (_dir, daemon) = cluster().await;
    let applied = daemon.store.read(|state| state.applied);
    for format in ["table", "yaml", "json"] {
        let (exported, _) = piped(&daemon, &format!("export -o {format}"), "");
        assert!(exported.contains("sealed:unchanged") && !exported.contains("sealed:v1"), "{exported}");
        for verb in ["apply -f -", "import -"] {
            let (stdout, _) = piped(&daemon, verb, &exported);
            assert!(
                stdout.starts_with(
                    "provider/rack unchanged\nnode/n1 unchanged\ninstance/web unchanged\npolicy/"
                ),
                "{stdout}"
            );
        }
    }
    let (sealed, _) = piped(&daemon, "export node --sealed", "");
    let short = "node: [{name: n1, ports: [{provider: rack, port: sw1/1}]}]";
    let (stdout, _) = piped(&daemon, "apply -f - --dry-run", short);
    assert!(stdout.starts_with("node/n1 configured (dry run)\n  - domains.rack = \"r1\"\n"), "{stdout}");
    let refused = write(&daemon, "refused", "node: [{name: n1, initiator: 'iscsi://u:url-secret@h'}]");
    let (code, stdout, why) = run(&daemon, &["apply", "-f", &refused, "--dry-run"]);
    assert!(
        code == 1 && stdout.contains("+ initiator = (secret)") && why.contains("0 ports"),
        "{stdout}{why}"
    );
    assert!(stdout.starts_with("node/n1 would not be applied (dry run)\n"), "{stdout}");
    assert_eq!(daemon.store.read(|state| state.applied), applied);

    let (stdout, warned) = piped(&daemon, "apply -f -", short);
    assert_eq!(stdout, "node/n1 configured\n");
    assert!(warned.contains("node/n1: removed fencing.1.password = (secret)\n"), "{warned}");
    piped(&daemon, "apply -f -", &sealed);
    assert_eq!(password(&daemon, "n1"), "p-secret");

    let (token, _) =
        create_token(&daemon.home.tokens(), "r", Role::Reader, supervisor::base::clock::wall()).unwrap();
    assert_eq!(run(&daemon, &["export", "--context", token_context(&daemon, &token).to_str().unwrap()]).0, 6);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_adds_to_what_is_there_and_asks_for_the_rest() {
    let (_dir, daemon) = cluster().await;
    let sheet = write(
        &daemon,
        "a.csv",
        "Host;iLO;Rack;Instance\nn1;127.0.0.1;r2;web\nn2;127.0.0.2;r2;db\nn3;127.0.0.3;r3;\n",
    );
    let (code, _, why) = run(&daemon, &["import", &sheet]);
    assert!(code == 2 && why.contains("bmc.password is missing for n2, n3"), "{why}");
    let defaults = "--default bmc.user=u --default bmc.password=- --default policy=cautious";
    let (stdout, stderr) = piped(&daemon, &format!("import {sheet} {defaults}"), "all-secret\n");
    let expected = "node/n1 configured\n  ~ domains.rack = \"r1\" -> \"r2\"\nnode/n2 created\nnode/n3 created\n\
                    instance/web unchanged\ninstance/db created\n";
    assert_eq!(stdout, expected);
    assert!(stderr.contains("3 of 3   bmc.address") && stderr.contains("may take: n3."), "{stderr}");
    assert_eq!(password(&daemon, "n3"), "all-secret");
    assert_eq!(
        piped(&daemon, &format!("import {sheet} --limit n2"), "").0,
        "node/n2 unchanged\ninstance/db unchanged\n"
    );

    let sheet = write(&daemon, "b.csv", "Host,BMC,Password\nn4,127.0.0.4,own-secret\n");
    for (answers, code, nodes) in [("y\nha\nn", 1, 3), ("y\nha\ny", 0, 4)] {
        let (ended, _, asked) = typed(&daemon, &["import", &sheet], answers);
        assert!(asked.contains("+ fencing.1.user = \"ha\"") && !asked.contains("-secret"), "{asked}");
        assert_eq!((ended, daemon.store.read(|state| state.nodes.len())), (code, nodes));
    }
    assert_eq!(password(&daemon, "n4"), "own-secret");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_applied_again_keeps_the_key_that_an_agent_got_since() {
    let (_dir, daemon) = cluster().await;
    let file = "node: [{name: n2, probe: {tcp: '127.0.0.2:22'}}]";
    piped(&daemon, "apply -f -", file);
    piped(&daemon, "node set n2 agent_key=-", &"1".repeat(64));
    let joined = node(&daemon, "n2");
    for verb in ["apply -f -", "apply -f - --dry-run", "import -"] {
        let (stdout, warned) = piped(&daemon, verb, file);
        assert!(stdout.starts_with("node/n2 unchanged") && warned.is_empty(), "{verb}: {stdout}{warned}");
    }
    piped(&daemon, "apply -f -", &file.replace(":22", ":2222"));
    assert_eq!(node(&daemon, "n2").agent_key, joined.agent_key);

    let with_key = format!("node: [{{name: n2, agent_key: '{}'}}]", "2".repeat(64));
    assert!(piped(&daemon, "apply -f -", &with_key).1.contains("node/n2: agent_key was replaced"));
    for verb in ["node set n2 agent_key- --dry-run", "node set n2 agent_key-"] {
        assert!(piped(&daemon, verb, "").0.contains("- agent_key"), "{verb}");
    }
    assert_eq!(node(&daemon, "n2").agent_key, None);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bmc_as_the_probe_is_refused_or_named() {
    let (_dir, daemon) = cluster().await;
    let password = write(&daemon, "password", "p-secret");
    for (verb, probe) in [("node", "--address=127.0.0.2"), ("spare", "--probe-tcp=127.0.0.2:443")] {
        let (code, _, why) = run(
            &daemon,
            &[verb, "add", "n2", probe, "--bmc=127.0.0.2", "--user=ha", "--password-file", &password],
        );
        assert!(code == 2 && why.contains("the probe is the BMC's address"), "{why}");
    }
    let (_, warned) = piped(&daemon, "node set n1 probe.icmp=127.0.0.1 probe.tcp- --dry-run", "");
    assert!(warned.contains("n1: the probe is a BMC's address"), "{warned}");
    daemon.end().await;
}
