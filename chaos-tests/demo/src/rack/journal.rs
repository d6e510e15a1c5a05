//! The rack's journal: commands, reported states and actual effects, each with its time.
//!
//! What this is: a list of changes as plain data, from the first state on.
//! Why it exists: whoever judges a run needs the order of these exactly; the report's events are sentences for people.
//! What it never does: forget in silence; it says how many of its oldest changes are gone. What ipmi_sim is told and tells
//! is not in it: only our own BMC says so exactly.

use policies::{NodeId, VolumeId};
use provisioning::rack::{BootChange, PortChange};
use provisioning::storage::protocol::{SnapshotChange, VolumeChange};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Changes that are kept; older ones are forgotten, so that a rack can run for days. A scenario of a minute makes about
/// a thousand, nearly all of them readings of spares.
const CHANGES_MAX: usize = 20_000;

/// An event that the checkers need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JournalEvent {
    /// A node has power from now on, or no longer.
    Power { node: NodeId, on: bool },
    /// Its BMC took a command over the network.
    Commanded {
        node: NodeId,
        /// True if the command leaves it on, as a reset does.
        on: bool,
    },
    /// Its BMC took the order over the network to ask the operating system to shut down.
    Asked { node: NodeId },
    /// Its BMC reported this power state to a client.
    #[serde(rename = "told")]
    ReportedPower { node: NodeId, on: bool },
    /// The array carried out a change.
    Volume { volume: VolumeId, change: VolumeChange },
    /// The array kept a volume's state.
    Snapshot { volume: VolumeId, change: SnapshotChange },
    /// Writes of an initiator arrive from now on, for it has the right or a session, or they do no longer.
    Reach { volume: VolumeId, initiator: String, open: bool },
    /// The switch carried out a change. Token 0: so it was at first.
    Port { port: String, change: PortChange },
    /// The boot service carried out a change.
    Boot { node: NodeId, change: BootChange },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// When, ns since the rack's start.
    pub at: u64,
    pub change: JournalEvent,
}

/// All that was noted, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    /// How many of the oldest changes are gone.
    pub forgotten: u64,
    pub changes: VecDeque<JournalEntry>,
}

impl Journal {
    pub(super) fn add(&mut self, at: u64, change: JournalEvent) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
            self.forgotten += 1;
        }
        self.changes.push_back(JournalEntry { at, change });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_forgotten_is_counted() {
        let mut journal = Journal::default();
        for at in 0..CHANGES_MAX as u64 + 3 {
            journal.add(at, JournalEvent::Power { node: "n1".parse().unwrap(), on: true });
        }
        assert_eq!((journal.forgotten, journal.changes.len()), (3, CHANGES_MAX));
        assert_eq!(journal.changes.front().map(|noted| noted.at), Some(3));
    }
}
