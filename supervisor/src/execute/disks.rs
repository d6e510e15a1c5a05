//! The leader's side of the nodes' own disks: replies to disk guards (`docs/local-disks.md`), and to DRBD's `fence-peer` handler
//! (`docs/devices/drbd.md`).

use crate::base::clock;
use policies::{
    Actor, Command, DiskReport, DiskResponse, Level, LevelRule, NodeId, Proposal, WriteAloneRequest,
    WriteAloneResponse, causes,
};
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
    let level = store.read(|state| state.level);
    let report = report.map(|report| at_level(report, level));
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

/// The report without what older members would drop.
fn at_level(mut report: DiskReport, level: Level) -> DiskReport {
    if !level.has(LevelRule::DiskChecks) {
        report.checks = None;
    }
    if !level.has(LevelRule::CopyEvidence) {
        report.checks.iter_mut().for_each(|checks| checks.boot = None);
    }
    report
}

/// Commits the permission to write alone, unless it is refused. A handler asks again and again, so a refusal is no entry.
///
/// # Errors
/// As for [`handle_report`].
pub async fn permit_write_alone(
    store: &Store,
    node: &NodeId,
    request: WriteAloneRequest,
    log_turn: impl Future<Output = ()>,
) -> Result<WriteAloneResponse, String> {
    store.barrier().await.map_err(|error| causes(&error))?;
    if let Err(refusal) = store.read(|state| state.check_write_alone(node, &request)) {
        return Ok(Err(refusal.to_string()));
    }

    log_turn.await;
    let command = Command::WriteAlone { node: node.clone(), request };
    let proposal = Proposal { at: clock::wall(), by: Actor::Node(node.clone()), command };
    let (_, applied) = store.propose(proposal).await.map_err(|error| causes(&error))?;
    Ok(applied.map(drop).map_err(|refusal| refusal.to_string()))
}
