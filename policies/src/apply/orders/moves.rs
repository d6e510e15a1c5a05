//! Orders that move an instance.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::state::{ClusterState, Destination, Evacuation, NodeState, Order, not_found, wrong_state};
use vocabulary::*;

impl ClusterState {
    /// The node is fenced at once, whatever its health.
    pub(in crate::apply) fn order_evacuation(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        order: Order,
    ) -> Result<(), Rejected> {
        let (by, reason) = (order.by.clone(), order.reason.clone());
        let node = self.queue_move(events, name, Evacuation::new(order))?;

        let about = [about_instance(name), about_node(&node)];
        let text = format!("{by} requested evacuation of {name} from {node}: {reason}");
        let kind = EventKind::EvacuationRequested { by, instance: name.clone(), node, reason };
        events.push(&about, kind, text);
        Ok(())
    }

    /// Cordons the node, and gives it the time `shutdown` to stop its instance.
    pub(in crate::apply) fn order_drain(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        shutdown: Millis,
        ends_users: bool,
        order: Order,
    ) -> Result<(), Rejected> {
        let (by, reason) = (order.by.clone(), order.reason.clone());
        let record = self.node_mut(node)?;
        record.cordoned = true;

        let NodeState::Active { instance } = record.state.clone() else {
            let text = format!("{by} drained {node}, which has no instance: {reason}");
            let kind = EventKind::DrainRequested { by, instance: None, node: node.clone(), reason };
            events.push(&[about_node(node)], kind, text);
            return Ok(());
        };

        self.queue_move(
            events,
            &instance,
            Evacuation { shutdown: Some(shutdown), ends_users, ..Evacuation::new(order) },
        )?;

        let about = [about_instance(&instance), about_node(node)];
        let text = format!(
            "{by} requested a drain of {node} to move {instance} (shutdown timeout {shutdown}): {reason}"
        );
        let kind = EventKind::DrainRequested { by, instance: Some(instance), node: node.clone(), reason };
        events.push(&about, kind, text);
        Ok(())
    }

    /// Like a drain, but the node stays in use.
    pub(in crate::apply) fn order_move(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        to: Option<&NodeId>,
        ends_users: bool,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        if let Some(to) = to {
            let target = self.node(to)?;
            if target.state != NodeState::Spare {
                return Err(wrong_state(target, "a free spare; see `hactl spare list`"));
            }
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        let shutdown = self.policy_of(record).map(|it| it.policy.takeover.shutdown_deadline);
        let destination = Some(to.cloned().map_or(Destination::AnySpare, Destination::Spare));
        let node = self.queue_move(
            events,
            name,
            Evacuation { shutdown, destination, ends_users, ..Evacuation::new(order) },
        )?;

        let about = [about_instance(name), about_node(&node)];
        let target = to.map(|to| format!(" to {to}")).unwrap_or_default();
        let text = format!("{by} requested a move of {name} from {node}{target}: {reason}");
        let kind = EventKind::MoveRequested { by, instance: name.clone(), node, to: to.cloned(), reason };
        events.push(&about, kind, text);
        Ok(())
    }
}
