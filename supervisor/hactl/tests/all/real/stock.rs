//! The real `hactl` against a real member: spares come and go, things are deleted, and what takes cover away is asked for
//! twice.

use crate::daemon::*;
use crate::program::*;
use nix::pty::openpty;
use policies::*;
use std::io::Write;
use std::process::Stdio;
use supervisor::base::clock;

pub(super) fn write(daemon: &Daemon, name: &str, text: &str) -> String {
    let path = daemon.home.dir().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

async fn propose(daemon: &Daemon, command: Command) -> LogIndex {
    let proposal = Proposal { at: clock::wall(), by: "member/m1".into(), command };
    let (index, applied) = daemon.store.propose(proposal).await.unwrap();
    applied.unwrap();
    index
}

/// `web` on n1, which is healthy and has a serial number; no spare.
pub(super) async fn cluster() -> (tempfile::TempDir, Daemon) {
    let (dir, daemon) = one_member().await;
    let inventory = "[[provider]]\nname = \"rack\"\nkind = \"rack\"\nurl = \"http://127.0.0.1:1\"\ntoken = \"t-secret\"\n\
                     [[node]]\nname = \"n1\"\nidentity = { serial = \"CZJ0123456\" }\ndomains = { rack = \"r1\" }\n\
                     ports = [{ provider = \"rack\", port = \"sw1/1\" }]\nprobe = { tcp = \"127.0.0.1:22\" }\n\
                     [[node.fencing]]\ndriver = \"ipmi\"\naddress = \"127.0.0.1:1\"\nuser = \"ha\"\npassword = \"p-secret\"\n\
                     [[instance]]\nname = \"web\"\nnode = \"n1\"\npolicy = \"quick\"\n\
                     networks = [{ vlan = 10 }]\n";
    let file = write(&daemon, "inventory.toml", inventory);
    assert_eq!(run(&daemon, &["apply", "-f", &file]).0, 0);
    let leader =
        LeaderEpoch(propose(&daemon, Command::TookOver { member: MemberId(1), boot: BootId(7) }).await.0);
    let (node, evidence) = ("n1".parse().unwrap(), Evidence::default());
    let step = Step::Judge { node, verdict: Verdict::Healthy, evidence };
    propose(&daemon, Command::Lead { leader, step }).await;
    (dir, daemon)
}

fn add(daemon: &Daemon, name: &str, bmc: &str, password: &str) -> (i32, String, String) {
    let port = format!("rack/sw1/{name}");
    let spare = ["spare", "add", name, "--bmc", bmc, "--user", "ha", "--password-file", password];
    run(daemon, &[&spare[..], &["--domain", "rack=r2", "--port", &port]].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_comes_covers_and_goes() {
    let (_dir, daemon) = cluster().await;
    let password = write(&daemon, "s1.pw", "calvin-secret\nnot this line\n");
    let (code, stdout, _) = add(&daemon, "s1", "127.0.0.9", &password);
    assert!(code == 0 && stdout.contains("node/s1 created"), "{stdout}");
    let stored = daemon.store.read(|state| serde_json::to_string(state).unwrap());
    assert!(stored.contains("127.0.0.9:623") && !stored.contains("-secret"), "{stored}");
    let (code, _, stdout) = add(&daemon, "s1", "127.0.0.8", &password);
    assert!(code == 1 && stdout.contains("s1 already exists (spare)"), "{stdout}");
    let empty = write(&daemon, "empty.pw", "\n");
    let (code, _, stdout) = add(&daemon, "s9", "127.0.0.8", &empty);
    assert!(code == 2 && stdout.contains("no password in its first line"), "{stdout}");

    let (code, stdout, _) = run(&daemon, &["spare", "list", "-o", "json"]);
    let listed: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((code, &listed[0]["name"], &listed[0]["covers"][0]), (0, &"s1".into(), &"web".into()));

    // It is the only one: maintenance warns, and what lasts is refused unless forced.
    let (code, _, stderr) = run(&daemon, &["node", "maintenance", "on", "s1", "--reason", "x"]);
    assert!(
        code == 0 && stderr.contains("warning: instance/web is unprotected during this work: "),
        "{stderr}"
    );
    assert_eq!(run(&daemon, &["node", "maintenance", "off", "s1"]).0, 0);
    for order in [
        &["node", "cordon", "s1"][..],
        &["spare", "remove", "s1", "--reason", "x", "--yes", "s1"],
        &["policy", "set", "quick", "acting.mode=shadow", "--reason", "x"],
    ] {
        let before = daemon.store.read(|state| state.applied);
        let (code, stdout, stderr) = run(&daemon, order);
        assert!(code == 1 && stdout.is_empty(), "{order:?}: {stdout}{stderr}");
        assert!(stderr.contains("would lose protection: instance/web: "), "{stderr}");
        assert!(stderr.contains("`--force`"), "{stderr}");
        assert_eq!(daemon.store.read(|state| state.applied), before);
    }
    let (code, stdout, _) = run(&daemon, &["node", "cordon", "s1", "--force"]);
    assert!(
        code == 0
            && stdout.contains("admin cordoned s1\nadmin forced this change, although it reduces coverage: "),
        "{stdout}"
    );
    // Now nothing is covered by it, and nothing needs force.
    assert_eq!(run(&daemon, &["node", "maintenance", "on", "s1", "--reason", "x"]).0, 0);
    let (code, _, stdout) = run(&daemon, &["spare", "remove", "s1", "--reason", "x", "--yes", "s2"]);
    assert!(code == 2 && stdout.contains("\"s2\" is not \"s1\": nothing was done"), "{stdout}");
    let (code, stdout, _) = run(&daemon, &["spare", "remove", "s1", "--reason", "RMA", "--yes", "s1"]);
    assert_eq!((code, stdout.as_str()), (0, "admin deleted node/s1: RMA\n"));
    assert!(run(&daemon, &["spare", "list"]).1.starts_with("No spares"));
    assert_eq!(add(&daemon, "s1", "127.0.0.9", &password).0, 0, "the name may be used again");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_work_takes_the_last_spare_only_if_no_other_is_out() {
    let (_dir, daemon) = cluster().await;
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    propose(&daemon, Command::Lead { leader, step: Step::Raise { level: policies::Level::NEWEST } }).await;
    let password = write(&daemon, "s1.pw", "calvin-secret\n");
    assert_eq!(
        [add(&daemon, "s1", "127.0.0.9", &password).0, add(&daemon, "s2", "127.0.0.8", &password).0],
        [0, 0]
    );
    let run = |line: &str| run(&daemon, &line.split(' ').collect::<Vec<_>>());

    assert_eq!(run("node cordon s1 --reason fans").1, "admin cordoned s1: fans\n");
    let drain = "node drain n1 --reason patches --yes CZJ0123456";
    for order in ["node maintenance on s2 --reason patches", drain] {
        let (code, _, stderr) = run(order);
        assert!(code == 1 && stderr.contains("s1 is still out of service"), "{order}: {stderr}");
    }

    assert_eq!(run("node uncordon s1 --reason repaired").1, "admin uncordoned s1: repaired\n");
    assert_eq!(run("spare remove s1 --reason sold --yes s1").0, 0);
    let (code, _, stderr) = run(drain);
    assert!(code == 0 && stderr.contains("instance/web is unprotected during this work"), "{stderr}");
    daemon.end().await;
}

/// Runs `hactl` at a terminal where this is typed.
pub(super) fn typed(daemon: &Daemon, args: &[&str], answer: &str) -> (i32, String, String) {
    let pair = openpty(None, None).unwrap();
    let mut command = hactl(daemon, args);
    command.stdin(Stdio::from(pair.slave)).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut terminal = std::fs::File::from(pair.master);
    writeln!(terminal, "{answer}").unwrap();
    ended(&mut command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_a_terminal_it_is_asked_whether_to_do_it_anyway() {
    let (_dir, daemon) = cluster().await;
    let password = write(&daemon, "s1.pw", "calvin-secret\n");
    assert_eq!(add(&daemon, "s1", "127.0.0.9", &password).0, 0);
    let cordon = ["node", "cordon", "s1"];
    for no in ["", "n", "what?"] {
        let (code, _, stdout) = typed(&daemon, &cordon, no);
        assert!(code == 1 && stdout.contains("Do it anyway? [y/N] "), "{stdout}");
        assert!(daemon.store.read(|state| !state.nodes[&"s1".parse::<NodeId>().unwrap()].cordoned));
    }
    let (code, stdout, _) = typed(&daemon, &cordon, "y");
    assert!(code == 0 && stdout.contains("admin forced this"), "{stdout}");
    let (code, _, stdout) = typed(&daemon, &["fence", "n1", "--reason", "x"], "n1");
    assert!(
        code == 2 && stdout.contains("Type the serial number that is printed on n1 to continue: "),
        "{stdout}"
    );
    assert_eq!(typed(&daemon, &["fence", "n1", "--reason", "x"], "CZJ0123456").0, 0);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_serial_number_must_be_typed_where_it_is_known() {
    let (_dir, daemon) = cluster().await;
    let fence =
        |yes: &'static [&'static str]| run(&daemon, &[&["fence", "n1", "--reason", "x"][..], yes].concat());
    for yes in [&[][..], &["--yes", "n1"], &["--yes", "CZJ012345"]] {
        let (code, _, stdout) = fence(yes);
        assert!(code == 2 && stdout.contains("serial number") && !stdout.contains("CZJ0123456"), "{stdout}");
    }
    let (code, _, stdout) = run(&daemon, &["instance", "evacuate", "web", "--reason", "x", "--yes", "web"]);
    assert!(code == 2 && stdout.contains("\"web\" is not the serial number of n1"), "{stdout}");
    let evacuate = ["instance", "evacuate", "web", "--reason", "x", "--yes", "CZJ0123456"];
    assert_eq!(run(&daemon, &evacuate).0, 0);
    assert_eq!(fence(&["--yes", "czj0123456"]).0, 0);
    assert!(run(&daemon, &["node", "show", "n1"]).1.contains("CZJ0123456"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_in_use_is_not_deleted() {
    let (_dir, daemon) = cluster().await;
    let (code, _, stdout) = run(&daemon, &["provider", "delete", "rack", "--reason", "x"]);
    assert!(code == 1 && stdout.contains("it is still used by ") && stdout.contains("node/n1"), "{stdout}");
    let (code, _, stdout) = run(&daemon, &["node", "delete", "n1", "--reason", "x", "--yes", "CZJ0123456"]);
    assert!(code == 1 && stdout.contains("it runs web; move or delete that instance first"), "{stdout}");
    let (code, stdout, _) =
        run(&daemon, &["instance", "delete", "web", "--reason", "moved to the cloud", "--yes", "web"]);
    assert!(code == 0 && stdout.contains("n1 is cordoned: it may still be running"), "{stdout}");
    let found = daemon.store.read(|state| state.nodes[&"n1".parse::<NodeId>().unwrap()].clone());
    assert!(found.cordoned && matches!(found.state, NodeState::Cleaning { plan: None, .. }), "{found:?}");
    // Without the leader's loop nobody says that it has drained.
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    let step = Step::Cleaned { node: "n1".parse().unwrap() };
    propose(&daemon, Command::Lead { leader, step }).await;
    assert_eq!(run(&daemon, &["node", "delete", "n1", "--reason", "x", "--yes", "CZJ0123456"]).0, 0);
    let (code, stdout, _) = run(&daemon, &["provider", "list"]);
    let row: Vec<&str> = stdout.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!((code, row), (0, vec!["rack", "rack", "http://127.0.0.1:1", "0", "0"]));
    assert_eq!(run(&daemon, &["provider", "delete", "rack", "--reason", "x"]).0, 0);
    assert!(run(&daemon, &["provider", "list"]).1.starts_with("No providers"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_switched_and_interrupted_by_hand_where_no_failover_is_crossed() {
    let (_dir, daemon) = cluster().await;
    let password = write(&daemon, "s1.pw", "calvin-secret\n");
    assert_eq!(add(&daemon, "s1", "127.0.0.9", &password).0, 0);
    let (code, stdout, _) = run(&daemon, &["node", "power", "status", "s1"]);
    assert!(code == 1 && stdout.contains("not read at ipmi:127.0.0.9:623"), "{stdout}");
    let (code, _, stdout) = run(&daemon, &["node", "power", "status", "s9"]);
    assert!(code == 1 && stdout.contains("there is no node s9"), "{stdout}");

    let off = ["node", "power", "off", "s1", "--reason", "new DIMMs"];
    let (code, _, stdout) = run(&daemon, &off);
    assert!(code == 2 && stdout.contains("--yes s1"), "{stdout}");
    let (code, stdout, _) = run(&daemon, &[&off[..], &["--yes", "s1"]].concat());
    assert!(
        code == 0 && stdout.starts_with("admin asked to power off s1 (level 1): new DIMMs (i"),
        "{stdout}"
    );
    let on = ["node", "power", "on", "s1", "--reason", "at once"];
    let (code, _, stdout) = run(&daemon, &on);
    assert!(code == 1 && stdout.contains("`power off s1 (level 1)` is already in progress (i"), "{stdout}");

    // What is in service is not switched; its kernel may be interrupted, by whoever knows its serial number.
    let (code, _, stdout) =
        run(&daemon, &["node", "power", "off", "n1", "--reason", "x", "--yes", "CZJ0123456"]);
    assert!(
        code == 1 && stdout.contains("n1 is active with web, not in maintenance; run `hactl node"),
        "{stdout}"
    );
    let nmi = ["node", "nmi", "n1", "--reason", "it hangs", "--yes"];
    assert_eq!(run(&daemon, &[&nmi[..], &["n1"]].concat()).0, 2);
    let (code, stdout, _) = run(&daemon, &[&nmi[..], &["CZJ0123456"]].concat());
    assert!(code == 0 && stdout.starts_with("admin asked to interrupt n1 (NMI): it hangs (i"), "{stdout}");
    let (_, stdout, _) = run(&daemon, &["node", "show", "n1"]);
    assert!(stdout.contains("interrupt n1 (NMI) - in progress; admin: it hangs"), "{stdout}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_on_that_waits_lets_a_shutdown_end_first() {
    let (_dir, daemon) = cluster().await;
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    propose(&daemon, Command::Lead { leader, step: Step::Raise { level: Level::NEWEST } }).await;

    let password = write(&daemon, "s1.pw", "calvin-secret\n");
    assert_eq!(add(&daemon, "s1", "127.0.0.9", &password).0, 0);
    let (code, _, said) = run(&daemon, &["node", "power", "shutdown", "s1", "--reason", "x", "--yes", "s1"]);
    assert_eq!(code, 0, "{said}");

    let on = ["node", "power", "on", "s1", "--reason", "x", "--wait=1s"];
    let (code, _, said) = run(&daemon, &on);
    assert!(said.contains("waiting for the shutdown of s1 to end"), "{said}");
    assert!(code == 1 && said.contains("is already in progress"), "{said}");

    let node: NodeId = "s1".parse().unwrap();
    let shutdown = daemon.store.read(|state| state.nodes[&node].operations[0].intent.clone());
    let outcome = Outcome::Unknown(UnknownReason::NoAnswer { waited: Millis(1_000) });
    let step = Step::Resolve { token: shutdown.token, outcome };
    propose(&daemon, Command::Lead { leader: shutdown.leader, step }).await;

    let (_, stdout, said) = run(&daemon, &on);
    assert!(stdout.starts_with("admin asked to power on s1"), "{stdout}{said}");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_backed_up_where_its_policy_keeps_backups() {
    let (_dir, daemon) = cluster().await;
    let backup = ["instance", "backup", "web", "--reason", "before the upgrade"];
    let (code, _, stdout) = run(&daemon, &backup);
    assert!(code == 1 && stdout.contains("instance/web: it has no volumes to back up"), "{stdout}");
    let volumes = "[[provider]]\nname = \"pxe\"\nkind = \"boot\"\nurls = [\"http://127.0.0.1:1\"]\nimages = {}\n\
                   [[instance]]\nname = \"web\"\nnode = \"n1\"\npolicy = \"quick\"\nnetworks = [{ vlan = 10 }]\n\
                   volumes = [{ provider = \"rack\", volume = \"vol-web\" }, { provider = \"pxe\", volume = \"vol-db\" }]\n";
    let file = write(&daemon, "volumes.toml", volumes);
    let (code, _, stdout) = run(&daemon, &["apply", "-f", &file]);
    assert!(code == 0, "{stdout}");
    let (code, _, stdout) = run(&daemon, &backup);
    assert!(
        code == 1
            && stdout.contains(
                "policy quick keeps no backups; enable them with `hactl policy set quick backups.kept=3"
            )
    );
    let (code, stdout, _) = run(&daemon, &["policy", "lint"]);
    assert!(code == 0 && stdout.starts_with("No problems found"), "{stdout}");

    // Which storage cannot is said before it is set, and after.
    let cannot = "instance/web: policy quick requires backups of volume vol-db at pxe: the boot service has no volumes";
    let (code, stdout, _) = run(&daemon, &["policy", "plan", "quick", "backups.kept=3"]);
    assert!(code == 1 && stdout.contains(cannot), "{stdout}");
    assert_eq!(run(&daemon, &["policy", "set", "quick", "backups.kept=3", "--reason", "upgrades"]).0, 0);
    let (code, stdout, _) = run(&daemon, &["policy", "lint"]);
    assert_eq!((code, stdout), (1, format!("{cannot}\n")));

    // Nobody decides in this test: what the leader would do is written by hand.
    let mut order = hactl(&daemon, &[&backup[..], &["--wait=20s"]].concat());
    let order = order.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let web: InstanceId = "web".parse().unwrap();
    let backups = || daemon.store.read(|state| state.instances[&web].backups.clone());
    until("it is ordered", || !backups().is_empty()).await;
    let (code, _, stdout) = run(&daemon, &backup);
    assert!(code == 1 && stdout.contains("is in progress; wait for it"), "{stdout}");
    let (code, _, stdout) =
        run(&daemon, &["instance", "delete", "web", "--reason", "x", "--yes", "web", "--force"]);
    assert!(code == 1 && stdout.contains("is in progress; wait for it"), "{stdout}");
    let (leader, id) = (daemon.store.read(|state| state.leadership).unwrap().epoch, backups()[0].id);
    let refused = Refusal::NotConfigured("the boot service has no volumes".to_owned());
    let ends =
        [Outcome::Done(Confirmation::ReadBack(format!("snapshots ha-{id}"))), Outcome::Refused(refused)];
    for (action, outcome) in backups()[0].actions.clone().into_iter().zip(ends) {
        let step = Step::Keep { instance: web.clone(), action };
        let token = propose(&daemon, Command::Lead { leader, step }).await;
        propose(&daemon, Command::Lead { leader, step: Step::Resolve { token, outcome } }).await;
    }
    let output = tokio::task::block_in_place(|| order.wait_with_output()).unwrap();
    let stdout = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(
        stdout.contains(&format!("snapshot vol-web as ha-{id}: done: read back snapshots ha-{id}")),
        "{stdout}"
    );
    assert!(stdout.contains(&format!("backup {id} of web: only 1 of 2 volumes were saved")), "{stdout}");
    let (_, stdout, _) = run(&daemon, &["instance", "show", "web"]);
    assert!(stdout.contains(&format!("{id}: 1 of 2 volumes saved; admin: before the upgrade")), "{stdout}");
    assert!(
        stdout.contains("vol-db at pxe: none, not configured: the boot service has no volumes"),
        "{stdout}"
    );
    let (_, stdout, _) = run(&daemon, &["events", "--about", "instance/web"]);
    assert!(stdout.contains(&format!("backup {id} of web finished: 1 of 2 volumes saved")), "{stdout}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_console_is_read_where_it_is_listened_to() {
    let (_dir, daemon) = cluster().await;
    let (code, _, stdout) = run(&daemon, &["node", "console", "n1", "--once"]);
    assert!(code == 1 && stdout.contains("`console = true`"), "{stdout}");
    let described = daemon.store.read(|state| state.nodes[&"n1".parse::<NodeId>().unwrap()].node.clone());
    let mut node = (*described).clone();
    let FenceDevice::Ipmi { console, password, .. } = &mut node.fencing[0] else { panic!("no IPMI") };
    (*console, *password) = (true, Sealed("p-secret".into()));
    let text = toml::to_string(&Documents { nodes: vec![node], ..Documents::default() }).unwrap();
    assert!(text.contains("console = true"), "{text}");
    let file = write(&daemon, "console.toml", &text);
    let (code, _, stdout) = run(&daemon, &["apply", "-f", &file]);
    assert!(code == 0, "{stdout}");
    let (code, stdout, how) = run(&daemon, &["node", "console", "n1", "--once"]);
    assert_eq!((code, stdout.as_str()), (0, "Kernel panic - not syncing\r\n"), "{how}");
    assert_eq!(how, "[n1: connected since 1970-01-01T00:00:00Z]\n");
    let (_, stdout, _) = run(&daemon, &["node", "show", "n1"]);
    assert!(stdout.contains("console captured"), "{stdout}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_larger_than_a_log_entry_is_applied_whole_or_not_at_all() {
    let (_dir, daemon) = cluster().await;
    let leader = daemon.store.read(|state| state.leadership.unwrap().epoch);
    let command = Command::Lead { leader, step: Step::Raise { level: Level::NEWEST } };
    let raise = Proposal { at: Wall(1), by: "test".into(), command };
    daemon.store.propose(raise).await.unwrap().1.unwrap();
    let count = || daemon.store.read(|state| state.nodes.len());
    let labels: String = (0..16).map(|n| format!("labels.l{n} = '{}'\n", "x".repeat(60))).collect();
    let nodes: String = (0..1000).map(|n| format!("[[node]]\nname = 'many-{n}'\n{labels}")).collect();
    let apply = |text: &str| run(&daemon, &["apply", "--force", "-f", &write(&daemon, "many.toml", text)]);
    let before = count();
    let (code, _, stdout) = apply(&format!("{nodes}[[instance]]\nname = 'lost'\nnode = 'nowhere'\n"));
    assert!(code == 1 && stdout.contains("nowhere") && count() == before, "{stdout}");
    let (code, _, stdout) = apply(&nodes);
    assert!(code == 0 && stdout.starts_with("checking 1000 nodes and instances\n"), "{stdout}");
    assert_eq!(count(), before + 1000);
}
