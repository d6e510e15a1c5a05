//! The holder's part: asks the feeder for a lease, and says whether the node may take a service, must let go, and follows its order.

use crate::messages::{FeederState, FeederTask, Lease};
use vocabulary::{LogIndex, Millis, WatchdogOrder, WatchdogReport};

/// A feeder that has written nothing for this long does not run. Lower: its restart suspends the lease. Higher: a watchdog that was
/// disabled counts for longer.
const STATE_AGE_MAX: Millis = Millis::secs(5);

/// What a round of the holder knows.
#[derive(Clone, Copy, Debug)]
pub struct LeaseView<'a> {
    pub now: Millis,
    /// `None` until a leader has answered, and from members before release 0.5.
    pub order: Option<&'a WatchdogOrder>,
    pub feeder: Option<&'a FeederState>,
}

impl<'a> LeaseView<'a> {
    /// The lease that the watchdog enforces, unless the order has suspended it.
    pub fn lease(&self) -> Option<&'a Lease> {
        let is_suspended = self.order.is_some_and(|it| it.terms.is_none());
        if is_suspended { None } else { self.feeder?.lease.as_ref() }
    }

    /// True if the node must let go of all that it has.
    pub fn has_ended(&self) -> bool {
        self.lease().is_some_and(|it| self.now >= it.until)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Requester {
    needed_since: Option<Millis>,
}

impl Requester {
    /// True if the order asks for no lease, or the feeder has begun the one that it asks for. An earlier request's does not count: the feeder
    /// may be giving that up just now.
    pub fn may_take(&self, view: &LeaseView<'_>) -> bool {
        let Some(order) = view.order.filter(|it| it.terms.is_some()) else { return true };
        self.has_lease_of(order, view) && !view.has_ended()
    }

    /// Since when the node has waited for a lease to begin.
    pub fn waits_since(&self, view: &LeaseView<'_>) -> Option<Millis> {
        self.needed_since.filter(|_| !self.may_take(view))
    }

    /// What to tell the feeder after a round. `None` if its last task must stand, because this process has not heard the terms yet.
    pub fn task(&mut self, view: &LeaseView<'_>, holds: bool, is_to_take: bool) -> Option<FeederTask> {
        // The feeder must first see that nothing is left under a lease that has ended.
        let is_needed = holds || (is_to_take && !view.has_ended());
        self.needed_since = is_needed.then(|| self.needed_since.unwrap_or(view.now));

        let order = match view.order {
            Some(order) => order.clone(),
            None if holds => return None,
            None => WatchdogOrder::default(),
        };
        Some(FeederTask { order, needed_since: self.needed_since })
    }

    /// `None` for a node that has no feeder, and has never had a lease.
    pub fn report(&self, view: &LeaseView<'_>, holds: bool) -> Option<WatchdogReport> {
        if view.feeder.is_none() && view.order.is_none_or(|it| it.revision == LogIndex::default()) {
            return None;
        }

        let is_fresh = |it: &&FeederState| view.now.0.saturating_sub(it.written_at.0) <= STATE_AGE_MAX.0;
        let running = view.feeder.filter(is_fresh);
        let device =
            running.map_or_else(|| Err("ha-agent-watchdog does not run".to_owned()), |it| it.device.clone());

        Some(WatchdogReport {
            device: device.clone().ok(),
            fault: device.err(),
            follows: view.order.filter(|it| self.follows(it, view, holds)).map(|it| it.revision),
            lacks_grants: running.is_some_and(|it| it.lacks_grants),
            drill: running.and_then(|it| it.drill.clone()),
        })
    }

    fn follows(&self, order: &WatchdogOrder, view: &LeaseView<'_>, holds: bool) -> bool {
        match order.terms {
            Some(_) => !holds || self.has_lease_of(order, view),
            None => view.feeder.is_none_or(|it| it.lease.is_none()),
        }
    }

    fn has_lease_of(&self, order: &WatchdogOrder, view: &LeaseView<'_>) -> bool {
        view.lease().is_some_and(|it| {
            let is_of_order = it.revision == order.revision && order.terms.as_ref() == Some(&it.terms);
            is_of_order && Some(it.needed_since) == self.needed_since
        })
    }
}
