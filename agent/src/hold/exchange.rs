//! The state shared by the client's threads and the reconciler: the leader's current order to this node, and the status to report.
//!
//! One lock covers both, so that a report's `seen` and `status` always fit together.

mod clip;

use super::now;
use crate::protocol::sealed::RequestNumber;
use clip::clip;
use holder::CONFIRMED_FOR;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{
    BootId, HolderOrder, HolderReport, HolderResponse, HolderStatus, INSPECTION_AGE_MAX, LogIndex, MachineId,
    Millis, ReplicaWatch, WatchList,
};

/// The longest pause that a holder takes, whatever a member asks for.
const REQUESTED_PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TaggedOrder {
    pub(super) tag: String,
    pub(super) content: HolderOrder,
    pub(super) watch: Option<WatchList>,
    pub(super) replicas: Vec<ReplicaWatch>,
}

pub(super) struct PollRequest {
    pub(super) report: HolderReport,
    pub(super) known: Option<Arc<TaggedOrder>>,
    sent: Instant,
    sent_since_boot: Millis,
}

pub(super) struct HolderExchange {
    boot: BootId,
    machine: MachineId,
    state: Mutex<ExchangeState>,
    changed: Condvar,
}

#[derive(Default)]
struct ExchangeState {
    order: Option<Arc<TaggedOrder>>,
    seen: LogIndex,
    /// When the response with the index `seen` arrived.
    seen_at: Option<Instant>,
    /// The arrival time of the last response before the log index went backwards, as it does when the members are restored from a backup.
    restored_at: Option<Instant>,
    confirmed: Option<Millis>,
    /// The pause that the newest response asks for, counted from `seen_at`.
    pause: Duration,
    /// `None` until the reconciler has inspected the node.
    status: Option<HolderStatus>,
    /// When the main loop last ended a round.
    published_at: Millis,
    sequence: u64,
    is_woken: bool,
}

impl ExchangeState {
    /// Derived from the clock, so that it keeps growing across restarts of the holder process.
    fn next_sequence(&mut self) -> u64 {
        self.sequence = (self.sequence + 1).max(sequence_of_clock());
        self.sequence
    }
}

/// A request's sequence number that is higher than those of all earlier processes in this boot.
pub(super) fn sequence_of_clock() -> u64 {
    now().0 * 1000
}

impl HolderExchange {
    pub(super) fn new(boot: BootId, machine: MachineId) -> HolderExchange {
        HolderExchange { boot, machine, state: Mutex::default(), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, ExchangeState> {
        // Poisoning can be ignored, because a panic ends the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn next_number(&self) -> RequestNumber {
        RequestNumber { boot: self.boot, sequence: self.lock().next_sequence() }
    }

    /// Waits until the status differs from the argument `unless`, and returns the next request.
    pub(super) fn request(&self, unless: Option<&HolderStatus>) -> PollRequest {
        let waiting = |state: &mut ExchangeState| state.status.is_none() || state.status.as_ref() == unless;
        let mut state = self.changed.wait_while(self.lock(), waiting).unwrap_or_else(PoisonError::into_inner);
        let sequence = state.next_sequence();
        // The polls go on while the main loop hangs, so they must not vouch for its last status.
        if now().0.saturating_sub(state.published_at.0) > INSPECTION_AGE_MAX.0
            && let Some(status) = &mut state.status
        {
            status.stale.get_or_insert_with(|| {
                "its inspection does not end; see `journalctl -u ha-agent-hold`".to_owned()
            });
        }
        let status = state.status.clone().unwrap_or_default();
        let report = HolderReport {
            boot: self.boot,
            machine: self.machine.clone(),
            sequence,
            seen: state.seen,
            status,
        };
        PollRequest { report, known: state.order.clone(), sent: Instant::now(), sent_since_boot: now() }
    }

    /// Applies the response to `request`, unless a newer response has already arrived.
    pub(super) fn accept(&self, request: &PollRequest, response: HolderResponse) {
        let HolderResponse { index, tag, order, pause, watch, replicas } = response;
        let known = request.known.clone().filter(|known| known.tag == tag);
        let Some(order) =
            order.map(|content| Arc::new(TaggedOrder { tag, content, watch, replicas })).or(known)
        else {
            return;
        };
        let mut state = self.lock();
        let was_sent_before = |arrival: Option<Instant>| arrival.is_some_and(|it| request.sent <= it);
        if was_sent_before(state.restored_at) || index < state.seen && was_sent_before(state.seen_at) {
            return;
        }
        if index < state.seen {
            state.restored_at = state.seen_at;
        }
        (state.seen, state.seen_at) = (index, Some(Instant::now()));
        state.confirmed = state.confirmed.max(Some(request.sent_since_boot));
        // The pause was granted for the request's status. A newer one may not have reached the leader.
        let is_reported = state.status.as_ref() == Some(&request.report.status);
        let pause = Duration::from_millis(if is_reported { pause.0 } else { 0 }).min(REQUESTED_PAUSE_MAX);
        if std::mem::replace(&mut state.pause, pause) > pause {
            self.changed.notify_all();
        }
        if state.order.as_ref() != Some(&order) {
            // A holder that has just started has not looked for strays, and its status would tell the leader that they are gone.
            if state.order.is_none() && order.watch.is_some() {
                state.status = None;
            }
            let token = order.content.token();
            if let Some(status) = &mut state.status {
                status.released = status.released.filter(|released| Some(*released) == token);
            }
            (state.order, state.is_woken) = (Some(order), true);
            self.changed.notify_all();
        }
    }

    /// The pause between polls that the leader last asked for.
    pub(super) fn pause(&self) -> Duration {
        self.lock().pause
    }

    /// Waits until `extra` after the end of that pause; a newer response can shorten or renew it. Returns false if there was nothing to
    /// wait for.
    pub(super) fn wait_out_pause(&self, extra: Duration) -> bool {
        let (mut state, mut has_waited) = (self.lock(), false);
        while !state.pause.is_zero()
            && let Some(left) = state.seen_at.and_then(|at| (state.pause + extra).checked_sub(at.elapsed()))
        {
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            has_waited = true;
        }
        has_waited
    }

    /// Waits for `limit`, or until a new status or a response makes the pause shorter than `requested`.
    pub(super) fn back_off(&self, limit: Duration, requested: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), limit, |state| state.pause >= requested));
    }

    pub(super) fn order(&self) -> Option<Arc<TaggedOrder>> {
        self.lock().order.clone()
    }

    /// The order, and when the newest request was sent that a leader has answered.
    pub(super) fn confirmed_order(&self) -> (Option<Arc<TaggedOrder>>, Option<Millis>) {
        let state = self.lock();
        (state.order.clone(), state.confirmed)
    }

    pub(super) fn is_in_force(&self, order: &Arc<TaggedOrder>) -> bool {
        self.lock().has(order)
    }

    /// Whether `order` is current, and a leader has confirmed it recently.
    pub(super) fn is_confirmed(&self, order: &Arc<TaggedOrder>) -> bool {
        self.is_confirmed_since(order, Millis(0))
    }

    /// Like [`HolderExchange::is_confirmed`], but only by the response to a request that was sent after `since`.
    pub(super) fn is_confirmed_since(&self, order: &Arc<TaggedOrder>, since: Millis) -> bool {
        let state = self.lock();
        let is_recent = |at: Millis| at > since && now().0.saturating_sub(at.0) <= CONFIRMED_FOR.0;
        state.has(order) && state.confirmed.is_some_and(is_recent)
    }

    /// Publishes `status` only if the `order` that it was decided under is still current, and returns whether it is.
    pub(super) fn publish_under(&self, order: Option<&Arc<TaggedOrder>>, mut status: HolderStatus) -> bool {
        clip(&mut status);
        let mut state = self.lock();
        if state.order.as_ref().map(Arc::as_ptr) != order.map(Arc::as_ptr) {
            return false;
        }

        state.published_at = now();
        if state.status.as_ref() != Some(&status) {
            // End the pause, so that the polls carry the status if its report is lost.
            (state.status, state.pause) = (Some(status), Duration::ZERO);
            self.changed.notify_all();
        }
        true
    }

    pub(super) fn wake(&self) {
        self.lock().is_woken = true;
        self.changed.notify_all();
    }

    /// Waits until a new order arrives, [`HolderExchange::wake`] is called, or `limit` has passed.
    pub(super) fn wait(&self, limit: Duration) {
        let waited = self.changed.wait_timeout_while(self.lock(), limit, |state| !state.is_woken);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_woken = false;
    }
}

impl ExchangeState {
    fn has(&self, order: &Arc<TaggedOrder>) -> bool {
        self.order.as_ref().is_some_and(|it| Arc::ptr_eq(it, order))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HolderExchange {
        fn publish(&self, status: HolderStatus) {
            assert!(self.publish_under(self.order().as_ref(), status));
        }
    }

    fn exchange() -> HolderExchange {
        let exchange = HolderExchange::new(BootId(1), MachineId::default());
        exchange.publish(HolderStatus::default());
        exchange
    }

    /// A response that orders the node to release its instance. Its fencing token and tag both equal `index`.
    fn response(index: u64) -> HolderResponse {
        let service =
            serde_json::json!({ "instance": "db", "mounts": [], "addresses": [], "units": [], "owners": {} });
        let service = serde_json::from_value(service).unwrap();
        let handover = vocabulary::Handover { token: LogIndex(index), epoch: vocabulary::Epoch(1), service };
        let order = HolderOrder::Release {
            handover: Some(Box::new(handover)),
            prepare: vec![],
            reservations: vec![],
            tests: vec![],
        };
        HolderResponse {
            watch: None,
            replicas: vec![],
            index: LogIndex(index),
            tag: index.to_string(),
            order: Some(order),
            pause: Millis(0),
        }
    }

    #[test]
    fn a_lower_index_counts_only_if_it_was_asked_for_afterwards() {
        let exchange = exchange();
        let [first, late, later] = [(); 3].map(|()| exchange.request(None));
        exchange.accept(&first, response(100));
        exchange.accept(&late, response(98));
        assert_eq!(exchange.order().unwrap().tag, "100");
        exchange.accept(&exchange.request(None), response(5));
        exchange.accept(&later, response(99));
        assert_eq!(exchange.order().unwrap().tag, "5");
        assert_eq!(exchange.request(None).report.seen, LogIndex(5));
    }

    #[test]
    fn a_pause_lasts_until_its_end_or_a_newer_response() {
        let (exchange, pause) = (exchange(), Millis::secs(50));
        assert!(!exchange.wait_out_pause(Duration::ZERO));
        let began = Instant::now();
        exchange.accept(&exchange.request(None), HolderResponse { pause: Millis(20), ..response(1) });
        exchange.wait_out_pause(Duration::ZERO);
        assert!(began.elapsed() >= Duration::from_millis(20));
        exchange.accept(&exchange.request(None), HolderResponse { pause, ..response(1) });
        assert_eq!(exchange.pause(), Duration::from_secs(50));
        exchange.publish(HolderStatus {
            prepared: [("db".parse().unwrap(), Default::default())].into(),
            ..Default::default()
        });
        assert!(!exchange.wait_out_pause(Duration::ZERO), "a new status ends it");
        exchange.accept(&exchange.request(None), HolderResponse { pause, ..response(1) });
        let began = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| exchange.wait_out_pause(Duration::ZERO));
            exchange.accept(&exchange.request(None), response(2));
        });
        assert!(began.elapsed() < Duration::from_secs(40));
    }

    #[test]
    fn a_new_status_ends_a_backoff_and_a_late_response_begins_no_pause() {
        let exchange = exchange();
        let pausing = || HolderResponse { pause: Millis::secs(50), ..response(1) };
        exchange.accept(&exchange.request(None), pausing());
        let (late, requested, began) = (exchange.request(None), exchange.pause(), Instant::now());
        exchange.back_off(Duration::from_millis(20), requested);
        assert!(began.elapsed() >= Duration::from_millis(20));
        std::thread::scope(|scope| {
            scope.spawn(|| exchange.back_off(requested, requested));
            exchange.publish(HolderStatus { released: Some(LogIndex(1)), ..HolderStatus::default() });
        });
        assert!(began.elapsed() < Duration::from_secs(40));
        exchange.accept(&late, pausing());
        assert_eq!(exchange.pause(), Duration::ZERO);
    }

    #[test]
    fn an_answer_without_an_order_means_the_one_that_its_request_knew() {
        let exchange = exchange();
        exchange.accept(&exchange.request(None), response(1));
        let [a, b] = [(); 2].map(|()| exchange.request(None));
        exchange.accept(&a, response(2));
        exchange.accept(&b, HolderResponse { tag: "1".into(), order: None, ..response(3) });
        assert_eq!(exchange.order().unwrap().tag, "1");
    }

    #[test]
    fn nothing_is_claimed_or_released_under_an_order_that_is_gone() {
        let exchange = exchange();
        exchange.accept(&exchange.request(None), response(1));
        let old = exchange.order().unwrap();
        let released = HolderStatus { released: Some(LogIndex(1)), ..HolderStatus::default() };
        assert!(exchange.publish_under(Some(&old), released.clone()) && exchange.is_confirmed(&old));
        assert_eq!(exchange.request(None).report.status, released);
        exchange.accept(&exchange.request(None), response(2));
        assert_eq!(exchange.request(None).report.status.released, None);
        assert!(!exchange.publish_under(Some(&old), released.clone()) && !exchange.is_confirmed(&old));
        assert_eq!(exchange.request(None).report.status.released, None);
    }

    #[test]
    fn a_status_that_the_main_loop_does_not_renew_is_stale() {
        let exchange = exchange();
        assert_eq!(exchange.request(None).report.status.stale, None);
        exchange.lock().published_at = Millis(now().0 - INSPECTION_AGE_MAX.0 - 1);
        assert!(exchange.request(None).report.status.stale.is_some());
        exchange.publish(HolderStatus::default());
        assert_eq!(exchange.request(None).report.status.stale, None);
    }
}
