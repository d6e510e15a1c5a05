//! Tries a fence device up to the last harmless step: login, power state, identity, permission to switch, speed.
//!
//! It has no permit, so it cannot change anything.

use crate::fence::millis;
use crate::power::{DriverError, PowerDriver, Weight};
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{BootDevice, DeviceCheck, FenceFault, FenceFinding, Identity, Millis, Permission, Refusal};

/// A fence is a reading, the command and two readings. One more allows for power that does not drop at once.
const FENCE_REQUESTS: u32 = 5;

/// What a driver finds out beyond a look.
#[derive(Debug, Default)]
pub struct Access {
    /// See [`DeviceCheck::peer`].
    pub peer: Option<String>,
    pub permission: Permission,
    /// The time for one request, from drivers whose look may take several.
    pub request_time: Option<Duration>,
    /// The override that a power-on sets, and the most requests that this takes.
    pub boot: Option<(BootDevice, u32)>,
    /// See [`DeviceCheck::boot_unlisted`].
    pub boot_unlisted: bool,
    pub findings: Vec<FenceFinding>,
}

impl Access {
    pub(crate) fn denied(why: &str) -> Access {
        let findings = vec![FenceFinding::blocking(FenceFault::Permission, why)];
        Access { permission: Permission::Denied, findings, ..Access::default() }
    }
}

/// Checks the device called `device`, which should be that of the machine `expected`. Ends at the deadline at the latest.
pub async fn check(
    driver: &impl PowerDriver,
    device: String,
    expected: &Identity,
    deadline: Instant,
) -> DeviceCheck {
    let begun = Instant::now();
    let look = match driver.look(deadline.min(begun + driver.look_max())).await {
        Ok(look) => look,
        Err(error) => {
            return DeviceCheck { device, findings: vec![finding(error)], ..DeviceCheck::default() };
        }
    };
    let look_time = begun.elapsed();
    let Access { peer, permission, request_time, boot, boot_unlisted, findings } =
        match expected.admits(&look.identity) {
            Ok(()) => driver.access(deadline).await,
            Err(stranger) => Err(DriverError::NotPermitted(stranger)),
        }
        .unwrap_or_else(|error| Access { findings: vec![finding(error)], ..Access::default() });
    // The faster of the two, so that a single stall is no finding.
    let request_time = request_time.map_or(look_time, |time| time.min(look_time));
    let time_for = |requests: u32| Millis::secs(millis(request_time * requests).0.div_ceil(1000).max(1));
    let commands = 1 + boot.map_or(0, |(_, requests)| requests);
    DeviceCheck {
        device,
        power: Some(look.power),
        power_cached: look.weight == Weight::Noted,
        guid: look.identity.guid,
        peer,
        permission,
        fence_needs: time_for(FENCE_REQUESTS),
        // After the first reading, the commands get half of the time that is left.
        start_needs: time_for(1 + 2 * commands),
        boot_device: boot.map(|(device, _)| device),
        boot_unlisted,
        findings,
    }
}

/// The check of a device for which there is no driver.
pub fn refused(device: String, refusal: &Refusal) -> DeviceCheck {
    DeviceCheck { device, findings: vec![refusal_finding(refusal)], ..DeviceCheck::default() }
}

pub(crate) fn finding(error: DriverError) -> FenceFinding {
    match error {
        DriverError::Handshake(fault, why) | DriverError::NotAdmitted(fault, why) => {
            FenceFinding::blocking(fault, &why)
        }
        DriverError::Forbidden(why) => FenceFinding::blocking(FenceFault::Permission, &why),
        DriverError::NotPermitted(_)
        | DriverError::Unreachable { .. }
        | DriverError::Refused(_)
        | DriverError::Unclear(_)
        | DriverError::NoAnswer { .. } => refusal_finding(&error.into()),
    }
}

fn refusal_finding(refusal: &Refusal) -> FenceFinding {
    let (fault, why) = match refusal {
        Refusal::NotConfigured(why) => (FenceFault::Settings, why),
        Refusal::NotAdmitted(why) => (FenceFault::Login, why),
        Refusal::Unreachable(why) => (FenceFault::Unreachable, why),
        Refusal::DeviceRefused(why) | Refusal::HeldByOther(why) => (FenceFault::Unreadable, why),
        Refusal::WrongIdentity { expected, found } => {
            (FenceFault::Identity, &format!("expected GUID {expected}, found {found}"))
        }
        Refusal::LeaseEnded | Refusal::Withdrawn | Refusal::MemberNeeded(_) | Refusal::TokenTooOld { .. } => {
            (FenceFault::Unreadable, &refusal.to_string())
        }
    };
    FenceFinding::blocking(fault, why)
}

/// The TLS error among the causes, if there is one, and its fault.
pub(crate) fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<(FenceFault, &'a rustls::Error)> {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        // `General` comes from our verifier of pinned certificates.
        let is_certificate = matches!(tls, rustls::Error::InvalidCertificate(_) | rustls::Error::General(_));
        return Some((if is_certificate { FenceFault::Certificate } else { FenceFault::Tls }, tls));
    }
    match error.downcast_ref::<io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(io) => tls_cause(io.get_ref()?),
        None => tls_cause(error.source()?),
    }
}
