//! The provider `netconf` through OpenSSH's client and server: its settings, logins and sessions.

mod data_plane;
mod netconfd;
mod systems;

use crate::device::netconf::model::Model;
use crate::device::netconf::{entry, kind_with, sshd, start};
use crate::device::{Device, Script};
use crate::{AlwaysPermit, PATIENCE, backend_with_secret, done};
use provisioning::{Backend, ClusterContext, carry_out};
use tokio::time::Instant;
use vocabulary::*;

/// A provider that logs in with the password.
fn provider(switches: &[&Device], lines: &str) -> Backend {
    let switches = Vec::from_iter(switches.iter().map(|it| entry(it))).join(", ");
    build(&format!("user = 'ha'\nsecrets.password = 's'\nswitches = [{switches}]\n{lines}"), sshd::PASSWORD)
        .unwrap()
}

fn build(lines: &str, secret: &str) -> Result<Backend, provisioning::ProviderError> {
    backend_with_secret(&kind_with(lines), secret.as_bytes(), ClusterContext::placeholder())
}

fn close(port: &str) -> Action {
    Action::ClosePort { node: "n1".parse().unwrap(), provider: "sw".parse().unwrap(), port: port.to_owned() }
}

fn open(port: &str, vlan: u16, tagged: &[u16]) -> Action {
    let (node, provider) = ("n1".parse().unwrap(), "sw".parse().unwrap());
    Action::OpenPort {
        node,
        provider,
        port: port.to_owned(),
        vlan,
        tagged: tagged.iter().copied().collect(),
        mac: None,
    }
}

fn effect(action: Action, token: u64) -> Effect {
    Effect { token: LogIndex(token), plan: None, action }
}

async fn run(ports: &Backend, action: Action, token: u64) -> Outcome {
    carry_out(ports, &effect(action, token), None, &AlwaysPermit, Instant::now() + PATIENCE).await
}

async fn check(ports: &Backend, port: &str) -> Finding {
    let check = Check::Port(SwitchPort { provider: "sw".parse().unwrap(), port: port.to_owned() });
    provisioning::check(ports, &check, Instant::now() + PATIENCE).await
}

/// `e1` is a port of its own, `Po1` a bond of `e2` and `e3`. All are open in VLAN 10.
fn model() -> Model {
    let mut model = Model::default();
    for (name, bond) in [("e1", None), ("Po1", None), ("e2", Some("Po1")), ("e3", Some("Po1"))] {
        model.add(name, true, 10, bond);
    }
    model
}

#[test]
fn unusable_settings_are_named_and_secrets_are_not_shown() {
    let switch = "{ address = 'sw1:830', host_key = 'ssh-ed25519 AAAA' }";
    let good = format!("user = 'ha'\nsecrets.password = 's'\nswitches = [{switch}]");
    assert!(!format!("{:?}", build(&good, "sesame").unwrap()).contains("sesame"));
    assert_eq!(provisioning::addresses(&kind_with(&good)), ["sw1:830"]);
    for (old, new, named) in [
        (", host_key = 'ssh-ed25519 AAAA'", "", "host_key"),
        ("ssh-ed25519 AAAA", "SHA256:abc", "host_key"),
        ("'ssh-ed25519 AAAA'", "\"ssh-ed25519 AAAA\\n* ssh-rsa AAAA\"", "host_key"),
        (":830", "", "HOST:PORT"),
        ("'ha'", "'-oX'", "user"),
        (switch, "", "one switch"),
        (switch, &format!("{switch}, {switch}"), "one switch"),
        ("secrets.password = 's'", "", "either"),
        ("secrets.password", "secrets.key", "private key"),
        ("user", "vlans = [4095]\nuser", "4094"),
        ("user", "park_vlan = 1\nuser", "park_vlan"),
    ] {
        let error = build(&good.replace(old, new), "sesame").unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("sesame"), "{new}: {error}");
    }
}

#[tokio::test]
async fn only_the_pinned_host_key_and_the_right_secret_give_a_session() {
    let ((device, switch), (other, _)) =
        (start(model(), Script::Obey).await, start(model(), Script::Obey).await);
    let private_key = |device: &Device| {
        sshd::make_key(&device.programs(), "client");
        std::fs::read_to_string(device.programs().join("client")).unwrap()
    };
    let (key, wrong_key) = (private_key(&device), private_key(&other));
    let (pinned, mispinned) = (entry(&device), entry(&other).replace(&other.url(), &device.url()));
    let login = |entry: &str, name: &str, secret: &str| {
        build(&format!("user = 'ha'\nsecrets.{name} = 's'\nswitches = [{entry}]"), secret).unwrap()
    };
    for (ports, named) in [
        (login(&mispinned, "password", sshd::PASSWORD), "host_key"),
        (login(&mispinned, "key", &key), "host_key"),
        (login(&pinned, "password", "wrong"), "refused the login"),
        (login(&pinned, "key", &wrong_key), "refused the login"),
    ] {
        let outcome = run(&ports, close("e1"), 7).await;
        assert!(
            matches!(&outcome, Outcome::Refused(Refusal::NotAdmitted(why)) if why.contains(named)),
            "{outcome:?}"
        );
    }
    assert_eq!(switch.lock().unwrap().logins, 0);
    done(run(&login(&pinned, "key", key.trim()), close("e1"), 7).await);
}

#[tokio::test]
async fn calls_share_one_session_and_replace_it_when_the_switch_ends_it() {
    let (device, switch) = start(model(), Script::Obey).await;
    let ports = provider(&[&device], "");
    let (first, second) = tokio::join!(run(&ports, close("e1"), 7), run(&ports, close("Po1"), 7));
    assert_eq!(done(first), "e1 disabled (admin DOWN, oper DOWN)");
    assert!(done(second).ends_with("e3 disabled (admin DOWN, oper DOWN)"));
    assert_eq!(switch.lock().unwrap().logins, 1);
    switch.lock().unwrap().drops_session = true;
    done(run(&ports, open("e1", 10, &[]), 8).await);
    assert_eq!(switch.lock().unwrap().logins, 2);
}

#[tokio::test]
async fn a_server_that_answers_the_first_request_only_after_a_second_is_usable() {
    let (device, switch) = start(model(), Script::Obey).await;
    switch.lock().unwrap().delays_reply = true;
    done(run(&provider(&[&device], ""), close("e1"), 7).await);
    assert_eq!((switch.lock().unwrap().logins, device.changes()), (1, 1));
}

#[tokio::test]
async fn what_would_fail_is_found_beforehand_and_not_sent() {
    let mut model = model();
    model.add("Po2", true, 10, None);
    let (device, _) = start(model, Script::Obey).await;
    let ports = provider(&[&device], "vlans = [10, 20]");
    assert_eq!([check(&ports, "e1").await, check(&ports, "Po1").await], [Finding::Fine, Finding::Fine]);
    for absent in ["e9", "", "</name>]]>]]>", "e1\0"] {
        assert!(matches!(check(&ports, absent).await, Finding::Absent(_)), "{absent:?}");
    }
    assert!(matches!(check(&ports, "e2").await, Finding::Absent(why) if why.contains("list Po1")));
    assert!(matches!(check(&ports, "Po2").await, Finding::Unprovable(why) if why.contains("no members")));
    let finding = check(&provider(&[&device], "vlans = [10, 30]"), "e1").await;
    assert!(matches!(finding, Finding::Absent(why) if why.contains("VLAN 30")));
    let finding = check(&provider(&[&device], "datastore = 'candidate'"), "e1").await;
    assert!(matches!(finding, Finding::Absent(why) if why.contains("datastore")));
    for action in [open("e1", 10, &[30]), open("e2", 10, &[]), close("e9")] {
        let outcome = run(&ports, action, 7).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::NotConfigured(_))), "{outcome:?}");
    }
    assert_eq!(device.changes(), 0);
    // The node keeps the bond's other link.
    assert!(matches!(run(&ports, close("e2"), 7).await, Outcome::Done(Confirmation::Asked(_))));
}

#[tokio::test]
async fn the_operators_description_stays_and_gets_a_token_only_if_there_is_room() {
    let (device, switch) = start(model(), Script::Obey).await;
    let ports = provider(&[&device], "");
    let long = "x".repeat(70);
    for (before, after) in [("rack <3> & n1", "rack <3> & n1 [ha:8]"), (&long, &long)] {
        switch.lock().unwrap().model.interfaces.get_mut("e1").unwrap().config.description = before.to_owned();
        done(run(&ports, close("e1"), 7).await);
        done(run(&ports, open("e1", 10, &[]), 8).await);
        assert_eq!(switch.lock().unwrap().model.interfaces["e1"].config.description, after);
    }
}
