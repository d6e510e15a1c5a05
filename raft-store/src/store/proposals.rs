//! Puts proposals into the log, and waits for their outcome.
//!
//! Why it exists: a proposal that its caller has given up is still in the log. Each repetition would lengthen the log just when the members
//! cannot keep up.
//! What it never does: report the outcome of one proposal for another.

use crate::base::clock::boottime;
use crate::base::types::{Proposed, Types, Vote};
use crate::store::{PROPOSAL_BYTES_MAX, ProposeError, Store};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use policies::{Actor, Applied, Command, LogIndex, Millis, Proposal, Rejected, causes};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self};
use tokio::time::{sleep, timeout};

/// While entries keep arriving at a voter, a proposal is awaited for up to this many times `propose_limit`.
const WAITS_MAX: u64 = 10;

type Outcome = Result<(LogIndex, Result<Applied, Rejected>), ProposeError>;

/// A proposal in the log.
struct Appended {
    vote: Vote,
    command: Command,
    outcome: oneshot::Receiver<ClientWriteResult<Types>>,
}

impl Appended {
    fn is_undecided(&mut self) -> bool {
        matches!(self.outcome.try_recv(), Err(TryRecvError::Empty))
    }
}

/// Each author's last proposal, if nobody awaits it any more.
#[derive(Default)]
pub(crate) struct Abandoned(Mutex<BTreeMap<Actor, Appended>>);

impl Abandoned {
    /// Whether `proposal` repeats its author's last one, which may still commit. After any other proposal of that author, the same command
    /// is a new order.
    fn is_repeated_by(&self, proposal: &Proposal, vote: Vote) -> bool {
        let mut all = self.0.lock();
        all.retain(|_, appended| appended.vote == vote && appended.is_undecided());
        let is_repeat = all.get(&proposal.by).is_some_and(|last| last.command == proposal.command);
        if !is_repeat {
            all.remove(&proposal.by);
        }
        is_repeat
    }
}

/// A proposal that is awaited. If it is dropped before its outcome is known, it counts as abandoned.
struct Awaited<'a> {
    store: &'a Store,
    proposal: Proposal,
    /// `None` while the proposal is not in the log, and once its outcome is known.
    appended: Option<Appended>,
}

impl Awaited<'_> {
    /// Offers the proposal again as long as openraft refuses it for lack of a quorum. Cancel safe. Do not call it after it has returned.
    async fn outcome(&mut self) -> Outcome {
        let written = loop {
            let appended = match &mut self.appended {
                Some(appended) => appended,
                None => {
                    sleep(Duration::from_millis(self.store.inner.timing.heartbeat.0.div_ceil(4))).await;
                    self.appended.insert(self.store.offer(&self.proposal).await?)
                }
            };
            let written = (&mut appended.outcome).await;
            self.appended = None;
            let written = written.map_err(|_gone| ProposeError::Fatal(self.store.why_stopped()))?;
            if !written.as_ref().is_err_and(lacks_quorum) {
                break written;
            }
        };

        let written = written.map_err(|error| match error {
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                unknown(LEADERSHIP_LOST)
            }
            ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
                unknown(&causes(&error))
            }
        })?;
        let result = written.data.0.ok_or_else(|| unknown("the entry was not a proposal"))?;
        Ok((LogIndex(written.log_id.index), result))
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(appended) = self.appended.take() {
            self.store.inner.abandoned.0.lock().insert(std::mem::take(&mut self.proposal.by), appended);
        }
    }
}

/// Whether openraft still leads, but appended nothing because no majority has answered within `election_max`.
pub(super) fn lacks_quorum(error: &ClientWriteError<Types>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(forward) if forward.reason == ForwardReason::LeaseExpired)
}

const LEADERSHIP_LOST: &str = "leadership was lost during the request";

fn unknown(reason: &str) -> ProposeError {
    ProposeError::OutcomeUnknown { reason: reason.to_owned() }
}

impl Store {
    /// Proposes a command, and waits until it is committed and applied here; its [`crate::StoreEvent::Applied`] is sent before this
    /// returns. Gives up after `propose_limit`, or later while large entries are still arriving at a voter.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], `TooLarge` and `AboveLevel` mean that nothing was proposed; after
    /// [`ProposeError::OutcomeUnknown`] only the log can tell. Repeating that proposal adds no entry while the first is undecided.
    pub async fn propose(&self, proposal: Proposal) -> Outcome {
        let mut awaited = self.append(proposal).await?;
        let (limit, mut waits) = (self.inner.timing.propose_limit, 0);
        loop {
            if let Ok(outcome) = timeout(Duration::from_millis(limit.0), awaited.outcome()).await {
                return outcome;
            }
            waits += 1;
            let is_arriving = self.last_progress().is_some_and(|at| boottime().since(at) < limit);
            if !is_arriving || waits == WAITS_MAX {
                let waited = Millis(limit.0.saturating_mul(waits));
                return Err(unknown(&format!("it was not committed within {waited}")));
            }
        }
    }

    /// Like [`Store::propose`], but waits as long as this leadership lasts. For callers that would propose the same again after a timeout.
    ///
    /// # Errors
    /// As [`Store::propose`].
    pub async fn propose_until_decided(&self, proposal: Proposal) -> Outcome {
        let mut server = self.inner.raft.server_metrics();
        let vote = server.borrow_watched().vote;
        let mut awaited = self.append(proposal).await?;
        let deposed =
            async { drop(server.wait_until(|now| now.vote != vote || !now.state.is_leader()).await) };
        tokio::select! {
            biased;
            outcome = awaited.outcome() => outcome,
            () = deposed => Err(unknown(LEADERSHIP_LOST)),
        }
    }

    async fn append(&self, proposal: Proposal) -> Result<Awaited<'_>, ProposeError> {
        let found = serde_json::to_vec(&proposal).map_or(usize::MAX, |json| json.len());
        if found > PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge { found });
        }

        let appended = Some(self.offer(&proposal).await?);
        Ok(Awaited { store: self, proposal, appended })
    }

    /// Queues the proposal for the Raft core.
    async fn offer(&self, proposal: &Proposal) -> Result<Appended, ProposeError> {
        let _appending = self.inner.appending.read().await;
        // Only a refusal here is reported as "nothing was proposed". A third member may still commit a proposal that a new leader truncated.
        if !self.is_leader() || self.inner.transferring.load(Ordering::SeqCst) {
            let leader = self.leader().filter(|leader| leader.id != self.inner.me);
            return Err(self.fatal_error().map_or(ProposeError::NotLeader { leader }, ProposeError::Fatal));
        }
        let (needs, level) = (proposal.command.required_level(), self.read(|state| state.level));
        if needs > level {
            let members = self.members().into_iter().map(|member| member.id);
            let behind = members.filter(|id| self.supports(*id) < Some(needs)).collect();
            return Err(ProposeError::AboveLevel { needs, level, behind });
        }
        let vote = Vote::from(self.inner.raft.metrics().borrow_watched().vote);
        if self.inner.abandoned.is_repeated_by(proposal, vote) {
            return Err(unknown("the same change is already in the log and waits for a majority"));
        }

        let (responder, outcome) = OneshotResponder::new_pair();
        let queued = self.inner.raft.client_write_ff(Proposed(proposal.clone()), Some(responder)).await;
        queued.map_err(|fatal| ProposeError::Fatal(causes(&fatal)))?;
        Ok(Appended { vote, command: proposal.command.clone(), outcome })
    }
}
