//! What an operator's approval accepts. It counts only while all of that still holds, so nothing that changes has to remember to end it.

use crate::model::Verdict;
use crate::model::Waiting;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::LevelRule;
use vocabulary::*;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Approval {
    pub order: Order,
    pub terms: ApprovalTerms,
}

/// The facts under which an approval was given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApprovalTerms {
    /// The node's verdict.
    pub verdict: Verdict,
    pub occasion: ApprovalOccasion,
    /// What the failover would lose beyond what the policy accepts.
    pub losses: Vec<DataLoss>,
}

/// Why the instance was to leave its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalOccasion {
    FailedNode,
    FailedService {
        /// The first report of a fault of its links or volumes, if it had one.
        fault: Option<LogIndex>,
    },
    FencedNode,
    Move {
        /// The id of the order to move.
        order: Option<LogIndex>,
    },
}

/// Data that a spare would lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataLoss {
    /// What was written to the local disk after this time.
    DiskWrites { as_of: Wall },
    /// What was written to the local disk while its guard may have been absent.
    UnobservedWrites,
    /// Mount points and disks that the mirror does not cover.
    Mounts { mounts: Vec<String> },
    /// What differs between the local disk and its copy.
    Differences { size: Bytes },
    /// What was written to a DRBD volume after `as_of`. Absent: it is not known which writes the copy on `node` lacks.
    ReplicaWrites { volume: VolumeId, node: NodeId, as_of: Option<Wall> },
}

impl ClusterState {
    /// The committed reason why the instance does not leave its node.
    pub fn withheld<'a>(&'a self, record: &'a InstanceRecord) -> Option<&'a Waiting> {
        if self.level.has(LevelRule::SharedNodes) {
            return record.withheld.as_deref();
        }
        self.nodes.get(&record.node)?.withheld.as_ref()
    }

    /// The approval of the instance's failover, if there is one that counts. Below cluster level 5 it has no terms.
    pub fn approval<'a>(&'a self, record: &'a InstanceRecord) -> Option<&'a Order> {
        let host = self.nodes.get(&record.node)?;
        if !self.level.has(LevelRule::ApprovalTerms) {
            return host.approved.as_ref();
        }

        let approval = record.approval.as_ref()?;
        self.broken_term(record, host).is_none().then_some(&approval.order)
    }

    /// The terms of an approval that is given now; `None` if the instance has no reason to leave its node.
    pub(crate) fn approval_terms(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<ApprovalTerms> {
        let occasion = if matches!(host.verdict, Verdict::Failed(_)) {
            ApprovalOccasion::FailedNode
        } else if host.has_failed_service(record) {
            ApprovalOccasion::FailedService { fault: fault_token(record) }
        } else if is_fenced(host) {
            ApprovalOccasion::FencedNode
        } else {
            ApprovalOccasion::Move { order: record.evacuate.as_ref()?.order.id }
        };
        Some(ApprovalTerms { verdict: host.verdict.clone(), occasion, losses: self.data_losses(record) })
    }

    /// What has changed since the instance's approval was given.
    pub(crate) fn broken_term(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<String> {
        let terms = &record.approval.as_ref()?.terms;
        if terms.verdict != host.verdict {
            return Some(format!("{} is judged {}", host.node.name, host.verdict));
        }
        if let Some(why) = terms.occasion.end(record, host) {
            return Some(why.to_owned());
        }

        // A smaller loss ends it too. Otherwise it would cover a copy that catches up and then falls behind again.
        (terms.losses != self.data_losses(record))
            .then(|| "the data that it would lose has changed".to_owned())
    }

    fn data_losses(&self, record: &InstanceRecord) -> Vec<DataLoss> {
        [self.disk_losses(record), self.replica_losses(record)].concat()
    }
}

impl ApprovalOccasion {
    /// How it has ended, if it has.
    fn end(self, record: &InstanceRecord, host: &NodeRecord) -> Option<&'static str> {
        match self {
            // It lasts as long as the verdict.
            ApprovalOccasion::FailedNode => None,
            ApprovalOccasion::FailedService { fault: Some(token) } if fault_token(record) != Some(token) => {
                Some("its node no longer reports a fault")
            }
            ApprovalOccasion::FailedService { .. } => {
                (!host.has_failed_service(record)).then_some("its service is no longer reported as failed")
            }
            ApprovalOccasion::FencedNode => (!is_fenced(host)).then_some("its node is no longer fenced"),
            ApprovalOccasion::Move { order } => {
                let is_pending = record.evacuate.as_ref().is_some_and(|it| it.order.id == order);
                (!is_pending).then_some("its move is cancelled")
            }
        }
    }
}

fn fault_token(record: &InstanceRecord) -> Option<LogIndex> {
    record.dependencies.episode.as_ref().map(|it| it.token)
}

fn is_fenced(host: &NodeRecord) -> bool {
    matches!(host.state, NodeState::Quarantined { .. })
}
