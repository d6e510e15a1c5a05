//! What a provider can do. Decisions ask for this, never for the provider's kind.

use super::ProviderKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Stored in the log, so a new one needs a cluster level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProviderCapability {
    Volumes,
    /// A node's holder process can locate its volumes.
    Mounts,
    Snapshots,
    /// It restores a volume from a snapshot.
    Restores,
    /// It restores only from the newest snapshot.
    RestoresNewestOnly,
    /// It creates the volumes that local disks are mirrored to.
    DiskCopies,
    /// It knows a node by its `storage_addresses`. Revoking a volume blocks the node from the whole storage, until it is unblocked.
    Blocklist,
    Ports,
    /// Its ports carry VIFs instead of VLANs.
    Vifs,
    Boot,
    /// Setting the boot source deploys the node and powers it on.
    Deploys,
    /// It manages nodes, and knows them by the UUID of their `ironic` fence device.
    Nodes,
}

impl ProviderKind {
    pub fn has(&self, capability: ProviderCapability) -> bool {
        use ProviderCapability::*;
        let all: &[ProviderCapability] = match self {
            ProviderKind::Generic(generic) => return generic.capabilities.contains(&capability),
            ProviderKind::Rack { .. } | ProviderKind::Exec { .. } => &[Volumes, Snapshots, Ports, Boot],
            ProviderKind::Ovsdb { .. } | ProviderKind::Agent(_) => &[Ports],
            ProviderKind::Boot { .. } => &[Boot],
            ProviderKind::Iscsi { .. } => &[Volumes, Mounts, Snapshots, Restores, DiskCopies],
            ProviderKind::Shared { .. } | ProviderKind::Drbd { .. } => &[Volumes, Mounts],
            ProviderKind::Openstack { .. } => &[
                Volumes,
                Snapshots,
                Restores,
                RestoresNewestOnly,
                DiskCopies,
                Ports,
                Vifs,
                Boot,
                Deploys,
                Nodes,
            ],
        };
        all.contains(&capability)
    }
}
