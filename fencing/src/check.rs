//! Tries a fence device up to the last harmless step: login, power state, identity, permission to switch.
//!
//! It has no permit, so it cannot change anything.

use crate::power::{DriverError, PowerDriver};
use tokio::time::Instant;
use vocabulary::{DeviceCheck, FenceFault, FenceFinding, Identity, Permission, Refusal};

/// What a driver finds out beyond a look.
#[derive(Debug, Default)]
pub struct Access {
    /// See [`DeviceCheck::peer`].
    pub peer: Option<String>,
    pub permission: Permission,
    pub finding: Option<FenceFinding>,
}

impl Access {
    pub(crate) fn denied(why: &str) -> Access {
        let finding = Some(FenceFinding::blocking(FenceFault::Permission, why));
        Access { peer: None, permission: Permission::Denied, finding }
    }
}

/// Checks the device called `device`, which should be that of the machine `expected`. Ends at the deadline at the latest.
pub async fn check(
    driver: &impl PowerDriver,
    device: String,
    expected: &Identity,
    deadline: Instant,
) -> DeviceCheck {
    let look = match driver.look(deadline.min(Instant::now() + driver.look_max())).await {
        Ok(look) => look,
        Err(error) => return refused(device, &error.into()),
    };
    let Access { peer, permission, finding: found } = match expected.admits(&look.identity) {
        Ok(()) => driver.access(deadline).await.map_err(Refusal::from),
        Err(stranger) => Err(stranger),
    }
    .unwrap_or_else(|refusal| Access { finding: Some(finding(&refusal)), ..Access::default() });
    let findings = found.into_iter().collect();
    DeviceCheck { device, power: Some(look.power), guid: look.identity.guid, peer, permission, findings }
}

/// The check of a device that could not even be read.
pub fn refused(device: String, refusal: &Refusal) -> DeviceCheck {
    DeviceCheck { device, findings: vec![finding(refusal)], ..DeviceCheck::default() }
}

/// Refusals are part of the log's format and carry their cause as text, so the drivers' phrases tell the kinds apart. A phrase
/// that is missed only makes the advice less exact.
pub(crate) fn finding(refusal: &Refusal) -> FenceFinding {
    let (fault, why) = match refusal {
        Refusal::NotConfigured(why) => (FenceFault::Settings, why),
        Refusal::NotAdmitted(why) => (login_fault(why), why),
        Refusal::Unreachable(why) if why.contains("certificate") || why.contains("TLS") => {
            (FenceFault::Certificate, why)
        }
        Refusal::Unreachable(why) => (FenceFault::Unreachable, why),
        Refusal::DeviceRefused(why) if why.contains("403 Forbidden") => (FenceFault::Permission, why),
        Refusal::DeviceRefused(why) | Refusal::HeldByOther(why) => (FenceFault::Unreadable, why),
        Refusal::WrongIdentity { expected, found } => {
            (FenceFault::Identity, &format!("expected GUID {expected}, found {found}"))
        }
        Refusal::LeaseEnded | Refusal::Withdrawn | Refusal::TokenTooOld { .. } => {
            (FenceFault::Unreadable, &refusal.to_string())
        }
    };
    FenceFinding::blocking(fault, why)
}

fn login_fault(why: &str) -> FenceFault {
    const PHRASES: [(&str, FenceFault); 5] = [
        (" 401", FenceFault::Password),
        ("all its sessions", FenceFault::SessionsFull),
        ("wrong password", FenceFault::Password),
        ("no such user", FenceFault::Password),
        ("privilege level", FenceFault::Permission),
    ];
    PHRASES.iter().find(|(phrase, _)| why.contains(phrase)).map_or(FenceFault::Login, |(_, fault)| *fault)
}

/// The device's words, if it may count this error as a failed login. A full session table is found before any password is.
pub(crate) fn failed_login(error: &DriverError) -> Option<&str> {
    let DriverError::NotAdmitted(why) = error else { return None };
    (login_fault(why) != FenceFault::SessionsFull).then_some(why)
}
