//! The API's response types, which `hactl` deserializes. They reuse the cluster's own types where possible.
//!
//! The server, the client and the golden output tests share these definitions. `facts.rs` builds the responses.

use super::overview::Overview;
use policies::query::problems::{self, Impact, MemberFault, MemberSummary, Problem, Severity};
use policies::{
    Armed, Cause, CheckResult, Coverage, Event, InstanceId, InstanceRecord, LogIndex, MemberId, NodeId,
    NodeRecord, NodeState, NodeView, Order, Phase, Plan, PlanId, Policy, PolicyId, SelectionReason,
    ServiceHealth, TenantId, Verdict, Wall,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Response to a committed command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Committed {
    /// Its index in the log.
    #[schema(value_type = u64)]
    pub index: LogIndex,
    /// The resulting events.
    #[schema(value_type = Vec<EventSchema>)]
    pub events: Vec<Event>,
}

/// An event in the history.
#[derive(ToSchema)]
#[schema(as = Event)]
pub struct EventSchema {
    /// The log entry that caused it.
    pub index: u64,
    /// Milliseconds since 1970.
    pub at: u64,
    /// The objects that it concerns, such as `node/n1`, `instance/web`, `failover/f12`.
    pub about: Vec<String>,
    pub text: String,
    /// Such as `node_judged`; docs/events.md lists them. Absent in events recorded by release f055d52.
    pub code: Option<String>,
    /// Structured details, which depend on `code`.
    #[schema(value_type = Option<Object>)]
    pub values: serde_json::Value,
}

/// Response to `apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Described)]
pub struct ApplyResponse {
    /// One entry per object, in document order.
    pub objects: Vec<ObjectChange>,
    /// The log index; absent if nothing changed.
    #[schema(value_type = Option<u64>)]
    pub index: Option<LogIndex>,
}

/// What `apply` did with one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectChange {
    /// `node/n1`, `instance/web`, ...
    pub object: String,
    /// What was done.
    pub change: ChangeKind,
    /// The keys that differ. Those of a new object are listed only in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<crate::api::KeyChange>,
}

/// What `apply` did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Change)]
pub enum ChangeKind {
    /// The object was created.
    Created,
    /// The object was updated.
    Configured,
    /// The object already matched.
    Unchanged,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberLine {
    /// Member id.
    #[schema(value_type = u64)]
    pub id: MemberId,
    /// `host:port` of the traffic between members.
    pub address: String,
    /// `host:port` of its API.
    pub api: String,
    /// False for a learner, which receives the log but does not vote.
    pub voter: bool,
    /// True if the responding member sees it as the leader.
    pub leader: bool,
    /// The failure domain that it reports.
    pub domain: Option<String>,
    /// Age of its latest report in milliseconds; absent for the responding member and for members that never reported.
    pub report_age_ms: Option<u64>,
    /// Why it abstains from failure detection, if it does.
    #[serde(rename = "doubt")]
    pub abstention: Option<String>,
    /// Number of log entries that it is behind; reported only by the leader.
    pub behind: Option<u64>,
    /// The highest cluster level that it and the responding member support; absent if they have had no contact.
    #[serde(default)]
    pub supports_level: Option<u32>,
}

impl MemberLine {
    /// Converts the members to the input of the problem list.
    pub(crate) fn with_faults(lines: &[MemberLine], faults: Vec<MemberFault>) -> problems::MemberFacts {
        let member =
            |it: &MemberLine| MemberSummary { id: it.id, is_voter: it.voter, level: it.supports_level };
        problems::MemberFacts { all: lines.iter().map(member).collect(), faults }
    }

    /// Whether this is the responding member, or the responding member has a recent report from it.
    pub fn is_reachable_from(&self, answered_by: MemberId) -> bool {
        self.id == answered_by || self.report_age_ms.is_some_and(|age| age <= policies::REPORT_AGE_MAX.0)
    }
}

/// Response to `member list`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Members)]
pub struct MemberList {
    /// The responding member.
    #[schema(value_type = u64)]
    pub answered_by: MemberId,
    /// The members.
    pub members: Vec<MemberLine>,
    /// Invited members that have not joined yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invitations: Vec<InvitationLine>,
}

/// An open invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvitationLine {
    #[schema(value_type = u64)]
    pub id: MemberId,
    /// `host:port` for traffic between members.
    pub address: String,
    /// Who invited it.
    pub by: String,
    /// When it expires, in milliseconds since 1970.
    #[schema(value_type = u64)]
    pub until: Wall,
}

impl MemberList {
    /// Whether the voters that the responding member can reach would still be a majority without `member`.
    pub fn has_quorum_without(&self, member: MemberId) -> bool {
        let voters = self.members.iter().filter(|line| line.voter);
        let reachable =
            voters.clone().filter(|line| line.id != member && line.is_reachable_from(self.answered_by));
        reachable.count() * 2 > voters.count()
    }
}

/// Coverage summary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = CoverageTold)]
pub struct CoverageSummary {
    /// Instances that would not fail over automatically if their node failed.
    #[schema(value_type = Vec<String>)]
    pub instances_uncovered: Vec<InstanceId>,
    /// Failure domains whose loss would cause an outage, e.g. `rack/r1`.
    pub losses_uncovered: Vec<String>,
    /// Number of failure domains in which an instance runs.
    pub losses: u64,
}

impl CoverageSummary {
    pub fn of(coverage: &Coverage) -> Self {
        let uncovered = coverage.losses.iter().filter(|(_, loss)| !loss.is_covered());
        CoverageSummary {
            instances_uncovered: coverage.uncovered().map(|(name, _)| name.clone()).collect(),
            losses_uncovered: uncovered.map(|(domain, _)| domain.clone()).collect(),
            losses: coverage.losses.len() as u64,
        }
    }
}

/// Cluster status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Status)]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster level; absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// The responding member's time, in milliseconds since 1970.
    #[schema(value_type = u64)]
    pub now: Wall,
    /// The responding member.
    #[schema(value_type = u64)]
    pub answered_by: MemberId,
    /// True if this is the member's local state, not confirmed by a quorum.
    pub local: bool,
    /// Why the responding member takes no action, if so.
    pub not_acting: Option<String>,
    /// Why failure detection is suspended: so many members abstain that the rest are not a majority.
    pub not_judging: Option<String>,
    /// Whether automatic failover is on.
    #[schema(value_type = Object)]
    pub armed: Armed,
    /// The members.
    pub members: Vec<MemberLine>,
    /// How many nodes are in each state.
    pub nodes: BTreeMap<String, u64>,
    /// How many instances there are.
    pub instances: u64,
    /// Failovers in progress.
    pub failovers: Vec<FailoverLine>,
    /// Coverage summary; reported only by the leader.
    #[serde(default)]
    pub coverage: Option<CoverageSummary>,
    /// The faults among `problems`: those for which `hactl status` exits with 1.
    pub attention: Vec<AttentionItem>,
    /// All problems, the most severe first. Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<ProblemLine>>,
    /// Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overview: Option<Overview>,
}

impl ClusterStatus {
    /// Time since the responding member last had reports from a majority of the voters; `None` if it has had none since it started.
    pub fn majority_age(&self) -> Option<policies::Millis> {
        let voters = self.members.iter().filter(|it| it.voter);
        let age = |it: &MemberLine| if it.id == self.answered_by { Some(0) } else { it.report_age_ms };
        let mut ages: Vec<u64> = voters.clone().filter_map(age).collect();
        ages.sort_unstable();
        ages.get(voters.count() / 2).copied().map(policies::Millis)
    }
}

/// An entry of the list of problems.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProblemLine {
    /// Such as `instance_down`; docs/monitoring.md lists them. A later release may add codes.
    pub code: String,
    /// `critical`, `warning`, or `info` for planned work.
    #[schema(value_type = String)]
    pub severity: Severity,
    #[serde(flatten)]
    pub line: AttentionItem,
    /// The instance that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub instance: Option<InstanceId>,
    /// What it means for that instance: `down`, `service_down` or `unprotected`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub impact: Option<Impact>,
}

impl ProblemLine {
    pub fn of(problem: &Problem) -> Self {
        ProblemLine {
            code: crate::metrics::variant_name(&problem.code),
            severity: problem.severity,
            line: AttentionItem::of(problem),
            instance: problem.instance.clone(),
            impact: problem.impact,
        }
    }
}

impl AttentionItem {
    pub fn of(problem: &Problem) -> Self {
        let next = problem.next.as_ref().map(ToString::to_string);
        AttentionItem { about: problem.subject.to_string(), what: problem.text.clone(), next }
    }
}

/// A problem that needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Attention)]
pub struct AttentionItem {
    /// `node/n1`, `instance/web`, `failover/f12`.
    pub about: String,
    /// The problem, and what blocks progress.
    pub what: String,
    /// The suggested next step, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A node in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLine {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeId,
    /// Its lifecycle state.
    #[schema(value_type = Object)]
    pub state: NodeState,
    /// Its health.
    #[schema(value_type = Object)]
    pub verdict: Verdict,
    /// The last BMC reading: `on`, `off`, `no answer`; `null` if this member has not queried it.
    pub power: Option<String>,
    /// The instance assigned to it.
    #[schema(value_type = Option<String>)]
    pub instance: Option<InstanceId>,
    /// True if it is excluded as a failover target.
    pub cordoned: bool,
    /// True if automatic fencing is suspended for it.
    pub maintenance: bool,
    /// What blocks action on it.
    pub waiting: Vec<String>,
    /// When the verdict was committed; 0 if there is no verdict yet.
    #[serde(default)]
    #[schema(value_type = u64)]
    pub judged: Wall,
    /// True if it has an agent; otherwise only probes monitor it.
    #[serde(default)]
    pub agent: bool,
    /// Its fence devices, level 1 first, e.g. `ipmi:10.1.0.1:623`.
    #[serde(default)]
    pub fencing: Vec<String>,
    /// Chassis serial number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// Its failure domains.
    #[serde(default)]
    pub domains: BTreeMap<String, String>,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The state as one word, such as `active` or `spare`. Older members omit it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state_name: String,
}

/// Response to `node power status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodePower {
    /// The node.
    #[schema(value_type = String)]
    pub name: NodeId,
    /// A fresh reading from each fence device, level 1 first.
    pub levels: Vec<LevelPower>,
}

/// The reading of one fence device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LevelPower {
    /// The device, e.g. `ipmi:10.1.0.1:623`.
    pub device: String,
    /// `on` or `off`; absent if it could not be read.
    pub power: Option<String>,
    /// The GUID that it reports, if it does.
    pub guid: Option<String>,
    /// Why the reading failed or cannot be trusted.
    pub trouble: Option<String>,
}

/// Response to `node show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeDetail {
    /// The record; its secrets are hidden.
    #[schema(value_type = Object)]
    pub record: NodeRecord,
    /// What the members see now.
    #[schema(value_type = Object)]
    pub view: NodeView,
    /// The instance assigned to it.
    #[schema(value_type = Option<String>)]
    pub instance: Option<InstanceId>,
    /// The policy that applies to it.
    #[schema(value_type = Option<String>)]
    pub policy: Option<PolicyId>,
    /// Provider checks of its ports; reported only by the leader.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    pub checks: Vec<CheckResult>,
    /// The responding member's time, in milliseconds since 1970.
    #[schema(value_type = u64)]
    pub now: Wall,
    /// The state as one word, such as `active` or `spare`. Older members omit it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state_name: String,
}

/// An instance in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceLine {
    /// Its name.
    #[schema(value_type = String)]
    pub name: InstanceId,
    /// The node that it is assigned to.
    #[schema(value_type = String)]
    pub node: NodeId,
    /// The health of that node.
    #[schema(value_type = Object)]
    pub verdict: Verdict,
    /// Increases each time it is placed on a node.
    #[schema(value_type = u64)]
    pub epoch: policies::Epoch,
    /// The policy that protects it.
    #[schema(value_type = String)]
    pub policy: PolicyId,
    /// The failover that moves it.
    #[schema(value_type = Option<u64>)]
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
    #[schema(value_type = Option<String>)]
    pub tenant: Option<TenantId>,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Its service: `condition` (`starting`, `running`, `restarting`, `failed`, `stopping`, `stopped` or `unknown`), `since`, `trouble`
    /// and `warnings`. Absent without addresses, mounts or units, unless it is stopped or its node's `probe.http` fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub service: Option<ServiceHealth>,
    /// `shut_down` while it is stopped on purpose, and `starting` until it is up again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pause: Option<policies::Pause>,
}

/// Response to `instance show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceDetail {
    /// The record.
    #[schema(value_type = Object)]
    pub record: InstanceRecord,
    /// Its entry in `instance list`.
    pub line: InstanceLine,
    /// Why its policy was selected; absent if the member does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub because: Option<SelectionReason>,
    /// True if a move or a drain has its holder stop it, so that its node stays on.
    #[serde(default)]
    pub can_release: bool,
    /// Its failovers, newest first.
    pub failovers: Vec<FailoverLine>,
    /// Provider checks of its volumes and boot source; reported only by the leader.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    pub checks: Vec<CheckResult>,
    /// The responding member's time, in milliseconds since 1970.
    #[schema(value_type = u64)]
    pub now: Wall,
}

/// A failover in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverLine {
    /// Failover id.
    #[schema(value_type = u64)]
    pub id: PlanId,
    /// When it began.
    #[schema(value_type = u64)]
    pub at: Wall,
    /// The instance to move; absent if the node is only fenced.
    #[schema(value_type = Option<String>)]
    pub instance: Option<InstanceId>,
    /// The source node.
    #[schema(value_type = String)]
    pub from: NodeId,
    /// The target node.
    #[schema(value_type = Option<String>)]
    pub spare: Option<NodeId>,
    /// What triggered it.
    #[schema(value_type = String)]
    pub cause: Cause,
    /// True if the instance's owner requested it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_owner: bool,
    /// The current phase.
    #[schema(value_type = String)]
    pub phase: Phase,
    /// When it entered that phase.
    #[schema(value_type = u64)]
    pub entered: Wall,
    /// Why it needs an operator, if it is stuck.
    pub stuck: Option<String>,
    /// What it waits for.
    pub waiting: Vec<String>,
}

/// Response to `failover show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverDetail {
    /// The plan.
    #[schema(value_type = Object)]
    pub plan: Plan,
    /// What it waits for.
    pub waiting: Vec<String>,
    /// Failing steps that an operator can perform manually and then confirm.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub confirmable: Vec<FailingStep>,
    /// True if an operator can abort it, and can edit its nodes and instance while it runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_abort: bool,
    /// The responding member's time, in milliseconds since 1970.
    #[schema(value_type = u64)]
    pub now: Wall,
}

/// A failing step that blocks a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailingStep {
    /// The token of its first attempt.
    #[schema(value_type = u64)]
    pub step: LogIndex,
    /// The action that it performs.
    pub action: String,
    /// The consequence of confirming the step without having performed it.
    pub risk: String,
}

/// A policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyDetail {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PolicyId,
    /// The log index of this version; 0 for an unmodified preset.
    #[schema(value_type = u64)]
    pub version: LogIndex,
    /// Who set it, why and when.
    #[schema(value_type = Object)]
    pub order: Order,
    /// How many instances it protects.
    pub instances: u64,
    /// Its content.
    #[schema(value_type = Object)]
    pub policy: Policy,
}

/// Response to `events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Events)]
pub struct EventList {
    /// Oldest first.
    #[schema(value_type = Vec<EventSchema>)]
    pub events: Vec<Event>,
}
