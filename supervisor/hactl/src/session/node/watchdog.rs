//! `hactl node drill-watchdog`: has a spare's watchdog reset it, and follows the drill until the node has booted.

use crate::args::{Wait, Yes};
use crate::session::follow::wait::POLL_INTERVAL;
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliResult, Session, segment};
use clap::Args;
use ha_api::progress::OrderProgress;
use ha_api::types::{Committed, NodeDetail, ReasonRequest};
use policies::{LogIndex, NodeRecord, WatchdogDrillResult};
use reqwest::Method;
use std::time::Duration;

/// Time limit without `--wait`. Some servers take a quarter of an hour to boot.
const WAIT_MAX: Duration = Duration::from_secs(1800);

#[derive(Debug, Args)]
pub(crate) struct DrillWatchdog {
    /// Node name.
    name: String,
    /// Reason, recorded in the event log.
    #[arg(long, default_value = "test of the watchdog")]
    reason: String,
    #[command(flatten)]
    yes: Yes,
    #[command(flatten)]
    wait: Wait,
}

impl Session {
    pub(super) async fn drill_watchdog(
        &self,
        DrillWatchdog { name, reason, yes, wait }: DrillWatchdog,
    ) -> CliResult {
        self.confirm_node(&name, yes, "It will be reset, without a shutdown").await?;

        let path = format!("/v1/nodes/{}", segment(&name));
        let (drill_path, request) = (format!("{path}/drill-watchdog"), ReasonRequest { reason });
        let committed: Committed =
            self.client.order(Method::POST, &drill_path, &request).await.map_err(with_upgrade_hint)?;
        self.print(&committed, crate::render::committed)?;

        let poll =
            async || Ok(progress(&self.client.get::<NodeDetail>(&path).await?.record, committed.index));
        self.wait(wait.wait.or(Some(WAIT_MAX)), POLL_INTERVAL, poll).await
    }
}

fn progress(record: &NodeRecord, order: LogIndex) -> OrderProgress {
    let name = &record.node.name;
    let Some(drill) = record.watchdog_drill.as_ref().filter(|it| it.token == order) else {
        return OrderProgress::Ended(vec![], format!("another drill of {name} has replaced this one"));
    };

    match &drill.result {
        None => OrderProgress::UnderWay(vec![format!("waiting until {name} has been reset and has booted")]),
        Some(result @ WatchdogDrillResult::Failed(_)) => {
            OrderProgress::Ended(vec![], format!("the drill has {result}"))
        }
        Some(result @ WatchdogDrillResult::Passed { .. }) => {
            let mut lines = vec![format!("the drill has {result}")];
            if !record.node.watchdog.fence {
                lines.push(format!("to let it complete a fence: hactl node set {name} watchdog.fence=true"));
            }
            OrderProgress::Done(lines)
        }
    }
}
