//! Answers the nodes' holders, at the TCP port with the number of the heartbeat port.
//!
//! Only a leader with a lease answers, so no order is older than a change that has been committed. A holder polls all members at
//! once; the others keep its request open, so that the next leader can answer the moment that it has taken over.

use super::boot::{agent_key, login, wrong_key};
use super::problem::{Code, Problem};
use super::{ApiState, Peer};
use crate::clock;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Extension, Router};
use ha_agent::sealed::HOLDER;
use policies::{
    HOLDER_POLL, HolderAnswer, HolderReport, HolderRequest, Input, LeaderEpoch, LoginAnswer, NodeId, Volume,
};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

/// How often a member that cannot answer looks for its lease, which may come without an entry of the log.
const LEASE_POLL: Duration = Duration::from_millis(200);
/// Pause between two tries to listen.
const BIND_AGAIN: Duration = Duration::from_secs(5);

/// Serves until `stop`. A port that is taken does not stop the member, which earlier releases would have started.
pub(crate) async fn serve_holders(
    address: SocketAddr,
    state: ApiState,
    reports: mpsc::Sender<Input>,
    mut stop: watch::Receiver<bool>,
) {
    let mut is_logged = false;
    let listener = loop {
        match TcpListener::bind(address).await {
            Ok(listener) => break listener,
            Err(error) if !std::mem::replace(&mut is_logged, true) => {
                tracing::warn!(%address, %error, "cannot listen for holders; free this TCP port");
            }
            Err(_) => {}
        }
        if tokio::time::timeout(BIND_AGAIN, stop.wait_for(|stop| *stop)).await.is_ok() {
            return;
        }
    };
    let limits = state.config.api;
    let router = Router::new()
        .route("/hold/{node}", post(answer))
        .layer(DefaultBodyLimit::max(HOLDER.bytes_max))
        .layer(Extension(reports))
        .with_state(state);
    super::serve(listener, None, limits, router, stop).await;
}

async fn answer(
    State(state): State<ApiState>,
    Extension(peer): Extension<Peer>,
    Extension(reports): Extension<mpsc::Sender<Input>>,
    Path(node): Path<NodeId>,
    body: Bytes,
) -> Result<impl IntoResponse, Problem> {
    let request = agent_key(&state, &node).and_then(|key| HOLDER.read_request(&body, key));
    let (request, reply) = request.ok_or_else(|| wrong_key(&node))?;
    peer.guest.recognise();
    let body = match request {
        HolderRequest::Poll { report, known } => {
            reply.with(&poll(&state, &reports, &node, &report, known).await?)
        }
        HolderRequest::Login(volume) => {
            leadership(&state).ok_or_else(not_leader)?;
            reply.with(&volume_login(&state, &node, volume).await)
        }
    };
    // An idle connection would keep its place from the next holder.
    Ok(([(header::CONNECTION, "close")], body.map_err(|error| Problem::broken(error.to_string()))?))
}

/// The leadership under which this member surely leads now.
fn leadership(state: &ApiState) -> Option<LeaderEpoch> {
    let leader = state.store.read(|state| state.leadership)?.epoch;
    state.store.lease_end_of(leader).filter(|end| clock::mono() < *end).map(|_| leader)
}

fn not_leader() -> Problem {
    Problem::new(Code::NotYet, "this member is not the leader", "try another member")
}

async fn poll(
    state: &ApiState,
    reports: &mpsc::Sender<Input>,
    node: &NodeId,
    report: &HolderReport,
    known: Option<String>,
) -> Result<HolderAnswer, Problem> {
    let until = Instant::now() + Duration::from_millis(HOLDER_POLL.0);
    let mut news = state.store.history().subscribe();
    let mut unsent = Some(Input::Holder { node: node.clone(), report: Box::new(report.clone()) });
    loop {
        let is_over = Instant::now() >= until;
        let wake = match leadership(state) {
            None if is_over || known.is_none() => return Err(not_leader()),
            None => until.min(Instant::now() + LEASE_POLL),
            Some(leader) => {
                // Without waiting: the state must be read right after the look at the lease. The next poll repeats the report.
                if let Some(input) = unsent.take()
                    && let Err(error) = reports.try_send(input)
                {
                    tracing::warn!(%node, %error, "a holder's report is dropped");
                }
                let (index, order) =
                    state.store.read(|it| (it.applied, it.holder_order(node, &report.status)));
                let json = serde_json::to_vec(&order).map_err(|error| Problem::broken(error.to_string()))?;
                let tag = blake3::hash(&json).to_hex().to_string();
                let is_new = known.as_ref() != Some(&tag);
                if is_new || is_over || report.seen.0 < leader.0 {
                    return Ok(HolderAnswer { index, tag, order: is_new.then_some(order) });
                }
                until
            }
        };
        // An event, missed events and the end of the wait all mean: look again.
        timeout_at(wake, news.recv()).await.ok();
    }
}

/// Only for a volume of the node's own instance, or of one that it may take over.
async fn volume_login(state: &ApiState, node: &NodeId, volume: Volume) -> LoginAnswer {
    let is_mounted = state.store.read(|state| {
        let mut held = state.instances.values().filter(|record| record.instance.is_held());
        held.any(|record| record.instance.volumes.contains(&volume))
    });
    match is_mounted {
        true => login(state, node, volume).await,
        false => Err(format!("no instance mounts volume {}", volume.volume)),
    }
}
