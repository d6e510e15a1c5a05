//! The leader's side of local disks: replies to the disk guards on the nodes (`docs/local-disks.md`).

use crate::base::clock;
use policies::{Actor, Command, DiskReport, DiskResponse, LevelRule, NodeId, Proposal, causes};
use raft_store::Store;
use std::time::Duration;

/// Time limit for a storage call while a request waits.
pub(crate) const STORAGE_MAX: Duration = Duration::from_secs(8);

/// Commits the changes in a disk guard's report, and returns the resulting disk state. Only a report that changes something waits for
/// `log_turn`.
///
/// # Errors
/// Why this member cannot reply; only a leader with a quorum replies.
pub async fn handle_report(
    store: &Store,
    node: &NodeId,
    report: Option<DiskReport>,
    log_turn: impl Future<Output = ()>,
) -> Result<DiskResponse, String> {
    store.barrier().await.map_err(|error| causes(&error))?;
    let at = clock::wall();
    let has_checks = store.read(|state| state.level.has(LevelRule::DiskChecks));
    let report = report.map(|report| DiskReport { checks: report.checks.filter(|_| has_checks), ..report });
    if let Some(report) =
        report.filter(|report| store.read(|state| state.is_disk_report_new(node, report, at)))
    {
        log_turn.await;
        let command = Command::Disk { node: node.clone(), report };
        let proposal = Proposal { at, by: Actor::Node(node.clone()), command };
        if let (_, Err(reason)) = store.propose(proposal).await.map_err(|error| causes(&error))? {
            tracing::info!(%node, why = %reason, "a report about a local disk has to wait");
        }
    }
    Ok(store.read(|state| state.disk_response(node)))
}
