//! The `ovsdb` provider against the real Open vSwitch: `ovsdb-server` and `ovs-vswitchd` (userspace datapath), over TCP and TLS.

use crate::{AlwaysPermit, PATIENCE, backend_with_secret, done};
use provisioning::{Backend, ClusterContext, carry_out, check};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use test_support::own_address;
use tokio::time::Instant;
use vocabulary::{
    Action, Check, Confirmation, Effect, Finding, LogIndex, Outcome, OvsdbTls, PlanId, ProviderKind, Refusal,
    Sealed, SwitchPort,
};

const PARK: u16 = 4000;

/// A switch of our own: database and daemon end with it.
pub(super) struct Switch {
    directory: TempDir,
    children: Vec<Child>,
    tcp: SocketAddr,
    ssl: SocketAddr,
}

impl Switch {
    /// A switch `sw0` with the ports `p1`, `p2` and the LAG `lag1` of two links.
    pub(super) fn start() -> Switch {
        Switch::start_with(false)
    }

    /// Keys take seconds to make.
    fn start_with(has_keys: bool) -> Switch {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        if has_keys {
            make_keys(directory.path());
        }
        run("ovsdb-tool", &["create", &path("conf.db"), "/usr/share/openvswitch/vswitch.ovsschema"]);
        let (tcp, ssl) = (own_address(), own_address());
        let server = spawn(
            &directory,
            "ovsdb-server",
            &[
                &path("conf.db"),
                &format!("--remote=punix:{}", path("db.sock")),
                &format!("--remote=ptcp:{}:{}", tcp.port(), tcp.ip()),
                &format!("--remote=pssl:{}:{}", ssl.port(), ssl.ip()),
                &format!("--private-key={}", path("switch-privkey.pem")),
                &format!("--certificate={}", path("switch-cert.pem")),
                &format!("--ca-cert={}", path("pki/switchca/cacert.pem")),
                &format!("--unixctl={}", path("db.ctl")),
            ],
        );
        let mut switch = Switch { directory, children: vec![server], tcp, ssl };
        switch.wait_for(&switch.directory.path().join("db.sock"));
        switch.vsctl(&["--no-wait", "init"]);
        let database = format!("unix:{}", switch.path("db.sock"));
        let unixctl = format!("--unixctl={}", switch.path("vs.ctl"));
        let daemon = spawn(
            &switch.directory,
            "ovs-vswitchd",
            &[&database, &unixctl, "--disable-system", "--enable-dummy"],
        );
        switch.children.push(daemon);
        // Dummy ports are switched like any others, and need no device of the host.
        let mut words = vec!["add-br", "sw0", "--", "set", "bridge", "sw0", "datapath_type=dummy"];
        words.extend("-- add-port sw0 p1 -- add-port sw0 p2 -- add-bond sw0 lag1 l1 l2".split(' '));
        for link in ["p1", "p2", "l1", "l2"] {
            words.extend(["--", "set", "interface", link, "type=dummy"]);
        }
        words.extend(["--", "set", "port", "p1", "external_ids:owner=somebody"]);
        // Without --no-wait it returns once the switch has taken the change over.
        switch.vsctl(&words);
        switch.listen("ptcp", tcp, &[]);
        switch
    }

    /// Has the bridge listen for OpenFlow on the host of this database address, beside other controllers.
    fn listen(&self, method: &str, database: SocketAddr, others: &[&str]) {
        let listener = format!("{method}:6653:{}", database.ip());
        self.vsctl(&[&["set-controller", "sw0", &listener], others].concat());
    }

    fn ofctl(&self, verb: &str, words: &[&str]) {
        run("ovs-ofctl", &[&[verb, &format!("unix:{}", self.path("sw0.mgmt"))], words].concat());
    }

    /// Whether a frame from this link leaves the switch anywhere, by its own tracing.
    pub(super) fn forwards(&self, link: &str) -> bool {
        let flow = format!("in_port={link},dl_src=02:00:00:00:00:01,dl_dst=02:00:00:00:00:02");
        let trace = run("ovs-appctl", &["-t", &self.path("vs.ctl"), "ofproto/trace", "sw0", &flow]).stdout;
        !String::from_utf8(trace).unwrap().split_once("Datapath actions: ").unwrap().1.starts_with("drop")
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(super) fn vsctl(&self, words: &[&str]) -> String {
        let database = format!("--db=unix:{}", self.path("db.sock"));
        let words: Vec<&str> = ["--timeout=50", &database].into_iter().chain(words.iter().copied()).collect();
        String::from_utf8(run("ovs-vsctl", &words).stdout).unwrap()
    }

    /// What the switch's own tool says of a port.
    fn port(&self, port: &str) -> String {
        let words = ["get", "port", port, "tag", "vlan_mode", "protected", "external_ids"];
        self.vsctl(&words).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Whether the switch takes a packet of this VLAN (0: without a tag) from the node at `p2`, by its own tracing.
    fn passes(&self, vlan: u16) -> bool {
        let tag = if vlan == 0 { String::new() } else { format!(",dl_vlan={vlan}") };
        let flow = format!("in_port=p2,dl_src=02:00:00:00:00:01,dl_dst=02:00:00:00:00:02{tag}");
        let words = ["-t", &self.path("vs.ctl"), "ofproto/trace", "sw0", &flow];
        let trace = String::from_utf8(run("ovs-appctl", &words).stdout).unwrap();
        assert!(trace.contains("bridge(\"sw0\")"), "{trace}");
        !trace.contains("Datapath actions: drop")
    }

    fn wait_for(&self, path: &Path) {
        let end = std::time::Instant::now() + PATIENCE;
        while !path.exists() {
            assert!(std::time::Instant::now() < end, "{} did not come", path.display());
            std::thread::yield_now();
        }
    }

    fn plain(&self) -> Backend {
        let kind = ProviderKind::Ovsdb { url: format!("tcp://{}", self.tcp), park_vlan: PARK, tls: None };
        backend_with_secret(&kind, b"", ClusterContext::placeholder()).unwrap()
    }

    /// Over TLS, trusting the authority in this file.
    fn encrypted(&self, ca: &str) -> Backend {
        let read = |name: &str| fs::read_to_string(self.directory.path().join(name)).unwrap();
        let key = read("ours-privkey.pem");
        let tls = OvsdbTls { ca: read(ca), certificate: read("ours-cert.pem"), key: Sealed(String::new()) };
        let kind =
            ProviderKind::Ovsdb { url: format!("ssl://{}", self.ssl), park_vlan: PARK, tls: Some(tls) };
        backend_with_secret(&kind, key.as_bytes(), ClusterContext::placeholder()).unwrap()
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        for child in &mut self.children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}

/// Keys as an operator makes them: with `ovs-pki`.
fn make_keys(directory: &Path) {
    let pki = directory.join("pki").display().to_string();
    let log = directory.join("pki.log").display().to_string();
    let make = |words: &[&str]| {
        let (dir, log) = (format!("--dir={pki}"), format!("--log={log}"));
        let words: Vec<&str> =
            [dir.as_str(), log.as_str()].into_iter().chain(words.iter().copied()).collect();
        let made = Command::new("ovs-pki").args(&words).current_dir(directory).output().unwrap();
        assert!(made.status.success(), "ovs-pki {words:?}: {made:?}");
    };
    make(&["init"]);
    make(&["req+sign", "switch", "switch"]);
    make(&["req+sign", "ours", "switch"]);
}

fn spawn(directory: &TempDir, program: &str, words: &[&str]) -> Child {
    let log = format!("--log-file={}", directory.path().join(format!("{program}.log")).display());
    Command::new(program)
        .args(words)
        .arg(log)
        .env("OVS_RUNDIR", directory.path())
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap_or_else(|error| panic!("{program}: {error}; `make tools` installs it"))
}

fn run(program: &str, words: &[&str]) -> Output {
    let output = Command::new(program).args(words).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}; `make tools` installs it"));
    assert!(output.status.success(), "{program} {words:?}: {output:?}");
    output
}

pub(super) fn close(port: &str) -> Action {
    Action::ClosePort { node: "n1".parse().unwrap(), provider: "sw".parse().unwrap(), port: port.to_owned() }
}

pub(super) fn open(port: &str, vlan: u16) -> Action {
    let (node, provider) = ("n2".parse().unwrap(), "sw".parse().unwrap());
    Action::OpenPort { node, provider, port: port.to_owned(), vlan, tagged: BTreeSet::new(), mac: None }
}

async fn carry(backend: &Backend, action: &Action, token: u64) -> Outcome {
    let effect = Effect { token: LogIndex(token), plan: Some(PlanId(1)), action: action.clone() };
    carry_out(backend, &effect, None, &AlwaysPermit, Instant::now() + PATIENCE).await
}

#[tokio::test]
async fn ports_are_parked_and_opened_and_the_switch_says_so_itself() {
    let switch = Switch::start();
    let backend = switch.plain();
    let parked = done(carry(&backend, &close("p1"), 7).await);
    assert!(parked.starts_with("vlan 4000, isolated, link p1"), "{parked}");
    assert_eq!(switch.port("p1"), "4000 access true {ha-openflow=used, ha-token=\"7\", owner=somebody}");
    assert_eq!(done(carry(&backend, &close("p1"), 7).await), parked, "again changes nothing");
    let opened = done(carry(&backend, &open("p2", 100), 8).await);
    assert!(opened.starts_with("vlan 100, link p2"), "{opened}");
    assert_eq!(switch.port("p2"), "100 access false {ha-token=\"8\"}");
    // A leader that was replaced comes late.
    let late = carry(&backend, &open("p1", 100), 6).await;
    assert_eq!(late, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(6), newest: LogIndex(7) }));
    let reading = done(carry(&backend, &close("lag1"), 9).await);
    assert!(reading.contains("link l1") && reading.contains("link l2"), "a LAG moves as one: {reading}");
    let missing = carry(&backend, &close("p9"), 9).await;
    assert_eq!(missing, Outcome::Refused(Refusal::NotConfigured("the switch has no port p9".to_owned())));
}

/// Several networks on one port.
#[tokio::test]
async fn a_port_passes_its_tagged_networks_and_no_other() {
    let switch = Switch::start();
    let backend = switch.plain();
    let trunk = |tagged: &[u16]| {
        let (node, provider) = ("n2".parse().unwrap(), "sw".parse().unwrap());
        let tagged = tagged.iter().copied().collect();
        Action::OpenPort { node, provider, port: "p2".to_owned(), vlan: 100, tagged, mac: None }
    };
    let opened = done(carry(&backend, &trunk(&[200, 300]), 7).await);
    assert!(opened.starts_with("vlan 100 +200 +300, native-untagged, link p2"), "{opened}");
    assert_eq!(done(carry(&backend, &trunk(&[200, 300]), 7).await), opened, "again changes nothing");
    assert_eq!([0, 100, 200, 300, 400].map(|vlan| switch.passes(vlan)), [true, true, true, true, false]);
    let fewer = done(carry(&backend, &trunk(&[300]), 9).await);
    assert!(fewer.starts_with("vlan 100 +300, native-untagged"), "{fewer}");
    assert_eq!([0, 200, 300].map(|vlan| switch.passes(vlan)), [true, false, true]);
    let none = done(carry(&backend, &trunk(&[]), 10).await);
    assert!(none.starts_with("vlan 100, link p2"), "{none}");
    assert_eq!([0, 200, 300].map(|vlan| switch.passes(vlan)), [true, false, false]);
    done(carry(&backend, &trunk(&[200]), 11).await);
    let parked = done(carry(&backend, &close("p2"), 12).await);
    assert!(parked.starts_with("vlan 4000, isolated"), "{parked}");
    assert_eq!([200, 300].map(|vlan| switch.passes(vlan)), [false, false]);
    let refused = carry(&backend, &trunk(&[PARK]), 13).await;
    assert!(
        matches!(&refused, Outcome::Refused(Refusal::NotConfigured(why)) if why.contains("park VLAN")),
        "{refused:?}"
    );
}

#[tokio::test]
async fn over_tls_only_the_right_authority_will_do() {
    let switch = Switch::start_with(true);
    let [key, certificate, ca] =
        ["switch-privkey.pem", "switch-cert.pem", "pki/switchca/cacert.pem"].map(|it| switch.path(it));
    switch.vsctl(&["set-ssl", &key, &certificate, &ca]);
    switch.listen("pssl", switch.ssl, &[]);
    let reading = done(carry(&switch.encrypted("pki/switchca/cacert.pem"), &close("p1"), 7).await);
    assert!(reading.starts_with("vlan 4000"), "{reading}");
    let wrong = carry(&switch.encrypted("pki/controllerca/cacert.pem"), &close("p2"), 8).await;
    let Outcome::Refused(Refusal::Unreachable(why)) = wrong else { panic!("{wrong:?}") };
    assert!(why.contains("certificate"), "{why}");
    assert_eq!(switch.port("p2"), "[] [] false {}");
}

#[tokio::test]
async fn a_switch_whose_daemon_is_dead_has_closed_nothing() {
    let mut switch = Switch::start();
    let mut daemon = switch.children.pop().unwrap();
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    let effect = Effect { token: LogIndex(7), plan: Some(PlanId(1)), action: close("p1") };
    let deadline = Instant::now() + Duration::from_secs(1);
    let outcome = carry_out(&switch.plain(), &effect, None, &AlwaysPermit, deadline).await;
    let Outcome::Unknown(why) = outcome else { panic!("{outcome:?}") };
    assert!(why.to_string().contains("not yet applied by the switch"), "{why}");
    assert!(matches!(found(&switch, "p2").await, Finding::Inconclusive(why) if why.contains("ovs-vswitchd")));
}

#[tokio::test]
async fn the_check_changes_nothing_and_finds_a_database_that_is_read_only() {
    let switch = Switch::start();
    let before = switch.port("p1");
    assert_eq!(found(&switch, "p1").await, Finding::Fine);
    assert_eq!(switch.port("p1"), before);
    assert!(switch.forwards("p1"));

    let (control, active) = (switch.path("db.ctl"), format!("unix:{}", switch.path("active.sock")));
    run("ovs-appctl", &["-t", &control, "ovsdb-server/set-active-ovsdb-server", &active]);
    run("ovs-appctl", &["-t", &control, "ovsdb-server/connect-active-ovsdb-server"]);
    let finding = found(&switch, "p1").await;
    assert!(matches!(&finding, Finding::Absent(why) if why.contains("read only")), "{finding:?}");
}

async fn found(switch: &Switch, port: &str) -> Finding {
    let port = SwitchPort { provider: "sw".parse().unwrap(), port: port.to_owned() };
    check(&switch.plain(), &Check::Port(port), Instant::now() + PATIENCE).await
}

/// The port is unprovable for this reason, beforehand and when it is closed.
async fn only_asked(switch: &Switch, port: &str, why: &str) {
    let finding = found(switch, port).await;
    assert!(matches!(&finding, Finding::Unprovable(it) if it.contains(why)), "{finding:?}");
    let outcome = carry(&switch.plain(), &close(port), 7).await;
    assert!(matches!(&outcome, Outcome::Done(Confirmation::Asked(it)) if it.contains(why)), "{outcome:?}");
}

#[tokio::test]
async fn neither_a_flow_nor_a_trunk_passes_a_port_that_reads_closed() {
    let switch = Switch::start();
    let backend = switch.plain();
    assert_eq!(found(&switch, "p1").await, Finding::Fine);
    done(carry(&backend, &close("p1"), 7).await);
    assert!(!switch.forwards("p1"), "p2 carries every VLAN");
    for (from, to) in [("p1", "p2"), ("p2", "p1"), ("l1", "p2"), ("l2", "p2")] {
        switch.ofctl("add-flow", &[&format!("priority=100,in_port={from},actions=output:{to}")]);
    }
    assert_eq!(["p1", "p2", "l1", "l2"].map(|link| switch.forwards(link)), [false, false, true, true]);
    done(carry(&backend, &close("lag1"), 8).await);
    assert_eq!(["p1", "l1", "l2"].map(|link| switch.forwards(link)), [false; 3]);
    // The database still says closed.
    switch.ofctl("mod-port", &["p1", "receive"]);
    assert!(switch.forwards("p1"));
    done(carry(&backend, &close("p1"), 7).await);
    assert!(!switch.forwards("p1"));
    done(carry(&backend, &open("p1", 100), 9).await);
    assert!(switch.forwards("p1") && switch.forwards("p2"));
}

#[tokio::test]
async fn without_openflow_a_parked_port_is_no_proof_and_a_blocked_one_is_not_opened() {
    let switch = Switch::start();
    let backend = switch.plain();
    done(carry(&backend, &close("lag1"), 5).await);
    switch.vsctl(&["set", "bridge", "sw0", "protocols=OpenFlow10"]);
    only_asked(&switch, "p1", "does not support OpenFlow 1.3").await;
    switch.vsctl(&["del-controller", "sw0"]);
    only_asked(&switch, "p1", "ovs-vsctl set-controller sw0 ptcp:6653:127.").await;
    assert!(switch.forwards("p1"), "p2 carries the park VLAN");
    done(carry(&backend, &open("p1", 100), 8).await);
    assert!(matches!(found(&switch, "lag1").await, Finding::Faulty(_)));
    assert!(matches!(
        carry(&backend, &open("lag1", 100), 9).await,
        Outcome::Refused(Refusal::Unreachable(_))
    ));
}

#[tokio::test]
async fn a_block_that_a_controller_or_a_missing_link_could_undo_is_no_proof() {
    let switch = Switch::start();
    switch.vsctl(&["set", "interface", "l2", "type=missing"]);
    only_asked(&switch, "lag1", "has no device").await;
    switch.listen("ptcp", switch.tcp, &[&format!("unix:{}", switch.path("controller"))]);
    switch.ofctl("add-flow", &["priority=100,in_port=p1,actions=output:p2"]);
    assert!(switch.forwards("p1"));
    only_asked(&switch, "p1", "has a controller").await;
    assert!(!switch.forwards("p1"), "it is blocked all the same");
    switch.listen("ptcp", switch.tcp, &[]);
    switch.vsctl(&["set-fail-mode", "sw0", "secure"]);
    only_asked(&switch, "p2", "fail_mode=secure").await;
}
