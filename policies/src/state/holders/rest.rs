//! Which holder processes may rest, that is, send hellos instead of polls, and for how long.

use crate::state::{ClusterState, NodeRecord};
use crate::util::schedule::spread;
use vocabulary::{HolderReport, Millis, NodeId, REST_MIN};

/// The mean rest grows by this much for each holder, so that a member gets about 50 polls a second at any size.
const REST_PER_HOLDER: Millis = Millis(20);
/// The longest mean rest of a spare. Higher: one that can no longer fetch an order counts as available for longer.
const SPARE_REST_MAX: Millis = Millis::secs(40);

impl ClusterState {
    /// The report that a hello of the node's holder process stands for. `None` if the holder must poll: a failover is about to give it
    /// orders, or the same report would change the state.
    pub fn report_at_rest(&self, node: &NodeId) -> Option<HolderReport> {
        if self.plan_of_node(node).is_some() {
            return None;
        }

        // A binding exists from cluster level 4 on, so every member understands hellos.
        let holder = self.nodes.get(node)?.holder.as_ref()?;
        let identity = &holder.binding.as_ref()?.identity;
        let report = HolderReport {
            boot: identity.boot,
            machine: identity.machine.clone(),
            sequence: 0,
            seen: self.applied,
            status: holder.status.clone(),
        };
        (!self.is_holder_report_new(node, &report)).then_some(report)
    }

    /// After this long, a resting holder polls every member once, which tests the way that its orders take.
    pub fn rest_length(&self, node: &NodeId, resting_holders: usize) -> Millis {
        let mean = Millis((resting_holders as u64 + 1) * REST_PER_HOLDER.0);
        let mean = if self.may_need_holder_soon(node) { mean.min(SPARE_REST_MAX) } else { mean };
        spread(node.as_str(), mean).max(REST_MIN)
    }

    /// True if the node is a spare, or takes part in a failover. Its holder process is served before the others.
    pub fn may_need_holder_soon(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(NodeRecord::may_take_instances) || self.plan_of_node(node).is_some()
    }
}
