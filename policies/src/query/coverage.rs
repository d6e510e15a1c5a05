//! Forecasts which spare would take over each instance, and which failure domains could be lost.
//!
//! Without a forecast, an unsuitable spare is discovered only when it is needed. This module runs the same checks as a failover and
//! gives the same reasons. It reserves and guarantees nothing: the result can change at any time.

mod builder;
mod classes;
mod hold;
mod places;

pub use hold::HoldReason;

use crate::engine::view::{NodeView, View};
use crate::model::{Intent, Verdict, Waiting};
use crate::policy::relaxation::Relaxation;
use crate::preflight::fence_readiness::{FenceReadiness, start_blocker};
use crate::preflight::power_need::{PowerNeed, power_needs};
use crate::preflight::readiness::CheckResult;
use crate::preflight::risk::{LastResort, Risk};
use crate::rules::leader_state::{BRAKE_WINDOW, LastPower, Presence};
use crate::rules::limits::FailureCounts;
use crate::rules::placement::{PlacementRequest, SpareCandidate, candidates, choose, choose_named};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use places::{Places, relaxation_levels};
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
    /// The services whose node a watchdog can fence. Each stops if its node has no majority of the members for the time of the lease.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leases: BTreeMap<InstanceId, LeaseTimes>,
    /// What the spare of each covered instance cannot test of the way from the clients to the service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub untested: BTreeMap<InstanceId, Vec<String>>,
    /// For each service that is covered: the faults for which it would not move now. It would still fail over if its node died.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub move_limits: BTreeMap<InstanceId, Vec<String>>,
    /// For each service that is covered: when its spare and the other spares last ran it. `None`: no run is on record.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, BTreeMap<String, Option<u64>>>)]
    pub last_ran: BTreeMap<InstanceId, BTreeMap<NodeId, Option<Wall>>>,
    /// Instances whose spare would be powered on, but not configured to run the instance.
    #[serde(rename = "untold", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub power_on_only: BTreeSet<InstanceId>,
    /// Instances that are stopped on purpose. They need no spare, and appear in no other field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<InstanceId>,
    /// Instances that were ordered to stop, and may still run. They would not fail over, and appear in no other field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed_stops: BTreeSet<InstanceId>,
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
        coverage.add_evidence(state, view.at);
        coverage
    }

    /// Adds what is known of each spare beyond the fact that it fits.
    fn add_evidence(&mut self, state: &ClusterState, now: Wall) {
        for (name, cover) in &self.instances {
            let (Cover::Spare(spare) | Cover::Lesser { spare, .. }) = cover else { continue };
            let Some((spare, record)) = state.nodes.get(spare).zip(state.instances.get(name)) else {
                continue;
            };

            let untested = state.untested_from(spare, &record.instance);
            if !untested.is_empty() {
                self.untested.insert(name.clone(), untested);
            }

            let limits = state.move_limits(record, &spare.node.name, now);
            if !limits.is_empty() {
                self.move_limits.insert(name.clone(), limits);
            }

            if record.instance.is_held() && state.level.has(LevelRule::RunHistory) {
                let is_spare = |node: &NodeId| {
                    *node != record.node && state.nodes.get(node).is_some_and(NodeRecord::may_take_instances)
                };
                let ran = record.runs.last_ran.iter().filter(|(node, _)| is_spare(node));

                let mut last_ran = BTreeMap::from([(spare.node.name.clone(), None)]);
                last_ran.extend(ran.map(|(node, at)| (node.clone(), Some(*at))));
                self.last_ran.insert(name.clone(), last_ran);
            }
        }
    }

    /// Like `of`, but leaves `needs_power_off`, `leases`, `untested`, `move_limits` and `last_ran` empty. They are expensive, and no problem or metric depends on them.
    pub fn without_power_needs(state: &ClusterState, view: &View) -> Coverage {
        let mut coverage = Coverage::without_delays(state, view);
        coverage.uncover_delayed(state, view);
        coverage
    }

    fn without_delays(state: &ClusterState, view: &View) -> Coverage {
        Coverage::compute(state, view, &failure_counts(state, view), view.would_abstain.as_ref())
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
            if let Some(times) = state.nodes.get(&record.node).and_then(|it| state.watchdog_times(it)) {
                self.leases.insert(name.clone(), times);
            }
        }
    }

    /// An instance whose failover would have to wait is not covered meanwhile. The domains' losses ignore such short waits.
    fn uncover_delayed(&mut self, state: &ClusterState, view: &View) {
        for (name, cover) in &mut self.instances {
            let (Cover::Spare(spare) | Cover::Lesser { spare, .. }) = &*cover else { continue };
            let delay =
                state.instances.get(name).and_then(|record| view.delays.of_failover(state, record, spare));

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
        let request = PlacementRequest::new(instance, &policy.spares, from, state.kexecs(instance, policy));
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

/// The spare of each of these residents of `from` if an operator ordered them all off the node, in the planner's sequence.
///
/// The coverage cannot say this. It names only the first obstacle, which may be one that an order passes, such as a maintenance.
pub(super) fn spares_for_order<'a>(
    state: &'a ClusterState,
    view: &View,
    from: &'a NodeRecord,
    residents: impl Iterator<Item = &'a InstanceRecord>,
) -> Vec<(&'a InstanceRecord, Result<NodeId, Waiting>)> {
    let candidates = FailedChecks::of(view).candidates(state, view);
    let relaxation_levels = relaxation_levels(state);
    let mut places = Places::new(state, &relaxation_levels, &candidates);

    let mut residents = Vec::from_iter(residents);
    residents.sort_by_key(|record| record.placement_order());

    let mut spares = vec![];
    for record in residents {
        let spare = state.rollback(record).and_then(|_| places.choose(record, from));
        if let Ok(spare) = spare {
            places.promise(record, spare);
        }
        spares.push((record, spare.map(|it| it.preference.node.clone())));
    }
    spares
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

/// What the limits on fencing count, as far as a view shows it.
pub(super) fn failure_counts<'a>(state: &'a ClusterState, view: &View) -> FailureCounts<'a> {
    let is_recent = |intent: &Intent| view.at.since(intent.at) < BRAKE_WINDOW;
    let has_shut_down = |node: &NodeId| {
        let is_down_report = |observation| matches!(observation, &vocabulary::Observation::ReportedDown(_));
        let record = state.nodes.get(node).filter(|it| it.verdict == Verdict::Degraded);
        let has_sent_notice = record.is_some_and(|it| it.evidence.members.values().any(is_down_report));
        let lives_on = || view.nodes.get(node).is_some_and(|it| it.waiting.contains(&Waiting::HolderHeard));
        has_sent_notice && !lives_on()
    };

    // Any other silent node gets a verdict within moments.
    let stays_silent = |node: &NodeId| has_shut_down(node) || view.delays.degraded_and_silent.contains(node);
    let mut counts = FailureCounts::among(state.nodes.values(), state, &is_recent, &stays_silent);
    counts.settles = view.delays.hold_settles;
    counts
}

#[cfg(test)]
pub(crate) mod tests;
