//! The leader's side of local disks: answers guards (`docs/local-disks.md`).

use crate::clock;
use policies::{Command, DiskAnswer, DiskReport, Level, NodeId, Proposal, causes};
use raft_store::Store;
use std::time::Duration;

/// For the storage to answer while a request waits.
pub(crate) const STORAGE_MAX: Duration = Duration::from_secs(8);

/// Commits what the report changes, and says what holds afterwards.
///
/// # Errors
/// Why this member cannot answer: only a leader with a quorum can.
pub async fn answer(store: &Store, node: &NodeId, report: Option<DiskReport>) -> Result<DiskAnswer, String> {
    store.barrier().await.map_err(|error| causes(&error))?;
    let at = clock::wall();
    let has_checks = store.read(|state| state.level >= Level::SERVICES);
    let report = report.map(|report| DiskReport { checks: report.checks.filter(|_| has_checks), ..report });
    if let Some(report) = report.filter(|report| store.read(|state| state.is_disk_news(node, report, at))) {
        let command = Command::Disk { node: node.clone(), report };
        let proposal = Proposal { at, by: format!("node/{node}"), command };
        if let (_, Err(why)) = store.propose(proposal).await.map_err(|error| causes(&error))? {
            tracing::info!(%node, %why, "a report about a local disk has to wait");
        }
    }
    Ok(store.read(|state| state.disk_answer(node)))
}
