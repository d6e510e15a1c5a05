//! Adds up the time that counts against each open deadline.

use super::Deadline;
use crate::rules::lease_clock::LeaseTime;
use std::collections::BTreeMap;
use vocabulary::Millis;

/// What an excuse does to a stopwatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The node gets its whole time again afterwards. An outage is noticed late, and the node may have to begin its task anew.
    Restarts,
    /// The node keeps the time that it had left.
    Pauses,
}

/// Lost with the leadership, so a new leader gives each node its whole time again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stopwatches {
    counted: BTreeMap<Deadline, Millis>,
    advanced_at: LeaseTime,
}

impl Stopwatches {
    /// Keeps only the `open` deadlines, each of which comes with the effect of its excuse. A new one starts at zero.
    pub(super) fn advance(&mut self, open: Vec<(Deadline, Option<Effect>)>, now: LeaseTime) {
        let passed = now.since(self.advanced_at);
        let before = std::mem::take(&mut self.counted);

        for (deadline, effect) in open {
            let counted = match (before.get(&deadline), effect) {
                (None, _) | (Some(_), Some(Effect::Restarts)) => Millis(0),
                (Some(counted), Some(Effect::Pauses)) => *counted,
                (Some(counted), None) => Millis(counted.0 + passed.0),
            };
            self.counted.insert(deadline, counted);
        }
        self.advanced_at = now;
    }

    /// `None` if the deadline was not open at the last pass.
    pub(crate) fn counted(&self, deadline: &Deadline) -> Option<Millis> {
        self.counted.get(deadline).copied()
    }
}
