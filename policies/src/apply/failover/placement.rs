//! The entry that accepts the proof of a fence, and gives the instance to its spare (R3).

use crate::apply::enter;
use crate::apply::events::{Events, about_node, about_plan};
use crate::event::{EventKind, RestartFailure};
use crate::model::{Actor, Cause, Decision, FenceProof, Phase, Plan, Rejected, Rollback, Verdict};
use crate::policy::STRIKES_RETAINED_MAX;
use crate::state::{ClusterState, Evacuation, InstanceRecord, NodeState, OldDisk, Order, not_found};
use vocabulary::*;

impl ClusterState {
    /// Proves the fence again, whatever the leader has found. `tried` is how long the power-off has been attempted.
    pub(in crate::apply) fn place(
        &mut self,
        events: &mut Events,
        id: PlanId,
        tried: Millis,
    ) -> Result<(), Rejected> {
        // Accept any phase before the proof. A node without a fence device can be proven off only by an operator's confirmation, which no
        // intent precedes.
        let plan = self.plans.get(&id).ok_or_else(|| not_found("failover", &id))?;
        if !plan.phase.is_before_proof() {
            return Err(Rejected::WrongPhase { plan: id, phase: plan.phase });
        }
        let proof = self.whole_proof(plan, tried)?;
        let plan = plan.clone();

        // With the power seen off, the fence does not wait for a preemption. The spare takes the reservation before it mounts.
        self.end_holder_steps(events, id)?;
        self.record_proof(events, &plan, &proof)?;
        self.retire_old_node(events, &plan, proof)?;
        self.assign_to_spare(events, &plan)
    }

    /// The proof of this fence, together with what earlier fences of the node have left open.
    fn whole_proof(&self, plan: &Plan, tried: Millis) -> Result<FenceProof, Rejected> {
        let from = self.node(&plan.decision.from)?;
        let policy = &self.policy(&plan.decision.policy.0)?.policy;
        let proven = self.prove_fence(plan, from, policy, tried);
        let mut proof = proven.map_err(|missing| Rejected::NotProven { plan: plan.id, missing })?;
        if !self.level.has(LevelRule::InheritsProof) {
            return Ok(proof);
        }

        proof.is_ordered = from.is_ordered_off() && !plan.is_released();

        let carried = self.carried(plan);
        if let Some(record) = carried
            && proof.isolates_nothing()
        {
            proof.note_nothing_isolated(&record.instance.name);
        }

        // A failover that carries the instance has redone what an aborted one left open.
        let is_redone = |earlier: &FenceProof| earlier.is_aborted() && carried.is_some();
        if let Some(earlier) = from.proof().filter(|earlier| !is_redone(earlier)) {
            proof.inherit(earlier);
        }
        Ok(proof)
    }

    fn record_proof(&mut self, events: &mut Events, plan: &Plan, proof: &FenceProof) -> Result<(), Rejected> {
        let (failover, node) = (plan.id, &plan.decision.from);
        let next_phase = if plan.decision.instance.is_some() { Phase::Moving } else { Phase::Done };

        let stored = self.plan_mut(failover)?;
        stored.proof = Some(proof.clone());
        stored.stuck = None;
        enter(stored, next_phase, events.at);

        let is_shared = self.known_node(node).is_some_and(|it| it.is_shared());
        let vacated = EventKind::NodeVacated { failover, node: node.clone() };
        let (kind, text) = match &plan.decision.instance {
            _ if !plan.is_released() => {
                (EventKind::NodeFenced { failover, node: node.clone() }, format!("{node} is fenced: {proof}"))
            }
            Some(instance) if is_shared => (vacated, format!("{node} has released {instance}")),
            Some(_) | None => (vacated, format!("{node} is a spare: {proof}")),
        };
        events.push(&about_plan(plan), kind, format!("failover {failover}: {text}"));
        Ok(())
    }

    /// A node that has released the instance stays in service. One that was fenced is quarantined, unless it is about to get the instance back.
    fn retire_old_node(
        &mut self,
        events: &mut Events,
        plan: &Plan,
        proof: FenceProof,
    ) -> Result<(), Rejected> {
        let Decision { from, instance, .. } = &plan.decision;
        self.set_withheld(from, instance.as_ref(), None);

        let is_last = self.plan_leaving(from).is_none();
        let only_moved =
            instance.as_ref().filter(|_| plan.is_released() && self.level.has(LevelRule::SharedNodes));
        let record = self.node_mut(from)?;
        record.http_failing = None;
        record.confirmed_off.take_if(|_| is_last);

        if let Some(instance) = only_moved {
            record.forget_holding_of(instance);
            return Ok(());
        }
        if proof.leaves_nothing_held() {
            record.forget_holding();
            record.note_unmapped();
        }

        // Below cluster level 5, a node counts as being fenced while a released instance's volumes are revoked.
        if plan.is_released() {
            self.return_to_service(from);
            return Ok(());
        }
        self.retire_fenced_node(events, plan, proof)
    }

    fn retire_fenced_node(
        &mut self,
        events: &mut Events,
        plan: &Plan,
        proof: FenceProof,
    ) -> Result<(), Rejected> {
        let Decision { from, cause, rollback, .. } = &plan.decision;
        let old_disk = self.moved_by(plan).and_then(|record| OldDisk::of(record, rollback.as_ref()));
        let (level, is_last) = (self.level, self.plan_leaving(from).is_none());

        let record = self.node_mut(from)?;
        record.fence_order = None;
        if proof.leaves_nothing_held() {
            record.forget_inspection();
        }

        // One fence is one strike, however many instances leave.
        let has_its_strike = record.proof().is_some() && level.has(LevelRule::SharedNodes);
        if *cause != Cause::Ordered && !has_its_strike {
            record.strikes.push(events.at);
            record.strikes.drain(..record.strikes.len().saturating_sub(STRIKES_RETAINED_MAX));
        }

        if plan.decision.is_in_place() {
            // Below cluster level 3, the node's maintenance stores the pause of a shut-down instance. The instance is about to run.
            record.maintenance.take_if(|order| order.pause.is_some());

            // The node starts like a cold spare. An old verdict "failed" would have it given up at its holder's first report.
            if level.has(LevelRule::ReleaseWithInstance) {
                record.verdict = Verdict::Unknown;
            }

            // Otherwise a power-on for this instance would cross the power-off for the next.
            if is_last {
                self.return_to_service(from);
            }
            return Ok(());
        }

        // A plan without steps has only cited another's, by whose time the limits count the node.
        let by = match &record.state {
            NodeState::Quarantined { plan: by, .. } | NodeState::Fencing { plan: by, .. }
                if plan.intents.is_empty() && record.is_shared() =>
            {
                *by
            }
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. }
            | NodeState::Cleaning { .. } => plan.id,
        };
        record.old_disk = old_disk.or(record.old_disk.take());
        self.quarantine(events, from, by, proof)
    }

    /// Does nothing for a failover that only fences.
    fn assign_to_spare(&mut self, events: &mut Events, plan: &Plan) -> Result<(), Rejected> {
        let decision = &plan.decision;
        let (Some(instance), Some(spare)) = (&decision.instance, &decision.spare) else { return Ok(()) };

        self.end_restart(events, instance, RestartFailure::Moved);
        if self.level.has(LevelRule::ApprovalTerms) {
            self.end_approval(events, instance, "it has been used");
        }
        let level = self.level;
        if let Some(record) = self.known_instance_mut(instance) {
            record.runs.note_departure(&decision.from, events.at);
            record.note_move_from_home(decision);
            record.move_to(spare, plan, events);
            record.count_move(decision, level);
        }
        self.refresh_node(&decision.from);
        self.refresh_node(spare);

        if decision.is_resumption() {
            self.require_comparison(events, instance, "its node may start without the guard");
        }
        self.note_key_known(instance);
        self.note_departure(events, decision, plan.is_released());

        let Plan { id: failover, epoch, .. } = *plan;
        let kind =
            EventKind::InstanceAssigned { failover, instance: instance.clone(), node: spare.clone(), epoch };
        events.push(
            &about_plan(plan),
            kind,
            format!("failover {failover}: {instance} is now assigned to {spare}"),
        );
        Ok(())
    }

    /// Call this before a failover ends unfinished. A placement records the mirror copy as whole, but until its restore is done, only the
    /// snapshot is. A failover that replaces a spare inherits that restore.
    pub(in crate::apply) fn note_unrestored_copy(&mut self, events: &Events, id: PlanId) {
        let Some(plan) = self.plans.get(&id) else { return };
        let (Some(Rollback::Disk(older)), Some(instance)) =
            (&plan.decision.rollback, &plan.decision.instance)
        else {
            return;
        };

        let is_inherited = plan.phase.is_before_proof() && plan.decision.cause == Cause::DidNotStart;
        let is_restored =
            plan.intents.iter().any(|it| matches!(it.action, Action::Restore { .. }) && it.is_done());
        let awaits_restore = (plan.phase == Phase::Moving || is_inherited) && !is_restored;
        if !awaits_restore || older.snapshot.is_none() || !self.level.has(LevelRule::AbortedRollbacks) {
            return;
        }

        let (older, instance) = (*older, instance.clone());
        let copy = self.known_instance_mut(&instance).and_then(|it| it.copy.as_mut());
        if let Some(copy) = copy.filter(|it| it.stage == CopyStage::Whole) {
            (copy.stage, copy.older, copy.percent) = (CopyStage::Apart, Some(older), None);
            (copy.version, copy.since, copy.is_unrestored) = (events.index, events.at, true);
        }
    }

    /// Quarantines the node. If only the power-off keeps the node from writing, this ends the node's maintenance, so that the cluster can
    /// keep the node off and prevent two writers. A maintenance that begins afterwards stays in force.
    pub(in crate::apply) fn quarantine(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        plan: PlanId,
        proof: FenceProof,
    ) -> Result<(), Rejected> {
        let ends_maintenance = self.level.has(LevelRule::KeepsOff) && proof.holds_only_while_off();
        let record = self.node_mut(node)?;
        record.state = NodeState::Quarantined { plan, proof, unclean: None };
        if record.maintenance.take_if(|_| ends_maintenance).is_some() {
            let text =
                format!("the maintenance of {node} has ended, so that the cluster can keep it powered off");
            let kind = EventKind::MaintenanceEnded {
                by: Actor::Cluster,
                node: node.clone(),
                reason: None,
                until: None,
            };
            events.push(&[about_node(node)], kind, text);
        }
        Ok(())
    }
}

impl InstanceRecord {
    fn move_to(&mut self, spare: &NodeId, Plan { epoch, decision, .. }: &Plan, events: &Events) {
        self.node = spare.clone();
        self.epoch = *epoch;
        self.evacuate = None;
        self.is_new = false;
        self.renew_reservation_key(events.index);

        if !decision.is_resumption() {
            if let Some(copy) = &mut self.copy {
                copy.reset_after_move(events);
            }
            self.replications.values_mut().for_each(|it| it.swap_copies(decision, events));
        }

        // A failover that began below cluster level 3 starts a stopped instance.
        if !decision.stays_stopped {
            self.pause = None;
        }
    }

    /// An operator's choice of another node suspends the return, until the service runs at its home or has to move anyway.
    fn note_move_from_home(&mut self, decision: &Decision) {
        let is_choice = |it: &&Evacuation| !it.is_drain() && !it.in_place && !it.is_return();
        let ends_away = self.instance.home.as_ref().is_some_and(|home| Some(home) != decision.spare.as_ref());

        if decision.cause == Cause::Ordered {
            if let Some(evacuation) = self.evacuate.as_ref().filter(is_choice) {
                let order = Order { until: None, id: None, ..evacuation.order.clone() };
                self.stays_away = (ends_away && self.instance.is_held()).then(|| Box::new(order));
            }
        } else if decision.cause != Cause::DidNotStart {
            self.stays_away = None;
        }
    }

    /// A service is not moved twice in a row for its own failure. Below cluster level 5, only an ordered move counts as one in between.
    fn count_move(&mut self, decision: &Decision, level: Level) {
        let is_new_failover = decision.cause != Cause::DidNotStart && level.has(LevelRule::RunHistory);

        if decision.cause == Cause::ServiceFailed && decision.fault.is_none() {
            self.was_moved = true;
        } else if decision.cause == Cause::Ordered || is_new_failover {
            self.was_moved = false;
        }
    }
}
