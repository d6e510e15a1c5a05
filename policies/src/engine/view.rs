//! A read-only snapshot of a member's observations and wait reasons, for `hactl`, the metrics and the console.

use crate::engine::Engine;
use crate::engine::delays::Delays;
use crate::model::{Subject, Waiting};
use crate::preflight::fence_readiness::FenceReadiness;
use crate::preflight::readiness::CheckResult;
use crate::rules::leader_state::REPORT_AGE_MAX;
use crate::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::*;

/// One member's observations and wait reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub member: MemberId,
    pub at: Wall,
    /// The leadership epoch under which the member acts; `None` if it does not act.
    pub leads: Option<LeaderEpoch>,
    /// Why the member does not act.
    pub not_acting: Option<Waiting>,
    pub members: BTreeMap<MemberId, MemberView>,
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// Why instances are not moved.
    pub instances: BTreeMap<InstanceId, Vec<Waiting>>,
    pub plans: BTreeMap<PlanId, Vec<Waiting>>,
    /// Results of the advance checks of ports, volumes and boot images; known to the leader only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckResult>,
    /// The number of checks that are due or in flight at each provider.
    #[serde(skip)]
    pub checks_pending: BTreeMap<ProviderId, usize>,
    /// The last log entry that the engine has seen.
    #[serde(skip)]
    pub applied: LogIndex,
    /// Nodes that run a member which the quorum needs, each with the reason; known to the leader only.
    #[serde(skip)]
    pub needed: BTreeMap<NodeId, Waiting>,
    /// Set if one more silent active node would make this member abstain indefinitely.
    #[serde(skip)]
    pub would_abstain: Option<Waiting>,
    #[serde(skip)]
    pub delays: Delays,
    /// See [`Engine::differences`].
    #[serde(skip)]
    pub differences: u64,
}

impl View {
    /// True for this member, and for any member whose last report has not expired.
    pub fn is_up(&self, member: MemberId) -> bool {
        member == self.member || self.members.get(&member).is_some_and(|it| it.report_age <= REPORT_AGE_MAX)
    }

    /// Adds what a member has found out about itself and the nodes. The view must already list the member and all nodes.
    fn add_findings(&mut self, state: &ClusterState, report: &Report) {
        if let Some(member) = self.members.get_mut(&report.member) {
            let cut_off = report.reach.iter().filter(|it| it.1 == Reachability::CutOff);
            member.cut_off = cut_off.map(|it| it.0.clone()).collect();
            member.abstention.clone_from(&report.abstention);
        }

        for (name, sender) in &report.second_senders {
            if let Some(node) = self.nodes.get_mut(name) {
                node.second_sender = Some(sender.clone());
            }
        }

        let faults = &report.probe_faults;
        if !faults.is_empty() {
            for ((name, record), node) in state.nodes.iter().zip(self.nodes.values_mut()) {
                let denied = faults.ping_denied && record.node.probe.icmp.is_some();
                let fault =
                    faults.nodes.get(name).copied().or(denied.then_some(ProbeFault::PingNotPermitted));
                node.probe_faults.extend(fault.map(|fault| (report.member, fault)));
            }
        }

        let mut observations = walk(report.observations.iter());
        for (name, node) in &mut self.nodes {
            node.observations.extend(observations(name).map(|it| (report.member, it.clone())));
        }
    }

    /// The nodes outside maintenance whose fence check found a problem.
    pub(crate) fn fence_faults(&self, state: &ClusterState) -> BTreeMap<NodeId, FenceReadiness> {
        let faulty = self.nodes.iter().filter_map(|(name, node)| {
            let fence = node.fence.as_ref().filter(|fence| fence.findings().next().is_some())?;
            state.nodes.get(name)?.maintenance.is_none().then(|| (name.clone(), fence.clone()))
        });
        faulty.collect()
    }

    /// The check results that are not fine.
    pub fn troubles(&self) -> impl Iterator<Item = &CheckResult> {
        self.checks.iter().filter(|checked| checked.finding != Finding::Fine)
    }
}

/// A member as seen through its reports. Of an expired report, only the domain and the age are left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub domain: String,
    pub report_age: Millis,
    /// Why the member abstains from verdicts.
    #[serde(rename = "doubt")]
    pub abstention: Option<Abstention>,
    /// Some of the targets that this member cannot reach although another member can.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<ReachTarget>,
}

/// A node as seen by the members that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    #[serde(rename = "sights")]
    #[schema(value_type = BTreeMap<String, Observation>)]
    pub observations: BTreeMap<MemberId, Observation>,
    /// Members that cannot use one of the node's probes, and why.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, ProbeFault>)]
    pub probe_faults: BTreeMap<MemberId, ProbeFault>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_sender: Option<SecondSender>,
    /// The last power reading and its age. An inner `None` means that the BMC did not respond.
    pub power: Option<(Option<Power>, Millis)>,
    /// Whether the node could be fenced; known to the leader only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<FenceReadiness>,
    /// Why the node is not judged, moved, fenced or released from quarantine.
    pub waiting: Vec<Waiting>,
}

impl NodeView {
    /// One sentence for each fault of the node's probes, naming the members that have the fault.
    pub fn probe_warnings(&self) -> Vec<String> {
        let mut members: BTreeMap<ProbeFault, Vec<String>> = BTreeMap::new();
        for (member, fault) in &self.probe_faults {
            members.entry(*fault).or_default().push(member.to_string());
        }
        members.iter().map(|(fault, members)| format!("probe from {}: {fault}", members.join(", "))).collect()
    }

    /// The newest epoch in the node's heartbeats, if any member receives them.
    pub fn heartbeat_epoch(&self) -> Option<Epoch> {
        let epoch = |observation: &Observation| {
            if let Observation::Alive { epoch, .. } = observation { Some(*epoch) } else { None }
        };
        self.observations.values().filter_map(epoch).max()
    }

    pub(crate) fn is_silent_for(&self, member: MemberId) -> bool {
        match self.observations.get(&member) {
            Some(Observation::Silent { .. } | Observation::ReportedDown(_)) => true,
            Some(Observation::Alive { .. }) | None => false,
        }
    }

    /// True if any member sees the node waiting as a hot spare.
    pub fn is_hot_standby(&self) -> bool {
        self.observations.values().any(Observation::is_hot_spare)
    }
}

impl Engine {
    /// The current view. Costs a pass over all nodes, so use it for requests and scrapes, not for each input.
    pub fn view(&self, now: Now) -> View {
        let mut view = View {
            member: self.me(),
            at: now.wall,
            leads: self.leads(),
            not_acting: self.not_acting(),
            checks: self.checks(now.mono),
            checks_pending: self.leader_state.checks.pending(now.mono),
            applied: self.state.applied,
            needed: self.needed_nodes(now.mono),
            would_abstain: self.would_abstain(now.mono),
            delays: self.delays(now),
            differences: self.differences(),
            ..View::default()
        };
        let (mut powers, mut fences) = (walk(self.power_readings()), walk(self.fence_readiness(now.mono)));
        let read = |node| {
            let power = powers(node).map(|last| (last.power, now.mono.since(last.requested)));
            let fence = fences(node);
            (NodeId::clone(node), NodeView { power, fence, ..NodeView::default() })
        };
        view.nodes = self.state().nodes.keys().map(read).collect();
        for (report, at) in self.reports() {
            let report_age = now.mono.since(at);
            let member = MemberView { domain: report.domain.clone(), report_age, ..MemberView::default() };
            view.members.insert(report.member, member);

            // What a member saw before it fell silent says nothing about the present.
            if view.is_up(report.member) {
                view.add_findings(self.state(), report);
            }
        }
        for (subject, reasons) in self.waiting() {
            match subject {
                Subject::Node(node) => {
                    if let Some(node) = view.nodes.get_mut(node) {
                        node.waiting.clone_from(reasons);
                    }
                }
                Subject::Instance(instance) => {
                    view.instances.insert(instance.clone(), reasons.clone());
                }
                Subject::Plan(plan) => {
                    view.plans.insert(*plan, reasons.clone());
                }
            }
        }
        view
    }
}

/// Looks nodes up in `entries` without searching. Both the entries and the lookups must be sorted by node name.
fn walk<'a, T>(entries: impl Iterator<Item = (&'a NodeId, T)>) -> impl FnMut(&NodeId) -> Option<T> {
    let mut entries = entries.peekable();
    move |node| loop {
        match entries.peek()?.0.cmp(node) {
            Ordering::Less => drop(entries.next()),
            Ordering::Equal => return entries.next().map(|(_, entry)| entry),
            Ordering::Greater => return None,
        }
    }
}
