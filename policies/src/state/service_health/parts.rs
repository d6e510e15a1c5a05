//! The condition of each mount, address, unit and check of a service.
//!
//! A holder lists only the parts that are not up, so its silence about a part counts only in a current report of a release that lists any.

use super::ServiceCondition;
use crate::state::{ClusterState, InstanceRecord};
use vocabulary::{
    Dependency, Holding, Instance, PartCondition, PartStatus, ServicePart, ServiceState, VolumeId,
};

impl ClusterState {
    pub fn part_status(&self, record: &InstanceRecord, part: ServicePart) -> PartStatus {
        let (condition, why) = self.part_condition(record, &part);
        PartStatus { part, condition, why }
    }

    fn part_condition(&self, record: &InstanceRecord, part: &ServicePart) -> (PartCondition, Option<String>) {
        let Some((host, health)) = self.nodes.get(&record.node).zip(self.service_health(record)) else {
            return (PartCondition::Unknown, None);
        };

        match (health.condition, host.holding_of(record)) {
            (ServiceCondition::Stopped, _) => (PartCondition::Stopped, None),
            (ServiceCondition::Starting, None) => (PartCondition::Starting, None),
            (ServiceCondition::Unknown, _) | (_, None) => (PartCondition::Unknown, None),
            (_, Some(_)) if host.may_have_old_holder() => (
                PartCondition::Unknown,
                Some("not reported until the members and the node are upgraded".to_owned()),
            ),
            (_, Some(holding)) => reported(&record.instance, holding, part),
        }
    }
}

fn reported(instance: &Instance, holding: &Holding, part: &ServicePart) -> (PartCondition, Option<String>) {
    if let Some(fault) = holding.faults.iter().find(|it| depends_on(instance, part, &it.dependency)) {
        return (PartCondition::Failed, Some(fault.why.clone()));
    }
    if let Some(status) = holding.parts.iter().find(|it| it.part == *part) {
        return (status.condition, status.why.clone());
    }

    // The holder may not have heard yet of a part that was just added.
    let is_held = match part {
        ServicePart::Mount { .. } => holding.volumes.iter().any(|it| is_mount_of(instance, part, &it.volume)),
        ServicePart::Address { address } => holding.addresses.contains(address),
        ServicePart::Unit { .. } | ServicePart::Check { .. } => true,
    };
    let is_stopping = matches!(holding.state, ServiceState::Stopping { .. });
    match (is_held, is_stopping) {
        (true, _) => (PartCondition::Up, None),
        (false, true) => (PartCondition::Stopped, None),
        (false, false) => (PartCondition::Starting, None),
    }
}

fn depends_on(instance: &Instance, part: &ServicePart, dependency: &Dependency) -> bool {
    match dependency {
        Dependency::Link { address }
        | Dependency::Gateway { address, .. }
        | Dependency::Neighbour { address, .. } => *part == ServicePart::Address { address: *address },
        Dependency::Portal { volume } | Dependency::Volume { volume } => is_mount_of(instance, part, volume),
    }
}

fn is_mount_of(instance: &Instance, part: &ServicePart, volume: &VolumeId) -> bool {
    let ServicePart::Mount { path } = part else { return false };
    instance.links_and_mounts().any(|mount| mount.path == *path && mount.volume == *volume)
}
