//! Lists and shows instances, and handles operators' orders that need no extra checks in the API.

pub(crate) mod console;
pub(crate) mod moves;
pub(crate) mod power;
pub(crate) mod restart;
pub(crate) mod restore;

use crate::api::http::commit::{OrderContext, propose};
use crate::api::http::force::ForceQuery;
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use axum::Json;
use axum::extract::{Path, Query};
use ha_api::Problem;
use ha_api::types::{
    AcceptSpareRequest, Committed, InstanceDetail, InstanceLine, ReasonRequest, VerifyDiskRequest,
};
use policies::{Command, InstanceId, Object};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(instances), Reader, Own, Leader);
    table.add(routes!(instance), Reader, Own, Leader);
    table.add(routes!(delete_instance), Operator, Closed, Leader);
    table.add(routes!(evacuate), Operator, Own, Leader);
    table.add(routes!(backup), Operator, Own, Leader);
    table.add(routes!(verify_disk), Operator, Closed, Leader);
    table.add(routes!(accept_spare), Operator, Closed, Leader);
    table.add(routes!(approve), Operator, Own, Leader);
    console::register(table);
    moves::register(table);
    power::register(table);
    restart::register(table);
    restore::register(table);
}

/// Lists instances.
#[utoipa::path(get, path = "/v1/instances", responses((status = 200, body = Vec<InstanceLine>)))]
async fn instances(Call(state, caller): Call) -> Result<Json<Vec<InstanceLine>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| facts.instances()).await?))
}

/// Returns an instance.
#[utoipa::path(get, path = "/v1/instances/{name}", params(("name" = String, Path)), responses((status = 200, body = InstanceDetail), (status = 404, body = Problem)))]
async fn instance(
    Call(state, caller): Call,
    Path(name): Path<String>,
) -> Result<Json<InstanceDetail>, Problem> {
    let id: InstanceId = parse(&name)?;
    let found = facts(&state, &caller, |facts| facts.instance(&id)).await?;
    found.map(Json).ok_or_else(|| Problem::not_found(&format!("instance {id}"), "instance list"))
}

/// Deletes an instance and cordons its node. An instance with addresses, mounts or units is stopped; any other instance keeps running.
#[utoipa::path(delete, path = "/v1/instances/{name}", params(("name" = String, Path), ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete_instance(
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Instance(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Fences an instance's node and moves the instance to a spare.
#[utoipa::path(post, path = "/v1/instances/{name}/evacuate", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn evacuate(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Evacuate { instance, reason }).await
}

/// Takes a snapshot of each of an instance's volumes.
#[utoipa::path(post, path = "/v1/instances/{name}/backup", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn backup(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Backup { instance, reason }).await
}

/// Compares an instance's local disk with its copy, while the instance runs.
#[utoipa::path(post, path = "/v1/instances/{name}/verify-disk", params(("name" = String, Path)), request_body = VerifyDiskRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn verify_disk(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(VerifyDiskRequest { repair, reason }): JsonBody<VerifyDiskRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, validate_reason(&reason)?);
    propose(&state, &caller, Command::VerifyDisk { instance, repair, reason }).await
}

/// Accepts a spare as it is now: its differing files, a firewall between the nodes, and a failed start of the service.
#[utoipa::path(post, path = "/v1/instances/{name}/accept", params(("name" = String, Path)), request_body = AcceptSpareRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn accept_spare(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(AcceptSpareRequest { spare, reason }): JsonBody<AcceptSpareRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, validate_reason(&reason)?);
    propose(&state, &caller, Command::AcceptSpare { instance, node: spare, reason }).await
}

/// Approves an instance's pending failover.
#[utoipa::path(post, path = "/v1/instances/{name}/approve", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn approve(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Approve { instance, reason }).await
}
