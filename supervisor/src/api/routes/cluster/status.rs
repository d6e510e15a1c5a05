//! The health of a member, its metrics, and the status and coverage of the cluster.

use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::routes::cluster::members;
use crate::api::{ApiState, LocalRead};
use crate::metrics::ScrapeContext;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use ha_api::Problem;
use ha_api::types::{ClusterStatus, HealthResponse};
use policies::Coverage;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(healthz), Reader, Closed, AnyMember);
    table.add(routes!(metrics), Reader, Closed, AnyMember);
    table.add(routes!(status), Reader, Closed, Leader);
    table.add(routes!(coverage), Reader, Closed, Leader);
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
    let coverage = coverage_if_leader(&state).await?;
    // Render on a blocking thread: each node has several series, so in a large cluster this takes longer than a Raft heartbeat interval.
    let text = tokio::task::spawn_blocking(move || {
        let (me, leader) = (state.config.me(), state.store.leader().map(|leader| leader.id));
        let (progress, coverage) = (&state.store.progress(), coverage.as_ref());
        let view = &state.view.borrow().clone();
        let committed = &state.store.read(Clone::clone);
        let members = &members::listed(&state, committed, view);
        state.metrics.text(ScrapeContext { state: committed, me, leader, progress, coverage, view, members })
    });
    let text =
        text.await.map_err(|error| Problem::internal(format!("cannot collect the metrics: {error}")))?;
    let text = text.map_err(|error| Problem::internal(policies::causes(&error)))?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response())
}

/// Returns the cluster status.
#[utoipa::path(get, path = "/v1/status", params(("local" = Option<bool>, Query)), responses((status = 200, body = ClusterStatus)))]
async fn status(
    Call(state, caller): Call,
    Extension(LocalRead(local)): Extension<LocalRead>,
) -> Result<Json<ClusterStatus>, Problem> {
    let members = members::lines(&state);
    let coverage = coverage_if_leader(&state).await?;
    let last_event_at = if local { last_event_at(&state).await } else { None };
    let status = facts(&state, &caller, |facts| {
        let faults = members::faults(&state, facts.state, facts.view);
        facts.status(members, faults, coverage.as_ref(), last_event_at)
    });
    Ok(Json(ClusterStatus {
        cluster: state.config.cluster.name.clone(),
        answered_by: state.config.me(),
        local,
        ..status
    }))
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
    compute_coverage(&state).await.map(Json)
}

async fn compute_coverage(state: &ApiState) -> Result<Coverage, Problem> {
    let view = state.view.borrow().clone();
    // Work on a copy, so that the state lock is not held during the computation.
    let committed = state.store.read(Clone::clone);
    let coverage = tokio::task::spawn_blocking(move || Coverage::of(&committed, &view)).await;
    coverage.map_err(|error| Problem::internal(format!("cannot compute the coverage: {error}")))
}

/// Computes the coverage only on the leader, because followers do not know which spares are off.
async fn coverage_if_leader(state: &ApiState) -> Result<Option<Coverage>, Problem> {
    let leads = state.view.borrow().leads.is_some();
    if leads { compute_coverage(state).await.map(Some) } else { Ok(None) }
}
