//! Brings the hardware health from the checks of the fence devices into the log, so that a new leader knows which spares are sick.

use super::*;
use crate::state::NodeRecord;
use vocabulary::HealthSeverity;

impl Engine {
    pub(in crate::engine) fn note_health(&mut self, node: &NodeId, levels: &[DeviceCheck]) {
        let Some(record) = self.state.nodes.get(node) else { return };

        let health = health_of(record, levels);
        if record.has_other_health(&health) {
            self.leader_state.health.insert(node.clone(), health);
        } else {
            self.leader_state.health.remove(node);
        }
    }

    /// The steps that record what has been read and is not in the state yet.
    pub(in crate::engine) fn health_updates(&mut self) -> Vec<Step> {
        let state = &self.state;
        let is_kept = state.level.has(LevelRule::HardwareHealth);

        let pending = &mut self.leader_state.health;
        pending.retain(|node, health| {
            is_kept && state.nodes.get(node).is_some_and(|it| it.has_other_health(health))
        });
        pending
            .iter()
            .map(|(node, health)| Step::Health { node: node.clone(), health: health.clone() })
            .collect()
    }
}

/// All that the node's BMC interfaces have found, and as much of the recorded fault as they could not have found.
fn health_of(record: &NodeRecord, levels: &[DeviceCheck]) -> HardwareHealth {
    let bmcs =
        record.node.fencing.iter().zip(levels).filter_map(|(device, check)| Some((device.bmc()?, check)));
    let has_report = levels.iter().any(|it| it.health.is_some());
    let unread =
        bmcs.map(|(bmc, check)| if has_report { unread(bmc, check) } else { HealthSeverity::Critical }).max();

    let mut health = HardwareHealth::default();
    if let Some(recorded) = &record.hardware_fault
        && let Some(unread) = unread.filter(|it| *it > HealthSeverity::Ok)
    {
        health = recorded.health.clone();
        health.severity = health.severity.min(unread);
    }

    levels.iter().filter_map(|it| it.health.as_ref()).for_each(|found| health.merge(found));
    health
}

/// The worst fault that this check may have missed.
fn unread(bmc: &FenceDevice, check: &DeviceCheck) -> HealthSeverity {
    let is_of_running_node = check.power == Some(Power::On) && check.blocker() != Some(FenceFault::Identity);

    match bmc {
        _ if !is_of_running_node => HealthSeverity::Critical,
        _ if !check.health_incomplete => HealthSeverity::Ok,
        // Its details only add warnings to the system's own health, which was read.
        FenceDevice::Redfish { .. } => HealthSeverity::Warning,
        FenceDevice::Ipmi { .. } | FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => {
            HealthSeverity::Critical
        }
    }
}
