//! Restores an instance from a backup.

use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant;
use crate::runtime::RuntimeQuery;
use crate::security::auth::Scope;
use axum::Json;
use axum::extract::Path;
use ha_api::types::{Committed, RestoreRequest};
use ha_api::{ErrorCode, Problem};
use policies::{BackupId, Command, Volume};
use tokio::time::Instant;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(restore), Operator, Own, Leader);
}

/// Fences an instance's node, restores its volumes from a backup and starts it on a spare, or in place. Later writes are lost.
#[utoipa::path(post, path = "/v1/instances/{name}/restore", params(("name" = String, Path)), request_body = RestoreRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn restore(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(RestoreRequest { backup, in_place, reason }): JsonBody<RestoreRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, validate_reason(&reason)?);
    let backup: BackupId = parse(backup.strip_prefix("ha-").unwrap_or(&backup))?;
    let record = state.store.read(|it| tenant::instance(it, &caller, &instance).cloned())?;
    let deadline = Instant::now() + crate::execute::disks::STORAGE_MAX;
    for volume in record.instance.all_volumes() {
        can_restore(&state, volume, backup, deadline).await.map_err(|cause| {
            let cause = match caller.scope {
                Scope::Cluster => cause,
                Scope::Tenant { .. } => "the storage cannot restore it, or does not answer".to_owned(),
            };
            let error =
                format!("cannot restore {} from {backup}: {cause}; nothing was changed", volume.volume);
            Problem::new(
                ErrorCode::Rejected,
                error,
                format!("`hactl instance show {name}` lists its backups"),
            )
        })?;
    }
    propose(&state, &caller, Command::Restore { instance, backup, in_place, reason }).await
}

/// Checks that the volume can be restored. Call it before fencing, because a fence is never undone (R4). A provider that does not manage
/// volumes passes this check; the state machine refuses that restore.
async fn can_restore(
    state: &ApiState,
    volume: &Volume,
    backup: BackupId,
    deadline: Instant,
) -> Result<(), String> {
    let provider = state.store.read(|it| it.provider(&volume.provider)).map_err(|cause| cause.to_string())?;
    if !provider.kind.has(policies::ProviderCapability::Restores) {
        return Ok(());
    }
    let query = |reply| RuntimeQuery::Restorable(volume.clone(), backup, deadline, reply);
    state.query_runtime(query).await.map_err(|problem| problem.error)?
}
