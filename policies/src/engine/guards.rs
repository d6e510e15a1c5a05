//! What the leader commits when a node's mirrored disk may be written without its guard.

use super::*;
use crate::policy::Mode;
use crate::rules::absent_guard::GuardEvidence;

impl Engine {
    /// The step that voids the node's mirror copy, if the members hear heartbeats that are not its guard's.
    pub(super) fn unguarded_step(&self, node: &NodeId, now: Mono) -> Option<Step> {
        let epochs = self.leader_state.fresh_observations(node, now).filter_map(|observation| {
            if let Observation::Alive { epoch, .. } = observation { Some(*epoch) } else { None }
        });
        let version = self.state.unguarded_copy(node, epochs)?;
        Some(Step::Unguarded { node: node.clone(), version })
    }

    /// The step that makes the node's mirror copy wait for a comparison, if a system that sends no heartbeats may be using its disk.
    pub(super) fn guard_absent_step(&self, home: &NodeRecord, Now { mono: now, wall }: Now) -> Option<Step> {
        let node = &home.node.name;
        self.state.instance_that_needs_guard(node)?;

        let policy = &self.state.policy_of_node(node)?.1.policy;
        let is_shadow = policy.acting.mode_in(&policy.acting.hour(wall)) == Mode::Shadow;
        let has_polled_bmc = is_polled(home) && !home.node.is_power_cached();

        let evidence = GuardEvidence {
            home,
            observations: self.leader_state.fresh_observations(node, now).collect(),
            unheard_for: self.observations.unheard_for(node, now),
            failed_for: self.leader_state.failed_for(node, now),
            polled_power: has_polled_bmc.then(|| self.leader_state.presence(node, now).power),
            is_protection_off: !self.state.armed.armed || is_shadow || self.state.may_be_silent(home),
        };
        evidence.may_run_without_guard(&policy.detection).then(|| Step::GuardAbsent { node: node.clone() })
    }
}
