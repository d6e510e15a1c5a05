//! The planned move of one instance.

use crate::api::http::commit::propose;
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::routes::inventory::documents::rejection;
use axum::Json;
use axum::extract::Path;
use ha_api::types::{Committed, MoveRequest};
use ha_api::{ErrorCode, Problem};
use policies::{ClusterState, Command, Coverage, InstanceId, NodeId, View};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(move_instance), Operator, Closed, Leader);
}

/// Stops an instance cleanly and starts it on a spare. Refused if no spare fits.
#[utoipa::path(post, path = "/v1/instances/{name}/move", params(("name" = String, Path)), request_body = MoveRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn move_instance(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(MoveRequest { reason, to, end_users }): JsonBody<MoveRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, validate_reason(&reason)?);
    let command = state
        .assess_order(move |it| command(&it.state, &it.view, instance, to.as_ref(), end_users, reason))
        .await?;
    propose(&state, &caller, command?).await
}

/// Builds the move command, or refuses the move if no spare fits now: a move that waited for a spare would stop the service at an
/// unpredictable time.
fn command(
    state: &ClusterState,
    view: &View,
    instance: InstanceId,
    to: Option<&NodeId>,
    ends_users: bool,
    reason: String,
) -> Result<Command, Problem> {
    let record = state.instances.get(&instance);
    let record =
        record.ok_or_else(|| Problem::not_found(&format!("instance {instance}"), "instance list"))?;
    let command = Command::Move { instance, to: to.cloned(), reason, ends_users };
    if let Some(cause) = rejection(state.clone(), command.clone()) {
        return Err(Problem::rejected(&cause));
    }
    Coverage::spare_for_move(state, view, record, to).map_err(|cause| {
        let error = format!("cannot move {}: {cause}", record.instance.name);
        Problem::new(ErrorCode::Rejected, error, "nothing was changed; see `hactl spare list`")
    })?;
    Ok(command)
}
