//! `hactl spare drill`: orders a drill and follows it. The leader runs it, so it goes on if `hactl` is stopped.

use crate::session::follow::wait::OrderKind;
use crate::session::{CliResult, Session, segment};
use ha_api::types::ReasonRequest;
use std::time::Duration;

/// Time limit without `--wait`. A drill ends by itself; this only bounds the wait if the cluster loses its leader.
const WAIT_MAX: Duration = Duration::from_secs(3600);

impl Session {
    pub(crate) async fn drill(&self, name: &str, reason: String, limit: Option<Duration>) -> CliResult {
        let id =
            self.commit(&format!("/v1/nodes/{}/drill", segment(name)), &ReasonRequest { reason }).await?;
        self.wait_for_order(limit.or(Some(WAIT_MAX)), id, OrderKind::Drill, name).await
    }
}
