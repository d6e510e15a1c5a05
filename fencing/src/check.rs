//! Read-only check of a fence device: login, power state, identity, permission to switch, and speed.
//!
//! The check has no permit to send commands, so it cannot change anything.

use crate::fence::millis;
use crate::power::{Confidence, DriverError, PowerDriver};
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{BootDevice, DeviceCheck, FenceFault, FenceFinding, Identity, Millis, Permission, Refusal};

/// Number of requests that a fence needs: one power reading, the command, two confirming readings, and one extra reading in case the power
/// does not drop at once.
const FENCE_REQUESTS: u32 = 5;

/// What a driver can check in addition to the power state.
#[derive(Debug, Default)]
pub struct DeviceAccess {
    /// See [`DeviceCheck::peer`].
    pub peer: Option<String>,
    pub permission: Permission,
    /// The duration of one request, for drivers that may need several requests per reading.
    pub request_time: Option<Duration>,
    /// The boot override that a power-on sets, and the maximum number of requests needed to set it.
    pub boot: Option<(BootDevice, u32)>,
    /// See [`DeviceCheck::boot_unlisted`].
    pub boot_unlisted: bool,
    pub findings: Vec<FenceFinding>,
}

impl DeviceAccess {
    pub(crate) fn denied(reason: &str) -> DeviceAccess {
        let findings = vec![FenceFinding::blocking(FenceFault::Permission, reason)];
        DeviceAccess { permission: Permission::Denied, findings, ..DeviceAccess::default() }
    }
}

/// Checks the device named `device`, which should belong to the machine `expected`. Returns by the deadline.
pub async fn check(
    driver: &impl PowerDriver,
    device: String,
    expected: &Identity,
    deadline: Instant,
) -> DeviceCheck {
    let mut check = check_fence(driver, device, expected, deadline).await;
    add_health(driver, &mut check, deadline).await;
    check
}

/// Reads the health, unless the device is unreadable or belongs to another machine.
pub(crate) async fn add_health(driver: &impl PowerDriver, check: &mut DeviceCheck, deadline: Instant) {
    let is_of_node = check.power.is_some() && check.blocker() != Some(FenceFault::Identity);

    if is_of_node && let Some(reading) = driver.health(deadline).await {
        check.health = Some(reading.health);
        check.health_incomplete = !reading.is_complete;
    }
}

pub(crate) async fn check_fence(
    driver: &impl PowerDriver,
    device: String,
    expected: &Identity,
    deadline: Instant,
) -> DeviceCheck {
    let begun = Instant::now();
    let status = match driver.look(deadline.min(begun + driver.look_max())).await {
        Ok(status) => status,
        Err(error) => return failed(device, error),
    };
    let read_time = begun.elapsed();
    let DeviceAccess { peer, permission, request_time, boot, boot_unlisted, findings } =
        match expected.verify(&status.identity) {
            Ok(()) => driver.access(deadline).await,
            Err(mismatch) => Err(DriverError::NotPermitted(mismatch)),
        }
        .unwrap_or_else(|error| DeviceAccess { findings: vec![finding(error)], ..DeviceAccess::default() });
    // Use the shorter of the two measured times, so that a single stall is not reported.
    let request_time = request_time.map_or(read_time, |time| time.min(read_time));
    let time_for = |requests: u32| Millis::secs(millis(request_time * requests).0.div_ceil(1000).max(1));
    let commands = 1 + boot.map_or(0, |(_, requests)| requests);
    DeviceCheck {
        device,
        power: Some(status.power),
        power_cached: status.confidence == Confidence::Cached,
        guid: status.identity.guid,
        peer,
        permission,
        fence_needs: time_for(FENCE_REQUESTS),
        // A power-on allows its commands only half of the time left after the first power reading, so each command counts twice.
        start_needs: time_for(1 + 2 * commands),
        boot_device: boot.map(|(device, _)| device),
        boot_unlisted,
        findings,
        ..DeviceCheck::default()
    }
}

/// The check result for a device that could not be read.
pub fn failed(device: String, error: DriverError) -> DeviceCheck {
    DeviceCheck { device, findings: vec![finding(error)], ..DeviceCheck::default() }
}

/// The check result for a device whose driver could not be created.
pub fn refused(device: String, refusal: &Refusal) -> DeviceCheck {
    DeviceCheck { device, findings: vec![refusal_finding(refusal)], ..DeviceCheck::default() }
}

/// The finding of an error that would not fail a fence.
pub(crate) fn warning(error: DriverError) -> FenceFinding {
    FenceFinding { blocks: false, ..finding(error) }
}

pub(crate) fn finding(error: DriverError) -> FenceFinding {
    match error {
        DriverError::Handshake(fault, reason) | DriverError::NotAdmitted(fault, reason) => {
            FenceFinding::blocking(fault, &reason)
        }
        DriverError::Forbidden(reason) => FenceFinding::blocking(FenceFault::Permission, &reason),
        DriverError::NotPermitted(_)
        | DriverError::Unreachable { .. }
        | DriverError::Refused(_)
        | DriverError::WrongState(_)
        | DriverError::Unclear(_)
        | DriverError::NoAnswer { .. } => refusal_finding(&error.into()),
    }
}

fn refusal_finding(refusal: &Refusal) -> FenceFinding {
    let (fault, reason) = match refusal {
        Refusal::NotConfigured(reason) => (FenceFault::Settings, reason),
        Refusal::NotAdmitted(reason) => (FenceFault::Login, reason),
        Refusal::Unreachable(reason) => (FenceFault::Unreachable, reason),
        Refusal::DeviceRefused(reason) | Refusal::HeldByOther(reason) => (FenceFault::Unreadable, reason),
        Refusal::WrongIdentity { expected, found } => {
            (FenceFault::Identity, &format!("expected GUID {expected}, found {found}"))
        }
        Refusal::LeaseEnded | Refusal::Withdrawn | Refusal::MemberNeeded(_) | Refusal::TokenTooOld { .. } => {
            (FenceFault::Unreadable, &refusal.to_string())
        }
    };
    FenceFinding::blocking(fault, reason)
}

/// Finds a TLS error among the error's causes, and returns it with the matching fault.
pub(crate) fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<(FenceFault, &'a rustls::Error)> {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        // `General` comes from our verifier of pinned certificates.
        let is_certificate = matches!(tls, rustls::Error::InvalidCertificate(_) | rustls::Error::General(_));
        return Some((if is_certificate { FenceFault::Certificate } else { FenceFault::Tls }, tls));
    }
    match error.downcast_ref::<io::Error>() {
        // Use `get_ref`, because `io::Error::source` skips the wrapped error.
        Some(io) => tls_cause(io.get_ref()?),
        None => tls_cause(error.source()?),
    }
}
