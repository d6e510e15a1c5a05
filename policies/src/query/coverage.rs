//! Forecasts which spare would take over each instance, and which failure domains could be lost.
//!
//! Without a forecast, an unsuitable spare is discovered only when it is needed. This module runs the same checks as a failover and
//! gives the same reasons. It reserves and guarantees nothing: the result can change at any time.

mod classes;

use crate::detect::abstention::is_mass_silence;
use crate::engine::view::{NodeView, View};
use crate::model::{Intent, Verdict, Waiting};
use crate::planner::blocklist::blocked_nodes;
use crate::planner::quarantine::unisolated_and_running;
use crate::policy::Mode;
use crate::policy::keys;
use crate::policy::relaxation::Relaxation;
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::preflight::failing_step::failing_step;
use crate::preflight::fence_readiness::{FenceReadiness, start_blocker};
use crate::preflight::power_need::{PowerNeed, power_needs};
use crate::preflight::readiness::CheckResult;
use crate::preflight::risk::{LastResort, Risk, safest};
use crate::rules::gates;
use crate::rules::gates::{GateInput, Trigger};
use crate::rules::leader_state::{BRAKE_WINDOW, LastPower, Presence};
use crate::rules::limits::FailureCounts;
use crate::rules::placement::{
    PlacementRequest, Preference, SpareCandidate, candidates, choose, choose_named, location_misfit,
    preference,
};
use crate::state::pairs::FailedNodes;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use classes::RequirementClasses;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use vocabulary::*;

/// What would happen to each instance if its node were lost now, and to a failure domain's instances if that domain were lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Coverage {
    pub instances: BTreeMap<InstanceId, Cover>,
    /// Each failure domain in which an instance runs, as `rack/r1`.
    pub losses: BTreeMap<String, Loss>,
    /// The failed or inconclusive provider checks of objects that failovers need.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<CheckResult>,
    /// The nodes whose fence check found a problem, except those in maintenance.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fences: BTreeMap<NodeId, FenceReadiness>,
    /// Covered instances whose only spares might fail to start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_resorts: BTreeMap<InstanceId, LastResort>,
    /// The instances that would wait for an operator if their server died together with its BMC, each with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs_power_off: BTreeMap<InstanceId, Vec<PowerNeed>>,
    /// Instances whose spare would be powered on, but not configured to run the instance.
    #[serde(rename = "untold", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub power_on_only: BTreeSet<InstanceId>,
    /// Instances that are stopped on purpose. They need no spare, and appear in no other field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<InstanceId>,
}

/// What would happen to one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cover {
    /// This spare would take over.
    Spare(NodeId),
    /// No spare meets all of the policy's preferences, so this lesser spare would take over.
    Lesser {
        spare: NodeId,
        /// The preferences that are relaxed.
        gives_up: Vec<Relaxation>,
    },
    /// The instance is being moved by this failover.
    Moving(PlanId),
    /// The instance would not recover automatically.
    Uncovered(Waiting),
}

/// What would happen if everything in a failure domain were lost at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// The spare for each instance in the domain. `None` if no spare is left for the instance, or if the instance is uncovered even when
    /// only its own node fails.
    #[schema(value_type = BTreeMap<String, Option<String>>)]
    pub spares: BTreeMap<InstanceId, Option<NodeId>>,
    /// The relaxed preferences of each instance that gets a lesser spare.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gives_up: BTreeMap<InstanceId, Vec<Relaxation>>,
    /// Why no failover would start at all.
    pub held: Option<HoldReason>,
}

/// Why the loss of a domain would be left to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HoldReason {
    /// One of this policy's fencing limits (`brakes`) would be exceeded.
    Brake {
        policy: PolicyId,
        key: String,
        /// Number of nodes that would have failed.
        failed: u32,
        max: u32,
    },
    /// So many nodes would be silent that the members would abstain.
    #[serde(rename = "doubt")]
    Abstention {
        /// Number of nodes that would be silent.
        silent: u32,
        /// Number of watched nodes.
        watched: u32,
    },
}

impl std::fmt::Display for HoldReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HoldReason::Brake { policy, key, failed, max } => {
                let key = keys::shown_key(key);
                write!(
                    f,
                    "{failed} nodes would be down at once; automatic fencing stops above {max} ({key} in policy {policy})"
                )
            }
            HoldReason::Abstention { silent, watched } => {
                crate::model::write_would_abstain(f, *silent, *watched)
            }
        }
    }
}

impl Loss {
    /// Whether every instance would recover automatically.
    pub fn is_covered(&self) -> bool {
        self.held.is_none() && self.spares.values().all(Option::is_some)
    }
}

impl Coverage {
    /// Computes the coverage of this state from the leader's latest power readings and check results.
    pub fn of(state: &ClusterState, view: &View) -> Coverage {
        let mut coverage = Coverage::without_delays(state, view);
        coverage.add_power_needs(state, view);
        coverage.uncover_delayed(state, view);
        coverage
    }

    /// Like `of`, but leaves `needs_power_off` empty. It is expensive, and no problem or metric depends on it.
    pub fn without_power_needs(state: &ClusterState, view: &View) -> Coverage {
        let mut coverage = Coverage::without_delays(state, view);
        coverage.uncover_delayed(state, view);
        coverage
    }

    fn without_delays(state: &ClusterState, view: &View) -> Coverage {
        let is_recent = |intent: &Intent| view.at.since(intent.at) < BRAKE_WINDOW;
        // Count only nodes that sent a down report as silent. Any other silent node gets a verdict within moments.
        let has_shut_down = |node: &NodeId| {
            let is_down_report =
                |observation| matches!(observation, &vocabulary::Observation::ReportedDown(_));
            let record = state.nodes.get(node).filter(|it| it.verdict == Verdict::Degraded);
            record.is_some_and(|it| it.evidence.members.values().any(is_down_report))
        };
        let mut counts = FailureCounts::among(state.nodes.values(), state, &is_recent, &has_shut_down);
        counts.settles = view.delays.hold_settles;

        Coverage::compute(state, view, &counts, view.would_abstain.as_ref())
    }

    fn add_power_needs(&mut self, state: &ClusterState, view: &View) {
        let troubles = FailedChecks::of(view);
        for (name, cover) in &self.instances {
            let Some(record) = state.instances.get(name) else { continue };
            let spare = match cover {
                Cover::Spare(spare) | Cover::Lesser { spare, .. } => Some(spare),
                Cover::Uncovered(_) => None,
                Cover::Moving(_) => continue,
            };
            let has_warm_spare = || match spare {
                Some(spare) => presence(view, spare).is_seen,
                None => state.warm_spare_for(record).is_some(),
            };

            let needs = power_needs(state, record, &|check| troubles.get(check), has_warm_spare);
            if !needs.is_empty() {
                self.needs_power_off.insert(name.clone(), needs);
            }
        }
    }

    /// An instance whose failover would have to wait is not covered meanwhile. The domains' losses ignore such short waits.
    fn uncover_delayed(&mut self, state: &ClusterState, view: &View) {
        for (name, cover) in &mut self.instances {
            let (Cover::Spare(spare) | Cover::Lesser { spare, .. }) = &*cover else { continue };
            let delay = state.instances.get(name).and_then(|record| view.delays.of_failover(record, spare));

            if let Some(reason) = delay {
                *cover = Cover::Uncovered(reason);
                self.last_resorts.remove(name);
            }
        }
    }

    /// Like `without_power_needs`, but as if no node had failed or been fenced. The fencing limits and the delays are ignored because they
    /// block only temporarily.
    pub(crate) fn without_limits(state: &ClusterState, view: &View) -> Coverage {
        Coverage::compute(state, view, &FailureCounts::default(), None)
    }

    fn compute(
        state: &ClusterState,
        view: &View,
        counts: &FailureCounts,
        abstention: Option<&Waiting>,
    ) -> Coverage {
        let troubles = FailedChecks::of(view);
        let candidates = troubles.candidates(state, view);
        let policies = state.policies.iter();
        let relaxation_levels =
            policies.map(|(name, record)| (name.clone(), record.policy.spares.relaxation_levels())).collect();
        let paused = unisolated_and_running(state, |node| presence(view, node)).filter_map(|(plan, old)| {
            let home = &state.instances.get(plan.decision.instance.as_ref()?)?.node;
            Some((home.clone(), Waiting::OldNodeOn { node: old.node.name.clone() }))
        });
        let unblocked = blocked_nodes(state).filter_map(|(instance, old)| {
            let reasons = &view.nodes.get(&old.node.name)?.waiting;
            let reason = reasons.iter().find(|it| matches!(it, Waiting::NotBlocklisted { .. }))?;
            Some((state.instances.get(instance)?.node.clone(), reason.clone()))
        });
        let blocked = paused.chain(unblocked).chain(view.needed.clone()).collect();
        let (relaxation_levels, troubles, candidates) =
            (&relaxation_levels, &troubles, candidates.as_slice());
        let classes = RequirementClasses::new(state, candidates);
        CoverageBuilder { state, now: view.at, relaxation_levels, candidates, troubles, classes }.build(
            view.fence_faults(state),
            &blocked,
            counts,
            abstention,
        )
    }

    /// The spare that `hactl instance move` would take now.
    ///
    /// # Errors
    /// Why the move would have to wait for a spare.
    pub fn spare_for_move(
        state: &ClusterState,
        view: &View,
        record: &InstanceRecord,
        to: Option<&NodeId>,
    ) -> Result<NodeId, Waiting> {
        let none = |missing: Vec<_>| Waiting::NoFittingSpare { missing: missing.into() };
        let (from, policy) =
            state.nodes.get(&record.node).zip(state.policies.get(&record.policy)).ok_or(none(vec![]))?;
        let (instance, policy) = (&record.instance, &policy.policy);
        let request = PlacementRequest {
            instance,
            spares: &policy.spares,
            from,
            kexecs: state.kexecs(instance, policy),
        };
        let candidates = FailedChecks::of(view).candidates(state, view);
        let choice = match to {
            Some(to) => choose_named(state, &candidates, &request, to),
            None => choose(state, &candidates, &request),
        };
        choice.map(|choice| choice.spare).map_err(none)
    }

    /// Whether the instance would recover automatically if its server died together with its BMC.
    pub fn survives_dead_bmc(&self, name: &InstanceId) -> bool {
        matches!(self.instances.get(name), Some(Cover::Spare(_) | Cover::Lesser { .. }))
            && !self.needs_power_off.contains_key(name)
    }

    /// The instances that would not recover automatically.
    pub fn uncovered(&self) -> impl Iterator<Item = (&InstanceId, &Waiting)> {
        self.instances.iter().filter_map(|(name, cover)| match cover {
            Cover::Uncovered(reason) => Some((name, reason)),
            Cover::Spare(_) | Cover::Lesser { .. } | Cover::Moving(_) => None,
        })
    }
}

/// A view's provider checks that did not pass, indexed by check.
pub(crate) struct FailedChecks<'v>(BTreeMap<&'v Check, &'v CheckResult>);

impl<'v> FailedChecks<'v> {
    pub(crate) fn of(view: &'v View) -> Self {
        FailedChecks(view.troubles().map(|it| (&*it.check, it)).collect())
    }

    /// All spares, with the leader's power readings and check results for them.
    pub(crate) fn candidates<'a>(&self, state: &'a ClusterState, view: &View) -> Vec<SpareCandidate<'a>> {
        candidates(state, |node| presence(view, node), &|check| self.get(check), view.at)
    }

    fn get(&self, check: &Check) -> Option<CheckResult> {
        self.0.get(check).copied().cloned()
    }
}

/// What the leader has observed of a node, as the planner sees it.
fn presence(view: &View, node: &NodeId) -> Presence {
    let node = view.nodes.get(node);
    let levels = node.and_then(|node| node.fence.as_ref()).map(|fence| &fence.levels);
    let power = node.and_then(|node| node.power);

    Presence {
        power: power.map_or(LastPower::NeverRead, |(power, _)| LastPower::of(power)),
        fence_fault: levels.and_then(|levels| start_blocker(levels)),
        boot_risk: levels.and_then(|levels| Risk::of_boot(levels)),
        is_seen: node.is_some_and(|node| node.heartbeat_epoch().is_some()),
        waits_hot: node.is_some_and(NodeView::is_hot_standby),
    }
}

struct CoverageBuilder<'a> {
    state: &'a ClusterState,
    now: Wall,
    relaxation_levels: &'a BTreeMap<PolicyId, Vec<RelaxationLevel>>,
    candidates: &'a [SpareCandidate<'a>],
    troubles: &'a FailedChecks<'a>,
    classes: RequirementClasses<'a>,
}

/// The spare that the planner would choose.
#[derive(Clone, Copy)]
struct BestSpare<'a> {
    /// Its position among the candidates.
    index: usize,
    preference: Preference<'a>,
    gives_up: &'a [Relaxation],
}

/// Kind and name of a failure domain.
type Domain<'a> = (&'a str, &'a str);

/// How many nodes are watched and how many of them have failed: in the cluster, and in each domain.
#[derive(Default)]
struct NodeCounts<'a> {
    watched: u32,
    failed: FailedNodes<'a>,
    watched_in: BTreeMap<Domain<'a>, Vec<&'a NodeRecord>>,
    failed_in: BTreeMap<Domain<'a>, u32>,
}

impl<'a> CoverageBuilder<'a> {
    /// `blocked`: nodes whose failover would wait for another node or a member.
    fn build(
        mut self,
        fences: BTreeMap<NodeId, FenceReadiness>,
        blocked: &BTreeMap<NodeId, Waiting>,
        counts: &FailureCounts,
        abstention: Option<&Waiting>,
    ) -> Coverage {
        let troubles = self.troubles.0.values().copied().cloned().collect();
        let mut coverage = Coverage { troubles, fences, ..Coverage::default() };
        let mut domains: BTreeMap<Domain, Vec<(&'a InstanceRecord, &'a NodeRecord)>> = BTreeMap::new();
        for record in self.state.instances.values() {
            let name = &record.instance.name;
            let Some(from) = self.state.nodes.get(&record.node) else { continue };
            if self.state.is_stopped(record) {
                coverage.stopped.insert(name.clone());
                continue;
            }
            let configures_spare =
                record.instance.is_provisioned_on_spare() || self.state.protects_disk(record);
            coverage.power_on_only.extend((!configures_spare).then(|| name.clone()));
            if let Some(plan) = self.state.plan_of_instance(name) {
                coverage.instances.insert(name.clone(), Cover::Moving(plan.id));
                continue;
            }
            for (kind, domain) in &from.node.domains {
                domains.entry((kind, domain)).or_default().push((record, from));
            }
            let trouble = |check: &Check| self.troubles.get(check);
            let levels = coverage.fences.get(&record.node).map_or(&[][..], |it| &it.levels);
            let cover = match self.closed_gate(record, from, counts).or_else(|| abstention.cloned()) {
                Some(reason) if !reason.is_limit() => Cover::Uncovered(reason),
                limit => {
                    let obstacle = (self.state.disk_obstacle(record, self.now))
                        .or_else(|| blocked.get(&record.node).cloned())
                        .or_else(|| failing_step(self.state, record, from, Some(levels), &trouble));
                    let last_resorts = &mut coverage.last_resorts;
                    // A fencing limit clears by itself, so an obstacle that needs an operator is reported first.
                    match (
                        obstacle.map_or_else(|| self.cover(record, from, last_resorts), Cover::Uncovered),
                        limit,
                    ) {
                        (Cover::Spare(_) | Cover::Lesser { .. }, Some(reason)) => {
                            last_resorts.remove(name);
                            Cover::Uncovered(reason)
                        }
                        (cover, _) => cover,
                    }
                }
            };
            coverage.instances.insert(name.clone(), cover);
        }
        let node_counts = NodeCounts::of(self.state);
        for (domain, instances) in domains {
            let held = hold_reason(self.state, domain, &instances, &node_counts);
            let loss = Loss { held, ..self.place_all(domain, &instances, &coverage) };
            coverage.losses.insert(format!("{}/{}", domain.0, domain.1), loss);
        }
        coverage
    }

    /// The reason that the planner would give for waiting if the node failed now.
    fn closed_gate(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
        counts: &FailureCounts,
    ) -> Option<Waiting> {
        let (state, node) = (self.state, record.node.clone());
        let brakes = &state.policies.get(&record.policy)?.policy.brakes;
        let (trigger, instance) = (Trigger::Failure, Some(record));
        let closed =
            gates::pass(&GateInput { state, counts, trigger, instance, from, brakes, is_forecast: true })
                .err();
        match (closed, &from.withheld) {
            (reason @ Some(Waiting::Maintenance { .. }), _) => reason,
            _ if from.verdict == Verdict::Unknown => Some(Waiting::NeverHeard),
            _ if record.pause.is_some() => Some(Waiting::FirstHeartbeat { node, epoch: record.epoch }),
            // These end when the verdict changes, so they apply only to a node that has failed or is fenced.
            (_, Some(reason @ (Waiting::CalledOff { .. } | Waiting::PartnerReturned { .. })))
                if from.verdict != Verdict::Healthy =>
            {
                Some(reason.clone())
            }
            (reason, _) => reason,
        }
    }

    fn cover(
        &mut self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        last_resorts: &mut BTreeMap<InstanceId, LastResort>,
    ) -> Cover {
        let instance = &record.instance;
        let Some(policy) = self.state.policies.get(&record.policy).map(|record| &record.policy) else {
            return Cover::Uncovered(Waiting::NoFittingSpare { missing: [].into() });
        };
        let hour = policy.acting.hour(self.now);
        let (best, mode) = (self.best(record, from, |_, _| true), policy.acting.mode_in(&hour));
        if let Some(Preference { risk: Some(risk), node, .. }) = best.map(|it| it.preference)
            && mode != Mode::Shadow
        {
            last_resorts.insert(instance.name.clone(), LastResort { spare: node.clone(), risk });
        }
        match (best.map(|it| (it.preference.node.clone(), it.gives_up)), mode) {
            (Some((spare, [])), Mode::Automatic | Mode::Approval) => Cover::Spare(spare),
            (Some((spare, gives_up)), Mode::Automatic | Mode::Approval) => {
                Cover::Lesser { spare, gives_up: gives_up.to_vec() }
            }
            (Some((spare, _)), Mode::Shadow) => {
                let shadow = Waiting::Shadow { node: from.node.name.clone(), spare };
                Cover::Uncovered(shadow.during(&hour))
            }
            (None, _) => {
                let most_relaxed =
                    self.relaxation_levels.get(&record.policy).and_then(|levels| levels.last());
                let spares = most_relaxed.map_or(&policy.spares, |level| &level.spares);
                let kexecs = self.state.kexecs(instance, policy);
                let missing = self.classes.misfits(&PlacementRequest { instance, spares, from, kexecs });
                Cover::Uncovered(Waiting::NoFittingSpare { missing })
            }
        }
    }

    /// Places the instances of a lost domain one after the other, sorted by name, as a leader would.
    /// Real failures come in any order, so an optimal matching would promise too much.
    fn place_all(
        &mut self,
        (kind, domain): Domain,
        instances: &[(&'a InstanceRecord, &'a NodeRecord)],
        coverage: &Coverage,
    ) -> Loss {
        let mut is_free = vec![true; self.candidates.len()];
        let mut loss = Loss::default();
        for (record, from) in instances {
            let name = &record.instance.name;
            let has_one = match coverage.instances.get(name) {
                Some(Cover::Spare(_) | Cover::Lesser { .. }) => true,
                Some(Cover::Moving(_) | Cover::Uncovered(_)) | None => false,
            };
            let is_left = |index: usize, spare: &NodeRecord| {
                is_free.get(index) == Some(&true)
                    && spare.node.domains.get(kind).is_none_or(|of_spare| of_spare != domain)
            };

            let best = if has_one { self.best(record, from, is_left) } else { None };
            loss.spares.insert(name.clone(), best.map(|it| it.preference.node.clone()));
            let Some(best) = best else { continue };

            if !best.gives_up.is_empty() {
                loss.gives_up.insert(name.clone(), best.gives_up.to_vec());
            }
            if let Some(is_free) = is_free.get_mut(best.index) {
                *is_free = false;
            }
        }
        loss
    }

    /// Chooses among the remaining spares. `is_left` gets the position and the record of a candidate.
    fn best(
        &mut self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        is_left: impl Fn(usize, &NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        let kexecs = self.state.kexecs(&record.instance, &self.state.policies.get(&record.policy)?.policy);
        let choices = self.relaxation_levels.get(&record.policy)?.iter().filter_map(
            |RelaxationLevel { gives_up, spares }| {
                let request = PlacementRequest { instance: &record.instance, spares, from, kexecs };
                self.best_by(&request, gives_up, &is_left)
            },
        );
        safest(choices, |it| it.preference.risk)
    }

    fn best_by(
        &mut self,
        request: &PlacementRequest<'a>,
        gives_up: &'a [Relaxation],
        is_left: &impl Fn(usize, &NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        let fitting = self.classes.fitting(request);
        let mut found: Option<BestSpare> = None;
        for &(index, spare) in fitting.iter().filter(|(index, spare)| is_left(*index, spare.record)) {
            // The rank comes first, because it costs less to find than a misfit.
            let preference = preference(request, spare);
            let is_better = found.is_none_or(|best| preference < best.preference);
            if !is_better || location_misfit(request, spare).is_some() {
                continue;
            }

            found = Some(BestSpare { index, preference, gives_up });
            // Candidates are sorted hot first, then by name, so no later one is better.
            if preference.is_best() {
                break;
            }
        }
        found
    }
}

/// Why no failover would start if the domain were lost. In a real loss, nodes fenced in the last ten minutes count too; they are ignored
/// here because they count only temporarily.
fn hold_reason(
    state: &ClusterState,
    domain: Domain,
    instances: &[(&InstanceRecord, &NodeRecord)],
    node_counts: &NodeCounts,
) -> Option<HoldReason> {
    let lost = node_counts.watched_in.get(&domain).map_or(&[][..], Vec::as_slice);
    let silent = u32::try_from(lost.len()).unwrap_or(u32::MAX);
    if is_mass_silence(silent, node_counts.watched) {
        return Some(HoldReason::Abstention { silent, watched: node_counts.watched });
    }

    let in_domain = silent + node_counts.failed_in.get(&domain).copied().unwrap_or(0);
    let mut in_cluster = node_counts.failed.clone();
    for record in lost {
        in_cluster.add(record);
    }

    instances.iter().find_map(|(record, _)| {
        let (policy, record) = state.policies.get_key_value(&record.policy)?;
        let brakes = &record.policy.brakes;
        let held = |key: &str, failed, max| {
            let key = format!("brakes.{key}");
            (failed > max).then(|| HoldReason::Brake { policy: policy.clone(), key, failed, max })
        };
        held("hold_above_failed_per_domain", in_domain, brakes.hold_above_failed_per_domain)
            .or_else(|| held("hold_above_failed", in_cluster.count(), brakes.hold_above_failed))
    })
}

impl<'a> NodeCounts<'a> {
    fn of(state: &'a ClusterState) -> Self {
        let mut node_counts = NodeCounts::default();
        for record in state.nodes.values().filter(|record| !state.may_be_silent(record)) {
            let is_failed = matches!(record.verdict, Verdict::Failed(_));
            let (watched, failed) = match record.state {
                NodeState::Active { .. } => (!is_failed, is_failed),
                NodeState::Spare => (!is_failed && record.verdict != Verdict::Unknown, is_failed),
                NodeState::Fencing { .. } => (false, true),
                NodeState::Reserved { .. } => (false, is_failed),
                NodeState::Quarantined { .. } | NodeState::Cleaning { .. } => (false, false),
            };
            node_counts.watched += u32::from(watched);
            if failed {
                node_counts.failed.add(record);
            }
            for (kind, name) in &record.node.domains {
                if watched {
                    node_counts.watched_in.entry((kind, name)).or_default().push(record);
                }
                *node_counts.failed_in.entry((kind, name)).or_default() += u32::from(failed);
            }
        }
        node_counts
    }
}

#[cfg(test)]
pub(crate) mod tests;
