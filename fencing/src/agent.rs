//! The driver `agent`: all outlets of one fencing level, switched by fence agents.
//!
//! PDUs, hypervisors and old BMCs each speak their own protocol, which the agents implement. This driver cannot confirm that the outlets
//! belong to the node. That requires observing the node, so the engine decides whether this driver's "off" counts
//! (`policies/src/state/wiring.rs`).

use crate::power::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus};
use fence_agents::{Agent, Error};
use futures::future::{join_all, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use vocabulary::{Identity, Permit, Power, Refusal};

/// Timeout for a power reading. The agents' defaults allow 5 s for the login and 3 s for each response; a shorter timeout would hide their
/// more informative errors.
const LOOK_MAX: Duration = Duration::from_secs(15);
/// Timeout for a command: a login, a power reading, and the agents' `power_timeout` of 20 s.
const ACT_MAX: Duration = Duration::from_secs(30);
/// Once one outlet is read, a power-on waits this long for the others. A PDU without power takes seconds to time out.
const OTHER_OUTLETS_MAX: Duration = Duration::from_secs(1);

pub struct Outlets(Vec<Agent>);

impl Outlets {
    /// # Errors
    /// [`Refusal::NotConfigured`] if `agents` is empty: an empty set of outlets would read as off.
    pub fn new(agents: Vec<Agent>) -> Result<Outlets, Refusal> {
        match agents.is_empty() {
            true => Err(Refusal::NotConfigured("driver `agent` has no `devices`; add one".to_owned())),
            false => Ok(Outlets(agents)),
        }
    }
}

fn combined_status(outlets: &[Power]) -> PowerStatus {
    PowerStatus {
        power: Power::of_outlets(outlets),
        identity: Identity::default(),
        confidence: Confidence::Stable,
    }
}

fn read_error(error: Error) -> DriverError {
    match error {
        Error::Unsent(refusal) => DriverError::NotPermitted(refusal),
        Error::Failed(what) => DriverError::Unreachable { what, source: None },
    }
}

/// The power readings that succeeded, or the first error if none did.
fn any_of(readings: Vec<Result<Power, Error>>) -> Result<Vec<Power>, DriverError> {
    match readings.iter().any(Result::is_ok) {
        true => Ok(readings.into_iter().flatten().collect()),
        false => readings.into_iter().collect::<Result<_, _>>().map_err(read_error),
    }
}

impl PowerDriver for Outlets {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let outlets = try_join_all(self.0.iter().map(|agent| agent.status(deadline))).await;
        Ok(combined_status(&outlets.map_err(read_error)?))
    }

    async fn look_for_power_on(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let mut pending = FuturesUnordered::from_iter(self.0.iter().map(|agent| agent.status(deadline)));
        let mut readings = vec![];
        while !readings.iter().any(Result::is_ok)
            && let Some(reading) = pending.next().await
        {
            readings.push(reading);
        }
        let limit = Instant::now() + OTHER_OUTLETS_MAX;
        while let Ok(Some(reading)) = timeout_at(limit, pending.next()).await {
            readings.push(reading);
        }
        Ok(combined_status(&any_of(readings)?))
    }

    fn unreliable_off_reason(&self) -> Option<Refusal> {
        self.0.iter().find_map(Agent::unreliable_off)
    }

    async fn outlets(&self, deadline: Instant) -> Result<Vec<Power>, DriverError> {
        any_of(join_all(self.0.iter().map(|agent| agent.status(deadline))).await)
    }

    fn look_max(&self) -> Duration {
        LOOK_MAX
    }

    fn act_max(&self) -> Duration {
        ACT_MAX
    }

    fn pause(&self, _waited: Duration) -> Duration {
        fence_agents::PAUSE
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let to = match act {
            PowerCommand::On => Power::On,
            PowerCommand::Off => Power::Off,
            PowerCommand::SoftOff | PowerCommand::Interrupt => {
                let reason = "fence agents can only power on and off; for a clean shutdown or an NMI, make a \
                     BMC the first fencing level";
                return Err(DriverError::NotPermitted(Refusal::NotConfigured(reason.to_owned())));
            }
        };
        let results = join_all(self.0.iter().map(|agent| agent.switch(to, permit, deadline))).await;
        let is_unsent = results.iter().all(|result| matches!(result, Err(Error::Unsent(_))));
        match results.into_iter().find_map(Result::err) {
            None => Ok(()),
            Some(Error::Unsent(refusal)) if is_unsent => Err(DriverError::NotPermitted(refusal)),
            Some(error) => Err(DriverError::Unclear(error.to_string())),
        }
    }
}
