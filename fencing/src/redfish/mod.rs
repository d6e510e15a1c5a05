//! The Redfish driver: power of a system behind a BMC that speaks DMTF Redfish over HTTPS.
//!
//! It uses the few resources and the one action that a failover needs (DSP0266 1.20, DSP2046 2023.3). It never trusts the response to a
//! command, follows a redirect, or shows the password.

mod access;
mod boot;
mod chassis;
mod client;
mod connection;
mod description;
mod health;
pub mod model;
mod reset;
mod session;
mod settings;
mod tls;

pub use description::fingerprint;
pub(crate) use health::SUBSYSTEMS;
pub use settings::{BadSettings, Settings};

use crate::backoff::{Backoff, Urgency};
use crate::check::DeviceAccess;
use crate::health::{HealthReading, HealthWatch, Summary};
use crate::power::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus};
use crate::transcript::Transcript;
use chassis::Witness;
use client::Client;
use model::{Collection, Root, System};
use parking_lot::Mutex;
use session::PollSession;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{Permit, Power};

/// Up to this many systems are read to find the only one that can be switched. A GPU server lists its accelerator board as a second one.
const SYSTEMS_COMPARED_MAX: usize = 4;
/// Timeout for a power reading outside a fence. The first reading takes three requests, and slow BMCs need up to 10 s for each
/// (mrlhansen/idrac_exporter, issue 109). Higher: a spare whose BMC hangs counts as usable for longer.
const LOOK_MAX: Duration = Duration::from_secs(30);
/// Bounds of the pause between two readings after a command. Each reading costs the BMC a handshake and a password check.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Between `PAUSE_MIN` and `PAUSE_MAX`, the pause is the time waited divided by this number.
const PAUSE_FRACTION: u32 = 8;

/// One system behind a BMC. Cheap to clone.
#[derive(Clone)]
pub struct Redfish(Arc<RedfishInner>);

struct RedfishInner {
    client: Arc<Client>,
    session: Arc<PollSession>,
    backoff: Backoff,
    health: HealthWatch,
    witness: Mutex<Witness>,
    settings: Settings,
    /// Never locked across a request, so a fence does not wait for a poll.
    discovery: Mutex<SystemDiscovery>,
}

/// Progress of locating the system. Each step is cached, so a reading that times out still helps the next one.
#[derive(Clone)]
enum SystemDiscovery {
    Nothing,
    Collection(String),
    Path(String),
    /// The system's path and its last document. Commands use the paths in this document, but never its power state.
    System(String, Arc<System>),
}

impl fmt::Debug for Redfish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Redfish({})", self.0.settings.url())
    }
}

impl Redfish {
    /// Creates the driver without contacting the BMC.
    ///
    /// # Errors
    /// [`BadSettings`] naming the field.
    pub fn new(settings: Settings) -> Result<Redfish, BadSettings> {
        let client = Arc::new(Client::new(&settings)?);
        Ok(Redfish(Arc::new(RedfishInner {
            session: PollSession::new(Arc::clone(&client)),
            client,
            backoff: Backoff::default(),
            health: HealthWatch::default(),
            witness: Mutex::new(Witness::Unknown),
            settings,
            discovery: Mutex::new(SystemDiscovery::Nothing),
        })))
    }

    pub(crate) fn transcript(&self) -> &Transcript {
        &self.0.client.transcript
    }

    /// Fetches the system in a new exchange, and returns its path and document.
    async fn system(&self, deadline: Instant) -> Result<(String, Arc<System>), DriverError> {
        let mut found = self.0.discovery.lock().clone();
        loop {
            self.0.backoff.admit()?;
            found = self.step(found, deadline).await.inspect_err(|error| {
                self.note_failure(error);
                // After these errors, locate the system again: new firmware may have moved it. A timeout is no sign of a move.
                if let DriverError::Forbidden(_) | DriverError::Refused(_) | DriverError::Unclear(_) = error {
                    *self.0.discovery.lock() = SystemDiscovery::Nothing;
                }
            })?;
            *self.0.discovery.lock() = found.clone();
            if let SystemDiscovery::System(path, system) = found {
                self.0.backoff.record(None);
                return Ok((path, system));
            }
        }
    }

    /// A refused password pauses the logins. It ends the session too, whose readings would hide that no command can be sent.
    fn note_failure(&self, error: &DriverError) {
        if let DriverError::NotAdmitted(..) = error {
            self.0.session.abandon();
        }
        self.0.backoff.record(Some(error));
    }

    fn power_of(&self, path: &str, system: &System) -> Result<Power, DriverError> {
        let power = system.power().map_err(|state| {
            DriverError::Unclear(format!("{}{path}: its power state is {state}", self.0.settings.url()))
        })?;

        self.0.health.note_summary(system.health().map(|health| Summary { power, health }));
        Ok(power)
    }

    /// The document from the power reading that precedes every command. Fetching it again would take a slow BMC seconds.
    async fn last_system(&self, deadline: Instant) -> Result<(String, Arc<System>), DriverError> {
        let found = self.0.discovery.lock().clone();
        match found {
            SystemDiscovery::System(path, system) => Ok((path, system)),
            SystemDiscovery::Nothing | SystemDiscovery::Collection(_) | SystemDiscovery::Path(_) => {
                self.system(deadline).await
            }
        }
    }

    /// Advances the discovery by one step.
    async fn step(&self, from: SystemDiscovery, deadline: Instant) -> Result<SystemDiscovery, DriverError> {
        let client = &self.0.client;
        Ok(match from {
            SystemDiscovery::Nothing => {
                SystemDiscovery::Collection(client.read::<Root>(model::ROOT, deadline).await?.systems)
            }
            SystemDiscovery::Collection(path) => {
                SystemDiscovery::Path(self.choose(&client.read(&path, deadline).await?, deadline).await?)
            }
            SystemDiscovery::Path(path) | SystemDiscovery::System(path, _) => {
                let system = self.0.session.get_system(&path, deadline).await?.parse()?;
                SystemDiscovery::System(path, Arc::new(system))
            }
        })
    }

    /// Returns the path of the system that the settings name, or else of the only one that can be switched.
    async fn choose(&self, systems: &Collection, deadline: Instant) -> Result<String, DriverError> {
        let members = systems.paths();
        let wanted = self.0.settings.system.as_deref();

        let found = match wanted {
            Some(id) => Vec::from_iter(members.iter().filter(|path| model::last(path) == id)),
            None if (2..=SYSTEMS_COMPARED_MAX).contains(&members.len()) => {
                self.switchable(&members, deadline).await?
            }
            None => Vec::from_iter(&members),
        };
        if let [path] = found[..] {
            return Ok(path.clone());
        }

        let ids = Vec::from_iter(members.iter().map(|path| model::last(path)));
        let wanted = wanted.map_or(String::new(), |id| format!("{id:?} "));
        Err(DriverError::Refused(format!(
            "{}: cannot select the system {wanted}among {} found; set `system` to one of: {}",
            self.0.settings.url(),
            ids.len(),
            ids.join(", "),
        )))
    }

    /// Leaves out only the systems that are known to have no reset.
    async fn switchable<'a>(
        &self,
        paths: &'a [String],
        deadline: Instant,
    ) -> Result<Vec<&'a String>, DriverError> {
        let mut found = vec![];
        for path in paths {
            match self.0.client.read::<System>(path, deadline).await {
                Ok(system) if !system.has_reset() => {}
                Ok(_)
                | Err(DriverError::Forbidden(_) | DriverError::Refused(_) | DriverError::Unclear(_)) => {
                    found.push(path);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

impl PowerDriver for Redfish {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let (path, system) = self.system(deadline).await?;
        let power = self.power_of(&path, &system)?;

        // A fence needs the other half of the time for its command.
        let limit = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let may_be_witness = *self.0.witness.lock() != Witness::Absent;
        let of_chassis = match power {
            Power::Off if may_be_witness => self.chassis_power(&path, &system, limit).await,
            Power::On | Power::Off => Ok(None),
        };
        let (power, confidence) = match of_chassis {
            Ok(Some(Power::Off)) => (Power::Off, Confidence::Corroborated),
            Ok(Some(Power::On)) => (Power::On, Confidence::Contradicted),
            Ok(None) => (power, Confidence::Stable),
            // This is no failed reading, because that would keep a fence from sending its command.
            Err(error) => {
                tracing::debug!(%error, "cannot read the chassis");
                (power, Confidence::Unconfirmed)
            }
        };

        Ok(PowerStatus { power, identity: system.identity(), confidence })
    }

    /// A chassis can have power while its system is down.
    async fn look_for_power_on(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let (path, system) = self.system(deadline).await?;
        let power = self.power_of(&path, &system)?;
        Ok(PowerStatus { power, identity: system.identity(), confidence: Confidence::Stable })
    }

    fn look_max(&self) -> Duration {
        LOOK_MAX
    }

    fn act_max(&self) -> Duration {
        connection::REQUEST_MAX
    }

    fn pause(&self, waited: Duration) -> Duration {
        (waited / PAUSE_FRACTION).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let (path, system) = self.last_system(deadline).await.map_err(DriverError::before_power)?;
        self.reset(act, &path, &system, permit, deadline).await.inspect_err(|error| self.note_failure(error))
    }

    fn stay_logged_in(&self) {
        self.0.session.note_poll();
    }

    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        self.read_access(deadline).await
    }

    async fn health(&self, deadline: Instant) -> Option<HealthReading> {
        let mut health = self.0.health.begin_reading()?.health;
        let is_complete = self.0.health.complete(self.add_causes(&mut health, deadline)).await;
        Some(HealthReading { health, is_complete })
    }

    fn interrupt_health(&self) {
        self.0.health.interrupt();
    }

    fn has_health_changed(&self) -> bool {
        self.0.health.take_outdated()
    }

    fn retry_login(&self, urgency: Urgency) {
        self.0.backoff.lift(urgency);
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        self.0.health.interrupt();

        let (_, system) = self.system(deadline).await?;
        Ok(system.lines())
    }
}
