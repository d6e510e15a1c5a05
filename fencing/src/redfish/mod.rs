//! The Redfish driver: power of a system behind a BMC that speaks DMTF Redfish over HTTPS.
//!
//! What this is: the few resources and the one action that a failover needs (DSP0266 1.20, DSP2046 2023.3). Why it exists: newer BMCs
//! support Redfish but not IPMI. What it never does: trust the response to a command, open a session (BMCs have few, and a crashed
//! member would leak one), follow a redirect, or show the password.
//!
//! * [`client`]: requests and the meaning of their responses; built on `connection` and `tls`.
//! * [`model`]: bounded, pure parsing of the BMC's documents.

mod access;
mod boot;
pub mod client;
mod connection;
pub mod model;
mod tls;

pub use client::{BadSettings, Settings};

use crate::backoff::{Backoff, Urgency};
use crate::check::DeviceAccess;
use crate::power::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus};
use client::Client;
use model::{Collection, Reset, Root, System};
use parking_lot::Mutex;
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::Permit;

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
    client: Client,
    backoff: Backoff,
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
        let client = Client::new(&settings)?;
        Ok(Redfish(Arc::new(RedfishInner {
            client,
            backoff: Backoff::default(),
            settings,
            discovery: Mutex::new(SystemDiscovery::Nothing),
        })))
    }

    /// Fetches the system in a new exchange, and returns its path and document.
    async fn system(&self, deadline: Instant) -> Result<(String, Arc<System>), DriverError> {
        let mut found = self.0.discovery.lock().clone();
        loop {
            self.0.backoff.admit()?;
            found = self.step(found, deadline).await.inspect_err(|error| {
                self.0.backoff.record(Some(error));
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

    /// Advances the discovery by one request.
    async fn step(&self, from: SystemDiscovery, deadline: Instant) -> Result<SystemDiscovery, DriverError> {
        let client = &self.0.client;
        Ok(match from {
            SystemDiscovery::Nothing => {
                SystemDiscovery::Collection(client.read::<Root>("/redfish/v1/", deadline).await?.systems)
            }
            SystemDiscovery::Collection(path) => {
                SystemDiscovery::Path(self.choose(&client.read(&path, deadline).await?)?)
            }
            SystemDiscovery::Path(path) | SystemDiscovery::System(path, _) => {
                let system = client.read(&path, deadline).await?;
                SystemDiscovery::System(path, Arc::new(system))
            }
        })
    }

    /// Returns the path of the system that the settings name, or else of the BMC's only system.
    fn choose(&self, systems: &Collection) -> Result<String, DriverError> {
        let url = self.0.settings.url();
        let members = systems.paths();
        let wanted = self.0.settings.system.as_deref();
        let mut found = members.iter().filter(|path| wanted.is_none_or(|id| model::last(path) == id));
        match (found.next(), found.next()) {
            (Some(path), None) => Ok(path.clone()),
            _ => {
                let ids: Vec<&str> = members.iter().map(|path| model::last(path)).collect();
                let wanted = wanted.map_or(String::new(), |id| format!("{id:?} "));
                Err(DriverError::Refused(format!(
                    "{url}: cannot select the system {wanted}among {1} found; set `system` to one of: {0}",
                    ids.join(", "),
                    ids.len()
                )))
            }
        }
    }
}

impl PowerDriver for Redfish {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let (path, system) = self.system(deadline).await?;
        let power = system.power().map_err(|state| {
            DriverError::Unclear(format!("{}{path}: its power state is {state}", self.0.settings.url()))
        })?;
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
        let reset = match act {
            PowerCommand::On => [Reset::On, Reset::ForceOn].as_slice(),
            PowerCommand::Off => &[Reset::ForceOff],
            PowerCommand::SoftOff => &[Reset::GracefulShutdown],
            PowerCommand::Interrupt => &[Reset::Nmi],
        };
        // Use the document from the power reading that precedes every command. Fetching it again would take a slow BMC seconds.
        let found = self.0.discovery.lock().clone();
        let (path, system) = match found {
            SystemDiscovery::System(path, system) if system.reset(reset).is_ok() => (path, system),
            SystemDiscovery::Nothing
            | SystemDiscovery::Collection(_)
            | SystemDiscovery::Path(_)
            | SystemDiscovery::System(..) => {
                self.system(deadline).await.map_err(DriverError::before_power)?
            }
        };
        let (target, reset) = system
            .reset(reset)
            .map_err(|reason| DriverError::Refused(format!("{}{path}: {reason}", self.0.settings.url())))?;
        // Set the boot override before each power-on, because BMCs clear it after one boot. If it is refused, do not power on: the wrong
        // system could boot.
        if let (PowerCommand::On, Some(device)) = (act, self.0.settings.boot_device) {
            let set = boot::set(&self.0.client, &path, &system, device, permit, deadline).await;
            set.map_err(DriverError::before_power)?;
        }
        let body = json!({ "ResetType": reset.as_str() });
        self.0
            .client
            .change(client::WriteMethod::Post, reset.as_str(), &target, &body, permit, deadline)
            .await
    }

    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        self.read_access(deadline).await
    }

    fn retry_login(&self, urgency: Urgency) {
        self.0.backoff.lift(urgency);
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        let (_, system) = self.system(deadline).await?;
        Ok(system.lines())
    }
}
