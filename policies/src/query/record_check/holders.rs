//! What `arm` would change on a node: the differences between the order that its holder process would get, and its report.

use crate::state::holders::strays::stray_parts;
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeSet;
use vocabulary::{Duty, Holding, InstanceId, ServiceAssignment, ServiceMount};

/// Each difference, and the next step. `is_running`: the node sends heartbeats.
pub(super) fn differences(
    state: &ClusterState,
    record: &NodeRecord,
    is_running: bool,
) -> Vec<(String, String)> {
    let (name, Some(holder)) = (&record.node.name, &record.holder) else { return vec![] };
    if holder.is_outdated || holder.is_silent {
        let what = "runs, but its holder has not reported what it has".to_owned();
        let next = format!("wait a few seconds, then see `systemctl status ha-agent-hold` on {name}");
        return Vec::from_iter(is_running.then_some((what, next)));
    }
    if let Some(why) =
        holder.status.stale.as_ref().or_else(|| record.holdings().find_map(|it| it.stale.as_ref()))
    {
        let next = format!("on {name}, see `journalctl -u ha-agent-hold`");
        return vec![(format!("cannot tell what it has: {why}"), next)];
    }

    let order = state.intended_order(record);
    let is_to_stop = |it: &&Holding| matches!(order.duty(&it.instance), Duty::Release(_));
    let mut to_stop = record.holdings().filter(is_to_stop);

    let mut found = vec![];
    for assignment in order.assignments() {
        let instance = &assignment.service.instance;

        // A node with room for one would exchange the one instance for the other.
        let replaced = || if record.is_shared() { None } else { to_stop.next() };
        if let Some(holding) = holder.status.holding_of(instance).or_else(replaced) {
            found.extend(changes(assignment, holding));
        } else {
            let next = format!("if it should stay stopped: hactl instance shutdown {instance} --reason TEXT");
            found.push((format!("does not run {instance}; arming would start it"), next));
        }
    }
    found.extend(to_stop.map(|holding| stop(state, record, &holding.instance)));

    for (instance, strays) in record.strays() {
        let what = format!("does not hold {instance}, but uses its {}", stray_parts(strays));
        found.push((what, format!("end that use on {name}; see `hactl status`")));
    }
    found
}

fn stop(state: &ClusterState, record: &NodeRecord, instance: &InstanceId) -> (String, String) {
    let node = &record.node.name;
    let is_recorded_elsewhere = state.instances.get(instance).is_some_and(|it| it.node != *node);

    let next = if is_recorded_elsewhere && record.is_shared() {
        format!("if it should run there: hactl instance adopt {instance} --node {node} --reason TEXT")
    } else {
        format!("if it should run: hactl instance start {instance} --reason TEXT")
    };
    (format!("runs {instance}; arming would stop it"), next)
}

fn changes(assignment: &ServiceAssignment, holding: &Holding) -> Vec<(String, String)> {
    let (service, instance) = (&assignment.service, &assignment.service.instance);
    if (&holding.instance, holding.epoch) != (instance, assignment.epoch) {
        let what = format!(
            "runs {} in epoch {}; arming would stop it, and start {instance} in epoch {}",
            holding.instance, holding.epoch.0, assignment.epoch.0
        );
        return vec![(what, "apply the current documents, and see `hactl instance adopt --help`".to_owned())];
    }

    let volumes = BTreeSet::from_iter(service.mounts.iter().map(ServiceMount::volume));
    let addresses = BTreeSet::from_iter(service.addresses.iter().map(|it| it.address.ip));
    let mut steps = vec![];
    steps.extend(holding.volumes.difference(&volumes).map(|it| format!("unmount volume {}", it.volume)));
    steps.extend(volumes.difference(&holding.volumes).map(|it| format!("mount volume {}", it.volume)));
    steps.extend(holding.addresses.difference(&addresses).map(|it| format!("remove address {it}")));
    steps.extend(addresses.difference(&holding.addresses).map(|it| format!("add address {it}")));
    for (volume, claimed) in assignment.claims.iter().flatten() {
        if let Some(found) = holding.wwids.get(volume).filter(|it| it.canonical() != claimed.canonical()) {
            steps.push(format!("take volume {volume} from WWID {claimed}, not {found}"));
        }
    }
    if steps.is_empty() {
        return vec![];
    }

    let what = format!("runs {instance} with other parts than recorded; arming would {}", steps.join(", "));
    vec![(what, format!("if the node is right, describe {instance} as it runs: hactl apply -f FILE"))]
}
