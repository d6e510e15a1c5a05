//! The leader's side of local disks: answers guards, and tells operators about copies (`docs/local-disks.md`).

use crate::api::answers::Attention;
use crate::clock;
use policies::{
    ClusterState, Command, DiskAnswer, DiskReport, InstanceRecord, NodeId, Proposal, Wall, causes,
};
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
    if let Some(report) = report.filter(|report| store.read(|state| state.is_disk_news(node, report, at))) {
        let command = Command::Disk { node: node.clone(), report };
        let proposal = Proposal { at, by: format!("node/{node}"), command };
        if let (_, Err(why)) = store.propose(proposal).await.map_err(|error| causes(&error))? {
            tracing::info!(%node, %why, "a report about a local disk has to wait");
        }
    }
    Ok(store.read(|state| state.disk_answer(node)))
}

/// Copies that need an operator. One that is only behind or being made stands in the coverage.
pub(crate) fn attention(state: &ClusterState) -> impl Iterator<Item = Attention> {
    state.instances.values().filter_map(|record| {
        Some(Attention {
            about: format!("instance/{}", record.instance.name),
            what: format!("its local disk: {}", trouble(state, record)?),
            next: Some(format!("hactl instance show {}", record.instance.name)),
        })
    })
}

fn trouble(state: &ClusterState, record: &InstanceRecord) -> Option<String> {
    let copy = record.copy.as_ref()?;
    let since = |at: Wall| at >= copy.since;
    let unmade = || {
        let last = &state.nodes.get(&record.node)?.errands.last()?.intent;
        let why = last.trouble().filter(|_| record.instance.disk.is_none() && since(last.at))?;
        Some(format!("cannot {}: {why}", last.action))
    };
    copy.trouble.clone().or_else(unmade)
}
