//! Operator remedies for a stuck failover: confirm a step, or abort the failover.

use crate::apply::events::{Events, about_plan};
use crate::apply::{enter, not_found};
use crate::event::EventKind;
use crate::model::{FenceProof, Pause, Phase, Plan, Rejected};
use crate::state::steps::OperationPermit;
use crate::state::steps::confirmation::confirmed;
use crate::state::{ClusterState, NodeState, Order};
use vocabulary::*;

impl ClusterState {
    /// Records that an operator has performed the step manually.
    pub(in crate::apply) fn confirm_step(
        &mut self,
        events: &mut Events,
        (id, token): (PlanId, LogIndex),
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let plan = self.running_plan(id)?;
        let tried =
            plan.intents.iter().find(|it| it.token == token).ok_or_else(|| not_found("step", &token))?;
        let action = tried.action.clone();
        let is_failing = self.confirmable(plan).iter().any(|it| it.action == action);
        let Some(seen) = confirmed(&action, by).filter(|_| is_failing) else {
            let error = format!("it is not failing, or cannot be confirmed; see `hactl failover show {id}`");
            return Err(Rejected::BadValue { what: format!("`{action}`"), why: error });
        };

        let text = format!("{by} confirmed `{action}` of failover {id}: {reason}");
        let kind = EventKind::StepConfirmed {
            by: by.clone(),
            failover: id,
            action: action.clone(),
            reason: reason.to_owned(),
        };
        events.push(&about_plan(plan), kind, text);
        // An attempt of this step may still be in flight. It ends on its own, and later steps still wait for it as an older command (R5).
        let admitted = OperationPermit::Confirmed { plan: id };
        self.begin(events, &action, admitted)?;
        self.resolve(events, events.index, &Outcome::Done(seen))
    }

    /// Ends the failover in its current phase. Nothing is undone (R4): the node that has the instance is quarantined and must stay off, and
    /// the instance is stopped. Starting the instance again begins a new failover, with a full fence.
    pub(in crate::apply) fn abort(
        &mut self,
        events: &mut Events,
        id: PlanId,
        order: &Order,
    ) -> Result<(), Rejected> {
        let plan = self.running_plan(id)?;
        let Order { by, reason, .. } = order;
        if plan.phase == Phase::Reserved {
            return self.cancel(events, by, id, reason);
        }
        let node = plan.decision.spare.as_ref().filter(|_| plan.phase >= Phase::Moving);
        let node = node.unwrap_or(&plan.decision.from).clone();
        let instance = self.carried(plan).map(|record| record.instance.name.clone());
        let stopped = Vec::from_iter(self.isolated_by(plan).into_iter().map(|it| it.name.clone()));
        let (about, earlier) = (about_plan(plan), self.node(&node)?.proof().cloned());

        let keeps_running = self.stays_in_service_after_abort(plan, &node)?;

        self.end_unfinished(events, id)?;
        // While the state is unverified, leave the node and the instance alone, because the state may be wrong about them. `hactl verify`
        // compares them with the servers.
        let mut text = format!("{by} aborted failover {id}: {reason}");
        if self.unverified().is_none() {
            if keeps_running {
                text = format!("{text}; {node} stays on for its other instances");
            } else {
                let proof = earlier.unwrap_or_else(|| FenceProof::aborted(by));
                self.quarantine(events, &node, id, proof)?;
                text = format!("{text}; {node} is quarantined");
            }

            for name in &stopped {
                let Some(record) = self.known_instance_mut(name) else { continue };
                record.pause = Some(Order { pause: Some(Pause::ShutDown), ..order.clone() });
                text =
                    format!("{text}, and {} is stopped until `hactl instance start`", record.instance.name);
            }
        }
        let kind = EventKind::FailoverAborted {
            by: by.clone(),
            failover: id,
            instance: instance.clone(),
            node: node.clone(),
            reason: reason.to_owned(),
        };
        events.push(&about, kind, text);
        Ok(())
    }

    /// True if a quarantine would stop the instance's neighbours too (R11). The instance stays on their node, so no other gets its parts.
    ///
    /// # Errors
    /// A start on a node in service has no failover, so it would skip the steps and the waits that this one has not passed.
    fn stays_in_service_after_abort(&self, plan: &Plan, node: &NodeId) -> Result<bool, Rejected> {
        let Some(record) = self.moved_by(plan) else { return Ok(false) };

        let may_run = |name: &InstanceId| {
            self.instances.get(name).is_some_and(|it| it.node != *node || !self.is_half_placed(it))
        };
        let mut neighbours = self.neighbours_in_the_way(node, Some(&record.instance.name));
        neighbours.retain(may_run);
        if neighbours.is_empty() || !self.is_half_placed(record) || self.unverified().is_some() {
            return Ok(!neighbours.is_empty());
        }

        let (id, neighbours) =
            (plan.id, Vec::from_iter(neighbours.iter().map(InstanceId::as_str)).join(", "));
        let why = format!(
            "an abort now has to quarantine {node}, which runs {neighbours}; move or shut that down first, or repair what \
             `hactl explain failover/{id}` names"
        );
        Err(Rejected::InUse { what: format!("failover {id}"), why })
    }

    /// Returns the state to back up, with all failovers and drills ended. Otherwise they would resume after a restore, and act on whatever
    /// their nodes run by then.
    pub fn without_running_work(mut self, at: Wall) -> ClusterState {
        let mut events = Events::new(self.applied, at);
        for id in Vec::from_iter(self.running().map(|plan| plan.id)) {
            if let Err(error) = self.end_unfinished(&mut events, id) {
                unreachable!("a running failover has its nodes: {error}");
            }
        }
        self.end_drills(&mut events, "it was running when the backup was made");
        self.settle();
        self
    }

    fn running_plan(&self, id: PlanId) -> Result<&Plan, Rejected> {
        let plan = self.plans.get(&id).ok_or_else(|| not_found("failover", &id))?;
        if plan.phase.is_over() {
            Err(Rejected::WrongPhase { plan: id, phase: plan.phase })
        } else {
            Ok(plan)
        }
    }

    /// Frees the failover's nodes and ends the operators' orders that caused the failover. The instance keeps its recorded node.
    fn end_unfinished(&mut self, events: &mut Events, id: PlanId) -> Result<(), Rejected> {
        let plan = self.running_plan(id)?;
        let (from, spare) = (plan.decision.from.clone(), plan.decision.other_node().cloned());
        let instance = self.carried(plan).map(|record| record.instance.name.clone());
        let (is_moved, has_left) = (plan.decision.instance.is_some(), plan.proof.is_some());
        self.note_unrestored_copy(events, id);
        self.end_holder_steps(events, id)?;
        // Below cluster level 3, use `Cancelled`: earlier software releases must also be able to restore a backup of this state.
        let phase = if !self.level.has(LevelRule::Abort) { Phase::Cancelled } else { Phase::Aborted };
        let plan = self.plan_mut(id)?;
        enter(plan, phase, events.at);
        plan.stuck = None;
        if let Some(spare) = &spare {
            self.refresh_node(spare);
        }
        if is_moved && let Some(record) = instance.as_ref().and_then(|it| self.known_instance_mut(it)) {
            record.evacuate = None;
        }
        self.set_withheld(&from, instance.as_ref().filter(|_| is_moved), None);

        // The fence goes on for the node's other failovers.
        if self.plans_leaving(&from).any(|plan| plan.may_stop(&from) && plan.phase != Phase::Stopping) {
            return Ok(());
        }

        let record = self.node_mut(&from)?;
        // If the instance has already left the old node, keep the operator's order to fence that node. After a clean move, the fence needs a
        // separate failover. On a shared node, the order has only joined the failover of one instance.
        let order_stands = has_left || (is_moved && record.is_shared());
        record.fence_order.take_if(|_| !order_stands);
        record.confirmed_off = None;
        if let NodeState::Fencing { earlier, .. } = &record.state {
            match earlier.clone() {
                Some(proof) => record.state = NodeState::Quarantined { plan: id, proof, unclean: None },
                None => self.return_to_service(&from),
            }
        }
        Ok(())
    }
}
