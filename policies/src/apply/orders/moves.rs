//! Orders that move an instance.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::model::Request;
use crate::state::InstanceRecord;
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

    /// Cordons the node, and gives it the time `shutdown` to stop each of its instances.
    pub(in crate::apply) fn order_drain(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        shutdown: Millis,
        ends_users: bool,
        order: &Order,
    ) -> Result<(), Rejected> {
        let (by, reason) = (order.by.clone(), order.reason.clone());
        let record = self.node_mut(node)?;
        record.cordoned = true;

        let NodeState::Active { .. } = record.state else {
            let text = format!("{by} drained {node}, which has no instance: {reason}");
            let kind = EventKind::DrainRequested { by, instance: None, node: node.clone(), reason };
            events.push(&[about_node(node)], kind, text);
            return Ok(());
        };

        for name in self.resident_names(node) {
            let evacuation =
                Evacuation { shutdown: Some(shutdown), ends_users, ..Evacuation::new(order.clone()) };
            self.queue_move(events, &name, evacuation)?;

            let about = [about_instance(&name), about_node(node)];
            let text = format!(
                "{by} requested a drain of {node} to move {name} (shutdown timeout {shutdown}): {reason}"
            );
            let (by, node, reason) = (by.clone(), node.clone(), reason.clone());
            events.push(&about, EventKind::DrainRequested { by, instance: Some(name), node, reason }, text);
        }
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
            if !target.may_take_instances() || *to == record.node {
                return Err(wrong_state(target, "a free spare; see `hactl spare list`"));
            }
            if let Some(why) = self.sharing_misfit(target, record) {
                return Err(Rejected::InUse { what: crate::state::node_key(to), why });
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

    /// Orders the move of an instance to its home. Only one is ordered: the next needs the service to have run there, or to have moved again.
    pub(in crate::apply) fn order_return(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let is_at_rest =
            record.evacuate.is_none() && record.pause.is_none() && self.plan_in_the_way(record).is_none();
        let home = record.may_return_to().filter(|_| is_at_rest && self.return_after(record).is_some());
        let home = home.cloned().ok_or_else(|| not_found("reason for the return of", name))?;
        if !self.armed.armed {
            return Err(Rejected::NotArmed);
        }

        let order = Order::own("its home has been fit for services.return_after", events.at);
        self.order_move(events, name, Some(&home), false, order.clone())?;
        self.known_instance_mut(name)
            .into_iter()
            .for_each(|it| it.stays_away = Some(Box::new(order.clone())));
        Ok(())
    }

    /// The return may be ordered again.
    pub(in crate::apply) fn cancel_return(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        why: &str,
    ) -> Result<(), Rejected> {
        if !self.instances.get(name).is_some_and(InstanceRecord::is_ordered_to_return) {
            return Err(not_found("pending return of", name));
        }

        self.withdraw(events, &Request::Move(name.clone()), &Order::own(why, events.at))?;
        self.known_instance_mut(name).into_iter().for_each(|it| it.stays_away = None);
        Ok(())
    }

    /// Any order of an operator takes the place of a return that has not begun. It may then be ordered again.
    pub(in crate::apply) fn drop_return_order(&mut self, name: &InstanceId) {
        if self.instances.get(name).is_some_and(InstanceRecord::is_ordered_to_return)
            && let Some(record) = self.known_instance_mut(name)
        {
            (record.evacuate, record.stays_away) = (None, None);
        }
    }
}
