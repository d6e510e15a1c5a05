//! What the cluster has found of a node, why, and on which observations.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// The cluster's judgement of a node. The action taken on it is [`crate::NodeState`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Nobody has judged it yet.
    #[default]
    Unknown,
    /// Enough members see it alive.
    Healthy,
    /// The node's kernel responds, but its agent is silent or its disk writes are stale. A longer timeout applies.
    #[serde(rename = "gray")]
    Degraded,
    /// Dead, for this reason.
    Failed(Cause),
}

impl Verdict {
    /// True if the node has failed, but still answers probes.
    pub(crate) fn is_failed_but_reachable(&self) -> bool {
        matches!(self, Verdict::Failed(cause) if cause.is_reachable())
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Unknown => f.pad("unknown"),
            Verdict::Healthy => f.pad("healthy"),
            Verdict::Degraded => f.pad("degraded"),
            Verdict::Failed(cause) => f.pad(&format!("failed: {cause}")),
        }
    }
}

/// Why a node counts as failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Enough members get neither heartbeats nor probe replies.
    Silent,
    /// The node is silent and its BMC reports the power as off. This proves the failure, so there is no wait.
    PowerOff,
    /// The node reported that it is going down.
    #[serde(rename = "gasped")]
    ReportedDown,
    #[serde(rename = "gray_too_long")]
    DegradedTooLong,
    /// An operator ordered it.
    Ordered,
    /// The node did not start in time when it took over as a spare.
    DidNotStart,
    /// The node runs, but its service does not work: restarts did not help, or the node has lost a link or a volume ([`Decision::fault`]).
    ServiceFailed,
    /// The node answers probes, but its agent, its holder and its member are silent, and its service does not answer a spare.
    Hung,
    /// Somebody has told the node to reboot or power off, and its holder offers to release the instance first.
    ShuttingDown,
    /// The node's disk under a DRBD volume has failed. The service still works, through the disk of the other node.
    DiskFailed,
    /// The node's BMC reports the hardware as critical. The service still works.
    HardwareCritical,
    /// The node's holder is heard, but no majority of the members grants its lease, so it cannot run the service.
    NoLease,
    /// The node must lose its power for another of its instances, so this one leaves first (R11). Or it has lost it, and this one follows.
    NeighbourNeedsFence,
}

impl Cause {
    /// True if the members have found this of the whole node.
    pub fn is_verdict(&self) -> bool {
        match self {
            Cause::Silent | Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong | Cause::Hung => {
                true
            }
            Cause::Ordered
            | Cause::DidNotStart
            | Cause::ServiceFailed
            | Cause::ShuttingDown
            | Cause::NoLease
            | Cause::DiskFailed
            | Cause::HardwareCritical
            | Cause::NeighbourNeedsFence => false,
        }
    }

    /// True if a node with this verdict still answers probes.
    pub(crate) fn is_reachable(&self) -> bool {
        matches!(self, Cause::DegradedTooLong | Cause::Hung)
    }

    /// True if the service still works, and leaves its node only because that may fail or lose its power soon.
    pub(crate) fn is_precaution(&self) -> bool {
        matches!(self, Cause::DiskFailed | Cause::HardwareCritical | Cause::NeighbourNeedsFence)
    }

    /// True if a healthy node gets this verdict when only the network between it and the members fails.
    pub(crate) fn may_be_outage(&self) -> bool {
        *self == Cause::Silent || self.is_reachable()
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::Silent => "silent and unreachable",
            Cause::PowerOff => "silent, and its BMC reports power off",
            Cause::ReportedDown => "it reported a kernel panic",
            Cause::DegradedTooLong => "reachable, but degraded for longer than detection.gray_after",
            Cause::Ordered => "requested by an operator",
            Cause::DidNotStart => "it did not start in time",
            Cause::ServiceFailed => "its service has failed",
            Cause::Hung => "reachable, but neither our processes nor its service answer",
            Cause::ShuttingDown => "it is shutting down",
            Cause::DiskFailed => "its disk has failed",
            Cause::HardwareCritical => "its BMC reports critical hardware",
            Cause::NoLease => "no majority of the members grants its lease",
            Cause::NeighbourNeedsFence => "its node must be powered off for another instance",
        })
    }
}

/// The observations that a verdict is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Evidence {
    #[schema(value_type = BTreeMap<String, Observation>)]
    pub members: BTreeMap<MemberId, Observation>,
    /// The members that abstained, with their reasons.
    #[serde(rename = "doubts")]
    #[schema(value_type = BTreeMap<String, Abstention>)]
    pub abstentions: BTreeMap<MemberId, Abstention>,
    /// The power state read from the BMC, if it responded.
    pub power: Option<Power>,
    /// How many members see the node as dead.
    pub dead: u32,
    /// How many members are needed for the verdict.
    pub needed: u32,
}

impl Evidence {
    pub(crate) fn has_heartbeats(&self) -> bool {
        self.members.values().any(|it| matches!(it, Observation::Alive { .. }))
    }

    /// The time of the node's last heartbeat, if this is the evidence of a verdict at `judged`.
    pub fn last_heartbeat(&self, judged: Wall) -> Wall {
        let silences = self.members.values().filter_map(|observation| match observation {
            Observation::Silent { lasting, .. } => Some(lasting.0),
            Observation::Alive { .. } | Observation::ReportedDown(_) => None,
        });
        Wall(judged.0.saturating_sub(silences.max().unwrap_or(0)))
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.dead {
            0 => write!(f, "no member reports it down")?,
            dead => write!(f, "reported down by {}, {} required", counted(dead, "member"), self.needed)?,
        }
        for (member, observation) in &self.members {
            write!(f, "; {member}: {observation}")?;
        }
        for (member, reason) in &self.abstentions {
            write!(f, "; {member}: {reason}")?;
        }
        match self.power {
            Some(Power::On) => write!(f, "; BMC: power on"),
            Some(Power::Off) => write!(f, "; BMC: power off"),
            None => Ok(()),
        }
    }
}
