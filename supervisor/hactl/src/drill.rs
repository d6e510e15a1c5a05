//! `hactl spare drill`: orders a drill and follows it. The leader runs it, so it goes on if `hactl` is stopped.

use crate::progress;
use crate::run::{Done, Session, segment};
use crate::wait::LOOK_AGAIN;
use std::time::Duration;
use supervisor::api::Reason;
use supervisor::api::answers::NodeDetail;

/// Without `--wait`. A drill ends by itself; this only bounds the wait for a cluster that has lost its leader.
const WAIT_MAX: Duration = Duration::from_secs(3600);

impl Session {
    pub(crate) async fn drill(&self, name: &str, reason: String, limit: Option<Duration>) -> Done {
        let path = format!("/v1/nodes/{}", segment(name));
        let id = self.commit(&format!("{path}/drill"), &Reason { reason }).await?;
        let look = async || Ok(progress::drill(id, &self.client.get::<NodeDetail>(&path).await?));
        self.wait(limit.or(Some(WAIT_MAX)), LOOK_AGAIN, look).await
    }
}
