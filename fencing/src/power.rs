//! The power driver trait and its errors.
//!
//! Why it exists: the fencing algorithm accesses every device through two methods, `look` and `act`. A third, `diagnose`, collects data
//! for operators that a power-off would destroy.
//! What it never does: make decisions from an error; [`crate::fence`] does that.

use crate::backoff::Urgency;
use crate::check::DeviceAccess;
use crate::console::Console;
use crate::health::HealthReading;
use crate::transcript::Transcript;
use crate::{agent, ipmi, ironic, redfish};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{FenceDevice, FenceFault, Identity, Millis, Permit, Power, Refusal};

/// Timeout for a command, unless the driver has a limit of its own.
const ACT_MAX: Duration = Duration::from_secs(3);
/// Timeout for a power reading outside a fence, unless the driver has a limit of its own.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// The first pause between power readings after a command. It doubles up to [`LOOK_PAUSE`], so a fast device is confirmed quickly.
const LOOK_PAUSE_FIRST: Duration = Duration::from_millis(10);
/// The pause between power readings during the first 1.6 s. Higher: every failover takes longer. Lower: more load on the BMC, and some BMCs
/// crash under load (Ironic, `conf/ipmi.py`, `min_command_interval`).
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// After the first 1.6 s, the pause is the time waited divided by this number, which adds 3 % to the device's own delay.
const LOOK_FRACTION: u32 = 32;
/// Longest pause between two readings, reached after 32 s.
pub(crate) const LOOK_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Longest text of a [`Description`], in characters.
const DESCRIPTION_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerStatus {
    pub power: Power,
    /// The machine identity that the device reports.
    pub identity: Identity,
    pub confidence: Confidence,
}

/// Which server and which firmware a BMC says it is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Description {
    pub(crate) model: Option<String>,
    pub(crate) firmware: Option<String>,
    pub(crate) serial: Option<String>,
}

impl Description {
    /// A BMC's text as one short line; `None` if it is blank.
    pub(crate) fn text(reported: &str) -> Option<String> {
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        let line = String::from_iter(reported.chars().take(DESCRIPTION_MAX).map(printable));
        Some(line.trim().to_owned()).filter(|it| !it.is_empty())
    }

    pub(crate) fn model_of(maker: Option<String>, name: Option<String>) -> Option<String> {
        Description::text(&format!("{} {}", maker.unwrap_or_default(), name.unwrap_or_default()))
    }
}

/// How far a power reading can be trusted, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Confidence {
    /// A value stored earlier, not a fresh reading.
    Cached,
    /// A fresh reading, but the device's second witness has not answered.
    Unconfirmed,
    /// A fresh reading of "on" from the second witness, while the first reads off.
    Contradicted,
    /// A fresh reading, but another system owns the power state and may revert it.
    Revertible,
    /// A fresh reading, and only we change the power state.
    Stable,
    /// The same from two witnesses, each asked in an exchange of its own.
    Corroborated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerCommand {
    On,
    /// Switch off at once, whatever the node is doing.
    Off,
    /// Request a graceful shutdown, which the operating system may ignore or take minutes to complete. A driver sends it once, because
    /// a second press of the power button can have a different meaning.
    SoftOff,
    /// Send a diagnostic interrupt, which makes the kernel dump and crash. A driver sends it once, because a second one would hit the
    /// dump kernel.
    Interrupt,
}

/// A device that reads and sets the power of one node.
pub trait PowerDriver: Send + Sync {
    /// Reads power and identity in a new exchange; never returns an earlier reading.
    ///
    /// # Errors
    /// [`DriverError`], no later than the deadline.
    fn look(&self, deadline: Instant) -> impl Future<Output = Result<PowerStatus, DriverError>> + Send;

    /// The time that a power reading outside a fence may take, login included, before the device counts as not answering.
    fn look_max(&self) -> Duration {
        LOOK_MAX
    }

    /// Timeout for the device to accept a command, not to complete it.
    fn act_max(&self) -> Duration {
        ACT_MAX
    }

    /// The pause before the next reading. It grows with `waited`, because BMC processors are slow.
    fn pause(&self, waited: Duration) -> Duration {
        (waited / LOOK_FRACTION).clamp(waited.clamp(LOOK_PAUSE_FIRST, LOOK_PAUSE), LOOK_PAUSE_MAX)
    }

    /// Reads the power state before a power-on. A power-on needs only one power supply, so unreadable outlets are skipped, and "off" does
    /// not prove that the node is off.
    ///
    /// # Errors
    /// [`DriverError`], no later than the deadline.
    fn look_for_power_on(
        &self,
        deadline: Instant,
    ) -> impl Future<Output = Result<PowerStatus, DriverError>> + Send {
        self.look(deadline)
    }

    /// The reason why an initial "off" cannot be trusted, if the device cannot rule out that the node resumes.
    fn unreliable_off_reason(&self) -> Option<Refusal> {
        None
    }

    /// Reads the power of each outlet, in configuration order, skipping unreadable ones. A BMC counts as one outlet.
    ///
    /// # Errors
    /// [`DriverError`] if none was read by the deadline.
    fn outlets(&self, deadline: Instant) -> impl Future<Output = Result<Vec<Power>, DriverError>> + Send {
        async move { Ok(vec![self.look(deadline).await?.power]) }
    }

    /// Sends the command. `Ok` means only that the device accepted it. The permit is checked right before each write to the device,
    /// after the last await.
    ///
    /// # Errors
    /// [`DriverError`], no later than the deadline. [`DriverError::may_have_happened`] tells whether the command may have been executed.
    fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// Reads the device's diagnostic data as a few short lines, for operators only. Changes nothing. Empty if the device keeps no
    /// records.
    ///
    /// # Errors
    /// [`DriverError`] if nothing was read by the deadline. A partial result is returned with a line that marks it incomplete.
    fn diagnose(&self, _deadline: Instant) -> impl Future<Output = Result<Vec<String>, DriverError>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Time since the node last reset its watchdog, if the device has one and it is running.
    ///
    /// # Errors
    /// [`DriverError`] if the watchdog was not read by the deadline.
    fn watchdog_age(
        &self,
        _deadline: Instant,
    ) -> impl Future<Output = Result<Option<Millis>, DriverError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Runs further read-only checks of whether a fence would work. Called after a successful `look`.
    ///
    /// # Errors
    /// The [`DriverError`] that would also make a fence fail, no later than the deadline.
    fn access(&self, _deadline: Instant) -> impl Future<Output = Result<DeviceAccess, DriverError>> + Send {
        std::future::ready(Ok(DeviceAccess::default()))
    }

    /// Reads the health of the hardware, by the deadline. Called after a successful `look`. `None` if the device reports no health.
    fn health(&self, _deadline: Instant) -> impl Future<Output = Option<HealthReading>> + Send {
        std::future::ready(None)
    }

    /// True once after a power reading has shown that `health` would now find something else.
    fn has_health_changed(&self) -> bool {
        false
    }

    /// Gives up a reading of the health that is under way, because a command needs the device.
    fn interrupt_health(&self) {}

    /// Lets the next request log in although the last login was refused.
    fn retry_login(&self, _urgency: Urgency) {}

    /// Called after each poll. A device that would otherwise log a login for every poll may open a session, in the background.
    fn stay_logged_in(&self) {}

    /// Starts or stops reading the node's console. Only one process should do so at a time: most BMCs allow one console session.
    fn listen(&self, _wanted: bool) {}

    /// The console buffer; `None` if the device has no console.
    fn console(&self) -> Option<Arc<Console>> {
        None
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The permit or a configuration check failed before anything was sent.
    #[error("not sent: {0}")]
    NotPermitted(Refusal),
    /// The device could not be reached. The request was not sent, or is read-only.
    #[error("{what}")]
    Unreachable {
        /// What was being done, with the address.
        what: String,
        /// The operating system's error, if any.
        source: Option<std::io::Error>,
    },
    /// The TLS handshake failed, so the request was not sent.
    #[error("{1}")]
    Handshake(FenceFault, String),
    /// The login was refused.
    #[error("{1}")]
    NotAdmitted(FenceFault, String),
    /// The device did nothing, because our user lacks a privilege.
    #[error("{0}")]
    Forbidden(String),
    /// The device refused and certainly did nothing.
    #[error("{0}")]
    Refused(String),
    /// The device's answer is what it gives to a command that does not fit the present power state.
    #[error(transparent)]
    WrongState(Box<DriverError>),
    /// The device responded, but it is unclear whether it executed the command.
    #[error("{0}")]
    Unclear(String),
    /// The command was sent at least once and not answered.
    #[error("{what}: no answer in {waited}")]
    NoAnswer {
        /// What was being done, with the address.
        what: String,
        /// Time since the command was first attempted.
        waited: Millis,
    },
}

impl DriverError {
    /// The error for a refused boot override.
    pub(crate) fn boot_refused(reason: &str) -> DriverError {
        let fix = FenceFault::BootOverride.fix();
        DriverError::Refused(format!("boot override refused, not powered on: {reason}; {fix}"))
    }

    /// Converts the error of a step that precedes a power command. Whatever that step did, the command was not sent.
    pub(crate) fn before_power(self) -> DriverError {
        match self {
            DriverError::NoAnswer { .. } => DriverError::Unreachable { what: self.to_string(), source: None },
            DriverError::Unclear(reason) => DriverError::Refused(reason),
            DriverError::WrongState(error) => error.before_power(),
            DriverError::NotPermitted(_)
            | DriverError::Unreachable { .. }
            | DriverError::Handshake(..)
            | DriverError::NotAdmitted(..)
            | DriverError::Forbidden(_)
            | DriverError::Refused(_) => self,
        }
    }

    /// True if the device may have executed the command despite the error.
    pub fn may_have_happened(&self) -> bool {
        match self {
            DriverError::NoAnswer { .. } | DriverError::Unclear(_) => true,
            DriverError::WrongState(error) => error.may_have_happened(),
            DriverError::NotPermitted(_)
            | DriverError::Unreachable { .. }
            | DriverError::Handshake(..)
            | DriverError::NotAdmitted(..)
            | DriverError::Forbidden(_)
            | DriverError::Refused(_) => false,
        }
    }
}

/// Separates an error response from the BMC (inner `Err`) from a failure to get any response (outer `Err`), after which nothing more
/// can be read.
pub(crate) fn require_response<T>(
    result: Result<T, DriverError>,
) -> Result<Result<T, DriverError>, DriverError> {
    match result {
        Ok(read) => Ok(Ok(read)),
        Err(
            error @ (DriverError::Forbidden(_)
            | DriverError::Refused(_)
            | DriverError::WrongState(_)
            | DriverError::Unclear(_)),
        ) => Ok(Err(error)),
        Err(
            error @ (DriverError::NotPermitted(_)
            | DriverError::Unreachable { .. }
            | DriverError::Handshake(..)
            | DriverError::NotAdmitted(..)
            | DriverError::NoAnswer { .. }),
        ) => Err(error),
    }
}

impl From<DriverError> for Refusal {
    /// Converts the error to a refusal. Use only where the request cannot have had an effect.
    fn from(error: DriverError) -> Refusal {
        match error {
            DriverError::NotPermitted(refusal) => refusal,
            DriverError::WrongState(error) => (*error).into(),
            DriverError::Unreachable { what, source } => match source {
                Some(source) => Refusal::Unreachable(format!("{what}: {source}")),
                None => Refusal::Unreachable(what),
            },
            DriverError::Handshake(_, reason) => Refusal::Unreachable(reason),
            DriverError::NotAdmitted(_, reason) => Refusal::NotAdmitted(reason),
            DriverError::Forbidden(reason) | DriverError::Refused(reason) | DriverError::Unclear(reason) => {
                Refusal::DeviceRefused(reason)
            }
            error @ DriverError::NoAnswer { .. } => Refusal::Unreachable(error.to_string()),
        }
    }
}

/// Every kind of fencing device. A new driver is a new variant, so the compiler shows each place that must handle it.
pub enum Driver {
    Bmc(Arc<Bmc>),
    Ironic(ironic::Ironic),
    Agent(agent::Outlets),
}

pub enum Bmc {
    /// IPMI 2.0 over LAN.
    Ipmi(ipmi::Bmc),
    Redfish(redfish::Redfish),
}

impl Bmc {
    /// The driver for a device in the inventory. `password` is the decrypted secret; it is copied and wiped on drop.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the configuration is invalid, naming the field.
    pub fn from(device: &FenceDevice, password: &[u8], port: &Arc<ipmi::Port>) -> Result<Bmc, Refusal> {
        match device {
            FenceDevice::Ipmi { address, user, password: _sealed, cipher_suite, boot_device, console: _ } => {
                let settings = ipmi::Settings::new(address, user, password, *cipher_suite);
                let settings = settings.map_err(|wrong| Refusal::NotConfigured(wrong.to_string()))?;
                Ok(Bmc::Ipmi(ipmi::Bmc::new(settings.with_boot_device(*boot_device), port)))
            }
            FenceDevice::Redfish {
                url,
                user,
                password: _sealed,
                ca,
                fingerprint,
                system,
                boot_device,
                ignore_chassis,
            } => {
                let settings =
                    redfish::Settings::new(url, user, password, ca.as_deref(), fingerprint.as_deref());
                let settings = settings.map(|it| {
                    it.with_system(system.clone())
                        .with_boot_device(*boot_device)
                        .with_chassis_ignored(*ignore_chassis)
                });

                let driver = settings.and_then(redfish::Redfish::new);
                driver.map(Bmc::Redfish).map_err(|wrong| Refusal::NotConfigured(wrong.to_string()))
            }
            FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => {
                Err(Refusal::NotConfigured(format!("{} is not a BMC", device.place())))
            }
        }
    }

    pub(crate) async fn describe(&self, deadline: Instant) -> Result<Description, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.describe(deadline).await,
            Bmc::Redfish(system) => system.describe(deadline).await,
        }
    }

    pub(crate) fn transcript(&self) -> &Transcript {
        match self {
            Bmc::Ipmi(bmc) => bmc.transcript(),
            Bmc::Redfish(system) => system.transcript(),
        }
    }
}

impl PowerDriver for Bmc {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.look(deadline).await,
            // Boxed here and below: a future is as large as its largest branch, and thousands of polls may be waiting.
            Bmc::Redfish(system) => Box::pin(system.look(deadline)).await,
        }
    }

    fn look_max(&self) -> Duration {
        match self {
            Bmc::Ipmi(bmc) => bmc.look_max(),
            Bmc::Redfish(system) => system.look_max(),
        }
    }

    fn act_max(&self) -> Duration {
        match self {
            Bmc::Ipmi(bmc) => bmc.act_max(),
            Bmc::Redfish(system) => system.act_max(),
        }
    }

    fn pause(&self, waited: Duration) -> Duration {
        match self {
            Bmc::Ipmi(bmc) => bmc.pause(waited),
            Bmc::Redfish(system) => system.pause(waited),
        }
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.act(act, permit, deadline).await,
            Bmc::Redfish(system) => system.act(act, permit, deadline).await,
        }
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.diagnose(deadline).await,
            Bmc::Redfish(system) => system.diagnose(deadline).await,
        }
    }

    async fn watchdog_age(&self, deadline: Instant) -> Result<Option<Millis>, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.watchdog_age(deadline).await,
            Bmc::Redfish(_) => Ok(None),
        }
    }

    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.access(deadline).await,
            Bmc::Redfish(system) => system.access(deadline).await,
        }
    }

    async fn health(&self, deadline: Instant) -> Option<HealthReading> {
        match self {
            Bmc::Ipmi(bmc) => bmc.health(deadline).await,
            Bmc::Redfish(system) => Box::pin(system.health(deadline)).await,
        }
    }

    fn has_health_changed(&self) -> bool {
        match self {
            Bmc::Ipmi(bmc) => bmc.has_health_changed(),
            Bmc::Redfish(system) => system.has_health_changed(),
        }
    }

    fn interrupt_health(&self) {
        match self {
            Bmc::Ipmi(bmc) => bmc.interrupt_health(),
            Bmc::Redfish(system) => system.interrupt_health(),
        }
    }

    async fn look_for_power_on(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        match self {
            Bmc::Ipmi(bmc) => bmc.look_for_power_on(deadline).await,
            Bmc::Redfish(system) => Box::pin(system.look_for_power_on(deadline)).await,
        }
    }

    fn retry_login(&self, urgency: Urgency) {
        match self {
            Bmc::Ipmi(bmc) => bmc.retry_login(urgency),
            Bmc::Redfish(system) => system.retry_login(urgency),
        }
    }

    fn stay_logged_in(&self) {
        match self {
            Bmc::Ipmi(_) => {}
            Bmc::Redfish(system) => system.stay_logged_in(),
        }
    }

    fn listen(&self, wanted: bool) {
        match self {
            Bmc::Ipmi(bmc) => bmc.listen(wanted),
            Bmc::Redfish(_) => {}
        }
    }

    fn console(&self) -> Option<Arc<Console>> {
        match self {
            Bmc::Ipmi(bmc) => bmc.console(),
            Bmc::Redfish(_) => None,
        }
    }
}

impl Driver {
    /// The BMC behind this driver, if any. It provides diagnosis, watchdog and console.
    fn bmc(&self) -> Option<&Bmc> {
        match self {
            Driver::Bmc(bmc) => Some(bmc),
            Driver::Ironic(ironic) => ironic.bmc(),
            Driver::Agent(_) => None,
        }
    }
}

impl PowerDriver for Driver {
    async fn look_for_power_on(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        match self {
            Driver::Agent(outlets) => Box::pin(outlets.look_for_power_on(deadline)).await,
            Driver::Bmc(bmc) => bmc.look_for_power_on(deadline).await,
            Driver::Ironic(_) => self.look(deadline).await,
        }
    }

    fn unreliable_off_reason(&self) -> Option<Refusal> {
        match self {
            Driver::Agent(outlets) => outlets.unreliable_off_reason(),
            Driver::Bmc(_) | Driver::Ironic(_) => None,
        }
    }

    async fn outlets(&self, deadline: Instant) -> Result<Vec<Power>, DriverError> {
        match self {
            Driver::Agent(outlets) => outlets.outlets(deadline).await,
            Driver::Bmc(_) | Driver::Ironic(_) => Ok(vec![self.look(deadline).await?.power]),
        }
    }

    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        match self {
            Driver::Bmc(bmc) => bmc.look(deadline).await,
            Driver::Ironic(ironic) => Box::pin(ironic.look(deadline)).await,
            Driver::Agent(outlets) => Box::pin(outlets.look(deadline)).await,
        }
    }

    fn look_max(&self) -> Duration {
        match self {
            Driver::Bmc(bmc) => bmc.look_max(),
            Driver::Ironic(ironic) => ironic.look_max(),
            Driver::Agent(outlets) => outlets.look_max(),
        }
    }

    fn act_max(&self) -> Duration {
        match self {
            Driver::Bmc(bmc) => bmc.act_max(),
            Driver::Ironic(ironic) => ironic.act_max(),
            Driver::Agent(outlets) => outlets.act_max(),
        }
    }

    fn pause(&self, waited: Duration) -> Duration {
        match self {
            Driver::Bmc(bmc) => bmc.pause(waited),
            Driver::Ironic(ironic) => ironic.pause(waited),
            Driver::Agent(outlets) => outlets.pause(waited),
        }
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        match self {
            Driver::Bmc(bmc) => bmc.act(act, permit, deadline).await,
            Driver::Ironic(ironic) => ironic.act(act, permit, deadline).await,
            Driver::Agent(outlets) => outlets.act(act, permit, deadline).await,
        }
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        match self.bmc() {
            Some(bmc) => bmc.diagnose(deadline).await,
            None => Ok(vec![]),
        }
    }

    async fn watchdog_age(&self, deadline: Instant) -> Result<Option<Millis>, DriverError> {
        match self.bmc() {
            Some(bmc) => bmc.watchdog_age(deadline).await,
            None => Ok(None),
        }
    }

    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        match self {
            Driver::Bmc(bmc) => bmc.access(deadline).await,
            Driver::Ironic(ironic) => ironic.access(deadline).await,
            Driver::Agent(outlets) => outlets.access(deadline).await,
        }
    }

    async fn health(&self, deadline: Instant) -> Option<HealthReading> {
        self.bmc()?.health(deadline).await
    }

    fn has_health_changed(&self) -> bool {
        self.bmc().is_some_and(Bmc::has_health_changed)
    }

    fn interrupt_health(&self) {
        if let Some(bmc) = self.bmc() {
            bmc.interrupt_health();
        }
    }

    fn retry_login(&self, urgency: Urgency) {
        if let Some(bmc) = self.bmc() {
            bmc.retry_login(urgency);
        }
    }

    fn stay_logged_in(&self) {
        if let Some(bmc) = self.bmc() {
            bmc.stay_logged_in();
        }
    }

    fn listen(&self, wanted: bool) {
        if let Some(bmc) = self.bmc() {
            bmc.listen(wanted);
        }
    }

    fn console(&self) -> Option<Arc<Console>> {
        self.bmc()?.console()
    }
}
