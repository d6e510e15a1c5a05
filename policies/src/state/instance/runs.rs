//! On which nodes an instance's service has run, and on which it has failed to start. No test in advance shows as much as a start does.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::{NodeId, Wall};

/// Empty below cluster level 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RunHistory {
    /// When the service was last known to run on each node. For its present node, that may be when it began to.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub last_ran: BTreeMap<NodeId, Wall>,
    /// Such a node protects nothing until the service has run there, what differed is equal, or an operator accepts it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_starts: BTreeMap<NodeId, FailedStart>,
    /// How far the service has come on its present node.
    #[serde(skip_serializing_if = "RunStage::is_unstarted")]
    pub stage: RunStage,
    /// When an operator started it on a node that was up. Kept until it runs there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_ordered: Option<Wall>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedStart {
    pub at: Wall,
    /// The holder's words for the first failure.
    pub why: String,
    /// The node differed from the one that runs the service, when it first compared itself afterwards. False again once differences have
    /// been accepted, because being equal then shows no repair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_differed: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunStage {
    #[default]
    Unstarted,
    Running,
    /// It has run there, so a failure counts against the node only once the restarts are used up.
    HasRun,
}

impl RunStage {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_unstarted(&self) -> bool {
        *self == RunStage::Unstarted
    }
}

impl RunHistory {
    pub(crate) fn is_empty(&self) -> bool {
        *self == RunHistory::default()
    }
}
