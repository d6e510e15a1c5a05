//! Records the terms of a node's lease, the drill of its watchdog, and what its holder says of both.

use crate::apply::events::{Events, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::state::{
    ClusterState, NodeLease, NodeRecord, NodeState, Order, WatchdogDrill, WatchdogDrillResult, node_key,
    wrong_state,
};
use vocabulary::{LeaseTerms, NodeId, Replica, ReplicaDisk, ReplicaReport, ReplicaSymptom};

impl ClusterState {
    pub(in crate::apply) fn set_lease_terms(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        terms: Option<&LeaseTerms>,
    ) -> Result<(), Rejected> {
        // The wait of a fence is for the terms that were in force when it began. A batch is applied whole, so this is no rejection.
        if self.is_ending_lease(self.node(node)?) {
            return Ok(());
        }

        let record = self.node_mut(node)?;
        let lease = NodeLease::replacing(record.lease.as_deref(), terms.cloned(), events.index, events.at);
        record.lease = Some(Box::new(lease));
        Ok(())
    }

    pub(in crate::apply) fn order_watchdog_drill(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
    ) -> Result<(), Rejected> {
        self.check_no_plan(node)?;
        let record = self.node(node)?;
        record.check_no_drill()?;
        if record.state != NodeState::Spare {
            return Err(wrong_state(
                record,
                "a spare; the drill resets it, so move its instance or release it first",
            ));
        }

        let refuse = |why: String| Rejected::BadValue { what: node_key(node), why };
        if let Some(harm) = self.harm_of_reset(record) {
            return Err(refuse(format!("the drill resets it, and {harm}")));
        }

        let is_armed = record.watchdog_report().is_some_and(|it| it.device.is_some());
        let Some(binding) = record.binding().filter(|_| is_armed && record.has_heard_holder()) else {
            return Err(refuse(format!(
                "it reports no armed watchdog; on {node}, run `ha-agent watchdog enable`"
            )));
        };

        let (by, reason) = (order.by.clone(), order.reason.clone());
        let (boot, machine) = (binding.identity.boot, binding.identity.machine.clone());
        let drill = WatchdogDrill { token: events.index, order, boot, machine, result: None };
        self.node_mut(node)?.watchdog_drill = Some(Box::new(drill));

        let text = format!("{by} requested a drill of the watchdog of {node}: {reason}");
        events.push(
            &[about_node(node)],
            EventKind::WatchdogDrillRequested { by, node: node.clone(), reason },
            text,
        );
        Ok(())
    }

    /// What a reset of this spare would interrupt.
    fn harm_of_reset(&self, spare: &NodeRecord) -> Option<String> {
        let used = spare.holdings().next().map(|it| &it.instance).or_else(|| Some(spare.strays().next()?.0));
        if let Some(instance) = used {
            return Some(format!("it still uses a part of {instance}; free that first"));
        }

        let lacks_disk =
            |it: &Replica| it.disk != ReplicaDisk::UpToDate || it.symptom == Some(ReplicaSymptom::DiskFailed);
        let mut copies = spare.holder.iter().flat_map(|it| &it.status.replicas);
        copies.find_map(|ReplicaReport { instance, volume, .. }| {
            let host = self.nodes.get(&self.instances.get(instance)?.node)?;
            let harm = format!("it has the only disk of {instance}; repair that of {} first", host.node.name);
            host.replica(instance, volume).is_some_and(lacks_disk).then_some(harm)
        })
    }

    /// Follows the holder's report, which is in the node's record by now.
    pub(in crate::apply) fn note_watchdog_report(
        &mut self,
        events: &mut Events,
        node: &NodeId,
    ) -> Result<(), Rejected> {
        let record = self.node_mut(node)?;
        confirm_lease(events, record);

        let lacks_grants = record.watchdog_report().is_some_and(|it| it.lacks_grants);
        if let Some(lease) = &mut record.lease {
            lease.lacks_grants_since = lacks_grants.then(|| lease.lacks_grants_since.unwrap_or(events.at));
        }

        if let Some(result) = drill_result(record)
            && let Some(drill) = &mut record.watchdog_drill
        {
            let text = format!("the drill of the watchdog of {node} has {result}");
            drill.result = Some(result.clone());
            events.push(
                &[about_node(node)],
                EventKind::WatchdogDrillEnded { node: node.clone(), result },
                text,
            );
        }
        Ok(())
    }

    /// The log may have forgotten terms that a node has followed since.
    pub(in crate::apply) fn forget_lease_confirmations(&mut self) {
        for lease in self.nodes.values_mut().filter_map(|it| it.lease.as_mut()) {
            (lease.is_confirmed, lease.earlier) = (false, None);
        }
    }
}

fn confirm_lease(events: &mut Events, record: &mut NodeRecord) {
    let (node, follows) = (record.node.name.clone(), record.watchdog_report().and_then(|it| it.follows));
    let (Some(lease), Some(follows)) = (record.lease.as_mut().filter(|it| !it.is_confirmed), follows) else {
        return;
    };

    **lease = lease.after_report(follows);
    if !lease.is_confirmed {
        return;
    }

    let times = lease.terms.as_ref().map(LeaseTerms::times);
    let text = match times {
        Some(times) => format!(
            "{node} holds a service only under a lease of {}, so its watchdog can fence it",
            times.lease
        ),
        None => format!("{node} needs no lease any more, so its watchdog cannot fence it"),
    };
    events.push(&[about_node(&node)], EventKind::LeaseConfirmed { node: node.clone(), times }, text);
}

/// `None` if no drill runs, or the report does not end it.
fn drill_result(record: &NodeRecord) -> Option<WatchdogDrillResult> {
    let drill = record.watchdog_drill.as_ref().filter(|it| it.result.is_none())?;
    let report = record.watchdog_report();

    if let Some(ended) = report.and_then(|it| it.drill.as_ref()).filter(|it| it.token == drill.token) {
        let passed = |reset_after| WatchdogDrillResult::Passed { device: ended.device.clone(), reset_after };
        return Some(ended.reset_time().map_or_else(WatchdogDrillResult::Failed, passed));
    }

    // After a boot, the holder may report before the watchdog is armed.
    let is_armed = report.is_some_and(|it| it.device.is_some());
    let why = match (record.open_watchdog_drill(), is_armed) {
        (Some(_), false) => "the watchdog is no longer armed",
        (None, true) => "the node has booted without a record of the drill",
        (Some(_), true) | (None, false) => return None,
    };
    Some(WatchdogDrillResult::Failed(why.to_owned()))
}
