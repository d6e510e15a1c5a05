//! `hactl member add`: check both addresses, add a learner, wait for it to catch up, then let it vote.
//!
//! Each step can be interrupted and repeated. Only the last step affects the quorum.

use crate::args::{Wait, Watch};
use crate::render::{self, Screen};
use crate::session::follow::wait::{ProgressLog, is_refused_as};
use crate::session::{CliError, CliResult, Session, inventory};
use clap::{Args, Subcommand};
use ha_api::base::address::host_port;
use ha_api::client::ClientError;
use ha_api::types::{AddMemberRequest, Committed, MemberList, TransferLeaderRequest};
use ha_api::{ErrorCode, Problem};
use policies::MemberId;
use reqwest::Method;
use std::time::{Duration, Instant};

/// Pause between attempts while the new member starts or catches up.
const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// List members and open invitations; works without a quorum.
    #[command(after_help = "Example:\n  hactl member list --watch")]
    List(Watch),
    /// Add a running member; it votes once it has caught up.
    ///
    /// Nothing is changed unless the member answers at both addresses within --timeout (or --wait).
    #[command(
        after_help = "Example:\n  hactl member add 2 --member-addr 10.0.0.2:7101 --api-addr 10.0.0.2:7201"
    )]
    Add {
        /// Member id, as given to `ha-supervisord invite`.
        id: u64,
        #[command(flatten)]
        addrs: Box<MemberAddrs>,
        /// Add it without a vote; its addresses are not checked.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a member, or withdraw its invitation or an unfinished `member add`.
    ///
    /// Refused if the remaining voters would have no quorum. Give a replacement a new id. If the member had ca.key, run `ha-supervisord rotate-ca` afterwards.
    #[command(after_help = "Example:\n  hactl member remove 2 --wait=30s")]
    Remove {
        /// Member id.
        id: u64,
        #[command(flatten)]
        wait: Wait,
        /// Proceed even if most remaining voters receive no heartbeats from some node. Also withdraws an invitation that is not listed.
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another voter.
    #[command(after_help = "Example:\n  hactl member transfer 2 --wait=30s")]
    Transfer {
        /// Member id.
        id: u64,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MemberAddrs {
    /// The member's HOST:PORT for traffic between members.
    #[arg(long)]
    pub(crate) member_addr: String,
    /// The member's HOST:PORT for the API.
    #[arg(long)]
    pub(crate) api_addr: String,
}

impl Session {
    pub(crate) async fn member(&self, verb: MemberVerb) -> CliResult {
        match verb {
            MemberVerb::List(watch) => {
                let screen = render::members as fn(&MemberList, &Screen) -> String;
                self.show_or_watch(watch, "/v1/members", screen).await
            }
            MemberVerb::Add { id, addrs, learner, wait } => {
                let (member_addr, api_addr) = (addrs.member_addr, addrs.api_addr);
                let new = AddMemberRequest { id: MemberId(id), member_addr, api_addr };
                self.add_member(&new, learner, wait.wait).await
            }
            MemberVerb::Remove { id, wait, force } => {
                let path = format!("/v1/members/{id}{}", if force { "?force=true" } else { "" });
                let committed: Committed = self.client.order(Method::DELETE, &path, &()).await?;
                self.print(&committed, render::committed)?;
                inventory::print_warnings(&committed.warnings)?;
                self.wait_for_removal(wait.wait, MemberId(id)).await
            }
            MemberVerb::Transfer { id, wait } => {
                let transfer = TransferLeaderRequest { to: MemberId(id) };
                self.transfer(&transfer).await?;
                self.wait_for_transfer(wait.wait, transfer.to).await?;
                self.print(&transfer, |transfer| format!("member {} leads\n", transfer.to.0))
            }
        }
    }

    /// Requests a leadership transfer, and repeats the request at the new leader if another member wins the election. That can happen on a
    /// busy host, because the target has a head start of only one Raft heartbeat.
    async fn transfer(&self, transfer: &TransferLeaderRequest) -> Result<(), ClientError> {
        const ELECTIONS_MAX: usize = 3;
        for _ in 1..ELECTIONS_MAX {
            match self.client.order_no_content(Method::POST, "/v1/leader", transfer).await {
                Err(error) if is_refused_as(&error, ErrorCode::Rejected) => {}
                result => return result,
            }
        }
        self.client.order_no_content(Method::POST, "/v1/leader", transfer).await
    }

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
            // Wait for the learner to catch up even without --wait: a leader on the first software release would promote a learner that it
            // has never reached.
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

    /// Checks the member's addresses, then adds it as a learner. A permanent learner (`stays`) is not checked, because it may be added
    /// before it runs. If the id is already taken, the check is skipped too and the leader decides.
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
            // Count this as success: the member's certificate is from this cluster and valid for the address. A new member just has no
            // bearer tokens yet.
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

/// Returns advice after a failed `member add`. The new member may have to keep running, because Raft counts it as a voter once its promotion
/// is logged. If one of only two voters dies, it cannot even be removed.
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

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("member add", Api("post", "/v1/members")),
        ("member list", Api("get", "/v1/members")),
        ("member remove", Api("delete", "/v1/members/{id}")),
        ("member transfer", Own("`Transfer`, as in the request")),
    ]
};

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
