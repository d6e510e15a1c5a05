//! Backoff after a refused login. BMCs lock out clients that keep trying, and then the right password fails too.
//!
//! The backoff is tied to one configuration of one device, so a new password is tried at once.

use crate::fence::millis;
use crate::power::DriverError;
use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::FenceFault;

/// Pause after one refusal, which may be transient. Also the retry interval of a fence that keeps being refused.
const PAUSE_SHORT: Duration = Duration::from_secs(60);
/// Pause after repeated refusals. iDRAC8 blocks at the third failure and resets its count after 600 s (User's Guide 2.70, "Invalid
/// password credentials"). Higher: a password that was restored on the device is noticed later.
const PAUSE_LONG: Duration = Duration::from_secs(15 * 60);

/// The kind of caller that needs to log in during the pause after a refused login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A power command: may try a login at once, then once a minute.
    Command,
    /// An operator who has just fixed something: may always try a login.
    Operator,
}

#[derive(Debug, Default)]
pub(crate) struct Backoff(Mutex<Option<Pause>>);

#[derive(Debug)]
struct Pause {
    fault: FenceFault,
    reason: String,
    until: Instant,
    /// When a command last ended the pause early.
    lifted: Option<Instant>,
}

impl Backoff {
    /// Checks whether a login may be attempted.
    ///
    /// # Errors
    /// The last refusal, while the pause lasts.
    pub(crate) fn admit(&self) -> Result<(), DriverError> {
        match self.pause().as_ref().filter(|pause| Instant::now() < pause.until) {
            Some(pause) => Err(DriverError::NotAdmitted(pause.fault, pause.reason.clone())),
            None => Ok(()),
        }
    }

    /// Records the result of a login; `None` means success.
    pub(crate) fn record(&self, error: Option<&DriverError>) {
        let mut pause = self.pause();
        match error {
            None => *pause = None,
            // A full session table is reported before the password is checked, so it does not count towards a lockout.
            Some(DriverError::NotAdmitted(fault, reason)) if *fault != FenceFault::SessionsFull => {
                let length = if pause.is_some() { PAUSE_LONG } else { PAUSE_SHORT };
                let reason = format!("{reason}; logins paused for {} to avoid a lockout", millis(length));
                let lifted = pause.as_ref().and_then(|pause| pause.lifted);
                *pause = Some(Pause { fault: *fault, reason, until: Instant::now() + length, lifted });
            }
            Some(_) => {}
        }
    }

    /// Ends the pause, if the urgency allows it.
    pub(crate) fn lift(&self, urgency: Urgency) {
        let (now, mut pause) = (Instant::now(), self.pause());
        let Some(pause) = pause.as_mut() else { return };
        match urgency {
            Urgency::Command if pause.lifted.is_some_and(|at| now < at + PAUSE_SHORT) => {}
            Urgency::Command => (pause.until, pause.lifted) = (now, Some(now)),
            Urgency::Operator => pause.until = now,
        }
    }

    fn pause(&self) -> MutexGuard<'_, Option<Pause>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which logins are sent when a caller tries every 10 s and is always refused.
    async fn logins(fault: FenceFault, urgency: Option<Urgency>, seconds: u64) -> Vec<u64> {
        let (backoff, mut sent) = (Backoff::default(), vec![]);
        for second in (0..seconds).step_by(10) {
            if let Some(urgency) = urgency {
                backoff.lift(urgency);
            }
            if backoff.admit().is_ok() {
                sent.push(second);
                backoff.record(Some(&DriverError::NotAdmitted(fault, String::new())));
            }
            tokio::time::advance(Duration::from_secs(10)).await;
        }
        sent
    }

    #[tokio::test(start_paused = true)]
    async fn polling_never_fails_three_logins_in_ten_minutes() {
        assert_eq!(logins(FenceFault::Password, None, 2000).await, [0, 60, 960, 1860]);
        assert_eq!(logins(FenceFault::Password, Some(Urgency::Command), 140).await, [0, 10, 70, 130]);
        assert_eq!(logins(FenceFault::Password, Some(Urgency::Operator), 30).await, [0, 10, 20]);
        assert_eq!(logins(FenceFault::SessionsFull, None, 30).await, [0, 10, 20]);
    }
}
