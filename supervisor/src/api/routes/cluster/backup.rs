//! Serves a backup of the cluster state. The backup is encrypted, so even callers with the `reader` role may download it.

use crate::api::ApiState;
use crate::api::http::table::prelude::*;
use crate::base::clock;
use crate::setup::backup::Backup;
use axum::extract::State;
use ha_api::Problem;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(take), Reader, Closed, Leader);
}

/// Returns an encrypted backup for `ha-supervisord restore`. Running failovers and drills are marked as ended in the backup.
#[utoipa::path(get, path = "/v1/backup", responses((status = 200, content_type = "application/octet-stream", body = Vec<u8>), (status = 503, body = Problem)))]
async fn take(State(member): State<ApiState>) -> Result<Vec<u8>, Problem> {
    let state = member.store.read(Clone::clone);
    let (cluster, members) = (member.config.cluster.clone(), member.store.members());
    let taken = clock::wall();
    let seal = move || {
        Backup { cluster, taken, members, state: state.without_running_work(taken) }.seal(&member.seal)
    };
    let sealed = tokio::task::spawn_blocking(seal).await;
    let sealed =
        sealed.map_err(|error| Problem::internal(format!("cannot make the cluster backup: {error}")))?;
    sealed.map_err(|error| Problem::internal(policies::causes(&error)))
}
