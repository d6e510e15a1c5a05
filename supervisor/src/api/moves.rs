//! The planned move of one instance.

use super::answers::Committed;
use super::change::{Body, checked, propose};
use super::documents::rejection;
use super::read::parse;
use super::{ApiState, Code, Problem};
use crate::auth::Caller;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use policies::{ClusterState, Command, Coverage, InstanceId, NodeId, View};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to move an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Moving {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// The spare. Defaults to the one that a failover would take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub to: Option<NodeId>,
}

/// Stops an instance cleanly and starts it on a spare. Refused if no spare fits.
#[utoipa::path(post, path = "/v1/instances/{name}/move", params(("name" = String, Path)), request_body = Moving, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn move_instance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(Moving { reason, to }): Body<Moving>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, checked(&reason)?);
    let (committed, view) = (state.store.read(Clone::clone), state.view.borrow().clone());
    let command =
        tokio::task::spawn_blocking(move || command(&committed, &view, instance, to.as_ref(), reason)).await;
    let command = command.map_err(|error| Problem::broken(format!("cannot choose a spare: {error}")))?;
    propose(&state, &caller, command?).await
}

/// An order that waited for a spare would stop the service at a time that nobody has chosen.
fn command(
    state: &ClusterState,
    view: &View,
    instance: InstanceId,
    to: Option<&NodeId>,
    reason: String,
) -> Result<Command, Problem> {
    let record = state.instances.get(&instance);
    let record =
        record.ok_or_else(|| Problem::not_there(&format!("instance {instance}"), "instance list"))?;
    let command = Command::Move { instance, to: to.cloned(), reason };
    if let Some(why) = rejection(state.clone(), command.clone()) {
        return Err(Problem::rejected(&why));
    }
    Coverage::spare_for_move(state, view, record, to).map_err(|why| {
        let error = format!("cannot move {}: {why}", record.instance.name);
        Problem::new(Code::Rejected, error, "nothing was changed; see `hactl spare list`")
    })?;
    Ok(command)
}
