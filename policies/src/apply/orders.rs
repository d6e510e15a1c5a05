//! Operators' orders for nodes, instances and failovers.
//!
//! An order is accepted at once, or rejected with a reason; the leader decides what follows from it. This module never touches devices,
//! and never undoes anything past the point of no return (R6).

mod abort;
mod backup;
mod clean;
mod desired;
mod drill;
mod old_disk;
mod restart;
mod verify;
mod withdraw;

use crate::apply::events::{Events, plan_keys};
use crate::apply::{enter, instance_key, node_key, not_found, wrong_state};
use crate::model::{Command, Phase, Plan, PowerAction, Rejected, Request, Verdict, Waiting};
use crate::rules::gates::Trigger;
use crate::state::steps::node_operation::admit_order;
use crate::state::*;
use serde_json::json;
use vocabulary::*;

impl ClusterState {
    pub(super) fn arm(
        &mut self,
        events: &mut Events,
        by: &str,
        armed: bool,
        reason: &str,
        until: Option<Wall>,
    ) {
        if armed && self.unverified().is_some() {
            self.verification = Verification::Done(events.index);
            self.verified_time = (self.level >= Level::INSPECTIONS).then_some(events.at);
            self.renew_reservation_keys(events.index);
        }
        // An unverified cluster is never armed by a timer, because only a person can verify its state.
        let until = until.filter(|_| self.unverified().is_none());
        let order = Order { until, ..Order::new(by, reason, events.at) };
        self.armed = Armed { armed, order };
        let word = if armed { "armed" } else { "disarmed" };
        events.push(
            &[],
            word,
            json!({ "by": by, "reason": reason, "until": until }),
            format!("{by} {word} the cluster: {reason}"),
        );
    }

    pub(super) fn cancel(
        &mut self,
        events: &mut Events,
        by: &str,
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
        let from = plan.decision.from.clone();
        let moving = self.carried(plan).and_then(|record| record.evacuate.as_ref()).map(|it| &it.order);
        for given in moving.into_iter().chain(&self.node(&from)?.fence_order) {
            self.may_end(by, given)?;
        }
        self.cancel_plan(events, id, format!("{by} cancelled failover {id}: {reason}"))?;
        // Mark the failover as called off; otherwise the same failover would begin again at once.
        let record = self.node_mut(&from)?;
        record.withheld = Some(Waiting::CalledOff { by: by.to_owned(), reason: reason.to_owned() });
        Ok(())
    }

    /// Cancels a plan that has taken no action yet, and the operators' orders that led to it.
    pub(super) fn cancel_plan(
        &mut self,
        events: &mut Events,
        id: PlanId,
        text: String,
    ) -> Result<(), Rejected> {
        let at = events.at;
        let plan = self.plan_mut(id)?;
        enter(plan, Phase::Cancelled, at);
        plan.stuck = None;
        events.push(&plan_keys(plan), "failover_cancelled", json!({ "failover": id }), text);
        let decision = plan.decision.clone();
        if let Some(record) = decision.other_node().and_then(|spare| self.nodes.get_mut(spare)) {
            record.state = NodeState::Spare;
        }
        if let Some(record) = decision.instance.and_then(|instance| self.instances.get_mut(&instance)) {
            record.evacuate = None;
        }
        let record = self.node_mut(&decision.from)?;
        record.fence_order = None;
        record.confirmed_off = None;
        Ok(())
    }

    /// Applies an operator's order about one node or instance.
    pub(super) fn apply_order(
        &mut self,
        events: &mut Events,
        by: &str,
        command: &Command,
    ) -> Result<(), Rejected> {
        let at = events.at;
        let order = |reason: &String| Order::new(by, reason, at);
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "`apply_command` lists the commands that come here"
        )]
        match command {
            Command::Cordon { node, on, reason } => {
                self.node_mut(node)?.cordoned = *on;
                let word = if *on { "cordoned" } else { "uncordoned" };
                let why = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
                events.push(
                    &[node_key(node)],
                    word,
                    json!({ "by": by, "node": node, "reason": reason }),
                    format!("{by} {word} {node}{why}"),
                );
                if !on {
                    self.withdraw_drain(events, node);
                }
            }
            Command::Maintain { node, reason, until } => {
                let limited = |reason: &String| Order { until: *until, ..order(reason) };
                self.node_mut(node)?.maintenance = reason.as_ref().map(limited);
                let (code, text) = match reason {
                    Some(reason) => {
                        ("maintenance_begun", format!("{by} put {node} into maintenance: {reason}"))
                    }
                    None => ("maintenance_ended", format!("{by} took {node} out of maintenance")),
                };
                events.push(
                    &[node_key(node)],
                    code,
                    json!({ "by": by, "node": node, "reason": reason, "until": until }),
                    text,
                );
                if reason.is_some() {
                    self.cancel_for_maintenance(events, node)?;
                }
            }
            Command::Pause { node, pause, reason, until } => {
                self.pause(events, node, *pause, Order { until: *until, ..order(reason) })?;
            }
            Command::Evacuate { instance, reason } => {
                let node = self.queue_move(events, instance, Evacuation::new(order(reason)))?;
                let about = [instance_key(instance), node_key(&node)];
                events.push(
                    &about,
                    "evacuation_requested",
                    json!({ "by": by, "instance": instance, "node": node, "reason": reason }),
                    format!("{by} requested evacuation of {instance} from {node}: {reason}"),
                );
            }
            Command::Drain { node, reason, shutdown } => {
                let record = self.node_mut(node)?;
                record.cordoned = true;
                let NodeState::Active { instance } = &record.state else {
                    let text = format!("{by} drained {node}, which has no instance: {reason}");
                    events.push(
                        &[node_key(node)],
                        "drain_requested",
                        json!({ "by": by, "instance": null, "node": node, "reason": reason }),
                        text,
                    );
                    return Ok(());
                };
                let instance = instance.clone();
                let about = [instance_key(&instance), node_key(node)];
                let text = format!(
                    "{by} requested a drain of {node} to move {instance} (shutdown timeout {shutdown}): {reason}"
                );
                events.push(
                    &about,
                    "drain_requested",
                    json!({ "by": by, "instance": instance, "node": node, "reason": reason }),
                    text,
                );
                let drain = Evacuation { shutdown: Some(*shutdown), ..Evacuation::new(order(reason)) };
                self.queue_move(events, &instance, drain)?;
            }
            Command::Move { instance, to, reason } => {
                self.order_move(events, instance, to.as_ref(), order(reason))?;
            }
            Command::Fence { node, reason } => {
                let order = self.pending_order(events, order(reason), self.node(node)?.fence_order.as_ref());
                self.node_mut(node)?.fence_order = Some(order);
                events.push(
                    &[node_key(node)],
                    "fence_requested",
                    json!({ "by": by, "node": node, "reason": reason }),
                    format!("{by} requested a fence of {node}: {reason}"),
                );
            }
            Command::ConfirmOff { node, reason } => {
                let record = self.node(node)?;
                if self.running().any(|plan| plan.phase.is_before_proof() && plan.decision.from == *node) {
                    self.node_mut(node)?.confirmed_off = Some(order(reason));
                } else if matches!(record.state, NodeState::Quarantined { .. })
                    && record.may_write_if_unblocked()
                {
                    self.node_mut(node)?.note_unmapped();
                } else if record.awaits_holder_confirmed_off() {
                    self.node_mut(node)?.forget_bound_holder();
                } else {
                    let next = self.instance_on(node).map(|it| {
                        let instance = &it.instance.name;
                        format!("; confirm once its failover has begun (see `hactl explain {instance}`)")
                    });
                    let expected = format!("being fenced{}", next.unwrap_or_default());
                    return Err(wrong_state(record, &expected));
                }
                events.push(
                    &[node_key(node)],
                    "confirmed_off",
                    json!({ "by": by, "node": node, "reason": reason }),
                    format!("{by} confirmed that {node} is off: {reason}"),
                );
            }
            Command::Approve { instance, reason } => {
                let record = self.instances.get(instance).ok_or_else(|| not_found("instance", instance))?;
                let (node, is_behind) = (record.node.clone(), self.rollback(record).is_err());
                let record = self.node_mut(&node)?;
                match record.verdict {
                    // A data loss can be approved whatever the verdict, because a move that an operator ordered also waits for this
                    // approval.
                    _ if is_behind && record.withheld.as_ref().is_some_and(Waiting::is_data_loss) => {
                        record.approved = Some(order(reason));
                    }
                    _ if record.has_failed_service() => record.approved = Some(order(reason)),
                    Verdict::Failed(_) => record.approved = Some(order(reason)),
                    Verdict::Unknown | Verdict::Healthy | Verdict::Degraded => {
                        let (found, expected) = (format!("judged {}", record.verdict), "failed".to_owned());
                        return Err(Rejected::WrongState { node, found, wanted: expected });
                    }
                }
                let about = [instance_key(instance), node_key(&node)];
                events.push(
                    &about,
                    "approved",
                    json!({ "by": by, "instance": instance, "node": node, "reason": reason }),
                    format!("{by} approved the failover of {instance} from {node}: {reason}"),
                );
            }
            Command::Release { node, reason } => {
                if let Some(instance) = self.instance_on(node) {
                    let what = node_key(node);
                    let why = format!(
                        "{} is still assigned to it; move or delete that instance first",
                        instance.instance.name
                    );
                    return Err(Rejected::InUse { what, why });
                }
                let record = self.node_mut(node)?;
                let NodeState::Quarantined { plan, proof, .. } = &record.state else {
                    return Err(wrong_state(record, "quarantined"));
                };
                if record.may_write_if_unblocked() {
                    let why = format!(
                        "it may still have volumes mapped, and only the storage's blocklist stops its writes; wait for its holder to \
                         report, run `hactl node power off {node}`, or check that it is off and run `hactl confirm-off {node}`"
                    );
                    return Err(Rejected::InUse { what: node_key(node), why });
                }
                let (plan, proof) = (Some(*plan), Some(proof.clone()));
                record.state = NodeState::Cleaning { plan, order: order(reason), proof };
                record.end_offer();
                events.push(
                    &[node_key(node)],
                    "released",
                    json!({ "by": by, "node": node, "reason": reason }),
                    format!("{by} released {node}: {reason}"),
                );
            }
            Command::ManualPower { node, action, reason } => {
                self.manual_power(events, node, *action, order(reason))?;
            }
            Command::Drill { node, reason } => self.order_drill(events, node, order(reason), None)?,
            Command::Backup { instance, reason } => self.back_up(events, by, instance, reason)?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn manual_power(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        power_action: PowerAction,
        order: Order,
    ) -> Result<(), Rejected> {
        let action = power_action.action(node);
        let admitted = admit_order(self, &action, order)?;
        self.begin(events, &action, admitted)
    }

    /// Cancels the node's failover if it has taken no action yet and no operator ordered it.
    fn cancel_for_maintenance(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        let is_held_back = |plan: &&Plan| {
            let trigger = self.carried(plan).map(|record| Trigger::of(record, &plan.decision.cause));
            self.level >= Level::SERVICES
                && plan.phase == Phase::Reserved
                && plan.decision.from == *node
                && plan.decision.instance.is_some()
                && matches!(trigger, Some(Trigger::Failure | Trigger::Owner))
        };
        let Some(id) = self.plan_of_node(node).filter(is_held_back).map(|plan| plan.id) else {
            return Ok(());
        };
        self.cancel_plan(events, id, format!("failover {id} cancelled: {node} is in maintenance"))
    }

    fn order_move(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        to: Option<&NodeId>,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let node = record.node.clone();
        if let Some(target) =
            to.map(|to| self.node(to)).transpose()?.filter(|it| it.state != NodeState::Spare)
        {
            return Err(wrong_state(target, "a free spare; see `hactl spare list`"));
        }
        let shutdown = self.policies.get(&record.policy).map(|it| it.policy.takeover.shutdown_deadline);
        let Order { by, reason, .. } = &order;
        let target = to.map(|to| format!(" to {to}")).unwrap_or_default();
        events.push(
            &[instance_key(name), node_key(&node)],
            "move_requested",
            json!({ "by": by, "instance": name, "node": node, "to": to, "reason": reason }),
            format!("{by} requested a move of {name} from {node}{target}: {reason}"),
        );
        let destination = Some(to.cloned().map_or(Destination::AnySpare, Destination::Spare));
        self.queue_move(events, name, Evacuation { shutdown, destination, ..Evacuation::new(order) })
            .map(drop)
    }

    /// Withdraws a node's pending drain, such as one that waits for a spare, when the node is uncordoned.
    fn withdraw_drain(&mut self, events: &mut Events, node: &NodeId) {
        let carried = self
            .instance_on(node)
            .filter(|record| record.evacuate.as_ref().is_some_and(Evacuation::is_drain));
        let Some(name) = carried.map(|record| record.instance.name.clone()) else { return };
        if self.plan_of_instance(&name).is_some() {
            return;
        }
        if let Some(record) = self.instances.get_mut(&name) {
            record.evacuate = None;
        }
        let about = [instance_key(&name), node_key(node)];
        events.push(
            &about,
            "order_cancelled",
            json!({ "request": Request::Drain(node.clone()) }),
            format!("the pending move of {name} off {node} is cancelled"),
        );
        if let Some(record) = self.nodes.get_mut(node) {
            record.withheld = None;
        }
    }
}
