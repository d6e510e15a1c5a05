//! When the leader has last heard each holder process, and whether it rests.
//!
//! The log says that a holder is silent only after some seconds, and says nothing while there is no leader. So before a fault moves a
//! service or cuts a node's power, the holders concerned must have just repeated to this leader what the log says.

use crate::rules::lease_clock::{LeaseClock, LeaseTime};
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeMap;
use vocabulary::{HOLDER_POLL, HolderStatus, Holding, Millis, Mono, NodeId, REST_MIN, ServiceState};

/// A holder polls or sends a hello within this time. Lower: a decision waits for the next poll. Higher: a node that has just
/// recovered is fenced.
pub(crate) const REPORT_GAP_MAX: Millis = Millis(HOLDER_POLL.0 + 1_000);
/// Polls or hellos count as arriving for this long after the last. Some holder polls in half of it, even if all of them rest: rests are
/// longer only where there are many holders.
pub(crate) const ARRIVING_FOR: Millis = Millis(2 * REST_MIN.0);

/// Lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(crate) struct HolderContacts {
    contacts: BTreeMap<NodeId, HolderMessages>,
    remote_poll_at: Option<LeaseTime>,
    /// The last time at which they were all cut off.
    pub(crate) cut_off_at: Option<Mono>,
}

/// How the leader hears a node's holder process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// An order reaches it at once.
    Polling,
    /// It must be woken to fetch an order. A new leader assumes this until it has seen a poll.
    Resting,
    /// It runs, but has not polled when it should have.
    OnlyHellos,
    /// Nothing arrives, and its last message was a poll.
    Silent,
    /// Nothing arrives, but it may still be resting while its datagrams are lost.
    SilentAtRest,
}

impl Contact {
    pub(crate) fn may_rest(self) -> bool {
        match self {
            Contact::Polling | Contact::Silent => false,
            Contact::Resting | Contact::OnlyHellos | Contact::SilentAtRest => true,
        }
    }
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
    lease_time: LeaseTime,
}

impl Arrival {
    pub(crate) fn at(now: Mono, lease: &LeaseClock) -> Arrival {
        Arrival { heard: lease.is_running(now).then_some(now), lease_time: lease.read(now) }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct HolderMessages {
    /// When the newest report arrived that cannot have been held up.
    heard: Option<Mono>,
    /// The log lacks the newest report.
    is_ahead: bool,
    /// A fault was already confirmed when the holder was heard again after a gap.
    has_missed_onset: bool,
    rest: RestState,
    /// Like `heard`, but for any poll or hello of the bound boot.
    alive_at: Option<Mono>,

    polled_at: Option<LeaseTime>,
    reported_at: Option<LeaseTime>,
    wakeable_at: Option<LeaseTime>,
    /// The last hello of any boot.
    hello_at: Option<LeaseTime>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RestState {
    /// This leader has not heard the holder. An earlier one may have let it rest.
    #[default]
    Unknown,
    /// Its last message was a hello, which does not show that an order would reach it.
    Resting {
        last_hello: LeaseTime,
    },
    Polling,
}

impl RestState {
    pub(crate) fn last_hello(self) -> Option<LeaseTime> {
        match self {
            RestState::Resting { last_hello } => Some(last_hello),
            RestState::Unknown | RestState::Polling => None,
        }
    }
}

impl HolderMessages {
    fn hear(&mut self, heard: Option<Mono>, has_confirmed_fault: impl FnOnce() -> bool) {
        let gap = heard.zip(self.heard).map(|(now, before)| now.since(before));
        let follows_gap = gap.is_none_or(|gap| gap > REPORT_GAP_MAX);

        self.has_missed_onset = (follows_gap || self.has_missed_onset) && has_confirmed_fault();
        self.heard = heard;
    }
}

impl HolderContacts {
    /// Notes the report that a poll has brought.
    pub(crate) fn record(&mut self, node: &NodeId, status: &HolderStatus, Arrival { heard, .. }: Arrival) {
        let contact = self.contacts.entry(node.clone()).or_default();
        contact.hear(heard, || status.holdings().any(Holding::has_confirmed_fault));
        contact.is_ahead = true;

        if heard.is_some() {
            contact.rest = RestState::Polling;
        }
    }

    /// Notes the time of a poll, at any cluster level.
    pub(crate) fn note_poll(&mut self, node: &NodeId, Arrival { heard, lease_time }: Arrival) {
        let contact = self.contacts.entry(node.clone()).or_default();
        contact.polled_at = Some(lease_time);
        contact.alive_at = heard.or(contact.alive_at);
    }

    /// Notes a poll that has come over the network. That of a holder on the leader's own machine passes no firewall, and shows nothing.
    pub(crate) fn note_remote_poll(&mut self, lease_time: LeaseTime) {
        self.remote_poll_at = Some(lease_time);
    }

    /// True if polls from other machines reach this leader.
    pub(crate) fn do_polls_arrive(&self, lease_time: LeaseTime) -> bool {
        self.remote_poll_at.is_some_and(|at| lease_time.since(at) <= ARRIVING_FOR)
    }

    pub(crate) fn contact(&self, record: &NodeRecord, lease_time: LeaseTime) -> Contact {
        let rest = self.rest_state(&record.node.name);
        let may_rest = match rest {
            RestState::Polling => false,
            RestState::Resting { .. } => true,
            RestState::Unknown => {
                let can_rest = record.binding().is_some() && !record.may_have_old_holder();
                let is_stopping =
                    record.holdings().any(|it| matches!(it.state, ServiceState::Stopping { .. }));
                can_rest && !is_stopping
            }
        };

        match (may_rest, record.has_silent_holder()) {
            (false, false) => Contact::Polling,
            (false, true) => Contact::Silent,
            (true, false) => Contact::Resting,
            (true, true) if is_recent(rest.last_hello(), lease_time) => Contact::OnlyHellos,
            (true, true) => Contact::SilentAtRest,
        }
    }

    pub(super) fn any_boot_sends_hellos(&self, node: &NodeId, lease_time: LeaseTime) -> bool {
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
            contact.alive_at = heard.or(contact.alive_at);
        }
        if evidence >= HelloEvidence::Wakeable {
            contact.wakeable_at = Some(lease_time);
        }
        if evidence == HelloEvidence::RepeatsLog {
            let has_fault = |record: &NodeRecord| record.holdings().any(Holding::has_confirmed_fault);
            contact.hear(heard, || state.nodes.get(&node).is_some_and(has_fault));
        }
    }

    pub(crate) fn alive_at(&self, node: &NodeId) -> Option<Mono> {
        self.contacts.get(node)?.alive_at
    }

    pub(crate) fn rest_state(&self, node: &NodeId) -> RestState {
        self.contacts.get(node).map_or(RestState::Unknown, |it| it.rest)
    }

    /// When a hello has last shown [`HelloEvidence::Wakeable`].
    pub(crate) fn wakeable_at(&self, node: &NodeId) -> Option<LeaseTime> {
        self.contacts.get(node)?.wakeable_at
    }

    /// When the newest poll arrived whose report the log has.
    pub(crate) fn reported_at(&self, node: &NodeId) -> Option<LeaseTime> {
        self.contacts.get(node)?.reported_at
    }

    pub(crate) fn note_committed(&mut self, node: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(node) {
            contact.is_ahead = false;
            contact.reported_at = contact.polled_at;
        }
    }

    /// Keeps the node's last sign of life under its new name.
    pub(crate) fn rename(&mut self, old: &NodeId, new: &NodeId) {
        let alive_at = self.alive_at(old);
        self.contacts.insert(new.clone(), HolderMessages { alive_at, ..HolderMessages::default() });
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
pub(super) fn is_recent(at: Option<LeaseTime>, now: LeaseTime) -> bool {
    at.is_some_and(|at| now.since(at) < ARRIVING_FOR)
}
