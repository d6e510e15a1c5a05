//! Takes a node out of use: a cordon keeps new instances away, and a maintenance also keeps the cluster from acting on it.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::Plan;
use crate::model::{Actor, Phase, Rejected, Request};
use crate::rules::gates::Trigger;
use crate::state::{ClusterState, Order};
use vocabulary::InstanceId;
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

    /// Ends the node's maintenance or an instance's start, whichever has run out of time.
    pub(in crate::apply) fn expire_on_node(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        name: Option<&InstanceId>,
    ) -> Result<(), Rejected> {
        let is_over = |order: &Order| order.has_expired(events.at);
        let maintenance = self.node_mut(node)?.maintenance.take_if(|order| is_over(order));
        let order =
            maintenance.or_else(|| self.end_pause(node, name, is_over)).ok_or(Rejected::NothingLapsed)?;
        let stopped = self.stop_unstarted(node, name, &order);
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

    /// Cancels the node's failovers that have taken no action yet, and that no operator has ordered.
    fn cancel_for_maintenance(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        if !self.level.has(LevelRule::MaintenanceStopsFailover) {
            return Ok(());
        }

        let from = self.node(node)?;
        let yields = |plan: &&Plan| {
            let trigger = self.moved_by(plan).map(|record| Trigger::of(record, from, &plan.decision.cause));
            plan.phase == Phase::Reserved && matches!(trigger, Some(Trigger::Failure | Trigger::Owner))
        };
        for id in Vec::from_iter(self.plans_leaving(node).filter(yields).map(|plan| plan.id)) {
            self.cancel_plan(events, id, format!("failover {id} cancelled: {node} is in maintenance"))?;
        }
        Ok(())
    }

    /// Withdraws a node's pending drain, such as one that waits for a spare, when the node is uncordoned.
    fn withdraw_drain(&mut self, events: &mut Events, node: &NodeId) {
        let request = Request::Drain(node.clone());
        let names = self.ordered_by(&request).into_iter().map(|it| it.instance.name.clone());

        for name in Vec::from_iter(names.filter(|name| self.plan_of_instance(name).is_none())) {
            let kind = EventKind::OrderCancelled { by: None, request: request.clone(), reason: None };
            let text = format!("the pending move of {name} off {node} is cancelled");
            events.push(&[about_instance(&name), about_node(node)], kind, text);

            self.forget_pending_move(events, &name);
            self.set_withheld(node, Some(&name), None);
        }
    }
}
