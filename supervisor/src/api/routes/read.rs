//! Read-only handlers. Each is a pure function of [`Facts`].

use super::cluster::members;
use crate::api::http::tenant;
use crate::api::views::explain::explain;
use crate::api::views::facts::Facts;
use crate::api::{ApiState, LocalRead};
use crate::base::clock;
use crate::metrics::ScrapeContext;
use crate::security::auth::{Caller, Scope};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use ha_api::types::{
    ClusterStatus, Explanation, FailoverDetail, FailoverLine, HealthResponse, InstanceDetail, InstanceLine,
    NodeDetail, NodeLine,
};
use ha_api::{ErrorCode, Problem};
use policies::{Coverage, InstanceId, NodeId, PlanId};
use std::str::FromStr;

/// Calls `build` with the committed state and the latest view, restricted to what the caller may see.
pub(crate) fn facts<T>(state: &ApiState, caller: &Caller, build: impl FnOnce(Facts<'_>) -> T) -> T {
    let view = state.view.borrow().clone();
    let now = clock::wall();
    let mut committed = state.store.read(Clone::clone);
    if !caller.reads_consoles() {
        committed.hide_console_text();
    }
    match &caller.scope {
        Scope::Cluster => build(Facts { state: &committed, view: &view, now }),
        Scope::Tenant { tenant, .. } => {
            let (own, view) = tenant::part(&committed, &view, tenant);
            build(Facts { state: &own, view: &view, now })
        }
    }
}

/// Returns each instance's spare, and which failure domains can be lost without an outage.
#[utoipa::path(get, path = "/v1/coverage", responses((status = 200, body = Object)))]
pub(crate) async fn coverage(State(state): State<ApiState>) -> Result<Json<Coverage>, Problem> {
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

/// Parses a name or id from a URL path. Invalid input yields a 400 with examples of valid names.
pub(crate) fn parse<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error: T::Err| {
        Problem::bad_request(
            error.to_string(),
            "use a name or id that `hactl` lists, e.g. db-1 for a node or f123 for a failover",
        )
    })
}

/// Reports whether this member sees a leader.
#[utoipa::path(get, path = "/healthz", responses((status = 200, body = HealthResponse), (status = 503, body = HealthResponse)))]
pub(crate) async fn healthz(State(state): State<ApiState>) -> Response {
    let leader = state.store.leader().map(|leader| leader.id.0);
    let applied = state.store.read(|committed| committed.applied.0);
    let status = if leader.is_some() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(HealthResponse { member: state.config.member.id, leader, applied })).into_response()
}

/// Returns this member's metrics in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", responses((status = 200, content_type = "text/plain", body = String)))]
pub(crate) async fn metrics(State(state): State<ApiState>) -> Result<Response, Problem> {
    let coverage = coverage_if_leader(&state).await?;
    // Each node has several series, so in a large cluster rendering takes longer than a Raft heartbeat interval.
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
pub(crate) async fn status(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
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

/// Lists nodes.
#[utoipa::path(get, path = "/v1/nodes", responses((status = 200, body = Vec<NodeLine>)))]
pub(crate) async fn nodes(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<NodeLine>> {
    Json(facts(&state, &caller, |facts| facts.nodes()))
}

/// Returns a node.
#[utoipa::path(get, path = "/v1/nodes/{name}", params(("name" = String, Path)), responses((status = 200, body = NodeDetail), (status = 404, body = Problem)))]
pub(crate) async fn node(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<NodeDetail>, Problem> {
    let id: NodeId = parse(&name)?;
    facts(&state, &caller, |facts| facts.node(&id))
        .map(Json)
        .ok_or_else(|| Problem::not_found(&format!("node {id}"), "node list"))
}

/// Lists instances.
#[utoipa::path(get, path = "/v1/instances", responses((status = 200, body = Vec<InstanceLine>)))]
pub(crate) async fn instances(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<InstanceLine>> {
    Json(facts(&state, &caller, |facts| facts.instances()))
}

/// Returns an instance.
#[utoipa::path(get, path = "/v1/instances/{name}", params(("name" = String, Path)), responses((status = 200, body = InstanceDetail), (status = 404, body = Problem)))]
pub(crate) async fn instance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<InstanceDetail>, Problem> {
    let id: InstanceId = parse(&name)?;
    let found = facts(&state, &caller, |facts| facts.instance(&id));
    found.map(Json).ok_or_else(|| Problem::not_found(&format!("instance {id}"), "instance list"))
}

/// Lists failovers, newest first.
#[utoipa::path(get, path = "/v1/failovers", responses((status = 200, body = Vec<FailoverLine>)))]
pub(crate) async fn failovers(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<FailoverLine>> {
    Json(facts(&state, &caller, |facts| facts.failovers()))
}

/// Returns a failover.
#[utoipa::path(get, path = "/v1/failovers/{id}", params(("id" = String, Path)), responses((status = 200, body = FailoverDetail), (status = 404, body = Problem)))]
pub(crate) async fn failover(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<FailoverDetail>, Problem> {
    let id: PlanId = parse(&id)?;
    let found = facts(&state, &caller, |facts| facts.failover(id));
    found.map(Json).ok_or_else(|| Problem::not_found(&format!("failover {id}"), "failover list"))
}

/// Explains why the cluster acted on a node, instance or failover, or what it is waiting for.
#[utoipa::path(get, path = "/v1/explain/{target}", params(("target" = String, Path)), responses((status = 200, body = Explanation), (status = 404, body = Problem)))]
pub(crate) async fn explanation(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(target): Path<String>,
) -> Result<Json<Explanation>, Problem> {
    let found = facts(&state, &caller, |facts| explain(facts, &target));
    let hint = "check the name with `hactl node list`, `hactl instance list` or `hactl failover list`";
    found.map(Json).map_err(|error| Problem::new(ErrorCode::NotThere, error.to_string(), hint))
}
