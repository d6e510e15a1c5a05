//! A cloud's nodes and instances, translated into inventory types.

use crate::base::primitives::ProviderId;
use crate::inventory::{Instance, Node};
use std::collections::BTreeSet;

/// The result of reading a cloud's inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudSurvey {
    pub provider: ProviderId,
    pub nodes: Vec<SurveyedNode>,
    /// The cloud ids of nodes that exist but could not be read.
    pub unread: BTreeSet<String>,
    /// Notes on what could not be translated.
    pub notes: Vec<Remark>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedNode {
    /// Its inventory entry, with the cloud as its only fence device.
    pub node: Node,
    pub load: NodeUsage,
}

/// What a cloud's node is used for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeUsage {
    Runs(Box<Instance>),
    /// Idle, and to be used as a spare.
    Spare,
    /// Idle, but not to be used as a spare. Contains the reason.
    Free(String),
    /// The node may run something that cannot be expressed in the inventory. Contains the reason.
    Unclear(String),
}

/// A note about one or more objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remark {
    pub about: String,
    pub text: String,
}
