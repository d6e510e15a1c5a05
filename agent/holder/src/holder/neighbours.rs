//! Whether the other instances on the node stand in the way of one.
//!
//! The members order nothing onto one node that overlaps. But a node still has what it is releasing, and what a changed service has had.

use super::work::InstanceWork;
use crate::record::{HoldRecord, units_and_check};
use std::collections::BTreeMap;
use vocabulary::{Duty, HOLDINGS_MAX, HolderOrder, InstanceId, MountPath, Service, ServiceAssignment};

pub(super) struct Neighbours<'a, Target> {
    pub(super) instances: &'a BTreeMap<InstanceId, Box<InstanceWork<Target>>>,
    pub(super) order: Option<&'a HolderOrder>,
}

impl<Target: Clone> Neighbours<'_, Target> {
    fn records(&self) -> impl Iterator<Item = &HoldRecord<Target>> {
        self.instances.values().filter_map(|it| it.record())
    }

    /// The sentence that names a part of the service which another instance has here.
    pub(super) fn overlap(&self, service: &Service) -> Option<String> {
        self.records().find_map(|record| overlap(service, &record.footprint()))
    }

    /// True if the node may begin to take an instance of which it has nothing yet.
    pub(super) fn leave_room_for(&self, assignment: &ServiceAssignment) -> bool {
        self.leave_room_for_record(&assignment.service)
            && !self.records().any(|it| self.may_be_of_other_tenant(it, assignment))
    }

    /// True if the node may make a record of this service beside the others.
    pub(super) fn leave_room_for_record(&self, service: &Service) -> bool {
        // The older encodings may come from members that read only one holding of a report, and would not see a second.
        let has_room_for_several = matches!(self.order, Some(HolderOrder::Each(_)));
        let records_max = if has_room_for_several { HOLDINGS_MAX } else { 1 };

        self.records().count() < records_max && self.overlap(service).is_none()
    }

    /// An order names no tenant, but the instances that it lists have the same.
    fn may_be_of_other_tenant(&self, record: &HoldRecord<Target>, assignment: &ServiceAssignment) -> bool {
        let is_listed = self.order.is_some_and(|it| it.duty(&record.service.instance) != Duty::Release(None));
        if is_listed {
            record.has_tenant != assignment.has_tenant && !record.has_nothing()
        } else {
            record.has_tenant || assignment.has_tenant
        }
    }
}

/// The sentence that says why the service cannot run beside a neighbour. `None` if it can, or if both are of one instance.
pub fn overlap(service: &Service, neighbour: &Service) -> Option<String> {
    if service.instance == neighbour.instance {
        return None;
    }
    common_part(service, neighbour).map(|part| describe_overlap(&neighbour.instance, &part))
}

pub fn describe_overlap(neighbour: &InstanceId, part: &str) -> String {
    format!("{neighbour} uses {part} on this node; move {neighbour} away, or change one of the two")
}

/// Names a part of `other` that `service` cannot have beside it.
fn common_part(service: &Service, other: &Service) -> Option<String> {
    if let Some(unit) = units_and_check(other).find(|unit| units_and_check(service).any(|it| it == *unit)) {
        return Some(unit.to_string());
    }

    let are_nested = |a: &MountPath, b: &MountPath| a.is_within(b) || b.is_within(a);
    for taken in &other.mounts {
        if service.mounts.iter().any(|it| it.volume() == taken.volume()) {
            return Some(format!("volume {}", taken.mount.volume));
        }
        if service.mounts.iter().any(|it| are_nested(&it.mount.path, &taken.mount.path)) {
            return Some(taken.mount.path.to_string());
        }
    }

    let mut addresses = other.addresses.iter().map(|it| it.address.ip);
    let common = addresses.find(|ip| service.addresses.iter().any(|it| it.address.ip == *ip));
    common.map(|ip| format!("address {ip}"))
}
