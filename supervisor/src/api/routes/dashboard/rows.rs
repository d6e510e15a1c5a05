//! The dashboard's rows for nodes, instances and failovers.

use super::problems::Issue;
use super::{Dashboard, SearchEntry};
use crate::api::views::explain::is_clean_move;
use policies::query::problems::{Outage, Problem, ProblemCode, outage, still_runs};
use policies::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// State and health in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Condition)]
pub(in crate::api) enum RowCondition {
    Down,
    /// Instances only: the node is healthy, but the service is down.
    ServiceDown,
    Fencing,
    /// Instances only: the node is healthy, but its holder process does not report.
    ServiceUnknown,
    Degraded,
    Moving,
    Fenced,
    Cleaning,
    Maintenance,
    /// A shutdown was requested and is not confirmed yet.
    Stopping,
    Starting,
    ServiceStarting,
    /// Shut down on request.
    Off,
    Unknown,
    /// A spare that is excluded as a failover target.
    Cordoned,
    Spare,
    Running,
}

impl RowCondition {
    /// Sort rank in lists. `Off` and all later conditions share one rank.
    pub(super) fn rank(self) -> u8 {
        self.min(RowCondition::Off) as u8
    }

    pub(super) fn is_trouble(self) -> bool {
        self < RowCondition::Maintenance
    }
}

/// A reason why something waits or is not protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Why)]
pub(crate) struct CodedReason {
    /// Such as `hold` or `no_fitting_spare`. A later release may add codes; show `text` for an unknown one.
    pub(super) code: String,
    /// Details that depend on the code; `null` if there are none.
    #[schema(value_type = Option<BTreeMap<String, serde_json::Value>>)]
    pub(super) values: Value,
    /// The reason as text.
    pub(in crate::api) text: String,
}

impl CodedReason {
    pub(in crate::api) fn of(reason: &Waiting) -> CodedReason {
        let reason = &reason.shortened();
        // Serde writes a variant as its name, or as its name with its values.
        let (code, values) = match serde_json::to_value(reason) {
            Ok(Value::String(code)) => (code, Value::Null),
            Ok(Value::Object(one)) => one.into_iter().next().unwrap_or_default(),
            Ok(_) | Err(_) => Default::default(),
        };
        CodedReason { code, values, text: reason.to_string() }
    }

    pub(super) fn from_text(code: &str, text: String) -> CodedReason {
        CodedReason { code: code.to_owned(), values: Value::Null, text }
    }
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub(in crate::api) struct NodeRow {
    pub(super) name: NodeId,
    condition: RowCondition,
    /// The instance that it runs, or is reserved for.
    instance: Option<InstanceId>,
    /// The spare that would take its instance.
    spare: Option<NodeId>,
    /// The running failover that involves the node.
    failover: Option<PlanId>,
    /// The last power reading from the BMC: `on`, `off`, `no answer`.
    power: Option<String>,
    /// Time of its last heartbeat, if its verdict is degraded or failed.
    silent_since: Option<Wall>,
    domains: BTreeMap<String, String>,
    reasons: Vec<CodedReason>,
    /// Its warnings and critical problems, most severe first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<Issue>,
    /// How to fix what the last check of its fence devices found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fixes: Vec<&'static str>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub(in crate::api) struct InstanceRow {
    name: InstanceId,
    condition: RowCondition,
    node: NodeId,
    /// When its node's health last changed.
    since: Wall,
    /// True if it would fail over automatically.
    protected: bool,
    /// The spare that would take over; hidden from tenants.
    spare: Option<NodeId>,
    /// Why it is not moved, or not protected.
    reasons: Vec<CodedReason>,
    project: Option<TenantId>,
    policy: PolicyId,
    /// Its running or last failover.
    failover: Option<FailoverRow>,
    /// The service's health, as in `/v1/instances`.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<ServiceHealth>,
    /// Its own and its node's warnings and critical problems, most severe first; hidden from tenants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<Issue>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub(in crate::api) struct FailoverRow {
    id: PlanId,
    at: Wall,
    instance: Option<InstanceId>,
    from: NodeId,
    spare: Option<NodeId>,
    cause: Cause,
    phase: Phase,
    /// True if it needs an operator.
    stuck: bool,
    /// True if it is a planned move that has not yet touched its instance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    still_runs: bool,
    /// The last heartbeat, if the node was silent; otherwise when the failover began.
    pub(super) down_since: Wall,
    /// False if the node has a newer verdict than the one that caused the failover. The downtime counted from `down_since` then omits any
    /// time that the failover was withheld.
    down_since_exact: bool,
    /// When the failover finished.
    back_at: Option<Wall>,
    /// True if the old node's holder process stops the service, and the node stays on.
    clean: bool,
    /// True if the instance was stopped, and is not started on the spare.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stays_stopped: bool,
    /// True if the spare's holder process starts the service.
    starts_service: bool,
    /// When the service first passed its check on the spare.
    check_passed_at: Option<Wall>,
    /// What the failover waits for.
    pub(super) reasons: Vec<CodedReason>,
}

fn node_condition(state: &ClusterState, record: &NodeRecord) -> RowCondition {
    let is_target = |plan: &Plan| plan.decision.spare.as_ref() == Some(&record.node.name);
    let is_clean = |id| state.plans.get(id).is_some_and(|plan| is_clean_move(state, plan));
    match (&record.state, &record.verdict) {
        (NodeState::Fencing { plan, .. }, _) if is_clean(plan) => RowCondition::Moving,
        (NodeState::Fencing { .. }, _) => RowCondition::Fencing,
        (NodeState::Quarantined { .. }, _) => RowCondition::Fenced,
        (NodeState::Cleaning { .. }, _) => RowCondition::Cleaning,
        (NodeState::Reserved { .. }, _) => RowCondition::Moving,
        (NodeState::Spare, _) if record.maintenance.is_some() => RowCondition::Maintenance,
        (NodeState::Spare, _) if record.cordoned => RowCondition::Cordoned,
        (NodeState::Spare, _) => RowCondition::Spare,
        (NodeState::Active { .. }, _) if state.running().any(is_target) => RowCondition::Moving,
        (NodeState::Active { .. }, verdict) => {
            let instance = state.instance_on(&record.node.name);
            // Stopping a service leaves its node running, so a healthy node's row ignores that the service is paused.
            let runs = *verdict == Verdict::Healthy && instance.is_some_and(|it| it.instance.is_held());
            let pause = if runs { None } else { state.pause_on(&record.node.name) };
            match (pause, verdict) {
                (Some(Pause::ShutDown), _) => instance.map_or(RowCondition::Off, |it| stopped(state, it)),
                (Some(Pause::Starting), _) => RowCondition::Starting,
                (None, Verdict::Failed(_)) => RowCondition::Down,
                (None, _) if record.maintenance.is_some() => RowCondition::Maintenance,
                (None, Verdict::Degraded) => RowCondition::Degraded,
                (None, Verdict::Unknown) => RowCondition::Unknown,
                (None, Verdict::Healthy) => RowCondition::Running,
            }
        }
    }
}

/// Returns the condition of an instance that was stopped on purpose.
fn stopped(state: &ClusterState, record: &InstanceRecord) -> RowCondition {
    match state.service_health(record).map(|it| it.condition) {
        Some(policies::ServiceCondition::Stopped) => RowCondition::Off,
        Some(policies::ServiceCondition::Stopping) => RowCondition::Stopping,
        Some(_) | None => RowCondition::Unknown,
    }
}

fn pairs(of: &BTreeMap<String, String>, between: char) -> impl Iterator<Item = String> {
    of.iter().map(move |(key, value)| format!("{key}{between}{value}"))
}

pub(super) fn node_entry(
    state: &ClusterState,
    record: &NodeRecord,
    problems: Vec<usize>,
) -> SearchEntry<NodeId> {
    let node = &record.node;
    let mut terms = vec![node.name.to_string()];
    terms.extend(state.instance_on(&node.name).map(|it| it.instance.name.to_string()));
    terms.extend(pairs(&node.domains, '/').chain(pairs(&node.labels, '=')));
    terms.extend(node.fencing.iter().map(FenceDevice::place).chain(node.identity.serial.clone()));
    SearchEntry::new(node.name.clone(), node_condition(state, record), problems, &terms)
}

pub(super) fn instance_entry(
    state: &ClusterState,
    record: &InstanceRecord,
    problems: Vec<usize>,
    now: Wall,
) -> SearchEntry<InstanceId> {
    let instance = &record.instance;
    let of_node =
        state.nodes.get(&record.node).map_or(RowCondition::Unknown, |node| node_condition(state, node));
    let condition = match state.plan_of_instance(&instance.name) {
        Some(plan) if plan.stuck.is_some() && !still_runs(state, plan) => RowCondition::Down,
        Some(_) => RowCondition::Moving,
        None if state.has_expired_start(record) => RowCondition::Down,
        None if state.is_stopped(record) => stopped(state, record),
        None if matches!(of_node, RowCondition::Fencing | RowCondition::Fenced) => RowCondition::Down,
        None if of_node == RowCondition::Maintenance => of_node,
        None => match (outage(state, record, now).map(|(kind, _)| kind), of_node) {
            (Some(Outage::Down | Outage::SlowStart), _) => RowCondition::ServiceDown,
            (Some(Outage::Unknown), RowCondition::Running) => RowCondition::ServiceUnknown,
            (Some(Outage::Starting), RowCondition::Running) => RowCondition::ServiceStarting,
            (Some(Outage::Unknown | Outage::Starting) | None, _) => of_node,
        },
    };
    let mut terms = vec![instance.name.to_string(), record.node.to_string(), record.policy.to_string()];
    terms.extend(pairs(&instance.labels, '=').chain(instance.tenant.as_ref().map(ToString::to_string)));
    SearchEntry::new(instance.name.clone(), condition, problems, &terms)
}

/// Returns the time of a node's last heartbeat, given evidence that was recorded at `at`.
pub(super) fn last_heartbeat(evidence: &Evidence, at: Wall) -> Wall {
    let silences = evidence.members.values().filter_map(|observation| match observation {
        Observation::Silent { lasting, .. } => Some(lasting.0),
        Observation::Alive { .. } | Observation::ReportedDown(_) => None,
    });
    Wall(at.0.saturating_sub(silences.max().unwrap_or(0)))
}

pub(super) fn failover_row(state: &ClusterState, view: &View, plan: &Plan) -> FailoverRow {
    let Decision { instance, from, spare, cause, evidence, .. } = &plan.decision;
    // Use the verdict's time, which only the node's record has: a withheld failover begins long after its verdict.
    let is_verdict =
        |node: &&NodeRecord| node.verdict == Verdict::Failed(cause.clone()) && node.judged <= plan.at;
    let judged = state.nodes.get(from).filter(is_verdict).map(|node| node.judged);
    FailoverRow {
        id: plan.id,
        at: plan.at,
        instance: instance.clone(),
        from: from.clone(),
        spare: spare.clone(),
        cause: cause.clone(),
        phase: plan.phase,
        stuck: plan.stuck.is_some(),
        still_runs: still_runs(state, plan),
        down_since: last_heartbeat(evidence, judged.unwrap_or(plan.at)),
        down_since_exact: judged.is_some() || *cause == Cause::Ordered,
        back_at: plan.entered.iter().find(|(phase, _)| *phase == Phase::Done).map(|(_, at)| *at),
        clean: is_clean_move(state, plan),
        stays_stopped: plan.decision.stays_stopped,
        starts_service: plan.service_start().is_some(),
        check_passed_at: plan.milestones.iter().find(|it| it.0 == Milestone::CheckPassed).map(|it| it.1),
        reasons: view.plans.get(&plan.id).into_iter().flatten().map(CodedReason::of).collect(),
    }
}

impl Dashboard {
    pub(super) fn node_row(&self, entry: &SearchEntry<NodeId>) -> Option<NodeRow> {
        let (name, record) = self.state().nodes.get_key_value(&entry.name)?;
        let plan = self.state().plan_of_node(name);
        let own = self.state().instance_on(name).map(|record| &record.instance.name);
        let fence = self.view().nodes.get(name).and_then(|node| node.fence.as_ref());
        let mut fixes = Vec::from_iter(fence.iter().flat_map(|it| it.findings()).map(|it| it.fault.fix()));
        fixes.dedup();
        Some(NodeRow {
            name: name.clone(),
            condition: entry.condition,
            instance: own.or(plan.and_then(|plan| plan.decision.instance.as_ref())).cloned(),
            spare: own.and_then(|instance| self.spare_of(instance)),
            failover: plan.map(|plan| plan.id),
            power: self.facts().power_of(name),
            silent_since: Some(last_heartbeat(&record.evidence, record.judged)).filter(|at| {
                *at < record.judged && matches!(record.verdict, Verdict::Degraded | Verdict::Failed(_))
            }),
            domains: record.node.domains.clone(),
            reasons: self.node_wait_reasons(record).iter().map(CodedReason::of).collect(),
            problems: self.issues(self.problems_of(entry)),
            fixes,
        })
    }

    pub(super) fn instance_row(&self, entry: &SearchEntry<InstanceId>) -> Option<InstanceRow> {
        let (name, record) = self.state().instances.get_key_value(&entry.name)?;
        let last =
            self.state().plans.values().rev().find(|plan| plan.decision.instance.as_ref() == Some(name));
        let disarmed = Waiting::Disarmed { reason: self.state().armed.order.reason.clone() };
        let reasons =
            self.blockers(entry).into_iter().chain((!self.state().armed.armed).then_some(&disarmed));
        Some(InstanceRow {
            name: name.clone(),
            condition: entry.condition,
            node: record.node.clone(),
            since: self.state().nodes.get(&record.node)?.judged,
            protected: self.is_protected(entry),
            spare: self.spare_of(name),
            reasons: reasons.take(1).map(CodedReason::of).collect(),
            project: record.instance.tenant.clone(),
            policy: record.policy.clone(),
            failover: last.map(|plan| failover_row(self.state(), self.view(), plan)),
            service: self.state().service_health(record),
            problems: self.issues(self.problems_of(entry)),
        })
    }

    fn problems_of<Id>(&self, entry: &SearchEntry<Id>) -> impl Iterator<Item = &Problem> {
        entry.problems.iter().filter_map(|at| self.assessment.problems_with_coverage().get(*at))
    }

    /// True for a spare that is free and has no problem that would keep it from starting an instance.
    pub(super) fn is_usable_spare(&self, entry: &SearchEntry<NodeId>) -> bool {
        let prevents_start = |problem: &Problem| {
            matches!(
                problem.code,
                ProblemCode::SpareFailed
                    | ProblemCode::Unfenceable
                    | ProblemCode::DeviceFault
                    | ProblemCode::HolderFault
                    | ProblemCode::HardwareMismatch
                    | ProblemCode::DrillFailed
            )
        };
        entry.condition == RowCondition::Spare && !self.problems_of(entry).any(prevents_start)
    }

    fn spare_of(&self, instance: &InstanceId) -> Option<NodeId> {
        self.covers.get(instance)?.as_ref().ok()?.clone()
    }

    pub(super) fn has_spare(&self, entry: &SearchEntry<InstanceId>) -> bool {
        entry.condition != RowCondition::Down && self.covers.get(&entry.name).is_some_and(Result::is_ok)
    }

    pub(super) fn is_protected(&self, entry: &SearchEntry<InstanceId>) -> bool {
        let is_watched = entry.condition != RowCondition::Unknown && self.view().not_acting.is_none();
        self.state().armed.armed && is_watched && self.has_spare(entry)
    }

    fn node_wait_reasons<'a>(&'a self, record: &'a NodeRecord) -> &'a [Waiting] {
        let from_view = self.view().nodes.get(&record.node.name).map_or(&[][..], |node| &node.waiting);
        if record.withheld.is_some() { record.withheld.as_slice() } else { from_view }
    }

    /// Returns what blocks, or would block, this instance's failover, most relevant first. Ignores whether the cluster is disarmed.
    pub(super) fn blockers(&self, entry: &SearchEntry<InstanceId>) -> Vec<&Waiting> {
        if let Some(plan) = self.state().plan_of_instance(&entry.name) {
            return self.view().plans.get(&plan.id).into_iter().flatten().collect();
        }

        let of_cover = self.covers.get(&entry.name).and_then(|cover| cover.as_ref().err());
        let is_unhealthy =
            matches!(entry.condition, RowCondition::Down | RowCondition::Degraded | RowCondition::Unknown);
        if !is_unhealthy {
            return Vec::from_iter(of_cover);
        }

        let node =
            self.state().instances.get(&entry.name).and_then(|record| self.state().nodes.get(&record.node));
        let of_node = node.into_iter().flat_map(|node| self.node_wait_reasons(node));
        let of_instance = self.view().instances.get(&entry.name).into_iter().flatten();
        of_node.filter(|reason| **reason != Waiting::Quarantined).chain(of_instance).chain(of_cover).collect()
    }
}
