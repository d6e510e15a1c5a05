//! Mounts and addresses that a service has to do without on its node.
//!
//! A running service can do without a part that was added later, but a take-over needs every part. So such an instance would not start on
//! a spare.

use crate::model::Waiting;
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::*;

impl NodeRecord {
    /// The mount or address that the holder process has tried to set up, in vain.
    pub(crate) fn failed_part(&self, record: &InstanceRecord) -> Option<Waiting> {
        let parts = &self.started_holding(record)?.parts;
        let mut failed = parts.iter().filter(|it| it.condition == PartCondition::Failed);

        failed.find_map(|it| {
            let what = name_in(&record.instance, &it.part)?;
            Some(Waiting::PartMissing { node: self.node.name.clone(), what, why: it.why.clone() })
        })
    }

    /// Like `failed_part`, but also a part that has just been added to a running service. It may yet fail.
    pub(crate) fn missing_part(&self, record: &InstanceRecord) -> Option<Waiting> {
        self.failed_part(record).or_else(|| {
            let holding = self.started_holding(record).filter(|it| it.state == ServiceState::Running)?;
            let what = untried_part(&record.instance, holding)?;
            Some(Waiting::PartMissing { node: self.node.name.clone(), what, why: None })
        })
    }

    /// `None` also if the service is down for good or its node has a fault: it then has nothing to lose, and a spare may do better.
    fn started_holding(&self, record: &InstanceRecord) -> Option<&Holding> {
        let holding = self.holding_of(record)?;
        let has_started = holding.reached >= Some(Milestone::AddressesAdded);
        let is_down = matches!(holding.state, ServiceState::Failed { .. } | ServiceState::Stopping { .. });

        (has_started && !is_down && holding.faults.is_empty()).then_some(holding)
    }
}

/// A part that the holder process has not heard of, or is setting up.
fn untried_part(instance: &Instance, holding: &Holding) -> Option<String> {
    let volume = instance.volumes.iter().find(|it| !holding.volumes.contains(it));
    let address =
        instance.addresses.iter().map(|it| it.address.ip).find(|it| !holding.addresses.contains(it));
    let mut starting = holding.parts.iter().filter(|it| it.condition == PartCondition::Starting);

    volume
        .map(|it| format!("volume {}", it.volume))
        .or_else(|| address.map(|it| format!("address {it}")))
        .or_else(|| starting.find_map(|it| name_in(instance, &it.part)))
}

/// `None` unless the part is a mount or an address that the instance still has.
fn name_in(instance: &Instance, part: &ServicePart) -> Option<String> {
    match part {
        ServicePart::Mount { path } => {
            let mount = instance.links_and_mounts().find(|it| it.path == *path)?;
            Some(format!("volume {}", mount.volume))
        }
        ServicePart::Address { address } => {
            let is_listed = instance.addresses.iter().any(|it| it.address.ip == *address);
            is_listed.then(|| format!("address {address}"))
        }
        ServicePart::Unit { .. } | ServicePart::Check { .. } => None,
    }
}
