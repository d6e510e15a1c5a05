//! Finds the nodes whose agents do not send heartbeats to every member, as after a change of the members.

use crate::query::problems::expects_agent;
use crate::{ClusterState, MemberId, NodeId, Observation, View};
use std::collections::BTreeMap;

/// For each member, returns the active nodes whose heartbeats reach another member but have never reached that member.
pub fn unseen_nodes<'a>(state: &'a ClusterState, view: &View) -> BTreeMap<MemberId, Vec<&'a NodeId>> {
    let mut unseen: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, seen) in view.nodes.iter().filter(|(_, it)| it.heartbeat_epoch().is_some()) {
        for (member, observation) in &seen.observations {
            if matches!(observation, Observation::Silent { never: true, .. })
                && let Some(record) = state.nodes.get(name).filter(|it| expects_agent(state, it))
            {
                unseen.entry(*member).or_default().push(&record.node.name);
            }
        }
    }
    unseen
}

/// Returns the live nodes whose heartbeats have not reached a majority of `voters`.
pub fn would_appear_dead<'a>(state: &'a ClusterState, view: &View, voters: &[MemberId]) -> Vec<&'a NodeId> {
    let mut never_seen: BTreeMap<&NodeId, usize> = BTreeMap::new();
    for (_, nodes) in unseen_nodes(state, view).into_iter().filter(|(id, _)| voters.contains(id)) {
        nodes.into_iter().for_each(|node| *never_seen.entry(node).or_default() += 1);
    }
    never_seen
        .into_iter()
        .filter(|(_, never_seen)| never_seen * 2 >= voters.len())
        .map(|(node, _)| node)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::tests::{cluster, name};
    use crate::{Epoch, Millis, ProbeResult};

    #[test]
    fn the_last_members_that_hear_a_node_are_needed() {
        let (state, mut view, n1) = (cluster(), View::default(), name::<NodeId>("n1"));
        let alive = Observation::Alive { epoch: Epoch(1), write_stale: None, few_paths: None };
        let never = Observation::Silent { lasting: Millis(9000), never: true, probe: ProbeResult::Replied };
        let observations = [(1, &alive), (2, &alive), (4, &never), (5, &never)];
        view.nodes.entry(n1.clone()).or_default().observations =
            observations.map(|(id, it)| (MemberId(id), it.clone())).into();
        assert!(would_appear_dead(&state, &view, &[1, 2, 4].map(MemberId)).is_empty());
        assert_eq!(would_appear_dead(&state, &view, &[1, 4, 5].map(MemberId)), [&n1]);
    }
}
