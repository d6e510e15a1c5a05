//! `hactl spare drill`: orders a drill and follows it. The leader runs it, so it goes on if `hactl` is stopped.

use crate::session::follow::wait::POLL_INTERVAL;
use crate::session::{CliResult, Session, segment};
use ha_api::progress;
use ha_api::types::{NodeDetail, ReasonRequest};
use std::time::Duration;

/// Time limit without `--wait`. A drill ends by itself; this only bounds the wait if the cluster loses its leader.
const WAIT_MAX: Duration = Duration::from_secs(3600);

impl Session {
    pub(crate) async fn drill(&self, name: &str, reason: String, limit: Option<Duration>) -> CliResult {
        let path = format!("/v1/nodes/{}", segment(name));
        let id = self.commit(&format!("{path}/drill"), &ReasonRequest { reason }).await?;
        let poll = async || Ok(progress::drill(id, &self.client.get::<NodeDetail>(&path).await?));
        self.wait(limit.or(Some(WAIT_MAX)), POLL_INTERVAL, poll).await
    }
}
