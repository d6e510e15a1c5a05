//! When the leader has last heard each holder process, and whether it rests.
//!
//! The log says that a holder is silent only after some seconds, and says nothing while there is no leader. So before a fault moves a
//! service or cuts a node's power, the holders concerned must have just repeated to this leader what the log says.

use crate::rules::lease_clock::LeaseClock;
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeMap;
use vocabulary::{HOLDER_POLL, HolderStatus, Holding, Millis, Mono, NodeId, REST_MIN};

/// A holder polls or sends a hello within this time. Lower: a decision waits for the next poll. Higher: a node that has just
/// recovered is fenced.
pub(crate) const REPORT_GAP_MAX: Millis = Millis(HOLDER_POLL.0 + 1_000);
/// Polls or hellos count as arriving for this long after the last. Some holder polls in half of it, even if all of them rest: rests are
/// longer only where there are many holders.
pub(crate) const ARRIVING_FOR: Millis = Millis(2 * REST_MIN.0);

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

/// A node whose holder process has sent an authentic hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeardHolder {
    pub node: NodeId,
    pub evidence: HelloEvidence,
    /// False if the boot gets no orders yet, as after a reboot. Its hello then says nothing of the boot that does.
    pub is_bound: bool,
}

/// What a hello shows about its holder. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HelloEvidence {
    /// It runs. If it is bound, no other boot may take its place.
    Runs,
    /// As far as the leader knows, a wake-up would bring a poll. So it does not count as silent.
    Wakeable,
    /// Its report is the one that the log has.
    RepeatsLog,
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

    // These are on the lease clock.
    polled_at: Option<Mono>,
    reported_at: Option<Mono>,
    wakeable_at: Option<Mono>,
    /// The last hello of any boot.
    hello_at: Option<Mono>,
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

    /// Notes the time of a poll, at any cluster level.
    pub(crate) fn note_poll(&mut self, node: &NodeId, lease_time: Mono) {
        self.contacts.entry(node.clone()).or_default().polled_at = Some(lease_time);
    }

    /// Notes a poll that has come over the network. That of a holder on the leader's own machine passes no firewall, and shows nothing.
    pub(crate) fn note_remote_poll(&mut self, lease_time: Mono) {
        let first = self.polled_since(lease_time).unwrap_or(lease_time);
        self.polls = Some(PollSeries { first, last: lease_time });
    }

    /// Since when polls from other machines have been reaching this leader. `None` if they do not.
    pub(crate) fn polled_since(&self, lease_time: Mono) -> Option<Mono> {
        self.polls.filter(|it| lease_time.since(it.last) <= ARRIVING_FOR).map(|it| it.first)
    }

    /// True if the bound boot's last message is a recent hello.
    pub(crate) fn sends_hellos(&self, node: &NodeId, lease_time: Mono) -> bool {
        is_recent(self.rest_state(node).last_hello(), lease_time)
    }

    pub(super) fn any_boot_sends_hellos(&self, node: &NodeId, lease_time: Mono) -> bool {
        is_recent(self.contacts.get(node).and_then(|it| it.hello_at), lease_time)
    }

    pub(crate) fn record_hello(
        &mut self,
        state: &ClusterState,
        HeardHolder { node, evidence, is_bound }: HeardHolder,
        Arrival { heard, lease_time }: Arrival,
    ) {
        let contact = self.contacts.entry(node.clone()).or_default();
        contact.hello_at = Some(lease_time);

        if is_bound {
            contact.rest = RestState::Resting { last_hello: lease_time };
        }
        if evidence >= HelloEvidence::Wakeable {
            contact.wakeable_at = Some(lease_time);
        }
        if evidence == HelloEvidence::RepeatsLog {
            contact.hear(heard, || has_confirmed_fault(state.nodes.get(&node).and_then(NodeRecord::holding)));
        }
    }

    pub(crate) fn rest_state(&self, node: &NodeId) -> RestState {
        self.contacts.get(node).map_or(RestState::Unknown, |it| it.rest)
    }

    /// When a hello has last shown [`HelloEvidence::Wakeable`], on the lease clock.
    pub(crate) fn wakeable_at(&self, node: &NodeId) -> Option<Mono> {
        self.contacts.get(node)?.wakeable_at
    }

    /// When the newest poll arrived whose report the log has, on the lease clock.
    pub(crate) fn reported_at(&self, node: &NodeId) -> Option<Mono> {
        self.contacts.get(node)?.reported_at
    }

    pub(crate) fn note_committed(&mut self, node: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(node) {
            contact.is_ahead = false;
            contact.reported_at = contact.polled_at;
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

/// True within [`ARRIVING_FOR`] of `at`.
pub(super) fn is_recent(at: Option<Mono>, now: Mono) -> bool {
    at.is_some_and(|at| now.since(at) < ARRIVING_FOR)
}
