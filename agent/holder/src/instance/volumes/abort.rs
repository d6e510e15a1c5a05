//! Ends what a release after the end of the lease is waiting for, before the watchdog resets the node.
//!
//! The storage is often lost together with the members, as when a switch restarts. Killed units and the unmount then wait for its I/O.

use crate::action::Action;
use crate::instance::HeldInstance;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::after;
use node_lease::LeaseView;
use vocabulary::Millis;

/// From the end of the lease to the first attempt, and between attempts. Higher: less time is left for the release.
const ABORT_EVERY: Millis = Millis::secs(1);

impl<Target: Clone> HeldInstance<Target> {
    pub(in crate::instance) fn abort_if_late(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) {
        let is_due = self.abort_at(&round.lease()).is_some_and(|at| round.now >= at);
        if !is_due || tasks.has(Action::is_abort) {
            return;
        }

        let record = &self.record;
        let abort = Action::Abort {
            units: record.units.clone(),
            addresses: record.addresses.iter().map(|it| it.placed.clone()).collect(),
            volumes: record.volumes.iter().map(|it| it.target.clone()).collect(),
        };
        tasks.start(round.now, abort);

        self.aborted_at = Some(round.now);
        self.retry_at_once();
    }

    /// Its volumes work again only after a release, even if the lease is renewed.
    pub(crate) fn has_aborted(&self) -> bool {
        self.aborted_at.is_some()
    }

    /// `None` while the lease lasts.
    pub(crate) fn abort_at(&self, lease: &LeaseView<'_>) -> Option<Millis> {
        let ended_at = lease.lease()?.until;
        (lease.now >= ended_at).then(|| after(ended_at.max(self.aborted_at.unwrap_or_default()), ABORT_EVERY))
    }
}
