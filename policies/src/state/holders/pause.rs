//! How often holders poll in a large cluster.
//!
//! A holder normally keeps a request open at every member, and so gets an order at once. Thousands of them would take a connection each and
//! most of a core. So in a large cluster the holder of an active node is answered at once and told to pause. It still reports each change at
//! once. Spares and the nodes of a failover never pause, so a failover is not delayed; a planned move stops the service when the pause ends.

use crate::state::{ClusterState, NodeState};
use crate::util::schedule::spread;
use vocabulary::{HOLDER_POLL, Millis, NodeId};

/// Up to this many nodes, no holder pauses. Half of the default `api.connections_max`, because a holder reports on a second connection.
const NODES_WITHOUT_PAUSE_MAX: usize = 250;
/// The mean pause grows by this much for each node, which keeps the leader at about 500 polls a second.
const PAUSE_PER_NODE: Millis = Millis(2);
/// The longest mean pause. Higher: a planned move begins later.
const MEAN_PAUSE_MAX: Millis = Millis::secs(20);

impl ClusterState {
    /// The pause of a holder that has nothing to do; `None` if it must keep a request open.
    pub fn holder_pause(&self, node: &NodeId) -> Option<Millis> {
        let mean = self.mean_holder_pause()?;
        let is_active = matches!(self.nodes.get(node)?.state, NodeState::Active { .. });
        (is_active && self.plan_of_node(node).is_none()).then(|| spread(node.as_str(), mean))
    }

    /// No holder takes longer than this to poll again, including the [`HOLDER_POLL`] that it gives an old leader to answer.
    pub(crate) fn holder_pause_max(&self) -> Millis {
        self.mean_holder_pause().map_or(Millis(0), |mean| Millis(mean.0 * 3 / 2 + HOLDER_POLL.0))
    }

    fn mean_holder_pause(&self) -> Option<Millis> {
        let nodes = self.nodes.len();
        (nodes > NODES_WITHOUT_PAUSE_MAX)
            .then(|| Millis(nodes as u64 * PAUSE_PER_NODE.0).clamp(HOLDER_POLL, MEAN_PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, describe, site};

    fn with_nodes(count: usize) -> ClusterState {
        let mut state = site(SITE).unwrap();
        let more: String = (state.nodes.len()..count).map(|n| format!("[[node]]\nname = 'x{n}'\n")).collect();
        apply(&mut state, describe(&more)).unwrap();
        state
    }

    fn pause(state: &ClusterState, node: &str) -> Option<Millis> {
        state.holder_pause(&node.parse().unwrap())
    }

    #[test]
    fn only_an_active_node_of_a_large_cluster_pauses() {
        assert_eq!(pause(&with_nodes(NODES_WITHOUT_PAUSE_MAX), "n1"), None);
        let state = with_nodes(5000);
        let active = pause(&state, "n1").unwrap();
        assert!((Millis::secs(5)..=state.holder_pause_max()).contains(&active), "{active}");
        assert_eq!(pause(&state, "n2"), None);
    }
}
