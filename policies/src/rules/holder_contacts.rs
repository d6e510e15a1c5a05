//! When the leader has last heard each holder process.
//!
//! The log says that a holder is silent only after some seconds, and says nothing while there is no leader. So before a fault moves a
//! service or cuts a node's power, the holders concerned must have just repeated to this leader what the log says.

use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeMap;
use vocabulary::{HOLDER_POLL, HolderStatus, Holding, Millis, Mono, NodeId};

/// A holder polls or sends a hello within this time. Lower: a decision waits for the next poll. Higher: a node that has just
/// recovered is fenced.
const REPORT_GAP_MAX: Millis = Millis(HOLDER_POLL.0 + 1_000);

/// Lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(crate) struct HolderContacts(BTreeMap<NodeId, HolderContact>);

#[derive(Clone, Copy, Debug, Default)]
struct HolderContact {
    /// When the newest report arrived that cannot have been held up.
    heard: Option<Mono>,
    /// The log lacks the newest report.
    is_ahead: bool,
    /// A fault was already confirmed when the holder was heard again after a gap.
    has_missed_onset: bool,
    rest: RestState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RestState {
    #[default]
    NeverRested,
    /// Its last message was a hello, which does not show that an order would reach it.
    Resting,
    PollingSince(Mono),
}

impl HolderContact {
    fn hear(&mut self, heard: Option<Mono>, has_confirmed_fault: impl FnOnce() -> bool) {
        let gap = heard.zip(self.heard).map(|(now, before)| now.since(before));
        let follows_gap = gap.is_none_or(|gap| gap > REPORT_GAP_MAX);

        self.has_missed_onset = (follows_gap || self.has_missed_onset) && has_confirmed_fault();
        self.heard = heard;
    }
}

fn has_confirmed_fault(holding: Option<&Holding>) -> bool {
    holding.is_some_and(|it| it.faults.iter().any(|fault| fault.is_confirmed))
}

impl HolderContacts {
    /// Notes a report. `heard` is `None` if the report may have waited while this member had no lease.
    pub(crate) fn record(&mut self, node: &NodeId, status: &HolderStatus, heard: Option<Mono>) {
        let contact = self.0.entry(node.clone()).or_default();
        contact.hear(heard, || has_confirmed_fault(status.holding.as_ref()));
        contact.is_ahead = true;

        if let (RestState::Resting, Some(now)) = (contact.rest, heard) {
            contact.rest = RestState::PollingSince(now);
        }
    }

    /// Likewise for a hello. It counts as a report only if it `repeats_log`.
    pub(crate) fn record_hello(
        &mut self,
        state: &ClusterState,
        node: &NodeId,
        repeats_log: bool,
        heard: Option<Mono>,
    ) {
        let contact = self.0.entry(node.clone()).or_default();
        contact.rest = RestState::Resting;

        if repeats_log {
            contact.hear(heard, || has_confirmed_fault(state.nodes.get(node).and_then(NodeRecord::holding)));
        }
    }

    pub(crate) fn rest_state(&self, node: &NodeId) -> RestState {
        self.0.get(node).map_or(RestState::NeverRested, |it| it.rest)
    }

    pub(crate) fn note_committed(&mut self, node: &NodeId) {
        if let Some(contact) = self.0.get_mut(node) {
            contact.is_ahead = false;
        }
    }

    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }

    /// True if the holder has reported something that the log does not have yet.
    pub(crate) fn is_ahead(&self, node: &NodeId) -> bool {
        self.0.get(node).is_some_and(|it| it.is_ahead)
    }

    /// True if the holder has just reported what the log says.
    pub(crate) fn is_fresh(&self, node: &NodeId, now: Mono) -> bool {
        let heard = self.0.get(node).filter(|it| !it.is_ahead).and_then(|it| it.heard);
        heard.is_some_and(|heard| now.since(heard) <= REPORT_GAP_MAX)
    }

    /// True if the node's fault began while this leader was not hearing its holder. The spares may have had it too.
    pub(crate) fn has_missed_onset(&self, node: &NodeId) -> bool {
        self.0.get(node).is_some_and(|it| it.has_missed_onset)
    }
}
