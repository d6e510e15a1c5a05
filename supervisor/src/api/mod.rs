//! A member's HTTPS API: routes, authentication and authorization.
//!
//! It is the only interface for `hactl`, Prometheus and other programs. Handlers read committed state, or propose a command and return. They
//! never act on devices or make decisions. Any state that a quorum has not confirmed is marked as such.

pub(crate) mod agents;
mod assess;
mod cache;
pub(crate) mod http;
mod openapi;
pub(crate) mod routes;
pub mod views;
mod web;

pub use agents::boot::serve_boot;
pub(crate) use agents::holders::serve_holders;
pub(crate) use agents::join::reply_to_joins;
pub use cache::ApiCache;
pub(crate) use http::serve::listen;
pub use http::serve::{ApiPeer, serve};
pub use openapi::description;
pub(crate) use routes::cluster::invitations::reconcile as reconcile_invitations;
pub(crate) use routes::inventory::documents::WriteLock;
pub use web::WebError;
pub(crate) use web::console as web_console;

use crate::api::http::table::{Permissions, RouteTable};
use crate::base::clock;
use crate::base::config::Config;
use crate::metrics::Metrics;
use crate::runtime::RuntimeQuery;
use crate::security::auth::Tokens;
use crate::security::certificates::Certificates;
use crate::security::seal::Seal;
use crate::security::tenants::Tenants;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use ha_api::types::SLOW_REQUEST_MAX;
use ha_api::{ErrorCode, Problem};
use http::credential::PresentedCredential;
use raft_store::{BarrierError, FlightReader, Store};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

#[derive(Clone)]
pub struct ApiState {
    pub store: Store,
    /// What this member observed.
    pub flight: FlightReader,
    /// Sends queries to the runtime loop.
    pub queries: mpsc::Sender<RuntimeQuery>,
    pub seal: Seal,
    pub metrics: Metrics,
    pub tokens: Arc<Tokens>,
    pub certificates: Arc<Certificates>,
    pub tenants: Arc<Tenants>,
    pub config: Arc<Config>,
    pub cache: Arc<ApiCache>,
}

impl ApiState {
    /// Sends a query to the runtime loop and waits for the reply.
    async fn query_runtime<T>(
        &self,
        make_query: impl FnOnce(oneshot::Sender<T>) -> RuntimeQuery,
    ) -> Result<T, Problem> {
        let (reply, receiver) = oneshot::channel();
        let gone = || Problem::new(ErrorCode::NotYet, "this member is starting or stopping", "try again");
        self.queries.send(make_query(reply)).await.map_err(|_| gone())?;
        receiver.await.map_err(|_| gone())
    }
}

/// All routes, with authentication, limits and metrics around them.
pub fn router(state: ApiState) -> Router {
    router_with(state, WriteLock::default())
}

/// Like `router`, with a write lock that is shared with agent joins, which also change the inventory.
pub(crate) fn router_with(state: ApiState, lock: WriteLock) -> Router {
    let body_bytes_max = state.config.api.body_bytes_max;
    let by_leader = middleware::from_fn_with_state(state.clone(), require_leader);
    let table = route_table();
    let authentication = (state.clone(), Arc::new(table.permissions));
    table
        .by_any_member
        .merge(table.by_leader.route_layer(by_leader))
        .fallback(unknown_route)
        .layer(Extension(lock))
        .layer(middleware::from_fn(http::gzip::compress_large_responses))
        .layer(DefaultBodyLimit::max(body_bytes_max))
        .layer(middleware::from_fn_with_state(state.clone(), limit_time))
        .layer(middleware::from_fn_with_state(authentication, authenticate))
        .layer(middleware::from_fn_with_state(state.clone(), record_metrics))
        .with_state(state)
}

fn route_table() -> RouteTable {
    let mut table = RouteTable::default();
    openapi::register(&mut table);
    routes::register(&mut table);
    web::sign_in::register(&mut table);
    table
}

/// Request extension: true if the request is served from this member's local state, regardless of who leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalRead(bool);

/// Middleware that passes a request if this member is the leader (for reads, confirmed by a quorum) or if it is a local read
/// (`?local=true`). Redirects all other requests to the leader.
async fn require_leader(State(state): State<ApiState>, mut request: Request, next: Next) -> Response {
    let reads = request.method() == Method::GET || request.method() == Method::HEAD;
    let local =
        reads && request.uri().query().is_some_and(|query| query.split('&').any(|part| part == "local=true"));
    request.extensions_mut().insert(LocalRead(local));
    if local {
        return next.run(request).await;
    }
    if !state.store.is_leader() {
        return redirect(&state, request).await;
    }
    // A change logged by a partitioned leader would take effect whenever the quorum returns. A valid lease shows that this leader is not
    // partitioned, so a change may then skip the quorum check below.
    if !reads && state.store.lease_end() > Some(clock::mono()) {
        return next.run(request).await;
    }
    match state.store.barrier().await {
        Ok(()) => next.run(request).await,
        Err(BarrierError::NotLeader { .. }) => redirect(&state, request).await,
        Err(BarrierError::NoQuorum { .. }) => respond_after_body(&state, request, Problem::no_quorum()).await,
        Err(BarrierError::Fatal(reason)) => Problem::internal(reason).into_response(),
    }
}

async fn redirect(state: &ApiState, request: Request) -> Response {
    let response = to_leader(state, request.uri());
    respond_after_body(state, request, response).await
}

fn to_leader(state: &ApiState, uri: &Uri) -> Response {
    match state.store.leader() {
        Some(leader) if leader.id != state.config.me() => {
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            let location = format!("https://{}{path}", leader.api);
            (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response()
        }
        Some(_) => {
            Problem::new(ErrorCode::NotYet, "the leader is changing; nothing was changed", "try again")
                .into_response()
        }
        None => Problem::no_quorum().into_response(),
    }
}

async fn respond_after_body(state: &ApiState, request: Request, response: impl IntoResponse) -> Response {
    // Read the request body first: with HTTP/1.1, an unread body closes the connection before the client has read the response.
    if axum::body::to_bytes(request.into_body(), state.config.api.body_bytes_max).await.is_err() {
        return Problem::new(
            ErrorCode::TooLarge,
            "the request body is too large",
            "split it into smaller requests",
        )
        .into_response();
    }
    response.into_response()
}

async fn unknown_route(request: Request) -> Problem {
    let error = format!("there is no route {} {}", request.method(), request.uri().path());
    Problem::new(ErrorCode::NotThere, error, "see /openapi.json for the routes")
}

/// Size and time limits for reading the body of a refused request, which may come from an unauthenticated client.
const REFUSED_BODY_MAX: (usize, Duration) = (64 << 10, Duration::from_secs(1));

/// Middleware that passes a request only if the caller is authenticated and has the required role.
async fn authenticate(
    State((state, permissions)): State<(ApiState, Arc<Permissions>)>,
    Extension(peer): Extension<ApiPeer>,
    mut request: Request,
    next: Next,
) -> Response {
    let presented = http::origin::check(&request)
        .and_then(|()| PresentedCredential::take(&state, request.headers_mut(), peer.certificate.as_deref()));
    let presented = match presented {
        Ok(presented) => presented,
        Err(problem) => return refuse(request, problem).await,
    };
    let caller = match routes::cluster::invitations::invitee(&state, &presented)
        .map(|id| routes::cluster::invitations::admit(&state, id, &peer, &request))
    {
        Some(Err(response)) => return refuse(request, *response).await,
        Some(Ok(invitee)) => Ok(invitee),
        None => presented.credential.caller(&state).await,
    };
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let authorize = |caller| permissions.check(&caller, request.method(), route).map(|()| caller);
    let caller = match caller.and_then(authorize) {
        Ok(caller) => caller,
        Err(problem) => return refuse(request, problem).await,
    };
    peer.slot.set_authenticated();
    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(presented.clone());
    http::streams::while_authorized(next.run(request).await, state, caller, presented)
}

async fn refuse(request: Request, response: impl IntoResponse) -> Response {
    // Read the request body first: an unread body resets the HTTP/2 stream, and curl 7.88 then drops the response. A read error does not
    // change the response.
    let (bytes, time) = REFUSED_BODY_MAX;
    drop(tokio::time::timeout(time, axum::body::to_bytes(request.into_body(), bytes)).await);
    response.into_response()
}

/// Responds with 503 when a request takes longer than `request_time_max`. Only the time to the first byte counts, so event streams are
/// not limited.
async fn limit_time(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    let mut limit = Duration::from_millis(state.config.api.request_time_max.0);
    let slow_routes = [routes::inventory::cloud::ROUTE, "/v1/apply", "/v1/apply/dry-run", "/v1/bmc-check"];
    if request.extensions().get::<MatchedPath>().is_some_and(|route| slow_routes.contains(&route.as_str())) {
        limit += SLOW_REQUEST_MAX;
    }
    let reads = request.method() == Method::GET;
    match tokio::time::timeout(limit, next.run(request)).await {
        Ok(response) => response,
        Err(_) if reads => {
            let error = format!("the request timed out after {}", state.config.api.request_time_max);
            Problem::new(ErrorCode::NotYet, error, "try again").into_response()
        }
        Err(_) => Problem::outcome_unknown().into_response(),
    }
}

async fn record_metrics(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    let began = Instant::now();
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().map_or("none", MatchedPath::as_str).to_owned();
    let mut response = next.run(request).await;
    state.metrics.request_served(method.as_str(), &route, response.status().as_u16(), began.elapsed());
    // Responses describe the current state, so they must not be cached.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
