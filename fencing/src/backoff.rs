//! The pause after a refused login. BMCs lock out whoever keeps trying, and then the right password fails too.
//!
//! It belongs to one description of one device: a new password is tried at once.

use crate::fence::millis;
use crate::power::DriverError;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::FenceFault;

/// After one refusal, which may have been a hiccup of the device. Also the pace of a fence that keeps being refused.
const PAUSE_SHORT: Duration = Duration::from_secs(60);
/// After more. iDRAC8 blocks at the third failure and resets its count after 600 s (User's Guide 2.70, "Invalid password
/// credentials"). Higher: a password that was restored on the device is noticed later.
const PAUSE_LONG: Duration = Duration::from_secs(15 * 60);

/// Who wants a login during the pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A power command: tries at once, then once a minute.
    Command,
    /// A person who has just fixed something: always tries.
    Operator,
}

#[derive(Debug, Default)]
pub(crate) struct Backoff(Mutex<Option<Pause>>);

#[derive(Debug)]
struct Pause {
    fault: FenceFault,
    why: String,
    until: Instant,
    /// When a command last cut it short.
    lifted: Option<Instant>,
}

impl Backoff {
    /// Before a login.
    ///
    /// # Errors
    /// The last refusal, while the pause lasts.
    pub(crate) fn admit(&self) -> Result<(), DriverError> {
        match self.pause().as_ref().filter(|pause| Instant::now() < pause.until) {
            Some(pause) => Err(DriverError::NotAdmitted(pause.fault, pause.why.clone())),
            None => Ok(()),
        }
    }

    /// After a login; `None`: it succeeded.
    pub(crate) fn record(&self, error: Option<&DriverError>) {
        let mut pause = self.pause();
        match error {
            None => *pause = None,
            // A full session table is found before any password is, so it counts towards no lockout.
            Some(DriverError::NotAdmitted(fault, why)) if *fault != FenceFault::SessionsFull => {
                let length = if pause.is_some() { PAUSE_LONG } else { PAUSE_SHORT };
                let why = format!("{why}; logins paused for {} to avoid a lockout", millis(length));
                let lifted = pause.as_ref().and_then(|pause| pause.lifted);
                *pause = Some(Pause { fault: *fault, why, until: Instant::now() + length, lifted });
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a login is sent by somebody who wants one every 10 s and is refused each time.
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
