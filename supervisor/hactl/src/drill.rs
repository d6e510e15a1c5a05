//! `hactl spare drill`: orders a drill and follows it. The leader runs it, so it goes on if `hactl` is stopped.

use crate::progress;
use crate::run::{CliResult, Session, segment};
use crate::wait::POLL_INTERVAL;
use std::time::Duration;
use supervisor::api::ReasonRequest;
use supervisor::api::answers::NodeDetail;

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
