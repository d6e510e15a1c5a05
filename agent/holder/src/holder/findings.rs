//! What the node reports beside its holdings: strays, what it lacks for other instances, and what it cannot read.

use super::Holder;
use super::neighbours::Neighbours;
use crate::inspection::{Device, Presence, Unknown};
use crate::record::HoldRecord;
use crate::round::Round;
use crate::strays::{Finding, Part, find_parts, strays_of};
use crate::time::has_lasted;
use std::collections::BTreeMap;
use vocabulary::{INSPECTION_AGE_MAX, InstanceId, Service, SpareReadiness, UnitName};

/// Why the report rests on an old inspection.
#[derive(Debug, Default)]
pub(super) struct Staleness {
    pub(super) of_node: Option<String>,
    /// Empty if the whole report is stale.
    pub(super) of_instances: BTreeMap<InstanceId, String>,
}

impl<Target: Clone> Holder<Target> {
    /// The parts of another instance that are in use here, or of which nothing is known.
    fn foreign_parts<'a>(&self, service: &Service, round: &Round<'a>) -> Vec<Finding<'a>> {
        let is_member = |unit: &UnitName, held: &UnitName| matches!(round.inspection.unit(held), Ok(Some(it)) if it.members.contains(unit));
        let is_own = |part: &Part| match part {
            Part::Unit(unit) => {
                let has_unit = |record: &HoldRecord<Target>| {
                    record.has_part(part) || record.units.iter().any(|held| is_member(unit, held))
                };
                self.records().any(has_unit) || !round.instructions.allowed_units.contains(unit)
            }
            Part::MountPoint(_) | Part::Device(_) | Part::Address(_) => {
                self.records().any(|it| it.has_part(part))
            }
        };

        let mut findings = find_parts(service, round.inspection, self.devices_after);
        findings.retain(|it| !is_own(&it.part));
        findings
    }

    /// Updates the strays. Returns true while a device has not been inspected since that was asked for.
    pub(super) fn watch_for_strays(&mut self, round: &Round<'_>) -> bool {
        let mut strays = BTreeMap::new();
        let mut awaits_devices = false;
        let mut knows_all_parts = true;

        let handed_over = round.instructions.handovers().map(|it| &it.service);
        for service in round.instructions.watched().chain(handed_over) {
            // The parts of the node's own instances are theirs to adopt.
            let is_held = self.record_of(&service.instance).is_some_and(HoldRecord::is_kept);
            let is_assigned =
                round.instructions.assignments().any(|it| it.service.instance == service.instance);
            if is_held || is_assigned {
                continue;
            }

            let findings = self.foreign_parts(service, round);
            awaits_devices |= findings.iter().any(|it| it.usage == Err(Unknown::NotInspected));
            knows_all_parts &= findings.iter().all(|it| it.usage.is_ok());
            if let Some(found) = strays_of(&findings, self.strays.get(&service.instance)) {
                strays.insert(service.instance.clone(), found);
            }
        }
        self.strays = strays;

        // A part that cannot be read must not hold back every start for ever.
        let has_waited_enough = has_lasted(self.devices_after, INSPECTION_AGE_MAX, round.now);
        if let Some(watch) = round.instructions.watch
            && (knows_all_parts || has_waited_enough)
        {
            self.inspected = watch.revision;
        }
        awaits_devices
    }

    /// What the node lacks for each instance that it was checked for, and does not have.
    pub(super) fn readiness(&self, round: &Round<'_>) -> BTreeMap<InstanceId, SpareReadiness> {
        let mut lacks = round.lacks.clone();
        lacks.retain(|instance, _| self.record_of(instance).is_none());

        let neighbours = Neighbours { instances: &self.instances, order: round.instructions.order };
        for service in round.instructions.prepared() {
            if let Some(lacks) = lacks.get_mut(&service.instance) {
                // The last check may have found the same.
                let overlap = neighbours.overlap(service).filter(|it| !lacks.contains(it));
                lacks.splice(0..0, overlap);
            }
        }

        for service in round.instructions.watched() {
            let Some(lacks) = lacks.get_mut(&service.instance) else { continue };
            // The strays include those that the newest inspection has not reached.
            let mut in_use =
                self.strays.get(&service.instance).map(|it| it.findings.clone()).unwrap_or_default();
            for Finding { part, usage } in self.foreign_parts(service, round) {
                match (part, usage) {
                    (Part::MountPoint(_), Ok(sentence)) => in_use.push(sentence),
                    (Part::Device(device), Err(Unknown::Unreadable(why))) => {
                        in_use.push(unread_device(&device, why));
                    }
                    (_, _) => {}
                }
            }
            lacks.splice(0..0, in_use);
        }
        lacks
            .into_iter()
            .map(|(instance, lacks)| (instance, SpareReadiness { lacks, warnings: vec![] }))
            .collect()
    }

    /// A part that cannot be read makes only its own instance stale, as long as the node can read another's.
    pub(super) fn staleness(&mut self, round: &Round<'_>) -> Staleness {
        let Round { now, inspection, .. } = *round;
        let (mut of_instances, mut reads_any_instance) = (BTreeMap::new(), false);

        for (name, work) in &mut self.instances {
            let Some(record) = work.record() else { continue };
            match inspection.first_failure(|part| record.has_part(part)) {
                None => (work.complete_at, reads_any_instance) = (now, true),
                Some(failure) if has_lasted(work.complete_at, INSPECTION_AGE_MAX, now) => {
                    of_instances.insert(name.clone(), failure.to_owned());
                }
                Some(_) => {}
            }
        }

        let is_of_node = |part: &Part| !reads_any_instance || !self.records().any(|it| it.has_part(part));
        match inspection.first_failure(is_of_node) {
            None => self.complete_at = now,
            Some(failure) if has_lasted(self.complete_at, INSPECTION_AGE_MAX, now) => {
                return Staleness { of_node: Some(failure.to_owned()), of_instances: BTreeMap::new() };
            }
            Some(_) => {}
        }
        Staleness { of_node: None, of_instances }
    }
}

/// The warning of each holding while a device of another instance cannot be read. That instance's readiness says it too.
pub(super) fn first_unread_device(round: &Round<'_>) -> Option<String> {
    round.inspection.devices.iter().find_map(|(device, observation)| match &observation.presence {
        Presence::Unreadable(why) => Some(unread_device(device, why)),
        Presence::Present(_) | Presence::Absent => None,
    })
}

fn unread_device(device: &Device, why: &str) -> String {
    format!("cannot tell whether volume {} is in use here: {why}", device.volume.volume)
}
