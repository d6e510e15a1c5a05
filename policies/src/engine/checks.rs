//! Starts the advance checks of providers and fence devices that are due.

use super::*;

impl Engine {
    pub(super) fn check(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        for check in self.leader_state.checks.due(now) {
            let Ok(provider) = self.state.provider(check.provider()) else { continue };
            let user =
                self.leader_state.checks.user_of(&check).and_then(|name| self.state.instances.get(name));
            let expected = user.map(|user| self.state.initiators(user, &provider)).unwrap_or_default();
            let networks = match (&check, self.leader_state.checks.node_of(&check)) {
                (Check::Port(port), Some(node)) => self.state.networks_for(node, port),
                _ => vec![],
            };
            outputs.push(Output::Check { check, provider, expected, networks });
        }
        for (node, by_operator) in self.leader_state.fences.due(&self.state, now) {
            let levels = self.state.nodes.get(&node).map_or(vec![], |it| self.state.fence_levels(&it.node));
            outputs.push(Output::CheckFence { node, levels, by_operator });
        }
    }
}
