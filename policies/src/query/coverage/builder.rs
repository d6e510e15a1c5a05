//! Passes each instance through the gates and the placement of a failover: alone, and together with its failure domains.

use super::classes::RequirementClasses;
use super::hold::{Domain, NodeCounts, hold_reason};
use super::{Cover, Coverage, FailedChecks, Loss, presence};
use crate::engine::view::View;
use crate::model::{Verdict, Waiting};
use crate::planner::blocklist::blocked_nodes;
use crate::planner::quarantine::unisolated_and_running;
use crate::policy::Mode;
use crate::policy::relaxation::Relaxation;
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::preflight::failing_step::failing_step;
use crate::preflight::fence_readiness::FenceReadiness;
use crate::preflight::risk::{LastResort, safest};
use crate::rules::gates::{self, GateInput, Trigger};
use crate::rules::limits::FailureCounts;
use crate::rules::placement::{PlacementRequest, Preference, SpareCandidate, location_misfit, preference};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use std::collections::BTreeMap;
use vocabulary::{Check, InstanceId, NodeId, PolicyId, Wall};

impl Coverage {
    pub(super) fn compute(
        state: &ClusterState,
        view: &View,
        counts: &FailureCounts,
        abstention: Option<&Waiting>,
    ) -> Coverage {
        let troubles = &FailedChecks::of(view);
        let candidates = &troubles.candidates(state, view);
        let classes = RequirementClasses::new(state, candidates);

        let policies = state.policies.iter();
        let relaxation_levels = &policies
            .map(|(name, record)| (name.clone(), record.policy.spares.relaxation_levels()))
            .collect();

        let builder =
            CoverageBuilder { state, now: view.at, relaxation_levels, candidates, troubles, classes };
        builder.build(view.fence_faults(state), &blocked_failovers(state, view), counts, abstention)
    }
}

/// The nodes whose failover would wait for another node or a member.
fn blocked_failovers(state: &ClusterState, view: &View) -> BTreeMap<NodeId, Waiting> {
    let paused = unisolated_and_running(state, |node| presence(view, node)).filter_map(|(plan, old)| {
        let home = &state.instances.get(plan.decision.instance.as_ref()?)?.node;
        Some((home.clone(), Waiting::OldNodeOn { node: old.node.name.clone() }))
    });
    let unblocked = blocked_nodes(state).filter_map(|(instance, old)| {
        let reasons = &view.nodes.get(&old.node.name)?.waiting;
        let reason = reasons.iter().find(|it| matches!(it, Waiting::NotBlocklisted { .. }))?;
        Some((state.instances.get(instance)?.node.clone(), reason.clone()))
    });

    paused.chain(unblocked).chain(view.needed.clone()).collect()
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

impl<'a> CoverageBuilder<'a> {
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
