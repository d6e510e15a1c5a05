//! Keeps the terms of the nodes' leases current, and notes which members refuse the lease of a node that is being fenced.

use super::*;

impl Engine {
    /// The steps for those of the changed nodes whose terms are not the wanted ones.
    pub(super) fn lease_updates(&mut self) -> Vec<Step> {
        let (state, voters) = (&self.state, &self.leader_state.voters);
        let mut steps = vec![];

        self.leases_to_check.retain(|node| {
            let Some(record) = state.nodes.get(node).filter(|it| !state.is_ending_lease(it)) else {
                return false;
            };

            let terms = state.wanted_lease_terms(record, voters);
            let differs = terms.as_ref() != record.lease.as_ref().and_then(|it| it.terms.as_ref());
            if differs {
                steps.push(Step::LeaseTerms { node: node.clone(), terms: terms.map(Box::new) });
            }
            differs
        });
        steps
    }

    pub(super) fn note_lease_refusals(&mut self, now: Mono) {
        let ends = self.state.running().filter_map(Plan::lease_end).filter(|it| it.end.is_none());
        let mut known = std::mem::take(&mut self.leader_state.lease_refusals);

        for token in ends.map(|it| it.token) {
            let leader_state = &self.leader_state;
            let refuses = |it: &&Report| it.applied >= token && !leader_state.unfit.contains(&it.member);
            let refusing = leader_state.fresh_reports(now).filter(refuses);

            let mut refusals = known.remove(&token).unwrap_or_default();
            refusals.note(refusing.map(|it| (it.member, it.written.boot)), now);
            self.leader_state.lease_refusals.insert(token, refusals);
        }
    }

    /// For a change that is in no node's record: of the voters, or of whether the cluster is armed.
    pub(in crate::engine) fn check_all_leases(&mut self) {
        let nodes = self.state.nodes.values().filter(|it| it.may_need_lease_terms());
        self.leases_to_check.extend(nodes.map(|it| it.node.name.clone()));
    }
}
