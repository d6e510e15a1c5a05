//! The driver `agent` with Debian's fence agents. `fence_ipmilan` is tested in `ipmi_sim.rs`.

use crate::agent::{agent, scripted};
use crate::contract::CountingPermit;
use crate::{PATIENCE, within};
use fence_agents::InstalledAgents;
use fencing::agent::Outlets;
use fencing::{PowerCommand, PowerDriver, fence, power_on};
use std::path::{Path, PathBuf};
use test_support::snmpd::{OUTLET, READ_ONLY, READ_WRITE, Snmpd};
use test_support::wait::process_ends;
use vocabulary::{Confirmation, Identity, LogIndex, Outcome, Permit, Power, Refusal, SwitchTarget};

fn outlets(pdu: &Snmpd, plugs: &[u8], community: &str) -> Outlets {
    let outlet = |plug| {
        let parameters = format!("{}, plug = '{plug}'", pdu.parameters());
        agent(
            &InstalledAgents::default(),
            "fence_apc_snmp",
            &parameters,
            &format!("community = '{community}'"),
        )
        .unwrap()
    };
    Outlets::new(plugs.iter().map(outlet).collect()).unwrap()
}

pub(super) async fn switch_off(driver: &Outlets) {
    let outcome = fence(driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
}

pub(super) async fn switch_on(driver: &Outlets) {
    let outcome = power_on(driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    assert_eq!(outcome, Outcome::Done(Confirmation::On));
}

#[tokio::test]
async fn a_node_with_two_power_supplies_is_off_only_when_both_are() {
    let pdu = Snmpd::start();
    let driver = outlets(&pdu, &[1, 2], READ_WRITE);
    pdu.set(OUTLET, 1, false);
    switch_off(&driver).await;
    assert_eq!(pdu.are_on(OUTLET), [false, false]);
    switch_on(&driver).await;
    assert_eq!(pdu.are_on(OUTLET), [true, true]);
}

#[tokio::test]
async fn an_outlet_that_does_not_exist_reads_off_and_a_read_only_community_is_reported() {
    let pdu = Snmpd::start();
    let driver = outlets(&pdu, &[1, 7], READ_ONLY);
    assert_eq!(driver.outlets(within(PATIENCE)).await.unwrap(), [Power::On, Power::Off]);
    let message = driver
        .act(PowerCommand::Off, &CountingPermit::endless(), within(PATIENCE))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("noAccess") && message.contains("check that the account may switch"),
        "{message}"
    );
}

#[tokio::test]
async fn parameters_are_checked_against_the_agents_own_metadata() {
    let installed = InstalledAgents::default();
    for (name, more, secrets, why) in [
        ("fence_apc_snmp", "", "", "`plug` is required"),
        ("fence_apc_snmp", ", plug = '1', lanplus = '1'", "", "no parameter `lanplus`"),
        ("fence_apc_snmp", ", plug = '1', snmp_version = '4'", "", "must be one of 1, 2c, 3"),
        ("fence_apc_snmp", ", plug = '1', ipport = 'snmp'", "", "must be a whole number"),
        ("fence_ipmilan", ", plug = '1'", "", "ignores `plug`"),
        ("fence_ipmilan", ", lanplus = 'maybe'", "", "must be \"1\" or \"0\""),
        ("fence_apc", ", plug = '1', username = 'ha'", "password = '!a'", "escape character"),
    ] {
        let agent = agent(&installed, name, &format!("ip = '127.0.0.1'{more}"), secrets).unwrap();
        let message = agent.validate(SwitchTarget::Power, within(PATIENCE)).await.unwrap_err().to_string();
        assert!(message.contains(why), "{message}");
    }
}

/// Holds until the agent has started its tool. Then it ends, or it blocks this thread as if the member were frozen.
struct UntilStarted {
    pid: PathBuf,
    freezes: bool,
}

impl Permit for UntilStarted {
    fn check(&self) -> Result<(), Refusal> {
        match (self.pid.exists(), self.freezes) {
            (true, false) => return Err(Refusal::LeaseEnded),
            (true, true) => await_end(&self.pid),
            (false, _) => {}
        }
        Ok(())
    }

    fn token(&self) -> LogIndex {
        LogIndex(7)
    }
}

fn await_end(pid: &Path) {
    let pid = std::fs::read_to_string(pid).unwrap().trim().parse().unwrap();
    assert!(process_ends(pid, PATIENCE), "the agent's tool still runs, and could send");
}

#[tokio::test]
async fn an_agent_and_its_tools_die_when_the_lease_ends_or_the_member_freezes() {
    for (freezes, why) in [(false, "lease expired"), (true, "this member stalled")] {
        let (driver, state) = scripted("SendsLate");
        let permit = UntilStarted { pid: state.path().join("pid"), freezes };
        let error = driver.act(PowerCommand::Off, &permit, within(PATIENCE)).await.unwrap_err();
        assert!(error.may_have_happened() && error.to_string().contains(why), "{error}");
        await_end(&permit.pid);
    }
}

#[test]
fn its_tools_die_too_in_a_member_that_was_started_with_nohup() {
    let test = "real::agents::an_agent_and_its_tools_die_when_the_lease_ends_or_the_member_freezes";
    let mut nohup = std::process::Command::new("nohup");
    let said = nohup.arg(std::env::current_exe().unwrap()).args(["--exact", test]).output().unwrap().stdout;
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("ok. 1 passed"), "{said}");
}

#[test]
fn an_agents_errors_do_not_reach_syslog() {
    test_support::outage::in_namespaces(|| {
        let no_snmp = "mount -t tmpfs none /dev; mount -t tmpfs none /run; touch /dev/null /run/none; \
                       mount --bind /run/none /usr/bin/snmpget; mount --bind /run/none /usr/bin/snmpwalk";
        assert!(std::process::Command::new("sh").args(["-ec", no_snmp]).status().unwrap().success());
        let syslog = std::os::unix::net::UnixDatagram::bind("/dev/log").unwrap();
        syslog.set_nonblocking(true).unwrap();
        let logged = || {
            let mut line = [0; 4096];
            let next = || {
                syslog
                    .recv(&mut line)
                    .ok()
                    .map(|length| String::from_utf8_lossy(&line[..length]).into_owned())
            };
            String::from_iter(std::iter::from_fn(next))
        };
        let parameters = "ip = '127.0.0.1', plug = '1', snmp_version = '2c'";
        let ours =
            agent(&InstalledAgents::default(), "fence_apc_snmp", parameters, "community = 's3cret'").unwrap();
        let message =
            test_support::outage::runtime().block_on(ours.status(within(PATIENCE))).unwrap_err().to_string();
        assert!(message.contains("install the tool") && !message.contains("s3cret"), "{message}");
        assert_eq!(logged(), "");

        let mut plain = std::process::Command::new("/usr/sbin/fence_apc_snmp");
        plain.args("-o status -a 127.0.0.1 -n 1 -d 2c -c s3cret".split(' ')).output().unwrap();
        assert!(logged().contains("s3cret"), "started plainly, it logs the secret");
    });
}
