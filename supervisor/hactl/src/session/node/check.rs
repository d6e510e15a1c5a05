//! `hactl node check`: asks the leader to test a node's fence devices, and waits for the result.

use crate::render;
use crate::session::{CliError, CliResult, Exit, Session, segment};
use ha_api::types::NodeCheck;
use reqwest::Method;
use std::time::{Duration, Instant};

/// How long to wait for the result. It covers two checks, because another check may already be running when ours is ordered.
const WAIT_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Session {
    pub(crate) async fn check_node(&self, name: &str) -> CliResult {
        let (path, began) = (format!("/v1/nodes/{}/check", segment(name)), Instant::now());
        let mut check: NodeCheck = self.client.order(Method::POST, &path, &()).await?;
        while check.pending {
            if began.elapsed() >= WAIT_MAX {
                let last = format!("still checking; `hactl node show {name}` will have the result");
                return Err(CliError::TimedOut { limit: WAIT_MAX, last });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            check = self.client.get(&path).await?;
        }
        self.print(&check, |check| render::node_check(check, &self.printer.screen()))?;
        let is_fine = check.fenceable && check.levels.iter().all(|level| level.findings.is_empty());
        Ok(if is_fine { Exit::Success } else { Exit::Negative })
    }
}
