//! Lists and shows nodes, and handles operators' orders that need no extra checks in the API.

pub(crate) mod console;
pub(crate) mod enrol;
pub(crate) mod fence_check;
pub(crate) mod power;
pub(crate) mod rename;

use crate::api::http::commit::{OrderContext, propose};
use crate::api::http::force::{ForceQuery, propose_gated};
use crate::api::http::request::{Call, JsonBody, parse, require_future, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use axum::Json;
use axum::extract::{Path, Query};
use ha_api::types::{
    Committed, DrainRequest, ExpiringRequest, NodeDetail, NodeLine, ReasonRequest, ToggleRequest,
};
use ha_api::{ErrorCode, Problem};
use policies::{ClusterState, Command, LevelRule, NodeId, Object, Pause};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(nodes), Reader, Closed, Leader);
    table.add(routes!(node), Reader, Closed, Leader);
    table.add(routes!(delete_node), Operator, Closed, Leader);
    table.add(routes!(cordon), Operator, Closed, Leader);
    table.add(routes!(maintenance), Operator, Closed, Leader);
    table.add(routes!(starting), Operator, Closed, Leader);
    table.add(routes!(drain), Operator, Closed, Leader);
    table.add(routes!(fence), Operator, Closed, Leader);
    table.add(routes!(confirm_off), Operator, Closed, Leader);
    table.add(routes!(release), Operator, Closed, Leader);
    table.add(routes!(acknowledge), Operator, Closed, Leader);
    table.add(routes!(drill_watchdog), Operator, Closed, Leader);
    console::register(table);
    enrol::register(table);
    fence_check::register(table);
    power::register(table);
    rename::register(table);
}

/// Lists nodes.
#[utoipa::path(get, path = "/v1/nodes", responses((status = 200, body = Vec<NodeLine>)))]
async fn nodes(Call(state, caller): Call) -> Result<Json<Vec<NodeLine>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| facts.nodes()).await?))
}

/// Returns a node.
#[utoipa::path(get, path = "/v1/nodes/{name}", params(("name" = String, Path)), responses((status = 200, body = NodeDetail), (status = 404, body = Problem)))]
async fn node(Call(state, caller): Call, Path(name): Path<String>) -> Result<Json<NodeDetail>, Problem> {
    let id: NodeId = parse(&name)?;
    facts(&state, &caller, |facts| facts.node(&id))
        .await?
        .map(Json)
        .ok_or_else(|| Problem::not_found(&format!("node {id}"), "node list"))
}

/// Deletes a node, which must be a spare.
#[utoipa::path(delete, path = "/v1/nodes/{name}", params(("name" = String, Path), ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete_node(
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Node(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Cordons or uncordons a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/cordon", params(("name" = String, Path), ForceQuery), request_body = ToggleRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn cordon(
    Call(state, caller): Call,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(ToggleRequest { on, reason, .. }): JsonBody<ToggleRequest>,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    let reason = reason.filter(|it| !it.is_empty()).map(|it| validate_reason(&it)).transpose()?;
    let records_reason = state.store.read(|committed| committed.level.has(LevelRule::CordonReason));
    let reason = if records_reason { reason } else { None };
    let command = Command::Cordon { node, on, reason };

    // Only cordoning needs the coverage check: uncordoning cannot reduce coverage.
    match on {
        true => propose_gated(&state, &caller, command, force).await,
        false => propose(&state, &caller, command).await,
    }
}

/// Starts or ends maintenance of a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/maintenance", params(("name" = String, Path), ForceQuery), request_body = ToggleRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn maintenance(
    Call(state, caller): Call,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(ToggleRequest { on, reason, until }): JsonBody<ToggleRequest>,
) -> Result<Json<Committed>, Problem> {
    let node: policies::NodeId = parse(&name)?;
    let reason = if on { Some(validate_reason(&reason.unwrap_or_default())?) } else { None };
    let until = until.map(require_future).transpose()?;
    let command = Command::Maintain { node: node.clone(), reason, until };
    if !on {
        return propose(&state, &caller, command).await;
    }

    let Json(mut committed) = propose_gated(&state, &caller, command, force).await?;
    if let Some(plan) = state.store.read(|it| it.plan_leaving(&node).map(|plan| plan.id)) {
        committed.warnings.push(format!(
            "failover {plan} goes on, and may power {node} off; wait for it before you work on the node"
        ));
    }
    Ok(Json(committed))
}

/// Records that a node's instances are starting, so that they do not fail over until the node is up. Powers nothing on.
#[utoipa::path(post, path = "/v1/nodes/{name}/starting", params(("name" = String, Path)), request_body = ExpiringRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn starting(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(ExpiringRequest { reason, until }): JsonBody<ExpiringRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason, until) =
        (parse(&name)?, validate_reason(&reason)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Pause { node, pause: Pause::Starting, reason, until }).await
}

/// Fences a node, even if it is healthy.
#[utoipa::path(post, path = "/v1/nodes/{name}/fence", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn fence(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Fence { node, reason }).await
}

/// Cordons a node and moves its instances. The node is shut down, unless its holder process can stop them.
#[utoipa::path(post, path = "/v1/nodes/{name}/drain", params(("name" = String, Path), ForceQuery), request_body = DrainRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn drain(
    Call(state, caller): Call,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(DrainRequest { reason, shutdown, end_users }): JsonBody<DrainRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, validate_reason(&reason)?);
    let by_policy = |state: &ClusterState| {
        state.policy_of_node(&node).map(|(_, record)| record.policy.takeover.shutdown_deadline)
    };
    let shutdown = shutdown.or_else(|| state.store.read(by_policy)).unwrap_or_default();
    propose_gated(&state, &caller, Command::Drain { node, reason, shutdown, ends_users: end_users }, force)
        .await
}

/// Confirms manually that a node is off.
#[utoipa::path(post, path = "/v1/nodes/{name}/confirm-off", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn confirm_off(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::ConfirmOff { node, reason }).await
}

/// Ends a node's quarantine. It becomes a spare, or gets back the instances that have not left it.
#[utoipa::path(post, path = "/v1/nodes/{name}/release", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn release(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Release { node, reason }).await
}

/// Accepts the hardware fault that a node's BMC reports now. It counts again when it gets worse or has a new cause.
#[utoipa::path(post, path = "/v1/nodes/{name}/acknowledge", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn acknowledge(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Acknowledge { node, reason }).await
}

/// Has a spare's watchdog reset it. The result is in the node's `watchdog_drill` once it has booted.
#[utoipa::path(post, path = "/v1/nodes/{name}/drill-watchdog", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn drill_watchdog(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(ReasonRequest { reason }): JsonBody<ReasonRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason): (NodeId, _) = (parse(&name)?, validate_reason(&reason)?);

    if let Some(why) = facts(&state, &caller, |facts| facts.view.needed.get(&node).cloned()).await? {
        return Err(Problem::new(
            ErrorCode::NotYet,
            why.to_string(),
            "run the drill when all members are up",
        ));
    }
    propose(&state, &caller, Command::DrillWatchdog { node, reason }).await
}
