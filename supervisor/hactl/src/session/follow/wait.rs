//! `--wait`: polls an order until it is done, and prints progress to standard error.
//!
//! The API responds when an order is committed, long before it is carried out. This module never resubmits an order and never assumes
//! success: a timeout gives the exit code for "outcome unknown".

use crate::session::follow::feed::EventFeed;
use crate::session::follow::progress::{joined, removed, transferred, verification};
use crate::session::{CliError, CliResult, Exit, Session, segment};
use ha_api::ErrorCode;
use ha_api::client::ClientError;
use ha_api::progress::{OrderProgress, from_state};
use ha_api::types::{ClusterStatus, FailoverDetail, FailoverLine, InstanceDetail, NodeDetail, OrderState};
use openstack::CallError;
use policies::{LogIndex, MemberId, PlanId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Poll interval when no event arrives. Verdicts and waiting reasons can change without an event.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Poll interval during membership changes. Catching up emits no event and takes a second or two.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the leader may take to begin an order or report why it waits. It needs a few milliseconds.
const DECISION_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(crate) enum OrderKind {
    Move,
    Approval,
    Fence,
    Release,
    Power,
    Backup,
    Drill,
}

/// Prints messages to standard error, each distinct line only once.
#[derive(Default)]
pub(crate) struct ProgressLog {
    lines: BTreeSet<String>,
    last: String,
}

impl ProgressLog {
    pub(crate) fn print(&mut self, lines: Vec<String>) -> Result<(), CliError> {
        for line in lines {
            self.last.clone_from(&line);
            if self.lines.insert(line) {
                crate::output::eprint_line(&self.last)?;
            }
        }
        Ok(())
    }
}

impl Session {
    /// Polls until the order completes or fails, or `limit` expires. Polls after each event, and after `interval` without one. Returns
    /// immediately if `limit` is `None`.
    pub(crate) async fn wait(
        &self,
        limit: Option<Duration>,
        interval: Duration,
        poll: impl AsyncFn() -> Result<OrderProgress, ClientError>,
    ) -> CliResult {
        let Some(limit) = limit else { return Ok(Exit::Success) };
        let until = Instant::now() + limit;
        let mut feed = EventFeed::from_now(&self.client);
        let mut log = ProgressLog::default();
        loop {
            // Subscribe before polling, so that no change is missed.
            let polled = tokio::time::timeout_at(until, async {
                feed.listen().await?;
                poll().await
            });
            match polled.await {
                Ok(Ok(OrderProgress::UnderWay(lines))) => log.print(lines)?,
                Ok(Ok(OrderProgress::Done(lines))) => {
                    log.print(lines)?;
                    return Ok(Exit::Success);
                }
                Ok(Ok(OrderProgress::Ended(lines, reason))) => {
                    log.print(lines)?;
                    return Err(CliError::Ended(reason));
                }
                Ok(Err(error)) if is_transient(&error) => {
                    log.print(vec![format!("still waiting: {}", policies::causes(&error))])?;
                }
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => {}
            }
            if Instant::now() >= until {
                return Err(CliError::TimedOut { limit, last: log.last });
            }
            feed.wait_for_event(until.min(Instant::now() + interval)).await?;
        }
    }

    pub(crate) async fn order_state(&self, order: LogIndex) -> Result<OrderState, ClientError> {
        self.client.get(&format!("/v1/orders/{}", order.0)).await
    }

    /// Follows the order that was committed at `order`, for the instance or node `name`.
    pub(crate) async fn wait_for_order(
        &self,
        limit: Option<Duration>,
        order: LogIndex,
        kind: OrderKind,
        name: &str,
    ) -> CliResult {
        self.wait_for_parts(limit, order, kind, &[name]).await
    }

    /// Follows an order that has a part for each of `names`, until all parts have ended.
    pub(crate) async fn wait_for_parts(
        &self,
        limit: Option<Duration>,
        order: LogIndex,
        kind: OrderKind,
        names: &[&str],
    ) -> CliResult {
        if limit.is_none() && matches!(kind, OrderKind::Move | OrderKind::Fence) {
            self.report_if_waiting(order).await?;
        }
        let poll = async || match self.order_state(order).await {
            Err(error) if is_refused_as(&error, ErrorCode::NotThere) => {
                let mut parts = vec![];
                for name in names {
                    parts.push(self.progress_by_state(order, kind, name).await?);
                }
                Ok(OrderProgress::of_all(parts))
            }
            state => state.map(OrderProgress::from),
        };
        self.wait(limit, POLL_INTERVAL, poll).await
    }

    /// Derives progress from the state, for a leader that lacks the order's events or runs software release f055d52.
    async fn progress_by_state(
        &self,
        order: LogIndex,
        kind: OrderKind,
        name: &str,
    ) -> Result<OrderProgress, ClientError> {
        let node =
            async |name: &str| self.client.get::<NodeDetail>(&format!("/v1/nodes/{}", segment(name))).await;
        let instance =
            async || self.client.get::<InstanceDetail>(&format!("/v1/instances/{}", segment(name))).await;
        Ok(match kind {
            OrderKind::Move => {
                let detail = instance().await?;
                from_state::evacuation(order, &detail, &self.plans(order, &detail.failovers, |_| true).await?)
            }
            OrderKind::Approval => {
                let node = match node(instance().await?.record.node.as_str()).await {
                    // Tenants cannot see nodes.
                    Err(error) if is_refused_as(&error, ErrorCode::NotAllowed) => None,
                    node => Some(node?),
                };
                let detail = instance().await?;
                let plans = self.plans(order, &detail.failovers, |_| true).await?;
                from_state::approval(order, node.as_ref(), &detail, &plans)
            }
            OrderKind::Fence => {
                // Read the node first: if its pending fence order is already gone, the next request is sure to see the resulting failover.
                let detail = node(name).await?;
                let all: Vec<FailoverLine> = self.client.get("/v1/failovers").await?;
                let plans = self.plans(order, &all, |line| line.from == detail.record.node.name).await?;
                from_state::fence(order, &detail, &plans)
            }
            OrderKind::Release => from_state::release(&node(name).await?),
            OrderKind::Power => from_state::manual_power(order, &node(name).await?),
            OrderKind::Backup => from_state::backup(order, &instance().await?),
            OrderKind::Drill => from_state::drill(order, &node(name).await?),
        })
    }

    /// Returns the details of the matching failovers that began after the order, oldest first.
    async fn plans(
        &self,
        order: LogIndex,
        newest_first: &[FailoverLine],
        is_match: impl Fn(&FailoverLine) -> bool,
    ) -> Result<Vec<FailoverDetail>, ClientError> {
        let after = newest_first.iter().rev().filter(|line| line.id.0 > order.0 && is_match(line));
        let ids: Vec<PlanId> = after.map(|line| line.id).collect();
        let mut plans = vec![];
        for id in ids {
            plans.push(self.client.get(&format!("/v1/failovers/{id}")).await?);
        }
        Ok(plans)
    }

    /// Without `--wait`, reports immediately if the order cannot begin.
    async fn report_if_waiting(&self, order: LogIndex) -> Result<(), CliError> {
        let until = Instant::now() + DECISION_MAX;
        loop {
            let lines = match self.order_state(order).await {
                Ok(state) if !state.is_waiting => return Ok(()),
                Ok(state) => match state.into() {
                    OrderProgress::UnderWay(lines)
                    | OrderProgress::Done(lines)
                    | OrderProgress::Ended(lines, _) => lines,
                },
                Err(error) if is_refused_as(&error, ErrorCode::NotThere) => return Ok(()),
                Err(error) => vec![format!("cannot tell whether it has begun: {}", policies::causes(&error))],
            };
            if !lines.is_empty() || Instant::now() >= until {
                return ProgressLog::default().print(lines);
            }
            tokio::time::sleep(DECISION_MAX / 20).await;
        }
    }

    pub(crate) async fn wait_for_verification(
        &self,
        limit: Option<Duration>,
        order: LogIndex,
        name: &str,
    ) -> CliResult {
        let path = format!("/v1/instances/{}", segment(name));
        let poll = async || {
            let InstanceDetail { record, .. } = self.client.get(&path).await?;
            Ok(verification(order, name, record.copy.as_deref()))
        };
        self.wait(limit, POLL_INTERVAL, poll).await
    }

    pub(crate) async fn wait_for_member(
        &self,
        limit: Option<Duration>,
        id: MemberId,
        learner: bool,
    ) -> CliResult {
        let poll = async || Ok(joined(id, learner, &self.leaders_status().await?));
        self.wait(limit, MEMBER_POLL_INTERVAL, poll).await
    }

    pub(crate) async fn wait_for_removal(&self, limit: Option<Duration>, id: MemberId) -> CliResult {
        let poll = async || Ok(removed(id, &self.leaders_status().await?));
        self.wait(limit, MEMBER_POLL_INTERVAL, poll).await
    }

    pub(crate) async fn wait_for_transfer(&self, limit: Option<Duration>, to: MemberId) -> CliResult {
        let poll = async || Ok(transferred(to, &self.leaders_status().await?));
        self.wait(limit, MEMBER_POLL_INTERVAL, poll).await
    }

    async fn leaders_status(&self) -> Result<ClusterStatus, ClientError> {
        self.client.get("/v1/status?limit=1").await
    }
}

pub(crate) fn is_refused_as(error: &ClientError, code: ErrorCode) -> bool {
    matches!(error, ClientError::Refused(problem) if problem.code == code)
}

/// Whether the error may be temporary, so that polling again makes sense.
pub(crate) fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable(_) => true,
        ClientError::Refused(problem) => match problem.code {
            ErrorCode::NoQuorum | ErrorCode::NotYet | ErrorCode::OutcomeUnknown | ErrorCode::Broken => true,
            ErrorCode::BadRequest
            | ErrorCode::NotAuthenticated
            | ErrorCode::NotAllowed
            | ErrorCode::NotThere
            | ErrorCode::Rejected
            | ErrorCode::BreaksCoverage
            | ErrorCode::MemberUnreachable
            | ErrorCode::TooLarge => false,
        },
        ClientError::Keystone(error) => {
            !matches!(error, CallError::Refused { .. } | CallError::Unusable { .. })
        }
        ClientError::BadResponse { .. }
        | ClientError::Context(_)
        | ClientError::File(_)
        | ClientError::Document(_)
        | ClientError::Tls(_) => false,
    }
}
