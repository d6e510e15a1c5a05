//! Cancels a failover that has taken no action yet (R6).

use crate::apply::events::{Events, about_plan};
use crate::apply::{enter, not_found};
use crate::event::EventKind;
use crate::model::{Actor, Phase, Rejected, Waiting};
use crate::state::*;
use vocabulary::*;

impl ClusterState {
    pub(in crate::apply) fn cancel(
        &mut self,
        events: &mut Events,
        by: &Actor,
        id: PlanId,
        reason: &str,
    ) -> Result<(), Rejected> {
        let plan = self.plans.get(&id).ok_or_else(|| not_found("failover", &id))?;
        match plan.phase {
            Phase::Reserved => {}
            Phase::Stopping | Phase::Fencing | Phase::Moving | Phase::Starting => {
                let fence = plan.intents.first().map_or(LogIndex(id.0), |intent| intent.token);
                return Err(Rejected::PointOfNoReturn { plan: id, fence });
            }
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => {
                return Err(Rejected::WrongPhase { plan: id, phase: plan.phase });
            }
        }
        let (from, instance) = (plan.decision.from.clone(), plan.decision.instance.clone());
        let moving = self.carried(plan).and_then(|record| record.evacuate.as_ref()).map(|it| &it.order);
        for given in moving.into_iter().chain(&self.node(&from)?.fence_order) {
            self.may_end(by, given)?;
        }
        let is_resumption = plan.decision.is_resumption();
        self.cancel_plan(events, id, format!("{by} cancelled failover {id}: {reason}"))?;
        if is_resumption {
            self.cancel_other_resumptions(events, &from)?;
        }

        // Mark the failover as called off; otherwise the same failover would begin again at once.
        let cancelled = Waiting::CalledOff { by: by.to_string(), reason: reason.to_owned() };
        self.set_withheld(&from, instance.as_ref(), Some(&cancelled));
        self.note_left_to_operator(&from, events.at);
        Ok(())
    }

    /// The failovers of one release reach their point of no return together.
    fn check_release_has_not_begun(&self, id: PlanId) -> Result<(), Rejected> {
        let Some(plan) = self.plans.get(&id).filter(|it| it.decision.is_resumption()) else { return Ok(()) };

        let others = self.plans_of_node(&plan.decision.from).filter(|it| it.decision.is_resumption());
        match others.flat_map(|it| &it.intents).next() {
            Some(first) => Err(Rejected::PointOfNoReturn { plan: id, fence: first.token }),
            None => Ok(()),
        }
    }

    /// A released node gets all its instances back, or none.
    fn cancel_other_resumptions(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        for id in
            Vec::from_iter(self.plans_leaving(node).filter(|it| it.decision.is_resumption()).map(|it| it.id))
        {
            self.cancel_plan(events, id, format!("failover {id} cancelled with the release of {node}"))?;
        }
        for name in self.resident_names(node) {
            if let Some(record) = self.known_instance_mut(&name).filter(|it| it.is_to_resume()) {
                record.evacuate = None;
            }
        }
        Ok(())
    }

    /// Cancels a plan that has taken no action yet, and the operators' orders that led to it.
    pub(in crate::apply) fn cancel_plan(
        &mut self,
        events: &mut Events,
        id: PlanId,
        text: String,
    ) -> Result<(), Rejected> {
        self.check_release_has_not_begun(id)?;
        self.note_unrestored_copy(events, id);

        let at = events.at;
        let plan = self.plan_mut(id)?;
        enter(plan, Phase::Cancelled, at);
        plan.stuck = None;
        events.push(&about_plan(plan), EventKind::FailoverCancelled { failover: id }, text);
        let decision = plan.decision.clone();
        if let Some(spare) = decision.other_node() {
            self.refresh_node(spare);
        }
        if let Some(record) = decision.instance.and_then(|instance| self.known_instance_mut(&instance)) {
            record.evacuate = None;
        }

        // The node's other failovers may still need these.
        if self.plan_leaving(&decision.from).is_none() {
            let record = self.node_mut(&decision.from)?;
            (record.fence_order, record.confirmed_off) = (None, None);
        }
        Ok(())
    }
}
