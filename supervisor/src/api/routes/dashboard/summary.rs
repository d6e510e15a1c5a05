//! All data for the console's overview page, in one response.

use super::problems::Issue;
use super::rows::{FailoverRow, RowCondition, failover_row};
use super::search::counts;
use super::{Dashboard, natural_sort_key};
use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use axum::Json;
use ha_api::Problem;
use ha_api::types::MemberLine;
use policies::{Armed, HoldReason, LogIndex, MemberId, Wall};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use utoipa::ToSchema;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(overview), Reader, Closed, Leader);
}

/// These limits keep the response at a few kilobytes for a cluster of any size.
const PROBLEMS_MAX: usize = 30;
const LOSSES_MAX: usize = 8;
const FAILOVERS_MAX: usize = 5;

/// The whole cluster at one log index.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Summary)]
pub(in crate::api) struct OverviewResponse {
    index: LogIndex,
    /// The responding member's time, in milliseconds since 1970.
    now: Wall,
    answered_by: MemberId,
    armed: Armed,
    members: Vec<MemberLine>,
    /// Number of objects in each condition.
    nodes: BTreeMap<RowCondition, usize>,
    instances: BTreeMap<RowCondition, usize>,
    /// The nodes in the condition `spare`, without those that a problem makes unusable.
    spares_usable: usize,
    /// Shared nodes that run an instance, and would take over another one.
    spares_busy: usize,
    /// Instances that have a spare.
    covered: usize,
    /// The first few problems, most severe first.
    problems: Vec<Issue>,
    problems_total: usize,
    /// The first few failure domains, uncovered ones first.
    losses: Vec<LossRow>,
    losses_total: usize,
    losses_covered: usize,
    /// The most recent failovers, newest first.
    failovers: Vec<FailoverRow>,
}

/// The effect of losing a failure domain.
#[derive(Debug, Serialize, ToSchema)]
struct LossRow {
    /// Such as `rack/r1`.
    domain: String,
    instances: usize,
    without_spare: usize,
    /// Why the loss of this domain would be left to operators, so that no instance would fail over; `null` otherwise.
    held: Option<HoldReason>,
}

/// Returns health, problems, coverage and recent failovers, all at the same log index.
#[utoipa::path(get, path = "/v1/overview", params(("local" = Option<bool>, Query)), responses((status = 200, body = OverviewResponse)))]
async fn overview(Call(state, caller): Call) -> Result<Json<OverviewResponse>, Problem> {
    let dashboard = Dashboard::of(&state, &caller, Duration::ZERO).await?;
    let summary = tokio::task::spawn_blocking(move || dashboard.summary()).await;
    summary.map(Json).map_err(|error| Problem::internal(format!("cannot compute the overview: {error}")))
}

impl Dashboard {
    pub(super) fn summary(&self) -> OverviewResponse {
        let problems = self.issues(self.assessment.problems_with_coverage());
        let mut losses = Vec::from_iter(&self.assessment.coverage().losses);
        losses.sort_by_cached_key(|(domain, loss)| (loss.is_covered(), natural_sort_key(domain)));
        let losses_covered = losses.iter().filter(|(_, loss)| loss.is_covered()).count();
        let losses = losses.iter().take(LOSSES_MAX).map(|(domain, loss)| LossRow {
            domain: (*domain).clone(),
            instances: loss.spares.len(),
            without_spare: loss.spares.values().filter(|spare| spare.is_none()).count(),
            held: loss.held.clone(),
        });
        let last = self.state().plans.values().rev().take(FAILOVERS_MAX);
        OverviewResponse {
            index: self.state().applied,
            now: self.facts().now,
            answered_by: self.view().member,
            armed: self.state().armed.clone(),
            members: self.assessment.members.clone(),
            nodes: counts(&self.nodes),
            instances: counts(&self.instances),
            spares_usable: self.nodes.iter().filter(|entry| self.is_usable_spare(entry)).count(),
            spares_busy: self.busy_spares(),
            covered: self.instances.iter().filter(|entry| self.has_spare(entry)).count(),
            problems_total: problems.len(),
            problems: problems.into_iter().take(PROBLEMS_MAX).collect(),
            losses: losses.collect(),
            losses_total: self.assessment.coverage().losses.len(),
            losses_covered,
            failovers: last.map(|plan| failover_row(self.state(), self.view(), plan)).collect(),
        }
    }
}
