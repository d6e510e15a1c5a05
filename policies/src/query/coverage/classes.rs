//! Groups instances by what they require of a spare, so that the forecast checks each spare once for a whole group.

use crate::policy::Spares;
use crate::rules::placement::{
    MISFITS_MAX, PlacementRequest, SpareCandidate, in_other_failover, location_misfit, misfit,
};
use crate::state::ClusterState;
use crate::state::pairs::is_of_other_pair;
use std::rc::Rc;
use std::sync::Arc;
use vocabulary::{Instance, Network, NodeId};

/// Spares, each with what it lacks.
type Misfits = Arc<[(NodeId, String)]>;

/// Spares, each with its position among the candidates.
type Fitting<'a> = Rc<[(usize, &'a SpareCandidate<'a>)]>;

pub(super) struct RequirementClasses<'a> {
    candidates: &'a [SpareCandidate<'a>],
    /// A switch behind a fence agent carries only one VLAN. Without one, VLANs are no requirement, and the classes are far fewer.
    vlans_matter: bool,
    /// The last one used comes last, because instances with similar names usually have the same requirements.
    classes: Vec<RequirementClass<'a>>,
}

/// Instances with the same requirements.
#[derive(Clone)]
struct RequirementClass<'a> {
    /// The first of them.
    instance: &'a Instance,
    spares: &'a Spares,
    fitting: Fitting<'a>,
    /// The first [`MISFITS_MAX`] spares, if none of them fits wherever the instances run.
    misfits: Option<Misfits>,
}

impl<'a> RequirementClasses<'a> {
    pub(super) fn new(state: &ClusterState, candidates: &'a [SpareCandidate<'a>]) -> Self {
        let vlans_matter = state.providers.values().any(|it| it.kind.agent_switch().is_some());
        RequirementClasses { candidates, vlans_matter, classes: vec![] }
    }

    /// The spares that meet every requirement which does not depend on where the instance runs.
    pub(super) fn fitting(&mut self, request: &PlacementRequest<'a>) -> Fitting<'a> {
        self.class_of(request).fitting
    }

    /// What the planner would list if no spare fits. In an outage all instances of a class usually share one list.
    /// `taken` says why the instances that come first leave no place on the candidate at a position.
    pub(super) fn misfits(
        &mut self,
        request: &PlacementRequest<'a>,
        taken: impl Fn(usize) -> Option<String>,
    ) -> Misfits {
        let class = self.class_of(request);
        let is_listed = |spare: &SpareCandidate| {
            spare.record.node.name != request.from.node.name && !is_of_other_pair(request.from, spare.record)
        };

        if let Some(shared) = class.misfits
            && self.candidates.iter().take(MISFITS_MAX).all(is_listed)
        {
            return shared;
        }

        let with_reason = |(index, spare): (usize, &SpareCandidate)| {
            let reason = misfit(request.instance, request.spares, spare)
                .or_else(|| location_misfit(request, spare))
                .or_else(|| in_other_failover(spare, None))
                .or_else(|| taken(index))?;
            Some((spare.record.node.name.clone(), reason))
        };
        self.candidates
            .iter()
            .enumerate()
            .filter(|(_, spare)| is_listed(spare))
            .filter_map(with_reason)
            .take(MISFITS_MAX)
            .collect()
    }

    fn class_of(&mut self, request: &PlacementRequest<'a>) -> RequirementClass<'a> {
        let PlacementRequest { instance, spares, .. } = *request;
        let vlans = |instance: &'a Instance| instance.networks.iter().map(Network::vlans);
        let is_same = |class: &RequirementClass<'a>| {
            let vlans_differ = self.vlans_matter && vlans(class.instance).ne(vlans(instance));
            !vlans_differ && class.instance.needs_the_same_as(instance) && class.spares == spares
        };

        let class = match self.classes.iter().rposition(is_same) {
            Some(index) => self.classes.remove(index),
            None => self.new_class(instance, spares),
        };
        self.classes.push(class.clone());
        class
    }

    fn new_class(&self, instance: &'a Instance, spares: &'a Spares) -> RequirementClass<'a> {
        let fits = |(_, spare): &(usize, &SpareCandidate)| {
            misfit(instance, spares, spare).is_none() && in_other_failover(spare, None).is_none()
        };
        let with_reason =
            |spare: &SpareCandidate| Some((spare.record.node.name.clone(), misfit(instance, spares, spare)?));

        RequirementClass {
            instance,
            spares,
            fitting: self.candidates.iter().enumerate().filter(fits).collect(),
            misfits: self.candidates.iter().take(MISFITS_MAX).map(with_reason).collect(),
        }
    }
}
