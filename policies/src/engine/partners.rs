//! Asks the spare of a pair whether it is still there, as soon as the active server falls silent (`detect/partners.rs`).

use super::{Engine, Output, ProbeRequest};
use crate::detect::abstention::Liveness;
use crate::state::{NodeRecord, NodeState};

impl Engine {
    /// These probes run beside those of the silent node, so they cost a failover no time.
    pub(super) fn probe_partners(&self, silent: &NodeRecord, outputs: &mut Vec<Output>) {
        let node = &silent.node.name;
        let (Some(pair), Some((_, policy))) = (self.state.pair_of(node), self.state.policy_of_node(node))
        else {
            return;
        };
        if !matches!(silent.state, NodeState::Active { .. }) {
            return;
        }

        let rules = &policy.policy.detection;
        for spare in self.state.nodes.spares().map(|record| &record.node) {
            let is_heard = || self.liveness.get(&spare.name) == Some(Liveness::SpareAlive);
            if self.state.pair_of(&spare.name) != Some(pair) || spare.probe.is_empty() || !is_heard() {
                continue;
            }

            outputs.push(Output::Probe(ProbeRequest::urgent(spare, rules)));
        }
    }
}
