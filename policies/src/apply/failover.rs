//! The entries that begin a failover, place its instance and end it.

use super::*;
use crate::apply::events::{Events, plan_keys};
use crate::policy::STRIKES_RETAINED_MAX;
use crate::rules::gates::Trigger;
use vocabulary::Level;

impl ClusterState {
    /// Checks the fencing limits that apply to every new fence, whichever leader decided it.
    pub(super) fn check_brakes(&self, decision: &Decision) -> Result<(), Rejected> {
        if decision.cause != Cause::Ordered && !self.armed.armed {
            return Err(Rejected::NotArmed);
        }
        self.check_in_flight(decision)
    }

    pub(super) fn replace(
        &mut self,
        events: &mut Events,
        old: PlanId,
        decision: &Decision,
    ) -> Result<(), Rejected> {
        let plan = self.plans.get(&old).ok_or_else(|| not_found("failover", &old))?;
        match plan.phase {
            Phase::Moving | Phase::Starting => {}
            Phase::Reserved
            | Phase::Stopping
            | Phase::Fencing
            | Phase::Done
            | Phase::Replaced
            | Phase::Failed
            | Phase::Aborted
            | Phase::Cancelled => {
                return Err(Rejected::WrongPhase { plan: old, phase: plan.phase });
            }
        }
        if plan.decision.spare.as_ref() != Some(&decision.from) || plan.decision.instance != decision.instance
        {
            let action = format!("move {:?} from {}", decision.instance, decision.from);
            return Err(Rejected::NotAStep { plan: old, action });
        }
        let mut next = self.clone();
        let waited = plan.service_start().map_or(Millis(0), |start| events.at.since(start.at));
        let gives_back = self.level >= Level::INSPECTIONS && decision.is_giveback();
        let trouble = self.node(&decision.from)?.holding().and_then(|it| it.state.trouble());
        let unknown_reason = match trouble.filter(|_| gives_back) {
            Some(last) => UnknownReason::Failed { waited, last: last.to_owned() },
            None => UnknownReason::NoAnswer { waited },
        };
        next.end_service_start(events, old, &Outcome::Unknown(unknown_reason))?;
        if let Some(plan) = next.plans.get_mut(&old) {
            enter(plan, Phase::Replaced, events.at);
            plan.stuck = None;
            let text = format!("failover {old} gives up on {}: {}", decision.from, decision.cause_text());
            events.push(
                &plan_keys(plan),
                "failover_replaced",
                json!({ "failover": old, "spare": decision.from, "cause": decision.cause }),
                text,
            );
        }
        // The earlier verdict of a spare that is to be fenced no longer applies.
        if !gives_back {
            next.node_mut(&decision.from)?.verdict = Verdict::Failed(Cause::DidNotStart);
        }
        next.create_plan(events, decision)?;
        *self = next;
        Ok(())
    }

    /// Creates the plan and reserves its spare in one atomic change (R7).
    pub(super) fn create_plan(&mut self, events: &mut Events, decision: &Decision) -> Result<(), Rejected> {
        self.check_brakes(decision)?;
        let from = self.node(&decision.from)?;
        for node in std::iter::once(&decision.from).chain(&decision.spare) {
            self.check_no_plan(node)?;
        }
        let epoch = match (&decision.instance, &decision.spare) {
            (Some(instance), Some(spare)) => {
                let record = self.instances.get(instance).ok_or_else(|| not_found("instance", instance))?;
                if record.node != decision.from {
                    return Err(wrong_state(from, &format!("the node of {instance}")));
                }
                let spare = self.node(spare)?;
                spare.check_no_drill()?;
                if spare.state != NodeState::Spare
                    && !(decision.is_in_place() && self.restores_in_place(record))
                {
                    return Err(wrong_state(spare, "spare"));
                }
                let max = u64::MAX;
                let what = || format!("placements of {instance}");
                let next = record.epoch.0.checked_add(1);
                Epoch(next.ok_or_else(|| Rejected::TooMany { what: what(), now: max, max })?)
            }
            (None, None) => Epoch(0),
            (Some(_), None) => return Err(not_found("spare in the decision for", &decision.from)),
            (None, Some(_)) => return Err(not_found("instance in the decision for", &decision.from)),
        };
        self.check_still_ordered(decision)?;
        self.check_still_valid(decision)?;
        self.check_spare_still_free(decision)?;
        self.check_faults_allow(decision, events.at)?;
        let id = PlanId(events.index.0);
        let record = self.node_mut(&decision.from)?;
        record.withheld = None;
        record.approved = None;
        if let Some(spare) = decision.other_node() {
            self.node_mut(spare)?.state = NodeState::Reserved { plan: id };
        }
        let moved = decision.instance.as_ref().and_then(|name| self.instances.get(name));
        let tenant = if self.level >= Level::SERVICES {
            moved.and_then(|it| it.instance.tenant.clone())
        } else {
            None
        };
        let plan = Plan {
            id,
            at: events.at,
            decision: decision.clone(),
            epoch,
            phase: Phase::Reserved,
            stuck: None,
            intents: vec![],
            proof: None,
            entered: vec![(Phase::Reserved, events.at)],
            milestones: vec![],
            tenant,
        };
        let text = match (&decision.instance, &decision.spare) {
            (Some(instance), Some(spare)) if decision.is_in_place() => {
                format!("failover {id}: {instance} is restored in place on {spare}")
            }
            (Some(instance), Some(spare)) => {
                format!(
                    "failover {id}: {instance} moves from {} to {spare} ({})",
                    decision.from,
                    decision.cause_text()
                )
            }
            (_, _) => format!("failover {id}: fencing {} ({})", decision.from, decision.cause),
        };
        events.push(&plan_keys(&plan), "failover_begun", json!({ "failover": id, "instance": decision.instance, "node": decision.from, "spare": decision.spare, "cause": decision.cause }), text);
        self.plans.insert(id, plan);
        self.forget_old_plans();
        Ok(())
    }

    /// Rejects a decision that raced with the node entering maintenance, or with a stop or start of the instance.
    fn check_still_valid(&self, decision: &Decision) -> Result<(), Rejected> {
        if self.level < Level::SERVICES {
            return Ok(());
        }

        let record = decision.instance.as_ref().and_then(|name| self.instances.get(name));
        let Some(record) = record else { return Ok(()) };
        let from = self.node(&decision.from)?;
        let is_held_back = match Trigger::of(record, &decision.cause) {
            Trigger::Failure => self.may_be_silent(from),
            Trigger::Owner | Trigger::SpareFailed => from.maintenance.is_some(),
            Trigger::Operator => false,
        };
        match is_held_back || decision.stays_stopped != self.is_stopped(record) {
            true => Err(wrong_state(from, "as it was when the failover was decided")),
            false => Ok(()),
        }
    }

    /// Rejects a decision that raced with an order that takes its spare out of use.
    fn check_spare_still_free(&self, decision: &Decision) -> Result<(), Rejected> {
        if self.level < Level::INSPECTIONS {
            return Ok(());
        }

        let Some(name) = decision.other_node() else { return Ok(()) };
        let spare = self.node(name)?;

        if spare.cordoned || spare.maintenance.is_some() || spare.fence_order.is_some() {
            return Err(wrong_state(spare, "as it was when the failover was decided"));
        }
        Ok(())
    }

    fn forget_old_plans(&mut self) {
        let over: Vec<PlanId> = self.plans.values().filter(|p| p.phase.is_over()).map(|p| p.id).collect();
        for id in over.iter().take(over.len().saturating_sub(PLANS_RETAINED_MAX)) {
            self.plans.remove(id);
        }
    }

    pub(super) fn place(&mut self, events: &mut Events, id: PlanId, tried: Millis) -> Result<(), Rejected> {
        let plan = self.plans.get(&id).ok_or_else(|| not_found("failover", &id))?;
        // Accept any phase before the fence proof. A node without a fence device can be proven off only by an operator's confirmation, which
        // no intent precedes.
        if !plan.phase.is_before_proof() {
            return Err(Rejected::WrongPhase { plan: id, phase: plan.phase });
        }
        let from = self.node(&plan.decision.from)?;
        let instance = plan.decision.instance.as_ref().and_then(|name| self.instances.get(name));
        let policy = self.policy(&plan.decision.policy.0)?;
        let vouched = from.confirmed_off.as_ref().map(|order| (order.by.as_str(), order.reason.as_str()));
        let carried = self.carried(plan).or(instance).map(|record| &*record.instance);
        let mut proof = prove(&self.providers, plan, &from.node, carried, &policy.policy, tried, vouched)
            .map_err(|missing| Rejected::NotProven { plan: id, missing })?;
        if self.level >= Level::SERVICES {
            if let Some(instance) = carried.filter(|_| proof.isolates_nothing()) {
                proof.note_nothing_isolated(&instance.name);
            }
            // Inherit the node's earlier fence proof. Skip an aborted failover's proof if this failover carries the instance, because this
            // failover has redone what the aborted one left open.
            if let Some(earlier) = from.proof().filter(|earlier| carried.is_none() || !earlier.is_aborted()) {
                proof.inherit(earlier);
            }
        }
        let is_in_place = plan.decision.is_in_place();
        let old_disk = instance.and_then(|record| OldDisk::of(record, plan.decision.rollback.as_ref()));
        let (from, spare) = (plan.decision.from.clone(), plan.decision.spare.clone());
        let (instance, epoch) = (plan.decision.instance.clone(), plan.epoch);
        let (cause, is_released) = (plan.decision.cause.clone(), plan.is_released());
        let decision = plan.decision.clone();
        let has_service_failed = cause == Cause::ServiceFailed && decision.fault.is_none();
        let strike = (cause != Cause::Ordered && !is_released).then_some(events.at);
        // With the power seen off, the fence does not wait for a preemption. The spare takes the reservation before it mounts.
        self.end_holder_steps(events, id)?;
        let plan = self.plan_mut(id)?;
        plan.proof = Some(proof.clone());
        plan.stuck = None;
        enter(plan, if instance.is_some() { Phase::Moving } else { Phase::Done }, events.at);
        let keys = plan_keys(plan);
        let (code, what) = if is_released { ("node_vacated", "a spare") } else { ("node_fenced", "fenced") };
        events.push(
            &keys,
            code,
            json!({ "failover": id, "node": from }),
            format!("failover {id}: {from} is {what}: {proof}"),
        );
        let record = self.node_mut(&from)?;
        record.http_failing = None;
        if proof.leaves_nothing_held() {
            record.forget_holding();
            record.note_unmapped();
            if !is_released {
                record.forget_inspection();
            }
        }
        if is_released {
            record.state = NodeState::Spare;
        } else if is_in_place {
            // Below cluster level 3, the node's maintenance stores the pause of a shut-down instance. Drop it, because the instance is about
            // to run.
            record.maintenance.take_if(|order| order.pause.is_some());
        } else {
            record.old_disk = old_disk.or(record.old_disk.take());
            self.quarantine(events, &from, id, proof)?;
        }
        let record = self.node_mut(&from)?;
        record.fence_order.take_if(|_| !is_released);
        record.confirmed_off = None;
        record.withheld = None;
        record.strikes.extend(strike);
        record.strikes.drain(..record.strikes.len().saturating_sub(STRIKES_RETAINED_MAX));
        if let (Some(instance), Some(spare)) = (instance, spare) {
            self.end_restart(events, &instance, Some("the instance is started anew"));
            self.node_mut(&spare)?.state = NodeState::Active { instance: instance.clone() };
            if let Some(record) = self.instances.get_mut(&instance) {
                record.node = spare.clone();
                record.epoch = epoch;
                record.renew_reservation_key(events.index);
                (record.evacuate, record.is_new) = (None, false);
                // Drop the pause unless the decision keeps the instance stopped. A failover that began below cluster level 3 starts a
                // stopped instance.
                record.pause.take_if(|_| !decision.stays_stopped);
                record.was_moved = has_service_failed || (record.was_moved && cause != Cause::Ordered);
                record.copy.iter_mut().for_each(|copy| copy.reset_after_move(events));
            }
            self.note_key_known(&instance);
            self.note_departure(events, &decision, is_released);
            events.push(
                &keys,
                "instance_assigned",
                json!({ "failover": id, "instance": instance, "node": spare, "epoch": epoch }),
                format!("failover {id}: {instance} is now assigned to {spare}"),
            );
        }
        Ok(())
    }

    /// Quarantines the node. If only the power-off keeps the node from writing, this ends the node's maintenance, so that the cluster can
    /// keep the node off and prevent two writers. A maintenance that begins afterwards stays in force.
    pub(super) fn quarantine(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        plan: PlanId,
        proof: FenceProof,
    ) -> Result<(), Rejected> {
        let ends_maintenance = self.level >= Level::SERVICES && proof.holds_only_while_off();
        let record = self.node_mut(node)?;
        record.state = NodeState::Quarantined { plan, proof, unclean: None };
        if record.maintenance.take_if(|_| ends_maintenance).is_some() {
            events.push(
                &[node_key(node)],
                "maintenance_ended",
                json!({ "by": Order::CLUSTER, "node": node, "reason": null, "until": null }),
                format!("the maintenance of {node} has ended, so that the cluster can keep it powered off"),
            );
        }
        Ok(())
    }

    pub(super) fn finish(&mut self, events: &mut Events, id: PlanId, seen: &str) -> Result<(), Rejected> {
        let plan = self.plan_mut(id)?;
        let (stays_stopped, is_warm) =
            (plan.decision.stays_stopped, plan.decision.start == StartMethod::Warm);
        if plan.phase != Phase::Starting && !(stays_stopped && plan.phase == Phase::Moving) {
            return Err(Rejected::WrongPhase { plan: id, phase: plan.phase });
        }
        // Do not finish the failover if the spare's heartbeat raced with the start deadline: the spare is already being powered off.
        if plan.is_restarting() && !stays_stopped {
            return Err(Rejected::NotAStep { plan: id, action: format!("finish ({seen})") });
        }
        enter(plan, Phase::Done, events.at);
        plan.stuck = None;
        let took = events.at.since(plan.at);
        let text = format!("failover {id} is done {} after the decision: {seen}", took.rounded());
        events.push(
            &plan_keys(plan),
            "failover_done",
            json!({ "failover": id, "instance": plan.decision.instance, "took_ms": took.0, "seen": seen }),
            text,
        );
        let takeover = LastTakeover::of(plan);
        let spare = plan.decision.spare.clone();
        let drops_evidence = self.level >= Level::SERVICES && !is_warm;
        if let Some(record) = spare.and_then(|spare| self.nodes.get_mut(&spare)) {
            // Drop the evidence, which dates from the node's time as a spare.
            if drops_evidence {
                record.evidence = crate::model::Evidence::default();
            }
            match (stays_stopped, is_warm) {
                (true, true) => {}
                // Mark the node as powered off, like the node of any stopped instance: if it does not come up when the instance is started,
                // a failover follows.
                (true, false) => {
                    (record.verdict, record.judged) = (Verdict::Failed(Cause::PowerOff), events.at);
                }
                // The node was seen alive, so from now on silence indicates a failure.
                (false, _) => {
                    (record.takeover, record.verdict, record.judged) =
                        (takeover, Verdict::Healthy, events.at);
                }
            }
        }
        Ok(())
    }

    pub(super) fn fail(&mut self, events: &mut Events, id: PlanId, why: &str) -> Result<(), Rejected> {
        let plan = self.plan_mut(id)?;
        let start = plan.service_start().filter(|start| plan.phase == Phase::Starting && start.end.is_none());
        let start = start.ok_or(Rejected::WrongPhase { plan: id, phase: plan.phase })?;
        let unknown_reason =
            UnknownReason::Failed { waited: events.at.since(start.at), last: why.to_owned() };
        self.end_service_start(events, id, &Outcome::Unknown(unknown_reason))?;
        let plan = self.plan_mut(id)?;
        enter(plan, Phase::Failed, events.at);
        plan.stuck = None;
        let values = json!({ "failover": id, "instance": plan.decision.instance, "why": why });
        let situation = match plan.reached() >= Some(vocabulary::Milestone::AddressesAdded) {
            true => "the spare has the volumes and addresses, but the service does not start",
            false => "the spare keeps the instance and goes on trying",
        };
        let text = format!("failover {id} has failed: {situation}: {why}");
        events.push(&plan_keys(plan), "failover_failed", values, text);
        Ok(())
    }
}
