//! Instances, and orders for them.

use crate::types::FailoverLine;
use policies::{
    CheckResult, Escalation, InstanceId, InstanceRecord, LogIndex, Millis, NodeId, Order, PartStatus, PlanId,
    PolicyId, SelectionReason, ServiceHealth, TenantId, Verdict, Wall,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An instance in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceLine {
    /// Its name.
    pub name: InstanceId,
    /// The node that it is assigned to.
    pub node: NodeId,
    /// The health of that node.
    pub verdict: Verdict,
    /// Increases each time it is placed on a node.
    pub epoch: policies::Epoch,
    /// The policy that protects it.
    pub policy: PolicyId,
    /// The failover that moves it.
    pub failover: Option<PlanId>,
    /// What blocks its failover.
    pub waiting: Vec<String>,
    /// Its networks.
    #[serde(default)]
    pub vlans: Vec<u16>,
    /// Its volumes, as `PROVIDER/VOLUME`.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// What it boots.
    #[serde(default)]
    pub boot: Option<String>,
    /// Labels that a spare must carry.
    #[serde(default)]
    pub needs: BTreeMap<String, String>,
    /// Who owns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The service's health: `condition` (`starting`, `running`, `restarting`, `failed`, `stopping`, `stopped` or `unknown`), `since`,
    /// `trouble` and `warnings`. An instance without addresses, mounts or units has this field only while it is stopped or its node's
    /// `probe.http` fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceHealth>,
    /// `shut_down` while it is stopped on purpose, and `starting` until it is up again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<policies::Pause>,
}

/// Response to `instance show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceDetail {
    /// The record.
    pub record: InstanceRecord,
    /// Its entry in `instance list`.
    pub line: InstanceLine,
    /// Each mount, address, unit and check of its service, in the order in which they are set up. Absent in older releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<PartLine>,
    /// Why its policy was selected; absent if the member does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub because: Option<SelectionReason>,
    /// True if a move or a drain would stop the instance through the node's holder process, so that the node stays on.
    #[serde(default)]
    pub can_release: bool,
    /// The other instances on its node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub neighbours: Vec<InstanceId>,
    /// How long its `home` must be fit before it returns there. Absent if it has no home, or never returns by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub return_after: Option<Millis>,
    /// What the cluster will do to end its outage, mildest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub escalations: Vec<Escalation>,
    /// Its failovers, newest first.
    pub failovers: Vec<FailoverLine>,
    /// Provider checks of its volumes and boot source; reported only by the leader.
    #[serde(default)]
    pub checks: Vec<CheckResult>,
    /// The responding member's time, in milliseconds since 1970.
    pub now: Wall,
}

/// A mount, an address, a unit or a check of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartLine {
    /// How it is configured, such as `db at /srv/db`.
    pub description: String,
    /// The condition is `unknown` unless the node's holder has a current report, and is newer than release 0.3.
    #[serde(flatten)]
    pub status: PartStatus,
}

/// The power commands for an instance on its current node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstancePower {
    /// The shutdown or start order that suspends the instance's protection. The order's `pause` field is `shut_down` or `starting`.
    pub paused: Option<Order>,
    /// True if its console is captured.
    pub console: bool,
    /// The most recent power commands, newest first. A tenant sees only its project's commands.
    pub orders: Vec<InstancePowerOrder>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = PowerOrder)]
pub struct InstancePowerOrder {
    /// The `index` in the response to the order.
    pub index: LogIndex,
    /// `shutdown`, `start`, `nmi` or `power-off`.
    pub what: String,
    /// Who ordered it, why and when.
    pub order: Order,
    pub done: bool,
    /// Why the command failed. A command that is not done and has no `trouble` is still in progress.
    pub trouble: Option<String>,
}

/// A request to move an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Moving)]
pub struct MoveRequest {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// The spare. Defaults to the one that a failover would take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeId>,
    /// Kill the processes outside the service that use its file systems. Otherwise the move waits for them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub end_users: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Restoring)]
pub struct RestoreRequest {
    /// The backup, as `b12` or `ha-b12`.
    pub backup: String,
    /// Start the instance on its current node instead of a spare. This overwrites the node's local disk.
    #[serde(default)]
    pub in_place: bool,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// A request to compare a local disk with its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VerifyDisk)]
pub struct VerifyDiskRequest {
    /// First overwrite the copy where it differs from the local disk.
    #[serde(default)]
    pub repair: bool,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// A request to let a node count as a spare for an instance again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptSpareRequest {
    pub spare: NodeId,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// A request to record the node on which an instance actually runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Adopting)]
pub struct AdoptRequest {
    pub node: String,
    /// How you verified it; recorded in the event log.
    pub reason: String,
}
