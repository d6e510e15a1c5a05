//! Probes the running spares as soon as an active node falls silent.
//!
//! A switch that fails takes a node and its spare away together, but one of them is missed first. Powering the node off would then help
//! nobody. These probes run beside those of the silent node, so they cost a failover no time.

use super::{Engine, Output, ProbeRequest};
use crate::state::pairs::may_stand_in;
use crate::state::{NodeRecord, NodeState};
use vocabulary::NodeId;

/// Maximum number of spares that one silent node has probed. If more than these fail with it, fencing is suspended anyway. Higher: the loss
/// of a rack causes more probes.
const SPARES_PROBED_MAX: usize = 4;

impl Engine {
    pub(super) fn probe_spares(&mut self, silent: &NodeId, outputs: &mut Vec<Output>) {
        let Some(from) = self.state.nodes.get(silent) else { return };
        let Some((_, policy)) = self.state.policy_of_node(silent) else { return };
        if !matches!(from.state, NodeState::Active { .. }) {
            return;
        }

        let reserved = self
            .state
            .plans_of_node(silent)
            .filter_map(|plan| self.state.nodes.get(plan.decision.other_node()?));
        let reserved = reserved.filter(|it| !it.may_take_instances());
        let free = self.state.possible_spares().filter(|it| may_stand_in(from, it));
        let others = reserved.chain(free).filter(|it| it.node.name != *silent);
        let is_running = |it: &&NodeRecord| self.observations.alive_epoch(&it.node.name).is_some();
        let spares = Vec::from_iter(others.filter(is_running).take(SPARES_PROBED_MAX));

        for spare in spares.into_iter().map(|record| &record.node) {
            self.observations.unconfirmed.insert(spare.name.clone());
            if !spare.probe.is_empty() {
                outputs.push(Output::Probe(ProbeRequest::urgent(spare, &policy.policy.detection)));
            }
        }
    }
}
