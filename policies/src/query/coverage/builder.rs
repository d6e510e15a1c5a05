//! Passes each instance through the gates and the placement of a failover: together with the other instances of its node, and with
//! those of its failure domains.

mod forecast;

use super::hold::{Domain, NodeCounts, hold_reason};
use super::places::{BestSpare, Places, relaxation_levels};
use super::{Cover, Coverage, FailedChecks, Loss, presence};
use crate::engine::view::View;
use crate::model::{GateName, Waiting};
use crate::planner::blocklist::blocked_nodes;
use crate::planner::quarantine::unisolated_and_running;
use crate::preflight::fence_readiness::FenceReadiness;
use crate::preflight::risk::LastResort;
use crate::rules::limits::FailureCounts;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use forecast::forecast;
use std::collections::BTreeMap;
use vocabulary::{InstanceId, NodeId};

impl Coverage {
    pub(super) fn compute(
        state: &ClusterState,
        view: &View,
        counts: &FailureCounts,
        abstention: Option<&Waiting>,
    ) -> Coverage {
        let troubles = &FailedChecks::of(view);
        let candidates = &troubles.candidates(state, view);
        let relaxation_levels = &relaxation_levels(state);

        let builder = CoverageBuilder {
            state,
            view,
            counts,
            abstention,
            fences: view.fence_faults(state),
            paused: paused_failovers(state, view),
            troubles,
            places: Places::new(state, relaxation_levels, candidates),
        };
        builder.build()
    }
}

/// The instances whose failover would pause, because an earlier node of theirs may still write.
fn paused_failovers(state: &ClusterState, view: &View) -> BTreeMap<InstanceId, Waiting> {
    let paused = unisolated_and_running(state, |node| presence(view, node)).filter_map(|(plan, old)| {
        Some((plan.decision.instance.clone()?, Waiting::OldNodeOn { node: old.node.name.clone() }))
    });
    let unblocked = blocked_nodes(state).filter_map(|(instance, old)| {
        let reasons = &view.nodes.get(&old.node.name)?.waiting;
        let reason = reasons.iter().find(|it| matches!(it, Waiting::NotBlocklisted { .. }))?;
        Some((instance.clone(), reason.clone()))
    });

    paused.chain(unblocked).collect()
}

/// The failover of a dead node's instance begins although it may not finish, or although its spare is doubtful.
fn may_begin_despite(reason: &Waiting) -> bool {
    matches!(reason.properties().gate, Some(GateName::Finish | GateName::Spare))
}

struct CoverageBuilder<'a> {
    state: &'a ClusterState,
    view: &'a View,
    counts: &'a FailureCounts<'a>,
    /// Set if the members would abstain after one more failure.
    abstention: Option<&'a Waiting>,
    fences: BTreeMap<NodeId, FenceReadiness>,
    paused: BTreeMap<InstanceId, Waiting>,
    troubles: &'a FailedChecks<'a>,
    places: Places<'a>,
}

/// An instance with its node.
type Resident<'a> = (&'a InstanceRecord, &'a NodeRecord);

impl<'a> CoverageBuilder<'a> {
    fn build(mut self) -> Coverage {
        let troubles = self.troubles.0.values().copied().cloned().collect();
        let mut coverage = Coverage { troubles, ..Coverage::default() };

        let mut protected = self.protected_instances(&mut coverage);
        protected.sort_by_cached_key(|(record, _)| record.placement_order());

        // Grouping only the shared nodes saves a map of all nodes.
        let mut shared: BTreeMap<&NodeId, Vec<Resident>> = BTreeMap::new();
        let mut domains: BTreeMap<Domain, Vec<Resident>> = BTreeMap::new();
        for resident @ (_, from) in protected {
            for (kind, domain) in &from.node.domains {
                domains.entry((kind, domain)).or_default().push(resident);
            }

            if from.is_shared() {
                shared.entry(&from.node.name).or_default().push(resident);
            } else {
                self.add_covers(&[resident], &mut coverage);
            }
        }
        for residents in shared.values() {
            self.add_covers(residents, &mut coverage);
        }

        let node_counts = NodeCounts::of(self.state);
        for (domain, instances) in domains {
            let held = hold_reason(self.state, domain, &instances, &node_counts);
            let loss = Loss { held, ..self.place_all(domain, &instances, &coverage) };
            coverage.losses.insert(format!("{}/{}", domain.0, domain.1), loss);
        }
        Coverage { fences: self.fences, ..coverage }
    }

    /// The instances that need a spare. Enters the others in the coverage.
    fn protected_instances(&self, coverage: &mut Coverage) -> Vec<Resident<'a>> {
        let mut protected = Vec::with_capacity(self.state.instances.len());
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

            protected.push((record, from));
        }
        protected
    }

    /// Forecasts the loss of one node.
    fn add_covers(&mut self, residents: &[Resident<'a>], coverage: &mut Coverage) {
        self.places.forget_promises();
        if let Some((_, from)) = residents.first().filter(|(_, from)| from.is_shared()) {
            self.place_arrivals_again(from);
        }

        let mut residents = residents.iter().peekable();
        while let Some(&(record, from)) = residents.next() {
            let spare = forecast(self, record, from);

            match &spare {
                _ if residents.peek().is_none() => {}
                Ok(spare) => self.places.promise(record, *spare),
                Err(reason) if may_begin_despite(reason) => {
                    self.places.promise_last_resort(record, from, |_| true);
                }
                Err(_) => {}
            }
            coverage.add_cover(&record.instance.name, spare);
        }
    }

    /// The failovers that are still bringing an instance to the node would give it up, and take other places first.
    fn place_arrivals_again(&mut self, node: &'a NodeRecord) {
        let (state, name) = (self.state, &node.node.name);
        let arriving = state.plans_of_node(name).filter(|plan| plan.decision.other_node() == Some(name));

        for record in arriving.filter_map(|plan| state.moved_by(plan)) {
            self.places.promise_last_resort(record, node, |_| true);
        }
    }

    /// Places the instances of a lost domain one after the other, in the sequence in which a leader would.
    /// Real failures come in any order, so an optimal matching would promise too much.
    fn place_all(&mut self, (kind, domain): Domain, instances: &[Resident<'a>], coverage: &Coverage) -> Loss {
        self.places.forget_promises();
        let survives =
            |spare: &NodeRecord| spare.node.domains.get(kind).is_none_or(|of_spare| of_spare != domain);

        let mut loss = Loss::default();
        for (record, from) in instances {
            let name = &record.instance.name;
            let best = match coverage.instances.get(name) {
                Some(Cover::Spare(_) | Cover::Lesser { .. }) => self.places.best(record, from, survives),
                Some(Cover::Uncovered(reason)) if may_begin_despite(reason) => {
                    self.places.promise_last_resort(record, from, survives);
                    None
                }
                Some(Cover::Moving(_) | Cover::Uncovered(_)) | None => None,
            };

            loss.spares.insert(name.clone(), best.map(|it| it.preference.node.clone()));
            let Some(best) = best else { continue };

            if !best.gives_up.is_empty() {
                loss.gives_up.insert(name.clone(), best.gives_up.to_vec());
            }
            self.places.promise(record, best);
        }
        loss
    }
}

impl Coverage {
    fn add_cover(&mut self, name: &InstanceId, spare: Result<BestSpare, Waiting>) {
        let cover = match spare {
            Err(reason) => Cover::Uncovered(reason),
            Ok(BestSpare { preference, gives_up, .. }) => {
                let spare = preference.node.clone();
                if let Some(risk) = preference.risk {
                    self.last_resorts.insert(name.clone(), LastResort { spare: spare.clone(), risk });
                }

                match gives_up {
                    [] => Cover::Spare(spare),
                    _ => Cover::Lesser { spare, gives_up: gives_up.to_vec() },
                }
            }
        };
        self.instances.insert(name.clone(), cover);
    }
}
