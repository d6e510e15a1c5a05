//! What `arm` would change on a node: the differences between the order that its holder process would get, and its report.

use crate::state::holders::strays::stray_parts;
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeSet;
use vocabulary::{HolderOrder, Holding, ServiceAssignment, ServiceMount};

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
    if let Some(why) = &holder.status.stale {
        let next = format!("on {name}, see `journalctl -u ha-agent-hold`");
        return vec![(format!("cannot tell what it has: {why}"), next)];
    }

    let mut found = match (state.intended_order(record), record.holding()) {
        (HolderOrder::Hold(assignment), Some(holding)) => changes(&assignment, holding),
        (HolderOrder::Hold(assignment), None) => {
            let instance = &assignment.service.instance;
            let next = format!("if it should stay stopped: hactl instance shutdown {instance} --reason TEXT");
            vec![(format!("does not run {instance}; arming would start it"), next)]
        }
        (HolderOrder::Release { .. }, Some(Holding { instance, .. })) => {
            let next = format!("if it should run: hactl instance start {instance} --reason TEXT");
            vec![(format!("runs {instance}; arming would stop it"), next)]
        }
        (HolderOrder::Release { .. }, None) | (HolderOrder::Wait { .. }, _) => vec![],
    };
    for (instance, strays) in record.strays() {
        let what = format!("does not hold {instance}, but uses its {}", stray_parts(strays));
        found.push((what, format!("end that use on {name}; see `hactl status`")));
    }
    found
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
