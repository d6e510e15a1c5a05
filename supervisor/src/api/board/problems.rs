//! What needs somebody: one entry for each cause, however many nodes, instances and failovers it touches.

use super::Board;
use super::rows::{Condition, Why, failover_row, last_heard};
use crate::api::answers::{MemberLine, not_judging};
use crate::api::services::{self, Outage};
use policies::{InstanceId, MemberId, NodeId, NodeRecord, NodeState, PlanId, Waiting, Wall};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Objects that one entry names; `count` says how many there are.
const NAMED_MAX: usize = 10;

/// What is wrong with each, and the next step.
pub(super) type MemberConcerns = Vec<(MemberId, (String, String))>;

/// Kinds of problems, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(in crate::api) enum ConcernCode {
    /// The responding member does not lead, so its answer may be out of date.
    NotActing,
    /// After a restore or a recovery the records may be out of date, and nothing is moved. It stands for `disarmed`.
    Unverified,
    /// Too many members abstain for any node to be judged.
    NotJudging,
    FailoverStuck,
    /// Down, and not being moved.
    Down,
    /// The node works, but its service does not.
    ServiceDown,
    Disarmed,
    FailoverRunning,
    Degraded,
    /// The holder of a service does not report.
    ServiceUnknown,
    /// Not seen alive yet.
    Unseen,
    Unprotected,
    /// A spare would be powered on, but not told what to run.
    Untold,
    MemberSilent,
    /// Anything else that `hactl status` says of a member.
    Member,
    /// Anything else that `attention` in the status says of a node or an instance.
    Warning,
    /// It was started, and is protected once it is up.
    Starting,
    Fenced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Severity {
    Critical,
    Warning,
    Info,
}

/// A problem.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(in crate::api) struct Concern {
    pub(super) code: ConcernCode,
    severity: Severity,
    #[schema(value_type = Option<u64>)]
    since: Option<Wall>,
    /// The first few of what it touches.
    about: Vec<Touched>,
    /// How many that are in all.
    count: usize,
    /// The reason, of the first of them.
    reason: Option<Why>,
    /// Failure domains that all of several nodes share, such as `rack/r1`.
    common: Vec<String>,
    /// Routes' last words that may help: `arm`, `approve`, `confirm-off`, `evacuate`, `release`.
    orders: Vec<&'static str>,
    /// What to do, where the code does not tell.
    next: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
struct Touched {
    #[schema(value_type = Option<String>)]
    instance: Option<InstanceId>,
    #[schema(value_type = Option<String>)]
    node: Option<NodeId>,
    #[schema(value_type = Option<u64>)]
    failover: Option<PlanId>,
    member: Option<u64>,
}

impl Concern {
    fn new(code: ConcernCode, reason: Option<Why>) -> Concern {
        use ConcernCode::*;
        let severity = match code {
            NotActing | Unverified | NotJudging | FailoverStuck | Down | ServiceDown | Disarmed => {
                Severity::Critical
            }
            Degraded | ServiceUnknown | Unseen | Unprotected | Untold | MemberSilent | Member | Warning => {
                Severity::Warning
            }
            FailoverRunning | Starting | Fenced => Severity::Info,
        };
        let orders = match (code, reason.as_ref().map(|why| why.code.as_str())) {
            (Disarmed, _) => vec!["arm"],
            (Down, Some("approval")) => vec!["approve"],
            (Down, Some("no_fitting_spare") | None) => vec![],
            (Down, Some(_)) => vec!["evacuate"],
            (FailoverStuck, Some("power_proof_missing")) => vec!["confirm-off"],
            (Fenced, _) => vec!["release"],
            _ => vec![],
        };
        Concern {
            code,
            severity,
            since: None,
            about: vec![],
            count: 0,
            reason,
            common: vec![],
            orders,
            next: None,
        }
    }

    fn touching(mut self, touched: Touched) -> Concern {
        self.add(touched, None, None);
        self
    }

    fn add(&mut self, touched: Touched, node: Option<&NodeRecord>, since: Option<Wall>) {
        let domains =
            node.iter().flat_map(|node| &node.node.domains).map(|(kind, name)| format!("{kind}/{name}"));
        if self.count == 0 {
            self.common = domains.collect();
        } else if !self.common.is_empty() {
            self.common = domains.filter(|domain| self.common.contains(domain)).collect();
        }
        self.since = self.since.into_iter().chain(since).min();
        self.count += 1;
        if self.about.len() < NAMED_MAX {
            self.about.push(touched);
        }
    }
}

impl Board {
    /// The worst first.
    pub(super) fn concerns(&self, members: &[MemberLine], of_members: MemberConcerns) -> Vec<Concern> {
        let mut told = BTreeSet::new();
        let mut all = self.of_cluster(members);
        all.extend(self.of_members(members, of_members));
        all.extend(self.of_failovers(&mut told));
        all.extend(self.of_instances(&mut told));
        all.extend(self.of_services());
        all.extend(self.of_nodes(&told));
        all.iter_mut().filter(|concern| concern.count < 2).for_each(|concern| concern.common.clear());
        all.sort_by_key(|concern| concern.code);
        all
    }

    fn of_cluster(&self, members: &[MemberLine]) -> Vec<Concern> {
        let mut all = vec![];
        all.extend(
            self.view.not_acting.as_ref().map(|why| Concern::new(ConcernCode::NotActing, Some(Why::of(why)))),
        );
        let doubt = not_judging(members).map(|text| Why::sentence("members_doubt", text));
        all.extend(doubt.map(|why| Concern::new(ConcernCode::NotJudging, Some(why))));
        let armed = &self.state.armed;
        if let Some(order) = self.state.unverified() {
            let why = Why::sentence("unverified", order.reason.clone());
            all.push(Concern { since: Some(order.at), ..Concern::new(ConcernCode::Unverified, Some(why)) });
        } else if !armed.armed {
            let why = Why::of(&Waiting::Disarmed { reason: armed.order.reason.clone() });
            let since = Some(armed.order.at).filter(|at| at.0 > 0);
            all.push(Concern { since, ..Concern::new(ConcernCode::Disarmed, Some(why)) });
        }
        all
    }

    fn of_members(&self, members: &[MemberLine], mut troubles: MemberConcerns) -> Vec<Concern> {
        let about = |id: MemberId| Touched { member: Some(id.0), ..Touched::default() };
        let newest = members.iter().filter_map(|member| member.supports_level).max();
        let mut all = vec![];
        for member @ MemberLine { id, .. } in members {
            let mut add = |what: &str, next: &str| troubles.push((*id, (what.to_owned(), next.to_owned())));
            if !member.voter {
                let next =
                    format!("repeat `hactl member add`, or withdraw it with `hactl member remove {}`", id.0);
                add("is a learner and does not vote", &next);
            } else if !member.is_heard_by(self.view.member) {
                all.push(Concern::new(ConcernCode::MemberSilent, None).touching(about(*id)));
            } else if let Some(doubt) = member.doubt.as_ref().filter(|_| not_judging(members).is_none()) {
                add(doubt, "check the network between it and the nodes");
            }
            if member.supports_level.is_some() && member.supports_level < newest {
                add("runs an older release", "upgrade it");
            }
        }
        all.extend(troubles.into_iter().map(|(id, (what, next))| {
            let concern = Concern::new(ConcernCode::Member, Some(Why::sentence("member", what)));
            Concern { next: Some(next), ..concern }.touching(about(id))
        }));
        all
    }

    fn of_failovers(&self, told: &mut BTreeSet<NodeId>) -> Vec<Concern> {
        let concerns = self.state.running().map(|plan| {
            told.extend(plan.nodes().cloned());
            let row = failover_row(&self.state, &self.view, plan);
            let needs_a_person = row.reasons.iter().find(|why| why.code == "power_proof_missing").cloned();
            let concern = match &plan.stuck {
                Some(text) => {
                    let why = needs_a_person.unwrap_or_else(|| Why::sentence("stuck", text.clone()));
                    Concern::new(ConcernCode::FailoverStuck, Some(why))
                }
                None => Concern::new(ConcernCode::FailoverRunning, row.reasons.first().cloned()),
            };
            let (instance, node) = (plan.decision.instance.clone(), Some(plan.decision.from.clone()));
            Concern { since: Some(row.down_since), ..concern }.touching(Touched {
                instance,
                node,
                failover: Some(plan.id),
                member: None,
            })
        });
        concerns.collect()
    }

    fn of_instances(&self, told: &mut BTreeSet<NodeId>) -> Vec<Concern> {
        // In the order in which they were met: a discriminant has none.
        let mut groups: Vec<(_, Concern)> = vec![];
        for entry in self.instances.iter().filter(|entry| self.state.plan_of_instance(&entry.name).is_none())
        {
            let node =
                self.state.instances.get(&entry.name).and_then(|record| self.state.nodes.get(&record.node));
            let Some(node) = node else { continue };
            let code = match entry.condition {
                Condition::Down => ConcernCode::Down,
                Condition::Degraded => ConcernCode::Degraded,
                Condition::Unknown => ConcernCode::Unseen,
                Condition::Starting => ConcernCode::Starting,
                // Its owner wants it so.
                Condition::Off => {
                    told.insert(node.node.name.clone());
                    continue;
                }
                _ if self.has_spare(entry) => continue,
                _ => ConcernCode::Unprotected,
            };
            told.insert(node.node.name.clone());
            let reason = self.obstacles(entry).first().copied();
            let key = (code, reason.map(std::mem::discriminant));
            if !groups.iter().any(|(of, _)| *of == key) {
                groups.push((key, Concern::new(code, reason.map(Why::of))));
            }
            let is_nodes_trouble = entry.condition.is_trouble() && code != ConcernCode::Unprotected;
            let since = is_nodes_trouble.then(|| last_heard(&node.evidence, node.judged));
            let (instance, name) = (Some(entry.name.clone()), Some(node.node.name.clone()));
            if let Some((_, concern)) = groups.iter_mut().find(|(of, _)| *of == key) {
                concern.add(Touched { instance, node: name, ..Touched::default() }, Some(node), since);
            }
        }
        groups.into_iter().map(|(_, concern)| concern).collect()
    }

    fn of_services(&self) -> Vec<Concern> {
        let about = |name: &InstanceId| Touched { instance: Some(name.clone()), ..Touched::default() };
        let of_entry = |entry: &super::Entry<InstanceId>| {
            let (code, outage) = match entry.condition {
                Condition::ServiceDown => (ConcernCode::ServiceDown, Outage::Down),
                Condition::ServiceUnknown => (ConcernCode::ServiceUnknown, Outage::Unknown),
                _ => return None,
            };
            let record = self.state.instances.get(&entry.name)?;
            let health = self.state.service_health(record)?;
            let why =
                Why::sentence("service", health.trouble.unwrap_or_else(|| health.condition.to_string()));
            let next = Some(services::next_step(record, outage));
            let touched = Touched { node: Some(record.node.clone()), ..about(&entry.name) };
            Some(Concern { since: health.since, next, ..Concern::new(code, Some(why)) }.touching(touched))
        };
        let why = Why::sentence("untold", services::UNTOLD.to_owned());
        let next = Some(services::UNTOLD_NEXT.to_owned());
        let mut untold = Concern { next, ..Concern::new(ConcernCode::Untold, Some(why)) };
        self.coverage.untold.iter().for_each(|name| untold.add(about(name), None, None));
        self.instances.iter().filter_map(of_entry).chain((untold.count > 0).then_some(untold)).collect()
    }

    fn of_nodes(&self, told: &BTreeSet<NodeId>) -> Vec<Concern> {
        let facts = self.facts();
        let mut fenced = Concern::new(ConcernCode::Fenced, None);
        let mut warnings: BTreeMap<String, Concern> = BTreeMap::new();
        let mut warn = |text: String, touched| {
            let new = || Concern::new(ConcernCode::Warning, Some(Why::sentence("warning", text.clone())));
            warnings.entry(text.clone()).or_insert_with(new).add(touched, None, None);
        };
        let untold = self.nodes.iter().filter(|entry| !told.contains(&entry.name));
        for (name, record) in untold.filter_map(|entry| self.state.nodes.get_key_value(&entry.name)) {
            let touched = || Touched { node: Some(name.clone()), ..Touched::default() };
            let view = self.view.nodes.get(name);
            if let NodeState::Quarantined { unclean, .. } = &record.state {
                let runs = |why: &Waiting| {
                    matches!(why, Waiting::QuarantinedButOn { .. } | Waiting::QuarantinedButAlive { .. })
                };
                if let Some(why) = unclean.clone() {
                    warn(Waiting::Unclean { why }.to_string(), touched());
                    continue;
                }
                if !services::needs_revoking(&self.state, record)
                    && !view.is_some_and(|view| view.waiting.iter().any(runs))
                {
                    fenced.add(touched(), None, None);
                    continue;
                }
            }
            let probes =
                view.filter(|_| self.state.instance_on(name).is_some()).map(|view| view.probe_warnings());
            for text in facts.node_attention(name, record).into_iter().chain(probes.into_iter().flatten()) {
                warn(text, touched());
            }
        }
        for (name, last_resort) in &self.coverage.last_resorts {
            let touched = Touched { instance: Some(name.clone()), ..Touched::default() };
            warn(format!("{last_resort}; {}", last_resort.next_step()), touched);
        }
        for (name, warning) in services::warnings(&self.state) {
            warn(warning, Touched { instance: Some(name.clone()), ..Touched::default() });
        }
        for (name, _) in self.state.backups_failed() {
            let text = "its last backup failed; its page says why".to_owned();
            warn(text, Touched { instance: Some(name.clone()), ..Touched::default() });
        }
        warnings.into_values().chain((fenced.count > 0).then_some(fenced)).collect()
    }
}
