//! Objects at providers that a failover will need, and what their providers say of them beforehand.

use crate::inventory::{Boot, SwitchPort, Volume};
use crate::words::*;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How long nobody may be able to tell before it counts as a lack. Lower: each restart of a storage controller raises an
/// alarm. Higher: an outage in which no failover could end is told later.
pub const CANNOT_TELL_MAX: Millis = Millis(300_000);

/// An object at a provider that a failover will need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// The switch has this port, and there is a link.
    Port(SwitchPort),
    Volume(Volume),
    /// The boot service serves this image.
    Boot(Boot),
    /// The storage can make snapshots of this volume, where the policy wants them. Nothing fails without.
    Snapshot(Volume),
    /// The same while somebody writes to it, where the policy keeps backups. Nothing fails without.
    Backup(Volume),
    /// The cloud keeps this node for us: it is free, and nobody else can be given it.
    Free(CloudNode),
}

/// A node, as its cloud knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CloudNode {
    pub provider: ProviderId,
    /// Its UUID there.
    pub node: String,
}

impl Check {
    /// Who is asked.
    pub fn provider(&self) -> &ProviderId {
        match self {
            Check::Port(port) => &port.provider,
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => &volume.provider,
            Check::Boot(boot) => &boot.provider,
            Check::Free(node) => &node.provider,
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
            Check::Backup(Volume { provider, volume }) => {
                write!(f, "backups of volume {volume} at {provider}")
            }
        }
    }
}

/// What is known of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// It is there and does what it can be seen to do.
    Fine,
    /// It is certainly not there: its provider says so, in these words.
    Absent(String),
    /// It is there and certainly does not work, as a port without a link. A provider must not say so of a port whose node may
    /// only be switched off.
    Faulty(String),
    /// A node that is free, and that its cloud could give to anybody: nobody has claimed it.
    Unclaimed,
    /// A volume or port that works, but whose provider cannot prove that a node has lost access to it: why not.
    Unprovable(String),
    /// Nobody knows: no answer, one that is not understood, or a provider that is not set up.
    CannotTell(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Fine => write!(f, "fine"),
            Finding::Unclaimed => write!(f, "it is free, but not yet claimed by this cluster"),
            Finding::Absent(words) | Finding::Faulty(words) => write!(f, "{words}"),
            Finding::Unprovable(why) => {
                write!(f, "isolation cannot be proven, so a failover needs a confirmed power-off: {why}")
            }
            Finding::CannotTell(words) => write!(f, "status unknown: {words}"),
        }
    }
}
