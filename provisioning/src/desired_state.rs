//! The desired state at a provider.
//!
//! What this is: a plan's action, expressed in terms of storage, networks and boot services.
//! Why it exists: actions name nodes, while storage names initiators; this maps between them once, at the edge.
//! What it never does: depend on a particular provider.

use std::collections::BTreeSet;
use std::fmt;
use vocabulary::{
    Action, BOOT_AREA, Bytes, Epoch, InstanceId, NodeId, Refusal, SnapshotName, VolumeId, vlans,
};

/// A state that a provider is to be in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesiredState {
    Volume(DesiredVolume),
    Port(DesiredPort),
    Boot(DesiredBoot),
    Node(DesiredNode),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesiredVolume {
    /// Nobody has a right to the volume or a live session with it (R3). Only the access of the node `holder` is revoked.
    Revoked {
        volume: VolumeId,
        /// The provider's name for the node that must lose access.
        holder: String,
    },
    /// The node `holder`, and no other, has the right to the volume.
    Attached {
        volume: VolumeId,
        /// The provider's name for the node that must have access.
        holder: String,
        /// The position among the node's volumes; 0 is the boot volume.
        index: u32,
    },
    /// A snapshot with this name exists. A failover snapshot is made while nobody can write to the volume; a backup is point-in-time
    /// and allows writers.
    Snapshot {
        volume: VolumeId,
        name: SnapshotName,
        /// Maximum number of our snapshots of this kind to keep afterwards.
        keep: u32,
    },
    /// The volume exists and is attached only to the node `holder`. The provider's reading is the volume's id, which a cloud assigns itself.
    Created { volume: VolumeId, size: Bytes, holder: String },
    /// The volume is restored to this snapshot and has not been attached since. `look` returns a refusal if the restore is impossible.
    Restored { volume: VolumeId, name: SnapshotName },
    /// The node `holder` is not on the storage's blocklist.
    Unblocked { holder: String },
    /// The node `holder` is on the storage's blocklist.
    Blocked { holder: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesiredPort {
    /// The port passes no traffic (R9).
    Closed {
        /// The port's name at the provider.
        port: String,
        /// The node behind it, if the provider knows it by a name.
        holder: Option<String>,
    },
    /// The port passes the instance's network.
    Open {
        /// The port's name at the provider.
        port: String,
        /// VLAN id, untagged.
        vlan: u16,
        /// Further VLANs, tagged.
        tagged: BTreeSet<u16>,
        /// The MAC address that moves with the instance.
        mac: Option<String>,
    },
    /// The node's NIC, and no other, has a port of the cloud's network.
    VifAttached {
        /// The NIC's name at the provider.
        port: String,
        /// Neutron's port.
        vif: String,
        /// The node, by the name that the provider knows.
        holder: String,
    },
}

/// The node's next start boots the instance in this epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredBoot {
    pub node: NodeId,
    /// The provider's name for the node, if it has one.
    pub holder: Option<String>,
    pub instance: InstanceId,
    pub image: String,
    /// The placement for which the boot source is valid.
    pub epoch: Epoch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesiredNode {
    /// The spare is reserved for this cluster.
    Claimed {
        node: NodeId,
        /// The provider's name for the node.
        holder: String,
    },
    /// The node has no resources, was erased, and is free.
    Cleaned {
        /// The node, by the name that the provider knows.
        holder: String,
    },
}

impl DesiredState {
    /// Translates an action. `known_as` is the name by which the provider knows the action's node.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the action is not for a provider, or needs a provider name for the node and there is none.
    pub fn new(action: &Action, known_as: Option<&str>) -> Result<Self, Refusal> {
        let known = || known_as.map(str::to_owned);
        let holder = || {
            let node = action.node();
            let reason = || {
                format!(
                    "the provider cannot identify node {node}; give the node an `initiator`, or an \
                     `ironic` fencing device for a cloud"
                )
            };
            known().ok_or_else(|| Refusal::NotConfigured(reason()))
        };
        Ok(match action.clone() {
            Action::Revoke { volume, .. } => {
                Self::Volume(DesiredVolume::Revoked { volume, holder: holder()? })
            }
            Action::Attach { volume, index, .. } => {
                Self::Volume(DesiredVolume::Attached { volume, holder: holder()?, index })
            }
            Action::Snapshot { volume, name, keep, .. } => {
                Self::Volume(DesiredVolume::Snapshot { volume, name, keep })
            }
            Action::MakeVolume { volume, size, .. } => {
                let size = Bytes(size.0.saturating_add(BOOT_AREA.0));
                Self::Volume(DesiredVolume::Created { volume, size, holder: holder()? })
            }
            Action::Restore { volume, name, .. } => Self::Volume(DesiredVolume::Restored { volume, name }),
            Action::Unblock { .. } => Self::Volume(DesiredVolume::Unblocked { holder: holder()? }),
            Action::Block { .. } => Self::Volume(DesiredVolume::Blocked { holder: holder()? }),
            Action::ClosePort { port, .. } => Self::Port(DesiredPort::Closed { port, holder: known() }),
            Action::AttachVif { port, vif, .. } => {
                Self::Port(DesiredPort::VifAttached { port, vif, holder: holder()? })
            }
            Action::OpenPort { port, vlan, tagged, mac, .. } => {
                Self::Port(DesiredPort::Open { port, vlan, tagged, mac })
            }
            Action::SetBoot { node, instance, image, epoch, .. } => {
                Self::Boot(DesiredBoot { node, holder: known(), instance, image, epoch })
            }
            Action::Claim { node, .. } => Self::Node(DesiredNode::Claimed { node, holder: holder()? }),
            Action::Clean { .. } => Self::Node(DesiredNode::Cleaned { holder: holder()? }),
            Action::ShutDown { .. }
            | Action::Diagnose { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::PowerOff { .. }
            | Action::PowerOn { .. }
            | Action::Interrupt { .. } => {
                return Err(Refusal::NotConfigured(format!("no provider can {action}")));
            }
        })
    }
}

impl fmt::Display for DesiredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DesiredState::Volume(desired) => desired.fmt(f),
            DesiredState::Port(desired) => desired.fmt(f),
            DesiredState::Boot(desired) => desired.fmt(f),
            DesiredState::Node(desired) => desired.fmt(f),
        }
    }
}

impl fmt::Display for DesiredVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DesiredVolume::Revoked { volume, holder } => write!(f, "revoke {volume} from {holder}"),
            DesiredVolume::Attached { volume, holder, .. } => write!(f, "attach {volume} to {holder}"),
            DesiredVolume::Snapshot { volume, name, .. } => write!(f, "create snapshot {name} of {volume}"),
            DesiredVolume::Created { volume, holder, .. } => write!(f, "create {volume} for {holder}"),
            DesiredVolume::Restored { volume, name } => write!(f, "restore {volume} from {name}"),
            DesiredVolume::Unblocked { holder } => write!(f, "unblock {holder}"),
            DesiredVolume::Blocked { holder } => write!(f, "block {holder}"),
        }
    }
}

impl fmt::Display for DesiredPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DesiredPort::Closed { port, .. } => write!(f, "close port {port}"),
            DesiredPort::Open { port, vlan, tagged, .. } => {
                write!(f, "open port {port} in vlan {}", vlans(*vlan, tagged))
            }
            DesiredPort::VifAttached { port, vif, holder } => {
                write!(f, "attach VIF {vif} to {port} of {holder}")
            }
        }
    }
}

impl fmt::Display for DesiredBoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {} to boot {} {}", self.node, self.instance, self.epoch)
    }
}

impl fmt::Display for DesiredNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DesiredNode::Claimed { holder, .. } => write!(f, "claim {holder}"),
            DesiredNode::Cleaned { holder } => write!(f, "clean {holder}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::ProviderId;

    #[test]
    fn volumes_need_an_initiator_and_power_is_no_providers_work() {
        let node: NodeId = "n1".parse().unwrap();
        let provider: ProviderId = "array".parse().unwrap();
        let volume: VolumeId = "v1".parse().unwrap();
        let revoke = Action::Revoke { node: node.clone(), provider, volume: volume.clone() };
        let desired = DesiredState::new(&revoke, Some("iqn.n1")).unwrap();
        assert_eq!(
            desired,
            DesiredState::Volume(DesiredVolume::Revoked { volume, holder: "iqn.n1".to_owned() })
        );
        assert!(
            matches!(DesiredState::new(&revoke, None), Err(Refusal::NotConfigured(reason)) if reason.contains("n1"))
        );
        assert!(matches!(
            DesiredState::new(&Action::PowerOn { node }, Some("x")),
            Err(Refusal::NotConfigured(_))
        ));
    }
}
