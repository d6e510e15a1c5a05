//! The members' side of `ha-agent join`. The leader redeems a code by storing the node's document with a new key.
//!
//! A join code is bound to the agent key that it replaces, so the commit that stores the new key invalidates the code on every member.

use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::api::routes::inventory::documents::WriteLock;
use crate::base::clock;
use crate::detect::ingest::join::{Joins, PendingJoin};
use crate::security::auth::{Caller, Role, Scope};
use crate::security::seal::Secret;
use agent_protocol::join::{JoinMessageKind, JoinOutcome, JoinReply};
use ha_api::base::{guid, time};
use ha_api::{ErrorCode, Problem};
use policies::{Command, Documents, LevelRule, Node, NodeRecord, NodeState, Observation, Verdict, View};
use std::time::Duration;

/// Replies to join requests until the heartbeat listener, which receives them, stops.
pub(crate) async fn reply_to_joins(state: ApiState, lock: WriteLock, mut joins: Joins) {
    let limit = Duration::from_millis(state.config.api.request_time_max.0);
    while let Some(joining) = joins.requests.recv().await {
        let PendingJoin { code, request, from, .. } = &joining;
        let redeemed = tokio::time::timeout(limit, redeem(&state, &lock, &joining)).await;
        let outcome = match redeemed.unwrap_or_else(|_| Err(Problem::outcome_unknown())) {
            Ok(()) => joined(&state, &joining).unwrap_or(JoinOutcome::Undecided),
            Err(Problem { code, error, hint }) => {
                tracing::info!(node = %request.node, %from, error, "an agent could not join");
                if code == ErrorCode::Rejected {
                    JoinOutcome::Refused(format!("{error}; {hint}"))
                } else {
                    JoinOutcome::Undecided
                }
            }
        };
        let reply =
            code.encode(JoinMessageKind::Reply, &JoinReply { nonce: request.nonce, to: request.to, outcome });
        if let Err(error) = reply.and_then(|reply| joins.socket.send_to(&reply, from)) {
            tracing::warn!(node = %request.node, %from, %error, "cannot reply to a join request");
        }
    }
}

/// Returns the success reply if the node already has the agent key derived from this request. Any member can send this reply, any number of
/// times.
fn joined(state: &ApiState, joining: &PendingJoin) -> Option<JoinOutcome> {
    let PendingJoin { code, request, sequence, .. } = joining;
    let (node, awaits_holder) = state.store.read(|state| {
        let record = state.nodes.get(&request.node)?;
        Some((
            record.node.clone(),
            state.level.has(LevelRule::Holders) && (record.holder.is_none() || record.has_silent_holder()),
        ))
    })?;
    let key = state.seal.open(Secret::AgentKey(&node.name), node.agent_key.as_ref()?).ok()?;
    let verified = matches!(verify_machine(&node, joining), Ok(true));
    // Compare hashes instead of the keys, because hashes compare in constant time.
    let is_same = blake3::hash(&key) == blake3::hash(code.agent_key(&request.nonce).to_hex().as_bytes());
    is_same.then_some(JoinOutcome::Joined { verified, sequence: *sequence, awaits_holder })
}

async fn redeem(state: &ApiState, lock: &WriteLock, joining: &PendingJoin) -> Result<(), Problem> {
    let PendingJoin { ticket, code, request, from, .. } = joining;
    if !state.store.is_leader() {
        return Ok(());
    }
    let _held = lock.0.lock().await;
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let name = &request.node;
    let (record, armed) = state.store.read(|state| (state.nodes.get(name).cloned(), state.armed.armed));
    if joined(state, joining).is_some() {
        return Ok(());
    }
    let record =
        record.ok_or_else(|| refused(format!("node {name} was deleted"), "run `hactl node add` again"))?;
    let new_code = format!("get a new one with `hactl node join-code {name}`");
    if !ticket.replaces(record.node.agent_key.as_ref()) {
        return Err(refused("this code was already used, or the node's key has changed", new_code));
    }
    if clock::wall() >= ticket.expires() {
        return Err(refused(format!("this code expired at {}", time::utc(ticket.expires())), new_code));
    }
    if !state.store.read(|state| state.accepts_join_code(name, ticket.expires(), clock::wall())) {
        return Err(refused(
            "this code has ended with the rights of whoever created it, or when a member was removed",
            new_code,
        ));
    }
    verify_machine(&record.node, joining)?;
    if armed && is_monitored(state.view().await?.as_ref(), &record) {
        return Err(refused(
            format!("{name} is in service and could be fenced while its key changes"),
            format!("run `hactl node maintenance on {name} --reason TEXT`, then this command again"),
        ));
    }
    let key = state.seal.seal(Secret::AgentKey(name), code.agent_key(&request.nonce).to_hex().as_bytes());
    let key = key.map_err(|error| Problem::internal(policies::causes(&error)))?;
    let nodes = vec![Node { agent_key: Some(key), ..(*record.node).clone() }];
    let by = format!("join/{}", from.ip().to_canonical());
    let caller = Caller { name: by, role: Role::Operator, scope: Scope::Cluster };
    propose(state, &caller, Command::ApplyInventory(Box::new(Documents { nodes, ..Documents::default() })))
        .await
        .map(drop)
}

/// Whether a gap in the node's heartbeats would count as a failure. The members' observations are checked too, because the verdict lags a
/// moment behind them.
fn is_monitored(view: &View, record: &NodeRecord) -> bool {
    let mut observations =
        view.nodes.get(&record.node.name).into_iter().flat_map(|node| node.observations.values());
    let was_seen = record.verdict != Verdict::Unknown
        || observations.any(|observation| matches!(observation, Observation::Alive { .. }));
    was_seen && record.maintenance.is_none() && matches!(record.state, NodeState::Active { .. })
}

/// Checks the server's own UUID against the BMC's GUID, because the GUID alone does not prove which server the BMC controls. Returns `false`
/// if there is nothing to compare.
fn verify_machine(node: &Node, joining: &PendingJoin) -> Result<bool, Problem> {
    let uuid = joining.request.uuid.as_deref().map(guid::normalize).filter(|uuid| guid::is_unique(uuid));
    let (Some(uuid), Some(guid)) = (uuid, &node.identity.guid) else { return Ok(false) };
    if policies::guid_orders(&uuid).contains(guid) {
        return Ok(true);
    }
    let (name, uuid) =
        (&node.name, uuid.chars().filter(char::is_ascii_hexdigit).take(32).collect::<String>());
    Err(refused(
        format!(
            "this machine has UUID {uuid}, but the BMC of {name} has GUID {guid}, so a fence could power off the wrong machine"
        ),
        format!(
            "if this machine is {name}, run `hactl node set {name} bmc.address=ADDRESS identity.guid={uuid}` and `hactl node check {name}`, \
             then join again. If you are sure that the BMC is this machine's, add `--uuid none`"
        ),
    ))
}

fn refused(error: impl Into<String>, hint: impl Into<String>) -> Problem {
    Problem::new(ErrorCode::Rejected, error, hint)
}
