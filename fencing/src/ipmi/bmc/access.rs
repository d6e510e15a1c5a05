//! Logins at an IPMI BMC: the pause after a refusal, and the trial login of a check.

use super::super::live::{LiveSession, SessionError};
use super::super::open;
use super::super::port::BmcChannel;
use super::BmcInner;
use crate::check::{DeviceAccess, finding};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use vocabulary::{FenceFinding, Permission};

/// Time for the trial login: five exchanges with a BMC that takes two seconds for each.
const TRIAL_MAX: Duration = Duration::from_secs(10);

impl BmcInner {
    /// Every session is opened here.
    pub(super) async fn log_in(
        &self,
        channel: BmcChannel,
        attempt: u32,
        deadline: Instant,
    ) -> Result<LiveSession, SessionError> {
        self.backoff.admit().map_err(SessionError::Fatal)?;
        let opened = open::open(channel, &self.settings.login, attempt, deadline).await;
        match &opened {
            Ok(_) => self.backoff.record(None),
            Err(SessionError::Fatal(error)) => self.backoff.record(Some(error)),
            Err(SessionError::NoResponse | SessionError::UserIgnored | SessionError::Restart) => {}
        }
        opened
    }

    /// Tries a fresh login, as the next leader would have to: an open session hides a changed password and a full session table. The open
    /// session is kept, because it may be the only remaining way to fence.
    pub(super) async fn access(&self, deadline: Instant) -> DeviceAccess {
        let session = timeout_at(deadline, self.session.lock()).await.ok();
        let request_time = session.and_then(|session| session.as_ref().map(LiveSession::response_time));
        let mut peer = None;
        let trial = async {
            let to = self.resolve(0).await?;
            peer = Some(to.to_string());
            let channel =
                self.port.channel(to).map_err(|source| self.io_failure("open a socket for", source))?;
            self.log_in(channel, 1, deadline).await
        };
        let finding = match timeout_at(deadline.min(Instant::now() + TRIAL_MAX), trial).await {
            Ok(Err(SessionError::Fatal(error))) => {
                let FenceFinding { fault, detail, .. } = finding(error);
                Some(FenceFinding::warning(
                    fault,
                    &format!("new logins fail, only the open session still works: {detail}"),
                ))
            }
            // The BMC has just responded to a power reading; one lost datagram is not worth reporting.
            Ok(Ok(_) | Err(SessionError::NoResponse | SessionError::UserIgnored | SessionError::Restart))
            | Err(_) => None,
        };
        // The login proves the permission: it raises each session to Operator, which Chassis Control needs (IPMI 2.0 appendix G).
        DeviceAccess {
            peer,
            permission: Permission::Granted,
            request_time,
            boot: None,
            boot_unlisted: false,
            findings: Vec::from_iter(finding),
        }
    }
}
