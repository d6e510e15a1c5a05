//! The leader's side of local disks: answers guards, and tells operators about copies (`docs/local-disks.md`).

use crate::api::answers::Attention;
use crate::clock;
use crate::seal::{Seal, Secret};
use policies::{
    ClusterState, Command, DiskAnswer, DiskReport, InstanceRecord, NodeId, Proposal, Provider, VolumeLogin,
    Wall, causes,
};
use provisioning::{Backend, Us};
use raft_store::Store;
use std::time::Duration;
use tokio::time::Instant;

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

/// How the node logs in to the copy of its disk.
pub(crate) async fn login(store: &Store, seal: &Seal, node: &NodeId) -> Result<VolumeLogin, String> {
    let found = store.read(|state| {
        let volume = state.disk_volume(node)?;
        let provider = state.providers.get(&volume.provider)?;
        let holder = state.nodes.get(node)?.node.known_to(provider)?.to_owned();
        Some((volume.volume.clone(), provider.clone(), holder))
    });
    let (volume, provider, holder) = found.ok_or_else(|| format!("{node} has no volume for a local disk"))?;
    let deadline = Instant::now() + STORAGE_MAX;
    storage(seal, &provider)?.login(&volume, &holder, deadline).await.map_err(|error| causes(&error))
}

/// A client for one question to a provider that manages volumes.
pub(crate) fn storage(seal: &Seal, provider: &Provider) -> Result<Backend, String> {
    let secret = provider.kind.secret().ok_or_else(|| format!("provider {} has no secret", provider.name))?;
    let secret = seal.open(Secret::ProviderToken(&provider.name), secret).map_err(|error| causes(&error))?;
    Backend::from_config(&provider.kind, &secret, Us::nobody()).map_err(|error| causes(&error))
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
