//! What tells two states apart. Log indexes, epochs and times grow for ever, so only their order counts, and of ended plans only the
//! commands that may still take effect.

use super::world::World;
use crate::cluster::node;
use policies::*;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

impl World {
    pub(super) fn identity(&self) -> u64 {
        let hasher = &mut DefaultHasher::new();
        (self.troubles_left, &self.evacuated, self.has_cut_power).hash(hasher);
        self.effects.iter().for_each(|it| it.action.to_string().hash(hasher));

        self.hash_nodes(hasher);
        self.hash_instances(hasher);
        self.hash_plans(hasher);
        hasher.finish()
    }

    fn hash_nodes(&self, hasher: &mut DefaultHasher) {
        let state = self.state();
        for (place, machine) in self.machines.iter().enumerate() {
            (discriminant(&machine.server.system), machine.is_unnoticed, machine.may_be_cut).hash(hasher);
            for (name, service) in &machine.services {
                (name, service.stage, service.epoch == state.instances[name].epoch).hash(hasher);
            }

            let record = &state.nodes[&node(place)];
            (discriminant(&record.state), record.verdict.to_string(), record.cordoned).hash(hasher);
            (record.fence_order.is_some(), record.leftovers.is_some(), record.has_silent_holder())
                .hash(hasher);
            for holding in record.holdings() {
                (&holding.instance, discriminant(&holding.state)).hash(hasher);
            }

            let open = record.operations.iter().map(|it| &it.intent).filter(|it| !it.is_final);
            open.for_each(|it| hash_intent(it, hasher));
        }
    }

    fn hash_instances(&self, hasher: &mut DefaultHasher) {
        let state = self.state();
        for record in state.instances.values() {
            let order = record.evacuate.as_ref().map(|it| it.shutdown.is_some());
            (&record.node, order, state.is_stopped(record), record.pause.is_some()).hash(hasher);
            (state.withheld(record).map(discriminant), Vec::from_iter(record.runs.failed_starts.keys()))
                .hash(hasher);
        }
    }

    fn hash_plans(&self, hasher: &mut DefaultHasher) {
        let state = self.state();
        for plan in state.running() {
            let Decision { instance, from, spare, cause, shutdown, .. } = &plan.decision;
            (instance, from, spare, discriminant(cause), shutdown.is_some(), discriminant(&plan.phase))
                .hash(hasher);
            plan.intents.iter().for_each(|it| hash_intent(it, hasher));

            // Another plan's power-off is a proof only if it is newer than this plan.
            let is_newer_off = |it: &&Intent| {
                it.token.0 > plan.id.0 && matches!(&it.action, Action::PowerOff { node, .. } if node == from)
            };
            let newer = state.plans.values().flat_map(|it| &it.intents).filter(is_newer_off);
            newer.map(Intent::is_done).max().hash(hasher);

            let reasons = self.engine.waiting().get(&Subject::Plan(plan.id));
            reasons.into_iter().flatten().for_each(|it| discriminant(it).hash(hasher));
        }

        let of_ended = state.plans.values().filter(|it| it.phase.is_over()).flat_map(|it| &it.intents);
        let open = of_ended.filter(|it| !it.is_final && engine_world::goes_to_bmc(&it.action));
        std::collections::BTreeSet::from_iter(open.map(|it| it.action.to_string())).hash(hasher);
    }
}

fn hash_intent(intent: &Intent, hasher: &mut DefaultHasher) {
    let outcome = intent.end.as_ref().map(|(outcome, _)| discriminant(outcome));
    (discriminant(&intent.action), outcome, intent.is_final).hash(hasher);
}
