//! Serves the nodes' holder processes (`ha-agent hold`) over TCP, on the same port number as the heartbeats.

use super::boot::{agent_key, current_name, login, wrong_key};
use super::wakeups::Wakeups;
use crate::api::{ApiPeer, ApiState, listen};
use crate::execute::holders::{leadership, poll};
use crate::runtime::RuntimeQuery;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Extension, Router};
use ha_agent::protocol::sealed::HOLDER;
use ha_api::{ErrorCode, Problem};
use policies::{
    Finding, HolderRequest, Initiators, Input, LoginResponse, NodeId, ProviderCapability, Volume,
};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Serves until `stop`. If the port is in use, it retries instead of failing, because earlier software releases could start without this
/// port.
pub(crate) async fn serve_holders(
    address: SocketAddr,
    state: ApiState,
    reports: mpsc::Sender<Input>,
    mut stop: watch::Receiver<bool>,
) {
    let mut is_logged = false;
    let listener = loop {
        match listen(address) {
            Ok(listener) => break listener,
            Err(error) if !std::mem::replace(&mut is_logged, true) => {
                tracing::warn!(%address, %error, "cannot listen for holders; free this TCP port");
            }
            Err(_) => {}
        }
        if tokio::time::timeout(BIND_RETRY_DELAY, stop.wait_for(|stop| *stop)).await.is_ok() {
            return;
        }
    };
    let limits = state.config.api;
    let (wakeups, events) = (Wakeups::default(), state.store.history().subscribe());
    let router = Router::new()
        .route("/hold/{node}", post(handle_request))
        .layer(DefaultBodyLimit::max(HOLDER.bytes_max))
        .layer(Extension((reports, wakeups.clone())))
        .with_state(state);
    tokio::select! {
        () = crate::api::serve(listener, None, limits, router, stop) => {}
        () = wakeups.follow(events) => {}
    }
}

async fn handle_request(
    State(state): State<ApiState>,
    Extension(peer): Extension<ApiPeer>,
    Extension((reports, wakeups)): Extension<(mpsc::Sender<Input>, Wakeups)>,
    Path(node): Path<NodeId>,
    body: Bytes,
) -> Result<impl IntoResponse, Problem> {
    let node = state.store.read(|state| current_name(state, &node));
    let request = agent_key(&state, &node).and_then(|key| HOLDER.read_request(&body, key));
    let (request, reply) = request.ok_or_else(|| wrong_key(&node))?;
    peer.slot.set_authenticated();
    let body = match request {
        HolderRequest::Poll { report, known } => {
            let events = wakeups.subscribe(&node);
            let response = poll(&state.store, &reports, events, &node, &report, known).await;
            reply.respond(&response.ok_or_else(not_leader)?)
        }
        HolderRequest::Login(volume) => {
            leadership(&state.store).ok_or_else(not_leader)?;
            reply.respond(&volume_login(&state, &node, volume).await)
        }
        HolderRequest::Connect(volume) => {
            leadership(&state.store).ok_or_else(not_leader)?;
            reply.respond(&match check_unused(&state, &node, &volume).await {
                Ok(()) => volume_login(&state, &node, volume).await,
                Err(reason) => Err(reason),
            })
        }
    };
    // Close the connection: an idle one would occupy a slot that another node's holder process needs.
    Ok(([(header::CONNECTION, "close")], body.map_err(|error| Problem::internal(error.to_string()))?))
}

fn not_leader() -> Problem {
    Problem::new(ErrorCode::NotYet, "this member is not the leader", "try another member")
}

/// Returns a volume's login details, but only if the volume belongs to a held instance (one that a holder process sets up). Spares request
/// the login too, to check their storage path.
async fn volume_login(state: &ApiState, node: &NodeId, volume: Volume) -> LoginResponse {
    let is_mounted = state.store.read(|state| {
        let mut held = state.instances.values().filter(|record| record.instance.is_held());
        held.any(|record| record.instance.volumes.contains(&volume))
    });
    match is_mounted {
        true => login(state, node, volume).await,
        false => Err(format!("no instance mounts volume {}", volume.volume)),
    }
}

/// Fails unless the node would be the volume's only user. Storage that fences by blocklist admits every other node, and only a failover has a
/// step that looks first. A new instance or volume has none.
async fn check_unused(state: &ApiState, node: &NodeId, volume: &Volume) -> Result<(), String> {
    let name = state.store.read(|state| {
        let provider =
            state.providers.get(&volume.provider).filter(|it| it.kind.has(ProviderCapability::Blocklist))?;
        state.nodes.get(node)?.node.name_at(provider).filter(|_| state.plan_of_node(node).is_none())
    });
    let Some(name) = name else { return Ok(()) };
    let users = Initiators { active: Some((node.clone(), name)), spares: vec![] };
    let found =
        state.query_runtime(|response| RuntimeQuery::CheckVolume(volume.clone(), users, response)).await;
    match found.map_err(|problem| problem.error)? {
        Finding::Fine | Finding::Unprovable(_) => Ok(()),
        finding => Err(finding.to_string()),
    }
}
