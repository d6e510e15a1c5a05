//! A holder that has carried its order out rests: it sends hellos instead of polls, until the leader wakes it.
//!
//! It stops polling only while the leader's datagrams are known to arrive. So behind a firewall that drops them, it keeps its long polls.
//!
//! Thousands of holders that poll at once would overload the leader, and their retries would keep it so. So a holder whose polls are not
//! answered sends hellos too, as in a rest that is over. They ask for a wake-up. A busy leader acknowledges them, and the holder then
//! waits for its turn.

use crate::record::{HoldStage, NodeRecord};
use crate::time::after;
use vocabulary::{
    BootId, HELLO_EVERY, Hello, HolderOrder, HolderStatus, Milestone, Millis, Owners, RestDigest, RestOffer,
    Service, ServiceAssignment, WAKE_UP_MAX,
};

/// The longest rest that a holder takes, whatever a member offers.
const LENGTH_MAX: Millis = Millis::secs(600);
/// Polls resume if the first hello is not acknowledged within this time. Higher: where datagrams are dropped, an order can be that late.
const FIRST_ACKNOWLEDGEMENT_MAX: Millis = Millis(250);
/// How long an acknowledgement shows that the holder can be woken. Lower: more replies. Higher: orders wait longer if that stops being true.
const ACKNOWLEDGED_FOR: Millis = Millis::secs(25);
/// The hellos in this last part of that time ask for the next acknowledgement, so that two may be lost.
const RENEW_WITHIN: Millis = Millis(3 * HELLO_EVERY.0);
/// Without a leader, an idle holder polls at most this many times in the length of a rest. Higher: thousands of them hinder the election.
const RETRIES_PER_REST_MAX: u64 = 10;
/// The same limit for a holder that waits for its turn. Only large clusters have a queue, and the next leader wakes it.
const QUEUED_RETRY_MIN: Millis = Millis::secs(20);
/// The longest pause after a failed poll. With it, a holder that cannot be woken still polls twice while the leader waits.
const RETRY_PAUSE_MAX: Millis = Millis(WAKE_UP_MAX.0 - ACKNOWLEDGED_FOR.0);
const _: () = assert!(QUEUED_RETRY_MIN.0 <= RETRY_PAUSE_MAX.0);

#[derive(Debug)]
pub(super) struct Rest {
    offer: RestOffer,
    began_at: Millis,
    /// When the newest hello was sent that a leader has acknowledged.
    acknowledged_at: Option<Millis>,
    /// The last sequence that was used before this rest.
    began_after: u64,
    /// The sequence and the time of the newest hello.
    last_hello: Option<(u64, Millis)>,
}

impl Rest {
    pub(super) fn begin(offer: RestOffer, began_after: u64, now: Millis) -> Rest {
        let offer = RestOffer { length: offer.length.min(LENGTH_MAX), ..offer };
        Rest { offer, began_at: now, acknowledged_at: None, began_after, last_hello: None }
    }

    /// For a holder that was not resting when its polls began to fail.
    pub(super) fn already_over(began_after: u64) -> Rest {
        Rest::begin(RestOffer { digest: RestDigest::EXPIRED, length: Millis(0) }, began_after, Millis(0))
    }

    fn ends_at(&self) -> Millis {
        after(self.began_at, self.offer.length)
    }

    fn wakeable_until(&self) -> Millis {
        match self.acknowledged_at {
            Some(at) => after(at, ACKNOWLEDGED_FOR),
            None => after(self.began_at, FIRST_ACKNOWLEDGEMENT_MAX),
        }
    }

    /// The leader knows that the holder wants to poll, and will wake it.
    fn is_queued(&self) -> bool {
        self.acknowledged_at.is_some_and(|at| self.is_over(at))
    }

    pub(super) fn is_over(&self, now: Millis) -> bool {
        now >= self.ends_at()
    }

    pub(super) fn quiet_until(&self) -> Millis {
        if self.is_queued() { self.wakeable_until() } else { self.ends_at().min(self.wakeable_until()) }
    }

    /// The least time between two polls of a member that does not answer.
    pub(super) fn retry_min(&self) -> Millis {
        if self.is_queued() {
            QUEUED_RETRY_MIN
        } else if self.acknowledged_at.is_some() {
            Millis(self.offer.length.0 / RETRIES_PER_REST_MAX).min(RETRY_PAUSE_MAX)
        } else {
            Millis(0)
        }
    }

    pub(super) fn next_hello(&self) -> Millis {
        self.last_hello_at().map_or(Millis(0), |at| after(at, HELLO_EVERY))
    }

    pub(super) fn last_hello_at(&self) -> Option<Millis> {
        self.last_hello.map(|(_, at)| at)
    }

    pub(super) fn hello(&mut self, boot: BootId, sequence: u64, now: Millis) -> Hello {
        self.last_hello = Some((sequence, now));

        let must_renew = after(now, RENEW_WITHIN) >= self.wakeable_until();
        let asks_for_turn = self.is_over(now) && !self.is_queued();
        let digest = if self.is_over(now) { RestDigest::EXPIRED } else { self.offer.digest };
        Hello { boot, sequence, digest, wants_acknowledgement: must_renew || asks_for_turn }
    }

    pub(super) fn has_sent(&self, sequence: u64) -> bool {
        sequence > self.began_after
    }

    /// Only the newest hello counts, and from the time of its sending, so that a replay extends nothing.
    pub(super) fn acknowledge(&mut self, sequence: u64) {
        if let Some((newest, sent_at)) = self.last_hello
            && newest == sequence
        {
            self.acknowledged_at = Some(sent_at);
        }
    }
}

/// True if the holder has no step ahead for which a leader must confirm the order ([`CONFIRMED_FOR`](crate::CONFIRMED_FOR)).
pub(super) fn is_idle<Target>(
    order: &HolderOrder,
    record: &NodeRecord<Target>,
    status: &HolderStatus,
) -> bool {
    order.reservations().is_empty() && order.assignments().all(|it| has_set_up(it, record, status))
}

fn has_set_up<Target>(
    assignment: &ServiceAssignment,
    record: &NodeRecord<Target>,
    status: &HolderStatus,
) -> bool {
    let instance = &assignment.service.instance;
    let Some((record, holding)) = record.of(instance).zip(status.holding_of(instance)) else { return false };

    let ordered = Service { owners: Owners::default(), ..assignment.service.clone() };
    let has_accepted = record.is_of(assignment) && record.service == ordered;
    let has_begun_restart = assignment.restart.as_ref().is_none_or(|it| holding.restarted == Some(it.token));
    let has_all_parts =
        record.stage == HoldStage::Holding && record.additions.is_empty() && holding.unreserved.is_empty();

    // A service that fails later is repaired without a confirmation.
    let has_started = record.reached >= Some(Milestone::UnitsStarted);
    has_accepted && has_begun_restart && has_all_parts && has_started
}
