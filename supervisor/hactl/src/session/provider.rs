//! `hactl provider`.

use crate::args::Watch;
use crate::render::{self, Screen, Tone};
use crate::session::follow::wait::ProgressLog;
use crate::session::inventory::volume::{VolumeAdd, VolumeRemove};
use crate::session::{CliError, CliResult, Exit, Session, segment};
use clap::Subcommand;
use ha_api::types::{Committed, ProviderChecks, ProviderLine, ReasonRequest, VolumeDrill};
use policies::{CheckResult, Finding, ReservationResult};
use reqwest::Method;
use std::time::{Duration, Instant};

/// How long `check` waits. A drill takes seconds, unless its spare cannot reach the storage.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderVerb {
    /// List providers and how many nodes and instances use them.
    #[command(after_help = "Example:\n  hactl provider list")]
    List(Watch),
    /// Check the volumes, ports and images that failovers need from a provider.
    ///
    /// For a shared provider with reservations, a running spare also tests that the array refuses its writes. No data is changed. Exits with 1
    /// if something is missing, or cannot prove a fence.
    #[command(after_help = "Example:\n  hactl provider check san")]
    Check {
        /// Provider name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long, default_value = "routine test")]
        reason: String,
    },
    /// Add a volume to a shared provider.
    ///
    /// The volume must exist on the storage, and admit all nodes. The provider's other volumes stay as they are. If somebody else changes
    /// the provider at the same moment, the command is refused and can be repeated.
    #[command(
        after_help = "Example:\n  hactl provider add-volume nas orders --url iscsi://192.0.2.20/iqn.2026-01.example.nas:orders/0 --create\n  hactl provider add-volume san ledger --wwid 3600a098038304437415d4b6a59684a52 --dry-run"
    )]
    AddVolume(VolumeAdd),
    /// Remove an unused volume from a shared provider.
    ///
    /// Its data stays on the storage, and so does a reservation.
    #[command(after_help = "Example:\n  hactl provider remove-volume nas orders")]
    RemoveVolume(VolumeRemove),
    /// Delete an unused provider.
    #[command(after_help = "Example:\n  hactl provider delete old-array --reason 'emptied, INC-4711'")]
    Delete {
        /// Provider name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
}

impl Session {
    pub(crate) async fn provider(&self, verb: ProviderVerb) -> CliResult {
        match verb {
            ProviderVerb::List(watch) => {
                let screen = |list: &Vec<ProviderLine>, screen: &Screen| render::providers(list, screen);
                self.show_or_watch(watch, "/v1/providers", screen).await
            }
            ProviderVerb::Check { name, reason } => self.check_provider(&name, reason).await,
            ProviderVerb::AddVolume(add) => self.add_volume(add).await,
            ProviderVerb::RemoveVolume(remove) => self.remove_volume(remove).await,
            ProviderVerb::Delete { name, reason } => {
                let path = format!("/v1/providers/{}", segment(&name));
                let committed: Committed =
                    self.client.order(Method::DELETE, &path, &ReasonRequest { reason }).await?;
                self.print(&committed, render::committed)
            }
        }
    }

    async fn check_provider(&self, name: &str, reason: String) -> CliResult {
        let (path, began) = (format!("/v1/providers/{}/check", segment(name)), Instant::now());
        let order: Committed = self.client.order(Method::POST, &path, &ReasonRequest { reason }).await?;
        // Every event after the order's own names a volume that cannot be drilled.
        let skipped = Vec::from_iter(order.events.iter().skip(1).map(|event| event.text.clone()));
        let (is_complete, mut log) = (skipped.is_empty(), ProgressLog::default());
        log.print(skipped)?;
        let found = loop {
            let found: ProviderChecks = self.client.get(&format!("{path}s")).await?;
            let running = Vec::from_iter(found.drills.iter().filter_map(progress));
            if found.index >= order.index && found.pending == 0 && running.is_empty() {
                break found;
            }
            if began.elapsed() >= WAIT_MAX {
                let last = running.into_iter().next().unwrap_or_else(|| "still checking".to_owned());
                return Err(CliError::TimedOut {
                    limit: WAIT_MAX,
                    last: format!("{last}; `hactl coverage` will have the result"),
                });
            }
            log.print(running)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.print(&found, |found| table(found, &self.printer.screen()))?;
        let has_passed = |drill: &VolumeDrill| matches!(drill.result, Some(ReservationResult::Proven(_)));
        let is_fine =
            found.checks.iter().all(|it| it.finding == Finding::Fine) && found.drills.iter().all(has_passed);
        Ok(if is_fine && is_complete { Exit::Success } else { Exit::Negative })
    }
}

fn progress(VolumeDrill { volume, running_on, trouble, .. }: &VolumeDrill) -> Option<String> {
    let trouble = trouble.as_ref().map_or(String::new(), |trouble| format!(": {trouble}"));
    Some(format!("{} is drilling the reservation of {volume}{trouble}", running_on.as_ref()?))
}

fn table(found: &ProviderChecks, screen: &Screen) -> String {
    let check = |CheckResult { check, finding, .. }: &CheckResult| {
        let tone = if *finding == Finding::Fine { Tone::Good } else { Tone::Bad };
        vec![check.to_string(), screen.tint(tone, &finding.to_string())]
    };
    let drill = |VolumeDrill { volume, result, .. }: &VolumeDrill| {
        let result = match result {
            Some(ReservationResult::Proven(seen)) => {
                screen.tint(Tone::Good, &format!("proves a fence: {seen}"))
            }
            Some(failed) => screen.tint(Tone::Bad, &format!("proves nothing: {}", failed.text())),
            None => screen.tint(Tone::Warning, "not drilled"),
        };
        vec![format!("reservation of {volume}"), result]
    };
    let rows = found.checks.iter().map(check).chain(found.drills.iter().map(drill)).collect();
    screen.table(&["OBJECT", "RESULT"], rows, "No node or instance uses this provider.")
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("provider add-volume", DESCRIBED),
        ("provider check", Api("get", "/v1/providers/{name}/checks")),
        ("provider delete", Api("delete", "/v1/providers/{name}")),
        ("provider list", Api("get", "/v1/providers")),
        ("provider remove-volume", DESCRIBED),
    ]
};
