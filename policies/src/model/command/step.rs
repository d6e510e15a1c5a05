//! The entries that only the leader may propose.

pub(super) mod level;

use crate::model::command::Request;
use crate::model::plan::{Decision, Evidence, Verdict};
use crate::model::waiting::Waiting;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// An entry that only the leader may propose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Raise the cluster level to one that every member supports. Later entries are applied by the rules of that level.
    Raise {
        level: Level,
    },
    /// Several steps in one entry. Each has a [`Step::topic`], or is the outcome of a failover's operation. All are applied, or none.
    Batch(Vec<Step>),
    /// The verdict on a node has changed.
    Judge {
        node: NodeId,
        verdict: Verdict,
        evidence: Evidence,
    },
    /// Records why no action is taken on a failed node.
    Withhold {
        node: NodeId,
        /// Which of the node's instances. Absent below cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instance: Option<InstanceId>,
        why: Waiting,
    },
    /// Create a plan and reserve its spare atomically (R7).
    Begin(Box<Decision>),
    /// Replace a plan whose takeover failed: fence the abandoned spare and continue with another (R4).
    Replace {
        /// The abandoned plan.
        plan: PlanId,
        /// The new decision; its `from` is the old plan's spare.
        decision: Box<Decision>,
    },
    /// The write-ahead intent (R1): an operation is about to be carried out. The entry's log index is the effect's fencing token.
    Operate {
        owner: OperationOwner,
        action: Action,
    },
    /// How an operation ended.
    Resolve {
        token: LogIndex,
        outcome: Outcome,
    },
    /// The old node is proven to be fenced: the instance now belongs to the spare, under a new epoch.
    Place {
        plan: PlanId,
        /// How long the power-off has been attempted, on the leader's clock.
        tried: Millis,
    },
    /// The service was seen on the spare.
    Finish {
        plan: PlanId,
        seen: String,
    },
    /// The spare has the instance, but the service does not start. Another spare would do no better.
    Fail {
        plan: PlanId,
        why: String,
    },
    /// The report of a node's holder process differs from its previous report.
    Holder {
        node: NodeId,
        /// See [`vocabulary::HolderReport::seen`].
        seen: LogIndex,
        status: Box<HolderStatus>,
        /// The boot that made the report. It gets the node's orders from now on. `None` below cluster level 4.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sender: Option<crate::model::holder_identity::HolderIdentity>,
    },
    /// The holder process of a second machine has started or stopped reporting under the node's name.
    SecondHolder {
        node: NodeId,
        is_reporting: bool,
    },
    HolderSilent {
        node: NodeId,
    },
    /// These spares test what fails on the node, in the episode with this token.
    TestDependencies {
        node: NodeId,
        /// Which of the node's instances. Absent below cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instance: Option<InstanceId>,
        token: LogIndex,
        spares: std::collections::BTreeSet<NodeId>,
        /// The fault began while the leader was not hearing the node, so the spares may have had it too.
        is_late: bool,
    },
    /// The node has had its time to recover from an outage.
    EndRecovery {
        node: NodeId,
        /// Which of the node's instances. Absent below cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instance: Option<InstanceId>,
    },
    /// The `probe.http` of a node with an agent has started or stopped failing.
    HttpProbed {
        node: NodeId,
        answers: bool,
    },
    /// The node sends heartbeats that are not its disk guard's, so its mirror copy in this version lacks what it writes.
    Unguarded {
        node: NodeId,
        version: LogIndex,
    },
    /// No member hears the node's disk guard, and another system may be writing to the disk.
    GuardAbsent {
        node: NodeId,
    },
    /// The plan needs an operator, or no longer does (`None`).
    #[serde(rename = "stick")]
    MarkStuck {
        plan: PlanId,
        /// Exactly what is missing.
        why: Option<String>,
    },
    /// A deadline has passed: the end of a disarm (no node), the end of the node's maintenance, or the time limit for the start of the
    /// node's instance.
    #[serde(rename = "lapse")]
    Expire {
        node: Option<NodeId>,
        /// The instance whose start it is. Absent below cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instance: Option<InstanceId>,
    },
    /// An operator's order that would cut power has waited for too long.
    #[serde(rename = "expire")]
    ExpireOrder {
        request: Request,
    },
    /// These operations can no longer take effect.
    Finalize {
        tokens: Vec<LogIndex>,
    },
    /// A node that was [`Pause::Starting`] is up.
    Started {
        node: NodeId,
        /// Which of the node's instances. Absent below cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instance: Option<InstanceId>,
    },
    /// The instance's home has been fit for the time of `services.return_after`.
    ReturnHome {
        instance: InstanceId,
    },
    /// A return has not begun, and could no longer be ordered.
    CancelReturn {
        instance: InstanceId,
        why: String,
    },
    /// The time of `services.release_after` has passed for a quarantined node.
    Release {
        node: NodeId,
    },
    /// A node that was released from quarantine is a spare again: no older command can affect it, and its cloud, if any, has cleaned it.
    Cleaned {
        node: NodeId,
    },
    /// Advance a drill. If the step switches power, its log index is the effect's fencing token.
    Drill {
        node: NodeId,
        step: DrillStep,
    },
    /// A node's agent found hardware that differs from the record.
    Discover {
        node: NodeId,
        found: Box<Capabilities>,
    },
    /// A node's BMC reports another health of the hardware than the record has.
    Health {
        node: NodeId,
        health: HardwareHealth,
    },
    /// The node is to hold its service under a lease with these terms, or without one.
    LeaseTerms {
        node: NodeId,
        terms: Option<Box<LeaseTerms>>,
    },
    /// The outlet states read while the node was sending heartbeats. `device` is the configuration of the fencing level that was read.
    Wired {
        node: NodeId,
        level: usize,
        device: Box<FenceDevice>,
        wiring: Wiring,
    },
    // The encodings of `Operate` at cluster level 1 (`level.rs`).
    Intend {
        plan: PlanId,
        action: Action,
    },
    Keep {
        instance: InstanceId,
        action: Action,
    },
    CutAgain {
        node: NodeId,
    },
    Claim {
        node: NodeId,
    },
    Clean {
        node: NodeId,
    },
}

/// The failover, node or backup that an operation belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationOwner {
    Failover(PlanId),
    Node(NodeId),
    /// A backup of this instance; the action names the backup.
    Backup(InstanceId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillStep {
    /// This policy schedules a drill.
    Schedule(PolicyId),
    SwitchOn,
    SwitchOff(DrillResult),
    End(DrillResult),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillResult {
    Passed(String),
    Failed(String),
    /// The drill is inconclusive.
    Aborted(String),
}

/// What a step records about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Verdict,
    Refusal,
    Hardware,
    Health,
    Lease,
    Holder,
    Http,
    Dependencies,
}

impl Step {
    /// `Some` for steps that only record something about a node. Every node may have such a step at the same time, so these steps may share
    /// a log entry.
    pub fn topic(&self) -> Option<(Topic, &NodeId)> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "an entry of its own is right for any step")]
        match self {
            Step::Judge { node, .. } => Some((Topic::Verdict, node)),
            Step::Withhold { node, .. } => Some((Topic::Refusal, node)),
            Step::Discover { node, .. } => Some((Topic::Hardware, node)),
            Step::Holder { node, .. } | Step::HolderSilent { node } | Step::SecondHolder { node, .. } => {
                Some((Topic::Holder, node))
            }
            Step::Health { node, .. } => Some((Topic::Health, node)),
            Step::LeaseTerms { node, .. } => Some((Topic::Lease, node)),
            Step::HttpProbed { node, .. } => Some((Topic::Http, node)),
            Step::TestDependencies { node, .. } | Step::EndRecovery { node, .. } => {
                Some((Topic::Dependencies, node))
            }
            _ => None,
        }
    }

    pub(crate) fn creates_plan(&self) -> bool {
        matches!(self, Step::Begin(_) | Step::Replace { .. })
    }

    /// The token of the operation whose outcome this step records.
    pub(crate) fn resolves(&self) -> Option<LogIndex> {
        if let Step::Resolve { token, .. } = self { Some(*token) } else { None }
    }

    /// The steps of a batch, or this step alone.
    pub fn each(&self) -> &[Step] {
        if let Step::Batch(steps) = self { steps } else { std::slice::from_ref(self) }
    }
}
