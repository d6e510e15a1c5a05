//! Rows of the contract for the database of Open vSwitch.

use super::*;

/// The two ports of a switch, and the words that its database has for them.
fn switch_actions() -> impl Iterator<Item = Action> {
    cases().into_iter().filter(|(face, _)| *face == DeviceKind::Ovsdb).map(|(_, action)| action)
}

#[tokio::test]
async fn what_the_switch_has_not_taken_over_is_not_there() {
    for action in switch_actions() {
        let device = Device::start(DeviceKind::Ovsdb, Script::NeverApply).await;
        let outcome = in_vain(&device, &action).await;
        let Outcome::Unknown(UnknownReason::NotSeen { last, .. }) = &outcome else { panic!("{outcome:?}") };
        assert!(last.ends_with("not yet applied by the switch"), "{last}");
    }
}

#[tokio::test]
async fn a_row_that_somebody_else_changed_meanwhile_is_left_alone() {
    for action in switch_actions() {
        let device = Device::start(DeviceKind::Ovsdb, Script::ChangedMeanwhile).await;
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::DeviceRefused(_))), "{outcome:?}");
    }
}

#[tokio::test]
async fn a_switch_is_asked_beforehand_for_its_ports_only() {
    let device = Device::start(DeviceKind::Ovsdb, Script::Obey).await;
    let [port, volume, image, snapshot, backup] = checks();
    assert_eq!(found(&device, &port, PATIENCE).await, Finding::Fine);
    let gone = SwitchPort { provider: "sw".parse().unwrap(), port: "sw1/9".to_owned() };
    let absent = Finding::Absent("the switch has no port sw1/9".to_owned());
    assert_eq!(found(&device, &Check::Port(gone), PATIENCE).await, absent);
    for asked in [volume, image, snapshot, backup] {
        assert!(matches!(found(&device, &asked, PATIENCE).await, Finding::Absent(_)), "{asked}");
    }
    let finding = found(&Device::gone(DeviceKind::Ovsdb), &port, PATIENCE).await;
    assert!(matches!(finding, Finding::Inconclusive(_)), "{finding:?}");
}

#[tokio::test]
async fn a_port_that_is_not_there_is_named() {
    let port = "sw1/9".to_owned();
    let close = Action::ClosePort { node: "n1".parse().unwrap(), provider: "sw".parse().unwrap(), port };
    let device = Device::start(DeviceKind::Ovsdb, Script::Obey).await;
    let missing = Refusal::NotConfigured("the switch has no port sw1/9".to_owned());
    assert_eq!(run(&device, &close, 7, &AlwaysPermit, PATIENCE).await, Outcome::Refused(missing));
}

#[tokio::test]
async fn an_answer_without_an_end_is_not_kept() {
    for action in switch_actions() {
        let device = Device::start(DeviceKind::Ovsdb, Script::Flood).await;
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        assert!(
            matches!(&outcome, Outcome::Refused(Refusal::Unreachable(why)) if why.contains("longer than")),
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn nothing_is_opened_into_the_park_vlan_and_keys_are_never_shown() {
    let kind = ProviderKind::Ovsdb { url: "tcp://127.0.0.1:1".to_owned(), park_vlan: 100, tls: None };
    let backend = backend_with_secret(&kind, b"sesame", ClusterContext::placeholder()).unwrap();
    assert!(!format!("{backend:?}").contains("sesame"));
    let open = actions().remove(3);
    let outcome =
        carry_out(&backend, &effect(&open, 7), None, &AlwaysPermit, Instant::now() + PATIENCE).await;
    let Outcome::Refused(Refusal::NotConfigured(why)) = outcome else { panic!("{outcome:?}") };
    assert!(why.contains("park VLAN"), "{why}");
    for url in ["", "127.0.0.1:6640", "http://127.0.0.1:6640", "tcp://127.0.0.1", "ssl://127.0.0.1:6640"] {
        let kind = ProviderKind::Ovsdb { url: url.to_owned(), park_vlan: 100, tls: None };
        assert!(backend_with_secret(&kind, b"", ClusterContext::placeholder()).is_err(), "{url}");
    }
}
