//! Chooses the spares that test what fails on an instance's node. Depends only on its arguments.
//!
//! They are the spares that a failover would take. What a spare's holder process finds missing counts only against its rank, because the
//! outage itself may be the reason.

use crate::model::Plan;
use crate::policy::relaxation_levels::RelaxationLevel;
use crate::rules::placement::{
    PlacementRequest, Preference, SpareCandidate, domain_misfit, misfit, preference,
};
use crate::state::dependencies::TESTERS_MAX;
use crate::state::{ClusterState, InstanceRecord, pairs};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// The number of instances that each spare tests.
pub(crate) type TesterLoads = BTreeMap<NodeId, usize>;

pub(crate) struct TesterRequest<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) record: &'a InstanceRecord,
    /// The spares that test for it now.
    pub(crate) current: &'a BTreeSet<NodeId>,
    pub(crate) loads: &'a TesterLoads,
    pub(crate) is_seen: &'a dyn Fn(&NodeId) -> bool,
    pub(crate) now: Wall,
}

/// Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TesterRank<'a> {
    /// The instance has just left the spare, which may still have its fault.
    was_left: bool,
    has_lacks: bool,
    /// How many of the policy's preferences the spare does not meet.
    relaxations: usize,
    /// A change of testers loses their results.
    is_new: bool,
    preference: Preference<'a>,
}

pub(crate) fn choose_testers(request: &TesterRequest, candidates: &[SpareCandidate]) -> BTreeSet<NodeId> {
    let mut ranks = ranks(request, candidates);
    ranks.sort_unstable();

    let mut testers = BTreeSet::new();
    for spare in reserved_spare(request).into_iter().chain(ranks.iter().map(|it| it.preference.node)) {
        // Half of each spare's room is kept for instances that have no tester at all.
        let load_max = if testers.is_empty() { DEPENDENCY_TESTS_MAX } else { DEPENDENCY_TESTS_MAX / 2 };
        let has_room = request.loads.get(spare).is_none_or(|load| *load < load_max);

        if testers.len() < TESTERS_MAX && (has_room || request.current.contains(spare)) {
            testers.insert(spare.clone());
        }
    }
    testers
}

/// The spare that is about to get the instance. Its result decides whether a stop that hangs may end in a fence.
fn reserved_spare<'a>(request: &TesterRequest<'a>) -> Option<&'a NodeId> {
    let Plan { phase, decision, .. } = request.state.plan_of_instance(&request.record.instance.name)?;
    let spare = request.state.nodes.get(decision.spare.as_ref()?)?;

    let is_ready = spare.can_test() && (request.is_seen)(&spare.node.name);
    (is_ready && phase.is_before_proof() && !decision.is_in_place()).then_some(&spare.node.name)
}

fn ranks<'a>(request: &TesterRequest, candidates: &[SpareCandidate<'a>]) -> Vec<TesterRank<'a>> {
    let TesterRequest { state, record, current, now, .. } = *request;
    let (Some(from), Some(policy)) = (state.nodes.get(&record.node), state.policies.get(&record.policy))
    else {
        return vec![];
    };
    let (instance, levels) = (&*record.instance, policy.policy.spares.relaxation_levels());
    let placement = PlacementRequest::new(instance, &policy.policy.spares, from, false);

    let mut left =
        state.plan_of_instance(&instance.name).map(|plan| state.given_back(plan)).unwrap_or_default();
    left.extend(record.recent_departures(now).map(|(node, _)| node.clone()));

    let rank = |spare: &SpareCandidate<'a>| {
        let fits = |RelaxationLevel { spares, .. }: &RelaxationLevel| {
            misfit(instance, spares, spare).is_none()
                && pairs::misfit(from, spare.record).is_none()
                && domain_misfit(&PlacementRequest { spares, ..placement }, spare).is_none()
        };
        let name = &spare.record.node.name;

        Some(TesterRank {
            relaxations: levels.iter().position(fits)?,
            was_left: left.contains(name),
            has_lacks: spare.lacks(instance).is_some(),
            is_new: !current.contains(name),
            preference: preference(&placement, spare),
        })
    };
    let can_test = |it: &&SpareCandidate<'a>| {
        it.presence.is_seen
            && it.record.is_spare_for(record)
            && it.record.can_test()
            && it.record.is_trusted_with(record)
    };
    candidates.iter().filter(can_test).filter_map(rank).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, describe, site};
    use crate::model::{Command, Step};
    use crate::rules::leader_state::Presence;
    use crate::rules::placement::{UNSEEN, candidates};

    /// The spares `s1` to `s5` run, and the first `lacking` of them cannot reach the volume of `db`.
    fn with_spares(lacking: usize) -> ClusterState {
        let lead = |step| Command::Lead { leader: LeaderEpoch(0), step };
        let mut state = site(SITE).unwrap();
        apply(&mut state, lead(Step::Raise { level: Level::INSPECTIONS })).unwrap();

        for n in 1..=5 {
            let bmc = format!("{{ driver = 'ipmi', address = 'b{n}', user = 'u', password = 'p' }}");
            apply(&mut state, describe(&format!("[[node]]\nname = 's{n}'\nfencing = [{bmc}]"))).unwrap();

            let lacks = Vec::from_iter((n <= lacking).then(|| "no route to the storage".to_owned()));
            let prepared = [("db".parse().unwrap(), SpareReadiness { lacks, warnings: vec![] })].into();
            let status =
                Box::new(HolderStatus { prepared, inspected: Some(LogIndex(0)), ..HolderStatus::default() });
            let (node, seen) = (format!("s{n}").parse().unwrap(), state.applied);
            apply(&mut state, lead(Step::Holder { node, seen, status, sender: None })).unwrap();
        }
        state
    }

    /// Each spare tests for `load` instances.
    fn chosen(state: &ClusterState, current: &[&str], load: usize) -> Vec<String> {
        let request = TesterRequest {
            state,
            record: state.instances.values().next().unwrap(),
            current: &current.iter().map(|it| it.parse().unwrap()).collect(),
            loads: &state.nodes.keys().map(|it| (it.clone(), load)).collect(),
            is_seen: &|_| true,
            now: Wall(0),
        };
        let candidates = candidates(state, |_| Presence { is_seen: true, ..UNSEEN }, &|_| None, Wall(0));
        choose_testers(&request, &candidates).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_spare_that_lacks_something_is_asked_last_but_is_asked() {
        assert_eq!(chosen(&with_spares(1), &[], 0), ["s2", "s3", "s4"]);
        assert_eq!(chosen(&with_spares(4), &["s1", "s2", "s3"], 0), ["s1", "s2", "s5"]);
        assert_eq!(chosen(&with_spares(5), &["s4", "s5"], 0), ["s1", "s4", "s5"]);
    }

    #[test]
    fn busy_spares_keep_their_tests_and_share_the_room_that_is_left() {
        let state = with_spares(0);
        assert_eq!(chosen(&state, &[], DEPENDENCY_TESTS_MAX / 2), ["s1"]);
        assert_eq!(chosen(&state, &[], DEPENDENCY_TESTS_MAX), [""; 0]);
        assert_eq!(chosen(&state, &["s2", "s3"], DEPENDENCY_TESTS_MAX), ["s2", "s3"]);
    }
}
