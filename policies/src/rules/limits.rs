//! The limits on fencing, and the counts that they apply to. `gates.rs` defines when they are checked.

use crate::model::{Gate, GateLabel, Intent, Phase, Plan, RETURN_TIME, Verdict, Waiting};
use crate::policy::Brakes;
use crate::rules::leader_state::LeaderState;
use crate::state::pairs::FailedNodes;
use crate::state::{ClusterState, NodeRecord, NodeState};
use crate::util::count;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Maximum number of failed nodes named in a reason; the rest are only counted.
const NAMED_MAX: usize = 8;

/// Whether a step is within the time window of the fencing limits.
type IsRecent<'a> = &'a dyn Fn(&Intent) -> bool;

/// The counts that the planner, the coverage forecast and the replay all check against the fencing limits.
pub(crate) struct Limits {
    /// The result of [`hold_above`].
    pub(crate) failed_nodes: Result<String, Waiting>,
    /// Whether a suspension of fencing has just ended.
    pub(crate) settles: bool,
    pub(crate) in_flight: u32,
    /// Fences begun in the last ten minutes.
    pub(crate) begun: u32,
}

impl Limits {
    pub(super) fn check_failed_nodes(&self, _: &Brakes) -> Result<Vec<Gate>, Waiting> {
        let found = self.failed_nodes.clone()?;
        if self.settles {
            return Err(Waiting::HoldSettles { after: RETURN_TIME });
        }
        Ok(vec![Gate::new(GateLabel::Hold, found)])
    }

    pub(super) fn check_in_flight(&self, brakes: &Brakes) -> Result<Vec<Gate>, Waiting> {
        let (now, max) = (self.in_flight, brakes.fences_in_flight_max);
        if !brakes.allows_fence_beside(now) {
            return Err(Waiting::FencesInFlight { now, max });
        }
        Ok(vec![Gate::new(GateLabel::FencesInFlight, format!("{now} (limit {max})"))])
    }

    pub(super) fn check_begun(&self, brakes: &Brakes) -> Result<Vec<Gate>, Waiting> {
        let (now, max) = (self.begun, brakes.fences_per_10min_max);
        if now >= max {
            return Err(Waiting::FencesPer10Min { now, max });
        }
        Ok(vec![Gate::new(GateLabel::FencesPer10Min, format!("{now} (limit {max})"))])
    }
}

/// The cluster-wide counts that the limits apply to, computed once for all decisions made at the same time.
#[derive(Default)]
pub(crate) struct FailureCounts<'a> {
    /// Nodes that count as failed, and how many of them each failure domain has.
    failed: Vec<&'a NodeRecord>,
    failed_in: BTreeMap<(&'a str, &'a str), u32>,
    in_cluster: FailedNodes<'a>,
    /// Whether a hold has just ended.
    pub(crate) settles: bool,
    in_flight: BTreeSet<&'a NodeId>,
    /// Fences in flight that have had errors, and so may not finish soon.
    in_trouble: u32,
    /// The nodes whose fence has begun in the last ten minutes.
    begun: BTreeSet<&'a NodeId>,
}

impl<'a> FailureCounts<'a> {
    /// Counts the failures among `nodes`. A silent node counts even before it is judged: when a switch dies, the first node to be judged
    /// must not be fenced before the other nodes are judged.
    pub(crate) fn among(
        nodes: impl Iterator<Item = &'a NodeRecord>,
        state: &'a ClusterState,
        is_recent: IsRecent,
        fell_silent: &dyn Fn(&NodeId) -> bool,
    ) -> Self {
        let mut failed =
            Vec::from_iter(nodes.filter(|it| counts_as_failed(state, it, is_recent, fell_silent)));
        failed.sort_by_key(|record| &record.node.name);
        let mut failed_in: BTreeMap<(&str, &str), u32> = BTreeMap::new();
        for (kind, name) in failed.iter().flat_map(|record| &record.node.domains) {
            *failed_in.entry((kind, name)).or_default() += 1;
        }

        let mut in_cluster = FailedNodes::default();
        for &record in &failed {
            in_cluster.add(record);
        }

        let is_in_trouble = |plan: &&Plan| {
            matches!(plan.phase, Phase::Reserved | Phase::Fencing)
                && (plan.stuck.is_some()
                    || plan.intents.iter().any(|it| it.trouble().is_some() && !plan.did(&it.action)))
        };
        FailureCounts {
            failed,
            failed_in,
            in_cluster,
            settles: false,
            in_flight: state.nodes_being_fenced(),
            in_trouble: count(
                BTreeSet::from_iter(state.running().filter(is_in_trouble).map(|it| &it.decision.from)).len(),
            ),
            begun: fences_begun(state, is_recent),
        }
    }

    /// Sets `settles`. Only the leader knows whether a suspension of fencing has just ended.
    pub(crate) fn settling(self, state: &ClusterState, leader_state: &LeaderState, now: Mono) -> Self {
        FailureCounts { settles: settles(state, leader_state, now), ..self }
    }

    pub(crate) fn limits(&self, brakes: &Brakes) -> Limits {
        self.limits_with(self.hold(brakes))
    }

    /// The counts for a fence of this node. All its failovers share that fence, so none stands in the way of another.
    pub(crate) fn limits_beside(&self, node: &NodeId, brakes: &Brakes) -> Limits {
        let others = |nodes: &BTreeSet<&NodeId>| count(nodes.len() - usize::from(nodes.contains(node)));
        Limits { in_flight: others(&self.in_flight), begun: others(&self.begun), ..self.limits(brakes) }
    }

    /// The counts as if this node had failed too. A fence that goes well is over within moments, and is ignored.
    pub(crate) fn limits_if_failed(&self, node: &'a NodeRecord, brakes: &Brakes) -> Limits {
        Limits { in_flight: self.in_trouble, ..self.limits_with(self.hold_with(node, brakes)) }
    }

    fn limits_with(&self, failed_nodes: Result<String, Waiting>) -> Limits {
        Limits {
            failed_nodes,
            settles: self.settles,
            in_flight: count(self.in_flight.len()),
            begun: count(self.begun.len()),
        }
    }

    fn hold(&self, brakes: &Brakes) -> Result<String, Waiting> {
        hold_above(self.in_cluster.count(), &self.failed_in, brakes, || common_domain(&self.failed))
    }

    /// Like `hold`, but as if this node had failed too.
    fn hold_with(&self, node: &'a NodeRecord, brakes: &Brakes) -> Result<String, Waiting> {
        if self.failed.binary_search_by_key(&&node.node.name, |record| &record.node.name).is_ok() {
            return self.hold(brakes);
        }
        let mut failed_in = self.failed_in.clone();
        for (kind, name) in &node.node.domains {
            *failed_in.entry((kind, name)).or_default() += 1;
        }
        hold_above(self.in_cluster.count_with(node), &failed_in, brakes, || None).map_err(|reason| {
            let Waiting::Hold { place, max, .. } = reason else { return reason };
            let failed = first_of(self.failed.iter().map(|record| record.node.name.to_string()), NAMED_MAX);
            Waiting::WouldHold { place, max, failed }
        })
    }
}

/// Whether a suspension of fencing ended recently. A new leader infers this from the refusals that the old leader committed.
pub(crate) fn settles(state: &ClusterState, leader_state: &LeaderState, now: Mono) -> bool {
    let held = |record: &NodeRecord| {
        matches!(record.withheld, Some(Waiting::Hold { .. } | Waiting::HoldSettles { .. }))
    };
    let since =
        leader_state.held.or_else(|| state.nodes.to_reconcile().any(held).then_some(leader_state.took_over));
    since.is_some_and(|since| now.since(since) < RETURN_TIME)
}

/// Checks the numbers of failed nodes, in the cluster and in each failure domain, against the thresholds above which fencing is suspended.
pub(crate) fn hold_above<T: AsRef<str>>(
    all: u32,
    domains: &BTreeMap<(T, T), u32>,
    brakes: &Brakes,
    common: impl FnOnce() -> Option<String>,
) -> Result<String, Waiting> {
    let max = brakes.hold_above_failed;
    if all > max {
        return Err(Waiting::Hold { place: "the cluster".to_owned(), failed: all, max, common: common() });
    }
    let max = brakes.hold_above_failed_per_domain;
    match domains.iter().find(|(_, failed)| **failed > max) {
        Some(((kind, name), failed)) => {
            let place = format!("{} {}", kind.as_ref(), name.as_ref());
            Err(Waiting::Hold { place, failed: *failed, max, common: None })
        }
        None => Ok(format!("{} failed (limit {})", counted(all, "node"), brakes.hold_above_failed)),
    }
}

fn counts_as_failed(
    state: &ClusterState,
    record: &NodeRecord,
    is_recent: IsRecent,
    fell_silent: &dyn Fn(&NodeId) -> bool,
) -> bool {
    let has_failed = match &record.state {
        // After a clean stop the node only loses its volumes and ports, and is then a spare.
        NodeState::Fencing { plan, .. } => !state.plans.get(plan).is_some_and(Plan::is_released),
        NodeState::Quarantined { plan, .. } => {
            let first = state.plans.get(plan).and_then(|plan| plan.intents.first());
            first.is_some_and(is_recent)
        }
        NodeState::Spare if record.verdict == Verdict::Unknown => false,
        NodeState::Active { .. } | NodeState::Spare => {
            let node = &record.node.name;
            // A spare may be silent until its failover has started it.
            let takes_over = |plan: &Plan| plan.decision.spare.as_ref() == Some(node) && plan.proof.is_some();
            matches!(record.verdict, Verdict::Failed(_))
                || fell_silent(node) && !state.plans_of_node(node).any(takes_over)
        }
        NodeState::Reserved { .. } => matches!(record.verdict, Verdict::Failed(_)),
        NodeState::Cleaning { .. } => false,
    };

    // A node that may be off on purpose does not count: its silence says nothing about the other nodes.
    has_failed && !state.may_be_silent(record)
}

/// The failure domain that all the failed nodes share, which is the probable cause.
fn common_domain(failed: &[&NodeRecord]) -> Option<String> {
    let (first, rest) = failed.split_first()?;
    let shared = |(kind, name): &(&String, &String)| {
        rest.iter().all(|record| record.node.domains.get(*kind) == Some(*name))
    };
    first.node.domains.iter().find(shared).map(|(kind, name)| format!("{kind} {name}"))
}

fn fences_begun<'a>(state: &'a ClusterState, is_recent: IsRecent) -> BTreeSet<&'a NodeId> {
    let recent = |plan: &&Plan| match plan.intents.first() {
        Some(intent) => is_recent(intent),
        // The plan will fence as soon as older commands have drained, or a new leader resumes it.
        None => plan.phase == Phase::Reserved,
    };
    // A node that is fenced first and evacuated later counts once.
    let fences = state.plans.values().filter(|plan| !plan.is_released());
    fences.filter(recent).map(|plan| &plan.decision.from).collect()
}
