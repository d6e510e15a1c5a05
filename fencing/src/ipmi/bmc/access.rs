//! Logins at an IPMI BMC: the pause after a refusal, and the trial login of a check.

use super::super::live::{Failed, Live};
use super::super::open;
use super::super::port::Line;
use super::Shared;
use crate::check::{Access, finding};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use vocabulary::{FenceFinding, Permission};

/// Time for the trial login: five exchanges with a BMC that takes two seconds for each.
const TRIAL_MAX: Duration = Duration::from_secs(10);

impl Shared {
    /// Every session is opened here.
    pub(super) async fn log_in(&self, line: Line, attempt: u32, deadline: Instant) -> Result<Live, Failed> {
        self.backoff.admit().map_err(Failed::For)?;
        let opened = open::open(line, &self.settings.login, attempt, deadline).await;
        match &opened {
            Ok(_) => self.backoff.record(None),
            Err(Failed::For(error)) => self.backoff.record(Some(error)),
            Err(Failed::Silent | Failed::Restart) => {}
        }
        opened
    }

    /// Logs in as the next leader would have to: an open session hides a changed password and a full session table. That
    /// session is kept, for it may be the only way left to fence.
    pub(super) async fn access(&self, deadline: Instant) -> Access {
        let session = timeout_at(deadline, self.session.lock()).await.ok();
        let request_time = session.and_then(|session| session.as_ref().map(Live::answer_time));
        let mut peer = None;
        let trial = async {
            let to = self.resolve(0).await?;
            peer = Some(to.to_string());
            let line = self.port.line(to).map_err(|source| self.no_way("open a socket for", source))?;
            self.log_in(line, 1, deadline).await
        };
        let finding = match timeout_at(deadline.min(Instant::now() + TRIAL_MAX), trial).await {
            Ok(Err(Failed::For(error))) => {
                let FenceFinding { fault, detail, .. } = finding(error);
                Some(FenceFinding::warning(
                    fault,
                    &format!("new logins fail, only the open session still works: {detail}"),
                ))
            }
            // The BMC has just answered a look; one lost datagram is no finding.
            Ok(Ok(_) | Err(Failed::Silent | Failed::Restart)) | Err(_) => None,
        };
        // Each session is raised to Operator, which Chassis Control needs (IPMI 2.0 appendix G).
        Access {
            peer,
            permission: Permission::Granted,
            request_time,
            boot: None,
            boot_unlisted: false,
            findings: Vec::from_iter(finding),
        }
    }
}
