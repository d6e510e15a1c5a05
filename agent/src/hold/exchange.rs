//! Shares the holder's [`Link`] between the client's threads and the reconciler.
//!
//! One lock covers the order and the status, so that a report's `seen` and `status` always fit together.

mod clip;

use super::now;
use super::storage::StorageTarget;
use agent_protocol::sealed::RequestNumber;
use clip::clip;
pub(super) use holder::TaggedOrder;
use holder::{CONFIRMED_FOR, Link, NodeRecord, Outgoing, PollResult, SentPoll};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use vocabulary::{
    BootId, HOLDER_POLL, HelloReply, HolderResponse, HolderStatus, InstanceId, MachineId, Millis,
};

pub(super) struct HolderExchange {
    boot: BootId,
    state: Mutex<ExchangeState>,
    /// The link may have something to send.
    link_changed: Condvar,
    /// The reconciler must run a round.
    woken: Condvar,
}

struct ExchangeState {
    link: Link<SocketAddr>,
    is_woken: bool,
}

impl HolderExchange {
    pub(super) fn new(boot: BootId, machine: MachineId) -> HolderExchange {
        let state = Mutex::new(ExchangeState { link: Link::new(boot, machine), is_woken: false });
        HolderExchange { boot, state, link_changed: Condvar::new(), woken: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, ExchangeState> {
        // Poisoning can be ignored, because a panic ends the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change_link<T>(&self, change: impl FnOnce(&mut Link<SocketAddr>) -> T) -> T {
        let result = change(&mut self.lock().link);
        self.link_changed.notify_all();
        result
    }

    pub(super) fn next_number(&self) -> RequestNumber {
        RequestNumber { boot: self.boot, sequence: self.lock().link.next_sequence(now()) }
    }

    pub(super) fn set_members(&self, addresses: &BTreeSet<SocketAddr>) {
        self.change_link(|link| link.set_members(addresses));
    }

    /// Waits until there is something to send.
    pub(super) fn next_outgoing(&self) -> Outgoing<SocketAddr> {
        let mut state = self.lock();
        loop {
            let outgoing = state.link.take_due(now());
            if !outgoing.polls.is_empty() || outgoing.hello.is_some() {
                return outgoing;
            }

            let left = state.link.next_due().map_or(HOLDER_POLL.0, |due| due.0.saturating_sub(now().0));
            let waited = self.link_changed.wait_timeout(state, Duration::from_millis(left));
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    pub(super) fn finish(&self, sent: &SentPoll<SocketAddr>, response: Option<HolderResponse>) {
        if self.change_link(|link| link.finish(sent, response, now())) == PollResult::NewOrder {
            self.wake();
        }
    }

    pub(super) fn hear(&self, reply: HelloReply) {
        self.change_link(|link| link.hear(reply));
    }

    /// See [`Link::quiet_until`].
    pub(super) fn quiet_until(&self) -> Millis {
        self.lock().link.quiet_until()
    }

    pub(super) fn order(&self) -> Option<Arc<TaggedOrder>> {
        self.lock().link.order().cloned()
    }

    /// The order, and when the newest request was sent that a leader has answered.
    pub(super) fn confirmed_order(&self) -> (Option<Arc<TaggedOrder>>, Option<Millis>) {
        let link = &self.lock().link;
        (link.order().cloned(), link.confirmed_at())
    }

    pub(super) fn is_in_force(&self, order: &Arc<TaggedOrder>) -> bool {
        has_order(&self.lock().link, Some(order))
    }

    /// Whether `order` is current, and a leader has confirmed it recently.
    pub(super) fn is_confirmed(&self, order: &Arc<TaggedOrder>) -> bool {
        let link = &self.lock().link;
        has_order(link, Some(order)) && is_confirmed_since(link, Millis(0))
    }

    /// Whether the current order says the same of the instance as `order`, and a leader has confirmed it recently, by its response to a
    /// request that was sent after `since`. What it says of the neighbours may have changed.
    pub(super) fn is_duty_confirmed(
        &self,
        order: &TaggedOrder,
        instance: &InstanceId,
        since: Millis,
    ) -> bool {
        let link = &self.lock().link;
        let is_current =
            link.order().is_some_and(|it| it.content.duty(instance) == order.content.duty(instance));
        is_current && is_confirmed_since(link, since)
    }

    /// Publishes `status` only if the `order` that it was decided under is still current, and returns whether it is.
    pub(super) fn publish_under(
        &self,
        order: Option<&Arc<TaggedOrder>>,
        mut status: HolderStatus,
        record: &NodeRecord<StorageTarget>,
    ) -> bool {
        clip(&mut status);
        self.change_link(|link| {
            let is_current = has_order(link, order);
            if is_current {
                link.publish(status, record, now());
            }
            is_current
        })
    }

    pub(super) fn wake(&self) {
        self.lock().is_woken = true;
        self.woken.notify_all();
    }

    /// Waits until a new order arrives, [`HolderExchange::wake`] is called, or `limit` has passed.
    pub(super) fn wait(&self, limit: Duration) {
        let waited = self.woken.wait_timeout_while(self.lock(), limit, |state| !state.is_woken);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_woken = false;
    }
}

fn is_confirmed_since(link: &Link<SocketAddr>, since: Millis) -> bool {
    link.confirmed_at().is_some_and(|at| at > since && now().0.saturating_sub(at.0) <= CONFIRMED_FOR.0)
}

fn has_order(link: &Link<SocketAddr>, order: Option<&Arc<TaggedOrder>>) -> bool {
    link.order().map(Arc::as_ptr) == order.map(Arc::as_ptr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::LogIndex;

    fn give_order(exchange: &HolderExchange, index: u64) {
        let response = serde_json::json!({ "index": index, "tag": index.to_string(), "order": { "wait": { "why": "" } } });
        exchange.finish(&exchange.next_outgoing().polls[0], serde_json::from_value(response).unwrap());
    }

    #[test]
    fn nothing_is_confirmed_or_published_under_an_order_that_is_gone() {
        let exchange = HolderExchange::new(BootId(1), MachineId::default());
        exchange.set_members(&["127.0.0.1:1".parse().unwrap()].into());
        assert!(exchange.publish_under(None, HolderStatus::default(), &NodeRecord::default()));

        give_order(&exchange, 1);
        let old = exchange.order().unwrap();
        assert!(exchange.is_confirmed(&old));

        give_order(&exchange, 2);
        let released = HolderStatus { released: Some(LogIndex(1)), ..HolderStatus::default() };
        assert!(
            !exchange.publish_under(Some(&old), released, &NodeRecord::default())
                && !exchange.is_confirmed(&old)
        );
        assert_eq!(exchange.next_outgoing().polls[0].poll.report.status.released, None);
    }
}
