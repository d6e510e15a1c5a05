//! What the leader commits when a node's mirrored disk may be written without its guard.

use super::*;
use crate::rules::absent_guard::{UnguardedWrites, unguarded_writes};

impl Engine {
    /// The step that withdraws the trust in the node's mirror copy, if one is due.
    pub(super) fn guard_step(&self, host: &NodeRecord, now: Now) -> Option<Step> {
        self.unguarded_step(&host.node.name, now.mono).or_else(|| self.guard_absent_step(host, now))
    }

    /// The step that voids the node's mirror copy, if the members hear heartbeats that are not its guard's.
    fn unguarded_step(&self, node: &NodeId, now: Mono) -> Option<Step> {
        let epochs = self.leader_state.fresh_observations(node, now).filter_map(|observation| {
            if let Observation::Alive { epoch, .. } = observation { Some(*epoch) } else { None }
        });
        let version = self.state.unguarded_copy(node, epochs)?;
        Some(Step::Unguarded { node: node.clone(), version })
    }

    /// The step that makes the node's mirror copy wait for a comparison, if a system that sends no heartbeats may be using its disk.
    fn guard_absent_step(&self, host: &NodeRecord, now: Now) -> Option<Step> {
        let writes = unguarded_writes(&self.state, &self.leader_state, &self.observations, host, now);
        (writes == UnguardedWrites::Suspected).then(|| Step::GuardAbsent { node: host.node.name.clone() })
    }
}
