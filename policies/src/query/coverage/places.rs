//! Gives instances their spares one after the other, as the planner would, so that no two are promised the same place.

use super::classes::RequirementClasses;
use crate::model::Waiting;
use crate::policy::relaxation::Relaxation;
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::preflight::risk::safest;
use crate::query::sharing::{SharingOptions, names_of};
use crate::rules::placement::{PlacementRequest, Preference, SpareCandidate, location_misfit, preference};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use std::cell::RefCell;
use std::collections::BTreeMap;
use vocabulary::PolicyId;

pub(super) type RelaxationLevels = BTreeMap<PolicyId, Vec<RelaxationLevel>>;

pub(super) fn relaxation_levels(state: &ClusterState) -> RelaxationLevels {
    let policies = state.policies.iter();
    policies.map(|(name, record)| (name.clone(), record.policy.spares.relaxation_levels())).collect()
}

/// The spares, and what has been promised on them in the failure that is being forecast.
pub(super) struct Places<'a> {
    state: &'a ClusterState,
    relaxation_levels: &'a RelaxationLevels,
    candidates: &'a [SpareCandidate<'a>],
    classes: RefCell<RequirementClasses<'a>>,
    sharing: SharingOptions<'a>,
    /// One for each candidate.
    promised: Vec<Promised<'a>>,
    /// The candidates that have any, so that forgetting costs no pass over all.
    used: Vec<usize>,
}

#[derive(Clone, Default)]
struct Promised<'a> {
    instances: Vec<&'a InstanceRecord>,
    /// They take all the room that the spare had left.
    is_full: bool,
    /// With a newer holder it would have more room.
    has_old_holder: bool,
}

/// The spare that the planner would choose.
#[derive(Clone, Copy)]
pub(super) struct BestSpare<'a> {
    /// Its position among the candidates.
    index: usize,
    pub(super) preference: Preference<'a>,
    pub(super) gives_up: &'a [Relaxation],
}

impl<'a> Places<'a> {
    pub(super) fn new(
        state: &'a ClusterState,
        relaxation_levels: &'a RelaxationLevels,
        candidates: &'a [SpareCandidate<'a>],
    ) -> Self {
        Places {
            state,
            relaxation_levels,
            candidates,
            classes: RefCell::new(RequirementClasses::new(state, candidates)),
            sharing: SharingOptions::of(state),
            promised: vec![Promised::default(); candidates.len()],
            used: vec![],
        }
    }

    /// Later choices find the instance on that spare.
    pub(super) fn promise(&mut self, record: &'a InstanceRecord, spare: BestSpare) {
        let candidate = self.candidates.get(spare.index);
        let Some((promised, candidate)) = self.promised.get_mut(spare.index).zip(candidate) else { return };

        promised.instances.push(record);
        promised.is_full = candidate.occupants + promised.instances.len() >= candidate.record.room();
        promised.has_old_holder = candidate.record.is_holder_too_old_to_share();
        self.used.push(spare.index);
    }

    /// Begins the forecast of another failure.
    pub(super) fn forget_promises(&mut self) {
        for index in self.used.drain(..) {
            if let Some(promised) = self.promised.get_mut(index) {
                promised.instances.clear();
                promised.is_full = false;
            }
        }
    }

    /// Like `best`, among all spares.
    ///
    /// # Errors
    /// What each spare lacks, even with all preferences given up.
    pub(super) fn choose(
        &self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
    ) -> Result<BestSpare<'a>, Waiting> {
        self.best(record, from, |_| true).ok_or_else(|| self.no_spare(record, from))
    }

    /// Chooses among the spares that survive the failure.
    pub(super) fn best(
        &self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        survives: impl Fn(&NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        self.best_if(record, from, from.is_down(), survives)
    }

    /// For an instance that is not covered, but would take a place all the same. Once its node is down, it tries even a doubtful spare.
    pub(super) fn promise_last_resort(
        &mut self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        survives: impl Fn(&NodeRecord) -> bool,
    ) {
        if let Some(spare) = self.best_if(record, from, true, survives) {
            self.promise(record, spare);
        }
    }

    fn best_if(
        &self,
        record: &'a InstanceRecord,
        from: &'a NodeRecord,
        is_node_down: bool,
        survives: impl Fn(&NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        let kexecs = self.state.kexecs(&record.instance, &self.state.policies.get(&record.policy)?.policy);
        let choices = self.relaxation_levels.get(&record.policy)?.iter().filter_map(
            |RelaxationLevel { gives_up, spares }| {
                let request =
                    PlacementRequest { instance: &record.instance, spares, from, kexecs, is_node_down };
                self.best_by(record, &request, gives_up, &survives)
            },
        );
        safest(choices, |it| it.preference.risk)
    }

    fn best_by(
        &self,
        record: &InstanceRecord,
        request: &PlacementRequest<'a>,
        gives_up: &'a [Relaxation],
        survives: &impl Fn(&NodeRecord) -> bool,
    ) -> Option<BestSpare<'a>> {
        let fitting = self.classes.borrow_mut().fitting(request);
        let mut found: Option<BestSpare> = None;

        for &(index, spare) in fitting.iter() {
            let Some(promised) = self.promised.get(index).filter(|it| !it.is_full) else { continue };
            if !survives(spare.record) || std::ptr::eq(spare.record, request.from) {
                continue;
            }

            // The rank comes first, because it costs less to find than a misfit.
            let preference = preference(request, spare).with_arrivals(promised.instances.len());
            let is_better = found.is_none_or(|best| preference < best.preference);
            if !is_better || location_misfit(request, spare).is_some() || promised.misfit(record).is_some() {
                continue;
            }

            found = Some(BestSpare { index, preference, gives_up });
            // A promise makes the spare fuller than its position among the candidates says.
            if preference.is_best() && promised.instances.is_empty() {
                break;
            }
        }
        found
    }

    fn no_spare(&self, record: &'a InstanceRecord, from: &'a NodeRecord) -> Waiting {
        let Some(policy) = self.state.policies.get(&record.policy).map(|it| &it.policy) else {
            return Waiting::NoFittingSpare { missing: [].into() };
        };
        let most_relaxed = self.relaxation_levels.get(&record.policy).and_then(|levels| levels.last());
        let spares = most_relaxed.map_or(&policy.spares, |level| &level.spares);
        let kexecs = self.state.kexecs(&record.instance, policy);

        let request = PlacementRequest::new(&record.instance, spares, from, kexecs);
        let taken = |index: usize| self.promised.get(index)?.misfit(record);
        let missing = self.classes.borrow_mut().misfits(&request, taken);

        match self.sharing.for_instance(record).and_then(|it| it.misfit()) {
            Some(unshared) => Waiting::NoFittingSpare {
                missing: [unshared].into_iter().chain(missing.iter().cloned()).collect(),
            },
            None => Waiting::NoFittingSpare { missing },
        }
    }
}

impl Promised<'_> {
    /// Why these instances leave no place for that one.
    fn misfit(&self, record: &InstanceRecord) -> Option<String> {
        let names = || names_of(self.instances.iter().copied());

        if let Some(conflict) = self.instances.iter().find_map(|other| record.sharing_conflict(other)) {
            return Some(format!("it would get {} first, and {conflict}", names()));
        }
        let remedy = if self.has_old_holder { " until its ha-agent is upgraded" } else { "" };
        self.is_full.then(|| format!("it would get {} first, and then be full{remedy}", names()))
    }
}
