//! The provider `agent` with Debian's `fence_ifmib` against `snmpd`.

use crate::{AlwaysPermit, PATIENCE, backend_with_secret, done};
use provisioning::{Backend, ClusterContext};
use test_support::snmpd::{PORT, READ_WRITE, Snmpd};
use tokio::time::Instant;
use vocabulary::*;

fn ports(snmpd: &Snmpd, vlan: &str) -> Backend {
    let text = format!(
        "name = 'sw'\nkind = 'agent'\nagent = 'fence_ifmib'\nparameters = {{ {} }}\nsecrets.community = '{READ_WRITE}'\n{vlan}",
        snmpd.parameters()
    );
    let kind = toml::from_str::<Provider>(&text).unwrap().kind;
    backend_with_secret(&kind, READ_WRITE.as_bytes(), ClusterContext::placeholder()).unwrap()
}

/// Opens the port into the VLAN, or closes it.
async fn set(ports: &Backend, port: &str, vlan: Option<u16>) -> Outcome {
    let (node, provider, port) = ("n1".parse().unwrap(), "sw".parse().unwrap(), port.to_owned());
    let action = match vlan {
        Some(vlan) => Action::OpenPort { node, provider, port, vlan, tagged: [].into(), mac: None },
        None => Action::ClosePort { node, provider, port },
    };
    let effect = Effect { token: LogIndex(7), plan: None, action };
    provisioning::carry_out(ports, &effect, None, &AlwaysPermit, Instant::now() + PATIENCE).await
}

async fn check(ports: &Backend, port: &str) -> Finding {
    let check = Check::Port(SwitchPort { provider: "sw".parse().unwrap(), port: port.to_owned() });
    provisioning::check(ports, &check, Instant::now() + PATIENCE).await
}

#[tokio::test]
async fn a_port_is_closed_with_proof_and_opened_only_into_its_own_vlan() {
    let snmpd = Snmpd::start();
    let ports = ports(&snmpd, "vlan = 10");
    assert_eq!(done(set(&ports, "eth1", None).await), "port eth1 is disabled");
    assert!(matches!(set(&ports, "eth1", Some(20)).await, Outcome::Refused(Refusal::NotConfigured(_))));
    assert!(matches!(
        set(&ports, "eth1\nplug=eth2", None).await,
        Outcome::Refused(Refusal::NotConfigured(_))
    ));
    assert_eq!(snmpd.are_on(PORT), [false, true]);
    done(set(&ports, "eth1", Some(10)).await);
    assert_eq!(snmpd.are_on(PORT), [true, true]);
}

#[tokio::test]
async fn a_port_that_was_never_seen_on_proves_nothing_and_is_reported_beforehand() {
    let snmpd = Snmpd::start();
    snmpd.set(PORT, 2, false);
    let (ethernet, storage) = (ports(&snmpd, "vlan = 10"), ports(&snmpd, ""));
    assert!(matches!(set(&ethernet, "7", None).await, Outcome::Done(Confirmation::Asked(_))));
    assert!(matches!(check(&ethernet, "7").await, Finding::Absent(why) if why.contains("lists no port 7")));
    assert_eq!(check(&ethernet, "eth1").await, Finding::Fine);
    assert!(matches!(check(&ethernet, "eth2").await, Finding::Unprovable(_)));
    assert!(matches!(check(&storage, "eth2").await, Finding::Absent(why) if why.contains("enable it")));
}
