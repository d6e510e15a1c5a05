//! When the leader has last heard each holder process, and whether it rests.
//!
//! The log says that a holder is silent only after some seconds, and says nothing while there is no leader. So before a fault moves a
//! service or cuts a node's power, the holders concerned must have just repeated to this leader what the log says.

use crate::model::Verdict;
use crate::rules::lease_clock::LeaseClock;
use crate::state::{ClusterState, NodeRecord};
use crate::util::records::Tag;
use std::collections::BTreeMap;
use vocabulary::{HOLDER_POLL, HolderStatus, Holding, Millis, Mono, NodeId, REST_MIN};

/// A holder polls or sends a hello within this time. Lower: a decision waits for the next poll. Higher: a node that has just
/// recovered is fenced.
const REPORT_GAP_MAX: Millis = Millis(HOLDER_POLL.0 + 1_000);
/// Some holder polls within this time, even if all of them rest: rests are longer only where there are many holders.
pub(crate) const POLL_GAP_MAX: Millis = Millis(2 * REST_MIN.0);
/// The time for some holders to end their rests, and then to count as silent.
const CUT_OFF_SHOWS_WITHIN: Millis = Millis(2 * POLL_GAP_MAX.0);

/// Lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(crate) struct HolderContacts {
    contacts: BTreeMap<NodeId, HolderContact>,
    polls: Option<PollSeries>,
    /// The last time at which they were all cut off. It is not on the lease clock.
    pub(crate) cut_off_at: Option<Mono>,
}

/// The polls of all holders since the last gap, on the lease clock.
#[derive(Clone, Copy, Debug)]
struct PollSeries {
    first: Mono,
    last: Mono,
}

/// When a report or a hello has arrived.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    /// `None` if the message may have waited while this member had no lease.
    heard: Option<Mono>,
    lease_time: Mono,
}

impl Arrival {
    pub(crate) fn at(now: Mono, lease: &LeaseClock) -> Arrival {
        Arrival { heard: lease.is_running(now).then_some(now), lease_time: lease.read(now) }
    }
}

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

/// The times are on the lease clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RestState {
    /// This leader has not heard the holder. An earlier one may have let it rest.
    #[default]
    Unknown,
    /// Its last message was a hello, which does not show that an order would reach it.
    Resting {
        last_hello: Mono,
    },
    Polling {
        since: Mono,
    },
}

impl RestState {
    pub(crate) fn may_rest(self) -> bool {
        !matches!(self, RestState::Polling { .. })
    }

    pub(crate) fn last_hello(self) -> Option<Mono> {
        match self {
            RestState::Resting { last_hello } => Some(last_hello),
            RestState::Unknown | RestState::Polling { .. } => None,
        }
    }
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
    /// Notes the report that a poll has brought.
    pub(crate) fn record(
        &mut self,
        node: &NodeId,
        status: &HolderStatus,
        Arrival { heard, lease_time }: Arrival,
    ) {
        let contact = self.contacts.entry(node.clone()).or_default();
        contact.hear(heard, || has_confirmed_fault(status.holding.as_ref()));
        contact.is_ahead = true;

        if contact.rest.may_rest() && heard.is_some() {
            contact.rest = RestState::Polling { since: lease_time };
        }
    }

    /// Notes a poll that has come over the network. That of a holder on the leader's own machine passes no firewall, and shows nothing.
    pub(crate) fn note_remote_poll(&mut self, lease_time: Mono) {
        let first = self.polled_since(lease_time).unwrap_or(lease_time);
        self.polls = Some(PollSeries { first, last: lease_time });
    }

    /// Since when polls from other machines have been reaching this leader. `None` if they do not.
    pub(crate) fn polled_since(&self, lease_time: Mono) -> Option<Mono> {
        self.polls.filter(|it| lease_time.since(it.last) <= POLL_GAP_MAX).map(|it| it.first)
    }

    /// True if no poll arrives, and the holders of several healthy nodes are silent. The likely fault is then at the members.
    pub(crate) fn are_cut_off(&self, state: &ClusterState, lease_time: Mono) -> bool {
        let should_report =
            |it: &&NodeRecord| it.verdict == Verdict::Healthy && !it.is_down() && it.maintenance.is_none();
        let mut missed = state.nodes.tagged(Tag::SilentHolder).filter(should_report);
        self.polled_since(lease_time).is_none() && missed.nth(1).is_some()
    }

    /// True if the polls have ended so recently that `are_cut_off` could not yet show it.
    pub(crate) fn may_be_cut_off(&self, lease_time: Mono) -> bool {
        self.polls
            .is_some_and(|it| (REPORT_GAP_MAX..CUT_OFF_SHOWS_WITHIN).contains(&lease_time.since(it.last)))
    }

    /// Notes a hello. It counts as a report only if it `repeats_log`.
    pub(crate) fn record_hello(
        &mut self,
        state: &ClusterState,
        node: &NodeId,
        repeats_log: bool,
        Arrival { heard, lease_time }: Arrival,
    ) {
        let contact = self.contacts.entry(node.clone()).or_default();
        contact.rest = RestState::Resting { last_hello: lease_time };

        if repeats_log {
            contact.hear(heard, || has_confirmed_fault(state.nodes.get(node).and_then(NodeRecord::holding)));
        }
    }

    pub(crate) fn rest_state(&self, node: &NodeId) -> RestState {
        self.contacts.get(node).map_or(RestState::Unknown, |it| it.rest)
    }

    pub(crate) fn note_committed(&mut self, node: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(node) {
            contact.is_ahead = false;
        }
    }

    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.contacts.remove(node);
    }

    /// True if the holder has reported something that the log does not have yet.
    pub(crate) fn is_ahead(&self, node: &NodeId) -> bool {
        self.contacts.get(node).is_some_and(|it| it.is_ahead)
    }

    /// True if the holder has just reported what the log says.
    pub(crate) fn is_fresh(&self, node: &NodeId, now: Mono) -> bool {
        let heard = self.contacts.get(node).filter(|it| !it.is_ahead).and_then(|it| it.heard);
        heard.is_some_and(|heard| now.since(heard) <= REPORT_GAP_MAX)
    }

    /// True if the node's fault began while this leader was not hearing its holder. The spares may have had it too.
    pub(crate) fn has_missed_onset(&self, node: &NodeId) -> bool {
        self.contacts.get(node).is_some_and(|it| it.has_missed_onset)
    }
}
