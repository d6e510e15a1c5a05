//! Raises the cluster level, and migrates the state.
//!
//! Members that run two different software releases apply one log and must reach the same state. So nothing enters the log that either
//! release could not read, and every change to a rule of `apply` is a [`LevelRule`] (`docs/upgrading.md`). The level is never lowered.

use crate::apply::events::Events;
use crate::apply::policy_versions::POLICIES_MAX;
use crate::event::EventKind;
use crate::model::Plan;
use crate::policy::Policy;
use crate::state::orders::ORDER_WAIT_MAX;
use crate::state::{ClusterState, NodeRecord, NodeState, Order, PolicyRecord};
use vocabulary::{InstanceId, Level, LevelRule, LogIndex, NodeId, Wall};

impl ClusterState {
    /// Raises the cluster level. Adds the preset policy of level 2, unless operators have used its name.
    pub(super) fn raise(&mut self, events: &mut Events, level: Level) {
        if level <= self.level {
            return;
        }

        let has_room = !self.level.has(LevelRule::QuietPreset) && self.policies.len() < POLICIES_MAX;
        let preset =
            Policy::quiet().filter(|(name, _)| has_room && self.policy_even_if_deleted(name).is_none());
        if let Some((name, policy)) = preset {
            let order = Order::new(&"preset".into(), "cluster level 2", events.at);
            self.policies.insert(name, PolicyRecord { policy, version: LogIndex(0), order });
        }
        let reaches_level_3 = self.level < Level::SERVICES && level >= Level::SERVICES;
        let begins_copy_evidence =
            !self.level.has(LevelRule::CopyEvidence) && level.has(LevelRule::CopyEvidence);
        let begins_approval_terms =
            !self.level.has(LevelRule::ApprovalTerms) && level.has(LevelRule::ApprovalTerms);

        // The presets' files are the state before the first entry, so a change there would reach every existing cluster.
        let is_new = self.nodes.is_empty() && self.policies.values().all(|it| it.version == LogIndex(0));
        if is_new && level.has(LevelRule::MovingPresets) {
            self.policies.values_mut().for_each(|it| it.policy.services.moves = true);
        }

        self.level = level;
        self.revise_watch_lists(events.index);
        if reaches_level_3 {
            self.migrate_to_level_3(events);
        }
        if begins_copy_evidence {
            self.migrate_mirror_copies(events);
        }
        if begins_approval_terms {
            self.move_refusals_to_instances();
            self.add_terms_to_approvals(events);
        }

        let text = format!("cluster level raised to {level}: every member supports it");
        events.push(&[], EventKind::LevelRaised { level }, text);
    }

    /// Migrates state stored by earlier software releases, so that it keeps its meaning at cluster level 3.
    fn migrate_to_level_3(&mut self, events: &mut Events) {
        let until = Some(Wall(events.at.0.saturating_add(ORDER_WAIT_MAX.0)));
        self.keep_proofs_of_nodes_fenced_again();
        self.allow_unrecorded_join_codes(events.at);
        self.note_keys_known_so_far();

        let is_changed =
            |it: &&NodeRecord| it.maintenance.is_some() || it.fence_order.is_some() || it.proof().is_some();
        for node in Vec::from_iter(self.nodes.values().filter(is_changed).map(|it| it.node.name.clone())) {
            self.complete_proof(&node);
            self.move_pause_to_instance(&node);
            if let Some(order) = self.known_node_mut(&node).and_then(|it| it.fence_order.as_mut()) {
                order.until = until;
            }
        }

        let ordered = self.instances.to_reconcile().filter(|it| it.evacuate.is_some());
        for name in Vec::from_iter(ordered.map(|it| it.instance.name.clone())) {
            if let Some(evacuation) = self.known_instance_mut(&name).and_then(|it| it.evacuate.as_mut()) {
                evacuation.order.until = until;
            }
        }

        if self.unverified().is_some() {
            self.end_drills(events, "the cluster's records may be out of date");
        }
    }

    /// Lower levels record neither a restore of the cluster nor a maintenance in a mirror copy.
    fn migrate_mirror_copies(&mut self, events: &mut Events) {
        self.note_all_left_to_operator(events.at);
        if self.unverified().is_some() {
            self.forget_mirror_evidence(events);
        }
    }

    /// Before level 3, a later fence replaced the proof of an earlier fence. This merges the earlier proofs back in.
    fn complete_proof(&mut self, node: &NodeId) {
        let unisolated = self.fenced_by_power_alone(node);
        let earlier_proofs = Vec::from_iter(self.fences_since_used(node).filter_map(|it| it.proof.clone()));
        let Some(record) = self.known_node_mut(node) else { return };

        if let NodeState::Quarantined { proof, .. } | NodeState::Fencing { earlier: Some(proof), .. } =
            &mut record.state
        {
            if let Some(instance) = &unisolated {
                proof.note_nothing_isolated(instance);
            }
            for earlier in &earlier_proofs {
                proof.inherit(earlier);
            }
        }

        // Keep the earlier fence proof only if it requires the node to stay off. Any other proof may predate the node's release from
        // quarantine.
        if let NodeState::Fencing { earlier, .. } = &mut record.state {
            earlier.take_if(|proof| !proof.holds_only_while_off());
        }
    }

    /// A pause that a move has left on a fenced node is dropped.
    fn move_pause_to_instance(&mut self, node: &NodeId) {
        let Some(record) = self.known_node_mut(node) else { return };
        let pause = record.maintenance.take_if(|order| order.pause.is_some());
        let NodeState::Active { instance } = &record.state else { return };

        let instance = instance.clone();
        if let Some(record) = self.known_instance_mut(&instance) {
            record.pause = pause;
        }
    }

    /// Restores the fence proofs of nodes that are being fenced again. Earlier software releases drop these proofs.
    fn keep_proofs_of_nodes_fenced_again(&mut self) {
        let nodes = self.running().map(|plan| plan.decision.from.clone());
        for node in Vec::from_iter(nodes.filter(|node| self.any_resident(node).is_none())) {
            let last = self.fences_since_used(&node).find_map(|plan| plan.proof.clone());
            if let Some(NodeState::Fencing { earlier, .. }) =
                self.nodes.get_mut(&node).map(|it| &mut it.state)
            {
                *earlier = last;
            }
        }
    }

    /// The failovers that have fenced the node since it was last given an instance, newest first.
    fn fences_since_used<'a>(&'a self, node: &'a NodeId) -> impl Iterator<Item = &'a Plan> {
        let fenced = self.plans.values().rev().filter(|it| it.proof.is_some());
        fenced
            .take_while(move |it| it.decision.spare.as_ref() != Some(node))
            .filter(move |it| it.decision.from == *node)
    }

    /// The instance that a quarantined node had, if the node's fence isolated nothing and relied on the power-off alone.
    fn fenced_by_power_alone(&self, node: &NodeId) -> Option<InstanceId> {
        let proof = self.nodes.get(node)?.proof()?;
        let moved = self.fences_since_used(node).find_map(|plan| plan.decision.instance.clone());
        moved
            .or_else(|| Some(self.any_resident(node)?.instance.name.clone()))
            .filter(|_| proof.isolates_nothing())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_fence_agent_waits_until_all_members_know_it() {
        for (agent, level) in [("fence_eps", Level::PROOFS), ("fence_epsr2", Level::SERVICES)] {
            let device = format!("{{ agent = '{agent}', parameters = {{ ip = 'pdu', plug = '1' }} }}");
            let node =
                format!("[[node]]\nname = 'n1'\nfencing = [{{ driver = 'agent', devices = [{device}] }}]");
            assert_eq!(toml::from_str::<crate::Documents>(&node).unwrap().required_level(), level, "{agent}");
        }
    }
}
