//! **No volume and no address is in use on two machines by our action.** An operator may mount a volume that a holder has. A holder
//! may mount one that an operator has only while the cluster cannot know of that.

use super::{Evidence, TICK};
use checkers::HeldResource;
use std::collections::{BTreeMap, BTreeSet};

/// A holder finds a mount within 2 s. Its report and the leader's next order take up to two polls. In ms.
const KNOWN_AFTER: u64 = 8_000;

#[derive(Debug, Default)]
pub(super) struct SharingRule {
    /// What the holders had at the last observation.
    held: BTreeSet<(usize, HeldResource)>,
    /// For each operator's mount, how long its holder has been able to report it. It stays known once it is.
    reportable_for: BTreeMap<(usize, HeldResource), u64>,
}

impl SharingRule {
    pub(super) fn check(&mut self, Evidence { now, .. }: Evidence<'_>) -> Result<(), String> {
        self.reportable_for.retain(|(number, part), _| now.machines[*number].operator_mounts.contains(part));
        for (number, machine) in now.machines.iter().enumerate() {
            for part in &machine.operator_mounts {
                let length = self.reportable_for.entry((number, part.clone())).or_default();
                if now.has_quorum && machine.can_be_asked() {
                    *length += TICK;
                } else if *length < KNOWN_AFTER {
                    *length = 0;
                }
            }
        }

        let machines = now.machines.iter().enumerate();
        let held = machines.flat_map(|(number, it)| it.parts.iter().map(move |part| (number, part.clone())));
        let before = std::mem::replace(&mut self.held, held.collect());

        for (number, part) in self.held.difference(&before) {
            let is_elsewhere = |(other, same): &(usize, HeldResource)| other != number && same == part;
            if let Some((other, _)) = self.held.iter().find(|it| is_elsewhere(it)) {
                return Err(format!("machine {number} takes {part}, which the holder of {other} has"));
            }

            let mut known = self.reportable_for.iter().filter(|(_, length)| **length >= KNOWN_AFTER);
            if let Some(((other, _), _)) = known.find(|(mount, _)| is_elsewhere(mount)) {
                return Err(format!("machine {number} takes {part}, which an operator has on {other}"));
            }
        }
        Ok(())
    }
}
