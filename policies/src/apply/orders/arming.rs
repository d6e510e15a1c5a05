//! Switches automatic failover on and off.

use crate::apply::events::Events;
use crate::event::EventKind;
use crate::model::Rejected;
use crate::state::{Armed, ClusterState, Order, Verification};
use vocabulary::LevelRule;

impl ClusterState {
    /// Arming also says that an operator has verified the state.
    pub(in crate::apply) fn arm(&mut self, events: &mut Events, order: Order) {
        if self.unverified().is_some() {
            self.verification = Verification::Done(events.index);
            self.verified_time = self.level.has(LevelRule::OutdatedReports).then_some(events.at);
            self.renew_reservation_keys(events.index);
        }

        let Order { by, reason, .. } = &order;
        let kind = EventKind::Armed { by: by.clone(), reason: reason.clone(), until: None };
        events.push(&[], kind, format!("{by} armed the cluster: {reason}"));
        self.armed = Armed { armed: true, order };
    }

    pub(in crate::apply) fn disarm(&mut self, events: &mut Events, mut order: Order) {
        // An unverified cluster is never armed by a timer, because only a person can verify its state.
        if self.unverified().is_some() {
            order.until = None;
        }

        let Order { by, reason, until, .. } = &order;
        let kind = EventKind::Disarmed { by: by.clone(), reason: reason.clone(), until: *until };
        events.push(&[], kind, format!("{by} disarmed the cluster: {reason}"));
        self.armed = Armed { armed: false, order };
        self.note_all_left_to_operator(events.at);
    }

    pub(in crate::apply) fn expire_disarm(&mut self, events: &mut Events) -> Result<(), Rejected> {
        let Armed { armed, order } = &self.armed;
        if *armed || !order.has_expired(events.at) {
            return Err(Rejected::NothingLapsed);
        }

        let Order { by, reason, .. } = order;
        let text = format!("the cluster is armed again: the disarm by {by} expired ({reason})");
        events.push(&[], EventKind::DisarmExpired { by: by.clone(), reason: reason.clone() }, text);

        // Do not reword this text: it is replicated state, so every software release must write the same bytes.
        let reason = format!("the time is over for which {by} disarmed it ({reason})");
        let disarm = order.clone();
        self.armed = Armed { armed: true, order: Order::own(&reason, events.at) };

        let nodes = Vec::from_iter(self.nodes.keys().cloned());
        self.note_expiry(events, &disarm, &nodes);
        Ok(())
    }
}
