//! The driver `agent` against a script that stands in for a fence agent.

use crate::contract::{self, CountingPermit, DeviceBehavior, Rig};
use crate::{PATIENCE, within};
use fence_agents::{Agent, InstalledAgents};
use fencing::agent::Outlets;
use fencing::{PowerCommand, PowerDriver, carry_out};
use std::time::Duration;
use tempfile::TempDir;
use vocabulary::{Confirmation, Identity, Outcome, Power, Refusal, SwitchTarget};

/// `parameters` and `secrets` are the insides of TOML tables.
pub(crate) fn agent(
    installed: &InstalledAgents,
    name: &str,
    parameters: &str,
    secrets: &str,
) -> Result<Agent, Refusal> {
    let text = format!("agent = '{name}'\nparameters = {{ {parameters} }}\nsecrets = {{ {secrets} }}");
    installed.agent(&toml::from_str(&text).unwrap(), SwitchTarget::Power, |it| {
        Ok(it.0.clone().into_bytes().into())
    })
}

pub(crate) fn stand_ins() -> InstalledAgents {
    InstalledAgents::at(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/agent").into())
}

pub(crate) fn scripted(behavior: &str) -> (Outlets, TempDir) {
    let (agent, state) = stand_in("fence_wti", behavior);
    (Outlets::new(vec![agent]).unwrap(), state)
}

fn stand_in(name: &str, behavior: &str) -> (Agent, TempDir) {
    let state = TempDir::new().unwrap();
    let parameters =
        format!("ip = '127.0.0.1', username = '{behavior}', ssl_insecure = '0', plug = {:?}", state.path());
    (agent(&stand_ins(), name, &parameters, "password = 's3cret'").unwrap(), state)
}

fn commands(state: &TempDir) -> String {
    std::fs::read_to_string(state.path().join("commands")).unwrap_or_default()
}

struct ScriptedRig;

impl Rig for ScriptedRig {
    async fn device(&self, behavior: DeviceBehavior) -> (impl PowerDriver, impl Fn() -> Vec<PowerCommand>) {
        let (driver, state) = scripted(&format!("{behavior:?}"));
        (driver, move || {
            commands(&state)
                .lines()
                .map(|line| if line == "off" { PowerCommand::Off } else { PowerCommand::On })
                .collect()
        })
    }

    fn extra_time(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn runs_agents(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn the_contract_holds() {
    contract::check(&ScriptedRig).await.unwrap();
}

#[tokio::test]
async fn an_agent_that_fails_gives_no_reading_and_shows_no_secret() {
    for (behavior, expected) in [
        ("Crashes", "no result (exit status: 2)"),
        ("Floods", "it printed more than"),
        ("Tells", "args= env=0 password=*** insecure=?; check the address"),
    ] {
        let (driver, _state) = scripted(behavior);
        let error = driver.look(within(PATIENCE)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_missing_agent_and_a_secret_that_adds_a_line_or_an_argument_are_refused() {
    let with = |secrets| agent(&stand_ins(), "fence_ipmilan", "ip = '127.0.0.1'", secrets);
    for secrets in [r#"password = "a\naction=on""#, r#"password = "a\rb""#, "hexadecimal_kg = '00 -v'"] {
        assert!(matches!(with(secrets), Err(Refusal::NotConfigured(_))), "{secrets}");
    }
    let missing = with("").unwrap().status(within(PATIENCE)).await.unwrap_err().to_string();
    assert!(missing.contains("install the package fence-agents"), "{missing}");
}

async fn outcome(driver: &Outlets, act: PowerCommand) -> Outcome {
    carry_out(driver, act, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await
}

#[tokio::test]
async fn one_supply_is_enough_to_start_a_node_but_not_to_fence_it() {
    let [(lit, state), (dark, _state)] = ["Cold", "Crashes"].map(|behavior| stand_in("fence_wti", behavior));
    let driver = Outlets::new(vec![dark, lit]).unwrap();
    assert_eq!(driver.outlets(within(PATIENCE)).await.unwrap(), [Power::Off]);
    assert!(matches!(outcome(&driver, PowerCommand::Off).await, Outcome::Refused(Refusal::Unreachable(_))));
    assert_eq!(outcome(&driver, PowerCommand::On).await, Outcome::Done(Confirmation::On));
    assert!(matches!(outcome(&driver, PowerCommand::Off).await, Outcome::Refused(Refusal::Unreachable(_))));
    assert_eq!(commands(&state), "on\n");
}

#[tokio::test]
async fn a_power_on_does_not_wait_for_the_reading_of_a_silent_device() {
    let [(lit, _lit), (silent, _silent)] =
        ["Cold", "Unresponsive"].map(|behavior| stand_in("fence_wti", behavior));
    let (driver, deadline) = (Outlets::new(vec![silent, lit]).unwrap(), within(PATIENCE));
    assert_eq!(driver.look_for_power_on(deadline).await.unwrap().power, Power::Off);
    assert!(within(Duration::ZERO) < deadline);
}

#[tokio::test]
async fn off_from_an_agent_that_says_so_of_a_suspended_machine_counts_only_after_its_own_power_off() {
    for (behavior, act, is_proof) in [
        ("Obeys", PowerCommand::Off, true),
        ("AlreadyOff", PowerCommand::Off, false),
        ("AlreadyOff", PowerCommand::SoftOff, false),
        ("SuspendsMeanwhile", PowerCommand::Off, false),
    ] {
        let (agent, _state) = stand_in("fence_vmware_rest", behavior);
        match outcome(&Outlets::new(vec![agent]).unwrap(), act).await {
            Outcome::Done(Confirmation::OffTwice { .. }) if is_proof => {}
            Outcome::Refused(why) if !is_proof && why.to_string().contains("suspended") => {}
            other => panic!("{behavior}, {act:?}: {other:?}"),
        }
    }
}
