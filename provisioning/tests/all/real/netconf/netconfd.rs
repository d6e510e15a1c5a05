//! Debian's `netconfd` with the real OpenConfig models. It validates every request against them, and has no state.

use super::*;
use std::fs;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;
use test_support::wait::comes_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

const STARTUP: &str = "<config xmlns='urn:ietf:params:xml:ns:netconf:base:1.0'>
<interfaces xmlns='http://openconfig.net/yang/interfaces' xmlns:t='urn:ietf:params:xml:ns:yang:iana-if-type'>
<interface><name>e1</name><config><name>e1</name><type>t:ethernetCsmacd</type><description>n1 &amp; more</description></config></interface>
<interface><name>Po1</name><config><name>Po1</name><type>t:ieee8023adLag</type></config></interface>
<interface><name>e2</name><config><name>e2</name><type>t:ethernetCsmacd</type></config>
<ethernet xmlns='http://openconfig.net/yang/interfaces/ethernet'><config>
<aggregate-id xmlns='http://openconfig.net/yang/interfaces/aggregate'>Po1</aggregate-id></config></ethernet></interface>
</interfaces></config>";

struct Netconfd {
    ports: Backend,
    port: u16,
    _sshd: JoinSet<()>,
    _server: Child,
    directory: TempDir,
}

impl Netconfd {
    async fn start(options: &[&str]) -> Netconfd {
        let (directory, listener) =
            (TempDir::new().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (path, port) = (directory.path().to_owned(), listener.local_addr().unwrap().port());
        let home = path.display();
        let models = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/openconfig/models.tar.xz");
        assert!(
            Command::new("tar").args(["-xf", models]).current_dir(&path).status().await.unwrap().success()
        );
        fs::write(path.join("startup.xml"), STARTUP).unwrap();
        let log = fs::File::create(path.join("log")).unwrap();
        let mut server = Command::new("/usr/sbin/netconfd");
        server.args(
            ["interfaces", "if-ethernet", "if-aggregate", "vlan"]
                .map(|it| format!("--module=openconfig-{it}")),
        );
        server
            .arg(format!("--modpath={home}:/usr/share/yuma/modules"))
            .arg(format!("--startup={home}/startup.xml"));
        server.arg(format!("--port={port}")).arg(format!("--ncxserver-sockname={home}/socket"));
        let has_rights = !options.iter().any(|it| it.starts_with("--access-control"));
        server
            .args(has_rights.then_some("--access-control=off"))
            .args(options)
            .env("HOME", &path)
            .current_dir(&path);
        let mut server = server.stdout(log).kill_on_drop(true).spawn().unwrap();
        let listens = || path.join("socket").exists();
        let has_started =
            comes_true(PATIENCE, async || listens() || server.try_wait().unwrap().is_some()).await;
        assert!(has_started && listens(), "{}", fs::read_to_string(path.join("log")).unwrap());
        sshd::configure(
            &path,
            &format!("exec /usr/sbin/netconf-subsystem --ncxserver-sockname={port}@{home}/socket"),
        );
        sshd::make_key(&path, "client");
        let [host_key, key] = ["host.pub", "client"].map(|it| fs::read_to_string(path.join(it)).unwrap());
        let switch = format!("{{ address = '127.0.0.1:{port}', host_key = '{}' }}", host_key.trim());
        let ports = build(&format!("user = 'ha'\nsecrets.key = 's'\nswitches = [{switch}]"), &key).unwrap();
        let mut sshd = JoinSet::new();
        sshd.spawn(async move { sshd::serve(listener, &path).await });
        Netconfd { ports, port, _sshd: sshd, _server: server, directory }
    }

    /// The values of a leaf in the saved configuration.
    fn saved(&self, interface: &str, leaf: &str) -> Vec<String> {
        let text = fs::read_to_string(self.directory.path().join("startup.xml")).unwrap();
        let document = roxmltree::Document::parse(&text).unwrap();
        let name = document
            .descendants()
            .find(|it| it.has_tag_name("name") && it.text() == Some(interface))
            .unwrap();
        let leaves = name.ancestors().find(|it| it.has_tag_name("interface")).unwrap().descendants();
        leaves.filter(|it| it.has_tag_name(leaf)).map(|it| it.text().unwrap().trim().to_owned()).collect()
    }

    /// Opens a session of this user, which sends one operation and then stays silent.
    async fn session(&self, user: &str, operation: &str) -> Child {
        let mut session = Command::new("/bin/bash");
        session.arg(self.directory.path().join("subsystem")).env("USER", user);
        session.env("SSH_CONNECTION", format!("127.0.0.1 1 127.0.0.1 {}", self.port));
        let mut session =
            session.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let base = "xmlns='urn:ietf:params:xml:ns:netconf:base:1.0'";
        let capability = "<capability>urn:ietf:params:netconf:base:1.0</capability>";
        let hello = format!("<hello {base}><capabilities>{capability}</capabilities></hello>]]>]]>");
        let (input, output) = (session.stdin.as_mut().unwrap(), session.stdout.as_mut().unwrap());
        let (mut read, deadline) = (vec![], Instant::now() + PATIENCE);
        let mut read_until = async |text: &str| {
            while !String::from_utf8_lossy(&read).contains(text) {
                assert_ne!(timeout_at(deadline, output.read_buf(&mut read)).await.unwrap().unwrap(), 0);
            }
        };
        read_until("]]>]]>").await;
        input.write_all(hello.as_bytes()).await.unwrap();
        // It would not answer a request that it reads together with the hello.
        let active = format!("for {user}@127.0.0.1 now active");
        let is_active =
            async || fs::read_to_string(self.directory.path().join("log")).unwrap().contains(&active);
        assert!(comes_true(PATIENCE, is_active).await, "netconfd has not read the hello");
        input
            .write_all(format!("<rpc {base} message-id='1'>{operation}</rpc>]]>]]>").as_bytes())
            .await
            .unwrap();
        read_until("<ok/>").await;
        session
    }
}

#[track_caller]
fn assert_asked(outcome: &Outcome) {
    assert!(
        matches!(outcome, Outcome::Done(Confirmation::Asked(it)) if it.contains("does not report")),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn the_real_models_accept_every_change_in_both_datastores_and_framings() {
    for options in
        [["--target=running", "--protocols=netconf1.1"], ["--target=candidate", "--protocols=netconf1.0"]]
    {
        let switch = Netconfd::start(&[&options[..], &["--with-startup=true"]].concat()).await;
        let ports = &switch.ports;
        assert!(matches!(check(ports, "e9").await, Finding::Absent(_)));
        assert!(matches!(check(ports, "e2").await, Finding::Absent(_)));
        for (port, link) in [("e1", "e1"), ("Po1", "e2")] {
            let finding = check(ports, port).await;
            assert!(format!("{finding:?}").contains("does not report"), "{finding:?}");
            done(run(ports, open(port, 10, &[20, 30]), 5).await);
            let finding = check(ports, port).await;
            assert!(matches!(&finding, Finding::Unprovable(why) if !why.contains("untested")), "{finding:?}");
            done(run(ports, open(port, 11, &[40]), 6).await);
            assert_eq!(switch.saved(port, "trunk-vlans"), ["11", "40"]);
            assert_asked(&run(ports, close(port), 7).await);
            assert_eq!(
                [switch.saved(port, "enabled"), switch.saved(link, "enabled")],
                [["false"], ["false"]]
            );
            let too_old = Refusal::TokenTooOld { ours: LogIndex(6), newest: LogIndex(7) };
            assert_eq!(run(ports, open(port, 11, &[40]), 6).await, Outcome::Refused(too_old));
            done(run(ports, open(port, 12, &[]), 8).await);
            assert_eq!(switch.saved(port, "access-vlan"), ["12"]);
            assert!(
                switch.saved(port, "trunk-vlans").is_empty() && switch.saved(link, "enabled") != ["false"]
            );
        }
        assert_eq!(switch.saved("e1", "description"), ["n1 & more [ha:8]"]);
    }
}

#[tokio::test]
async fn an_operators_lock_is_respected_and_a_former_leaders_is_ended() {
    for (user, is_ended) in [("operator", false), ("ha", true)] {
        let switch = Netconfd::start(&["--target=candidate"]).await;
        let _holder = switch.session(user, "<lock><target><candidate/></target></lock>").await;
        match run(&switch.ports, close("e1"), 7).await {
            Outcome::Refused(Refusal::DeviceRefused(why)) if !is_ended => {
                assert!(why.contains("lock-denied"), "{why}");
            }
            outcome if is_ended => assert_asked(&outcome),
            outcome => panic!("{outcome:?}"),
        }
    }
}

/// A lease that ends after this many checks.
struct Lease(AtomicUsize);

impl Permit for Lease {
    fn check(&self) -> Result<(), Refusal> {
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map(drop).map_err(|_| Refusal::LeaseEnded)
    }

    fn token(&self) -> LogIndex {
        LogIndex(7)
    }
}

#[tokio::test]
async fn an_edit_whose_lease_ends_before_the_commit_is_never_committed() {
    let switch = Netconfd::start(&["--target=candidate", "--with-startup=true"]).await;
    // The checks are at the start, and before discard-changes, edit-config and commit.
    let lease = Lease(AtomicUsize::new(3));
    let outcome =
        carry_out(&switch.ports, &effect(close("e1"), 7), None, &lease, Instant::now() + PATIENCE).await;
    assert_eq!(outcome, Outcome::Refused(Refusal::LeaseEnded));
    assert_asked(&run(&switch.ports, close("Po1"), 8).await);
    assert_eq!(switch.saved("e1", "description"), ["n1 & more"]);
}

#[tokio::test]
async fn the_check_leaves_an_operators_uncommitted_changes_alone() {
    let switch = Netconfd::start(&["--target=candidate", "--with-startup=true"]).await;
    let finding = check(&switch.ports, "e1").await;
    assert!(matches!(&finding, Finding::Unprovable(why) if !why.contains("untested")), "{finding:?}");

    let edit = "<edit-config><target><candidate/></target><config><interfaces xmlns='http://openconfig.net/yang/interfaces'>\
        <interface><name>Po1</name><config><description>pending</description></config></interface></interfaces></config></edit-config>";
    let _editing = switch.session("ann", edit).await;
    let finding = check(&switch.ports, "e1").await;
    assert!(matches!(&finding, Finding::Inconclusive(why) if why.contains("no lock")), "{finding:?}");

    switch.session("ben", "<commit/>").await;
    switch
        .session("cy", "<copy-config><target><startup/></target><source><running/></source></copy-config>")
        .await;
    assert_eq!(switch.saved("Po1", "description"), ["pending"]);
    assert_eq!(switch.saved("e1", "description"), ["n1 & more"]);
}

#[tokio::test]
async fn an_account_that_may_only_read_is_found_beforehand() {
    for target in ["--target=running", "--target=candidate"] {
        let switch = Netconfd::start(&[target, "--access-control=enforcing"]).await;
        let finding = check(&switch.ports, "e1").await;
        assert!(matches!(&finding, Finding::Absent(why) if why.contains("may not change")), "{finding:?}");
    }
}
