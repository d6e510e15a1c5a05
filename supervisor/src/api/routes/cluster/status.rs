//! The health of a member, its metrics, and the status, problems and coverage of the cluster.

use crate::api::assess::compute;
use crate::api::http::table::prelude::*;
use crate::api::views::assessment::Assessment;
use crate::api::views::facts::Facts;
use crate::api::{ApiState, LocalRead};
use crate::base::clock;
use crate::metrics::{MetricsError, ScrapeContext};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use ha_api::types::{ClusterStatus, HealthResponse, ProblemLine, ProblemPage};
use ha_api::{ErrorCode, Problem};
use policies::query::problems::MemberFacts;
use policies::{Coverage, View};
use serde::Deserialize;
use std::num::NonZeroUsize;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(healthz), Reader, Closed, AnyMember);
    table.add(routes!(metrics), Reader, Closed, AnyMember);
    table.add(routes!(status), Reader, Closed, Leader);
    table.add(routes!(problems), Reader, Closed, Leader);
    table.add(routes!(coverage), Reader, Closed, Leader);
}

/// Problems on one page, by default and at most. One takes up to about 1 kB.
const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1000;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct StatusQuery {
    /// Lists at most this many problems of each kind, and entries of the other long lists; `omitted` counts the rest. Default: all.
    #[param(value_type = Option<usize>, minimum = 1)]
    limit: Option<NonZeroUsize>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct PageQuery {
    /// The number of problems to skip.
    #[serde(default)]
    offset: usize,
    /// The size of the page: 100 by default, and at most 1000.
    #[param(value_type = Option<usize>, minimum = 1)]
    limit: Option<NonZeroUsize>,
}

/// Reports whether this member sees a leader.
#[utoipa::path(get, path = "/healthz", responses((status = 200, body = HealthResponse), (status = 503, body = HealthResponse)))]
async fn healthz(State(state): State<ApiState>) -> Response {
    let leader = state.store.leader().map(|leader| leader.id.0);
    let applied = state.store.read(|committed| committed.applied.0);
    let status = if leader.is_some() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(HealthResponse { member: state.config.member.id, leader, applied })).into_response()
}

/// Returns this member's metrics in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", responses((status = 200, content_type = "text/plain", body = String)))]
async fn metrics(State(state): State<ApiState>) -> Result<Response, Problem> {
    let assessment = match state.assessment().await {
        Err(problem) if problem.code == ErrorCode::NotYet => None,
        assessment => Some(assessment?),
    };
    let text = compute(move || scrape(&state, assessment.as_deref()));
    let text = text.await?.map_err(|error| Problem::internal(policies::causes(&error)))?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response())
}

/// Without an assessment the engine does not answer. The metrics then say so, and have all that needs no view.
fn scrape(state: &ApiState, assessment: Option<&Assessment>) -> Result<String, MetricsError> {
    let me = state.config.me();
    let without_view = ScrapeContext {
        state: &state.store.read(Clone::clone),
        me,
        leader: state.store.leader().map(|leader| leader.id),
        progress: &state.store.progress(),
        view: &View::default(),
        members: &MemberFacts::default(),
        coverage: None,
        problems: &[policies::query::problems::Problem::engine_silent(me)],
    };
    let Some(assessment) = assessment else { return state.metrics.text(without_view) };

    let coverage = assessment.coverage_if_leader();
    state.metrics.text(ScrapeContext {
        state: &assessment.state,
        view: &assessment.view,
        members: &assessment.member_facts,
        coverage,
        problems: if coverage.is_some() { assessment.problems() } else { &[] },
        ..without_view
    })
}

/// Returns the cluster status.
#[utoipa::path(get, path = "/v1/status", params(("local" = Option<bool>, Query), StatusQuery), responses((status = 200, body = ClusterStatus)))]
async fn status(
    State(state): State<ApiState>,
    Extension(LocalRead(local)): Extension<LocalRead>,
    query: Result<Query<StatusQuery>, QueryRejection>,
) -> Result<Json<ClusterStatus>, Problem> {
    let query =
        query.map_err(|error| Problem::bad_request(error.body_text(), "give limit as a number above 0"))?;
    let limit = query.limit.map_or(usize::MAX, NonZeroUsize::get);

    let mut status = state.assess(move |it| status_of(&it, limit)).await?;
    if local && let Some(overview) = &mut status.overview {
        overview.last_event_at = last_event_at(&state).await;
    }
    Ok(Json(ClusterStatus {
        cluster: state.config.cluster.name.clone(),
        answered_by: state.config.me(),
        local,
        ..status
    }))
}

fn status_of(assessment: &Assessment, limit: usize) -> ClusterStatus {
    let facts = Facts { state: &assessment.state, view: &assessment.view, now: clock::wall() };
    facts.status(assessment.members.clone(), assessment.coverage_if_leader(), assessment.problems(), limit)
}

/// Returns the time of the newest event. Errors are only logged, so that the status still works with a damaged history.
async fn last_event_at(state: &ApiState) -> Option<policies::Wall> {
    let newest = raft_store::Query { limit: Some(1), ..Default::default() };
    match state.store.history().query_visible(newest, |_| true).await {
        Ok(events) => events.last().map(|event| event.at),
        Err(error) => {
            tracing::warn!(error = policies::causes(&error), "cannot read the newest event");
            None
        }
    }
}

/// Returns each instance's spare, and which failure domains can be lost without an outage.
#[utoipa::path(get, path = "/v1/coverage", responses((status = 200, body = Coverage)))]
async fn coverage(State(state): State<ApiState>) -> Result<Json<Coverage>, Problem> {
    state.assess(|it| Json(it.coverage_with_power_needs().clone())).await
}

/// Lists the problems of the status, one page at a time.
#[utoipa::path(get, path = "/v1/problems", params(PageQuery), responses((status = 200, body = ProblemPage)))]
async fn problems(
    State(state): State<ApiState>,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Result<Json<ProblemPage>, Problem> {
    let hint = "give offset as a number, and limit as a number above 0";
    let Query(query) = query.map_err(|error| Problem::bad_request(error.body_text(), hint))?;
    state.assess(move |it| Json(page_of(&it, &query))).await
}

fn page_of(assessment: &Assessment, query: &PageQuery) -> ProblemPage {
    let all = assessment.problems();
    let limit = query.limit.map_or(PAGE_DEFAULT, NonZeroUsize::get).min(PAGE_MAX);
    ProblemPage {
        problems: all.iter().skip(query.offset).take(limit).map(ProblemLine::of).collect(),
        total: all.len(),
        next: query.offset.checked_add(limit).filter(|next| *next < all.len()),
    }
}
