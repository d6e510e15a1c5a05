//! The targets that a leader must be able to reach, and members' reports on their reachability.

use crate::base::primitives::*;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReachTarget {
    /// The nodes' heartbeats.
    Heartbeats,
    /// The polls of the nodes' holder processes.
    Holders,
    /// The node's first fence device.
    FenceDevice(NodeId),
    Provider(ProviderId),
}

impl ReachTarget {
    /// False for inbound traffic, which the member cannot test actively.
    pub fn is_device(&self) -> bool {
        matches!(self, ReachTarget::FenceDevice(_) | ReachTarget::Provider(_))
    }
}

impl fmt::Display for ReachTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReachTarget::Heartbeats => f.write_str("the nodes"),
            ReachTarget::Holders => f.write_str("the holders"),
            ReachTarget::FenceDevice(node) => write!(f, "the fence device of {node}"),
            ReachTarget::Provider(name) => write!(f, "provider {name}"),
        }
    }
}

/// The result of one attempt to contact a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The target responded, possibly with a refusal.
    Answered,
    /// The attempt is still running and is overdue.
    Overdue,
    Failed,
}

/// What a member reports about a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reachability {
    Reached,
    /// The member cannot reach the target. This report also asks the other members to try the target.
    Unreached,
    /// This member still cannot reach the target although another member did, so the fault is this member's.
    CutOff,
}

/// Another machine sends authentic heartbeats under a node's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecondSender {
    #[schema(value_type = Option<String>)]
    pub address: Option<core::net::IpAddr>,
    /// Whether the first sender has stopped and the second sender is now treated as the node.
    pub has_replaced: bool,
}
