//! Draws the conclusions from what a spare has compared.

use crate::state::{ClusterState, DifferenceRecord};
use vocabulary::*;

/// Maximum number of accepted differences of one instance. The oldest are forgotten first.
const ACCEPTED_MAX: usize = 64;

impl ClusterState {
    /// Called after each report of the node.
    pub(super) fn note_differences(&mut self, node: &NodeId, at: Wall) {
        let Some(spare) = self.nodes.get(node) else { return };
        let compared = Vec::from_iter(spare.comparisons().map(|(name, _)| name.clone()));
        for name in &compared {
            self.note_differences_of(name, node, at);
        }
    }

    fn note_differences_of(&mut self, name: &InstanceId, node: &NodeId, at: Wall) {
        let Some((record, spare)) = self.instances.get(name).zip(self.nodes.get(node)) else { return };
        let Some(differences) = self.differences(record, spare) else { return };

        let mut patching_since = record.differences.patching_since.clone();
        patching_since.retain(|it, _| self.nodes.contains_key(it) && *it != record.node);
        if differences.iter().any(|it| it.item.is_package()) {
            patching_since.entry(node.clone()).or_insert(at);
        } else {
            patching_since.remove(node);
        }

        // A spare that was equal has failed for another reason, whatever differs later.
        let mut failed_starts = record.runs.failed_starts.clone();
        let is_equal = differences.is_empty();
        let has_differed =
            failed_starts.get_mut(node).is_some_and(|it| *it.has_differed.get_or_insert(!is_equal));
        if has_differed && is_equal {
            failed_starts.remove(node);
        }

        let is_changed =
            patching_since != record.differences.patching_since || failed_starts != record.runs.failed_starts;
        if is_changed && let Some(record) = self.instances.get_mut(name) {
            (record.differences.patching_since, record.runs.failed_starts) = (patching_since, failed_starts);
        }
    }
}

impl DifferenceRecord {
    pub(super) fn accept(&mut self, differences: Vec<Difference>) {
        self.accepted.extend(differences);
        self.accepted.drain(..self.accepted.len().saturating_sub(ACCEPTED_MAX));
    }
}
