//! The test of one BMC without a cluster, for `hactl bmc test`. It runs the drivers, the check and the fence that a member runs.
//!
//! Only [`Interface::switch`] changes anything.

mod anonymous;
mod recording;

pub use crate::transcript::{Exchange, Messages};
pub use recording::{RecordedInterface, Recording};

use crate::check;
use crate::fence::{carry_out, millis};
use crate::ipmi::Port;
use crate::power::{Bmc, Description, PowerCommand, PowerDriver};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    DeviceCheck, FenceDevice, FenceFault, FenceFinding, Identity, LogIndex, Millis, Outcome, Permit, Power,
    Refusal,
};

/// Time limit for each step. A BMC that needs longer to switch a server is of no use for a failover.
const STEP_MAX: Duration = Duration::from_secs(120);
/// The cipher suites that the IPMI driver has.
pub const STRONG_SUITE: u8 = 17;
const WEAK_SUITE: u8 = 3;

/// The IPMI or the Redfish side of a BMC.
pub struct Interface {
    device: FenceDevice,
    bmc: Bmc,
    description: Description,
    identity: Identity,
}

/// What was found at one interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Examination {
    #[serde(flatten)]
    pub check: DeviceCheck,
    pub model: Option<String>,
    pub firmware: Option<String>,
    pub times: Times,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Times {
    /// The first power reading, which includes the login.
    pub login: Millis,
    pub power: Millis,
    pub permission: Millis,
    pub health: Millis,
}

/// One half of a power cycle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Switch {
    pub to: Power,
    /// From the reading before the command until the new state was confirmed.
    pub took: Millis,
    pub failure: Option<String>,
}

/// The person who runs the test has allowed it.
struct Confirmed;

impl Permit for Confirmed {
    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn token(&self) -> LogIndex {
        LogIndex(0)
    }
}

impl Interface {
    /// `device` has its password in plain text.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`], naming the field.
    pub fn new(device: FenceDevice) -> Result<Interface, Refusal> {
        let password = device.password().map_or("", |it| &it.0);
        let bmc = Bmc::from(&device, password.as_bytes(), &Port::new())?;
        bmc.transcript().start();

        Ok(Interface { device, bmc, description: Description::default(), identity: Identity::default() })
    }

    pub fn device(&self) -> &FenceDevice {
        &self.device
    }

    /// Known after [`Interface::examine`], if the BMC reports it.
    pub fn serial(&self) -> Option<&str> {
        self.description.serial.as_deref()
    }

    /// The check that a member makes, without the health.
    pub async fn check(&self) -> DeviceCheck {
        check::check_fence(&self.bmc, self.device.place(), &self.identity, deadline()).await
    }

    pub async fn examine(&mut self) -> Examination {
        let look = || self.bmc.look(Instant::now() + self.bmc.look_max());

        let (first, login) = timed(look()).await;
        let identity = match first {
            Ok(status) => status.identity,
            Err(error) => {
                let check = check::failed(self.device.place(), error);
                return Examination { check, ..Examination::default() };
            }
        };

        // The check reads the power again, and reports it if that fails.
        let (_, power) = timed(look()).await;
        let (mut check, permission) = timed(self.check()).await;
        let ((), health) = timed(self.add_health(&mut check)).await;

        self.identity = identity;
        match self.bmc.describe(deadline()).await {
            Ok(description) => self.description = description,
            Err(error) => check.findings.push(check::warning(error)),
        }

        let Description { model, firmware, .. } = self.description.clone();
        Examination { check, model, firmware, times: Times { login, power, permission, health } }
    }

    async fn add_health(&self, check: &mut DeviceCheck) {
        if let Bmc::Ipmi(bmc) = &self.bmc
            && let Err(error) = bmc.learn_sensors(deadline()).await
        {
            // The reading of the health says so, if sensors are missing from it.
            tracing::debug!(%error, "cannot read the BMC's sensor list");
        }
        check::add_health(&self.bmc, check, deadline()).await;
    }

    /// Switches the server as a failover would. A power-off does not wait for the operating system.
    pub async fn switch(&self, to: Power) -> Switch {
        let command = match to {
            Power::On => PowerCommand::On,
            Power::Off => PowerCommand::Off,
        };

        let (outcome, took) =
            timed(carry_out(&self.bmc, command, &self.identity, &Confirmed, deadline())).await;
        let failure = match outcome {
            Outcome::Done(_) => None,
            Outcome::Refused(refusal) => Some(refusal.to_string()),
            Outcome::Unknown(reason) => Some(reason.to_string()),
        };
        Switch { to, took, failure }
    }

    /// The same interface without the boot override; `None` if it has none.
    pub fn without_boot_device(&self) -> Option<Result<Interface, Refusal>> {
        let mut device = self.device.clone();
        let (FenceDevice::Ipmi { boot_device, .. } | FenceDevice::Redfish { boot_device, .. }) = &mut device
        else {
            return None;
        };

        boot_device.take()?;
        Some(Interface::new(device).map(|it| Interface { identity: self.identity.clone(), ..it }))
    }

    /// Frees the BMC's session, of which it has few.
    pub async fn close(&self) {
        if let Bmc::Ipmi(bmc) = &self.bmc {
            bmc.close().await;
        }
    }
}

/// Finds the strongest cipher suite that a BMC accepts. `check` checks it with one suite. If none works, the result is that of the
/// strongest.
///
/// # Errors
/// The first error of `check`.
pub async fn negotiate_suite<E>(
    mut check: impl AsyncFnMut(u8) -> Result<DeviceCheck, E>,
) -> Result<(u8, DeviceCheck), E> {
    // BMCs refuse a suite with any status, or with silence. A wrong password is not tried again, because that can lock the account.
    let may_refuse_suite = |check: &DeviceCheck| {
        let fault = check.blocker();
        matches!(fault, Some(FenceFault::Login | FenceFault::SessionsFull | FenceFault::Unreachable))
    };

    let strong = check(STRONG_SUITE).await?;
    if !may_refuse_suite(&strong) {
        return Ok((STRONG_SUITE, strong));
    }

    let weak = check(WEAK_SUITE).await?;
    if may_refuse_suite(&weak) {
        return Ok((STRONG_SUITE, with_both_refusals(strong, &weak)));
    }

    // The BMC may only have been busy, which must not leave it with the weak suite for ever.
    if weak.power.is_some() {
        let again = check(STRONG_SUITE).await?;
        if !may_refuse_suite(&again) {
            return Ok((STRONG_SUITE, again));
        }
    }
    Ok((WEAK_SUITE, weak))
}

/// The attempt with the weak suite may have got further, and found the real fault.
fn with_both_refusals(mut strong: DeviceCheck, weak: &DeviceCheck) -> DeviceCheck {
    let answered = weak.findings.first().filter(|it| it.fault != FenceFault::Unreachable);

    if let Some((first, second)) = strong.findings.first_mut().zip(answered) {
        let detail = format!("{}; with cipher suite {WEAK_SUITE}: {}", first.detail, second.detail);
        *first = FenceFinding::blocking(second.fault, &detail);
    }
    strong
}

fn deadline() -> Instant {
    Instant::now() + STEP_MAX
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, Millis) {
    let begun = Instant::now();
    (work.await, millis(begun.elapsed()))
}
