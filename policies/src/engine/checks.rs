//! Starts the advance checks of providers and fence devices that are due.

mod health;
mod polls;

use super::*;

impl Engine {
    pub(super) fn check(&mut self, now: Mono, outputs: &mut Vec<Output>) {
        let due = self.leader_state.checks.due(now);
        for (provider, batch) in due.batches {
            let Ok(provider) = self.state.provider(&provider) else { continue };
            let expected = Vec::from_iter(batch.iter().map(|check| self.expected_users(check, &provider)));
            outputs.push(Output::CheckBatch { provider, checks: batch.into_iter().zip(expected).collect() });
        }

        for check in due.single {
            let Ok(provider) = self.state.provider(check.provider()) else { continue };
            let expected = self.expected_users(&check, &provider);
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

    pub(super) fn batch_checked(
        &mut self,
        provider: &ProviderId,
        results: Vec<(Check, Option<Finding>)>,
        now: Mono,
    ) {
        let mut findings = results.iter().filter_map(|(_, finding)| finding.as_ref()).peekable();
        if findings.peek().is_some() {
            let has_answered = findings.any(|it| !matches!(it, Finding::Inconclusive(_)));
            let contact = if has_answered { Contact::Answered } else { Contact::Failed };
            self.capability.targets.record(ReachTarget::Provider(provider.clone()), contact, now);
        }

        self.leader_state.checks.record_batch(provider, results, now);
    }

    /// The nodes that may use the object, if it is a volume.
    fn expected_users(&mut self, check: &Check, provider: &Provider) -> Initiators {
        let user = self.leader_state.checks.user_of(check).and_then(|name| self.state.instances.get(name));
        user.map(|user| self.spare_names.initiators(&self.state, user, provider)).unwrap_or_default()
    }
}
