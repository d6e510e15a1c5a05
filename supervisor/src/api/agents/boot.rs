//! The boot service, which tells a booting node what to run. It uses plain HTTP, because firmware supports nothing else.
//!
//! A node identifies itself by its MAC address. The leader, confirmed by a quorum, responds from the committed state, so a node that was
//! replaced while it was off finds out before it runs anything. Only requests from a disk guard are authenticated, with its node's key. Only
//! a disk guard can change state or read a secret, and it can read only the secret of its own volume.

use super::admission::{Admission, during_turn};
use crate::api::{ApiState, limit_time, record_metrics};
use crate::execute::open_polls::OpenPolls;
use crate::security::seal::Secret;
use agent_protocol::disk::GuardRequest;
use agent_protocol::key::Key;
use agent_protocol::sealed::{DISKS, Responder};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use ha_api::{ErrorCode, Problem};
use policies::{
    BootRole, ClusterState, Epoch, Mac, NodeId, ProviderCapability, ProviderId, StorageLogin, Volume,
};
use provisioning::ipxe;
use raft_store::BarrierError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

/// Maximum duration of a long poll. With a higher value, a deposed, partitioned leader is detected later. With a lower one, more requests
/// return no change.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Serves until `stop`.
pub async fn serve_boot(listener: TcpListener, state: ApiState, stop: watch::Receiver<bool>) {
    let open_polls = OpenPolls::default();
    let router = router(state.clone()).layer(Extension(open_polls.clone()));

    tokio::select! {
        () = crate::api::serve(listener, None, state.config.api, router, stop) => {}
        () = open_polls.follow(state.store.changes()) => {}
    }
}

fn router(state: ApiState) -> Router {
    let by_leader = middleware::from_fn_with_state(state.clone(), require_leader);
    Router::new()
        .route("/boot", get(service_status))
        .route("/boot/node/{node}", get(role_of_node))
        .route("/boot/mac/{mac}", get(role_of_mac))
        .route("/boot/mac/{mac}/ipxe", get(script))
        .route_layer(by_leader)
        .route("/boot/disk/{node}", post(handle_disk_guard).layer(DefaultBodyLimit::max(DISKS.bytes_max)))
        .route("/boot/start/{provider}", get(start))
        .layer(Extension(Arc::<Admission>::default()))
        .layer(middleware::from_fn_with_state(state.clone(), limit_time))
        .layer(middleware::from_fn_with_state(state.clone(), record_metrics))
        .with_state(state)
}

/// Middleware that passes a request only if this member is the leader, confirmed by a quorum. Unlike the API it does not redirect: a
/// node knows all members' addresses and tries the next one.
async fn require_leader(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    match confirm_leadership(&state).await {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

async fn confirm_leadership(state: &ApiState) -> Result<(), Problem> {
    state.store.barrier().await.map_err(|error| match error {
        BarrierError::NotLeader { .. } => {
            Problem::new(ErrorCode::NotYet, "this member is not the leader", "try another member")
        }
        BarrierError::NoQuorum { .. } => Problem::no_quorum(),
        BarrierError::Fatal(reason) => Problem::internal(reason),
    })
}

/// The response that shows that this member serves boot requests.
#[derive(Serialize)]
struct BootServiceStatus {
    member: u64,
}

async fn service_status(State(state): State<ApiState>) -> Json<BootServiceStatus> {
    Json(BootServiceStatus { member: state.config.me().0 })
}

/// Query parameters with which a node reports its own state.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BootRoleQuery {
    /// The placement epoch of the instance that the node says it is running.
    epoch: Option<Epoch>,
}

async fn role_of_node(
    State(state): State<ApiState>,
    Extension(open_polls): Extension<OpenPolls>,
    Path(node): Path<NodeId>,
    Query(query): Query<BootRoleQuery>,
    headers: HeaderMap,
) -> Response {
    let changes = open_polls.subscribe(Some(&state.store.read(|state| current_name(state, &node))));
    let role = || state.store.read(|state| state.boot_role(&current_name(state, &node), query.epoch));
    respond_with_role(&state, &headers, changes, role).await
}

async fn role_of_mac(
    State(state): State<ApiState>,
    Extension(open_polls): Extension<OpenPolls>,
    Path(mac): Path<Mac>,
    Query(query): Query<BootRoleQuery>,
    headers: HeaderMap,
) -> Response {
    let node = state.store.read(|state| state.node_with_mac(mac).cloned());
    let changes = open_polls.subscribe(node.as_ref());
    respond_with_role(&state, &headers, changes, || role(&state, mac, query.epoch)).await
}

/// Responds with the boot role. If the client already has it (`If-None-Match`, RFC 9110 §13.1.2) and sends `Prefer: wait=N` (RFC 7240
/// §4.3), waits for the role to change.
async fn respond_with_role(
    state: &ApiState,
    headers: &HeaderMap,
    mut changes: broadcast::Receiver<()>,
    role: impl Fn() -> BootRole,
) -> Response {
    let limit = Duration::from_millis(state.config.api.request_time_max.0) / 2;
    let until = Instant::now() + requested_wait(headers).min(limit);

    loop {
        let role = role();
        let body = match serde_json::to_string(&role) {
            Ok(body) => body,
            Err(error) => return Problem::internal(error.to_string()).into_response(),
        };
        let etag = format!("\"{}\"", blake3::hash(body.as_bytes()).to_hex());
        if headers.get(header::IF_NONE_MATCH).is_none_or(|known| known.as_bytes() != etag.as_bytes()) {
            let json = (header::CONTENT_TYPE, "application/json".to_owned());
            return ([json, (header::ETAG, etag)], body).into_response();
        }

        // Re-read the boot role after any wake-up, and also if some were missed.
        if tokio::time::timeout_at(until, changes.recv()).await.is_err() {
            return (StatusCode::NOT_MODIFIED, [(header::ETAG, etag)]).into_response();
        }
        // A newly committed role is valid only if this member is still the leader.
        if let Err(problem) = confirm_leadership(state).await {
            return problem.into_response();
        }
    }
}

/// Returns the long-poll time that the client requests in `Prefer: wait=N`, capped at `WAIT_MAX`.
fn requested_wait(headers: &HeaderMap) -> Duration {
    let preferred = headers.get("prefer").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let wait = preferred.split(',').find_map(|preference| preference.trim().strip_prefix("wait="));
    let wait = wait.and_then(|seconds| seconds.parse().ok()).map_or(Duration::ZERO, Duration::from_secs);
    wait.min(WAIT_MAX)
}

async fn script(State(state): State<ApiState>, Path(mac): Path<Mac>) -> Response {
    let role = role(&state, mac, None);
    match role {
        BootRole::Boots(_) | BootRole::Stands { .. } | BootRole::Offers { .. } => {
            tracing::info!(%mac, %role, "node is booting");
        }
        // Log at debug level only, because nodes poll for these roles every few seconds.
        BootRole::Local { .. } | BootRole::Waits { .. } | BootRole::Halts { .. } => {
            tracing::debug!(%mac, %role, "boot request from node");
        }
    }
    text(ipxe::script(&role))
}

fn role(state: &ApiState, mac: Mac, runs: Option<Epoch>) -> BootRole {
    state.store.read(|state| match state.node_with_mac(mac) {
        Some(node) => state.boot_role(node, runs),
        None => BootRole::Waits { why: format!("no node has {mac} among its boot_macs") },
    })
}

/// Handles a request from a disk guard, the agent process that mirrors a node's local disk.
async fn handle_disk_guard(
    State(state): State<ApiState>,
    Extension(admission): Extension<Arc<Admission>>,
    Path(node): Path<NodeId>,
    body: Bytes,
) -> Result<Vec<u8>, Problem> {
    let node = state.store.read(|state| current_name(state, &node));
    let request = agent_key(&state, &node).and_then(|key| DISKS.read_request(&body, key));
    let (question, reply) = request.ok_or_else(|| wrong_key(&node))?;

    let turn = admission.admit_guard(&node, matches!(question, GuardRequest::Login)).await;
    let turn = turn.ok_or_else(|| Problem::internal("the boot service is closed".to_owned()))?;
    during_turn(turn, answer_disk_guard(state, admission, node, question, reply)).await
}

async fn answer_disk_guard(
    state: ApiState,
    admission: Arc<Admission>,
    node: NodeId,
    question: GuardRequest,
    reply: Responder,
) -> Result<Vec<u8>, Problem> {
    let response = match question {
        GuardRequest::Orders(report) => {
            let log_turn = admission.wait_for_log_turn(&node);
            let response = crate::execute::disks::handle_report(&state.store, &node, report, log_turn).await;
            reply.respond(
                &response.map_err(|reason| Problem::new(ErrorCode::NotYet, reason, "try another member"))?,
            )
        }
        GuardRequest::Login => {
            confirm_leadership(&state).await?;
            reply.respond(&match state.store.read(|state| state.disk_volume(&node).cloned()) {
                Some(volume) => login(&state, &node, volume).await,
                None => Err(format!("{node} has no volume for a local disk")),
            })
        }
    };
    response.map_err(|error| Problem::internal(error.to_string()))
}

/// Resolves the name that an agent uses to the node's current name in the inventory.
pub(crate) fn current_name(state: &ClusterState, name: &NodeId) -> NodeId {
    state.node_of_agent(name).map_or(name, |record| &record.node.name).clone()
}

pub(crate) fn agent_key(state: &ApiState, node: &NodeId) -> Option<Key> {
    let sealed = state.store.read(|it| it.nodes.get(node)?.node.agent_key.clone())?;
    let text = state.seal.open(Secret::AgentKey(node), &sealed).ok()?;
    std::str::from_utf8(&text).ok()?.parse().ok()
}

pub(crate) fn wrong_key(node: &NodeId) -> Problem {
    let error = format!("the request is not signed with the agent key of {node}");
    Problem::bad_request(error, format!("give it a new key with `hactl node join-code {node}`"))
}

/// Returns the details that the node needs to log in to a volume.
pub(crate) async fn login(state: &ApiState, node: &NodeId, volume: Volume) -> Result<StorageLogin, String> {
    let holder = state.store.read(|state| {
        let provider = state.provider(&volume.provider).map_err(|reason| reason.to_string())?;
        let key =
            if provider.kind.has(ProviderCapability::Blocklist) { "storage_addresses" } else { "initiator" };
        let name = state.nodes.get(node).and_then(|record| record.node.name_at(&provider));
        name.ok_or_else(|| format!("{} cannot identify {node}; set the node's `{key}`", volume.provider))
    })?;
    let deadline = Instant::now() + crate::execute::disks::STORAGE_MAX;
    let question = |response| crate::runtime::RuntimeQuery::Login(volume.clone(), holder, deadline, response);
    let answer = state.query_runtime(question).await.map_err(|problem| problem.error)?;
    answer.map_err(|reason| storage_error_for(state, node, &volume, reason))
}

/// What the node is told of an error of the storage. Such a text names devices and other nodes, so a project's node does not get it.
pub(super) fn storage_error_for(state: &ApiState, node: &NodeId, volume: &Volume, reason: String) -> String {
    let is_projects =
        state.store.read(|state| state.nodes.get(node).is_some_and(|it| it.is_key_known_to_project()));
    if !is_projects {
        return reason;
    }

    tracing::warn!(%node, volume = %volume.volume, reason, "a node gets no login for its volume");
    "the storage does not give it to this node; the leader's log has the reason".to_owned()
}

/// Serves the initial iPXE script. Any member can serve it.
async fn start(State(state): State<ApiState>, Path(provider): Path<ProviderId>) -> Response {
    let first = state.store.read(|state| {
        let (members, _) = state.providers.get(&provider)?.kind.boot_service()?;
        Some(ipxe::start(members))
    });
    match first {
        Some(script) => text(script),
        None => {
            let error = format!("there is no provider {provider} of kind `boot`");
            Problem::new(ErrorCode::NotThere, error, "see `hactl provider list`").into_response()
        }
    }
}

fn text(script: String) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], script).into_response()
}
