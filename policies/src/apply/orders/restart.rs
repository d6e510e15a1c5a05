//! `hactl instance restart`: stops a service's units and starts them again, in place.
//!
//! The order stays in the instance's record, and so in its holder's assignment, until the holder has reported the result. It never moves
//! the instance, and never touches the node's power.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, not_found};
use crate::event::{EventKind, RestartFailure};
use crate::model::{Rejected, Verdict};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use vocabulary::*;

impl ClusterState {
    pub(in crate::apply) fn restart(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        unit: Option<&UnitName>,
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let host = self.node(&record.node)?;

        check_units(&record.instance, unit)?;
        if let Some(why) = self.restart_blocker(record, host) {
            return Err(Rejected::InUse { what: instance_key(name), why });
        }
        check_replaces_nothing(record, host, unit)?;

        let node = record.node.clone();
        if let Some(record) = self.known_instance_mut(name) {
            record.restart = Some(Restart { token: events.index, unit: unit.cloned() });
        }

        let text = format!("{by} requested a restart of {} on {node}: {reason}", target(name, unit));
        let kind = EventKind::RestartRequested {
            by: by.clone(),
            instance: name.clone(),
            node: node.clone(),
            unit: unit.cloned(),
            reason: reason.to_owned(),
        };
        events.push(&[about_instance(name), about_node(&node)], kind, text);
        Ok(())
    }

    /// Why no holder process would carry out a restart now, with the next step.
    fn restart_blocker(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<String> {
        let (name, node) = (&record.instance.name, &record.node);
        if self.is_stopped(record) {
            return Some(format!("it is stopped; run `hactl instance start {name}`"));
        }
        if !matches!(host.state, NodeState::Active { .. }) || matches!(host.verdict, Verdict::Failed(_)) {
            return Some(format!("its node {node} is down; see `hactl explain {name}`"));
        }
        if let Some(fault) = host.holder_fault_for(record) {
            return Some(format!(
                "{node} cannot restart it: {fault}; check `systemctl status ha-agent-hold` there"
            ));
        }
        if host.holding_of(record).is_none() {
            return Some(format!("{node} has not begun to set it up; see `hactl instance show {name}`"));
        }
        host.may_have_old_holder().then(|| {
            format!(
                "ha-agent on {node} is too old for this; upgrade it, or run `hactl instance reboot {name}`"
            )
        })
    }

    /// Ends the instance's restart if the holder process has begun it, and now reports that the service runs or has failed.
    pub(in crate::apply) fn conclude_restart(&mut self, events: &mut Events, name: &InstanceId) {
        let Some(record) = self.known_instance(name) else { return };
        let holding = self.host_of(record).and_then(|host| host.holding_of(record));
        let Some((restart, holding)) = record.restart.as_ref().zip(holding) else { return };
        if !has_begun(restart, holding) {
            return;
        }

        let failure = match &holding.state {
            ServiceState::Running => None,
            ServiceState::Failed { why } => Some((RestartFailure::ServiceFailed, Some(why.clone()))),
            ServiceState::Starting { .. }
            | ServiceState::Restarting { .. }
            | ServiceState::Stopping { .. } => {
                return;
            }
        };
        self.end_restart_with(events, name, failure);
    }

    /// Ends the instance's restart if a change has removed what it was to restart.
    pub(in crate::apply) fn drop_obsolete_restart(&mut self, events: &mut Events, instance: &Instance) {
        let restart = self.instances.get(&instance.name).and_then(|record| record.restart.as_ref());
        if restart.is_some_and(|it| check_units(instance, it.unit.as_ref()).is_err()) {
            self.end_restart(events, &instance.name, RestartFailure::UnitRemoved);
        }
    }

    pub(in crate::apply) fn end_all_restarts(&mut self, events: &mut Events, failure: RestartFailure) {
        let restarting = self.instances.values().filter(|it| it.restart.is_some());
        for name in Vec::from_iter(restarting.map(|it| it.instance.name.clone())) {
            self.end_restart(events, &name, failure);
        }
    }

    /// Ends the instance's restart unfinished, if it has one.
    pub(in crate::apply) fn end_restart(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        failure: RestartFailure,
    ) {
        self.end_restart_with(events, name, Some((failure, None)));
    }

    /// `failure` is `None` if the service runs. Otherwise it may come with the holder's words.
    fn end_restart_with(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        failure: Option<(RestartFailure, Option<String>)>,
    ) {
        let Some(record) = self.known_instance_mut(name) else { return };
        let Some(Restart { token, unit }) = record.restart.take() else { return };

        let why = failure.as_ref().map(|(failure, details)| match details {
            Some(details) => format!("{}: {details}", failure.text()),
            None => failure.text().to_owned(),
        });
        let (node, target) = (record.node.clone(), target(name, unit.as_ref()));
        let text = match &why {
            None => format!("the restart of {target} is done"),
            Some(why) => format!("the restart of {target} has ended: {why}"),
        };

        let about = [about_instance(name), about_node(&node)];
        let failure = failure.map(|(failure, _)| failure);

        let kind = EventKind::RestartEnded { instance: name.clone(), node, token, failure, why };
        events.push(&about, kind, text);
    }

    /// The next step for somebody who tries to start an instance that is not stopped.
    pub(in crate::apply) fn restart_advice(&self, instance: &Instance) -> String {
        let has_restart = self.level.has(LevelRule::Restarts) && !instance.units.is_empty();
        let verb = if has_restart { "restart" } else { "reboot" };
        format!("to stop it and start it again, run `hactl instance {verb} {}`", instance.name)
    }
}

fn has_begun(restart: &Restart, holding: &Holding) -> bool {
    holding.restarted >= Some(restart.token)
}

/// `shop`, or `nginx.service of shop`.
fn target(name: &InstanceId, unit: Option<&UnitName>) -> String {
    unit.map_or_else(|| name.to_string(), |unit| format!("{unit} of {name}"))
}

fn check_units(instance: &Instance, unit: Option<&UnitName>) -> Result<(), Rejected> {
    let Instance { name, units, .. } = instance;
    let why = match unit {
        _ if units.is_empty() => {
            format!("it has no units; to stop it and start it again, run `hactl instance reboot {name}`")
        }
        Some(unit) if !units.contains(unit) => {
            let known = Vec::from_iter(units.iter().map(UnitName::as_str));
            format!("{unit} is not among its units; name one of {}", known.join(", "))
        }
        Some(_) | None => return Ok(()),
    };
    Err(Rejected::BadValue { what: instance_key(name), why })
}

/// The record has room for one restart. A new one takes the place of one that has not begun only if it restarts those units too.
fn check_replaces_nothing(
    record: &InstanceRecord,
    host: &NodeRecord,
    unit: Option<&UnitName>,
) -> Result<(), Rejected> {
    let Some(earlier) = &record.restart else { return Ok(()) };
    let is_included = unit.is_none() || unit == earlier.unit.as_ref();
    if is_included || host.holding_of(record).is_some_and(|holding| has_begun(earlier, holding)) {
        return Ok(());
    }

    let action = format!("restart {}", target(&record.instance.name, earlier.unit.as_ref()));
    Err(Rejected::AlreadyIntended { action, token: earlier.token })
}

#[cfg(test)]
mod tests;
