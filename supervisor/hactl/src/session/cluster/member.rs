//! `hactl member add`: check both addresses, add a learner, wait for it to catch up, then let it vote.
//!
//! Each step can be interrupted and repeated. Until the last one the quorum is untouched.

use crate::render;
use crate::session::follow::wait::{ProgressLog, is_refused_as};
use crate::session::{CliError, CliResult, Session};
use ha_api::base::address::host_port;
use ha_api::client::ClientError;
use ha_api::types::{AddMemberRequest, Committed, MemberList};
use ha_api::{ErrorCode, Problem};
use policies::MemberId;
use reqwest::Method;
use std::time::{Duration, Instant};

/// Pause between attempts while the new member starts or catches up.
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl Session {
    pub(crate) async fn add_member(
        &self,
        new: &AddMemberRequest,
        learner: bool,
        wait: Option<Duration>,
    ) -> CliResult {
        for (flag, address) in [("--member-addr", &new.member_addr), ("--api-addr", &new.api_addr)] {
            host_port(address)
                .ok_or_else(|| CliError::Usage(format!("{flag} {address:?} is not HOST:PORT")))?;
        }
        let (began, limit) = (Instant::now(), wait.unwrap_or(self.timeout()));
        let left = || limit.saturating_sub(began.elapsed());
        let add = async || self.add_learner(new, learner).await;
        let mut committed = retry(ErrorCode::MemberUnreachable, limit, add).await?;
        let mut may_vote = false;
        let voting = async {
            // Wait even without --wait: a leader on the first release would promote a learner that it has never reached.
            let catch_up = wait.map(|_| left()).or((!learner).then_some(limit));
            self.wait_for_member(catch_up, new.id, true).await?;
            if !learner {
                let path = format!("/v1/members/{}/promote", new.id.0);
                let promote = async || self.client.order(Method::POST, &path, &()).await;
                let promoted = retry(ErrorCode::NotYet, left(), promote).await;
                may_vote = promoted.as_ref().err().is_none_or(may_have_promoted);
                let promoted = promoted?;
                committed.index = promoted.index;
                committed.events.extend(promoted.events);
            }
            Ok::<(), CliError>(())
        }
        .await;
        self.print(&committed, render::committed)?;
        let done = match voting {
            Ok(()) => self.wait_for_member(wait.filter(|_| !learner).map(|_| left()), new.id, false).await,
            Err(failure) => Err(failure),
        };
        if done.is_err() {
            ProgressLog::default().print(vec![next_step(new.id, may_vote)])?;
        }
        done
    }

    /// A permanent learner may be added before it runs. If the id is taken, the leader decides.
    async fn add_learner(&self, new: &AddMemberRequest, stays: bool) -> Result<Committed, ClientError> {
        let MemberList { members, .. } = self.client.get("/v1/members").await?;
        let known = members.iter().find(|it| it.id == new.id);
        let taken =
            known.is_some_and(|it| it.voter || it.address != new.member_addr || it.api != new.api_addr);
        let verify = !stays && !taken;
        if verify {
            self.check_api(new).await?;
        }
        self.client.order(Method::POST, &format!("/v1/members?verify={verify}"), new).await
    }

    /// Checks the API address from this client, because clients are redirected there whenever the new member leads.
    async fn check_api(
        &self,
        AddMemberRequest { id, api_addr, .. }: &AddMemberRequest,
    ) -> Result<(), ClientError> {
        let (code, error) = match self.client.at(api_addr, self.timeout())?.get_once("/v1/members").await {
            Ok(MemberList { answered_by, .. }) if answered_by == *id => return Ok(()),
            Ok(MemberList { answered_by, .. }) => {
                (ErrorCode::Rejected, format!("{api_addr} belongs to {answered_by}, not {id}"))
            }
            // Its certificate is this cluster's and valid for the address, but a new member has no tokens yet.
            Err(error) if is_refused_as(&error, ErrorCode::NotAuthenticated) => return Ok(()),
            Err(ClientError::Unreachable(reasons)) => {
                (ErrorCode::MemberUnreachable, format!("{id} does not answer at {}", reasons.join("; ")))
            }
            Err(error) => return Err(error),
        };
        let hint = "start ha-supervisord there, and compare --api-addr with its config.toml";
        Err(ClientError::Refused(Problem::new(code, format!("{error}; nothing was changed"), hint)))
    }
}

fn may_have_promoted(failure: &CliError) -> bool {
    let is = |code| matches!(failure, CliError::Cluster(error) if is_refused_as(error, code));
    is(ErrorCode::OutcomeUnknown) || is(ErrorCode::NoQuorum)
}

/// Raft counts a voter as soon as its promotion is logged. If the second voter dies then, it cannot even be removed.
fn next_step(id: MemberId, may_vote: bool) -> String {
    match may_vote {
        true => format!(
            "{id} may already be a voter, and the quorum may depend on it. Keep its data directory, \
             make sure that ha-supervisord runs there, then repeat this command"
        ),
        false => format!("repeat this command to finish, or withdraw with `hactl member remove {}`", id.0),
    }
}

/// Retries a request while it is refused with `code`, and prints the reason to standard error.
async fn retry(
    code: ErrorCode,
    limit: Duration,
    order: impl AsyncFn() -> Result<Committed, ClientError>,
) -> Result<Committed, CliError> {
    let (began, mut log) = (Instant::now(), ProgressLog::default());
    loop {
        match order().await {
            Err(error) if is_refused_as(&error, code) && began.elapsed() < limit => {
                log.print(vec![format!("retrying: {error}")])?;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            result => return Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_is_not_advised_after_an_unconfirmed_promotion() {
        let advice =
            |problem| next_step(MemberId(2), may_have_promoted(&ClientError::Refused(problem).into()));
        assert!(advice(Problem::outcome_unknown()).contains("Keep its data directory"));
        assert!(advice(Problem::new(ErrorCode::NotYet, "m2 is behind", "")).contains("member remove 2"));
    }
}
