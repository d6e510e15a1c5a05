//! Serves the nodes' holder processes (`ha-agent hold`) over TCP, on the same port number as the heartbeats.

use super::admission::{Admission, during_turn};
use super::boot::{current_name, login, storage_error_for, wrong_key};
use crate::api::{ApiPeer, ApiState, listen};
use crate::execute::assignments::AssignmentKey;
use crate::execute::disks::permit_write_alone;
use crate::execute::holders::{Holders, leadership};
use crate::runtime::RuntimeQuery;
use agent_protocol::key::Key;
use agent_protocol::sealed::HOLDER;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Extension, Router};
use ha_api::{ErrorCode, Problem};
use policies::{Finding, HolderRequest, Initiators, LoginResponse, NodeId, ProviderCapability, Volume};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);

/// What all requests to the port share.
#[derive(Clone)]
struct HolderPort {
    holders: Arc<Holders>,
    admission: Arc<Admission>,
}

/// Serves until `stop`. If the port is in use, it retries instead of failing, because earlier software releases could start without this
/// port.
pub(crate) async fn serve_holders(
    address: SocketAddr,
    state: ApiState,
    holders: Arc<Holders>,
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

    let port = HolderPort { holders, admission: Arc::default() };
    let router = Router::new().route("/hold/{node}", post(handle_request)).layer(Extension(port));
    crate::api::serve(listener, None, state.config.api, router.with_state(state), stop).await;
}

async fn handle_request(
    State(state): State<ApiState>,
    Extension(peer): Extension<ApiPeer>,
    Extension(port): Extension<HolderPort>,
    Path(node): Path<NodeId>,
    body: Body,
) -> Result<Vec<u8>, Problem> {
    let time_limit = Duration::from_millis(state.config.api.header_time_max.0);
    let body = tokio::time::timeout(time_limit, port.admission.read_body(body, peer.address.ip())).await;
    let body = body.map_err(|_| too_slow())?.ok_or_else(too_large)?;

    let node = state.store.read(|state| current_name(state, &node));
    let (assignment_key, key) = keys(&state, &node).ok_or_else(|| wrong_key(&node))?;
    let (request, reply) = HOLDER.read_request(&body, key).ok_or_else(|| wrong_key(&node))?;

    // Until its turn comes, the connection can be evicted like a stranger's.
    let turn = port.admission.admit(&node, &request, reply.number(), &body).await.ok_or_else(replayed)?;
    drop(body);
    peer.slot.set_authenticated();

    let connects = matches!(request, HolderRequest::Connect(_));
    let response = match request {
        HolderRequest::Poll(poll) => {
            let response = port.holders.poll(&node, &assignment_key, poll).await;
            reply.respond(&response.ok_or_else(not_leader)?)
        }
        HolderRequest::Login(volume) | HolderRequest::Connect(volume) => {
            let login = async move { volume_login(&state, &node, volume, connects).await };
            reply.respond(&during_turn(turn, login).await?)
        }
        HolderRequest::WriteAlone(request) => {
            let permit = async move {
                let log_turn = port.admission.wait_for_log_turn(&node);
                let response = permit_write_alone(&state.store, &node, request, log_turn).await;
                response.map_err(|reason| Problem::new(ErrorCode::NotYet, reason, "try another member"))
            };
            reply.respond(&during_turn(turn, permit).await?)
        }
    };
    response.map_err(|error| Problem::internal(error.to_string()))
}

fn keys(state: &ApiState, node: &NodeId) -> Option<(AssignmentKey, Key)> {
    let agent_key = state.store.read(|it| it.nodes.get(node)?.node.agent_key.clone())?;
    AssignmentKey::with_agent_key(&state.seal, node, &agent_key)
}

fn not_leader() -> Problem {
    Problem::new(ErrorCode::NotYet, "this member is not the leader", "try another member")
}

fn too_slow() -> Problem {
    Problem::new(ErrorCode::NotYet, "the request did not arrive in time", "send it again")
}

fn too_large() -> Problem {
    let error = format!("the request is incomplete, or larger than {} bytes", HOLDER.bytes_max);
    Problem::new(ErrorCode::TooLarge, error, "check that the sender is `ha-agent hold`")
}

fn replayed() -> Problem {
    let error = "the request is a repetition or out of date, or too many of this node wait";
    Problem::new(ErrorCode::Rejected, error, "send a new one")
}

/// Returns a volume's login details, if the node holds the volume or is a spare that may take it. Spares request the login to check their
/// storage path. `connects`: the node is about to use the volume.
async fn volume_login(
    state: &ApiState,
    node: &NodeId,
    volume: Volume,
    connects: bool,
) -> Result<LoginResponse, Problem> {
    leadership(&state.store).ok_or_else(not_leader)?;
    if !state.store.read(|state| state.may_get_login(node, &volume)) {
        return Ok(Err(format!("{node} neither holds volume {} nor may take it over", volume.volume)));
    }

    if connects && let Err(reason) = check_unused(state, node, &volume).await {
        return Ok(Err(storage_error_for(state, node, &volume, reason)));
    }
    Ok(login(state, node, volume).await)
}

/// Fails unless the node would be the volume's only user. Storage that fences by blocklist admits every other node, and only a failover has a
/// step that looks first. A new instance or volume has none.
async fn check_unused(state: &ApiState, node: &NodeId, volume: &Volume) -> Result<(), String> {
    let name = state.store.read(|state| {
        let provider =
            state.providers.get(&volume.provider).filter(|it| it.kind.has(ProviderCapability::Blocklist))?;

        let mut moving =
            state.plans_of_node(node).filter_map(|it| state.instances.get(it.decision.instance.as_ref()?));
        let is_moving = moving.any(|it| it.instance.all_volumes().any(|own| own == volume));
        state.nodes.get(node)?.node.name_at(provider).filter(|_| !is_moving)
    });
    let Some(name) = name else { return Ok(()) };
    let users = Initiators { active: Some((node.clone(), name)), spares: [].into() };
    let found =
        state.query_runtime(|response| RuntimeQuery::CheckVolume(volume.clone(), users, response)).await;
    match found.map_err(|problem| problem.error)? {
        Finding::Fine | Finding::Unprovable(_) => Ok(()),
        finding => Err(finding.to_string()),
    }
}
