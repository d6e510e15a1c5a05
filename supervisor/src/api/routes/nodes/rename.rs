//! Renames a node. Its sealed secrets are bound to its name, so they are sealed again here; the state machine has no key.

use crate::api::http::commit::propose;
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::routes::inventory::documents::WriteLock;
use axum::extract::Path;
use axum::{Extension, Json};
use ha_api::Problem;
use ha_api::types::{Committed, RenameRequest};
use policies::{Command, NodeId};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(rename), Operator, Closed, Leader);
}

/// Renames a node. Its instance keeps running, and its agent needs no change.
#[utoipa::path(post, path = "/v1/nodes/{name}/rename", params(("name" = String, Path)), request_body = RenameRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn rename(
    Call(state, caller): Call,
    Extension(lock): Extension<WriteLock>,
    Path(name): Path<String>,
    JsonBody(RenameRequest { to, reason }): JsonBody<RenameRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason): (NodeId, _) = (parse(&name)?, validate_reason(&reason)?);
    let _held = lock.0.lock().await;
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let old = state.store.read(|committed| committed.nodes.get(&node).map(|record| record.node.clone()));
    let old = old.ok_or_else(|| Problem::not_found(&format!("node {node}"), "node list"))?;
    let to = state.seal.renamed(&old, to).map_err(|error| {
        Problem::bad_request(policies::causes(&error), "set that secret again with `hactl node set`")
    })?;
    propose(&state, &caller, Command::Rename { node, to: Box::new(to), reason }).await
}
