//! Passes each instance through the gates and the placement of a failover: alone, and together with its failure domains.

mod forecast;

use super::classes::RequirementClasses;
use super::hold::{Domain, NodeCounts, hold_reason};
use super::{Cover, Coverage, FailedChecks, Loss, presence};
use crate::engine::view::View;
use crate::model::Waiting;
use crate::planner::blocklist::blocked_nodes;
use crate::planner::quarantine::unisolated_and_running;
use crate::policy::Policy;
use crate::policy::relaxation::Relaxation;
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::preflight::fence_readiness::FenceReadiness;
use crate::preflight::risk::{LastResort, safest};
use crate::rules::limits::FailureCounts;
use crate::rules::placement::{PlacementRequest, Preference, SpareCandidate, location_misfit, preference};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use forecast::forecast;
use std::cell::RefCell;
use std::collections::BTreeMap;
use vocabulary::{NodeId, PolicyId};

impl Coverage {
    pub(super) fn compute(
        state: &ClusterState,
        view: &View,
        counts: &FailureCounts,
        abstention: Option<&Waiting>,
    ) -> Coverage {
        let troubles = &FailedChecks::of(view);
        let candidates = &troubles.candidates(state, view);
        let classes = RefCell::new(RequirementClasses::new(state, candidates));

        let policies = state.policies.iter();
        let relaxation_levels = &policies
            .map(|(name, record)| (name.clone(), record.policy.spares.relaxation_levels()))
            .collect();

        let builder = CoverageBuilder {
            state,
            view,
            counts,
            abstention,
            fences: view.fence_faults(state),
            paused: paused_failovers(state, view),
            troubles,
            relaxation_levels,
            candidates,
            classes,
        };
        builder.build()
    }
}

/// The nodes whose failover would pause, because an earlier node of their instance may still write.
fn paused_failovers(state: &ClusterState, view: &View) -> BTreeMap<NodeId, Waiting> {
    let paused = unisolated_and_running(state, |node| presence(view, node)).filter_map(|(plan, old)| {
        let home = &state.instances.get(plan.decision.instance.as_ref()?)?.node;
        Some((home.clone(), Waiting::OldNodeOn { node: old.node.name.clone() }))
    });
    let unblocked = blocked_nodes(state).filter_map(|(instance, old)| {
        let reasons = &view.nodes.get(&old.node.name)?.waiting;
        let reason = reasons.iter().find(|it| matches!(it, Waiting::NotBlocklisted { .. }))?;
        Some((state.instances.get(instance)?.node.clone(), reason.clone()))
    });

    paused.chain(unblocked).collect()
}

struct CoverageBuilder<'a> {
    state: &'a ClusterState,
    view: &'a View,
    counts: &'a FailureCounts<'a>,
    /// Set if the members would abstain after one more failure.
    abstention: Option<&'a Waiting>,
    fences: BTreeMap<NodeId, FenceReadiness>,
    paused: BTreeMap<NodeId, Waiting>,
    troubles: &'a FailedChecks<'a>,
    relaxation_levels: &'a BTreeMap<PolicyId, Vec<RelaxationLevel>>,
    candidates: &'a [SpareCandidate<'a>],
    classes: RefCell<RequirementClasses<'a>>,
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
    fn build(self) -> Coverage {
        let troubles = self.troubles.0.values().copied().cloned().collect();
        let mut coverage = Coverage { troubles, ..Coverage::default() };

        let mut domains: BTreeMap<Domain, Vec<(&'a InstanceRecord, &'a NodeRecord)>> = BTreeMap::new();
        for record in self.state.instances.values() {
            let name = &record.instance.name;
            let Some(from) = self.state.nodes.get(&record.node) else { continue };
            if self.state.has_unconfirmed_stop(record) {
                coverage.unconfirmed_stops.insert(name.clone());
                continue;
            }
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
            self.add_cover(record, from, &mut coverage);
        }

        let node_counts = NodeCounts::of(self.state);
        for (domain, instances) in domains {
            let held = hold_reason(self.state, domain, &instances, &node_counts);
            let loss = Loss { held, ..self.place_all(domain, &instances, &coverage) };
            coverage.losses.insert(format!("{}/{}", domain.0, domain.1), loss);
        }
        Coverage { fences: self.fences, ..coverage }
    }

    fn add_cover(&self, record: &'a InstanceRecord, from: &'a NodeRecord, coverage: &mut Coverage) {
        let name = &record.instance.name;
        let cover = match forecast(self, record, from) {
            Err(reason) => Cover::Uncovered(reason),
            Ok(BestSpare { preference, gives_up, .. }) => {
                let spare = preference.node.clone();
                if let Some(risk) = preference.risk {
                    coverage.last_resorts.insert(name.clone(), LastResort { spare: spare.clone(), risk });
                }

                match gives_up {
                    [] => Cover::Spare(spare),
                    _ => Cover::Lesser { spare, gives_up: gives_up.to_vec() },
                }
            }
        };
        coverage.instances.insert(name.clone(), cover);
    }

    /// What each spare lacks, even with all preferences given up.
    fn no_spare(&self, record: &'a InstanceRecord, from: &'a NodeRecord, policy: &'a Policy) -> Waiting {
        let most_relaxed = self.relaxation_levels.get(&record.policy).and_then(|levels| levels.last());
        let spares = most_relaxed.map_or(&policy.spares, |level| &level.spares);
        let kexecs = self.state.kexecs(&record.instance, policy);

        let request = PlacementRequest { instance: &record.instance, spares, from, kexecs };
        Waiting::NoFittingSpare { missing: self.classes.borrow_mut().misfits(&request) }
    }

    /// Places the instances of a lost domain one after the other, sorted by name, as a leader would.
    /// Real failures come in any order, so an optimal matching would promise too much.
    fn place_all(
        &self,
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
        &self,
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
        &self,
        request: &PlacementRequest<'a>,
        gives_up: &'a [Relaxation],
        is_left: &impl Fn(usize, &NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        let fitting = self.classes.borrow_mut().fitting(request);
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
