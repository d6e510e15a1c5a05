//! The Redfish driver: power of a system behind a BMC that speaks DMTF Redfish over HTTPS.
//!
//! What this is: the few resources and the one action that a failover needs (DSP0266 1.20, DSP2046 2023.3). Why it exists: newer BMCs
//! speak it and not IPMI. What it never does: believe an answer to a command, open a session (BMCs have few, and a member that
//! died would keep one), follow a redirect, show the password.
//!
//! * [`client`]: requests, and what an answer means for a command; over `connection` and `tls`.
//! * [`model`]: what is read of the BMC's documents; bounded, and pure.

mod access;
mod boot;
pub mod client;
mod connection;
pub mod model;
mod tls;

pub use client::{BadSettings, Settings};

use crate::backoff::{Backoff, Urgency};
use crate::check::Access;
use crate::ipmi::lock;
use crate::power::{Act, DriverError, Look, PowerDriver, Weight};
use client::Client;
use model::{Collection, Reset, Root, System};
use serde_json::json;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::Permit;

/// Time for a reading outside a fence. The first takes three requests, and slow BMCs need up to 10 s for each
/// (mrlhansen/idrac_exporter, issue 109). Higher: a spare whose BMC hangs counts as usable for longer.
const LOOK_MAX: Duration = Duration::from_secs(30);
/// Bounds of the pause between two looks after a command. Each look costs the BMC a handshake and a password check.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Between them the pause is this fraction of the time waited.
const PAUSE_FRACTION: u32 = 8;

/// One system behind a BMC. Cheap to clone.
#[derive(Clone)]
pub struct Redfish(Arc<Shared>);

struct Shared {
    client: Client,
    backoff: Backoff,
    settings: Settings,
    /// Never locked across a request, so a fence does not wait for a poll.
    found: Mutex<Found>,
}

/// How far the search for the system has come. Each step is kept, so a look that runs out of time helps the next one.
#[derive(Clone)]
enum Found {
    Nothing,
    Collection(String),
    Path(String),
    /// With its last document, from which a command takes its paths and never the power state.
    System(String, Arc<System>),
}

impl fmt::Debug for Redfish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Redfish({})", self.0.settings.url())
    }
}

impl Redfish {
    /// A handle; nothing is sent before it is needed.
    ///
    /// # Errors
    /// [`BadSettings`] naming the field.
    pub fn new(settings: Settings) -> Result<Redfish, BadSettings> {
        let client = Client::new(&settings)?;
        Ok(Redfish(Arc::new(Shared {
            client,
            backoff: Backoff::default(),
            settings,
            found: Mutex::new(Found::Nothing),
        })))
    }

    /// The system as it is now, in an exchange that begins now, and where it is.
    async fn system(&self, deadline: Instant) -> Result<(String, Arc<System>), DriverError> {
        let mut found = lock(&self.0.found).clone();
        loop {
            self.0.backoff.admit()?;
            found = self.step(found, deadline).await.inspect_err(|error| {
                self.0.backoff.record(Some(error));
                // New firmware may have put it elsewhere. A time-out says nothing about that.
                if let DriverError::Forbidden(_) | DriverError::Refused(_) | DriverError::Unclear(_) = error {
                    *lock(&self.0.found) = Found::Nothing;
                }
            })?;
            *lock(&self.0.found) = found.clone();
            if let Found::System(path, system) = found {
                self.0.backoff.record(None);
                return Ok((path, system));
            }
        }
    }

    /// One request further.
    async fn step(&self, from: Found, deadline: Instant) -> Result<Found, DriverError> {
        let client = &self.0.client;
        Ok(match from {
            Found::Nothing => Found::Collection(client.read::<Root>("/redfish/v1/", deadline).await?.systems),
            Found::Collection(path) => Found::Path(self.choose(&client.read(&path, deadline).await?)?),
            Found::Path(path) | Found::System(path, _) => {
                let system = client.read(&path, deadline).await?;
                Found::System(path, Arc::new(system))
            }
        })
    }

    /// The system of the settings, or the only one.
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
    async fn look(&self, deadline: Instant) -> Result<Look, DriverError> {
        let (path, system) = self.system(deadline).await?;
        let power = system.power().map_err(|state| {
            DriverError::Unclear(format!("{}{path}: its power state is {state}", self.0.settings.url()))
        })?;
        Ok(Look { power, identity: system.identity(), weight: Weight::Lasts })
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

    async fn act(&self, act: Act, permit: &dyn Permit, deadline: Instant) -> Result<(), DriverError> {
        let reset = match act {
            Act::On => [Reset::On, Reset::ForceOn].as_slice(),
            Act::Off => &[Reset::ForceOff],
            Act::SoftOff => &[Reset::GracefulShutdown],
            Act::Interrupt => &[Reset::Nmi],
        };
        // A look precedes every command; reading the system again would cost a slow BMC seconds.
        let found = lock(&self.0.found).clone();
        let (path, system) = match found {
            Found::System(path, system) if system.reset(reset).is_ok() => (path, system),
            Found::Nothing | Found::Collection(_) | Found::Path(_) | Found::System(..) => {
                self.system(deadline).await.map_err(DriverError::before_power)?
            }
        };
        let (target, reset) = system
            .reset(reset)
            .map_err(|why| DriverError::Refused(format!("{}{path}: {why}", self.0.settings.url())))?;
        // Before each power-on, for BMCs forget it after one start; and what is not accepted must not start another system.
        if let (Act::On, Some(device)) = (act, self.0.settings.boot_device) {
            let set = boot::set(&self.0.client, &path, &system, device, permit, deadline).await;
            set.map_err(DriverError::before_power)?;
        }
        let body = json!({ "ResetType": reset.word() });
        self.0.client.change(client::Verb::Post, reset.word(), &target, &body, permit, deadline).await
    }

    async fn access(&self, deadline: Instant) -> Result<Access, DriverError> {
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
