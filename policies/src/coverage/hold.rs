//! Finds the instances whose failover would be put on hold because of nodes that have already failed.
//!
//! A failed spare is never fenced, so it counts towards the hold until an operator acts. Nodes in a failover or in quarantine
//! are left out: they stop counting by themselves.

use super::{Cover, Coverage};
use crate::brake::hold_above;
use crate::plan::Verdict;
use crate::state::{ClusterState, NodeRecord, NodeState};
use crate::waiting::Waiting;
use std::collections::BTreeMap;
use vocabulary::first_of;

/// Failed nodes that a reason names; the rest is counted.
const NAMED_MAX: usize = 8;

/// Marks those instances as uncovered.
pub(super) fn uncover(coverage: &mut Coverage, state: &ClusterState) {
    let stays_failed = |record: &&NodeRecord| {
        matches!(
            (&record.state, &record.verdict),
            (NodeState::Spare | NodeState::Active { .. }, Verdict::Failed(_))
        ) && record.maintenance.is_none()
            && state.plan_of_node(&record.node.name).is_none()
    };
    let failed: Vec<&NodeRecord> = state.nodes.values().filter(stays_failed).collect();
    if failed.is_empty() {
        return;
    }
    let names = first_of(failed.iter().map(|record| record.node.name.to_string()), NAMED_MAX);
    let (mut all, mut domains) = (0, BTreeMap::new());
    for record in failed {
        count(record, &mut all, &mut domains);
    }
    let held = |name| {
        let instance = state.instances.get(name)?;
        // The planner gives the reason for a node that has failed.
        let from = state.nodes.get(&instance.node).filter(|it| !stays_failed(it))?;
        let (mut all, mut domains) = (all, domains.clone());
        count(from, &mut all, &mut domains);
        let brakes = &state.policies.get(&instance.policy)?.policy.brakes;
        let Err(Waiting::Hold { place, max, .. }) = hold_above(all, &domains, brakes, || None) else {
            return None;
        };
        Some(Waiting::WouldHold { place, max, failed: names.clone() })
    };
    for (name, cover) in &mut coverage.instances {
        if matches!(cover, Cover::Spare(_) | Cover::Lesser { .. })
            && let Some(why) = held(name)
        {
            *cover = Cover::Uncovered(why);
            coverage.last_resorts.remove(name);
        }
    }
}

fn count<'a>(record: &'a NodeRecord, all: &mut u32, domains: &mut BTreeMap<(&'a str, &'a str), u32>) {
    *all += 1;
    for (kind, name) in &record.node.domains {
        *domains.entry((kind, name)).or_default() += 1;
    }
}
