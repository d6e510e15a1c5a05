//! Per spare: which instances it covers, how many it fits, and why it does not fit the others.
//!
//! This is the inverse of the coverage, which lists a spare per instance. It uses the requirements and messages of `placement.rs`, and
//! reserves no spare.

use crate::engine::view::View;
use crate::policy::Spares;
use crate::query::coverage::{Cover, Coverage, FailedChecks, spares_for_order};
use crate::query::sharing::names_of;
use crate::rules::placement::{PlacementRequest, SpareCandidate, in_other_failover, location_misfit, misfit};
use crate::state::{ClusterState, InstanceRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Maximum number of reasons shown for one spare.
const REASONS_MAX: usize = 3;

/// What a spare is good for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpareUse {
    /// Instances that would move to this spare if their node were lost now.
    pub covers: Vec<InstanceId>,
    /// Number of instances that the spare fits.
    pub fits: u64,
    /// Why the spare does not fit the remaining instances; truncated if there are many reasons.
    pub misses: Vec<String>,
}

/// Instances with the same spare requirements, wherever they run.
struct RequirementGroup<'a> {
    instance: &'a Instance,
    spares: &'a Spares,
    members: Vec<&'a InstanceRecord>,
}

/// Computes the use of every spare. Costs a pass over all instances per spare.
pub fn spare_uses(state: &ClusterState, view: &View) -> BTreeMap<NodeId, SpareUse> {
    let candidates = FailedChecks::of(view).candidates(state, view);
    let mut covers: BTreeMap<NodeId, Vec<InstanceId>> = BTreeMap::new();
    for (instance, cover) in Coverage::of(state, view).instances {
        match cover {
            Cover::Spare(spare) | Cover::Lesser { spare, .. } => {
                covers.entry(spare).or_default().push(instance);
            }
            Cover::Moving(_) | Cover::Uncovered(_) => {}
        }
    }
    let groups = requirement_groups(state);
    let of_spare = |spare: &SpareCandidate| {
        let name = spare.record.node.name.clone();
        let covers = covers.get(&name).cloned().unwrap_or_default();
        (name, SpareUse { covers, ..fit(state, &groups, spare) })
    };
    candidates.iter().map(of_spare).collect()
}

/// What an operator should know before fencing the node: which instances that stops, if they are several, and which have nowhere to go.
pub fn fence_warning(state: &ClusterState, view: &View, node: &NodeId) -> Option<String> {
    let from = state.nodes.get(node).filter(|it| matches!(it.state, NodeState::Active { .. }))?;
    let residents = || state.residents(node);

    let running = Vec::from_iter(residents().filter(|it| !state.is_stopped(it)));
    let stops =
        (running.len() > 1).then(|| format!("this stops all instances on {node}: {}", names_of(running)));

    let can_resume = residents().all(|it| state.resumption_obstacle(it).is_none());
    let way_back = if can_resume { format!(", or until `hactl node release {node}`") } else { String::new() };

    // One that is being moved has its place. One that is stopped stays, and takes none from a neighbour.
    let has_place =
        |it: &InstanceRecord| from.is_shared() && state.plan_of_instance(&it.instance.name).is_some();
    let stays = |it: &InstanceRecord| from.is_shared() && state.is_stopped(it);
    let to_place = residents().filter(|it| !has_place(it) && !stays(it));

    let left_out = spares_for_order(state, view, from, to_place).into_iter().filter_map(|(record, spare)| {
        let (name, reason) = (&record.instance.name, spare.err()?.shortened());
        Some(format!("{name} has nowhere to go ({reason:#}); it stays down until that changes{way_back}"))
    });

    let warnings = Vec::from_iter(stops.into_iter().chain(left_out));
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

fn fit(state: &ClusterState, groups: &[RequirementGroup], spare: &SpareCandidate) -> SpareUse {
    let (mut fits, mut misses) = (0, BTreeSet::new());
    for group in groups {
        let mut of_others = group.members.iter().filter(|it| it.node != spare.record.node.name).peekable();
        if of_others.peek().is_none() {
            continue;
        }

        if let Some(reason) =
            misfit(group.instance, group.spares, spare).or_else(|| in_other_failover(spare, None))
        {
            misses.insert(reason);
            continue;
        }
        for record in of_others {
            let Some(from) = state.nodes.get(&record.node) else { continue };
            let request = PlacementRequest::new(&record.instance, group.spares, from, false);
            match location_misfit(&request, spare) {
                Some(reason) => drop(misses.insert(reason)),
                None => fits += 1,
            }
        }
    }
    SpareUse { covers: vec![], fits, misses: misses.into_iter().take(REASONS_MAX).collect() }
}

fn requirement_groups(state: &ClusterState) -> Vec<RequirementGroup<'_>> {
    let mut groups: Vec<RequirementGroup> = vec![];
    for record in state.instances.values() {
        let instance = &*record.instance;
        let Some(policy) = state.policies.get(&record.policy) else { continue };
        let spares = &policy.policy.spares;
        let same = |group: &&mut RequirementGroup| {
            group.instance.needs_the_same_as(instance) && group.spares == spares
        };
        match groups.iter_mut().find(same) {
            Some(group) => group.members.push(record),
            None => groups.push(RequirementGroup { instance, spares, members: vec![record] }),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Documents, Proposal};
    use crate::query::coverage::tests::{PROVIDER, instance, node};

    #[test]
    fn a_spare_says_whom_it_covers_for_how_many_it_fits_and_what_it_lacks() {
        let nodes = [node("n1", "r1"), node("n2", "r1"), node("s1", "r1"), node("s2", "r2")].concat();
        let instances =
            [instance("web", "n1", ""), instance("db", "n2", "needs = { disk = \"fast\" }")].concat();
        let documents: Documents = toml::from_str(&[PROVIDER.to_owned(), nodes, instances].concat()).unwrap();
        let (mut state, mut index) = (ClusterState::default(), 0);
        let mut apply = |command| {
            index += 1;
            let proposal = Proposal { at: Wall(0), by: "test".into(), command };
            state.apply(LogIndex(index), &proposal).unwrap();
        };
        apply(Command::ApplyInventory(Box::new(documents)));
        apply(Command::Cordon { node: "s1".parse().unwrap(), on: true, reason: None });
        for record in state.nodes.values_mut().filter(|record| record.node.name.as_str().starts_with('n')) {
            record.verdict = crate::model::Verdict::Healthy;
        }
        let uses = spare_uses(&state, &View::default());
        let of = |name: &str| &uses[&name.parse::<NodeId>().unwrap()];
        let (web, cordoned) = ("web".parse().unwrap(), "cordoned".to_owned());
        assert_eq!(*of("s1"), SpareUse { covers: vec![], fits: 0, misses: vec![cordoned] });
        let misses = vec!["label disk=fast is missing".to_owned()];
        assert_eq!(*of("s2"), SpareUse { covers: vec![web], fits: 1, misses });
        assert_eq!(uses.len(), 2);
    }
}
