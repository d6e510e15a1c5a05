//! Orders about a node's power: fence it, switch it, confirm that it is off, and release it from quarantine.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::{Actor, PowerAction, Rejected, Request};
use crate::state::steps::node_operation::admit_order;
use crate::state::{ClusterState, Evacuation, NodeState, Order, node_key, wrong_state};
use vocabulary::*;

impl ClusterState {
    pub(in crate::apply) fn order_fence(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        // Otherwise the release would power the node on right after this fence.
        if self.residents(node).any(|record| record.is_to_resume()) {
            self.withdraw(events, &Request::Release(node.clone()), &order)?;
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        let order = self.pending_order(events, order, self.node(node)?.fence_order.as_ref());
        self.node_mut(node)?.fence_order = Some(order);

        let text = format!("{by} requested a fence of {node}: {reason}");
        events.push(&[about_node(node)], EventKind::FenceRequested { by, node: node.clone(), reason }, text);
        Ok(())
    }

    pub(in crate::apply) fn manual_power(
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

    /// Accepts an operator's word that the node is off, where something waits for that.
    pub(in crate::apply) fn confirm_off(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        let (by, reason) = (order.by.clone(), order.reason.clone());
        let record = self.node(node)?;

        let is_being_fenced = self.plan_leaving(node).is_some();
        let is_quarantined = matches!(record.state, NodeState::Quarantined { .. });
        if is_being_fenced {
            // It counts only for the failovers that run now.
            let id = self.level.has(LevelRule::SharedNodes).then_some(events.index);
            self.node_mut(node)?.confirmed_off = Some(Order { id, ..order });
        } else if is_quarantined && record.may_write_if_unblocked() {
            self.node_mut(node)?.note_unmapped();
        } else if record.awaits_holder_confirmed_off() {
            self.node_mut(node)?.forget_bound_holder();
        } else {
            let next = self.any_resident(node).map(|it| {
                format!("; confirm once its failover has begun (see `hactl explain {}`)", it.instance.name)
            });
            return Err(wrong_state(record, &format!("being fenced{}", next.unwrap_or_default())));
        }

        let text = format!("{by} confirmed that {node} is off: {reason}");
        events.push(&[about_node(node)], EventKind::ConfirmedOff { by, node: node.clone(), reason }, text);
        Ok(())
    }

    pub(in crate::apply) fn release(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        let in_use = |why| Err(Rejected::InUse { what: node_key(node), why });
        if let Some((record, why)) =
            self.residents(node).find_map(|it| Some((it, self.resumption_obstacle(it)?)))
        {
            return in_use(format!("{} is still assigned to it; {why}", record.instance.name));
        }

        let residents = self.resident_names(node);
        if !residents.is_empty() {
            return residents
                .into_iter()
                .try_for_each(|name| self.release_with_instance(events, node, name, order.clone()));
        }

        let record = self.node_mut(node)?;
        let NodeState::Quarantined { plan, proof, .. } = &record.state else {
            return Err(wrong_state(record, "quarantined"));
        };
        if record.may_write_if_unblocked() {
            return in_use(format!(
                "it may still have volumes mapped, and only the storage's blocklist stops its writes; wait for its holder to \
                 report, run `hactl node power off {node}`, or check that it is off and run `hactl confirm-off {node}`"
            ));
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        record.state = NodeState::Cleaning { plan: Some(*plan), order, proof: Some(proof.clone()) };
        record.end_offer();

        let text = format!("{by} released {node}: {reason}");
        let kind = EventKind::Released { by, node: node.clone(), instance: None, reason };
        events.push(&[about_node(node)], kind, text);
        Ok(())
    }

    pub(in crate::apply) fn release_by_policy(
        &mut self,
        events: &mut Events,
        node: &NodeId,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let policy = self
            .releasing_policy(record, events.at)
            .ok_or_else(|| wrong_state(record, "due for its release"))?;

        let order =
            Order::new(&Actor::Policy(policy.clone()), "services.release_after has passed", events.at);
        self.release(events, node, order)
    }

    /// Orders the failover in which the node gets its instance back (`state/instance/resumption.rs`). It stays quarantined until then.
    fn release_with_instance(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        name: InstanceId,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let NodeState::Quarantined { .. } = record.state else {
            return Err(wrong_state(record, "quarantined"));
        };

        let (by, reason) = (order.by.clone(), order.reason.clone());
        self.queue_move(events, &name, Evacuation { in_place: true, ..Evacuation::new(order) })?;

        let about = [about_instance(&name), about_node(node)];
        let fence =
            if self.node(node)?.has_only_watchdog() { "a fence by its watchdog" } else { "a power-off" };
        let text = format!("{by} released {node}, which gets {name} back after {fence}: {reason}");
        events.push(
            &about,
            EventKind::Released { by, node: node.clone(), instance: Some(name), reason },
            text,
        );
        Ok(())
    }
}
