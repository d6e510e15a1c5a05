//! Takes a node out of use: a cordon keeps new instances away, and a maintenance also keeps the cluster from acting on it.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::{Actor, Phase, Rejected, Request};
use crate::rules::gates::Trigger;
use crate::state::{ClusterState, Evacuation, Order};
use vocabulary::*;

impl ClusterState {
    pub(in crate::apply) fn cordon(
        &mut self,
        events: &mut Events,
        by: &Actor,
        node: &NodeId,
        is_cordoned: bool,
        reason: Option<&String>,
    ) -> Result<(), Rejected> {
        self.node_mut(node)?.cordoned = is_cordoned;

        let why = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        if is_cordoned {
            let kind = EventKind::Cordoned { by: by.clone(), node: node.clone(), reason: reason.cloned() };
            events.push(&[about_node(node)], kind, format!("{by} cordoned {node}{why}"));
        } else {
            let kind = EventKind::Uncordoned { by: by.clone(), node: node.clone(), reason: reason.cloned() };
            events.push(&[about_node(node)], kind, format!("{by} uncordoned {node}{why}"));
            self.withdraw_drain(events, node);
        }
        Ok(())
    }

    pub(in crate::apply) fn begin_maintenance(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        let Order { by, reason, until, .. } = order.clone();
        self.node_mut(node)?.maintenance = Some(order);
        self.note_left_to_operator(node, events.at);

        let text = format!("{by} put {node} into maintenance: {reason}");
        let kind = EventKind::MaintenanceBegun { by, node: node.clone(), reason: Some(reason), until };
        events.push(&[about_node(node)], kind, text);

        self.cancel_for_maintenance(events, node)
    }

    pub(in crate::apply) fn end_maintenance(
        &mut self,
        events: &mut Events,
        by: &Actor,
        node: &NodeId,
        until: Option<Wall>,
    ) -> Result<(), Rejected> {
        self.node_mut(node)?.maintenance = None;

        let kind = EventKind::MaintenanceEnded { by: by.clone(), node: node.clone(), reason: None, until };
        events.push(&[about_node(node)], kind, format!("{by} took {node} out of maintenance"));
        Ok(())
    }

    /// Ends the node's maintenance or its instance's start, whichever has run out of time.
    pub(in crate::apply) fn expire_on_node(
        &mut self,
        events: &mut Events,
        node: &NodeId,
    ) -> Result<(), Rejected> {
        let is_over = |order: &Order| order.has_expired(events.at);
        let maintenance = self.node_mut(node)?.maintenance.take_if(|order| is_over(order));
        let order = maintenance.or_else(|| self.end_pause(node, is_over)).ok_or(Rejected::NothingLapsed)?;
        let stopped = self.stop_unstarted(node, &order);
        self.note_expiry(events, &order, std::slice::from_ref(node));

        let Order { by, reason, pause, .. } = order;
        let text = match (pause, stopped) {
            (None, _) => format!("maintenance of {node} expired (set by {by}: {reason})"),
            (Some(_), Some(name)) => format!(
                "{name} stays stopped: its node {node} is quarantined, and no failover could begin in time (started by {by}: {reason})"
            ),
            (Some(_), None) => {
                format!(
                    "{node} has not come up in time, and its instance no longer counts as starting (started by {by}: {reason})"
                )
            }
        };
        let kind = EventKind::MaintenanceExpired { by, node: node.clone(), reason, pause };
        events.push(&[about_node(node)], kind, text);
        Ok(())
    }

    /// Cancels the node's failover if it has taken no action yet and no operator ordered it.
    fn cancel_for_maintenance(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        if !self.level.has(LevelRule::MaintenanceStopsFailover) {
            return Ok(());
        }
        let Some(plan) = self.plan_of_node(node) else { return Ok(()) };

        let has_not_acted = plan.phase == Phase::Reserved && plan.decision.from == *node;
        let trigger = self.moved_by(plan).map(|record| Trigger::of(record, &plan.decision.cause));
        if !has_not_acted || !matches!(trigger, Some(Trigger::Failure | Trigger::Owner)) {
            return Ok(());
        }

        let id = plan.id;
        self.cancel_plan(events, id, format!("failover {id} cancelled: {node} is in maintenance"))
    }

    /// Withdraws a node's pending drain, such as one that waits for a spare, when the node is uncordoned.
    fn withdraw_drain(&mut self, events: &mut Events, node: &NodeId) {
        let Some(record) = self.instance_on(node) else { return };
        let name = record.instance.name.clone();
        let has_drain = record.evacuate.as_ref().is_some_and(Evacuation::is_drain);
        if !has_drain || self.plan_of_instance(&name).is_some() {
            return;
        }

        let kind =
            EventKind::OrderCancelled { by: None, request: Request::Drain(node.clone()), reason: None };
        let text = format!("the pending move of {name} off {node} is cancelled");
        events.push(&[about_instance(&name), about_node(node)], kind, text);

        self.forget_pending_move(events, &name);
        if let Some(record) = self.known_node_mut(node) {
            record.withheld = None;
        }
    }
}
