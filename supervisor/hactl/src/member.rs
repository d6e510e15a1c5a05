//! `hactl member add`: check both addresses, add a learner, wait for it to catch up, then let it vote.
//!
//! Each step can be interrupted and repeated. Until the last one the quorum is untouched.

use crate::render;
use crate::run::{Done, Failure, Session};
use crate::wait::{Told, is_refused_as};
use reqwest::Method;
use std::time::{Duration, Instant};
use supervisor::api::answers::{Committed, Members};
use supervisor::api::{Code, NewMember, Problem};
use supervisor::client::ClientError;
use supervisor::config::host_port;

/// Pause between attempts while the new member starts or catches up.
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl Session {
    pub(crate) async fn add_member(&self, new: &NewMember, learner: bool, wait: Option<Duration>) -> Done {
        for (flag, address) in [("--member-addr", &new.member_addr), ("--api-addr", &new.api_addr)] {
            host_port(address)
                .ok_or_else(|| Failure::Usage(format!("{flag} {address:?} is not HOST:PORT")))?;
        }
        let (began, limit) = (Instant::now(), wait.unwrap_or(self.timeout()));
        let left = || limit.saturating_sub(began.elapsed());
        let add = async || self.add_learner(new, learner).await;
        let mut committed = retry(Code::MemberUnreachable, limit, add).await?;
        let voting = async {
            // Also without --wait: a leader of the first release would promote a learner that it has never reached.
            let catch_up = wait.map(|_| left()).or((!learner).then_some(limit));
            self.wait_for_member(catch_up, new.id, true).await?;
            if !learner {
                let path = format!("/v1/members/{}/promote", new.id.0);
                let promote = async || self.client.order(Method::POST, &path, &()).await;
                let promoted = retry(Code::NotYet, left(), promote).await?;
                committed.index = promoted.index;
                committed.events.extend(promoted.events);
            }
            Ok::<(), Failure>(())
        }
        .await;
        self.print(&committed, render::committed)?;
        if voting.is_err() {
            let next =
                format!("repeat this command to finish, or withdraw with `hactl member remove {}`", new.id.0);
            Told::default().tell(vec![next])?;
        }
        voting?;
        self.wait_for_member(wait.filter(|_| !learner).map(|_| left()), new.id, false).await
    }

    /// One that stays a learner may be added before it runs. For an id that is taken, the leader has the answer.
    async fn add_learner(&self, new: &NewMember, stays: bool) -> Result<Committed, ClientError> {
        let Members { members, .. } = self.client.get("/v1/members").await?;
        let known = members.iter().find(|it| it.id == new.id);
        let taken =
            known.is_some_and(|it| it.voter || it.address != new.member_addr || it.api != new.api_addr);
        let verify = !stays && !taken;
        if verify {
            self.check_api(new).await?;
        }
        self.client.order(Method::POST, &format!("/v1/members?verify={verify}"), new).await
    }

    /// Checked from here, because clients are redirected to that address whenever the new member leads.
    async fn check_api(&self, NewMember { id, api_addr, .. }: &NewMember) -> Result<(), ClientError> {
        let (code, error) = match self.client.at(api_addr, self.timeout())?.get_once("/v1/members").await {
            Ok(Members { answered_by, .. }) if answered_by == *id => return Ok(()),
            Ok(Members { answered_by, .. }) => {
                (Code::Rejected, format!("{api_addr} belongs to {answered_by}, not {id}"))
            }
            // Its certificate is this cluster's and valid for the address, but a new member has no tokens yet.
            Err(error) if is_refused_as(&error, Code::NotAuthenticated) => return Ok(()),
            Err(ClientError::Unreachable(why)) => {
                (Code::MemberUnreachable, format!("{id} does not answer at {}", why.join("; ")))
            }
            Err(error) => return Err(error),
        };
        let hint = "start ha-supervisord there, and compare --api-addr with its config.toml";
        Err(ClientError::Refused(Problem::new(code, format!("{error}; nothing was changed"), hint)))
    }
}

/// Repeats an order while it is refused with `code`, and says why on standard error.
async fn retry(
    code: Code,
    limit: Duration,
    order: impl AsyncFn() -> Result<Committed, ClientError>,
) -> Result<Committed, Failure> {
    let (began, mut told) = (Instant::now(), Told::default());
    loop {
        match order().await {
            Err(error) if is_refused_as(&error, code) && began.elapsed() < limit => {
                told.tell(vec![format!("retrying: {error}")])?;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            answer => return Ok(answer?),
        }
    }
}
