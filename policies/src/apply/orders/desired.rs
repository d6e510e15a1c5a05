//! Stops and starts instances, by setting and ending their pause (`state/instance/pause.rs`).

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, not_found, wrong_state};
use crate::event::{EventKind, RestartFailure};
use crate::model::{Pause, PowerAction, Rejected};
use crate::state::InstanceRecord;
use crate::state::service_health::ServiceCondition;
use crate::state::{ClusterState, NodeState, Order};
use vocabulary::*;

impl ClusterState {
    /// Stops an instance. A held instance is stopped by its node's holder process; any other instance is stopped by shutting its node down.
    pub(in crate::apply) fn stop(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        order: &Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let node = self.node(&record.node)?;
        let shuts_down = match record.instance.kind() {
            InstanceKind::Service => false,
            InstanceKind::System => matches!(node.state, NodeState::Active { .. }),
        };

        // The holder may have begun a start that it has not reported. Its next inspection shows that it has heard of the stop.
        let may_start_unreported = node.holding_of(record).is_none() && !self.is_stopped(record);
        if may_start_unreported && self.level.has(LevelRule::ConfirmedStops) {
            self.require_inspection(name, events.index);
        }

        self.set_pause(events, name, Pause::ShutDown, order, shuts_down.then_some(PowerAction::ShutDown))
    }

    /// Starts a stopped instance. If its node is fenced, a failover follows.
    pub(in crate::apply) fn start(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        if self.pause_of(record).is_none() {
            let why = format!("it is not stopped; {}", self.restart_advice(&record.instance));
            return Err(Rejected::InUse { what: instance_key(name), why });
        }
        let powers_on = self.start_powers_on(record);
        let limit = self.policies.get(&record.policy).map_or(0, |it| it.policy.takeover.start_deadline.0);
        let order = Order { until: Some(Wall(events.at.0.saturating_add(limit))), ..order };
        self.set_pause(events, name, Pause::Starting, &order, powers_on.then_some(PowerAction::PowerOn))?;

        self.require_inspection(name, events.index);
        self.note_start_order(name, (!powers_on).then_some(events.at));
        Ok(())
    }

    fn set_pause(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        pause: Pause,
        order: &Order,
        power_action: Option<PowerAction>,
    ) -> Result<(), Rejected> {
        let record = self.instances.get_mut(name).ok_or_else(|| not_found("instance", name))?;
        let node = record.node.clone();
        let old = record.pause.replace(Order { pause: Some(pause), ..order.clone() });
        let command = Order { until: None, ..order.clone() };
        if let Err(error) = power_action
            .map_or(Ok(()), |power_action| self.manual_power(events, &node, power_action, command))
        {
            self.instances.get_mut(name).into_iter().for_each(|record| record.pause.clone_from(&old));
            return Err(error);
        }

        self.set_withheld(&node, Some(name), None);
        self.drop_return_order(name);
        self.note_left_to_operator(&node, events.at);

        let held = self.instances.get(name).filter(|record| record.instance.is_held());
        let service = held.and_then(|record| self.service_health(record)).map(|health| health.condition);
        push_pause_event(events, (name, &node), pause, service, order);

        self.end_approval(events, name, "the instance is stopped or starting");
        if pause == Pause::ShutDown {
            self.end_restart(events, name, RestartFailure::ShutDown);
        }
        Ok(())
    }

    /// Records a pause without sending a power command.
    pub(in crate::apply) fn pause(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        pause: Pause,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let NodeState::Active { instance } = record.state.clone() else {
            return Err(wrong_state(record, "the node of an instance"));
        };
        if self.level.has(LevelRule::InstancePause) {
            // A neighbour that was shut down before the power cut stays so.
            let is_kept =
                |it: &InstanceRecord| record.is_shared() && pause == Pause::Starting && self.is_stopped(it);
            let names = Vec::from_iter(
                self.residents(node).filter(|it| !is_kept(it)).map(|it| it.instance.name.clone()),
            );
            return names.iter().try_for_each(|name| self.set_pause(events, name, pause, &order, None));
        }
        push_pause_event(events, (&instance, node), pause, None, &order);
        self.node_mut(node)?.maintenance = Some(Order { pause: Some(pause), ..order });
        Ok(())
    }

    /// Marks an instance of the node as stopped if its start order expired while waiting for a failover, so that it does not start later.
    /// Returns that instance.
    pub(in crate::apply) fn stop_unstarted(
        &mut self,
        node: &NodeId,
        name: Option<&InstanceId>,
        expired: &Order,
    ) -> Option<InstanceId> {
        let record = self.resident(node, name)?;
        let waits = self.level.has(LevelRule::InstancePause)
            && expired.is_start()
            && matches!(self.nodes.get(node)?.state, NodeState::Quarantined { .. })
            && self.plan_in_the_way(record).is_none();
        let name = waits.then(|| record.instance.name.clone())?;

        let stop = Order::own("its start has expired", expired.until?);
        self.instances.get_mut(&name)?.pause = Some(Order { pause: Some(Pause::ShutDown), ..stop });
        Some(name)
    }

    /// Removes the pause of an instance of the node if `is_over` returns true for it.
    pub(in crate::apply) fn end_pause(
        &mut self,
        node: &NodeId,
        name: Option<&InstanceId>,
        is_over: impl Fn(&Order) -> bool,
    ) -> Option<Order> {
        let is_it = |order: &mut Order| order.pause.is_some() && is_over(order);
        let name =
            self.resident(node, name).filter(|it| it.pause.is_some()).map(|it| it.instance.name.clone());
        match name {
            Some(name) => self.instances.get_mut(&name)?.pause.take_if(is_it),
            None => self.nodes.get_mut(node)?.maintenance.take_if(is_it),
        }
    }

    pub(in crate::apply) fn started(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        name: Option<&InstanceId>,
    ) -> Result<(), Rejected> {
        if self.end_pause(node, name, |order| order.pause == Some(Pause::Starting)).is_none() {
            return Err(wrong_state(self.node(node)?, "starting"));
        }
        let instance = self.resident(node, name).map(|record| &record.instance.name);
        let about = Vec::from_iter(instance.map(about_instance).into_iter().chain([about_node(node)]));
        let kind = EventKind::Started { instance: instance.cloned(), node: node.clone() };
        events.push(&about, kind, format!("{node} is up, and its instance is protected again"));
        Ok(())
    }

    /// Clears `is_new` of the instances that are known to have run on the node, so that they may fail over.
    pub(in crate::apply) fn note_running(&mut self, node: &NodeId) {
        let Some(host) = self.nodes.get(node) else { return };
        let runs = |record: &&InstanceRecord| match record.instance.kind() {
            InstanceKind::Service => host.holding_of(record).is_some(),
            InstanceKind::System => host.is_seen_running(),
        };

        let seen = self.residents(node).filter(|it| it.is_new).filter(runs);
        for name in Vec::from_iter(seen.map(|it| it.instance.name.clone())) {
            self.known_instance_mut(&name).into_iter().for_each(|it| it.is_new = false);
        }
    }
}

/// Pushes the event for a stop or start. `service` is the condition of a held instance just after the order.
fn push_pause_event(
    events: &mut Events,
    (instance, node): (&InstanceId, &NodeId),
    pause: Pause,
    service: Option<ServiceCondition>,
    order: &Order,
) {
    let Order { by, reason, until, .. } = order;
    let text = match pause {
        Pause::ShutDown => {
            format!("{by} shut down {instance}; it does not fail over until it is started: {reason}")
        }
        Pause::Starting => format!("{by} started {instance}; it is protected again once it is up: {reason}"),
    };

    let kind = EventKind::ProtectionPaused {
        by: by.clone(),
        instance: instance.clone(),
        node: node.clone(),
        pause,
        service,
        reason: reason.to_owned(),
        until: *until,
    };
    events.push(&[about_instance(instance), about_node(node)], kind, text);
}
