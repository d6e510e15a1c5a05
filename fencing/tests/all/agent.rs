//! The driver `agent` against a script that stands in for a fence agent.

use crate::{PATIENCE, within};
use fence_agents::{Agent, Installed};
use fencing::agent::Outlets;
use fencing::contract::{self, Mood, Rig};
use fencing::{Act, PowerDriver};
use std::time::Duration;
use tempfile::TempDir;
use vocabulary::{Refusal, Switches};

/// `parameters` and `secrets` are the insides of TOML tables.
pub(crate) fn agent(
    installed: &Installed,
    name: &str,
    parameters: &str,
    secrets: &str,
) -> Result<Agent, Refusal> {
    let text = format!("agent = '{name}'\nparameters = {{ {parameters} }}\nsecrets = {{ {secrets} }}");
    installed
        .agent(&toml::from_str(&text).unwrap(), Switches::Power, |it| Ok(it.0.clone().into_bytes().into()))
}

pub(crate) fn stand_ins() -> Installed {
    Installed::at(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/agent").into())
}

pub(crate) fn scripted(mood: &str) -> (Outlets, TempDir) {
    let state = TempDir::new().unwrap();
    let parameters =
        format!("ip = '127.0.0.1', username = '{mood}', ssl_insecure = '0', plug = {:?}", state.path());
    let agent = agent(&stand_ins(), "fence_wti", &parameters, "password = 's3cret'").unwrap();
    (Outlets::new(vec![agent]).unwrap(), state)
}

struct Scripts;

impl Rig for Scripts {
    async fn device(&self, mood: Mood) -> (impl PowerDriver, impl Fn() -> Vec<Act>) {
        let (driver, state) = scripted(&format!("{mood:?}"));
        (driver, move || {
            let commands = std::fs::read_to_string(state.path().join("commands")).unwrap_or_default();
            commands.lines().map(|line| if line == "off" { Act::Off } else { Act::On }).collect()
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
    contract::check(&Scripts).await.unwrap();
}

#[tokio::test]
async fn an_agent_that_fails_gives_no_reading_and_shows_no_secret() {
    for (mood, told) in [
        ("Crashes", "no result (exit status: 2)"),
        ("Floods", "it printed more than"),
        ("Tells", "args= env=0 password=*** insecure=?; check the address"),
    ] {
        let (driver, _state) = scripted(mood);
        let error = driver.look(within(PATIENCE)).await.unwrap_err().to_string();
        assert!(error.contains(told), "{error}");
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
