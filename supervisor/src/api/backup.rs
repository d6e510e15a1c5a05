//! Hands out a backup. It is encrypted, so a reader may have it.

use super::{ApiState, Code, Problem};
use crate::backup::Backup;
use crate::clock;
use axum::extract::State;

/// Returns an encrypted backup for `ha-supervisord restore`. Refused while a failover is in progress.
#[utoipa::path(get, path = "/v1/backup", responses((status = 200, content_type = "application/octet-stream", body = Vec<u8>), (status = 503, body = Problem)))]
pub(super) async fn take(State(member): State<ApiState>) -> Result<Vec<u8>, Problem> {
    let state = member.store.read(Clone::clone);
    // Restored days later, it would go on and fence whatever runs on its nodes by then.
    if let Some(plan) = state.running().next() {
        let error = format!("no backup is made while failover {} is in progress", plan.id);
        return Err(Problem::new(
            Code::NotYet,
            error,
            "try again when it has ended; see `hactl failover list`",
        ));
    }
    let (cluster, members) = (member.config.cluster.clone(), member.store.members());
    let backup = Backup { cluster, taken: clock::wall(), members, state };
    let sealed = tokio::task::spawn_blocking(move || backup.seal(&member.seal)).await;
    let sealed = sealed.map_err(|error| Problem::broken(format!("cannot make the backup: {error}")))?;
    sealed.map_err(|error| Problem::broken(policies::causes(&error)))
}
