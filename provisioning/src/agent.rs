//! The provider `agent`: ports of an Ethernet or Fibre Channel switch, enabled and disabled by a fence agent.
//!
//! Why it exists: a disabled port proves isolation, not power, so these agents are no fencing devices.
//! What it never does: change a VLAN, or take "off" as proof for a port that it has not seen on: `fence_ifmib` and
//! `fence_cisco_mds` say "off" of whatever they cannot read.

use crate::{Provider, ProviderError, State, Wish};
use fence_agents::{Agent, Error};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{AgentSwitch, Check, Finding, LogIndex, Permit, Power};

/// For how long a reading of "on" vouches for a later "off": longer than the retries of a fence, shorter than replacing a switch.
const SEEN_ON_MAX: Duration = Duration::from_secs(600);
const NOT_SEEN_ON: &str =
    "the port was not seen enabled recently, and a wrong port may also read as disabled; check its name";

#[derive(Clone, Debug)]
pub struct Ports {
    agent: Agent,
    switch: AgentSwitch,
    seen_on: Arc<Mutex<BTreeMap<String, Instant>>>,
}

#[derive(Clone, Copy)]
enum Reading {
    Enabled,
    Disabled,
    /// "Off", of a port that was not seen on.
    Doubtful,
}

impl Ports {
    pub fn new(agent: Agent, switch: AgentSwitch) -> Self {
        Ports { agent, switch, seen_on: Arc::default() }
    }

    async fn read(&self, port: &str, deadline: Instant) -> Result<Reading, Error> {
        let status = self.agent.with_plug(port)?.status(deadline).await?;
        let mut seen_on = self.seen_on.lock().unwrap_or_else(PoisonError::into_inner);
        seen_on.retain(|_, at| at.elapsed() <= SEEN_ON_MAX);
        Ok(match status {
            Power::On => {
                seen_on.insert(port.to_owned(), Instant::now());
                Reading::Enabled
            }
            Power::Off if seen_on.contains_key(port) => Reading::Disabled,
            Power::Off => Reading::Doubtful,
        })
    }

    async fn check_port(&self, port: &str, deadline: Instant) -> Result<Finding, Error> {
        let reading = self.read(port, deadline).await;
        if matches!(reading, Ok(Reading::Doubtful) | Err(_))
            && !self.agent.list(deadline).await?.iter().any(|name| name == port)
        {
            let why =
                format!("{} lists no port {port}; use a name that its action `list` prints", self.agent);
            return Ok(Finding::Absent(why));
        }
        Ok(match (reading?, self.switch.vlan) {
            (Reading::Enabled, _) | (Reading::Disabled, Some(_)) => Finding::Fine,
            (Reading::Doubtful, Some(_)) => Finding::Unprovable(NOT_SEEN_ON.to_owned()),
            // No failover opens a port that carries no network, so a spare would start without it.
            (Reading::Disabled | Reading::Doubtful, None) => Finding::Absent(
                "it is disabled; enable it at the switch once the node is released".to_owned(),
            ),
        })
    }

    fn wanted<'a>(&self, wish: &'a Wish) -> Result<(&'a str, Power), ProviderError> {
        if let Wish::PortClosed { port, .. } = wish {
            return Ok((port, Power::Off));
        }
        let Wish::PortOpen { port, vlan, tagged, .. } = wish else {
            return Err(ProviderError::Configuration(format!(
                "a fence agent cannot {wish}; use another provider"
            )));
        };
        match self.switch.cannot_carry(*vlan, tagged) {
            None => Ok((port, Power::On)),
            Some(why) => Err(ProviderError::Configuration(format!("port {port} {why}"))),
        }
    }
}

fn failed(doing: &impl ToString, error: Error) -> ProviderError {
    let doing = doing.to_string();
    match error {
        Error::Unsent(why) => ProviderError::Refused { doing, why },
        Error::Failed(why) => ProviderError::NoAnswer { doing, source: Some(why.into()) },
    }
}

impl Provider for Ports {
    async fn look(&self, wish: &Wish, deadline: Instant) -> Result<State, ProviderError> {
        let (port, wanted) = self.wanted(wish)?;
        let disabled = format!("port {port} is disabled");
        Ok(match self.read(port, deadline).await.map_err(|error| failed(wish, error))? {
            Reading::Enabled => State::new(wanted == Power::On, format!("port {port} is enabled")),
            Reading::Doubtful if wanted == Power::Off => State::unprovable(disabled, NOT_SEEN_ON),
            Reading::Disabled | Reading::Doubtful => State::new(wanted == Power::Off, disabled),
        })
    }

    async fn check(&self, check: &Check, deadline: Instant) -> Result<Finding, ProviderError> {
        let Check::Port(port) = check else {
            return Ok(Finding::Absent("a switch has only ports; use another provider".to_owned()));
        };
        self.check_port(&port.port, deadline).await.map_err(|error| failed(check, error))
    }

    fn pause(&self, _waited: Duration) -> Duration {
        fence_agents::PAUSE
    }

    async fn act(
        &self,
        wish: &Wish,
        _token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (port, wanted) = self.wanted(wish)?;
        let agent = self.agent.with_plug(port).map_err(|error| failed(wish, error))?;
        let switched = agent.switch(wanted, permit, deadline).await;
        // The outcome of a change without an answer has no room for the agent's words.
        switched.inspect_err(|error| tracing::warn!(%error, "{wish}")).map_err(|error| failed(wish, error))
    }
}
