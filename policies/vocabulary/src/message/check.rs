//! Advance checks of the provider objects that a failover will need, and their results.

use crate::base::primitives::*;
use crate::inventory::{Boot, Instance, SwitchPort, Volume};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// How long a check may stay inconclusive before it counts as a problem. If lower, every restart of a storage controller raises an
/// alarm. If higher, an outage that would block every failover is reported later.
pub const INCONCLUSIVE_MAX: Millis = Millis(300_000);

/// An object at a provider that a failover will need, or that a fence rests on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// The switch has this port, and its link is up.
    Port(SwitchPort),
    Volume(Volume),
    /// The boot service serves this image.
    Boot(Boot),
    /// The storage can snapshot this volume. Checked if the policy requires snapshots; a failover does not depend on the result.
    Snapshot(Volume),
    /// The storage can snapshot this volume while it is written to. Checked if the policy requires backups; a failover does not depend on
    /// the result.
    Backup(Volume),
    /// The cloud reserves this node for the cluster: it is free and cannot be given to anyone else.
    Free(CloudNode),
    /// The storage's blocklist still has this fenced node.
    Blocked(BlockedNode),
}

/// A node on a storage's blocklist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct BlockedNode {
    pub provider: ProviderId,
    pub node: NodeId,
    /// The provider's name for the node.
    pub known_as: String,
}

/// A node's identity in its cloud.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct CloudNode {
    pub provider: ProviderId,
    /// The node's UUID in the cloud.
    pub node: String,
}

impl Check {
    pub fn provider(&self) -> &ProviderId {
        match self {
            Check::Port(port) => &port.provider,
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => &volume.provider,
            Check::Boot(boot) => &boot.provider,
            Check::Free(node) => &node.provider,
            Check::Blocked(node) => &node.provider,
        }
    }

    /// True if it checks a volume or the boot image of the instance.
    pub fn belongs_to(&self, instance: &Instance) -> bool {
        match self {
            Check::Port(_) | Check::Free(_) | Check::Blocked(_) => false,
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => {
                instance.all_volumes().any(|it| it == volume)
            }
            Check::Boot(boot) => instance.boot.as_ref() == Some(boot),
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Check::Port(SwitchPort { provider, port }) => write!(f, "port {port} at {provider}"),
            Check::Volume(Volume { provider, volume }) => write!(f, "volume {volume} at {provider}"),
            Check::Boot(Boot { provider, image }) => write!(f, "image {image} at {provider}"),
            Check::Snapshot(Volume { provider, volume }) => {
                write!(f, "snapshots of volume {volume} at {provider}")
            }
            Check::Free(CloudNode { provider, node }) => write!(f, "node {node} at {provider}"),
            Check::Blocked(BlockedNode { provider, node, .. }) => {
                write!(f, "blocklist entry of {node} at {provider}")
            }
            Check::Backup(Volume { provider, volume }) => {
                write!(f, "backups of volume {volume} at {provider}")
            }
        }
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// The object exists and works, as far as can be observed.
    Fine,
    /// The provider reports that the object does not exist, with this message.
    Absent(String),
    /// The object exists but does not work, such as a port without a link. A provider must not report this for a port whose node may
    /// just be powered off.
    Faulty(String),
    /// The node is free but unclaimed, so its cloud could give it to anyone.
    Unclaimed,
    /// The volume or port works, but its provider cannot prove that a node has lost access to it. Contains the reason.
    Unprovable(String),
    /// The check was inconclusive: no response, an unintelligible response, or a provider that is not set up.
    #[serde(rename = "cannot_tell")]
    Inconclusive(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Fine => write!(f, "fine"),
            Finding::Unclaimed => write!(f, "it is free, but not yet claimed by this cluster"),
            Finding::Absent(message) | Finding::Faulty(message) => write!(f, "{message}"),
            Finding::Unprovable(reason) => {
                write!(f, "isolation cannot be proven, so a failover needs a confirmed power-off: {reason}")
            }
            Finding::Inconclusive(message) => write!(f, "status unknown: {message}"),
        }
    }
}
